//! Starts a real PgBouncer in front of a PostgreSQL test server.

use super::{PostgresServer, reachable::ensure_executable, unprivileged};
use crate::server::{Ready, Recipe, Server, StartError, deref_to_server};
use std::{ffi::OsString, fmt, fs, net::SocketAddr, path::Path};

/// How long a client keeps its server connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolMode {
    /// For as long as the client is connected.
    Session,
    /// For one transaction.
    Transaction,
    /// For one statement.
    Statement,
}

impl fmt::Display for PoolMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Session => "session",
            Self::Transaction => "transaction",
            Self::Statement => "statement",
        })
    }
}

/// A builder for a PgBouncer.
#[derive(Debug, Clone)]
pub struct PgBouncer {
    mode: PoolMode,
    /// Additional lines for the `[pgbouncer]` section of the configuration.
    lines: Vec<String>,
}

impl PgBouncer {
    /// Returns a builder for a pooler that accepts every client on this host. Its pools have PgBouncer's
    /// default size of 20 server connections.
    #[must_use]
    pub const fn new(mode: PoolMode) -> Self {
        Self { mode, lines: Vec::new() }
    }

    /// Adds a setting to the `[pgbouncer]` section, as in `config("default_pool_size", "1")`.
    #[must_use]
    pub fn config(mut self, name: &str, value: &str) -> Self {
        self.lines.push(format!("{name} = {value}"));
        self
    }

    /// Starts the pooler, and waits until it accepts connections. `server` must not require a password.
    ///
    /// # Errors
    /// [`StartError`] if the pooler did not start.
    ///
    /// # Panics
    /// If its configuration file cannot be written.
    pub async fn in_front_of(self, server: &PostgresServer) -> Result<PgBouncerServer, StartError> {
        let upstream = server.addr();
        let program = ensure_executable(&crate::needs::program("pgbouncer", "pgbouncer"))?;
        let args = move |dir: &Path, port| self.prepare_args(upstream, dir, port);
        let recipe = Recipe {
            user: unprivileged::user(),
            ..Recipe::new(program, Ready::ErrorLine("process up"), args)
        };
        Ok(PgBouncerServer { server: Server::start(recipe).await? })
    }

    /// Writes `pgbouncer.ini` into `dir`, and returns the pooler's arguments.
    fn prepare_args(&self, upstream: SocketAddr, dir: &Path, port: u16) -> Vec<OsString> {
        let path = dir.join("pgbouncer.ini");
        let text = format!(
            "[databases]\n\
             * = host={} port={} user=postgres\n\n\
             [pgbouncer]\n\
             listen_addr = 127.0.0.1\n\
             listen_port = {port}\n\
             unix_socket_dir =\n\
             auth_type = any\n\
             admin_users = postgres\n\
             ignore_startup_parameters = extra_float_digits\n\
             pool_mode = {}\n\
             {}\n",
            upstream.ip(),
            upstream.port(),
            self.mode,
            self.lines.join("\n")
        );
        fs::write(&path, text).expect("failed to write the configuration");
        unprivileged::set_owner_and_mode(&path, 0o600)
            .expect("failed to set the configuration's permissions");
        vec![path.into_os_string()]
    }
}

/// A running pooler. Dropping it kills it and removes its directory.
#[derive(Debug)]
pub struct PgBouncerServer {
    server: Server,
}

impl PgBouncerServer {
    /// Returns the URL of a store that connects through this pooler.
    #[must_use]
    pub fn url(&self) -> String {
        format!("postgres://postgres@{}/postgres", self.addr())
    }
}

deref_to_server!(PgBouncerServer);
