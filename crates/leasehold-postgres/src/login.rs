//! Connects to a server that may have several addresses.
//!
//! A host name often has two addresses, and one of them may never answer. So the next address is tried when
//! the one before has failed, or has been silent for a while. The first login that succeeds is used.

use crate::{config::port_of_host, error::Fault};
use leasehold_core::{
    AttemptId, StoreErrorKind,
    driver::{
        DriverError,
        link::{first_ok, lookup},
        unreachable,
    },
};
use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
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

/// Returns the first login that succeeds on any address. Each attempt gets the full connect timeout.
///
/// With `allows_read_only`, falls back to a read-only session if no host accepts writes, but never on a
/// standby.
pub(crate) async fn log_in(
    settings: &Config,
    tls: &MakeRustlsConnect,
    connect_timeout: Duration,
    allows_read_only: bool,
) -> Result<Login, Fault> {
    let configs = match timeout(connect_timeout, resolve_configs(settings)).await {
        Ok(Ok(configs)) => configs.into_iter(),
        Ok(Err(error)) => {
            let cause = unreachable(error.to_string());
            return Err(DriverError::refused(StoreErrorKind::Unreachable).because(cause).into());
        }
        Err(_) => return Err(Fault::Timeout(connect_timeout)),
    };

    let connect = async |config: Config| match timeout(connect_timeout, config.connect(tls.clone())).await {
        Ok(result) => result.map_err(Fault::from),
        Err(_) => Err(Fault::Timeout(connect_timeout)),
    };
    let head_start = HEAD_START.min(connect_timeout / 4);

    // `first_ok` returns only one error, so this records whether any host was rejected as read-only.
    let was_read_only = AtomicBool::new(false);
    let log_in_writable = async |config| {
        let result = connect(config).await;
        if result.as_ref().is_err_and(Fault::is_read_only) {
            was_read_only.store(true, Relaxed);
        }
        result
    };
    let login = first_ok(head_start, configs.clone().map(log_in_writable).collect(), is_refusal).await;

    if allows_read_only && was_read_only.load(Relaxed) && !matches!(login, Some(Ok(_))) {
        // A standby is rejected even for reading: it may lag, and it does not see the advisory locks that
        // show which lease holders are alive.
        let log_in_read_only = async |mut config: Config| {
            config.target_session_attrs(TargetSessionAttrs::Any);
            match connect(config).await? {
                (_, connection) if connection.parameter("in_hot_standby") == Some("on") => {
                    Err(StoreErrorKind::ReadOnly.into())
                }
                login => Ok(login),
            }
        };
        if let Some(Ok(login)) =
            first_ok(head_start, configs.map(log_in_read_only).collect(), is_refusal).await
        {
            return Ok(login);
        }
    }

    match login {
        Some(result) => result.map_err(|fault| classify_failure(settings, fault)),
        // There was no address to try.
        None => Err(StoreErrorKind::Unreachable.into()),
    }
}

/// Whether a server rejected the login, as opposed to being unreachable or still starting.
fn is_refusal(fault: &Fault) -> bool {
    fault.code().is_some_and(|code| *code != SqlState::CANNOT_CONNECT_NOW)
}

/// Reports a list of hosts without a primary as unreachable instead of read-only, because that is a normal,
/// transient state during a switchover. Other faults are returned unchanged.
fn classify_failure(settings: &Config, fault: Fault) -> Fault {
    let has_several_hosts = settings.get_hosts().len().max(settings.get_hostaddrs().len()) > 1;
    if has_several_hosts && fault.is_read_only() {
        let cause =
            "none of the hosts accepts writes; unless a standby is being promoted, check the list of hosts";
        return DriverError::refused(StoreErrorKind::Unreachable).because(cause).into();
    }
    fault
}

/// Returns one configuration for each address of each host, in the order in which they are tried. A name that
/// cannot be resolved is an error only if no other host is left.
async fn resolve_configs(settings: &Config) -> io::Result<Vec<Config>> {
    let mut lookup_error = None;
    let hosts = settings.get_hosts();
    let addresses = settings.get_hostaddrs();
    let mut configs = Vec::new();
    for index in 0..hosts.len().max(addresses.len()) {
        let host = hosts.get(index);
        let port = port_of_host(settings, index);
        match (host, addresses.get(index)) {
            // An explicit `hostaddr` takes the place of the lookup.
            (host, Some(address)) => configs.push(config_for_address(settings, host, Some(*address), port)),
            (Some(Host::Tcp(name)), None) => match lookup(name, port).await {
                Ok(socket_addresses) => {
                    configs.extend(
                        socket_addresses
                            .iter()
                            .map(|address| config_for_address(settings, host, unscoped_ip(address), port)),
                    );
                }
                Err(error) => lookup_error = Some(error),
            },
            // A Unix socket has no IP address.
            (host, None) => configs.push(config_for_address(settings, host, None, port)),
        }
    }

    if settings.get_load_balance_hosts() == LoadBalanceHosts::Random {
        // Sorting by random keys shuffles the addresses.
        configs.sort_by_cached_key(|_| *AttemptId::random().as_bytes());
    }
    match lookup_error {
        Some(error) if configs.is_empty() => Err(error),
        _ => Ok(configs),
    }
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
        .target_session_attrs(settings.get_target_session_attrs())
        .channel_binding(settings.get_channel_binding());
    config
}
