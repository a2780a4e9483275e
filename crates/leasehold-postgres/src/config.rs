//! Connection settings and timeouts.

mod address;
mod password;
mod platform;
mod schema;
mod servers;
mod service;
mod settings;
mod tls;

pub use schema::Schema;
pub(crate) use tls::{Tls, Trust};

use leasehold_core::{StoreErrorKind, internal::link::Limits};
use std::{fmt, net::SocketAddr, sync::Arc, time::Duration};
use tokio_postgres::config::{Host, SslMode, SslNegotiation};
use tokio_postgres_rustls::MakeRustlsConnect;

/// The idle time before the first TCP keepalive probe. It is also the TCP user timeout, after which an
/// unresponsive connection is closed.
const KEEPALIVE: Duration = Duration::from_secs(10);
/// How many keepalive probes may go unanswered. They are spaced so that all fit within [`KEEPALIVE`].
const KEEPALIVE_PROBES: u32 = 3;
const DEFAULT_PORT: u16 = 5432;

/// The settings of a store, read from its [address](crate#addresses).
///
/// # Parameters of leasehold
/// * `schema` names the store's schema, `leasehold` by default. It has up to 48 lower-case letters, digits
///   and underscores.
/// * `migrate=true` creates or upgrades the schema when the store is opened.
/// * `connections` is the most connections for requests, from 1 to 64, and 4 by default. They are opened when
///   they are needed. Notifications use one more; with 1, a waiting process polls once a second instead.
/// * `response_timeout` is the timeout for a response, from 1 ms to 60 s. By default it follows the ttl.
/// * `session_poll` is how often a waiting process checks whether a holder with
///   `crash_witness` is still connected. It is 10 ms by default, and can be 1 ms to 60 s.
/// * `allow_read_only=true` accepts a read-only session of the primary if no host gives one that can write.
///   The CLI's commands that only read set this themselves.
/// * `password_file` and `password_env` name a file or a variable with the password.
///
/// # Parameters of other clients
/// * `host`, `hostaddr`, `port`, `user`, `password`, `passfile`, `dbname`, `service`, `options`,
///   `application_name`, `target_session_attrs`, `channel_binding`, `load_balance_hosts`, `keepalives`,
///   `sslsni` and `sslnegotiation` work as in other clients. For a Unix socket, the host is its directory.
/// * `connect_timeout` limits the lookup of one host, and the login at one of its addresses. It takes
///   seconds, or a duration such as `500ms`. By default it follows the ttl.
/// * `options[NAME]=VALUE` adds `-c NAME=VALUE` to `options`, as in sqlx.
/// * `keepalives_idle`, `keepalives_interval` and `keepalives_retries` are ignored. The store always probes a
///   connection after 10 s of silence.
///
/// An unknown parameter is refused. So is a setting that asks for a check which leasehold cannot make:
/// `PGREQUIREAUTH`, `PGREQUIREPEER`, `PGSSLCRL`, `PGSSLCRLDIR`, `PGSSLCERTMODE`, `PGGSSENCMODE=require` and
/// `PGSSLMINPROTOCOLVERSION=TLSv1.3`.
///
/// # TLS
/// `sslmode` has the same meaning as in libpq. `prefer`, the default, and `require` do not verify the server.
/// `verify-ca` verifies the issuer of its certificate, and `verify-full` also its host name.
///
/// `sslrootcert` is a PEM file of authorities. It defaults to `~/.postgresql/root.crt` if that exists, and
/// otherwise to the system's authorities. With this parameter, `require` means `verify-ca`, and `prefer`
/// is refused. The system's authorities sign for anybody, so `sslrootcert=system` implies
/// `verify-full`, and refuses a weaker mode.
///
/// `sslcert` and `sslkey` are PEM files with a client certificate and its unencrypted key. They default to
/// `~/.postgresql/postgresql.crt` and `~/.postgresql/postgresql.key`.
///
/// `allow` means `prefer`, and Node's `no-verify` means `require`. Prisma's `sslaccept=strict` means
/// `verify-full`. So does `ssl=true` without an `sslmode`, as in JDBC and Node, although libpq reads it as
/// `require`.
///
/// # Where a setting comes from
/// As in `psql`, each setting comes from the first of these that has it:
///
/// * A parameter of the URL. So `?host=` and `?port=` replace the host and the port after the `@`.
/// * The rest of the URL.
/// * The service that `service=` or `PGSERVICE` names. It is looked up in `PGSERVICEFILE` or
///   `~/.pg_service.conf`, and then in `$PGSYSCONFDIR/pg_service.conf`.
/// * The variables `PGHOST`, `PGHOSTADDR`, `PGPORT`, `PGUSER`, `PGPASSWORD`, `PGDATABASE`, `PGAPPNAME`,
///   `PGOPTIONS`, `PGSSLMODE`, `PGREQUIRESSL`, `PGSSLROOTCERT`, `PGSSLCERT`, `PGSSLKEY`, `PGCHANNELBINDING`,
///   `PGTARGETSESSIONATTRS`, `PGLOADBALANCEHOSTS`, `PGCONNECT_TIMEOUT`, `PGPASSFILE`, `PGSSLSNI` and
///   `PGSSLNEGOTIATION`.
/// * The defaults. The host is `/var/run/postgresql` if that exists, and otherwise `localhost`, on port 5432.
///   The user is the account of the process, and the database has the user's name.
///
/// Without a password, `passfile` or `~/.pgpass` is read for each connection, unless other users have access
/// to it. With several hosts, the password of the first listed one is used for all.
#[derive(Clone)]
pub struct Config {
    /// Hosts, user, database, and the other settings of the client. Contains the password if the address
    /// does.
    pub(crate) server: tokio_postgres::Config,
    /// The password, if it comes from a file or variable.
    pub(crate) password: Option<password::Password>,
    pub(crate) tls: Tls,
    pub(crate) schema: Schema,
    pub(crate) limits: Limits,
    /// The size of the connection pool.
    pub(crate) connections: usize,
    /// How often a subscription checks whether the process of a lease holder has ended.
    pub(crate) session_poll: Duration,
    /// Whether opening the store creates or upgrades its schema.
    pub(crate) migrates: bool,
    /// Whether a read-only session of the primary is accepted, for a client that only reads.
    pub(crate) allows_read_only: bool,
}

