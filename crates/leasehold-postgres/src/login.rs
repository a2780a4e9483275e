//! Finds the server among the hosts of an address, each of which may have several IP addresses.
//!
//! A host, or the lookup of its name, may never answer. So the next one is tried when the one before has
//! failed, or has been silent for a while. The first session that suits the store is used.

use crate::{
    config::port_of_host,
    error::{Fault, read_only_error},
};
use leasehold_core::{
    AttemptId, StoreErrorKind,
    driver::DriverError,
    internal::{link::first_ok, sync::lock},
};
use leasehold_net::{lookup, unreachable};
use std::{
    net::{IpAddr, SocketAddr},
    sync::Mutex,
    time::Duration,
};
use tokio::time::timeout;
use tokio_postgres::{
    Client, Config, Connection, Socket,
    config::{Host, LoadBalanceHosts, TargetSessionAttrs},
    error::SqlState,
};
use tokio_postgres_rustls::MakeRustlsConnect;

/// A stream with or without encryption.
pub(crate) type Stream = <MakeRustlsConnect as tokio_postgres::tls::MakeTlsConnect<Socket>>::Stream;

/// A session of the server, and the connection future that must be polled to drive it.
pub(crate) type Login = (Client, Connection<Socket, Stream>);

/// The delay before the next address is tried, unless a quarter of the connect timeout is shorter.
const HEAD_START: Duration = Duration::from_millis(500);

/// Whether a session accepts writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionKind {
    Writable,
    /// A read-only session of a server that is no standby.
    ReadOnly,
    Standby,
}

/// Returns the first session of the kind that `settings` ask for. `connect` opens one at a single address.
/// Each lookup and each address gets the full connect timeout.
///
/// With `allows_read_only`, falls back to a read-only session if no host accepts writes, but never on a
/// standby. That may lag, and it does not see the advisory locks that show which lease holders are alive.
pub(crate) async fn log_in<T, F: Future<Output = Result<(T, SessionKind), Fault>>>(
    settings: &Config,
    connect_timeout: Duration,
    allows_read_only: bool,
    connect: impl Fn(Config) -> F,
) -> Result<T, Fault> {
    let wants_read_only = settings.get_target_session_attrs() == TargetSessionAttrs::ReadOnly;
    let read_only_session = Mutex::new(None);
    let try_address = |config| async {
        let connecting = timeout(connect_timeout, connect(config));
        let (session, kind) = connecting.await.map_err(|_| Fault::Timeout(connect_timeout))??;
        match (kind, wants_read_only) {
            (SessionKind::Writable, false) | (SessionKind::ReadOnly | SessionKind::Standby, true) => {
                Ok(session)
            }
            (SessionKind::Writable, true) => {
                Err(unreachable_fault("the database is not read-only".to_owned()))
            }
            (SessionKind::ReadOnly, false) if allows_read_only => {
                lock(&read_only_session).get_or_insert(session);
                Err(read_only_error().into())
            }
            (SessionKind::ReadOnly | SessionKind::Standby, false) => Err(read_only_error().into()),
        }
    };

    let head_start = HEAD_START.min(connect_timeout / 4);
    let mut attempts = Vec::new();
    for index in 0..host_count(settings) {
        let try_address = &try_address;
        attempts.push(async move {
            let resolving = timeout(connect_timeout, resolve_host(settings, index));
            let configs = resolving.await.map_err(|_| Fault::Timeout(connect_timeout))??;
            first_session(settings, head_start, configs.into_iter().map(try_address).collect()).await
        });
    }
    let login = first_session(settings, head_start, attempts).await;
    login.or_else(|fault| lock(&read_only_session).take().ok_or_else(|| classify_failure(settings, fault)))
}

/// Starts `attempts` in turn, or in a random order if the address asks for that, and returns the first success.
async fn first_session<T>(
    settings: &Config,
    head_start: Duration,
    mut attempts: Vec<impl Future<Output = Result<T, Fault>>>,
) -> Result<T, Fault> {
    if settings.get_load_balance_hosts() == LoadBalanceHosts::Random {
        // Sorting by random keys shuffles the attempts.
        attempts.sort_by_cached_key(|_| *AttemptId::random().as_bytes());
    }
    let outcome = first_ok(head_start, attempts, is_refusal).await;
    // Without an outcome, there was no address to try.
    outcome.unwrap_or_else(|| Err(StoreErrorKind::Unreachable.into()))
}

