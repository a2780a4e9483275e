//! Reads and validates the `LEASEHOLD_*` environment variables that configure a replica.

use crate::{Transport, support::TARGET};
use leasehold_core::driver::address::duration;
use leasehold_runtime::{BoxError, ReplicaId};
use std::{env, net::SocketAddr, time::Duration};

const DEFAULT_STORE: &str = "sqlite:leases.db";
const DEFAULT_LISTEN: &str = "127.0.0.1:0";
const TLS_PATH_VARIABLES: &str = "LEASEHOLD_TLS_CA, LEASEHOLD_TLS_CERT and LEASEHOLD_TLS_KEY";

/// The settings of a replica, with defaults for the variables that are not set.
pub(super) struct Environment {
    /// The address of the lease store.
    pub(super) store: String,
    /// Whether leases are renewed on a dedicated thread.
    pub(super) has_renewal_thread: bool,
    /// Whether the texts of the user's errors are written to the store.
    pub(super) keeps_errors: bool,
    pub(super) replica: Option<ReplicaId>,
    /// The address that the listener binds.
    pub(super) listen: String,
    /// The address that other replicas should dial, if one is configured.
    pub(super) advertise: Option<String>,
    /// How long the replica goes on serving after a signal, while it is not ready.
    pub(super) stop_delay: Duration,
    /// The shutdown timeout.
    pub(super) stop_within: Duration,
    pub(super) transport: Transport,
}

/// The paths of the PEM files for mutual TLS, and the server name.
#[cfg_attr(not(feature = "tls"), allow(dead_code, reason = "without TLS, the settings are only refused"))]
struct TlsSettings {
    ca: String,
    cert: String,
    key: String,
    /// The name for which the listeners' certificates must be valid. Defaults to the name of the service.
    name: Option<String>,
}

/// Reads and trims an environment variable. Returns `None` if it is not set.
///
/// # Errors
/// If the value is not UTF-8, or is empty, which usually means that a secret is missing.
pub fn variable(name: &str) -> Result<Option<String>, String> {
    match env::var(name) {
        Ok(value) if value.trim().is_empty() => Err(format!("{name} is empty: give it a value, or unset it")),
        Ok(value) => Ok(Some(value.trim().to_owned())),
        Err(env::VarError::NotPresent) => Ok(None),
        Err(env::VarError::NotUnicode(_)) => Err(format!("{name} is not UTF-8")),
    }
}

/// Returns whether cargo has started this process, as `cargo run`, `cargo test` and nextest do. Only then do
/// the store and the database have a default. The profile says nothing: a debug build can be deployed too.
#[must_use]
pub fn is_started_by_cargo() -> bool {
    env::var_os("CARGO_MANIFEST_DIR").is_some()
}

/// Reads a boolean variable, which is `false` if it is not set.
fn read_flag(name: &str) -> Result<bool, String> {
    let Some(text) = variable(name)? else { return Ok(false) };
    text.parse().map_err(|_| format!("{name} must be true or false"))
}

fn read_stop_delay() -> Result<Duration, String> {
    let Some(text) = variable("LEASEHOLD_STOP_DELAY")? else { return Ok(Duration::ZERO) };
    match duration("", &text) {
        Ok(delay) if delay <= Duration::from_hours(1) => Ok(delay),
        _ => Err("LEASEHOLD_STOP_DELAY must be a duration from 0s to 1h, such as 5s".to_owned()),
    }
}

fn read_stop_within() -> Result<Duration, String> {
    let Some(text) = variable("LEASEHOLD_STOP_WITHIN")? else { return Ok(super::STOP_WITHIN) };
    let allowed = Duration::from_secs(1)..=Duration::from_hours(24);
    // The first argument only names the setting in the parser's error, which is replaced here.
    match duration("", &text) {
        Ok(within) if allowed.contains(&within) => Ok(within),
        _ => Err("LEASEHOLD_STOP_WITHIN must be a duration from 1s to 24h, such as 20s".to_owned()),
    }
}

