//! Connection settings and timeouts.

mod address;
mod dialect;
mod redis_clients;

use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, Login, Secret, Tls},
    internal::link::Limits,
};
use std::{fmt, sync::Arc, time::Duration};

/// The settings of a store, read from its [address](crate#addresses).
///
/// # Parameters
/// * `prefix` begins every key and channel. It has 1 to 100 bytes and no braces, and defaults to
///   `leasehold:`.
/// * `wait` is the number of replicas that must [confirm a new lease](crate#failover), and `wait_timeout` is
///   how long they may take, 100 ms by default.
/// * `sentinel_user` and `sentinel_password` log in to the sentinels. `sentinel_password_file` and
///   `sentinel_password_env` name a file or a variable with that password.
/// * `session_poll` is how often a waiting process checks whether a holder with
///   `crash_witness` is still connected. It is 10 ms by default, and can be 1 ms to 60 s.
/// * `password_file`, `password_env`, `ca`, `cert`, `key`, `skip_verify`, `timeout` and `response_timeout`
///   work as on other stores. A client certificate must have X.509 version 3.
///
/// # URLs of other clients
/// * `valkey` in a scheme means `redis`, and `unix://` means `redis+unix://`.
/// * `username` and `password` may be parameters. Without a password in the URL, `REDISCLI_AUTH` or
///   `VALKEYCLI_AUTH` is used. If nothing else gives a password, a single word before the `@` is taken for
///   one, as in `redis-cli`.
/// * `ssl=true`, `ssl_ca_certs`, `ssl_certfile`, `ssl_keyfile` and `ssl_cert_reqs` work as in redis-py.
///   `ssl_cert_reqs=none` accepts a self-signed certificate. The parameter `db` overrides the database in the
///   path.
/// * `protocol=resp2` and `protocol=resp3` are accepted, but the store always speaks RESP2.
#[derive(Clone)]
pub struct Config {
    pub(crate) target: Target,
    pub(crate) login: Login,
    pub(crate) tls: Option<Tls>,
    /// Whether to skip verification of the server's certificate.
    pub(crate) skips_verify: bool,
    pub(crate) database: i64,
    /// The prefix of all keys and channels.
    pub(crate) prefix: Arc<str>,
    pub(crate) limits: Limits,
    pub(crate) wait: Option<Wait>,
    /// How often a subscription checks whether the process of a lease holder has ended.
    pub(crate) session_poll: Duration,
}

/// The servers of a store.
#[derive(Debug, Clone, PartialEq, Eq)]
#[doc(hidden)]
pub enum Target {
    /// One server, by host and port.
    Server(Host),
    /// One server, by the path of its socket.
    Socket(Arc<str>),
    /// The primary that the sentinels monitor under the name `master`. `login` is for the sentinels.
    Sentinel { sentinels: Vec<Host>, master: String, login: Login },
    /// A Redis Cluster, by its seed nodes.
    Cluster(Vec<Host>),
}

/// The arguments of `WAIT`: a lease is acquired only if `replicas` replicas have it within `timeout`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Wait {
    pub(crate) replicas: u32,
    pub(crate) timeout: Duration,
}

impl Config {
    /// The URL schemes that [`Self::parse`] accepts.
    pub const SCHEMES: &[&str] = &[
        "redis",
        "rediss",
        "redis+unix",
        "redis+sentinel",
        "rediss+sentinel",
        "redis+cluster",
        "rediss+cluster",
        "valkey",
        "valkeys",
        "valkey+unix",
        "valkey+sentinel",
        "valkeys+sentinel",
        "valkey+cluster",
        "valkeys+cluster",
        "unix",
    ];

    /// Parses an address; see [the crate](crate#addresses).
    ///
    /// ```
    /// use leasehold_redis::Config;
    ///
    /// assert!(Config::parse("redis://redis.example/0?prefix=app:").is_ok());
    /// assert!(Config::parse("redis://redis.example/zero").is_err());
    /// ```
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] for an unknown scheme or parameter, a value out of its range, or a file or
    /// variable that cannot be read. Errors never contain a password.
    pub fn parse(address: &str) -> Result<Self, StoreErrorKind> {
        address::parse(address)
    }

    /// Returns the current values of the secrets, certificates and keys, which may come from files.
    pub(crate) fn secrets(&self) -> Vec<Arc<str>> {
        let sentinel_password = match &self.target {
            Target::Sentinel { login, .. } => login.password.as_ref(),
            _ => None,
        };
        let tls_secrets = self.tls.iter().flat_map(|tls| {
            let client_identity = tls.client.iter().flat_map(|(certificate, key)| [certificate, key]);
            tls.ca.iter().chain(client_identity)
        });
        let passwords = self.login.password.iter().chain(sentinel_password);
        passwords.chain(tls_secrets).map(Secret::reveal).collect()
    }

    /// Returns the address as errors and spans show it: without user and password, and with no parameter but
    /// a socket's `db`.
    pub(crate) fn address(&self) -> String {
        let tls_suffix = if self.tls.is_some() { "s" } else { "" };
        let join_hosts = |nodes: &[Host]| nodes.iter().map(Host::to_string).collect::<Vec<_>>().join(",");
        let database = self.database;
        match &self.target {
            Target::Server(node) => format!("redis{tls_suffix}://{node}/{database}"),
            Target::Socket(path) => format!("redis+unix://{path}?db={database}"),
            Target::Sentinel { sentinels, master, .. } => {
                format!("redis{tls_suffix}+sentinel://{}/{master}/{database}", join_hosts(sentinels))
            }
            Target::Cluster(nodes) => format!("redis{tls_suffix}+cluster://{}", join_hosts(nodes)),
        }
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("address", &self.address())
            // A user without a password is hidden, because redis-cli takes a single word before the `@` for
            // the password.
            .field("user", &self.login.password.as_ref().and(self.login.user.as_ref()))
            .field("prefix", &self.prefix)
            .field("wait", &self.wait)
            .finish_non_exhaustive()
    }
}
