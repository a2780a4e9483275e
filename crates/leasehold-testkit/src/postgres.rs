//! Starts real PostgreSQL servers for tests: a single one, with hot standbys, or behind a PgBouncer.
//!
//! ```no_run
//! # async fn test() -> Result<(), leasehold_testkit::server::StartError> {
//! use leasehold_testkit::postgres::Postgres;
//!
//! let mut server = Postgres::new().config("max_connections", "20").start().await?;
//! let store_address = server.url();
//! assert_eq!(server.sql("SELECT count(*) FROM pg_stat_activity WHERE state = 'active'"), "1");
//! server.kill().await;
//! server.restart().await?;
//! # Ok(())
//! # }
//! ```
//!
//! # Map
//! * [`Postgres`] builds a server, and [`PostgresServer`] is a running one.
//! * [`Session`]: a connection to a server, for repeated queries.
//! * [`Flavour`]: the available versions, and where they are installed.
//! * [`PgBouncer`]: a pooler in front of a server.
//! * [`framing`]: what a proxy needs to count commands.

mod bouncer;
mod cache;
mod flavour;
mod framing;
mod home;
mod reachable;
mod server;
mod session;
mod unprivileged;

pub use bouncer::{PgBouncer, PgBouncerServer, PoolMode};
pub use flavour::Flavour;
pub use framing::framing;
pub use server::PostgresServer;
pub use session::Session;
pub(crate) use unprivileged::user as server_user;

use crate::server::{Certificates, Ready, Recipe, Server, StartError};
use std::{
    ffi::OsString,
    io,
    path::{Path, PathBuf},
};

/// PostgreSQL's default size of a WAL segment.
const DEFAULT_WAL_SEGMENT_MIB: u32 = 16;
/// The smallest size of a WAL segment. It halves the size of the data directory, which each test copies.
const SMALL_WAL_SEGMENT_MIB: u32 = 1;

/// Creates the data directory of a server of the default flavour, and returns the folder of its programs.
pub(crate) fn create_data_dir(data: &Path) -> Result<PathBuf, StartError> {
    let programs = flavour::Programs::of(Flavour::default())?;
    home::create(&programs, data, SMALL_WAL_SEGMENT_MIB)?;
    Ok(programs.program(""))
}

/// A builder for a PostgreSQL server.
///
/// By default, the server does not sync its writes to the disk. Its data still survives a restart, even after
/// SIGKILL, because the operating system keeps it. Only a crash of the whole machine would lose it, which no
/// test can cause. [`Self::fsync`] makes commits as slow as in production.
#[derive(Debug, Clone, Default)]
pub struct Postgres {
    flavour: Flavour,
    /// Additional lines of `postgresql.conf`.
    config_lines: Vec<String>,
    /// Additional lines of `pg_hba.conf`.
    hba: Vec<String>,
    password: Option<String>,
    tls: bool,
    fsync: bool,
    /// The server to replicate from, if this one is a standby.
    primary: Option<Primary>,
}

/// The Unix socket of a standby's primary. Connecting through it needs no password and no certificate.
#[derive(Debug, Clone)]
struct Primary {
    dir: PathBuf,
    port: u16,
}

impl Postgres {
    /// Returns a builder for a server that accepts every client on this host. Its superuser and its database
    /// are both called `postgres`.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Selects the version of PostgreSQL.
    #[must_use]
    pub const fn flavour(mut self, flavour: Flavour) -> Self {
        self.flavour = flavour;
        self
    }

    /// Adds `name = 'value'` to `postgresql.conf`, as in `config("max_connections", "20")`.
    #[must_use]
    pub fn config(mut self, name: &str, value: &str) -> Self {
        self.config_lines.push(format!("{name} = '{}'", value.replace('\'', "''")));
        self
    }

    /// Syncs every commit to the disk, as in production, and keeps the server's defaults for WAL segments and
    /// checkpoints.
    #[must_use]
    pub fn fsync(self) -> Self {
        Self { fsync: true, ..self }.config("fsync", "on").config("full_page_writes", "on")
    }