fn host_count(settings: &Config) -> usize {
    settings.get_hosts().len().max(settings.get_hostaddrs().len())
}

fn unreachable_fault(cause: String) -> Fault {
    DriverError::refused(StoreErrorKind::Unreachable).because(cause).into()
}

/// Whether a server rejected the login, as opposed to being unreachable or still starting.
fn is_refusal(fault: &Fault) -> bool {
    fault.code().is_some_and(|code| *code != SqlState::CANNOT_CONNECT_NOW) && !fault.is_read_only()
}

/// Reports a list of hosts without a primary as unreachable instead of read-only, because that is a normal,
/// transient state during a switchover. Other faults are returned unchanged.
fn classify_failure(settings: &Config, fault: Fault) -> Fault {
    if host_count(settings) > 1 && fault.is_read_only() {
        let cause =
            "none of the hosts accepts writes; unless a standby is being promoted, check the list of hosts";
        return unreachable_fault(cause.to_owned());
    }
    fault
}

/// Returns one configuration for each address of the host at `index`.
async fn resolve_host(settings: &Config, index: usize) -> Result<Vec<Config>, Fault> {
    let host = settings.get_hosts().get(index);
    let port = port_of_host(settings, index);
    let addresses = match (host, settings.get_hostaddrs().get(index)) {
        // An explicit `hostaddr` takes the place of the lookup.
        (_, Some(address)) => vec![Some(*address)],
        (Some(Host::Tcp(name)), None) => match lookup(name, port).await {
            Ok(addresses) => addresses.iter().map(unscoped_ip).collect(),
            Err(error) => return Err(unreachable_fault(unreachable(error.to_string()))),
        },
        // A Unix socket has no IP address.
        (_, None) => vec![None],
    };
    Ok(addresses.into_iter().map(|address| config_for_address(settings, host, address, port)).collect())
}

/// Returns the IP address, or `None` if it has a zone. `tokio_postgres` keeps a zone only if it resolves the
/// name itself.
const fn unscoped_ip(address: &SocketAddr) -> Option<IpAddr> {
    match address {
        SocketAddr::V6(address) if address.scope_id() != 0 => None,
        _ => Some(address.ip()),
    }
}

/// Copies `settings` for one address of one host. Hosts cannot be removed from a `Config`, so
/// it is built anew.
///
/// `target_session_attrs` is left out. The client would check it with `SHOW`, which a proxy that balances reads
/// may send to a standby.
fn config_for_address(settings: &Config, host: Option<&Host>, address: Option<IpAddr>, port: u16) -> Config {
    let mut config = Config::new();
    match host {
        Some(Host::Tcp(name)) => _ = config.host(name),
        #[cfg(unix)]
        Some(Host::Unix(path)) => _ = config.host_path(path),
        None => {}
    }
    if let Some(address) = address {
        config.hostaddr(address);
    }

    if let Some(user) = settings.get_user() {
        config.user(user);
    }
    if let Some(password) = settings.get_password() {
        config.password(password);
    }
    if let Some(database) = settings.get_dbname() {
        config.dbname(database);
    }
    if let Some(options) = settings.get_options() {
        config.options(options);
    }
    if let Some(name) = settings.get_application_name() {
        config.application_name(name);
    }
    if let Some(limit) = settings.get_connect_timeout() {
        config.connect_timeout(*limit);
    }
    if let Some(limit) = settings.get_tcp_user_timeout() {
        config.tcp_user_timeout(*limit);
    }
    if let Some(interval) = settings.get_keepalives_interval() {
        config.keepalives_interval(interval);
    }
    if let Some(retries) = settings.get_keepalives_retries() {
        config.keepalives_retries(retries);
    }
    config
        .port(port)
        .ssl_mode(settings.get_ssl_mode())
        .ssl_negotiation(settings.get_ssl_negotiation())
        .keepalives(settings.get_keepalives())
        .keepalives_idle(settings.get_keepalives_idle())
        .channel_binding(settings.get_channel_binding());
    config
}