impl Config {
    /// The schemes of the addresses that [`Self::parse`] reads.
    pub const SCHEMES: &[&str] = &["postgres", "postgresql"];

    /// Reads an address; see [the crate](crate#addresses). Missing parts are taken from the service file and
    /// the environment (`PGHOST`, `PGUSER`, `PGPASSWORD`, …), as other clients of PostgreSQL do.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] for another scheme, an unknown parameter, a value out of its range, or a
    /// file or variable that cannot be read. No error shows a password.
    pub fn parse(address: &str) -> Result<Self, StoreErrorKind> {
        address::parse(address, &|name| std::env::var(name).ok())
    }

    /// Returns the schema that contains the store's tables.
    #[must_use]
    pub const fn schema(&self) -> &Schema {
        &self.schema
    }

    /// Returns the settings and the TLS connector with which to open your own connection to this server.
    ///
    /// Pass the connector, which enforces `sslmode`, to [`connect`](tokio_postgres::Config::connect). Call
    /// this method again for each connection: it rereads passwords, certificates and keys from their files.
    ///
    /// The settings have fixed TCP keepalive timings, which replace any in the address.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let config = leasehold_postgres::Config::parse("postgres://app@db.example/app")?;
    /// let (settings, tls) = config.connector()?;
    /// let (client, connection) = settings.connect(tls).await?;
    /// tokio::spawn(connection);
    /// client.batch_execute("SELECT 1").await?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if a certificate or a key cannot be used.
    pub fn connector(&self) -> Result<(tokio_postgres::Config, MakeRustlsConnect), StoreErrorKind> {
        let mut server = self.server.clone();
        if let Some(password) = &self.password {
            server.password(&*password.reveal());
        }

        server.ssl_mode(self.tls.trust.mode());
        let hosts = server.get_hosts();
        let uses_only_unix_sockets =
            !hosts.is_empty() && hosts.iter().all(|host| !matches!(host, Host::Tcp(_)));
        if uses_only_unix_sockets {
            // PostgreSQL does not encrypt connections over Unix sockets.
            server.ssl_mode(SslMode::Disable);
        } else if self.tls.is_direct {
            server.ssl_negotiation(SslNegotiation::Direct);
        }

        // This timeout covers only the TCP handshake, which takes one round trip.
        server.connect_timeout(self.limits.connect(1));
        server
            .keepalives_idle(KEEPALIVE)
            .keepalives_interval(KEEPALIVE / (KEEPALIVE_PROBES + 1))
            .keepalives_retries(KEEPALIVE_PROBES);
        server.tcp_user_timeout(KEEPALIVE);
        Ok((server, self.tls.connector()?))
    }

    /// Returns the address as errors and spans show it: without user, password and parameters, except for a
    /// schema other than the default.
    pub(crate) fn address(&self) -> Arc<str> {
        let port = |index| port_of_host(&self.server, index);
        let format_host = |(index, host): (usize, &Host)| match host {
            // `hostaddr` decides where the connection goes, so it is shown instead of the name.
            _ if let Some(ip) = self.server.get_hostaddrs().get(index) => {
                SocketAddr::new(*ip, port(index)).to_string()
            }
            Host::Tcp(name) if name.contains(':') => format!("[{name}]:{}", port(index)),
            Host::Tcp(name) => format!("{name}:{}", port(index)),
            #[cfg(unix)]
            Host::Unix(path) => format!("{}:{}", path.display(), port(index)),
        };
        let hosts: Vec<_> = self.server.get_hosts().iter().enumerate().map(format_host).collect();

        let database = self.server.get_dbname().unwrap_or_default();
        let schema = match self.schema.as_str() {
            schema::DEFAULT => String::new(),
            other => format!("?schema={other}"),
        };
        format!("postgres://{}/{database}{schema}", hosts.join(",")).into()
    }
}

/// Returns the port of the host at `index`. As in libpq, a single port applies to all hosts.
pub(crate) fn port_of_host(server: &tokio_postgres::Config, index: usize) -> u16 {
    let ports = server.get_ports();
    ports.get(index).or_else(|| ports.first()).copied().unwrap_or(DEFAULT_PORT)
}

impl leasehold_postgres_locks::Connector for Config {
    fn connector(&self) -> Result<(tokio_postgres::Config, MakeRustlsConnect), StoreErrorKind> {
        Self::connector(self)
    }
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("address", &self.address())
            .field("user", &self.server.get_user())
            .field("tls", &self.tls.trust)
            .field("schema", &self.schema)
            .field("connect_timeout", &self.limits.connect_timeout)
            .field("response_timeout", &self.limits.response_timeout)
            .field("connections", &self.connections)
            .finish_non_exhaustive()
    }
}