    /// Requires this password from TCP clients.
    #[must_use]
    pub fn password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self
    }

    /// Enables TLS, and requires a certificate from TCP clients: see [`Server::certificates`].
    #[must_use]
    pub const fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Adds a line to `pg_hba.conf`, ahead of the default lines, such as `host all app 127.0.0.1/32 reject`.
    #[must_use]
    pub fn hba(mut self, line: &str) -> Self {
        self.hba.push(line.to_owned());
        self
    }

    /// Makes the server a hot standby of `primary`. It is read-only until [`PostgresServer::promote`].
    ///
    /// This also selects the primary's [`Flavour`].
    #[must_use]
    pub fn standby_of(mut self, primary: &PostgresServer) -> Self {
        self.primary = Some(Primary { dir: primary.dir().to_owned(), port: primary.addr().port() });
        self.flavour = primary.flavour();
        self
    }

    /// Starts the server, and waits until it answers.
    ///
    /// # Errors
    /// [`StartError`] if the server did not start.
    ///
    /// # Panics
    /// If the data directory cannot be created, or the password cannot be set.
    pub async fn start(self) -> Result<PostgresServer, StartError> {
        let programs = flavour::Programs::of(self.flavour)?;
        let builder = self.clone();
        let server_programs = programs.clone();
        // This also matches the line of a standby, which is ready for read-only connections.
        let ready = Ready::ErrorLine("database system is ready to accept");
        let args = move |dir: &Path, port| builder.prepare_args(&server_programs, dir, port);
        let recipe =
            Recipe { user: unprivileged::user(), ..Recipe::new(programs.program("postgres"), ready, args) };
        let server = PostgresServer::new(Server::start(recipe).await?, programs, &self);

        // A standby is read-only, and gets its roles from the primary.
        if self.primary.is_none()
            && let Some(password) = &self.password
        {
            server.sql(&format!("ALTER ROLE postgres PASSWORD '{}'", password.replace('\'', "''")));
        }
        Ok(server)
    }

    /// Prepares the data directory, and returns the server's arguments. The data directory is created once,
    /// so changes by the server or a test survive a restart.
    fn prepare_args(&self, programs: &flavour::Programs, dir: &Path, port: u16) -> Vec<OsString> {
        let data = dir.join(server::DATA_DIR);
        if !data.exists() {
            self.create_data_dir(programs, dir, &data)
                .unwrap_or_else(|error| panic!("{}: {error}", data.display()));
        }
        vec!["-D".into(), data.into_os_string(), "-p".into(), port.to_string().into()]
    }

    /// Creates and configures the data directory `data`. The Unix socket and the certificates go into `dir`.
    fn create_data_dir(&self, programs: &flavour::Programs, dir: &Path, data: &Path) -> io::Result<()> {
        match &self.primary {
            Some(primary) => programs.base_backup(&primary.dir, primary.port, data)?,
            None if self.fsync => home::create(programs, data, DEFAULT_WAL_SEGMENT_MIB)?,
            None => home::create(programs, data, SMALL_WAL_SEGMENT_MIB)?,
        }

        let mut lines = vec![
            "listen_addresses = '127.0.0.1'".to_owned(),
            format!("unix_socket_directories = '{}'", dir.display()),
            "fsync = off".to_owned(),
            "full_page_writes = off".to_owned(),
            "shared_buffers = 16MB".to_owned(),
            // With `mmap`, a killed server leaves nothing in /dev/shm.
            "dynamic_shared_memory_type = mmap".to_owned(),
        ];

        if self.tls {
            let files = Certificates::in_dir(dir);
            files.generate();
            unprivileged::set_owner_and_mode(&files.server_key, 0o600)?;
            // PostgreSQL's own clients refuse a key that other users can read.
            unprivileged::set_mode(&files.client_key, 0o600)?;
            lines.extend([
                "ssl = on".to_owned(),
                format!("ssl_cert_file = '{}'", files.server_cert.display()),
                format!("ssl_key_file = '{}'", files.server_key.display()),
                format!("ssl_ca_file = '{}'", files.ca.display()),
            ]);
        }

        // The last line for a setting wins, so the test's own lines override the defaults above.
        lines.extend(self.config_lines.iter().cloned());
        home::append(&data.join("postgresql.conf"), &lines)?;
        home::replace(&data.join("pg_hba.conf"), &self.hba_lines())
    }

    /// Returns the lines of `pg_hba.conf`. The socket is open to every user who can reach the server's
    /// directory.
    fn hba_lines(&self) -> Vec<String> {
        let connection_type = if self.tls { "hostssl" } else { "host" };
        let method = if self.password.is_some() { "scram-sha-256" } else { "trust" };
        let certificate = if self.tls { " clientcert=verify-ca" } else { "" };
        let mut lines = self.hba.clone();
        lines.push("local all,replication all trust".to_owned());
        for databases in ["all", "replication"] {
            lines.push(format!("{connection_type} {databases} all 127.0.0.1/32 {method}{certificate}"));
        }
        lines
    }
}