/// Reads the `LEASEHOLD_TLS_*` variables. Returns `None` if none is set, and fails if a path is missing.
fn read_tls_settings() -> Result<Option<TlsSettings>, String> {
    let ca = variable("LEASEHOLD_TLS_CA")?;
    let cert = variable("LEASEHOLD_TLS_CERT")?;
    let key = variable("LEASEHOLD_TLS_KEY")?;
    let name = variable("LEASEHOLD_TLS_NAME")?;
    match (ca, cert, key) {
        (None, None, None) if name.is_none() => Ok(None),
        (Some(ca), Some(cert), Some(key)) => Ok(Some(TlsSettings { ca, cert, key, name })),
        _ => Err(format!("mutual TLS needs all of {TLS_PATH_VARIABLES}")),
    }
}

fn read_replica_id() -> Result<Option<ReplicaId>, String> {
    let Some(id) = variable("LEASEHOLD_REPLICA")? else { return Ok(None) };
    ReplicaId::new(id.as_str()).map(Some).map_err(|error| format!("LEASEHOLD_REPLICA is invalid: {error}"))
}

impl Environment {
    /// Reads all variables, and refuses combinations that are unsafe or cannot work. `service` is the default
    /// server name for TLS. Logs a warning if the default store is used.
    pub(super) fn read(service: &str) -> Result<Self, BoxError> {
        let tls = read_tls_settings()?;

        let is_plaintext = read_flag("LEASEHOLD_INSECURE_PLAINTEXT")?;
        let has_renewal_thread = read_flag("LEASEHOLD_RENEWAL_THREAD")?;
        let keeps_errors = read_flag("LEASEHOLD_KEEP_ERRORS")?;
        let stop_delay = read_stop_delay()?;
        let stop_within = read_stop_within()?;
        let replica = read_replica_id()?;
        let store = variable("LEASEHOLD_STORE")?;
        let advertise = variable("LEASEHOLD_ADVERTISE")?;
        let listen = variable("LEASEHOLD_LISTEN")?.unwrap_or_else(|| DEFAULT_LISTEN.to_owned());

        // A host name is not checked here. The transport checks its addresses when it resolves the name.
        let external_address =
            listen.parse::<SocketAddr>().ok().filter(|address| !address.ip().is_loopback());
        if external_address.is_some_and(|address| address.ip().is_unspecified()) && advertise.is_none() {
            return Err(
                "LEASEHOLD_LISTEN is a wildcard: set LEASEHOLD_ADVERTISE to the address of this host".into(),
            );
        }
        if store.is_none() && !is_started_by_cargo() {
            return Err(format!(
                "LEASEHOLD_STORE is not set: set it to the URL of a store that all replicas share, or each \
                 would lead for itself. If all run in this directory, set LEASEHOLD_STORE={DEFAULT_STORE}"
            )
            .into());
        }
        if store.is_none() && (external_address.is_some() || advertise.is_some()) {
            return Err(
                "LEASEHOLD_STORE is not set: with the default file, each host would lead for itself".into()
            );
        }

        let transport = match tls {
            Some(_) if is_plaintext => {
                return Err("LEASEHOLD_INSECURE_PLAINTEXT contradicts LEASEHOLD_TLS_CERT".into());
            }
            #[cfg(feature = "tls")]
            Some(TlsSettings { ca, cert, key, name }) => {
                Transport::mutual_tls(ca, cert, key, name.as_deref().unwrap_or(service))?
            }
            #[cfg(not(feature = "tls"))]
            Some(_) => {
                return Err(format!("build {service} with the feature `tls` for {TLS_PATH_VARIABLES}").into());
            }
            None if is_plaintext => Transport::insecure_plaintext(),
            None if external_address.is_none() => Transport::loopback(),
            None => {
                return Err(
                    format!("LEASEHOLD_LISTEN is not a loopback address: set {TLS_PATH_VARIABLES}").into()
                );
            }
        };

        let store = store.unwrap_or_else(|| {
            tracing::warn!(
                target: TARGET,
                store = DEFAULT_STORE,
                "LEASEHOLD_STORE is not set, so only replicas in this directory share the store"
            );
            DEFAULT_STORE.to_owned()
        });
        Ok(Self {
            store,
            has_renewal_thread,
            keeps_errors,
            replica,
            listen,
            advertise,
            stop_delay,
            stop_within,
            transport,
        })
    }
}
