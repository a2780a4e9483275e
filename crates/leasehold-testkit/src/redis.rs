//! Starts real Redis and Valkey servers for tests: a single one, behind sentinels, or as a Cluster.
//!
//! [`Redis`] builds a single [`RedisServer`].
//!
//! ```no_run
//! # async fn test() -> Result<(), leasehold_testkit::server::StartError> {
//! use leasehold_testkit::redis::Redis;
//!
//! let mut server = Redis::new().appendonly("always").start().await?;
//! let store_address = server.url();
//! server.cli(&["CONFIG", "SET", "maxmemory", "3mb"]);
//! server.kill().await;
//! server.restart().await?;
//! # Ok(())
//! # }
//! ```

mod cluster;
mod flavour;
mod renamed;
mod resp;
mod sentinel;

#[doc(hidden)]
pub use cluster::Cluster;
pub use flavour::Flavour;
pub use resp::Reply;
pub(crate) use resp::send_command;
#[doc(hidden)]
pub use sentinel::Sentinels;

use crate::server::{Certificates, Ready, Recipe, Server, StartError, deref_to_server, free_port};
use std::{
    fs,
    path::{Path, PathBuf},
};

/// A builder for a Redis or Valkey server.
#[derive(Debug, Clone, Default)]
pub struct Redis {
    flavour: Flavour,
    /// Additional lines of `redis.conf`.
    lines: Vec<String>,
    password: Option<String>,
    has_socket: bool,
    tls: bool,
    /// Whether the server runs as a sentinel, and so holds no data.
    is_sentinel: bool,
    is_cluster_node: bool,
    /// A word of the program, and what replaces it.
    renaming: Option<[&'static str; 2]>,
}

impl Redis {
    /// Returns a builder for a server without persistence, which accepts every client on this host.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Selects another kind or version of server.
    #[must_use]
    pub const fn flavour(mut self, flavour: Flavour) -> Self {
        self.flavour = flavour;
        self
    }

    /// Runs a copy of the program in which the word `from` is replaced, to imitate a service that has another
    /// name for a policy or a field. Both words must have the same length, and no special characters.
    #[doc(hidden)]
    #[must_use]
    pub const fn renaming(mut self, from: &'static str, to: &'static str) -> Self {
        self.renaming = Some([from, to]);
        self
    }

    /// Adds a directive to `redis.conf`, as in `config("maxmemory", "3mb")`.
    #[must_use]
    pub fn config(mut self, name: &str, value: &str) -> Self {
        self.lines.push(format!("{name} {value}"));
        self
    }

    /// Enables the append-only file. `sync` is `always` or `everysec`.
    #[must_use]
    pub fn appendonly(self, sync: &str) -> Self {
        self.config("appendonly", "yes").config("appendfsync", sync)
    }

    /// Requires this password from all clients.
    #[must_use]
    pub fn password(mut self, password: &str) -> Self {
        self.password = Some(password.to_owned());
        self.config("requirepass", password)
    }

    /// Also listens on a Unix socket, at [`RedisServer::socket`].
    #[must_use]
    pub const fn socket(mut self) -> Self {
        self.has_socket = true;
        self
    }

    /// Enables TLS, and requires a client certificate: see [`Server::certificates`].
    ///
    /// The server then has no plaintext port, so [`RedisServer::cli`] cannot reach it.
    #[must_use]
    pub const fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Enables TLS on a second port, with certificates that other servers share.
    pub(super) fn extra_tls_port(mut self, port: u16, files: &Certificates) -> Self {
        for (name, value) in files.redis_settings() {
            self = self.config(name, &value);
        }
        self.config("tls-port", &port.to_string())
    }

    /// Makes the server a replica of `primary`.
    #[must_use]
    pub fn replica_of(self, primary: &RedisServer) -> Self {
        self.config("replicaof", &format!("{} {}", primary.addr().ip(), primary.addr().port()))
    }

    /// Makes the server a Redis Cluster node without peers. The cluster bus listens on a free port, which
    /// [`RedisServer::bus`] returns.
    ///
    /// The node timeout is one minute, so that nodes are not marked as failed just because the machine is
    /// busy.
    #[must_use]
    pub fn cluster_node(mut self) -> Self {
        self.is_cluster_node = true;
        self.config("cluster-enabled", "yes")
            .config("cluster-node-timeout", "60000")
            .config("cluster-require-full-coverage", "no")
    }

    /// Starts the server, and waits until it answers.
    ///
    /// # Errors
    /// [`StartError`] if the server did not start.
    pub async fn start(self) -> Result<RedisServer, StartError> {
        let has_socket = self.has_socket;
        let tls = self.tls;
        let password = self.password.clone();
        let ready = Ready::Line(if self.is_sentinel { "+monitor" } else { "Ready to accept connections" });
        let mut program = self.flavour.program();
        let mut program_dir = None;
        if let Some([from, to]) = self.renaming {
            let dir = program_dir.insert(tempfile::tempdir()?);
            program = renamed::copy_program(&program, dir.path(), from, to)?;
        }
        let recipe = Recipe::new(program, ready, move |dir, port| self.prepare_args(dir, port));
        let server = Server::start(recipe).await?;
        Ok(RedisServer { server, has_socket, tls, password, _program_dir: program_dir })
    }

    /// Writes `redis.conf` into `dir`, and returns the server's arguments. An existing file is kept, so later
    /// changes by the server or a test survive a restart.
    fn prepare_args(&self, dir: &Path, port: u16) -> Vec<std::ffi::OsString> {
        let path = dir.join("redis.conf");
        if !path.exists() {
            let config_text = self.config_text(dir, port);
            fs::write(&path, config_text).expect("failed to write the configuration");
        }
        let mut args = vec![path.into_os_string()];
        if self.is_sentinel {
            args.push("--sentinel".into());
        }
        args
    }

    /// Builds the contents of `redis.conf`. With TLS, also generates the certificates.
    fn config_text(&self, dir: &Path, port: u16) -> String {
        let mut lines = vec![
            format!("dir {}", dir.display()),
            "bind 127.0.0.1".to_owned(),
            "protected-mode no".to_owned(),
            "daemonize no".to_owned(),
        ];
        if !self.is_sentinel {
            lines.push("save \"\"".to_owned());
            // Sync a new replica at once. By default, the primary waits five seconds for more replicas.
            lines.push("repl-diskless-sync-delay 0".to_owned());
            if self.flavour.has_debug_setting() {
                lines.push("enable-debug-command yes".to_owned());
            }
        }

        if self.tls {
            let files = Certificates::in_dir(dir);
            files.generate();
            lines.extend(["port 0".to_owned(), format!("tls-port {port}")]);
            lines.extend(files.redis_settings().map(|(name, value)| format!("{name} {value}")));
        } else {
            lines.push(format!("port {port}"));
        }

        if self.is_cluster_node {
            // Choose the bus port, because the default of 10,000 above the client port may be unusable. If no
            // port is free, 0 selects that default, and a failed start is retried.
            lines.push(format!("cluster-port {}", free_port().unwrap_or(0)));
        }
        if self.has_socket {
            lines.push(format!("unixsocket {}", dir.join("redis.sock").display()));
        }
        lines.extend(self.lines.iter().cloned());
        lines.join("\n") + "\n"
    }
}

/// A running server. Dropping it kills it and removes its directory.
#[derive(Debug)]
pub struct RedisServer {
    server: Server,
    has_socket: bool,
    tls: bool,
    password: Option<String>,
    /// The folder of a program that was [changed](Redis::renaming).
    _program_dir: Option<tempfile::TempDir>,
}

impl RedisServer {
    /// Returns the URL of a store on this server.
    #[must_use]
    pub fn url(&self) -> String {
        let login = self.password.as_ref().map(|password| format!(":{password}@")).unwrap_or_default();
        if !self.tls {
            return format!("redis://{login}{}", self.addr());
        }
        format!("rediss://{login}localhost:{}?{}", self.addr().port(), self.certificates().query())
    }

    /// Queries the `cluster-port` setting, which on a Cluster node is the port of the cluster bus. Returns
    /// `None` if the server has no such setting.
    ///
    /// # Panics
    /// If the query fails.
    #[must_use]
    pub fn bus(&self) -> Option<u16> {
        let port = self.cli(&["CONFIG", "GET", "cluster-port"]).field("cluster-port")?;
        port.parse().ok()
    }

    /// Returns the path of the server's Unix socket, if it has one.
    #[must_use]
    pub fn socket(&self) -> Option<PathBuf> {
        self.has_socket.then(|| self.dir().join("redis.sock"))
    }

    /// Sends the command `words`, e.g. `["GET", "key"]`, on a new connection, and blocks until the reply.
    ///
    /// # Panics
    /// If there is no reply, or if the reply is an error.
    #[track_caller]
    pub fn cli(&self, words: &[&str]) -> Reply {
        match self.try_cli(words) {
            Ok(Reply::Error(error)) => panic!("{words:?} on {}: {error}", self.addr()),
            Ok(reply) => reply,
            Err(error) => panic!("{words:?} on {}: {error}", self.addr()),
        }
    }

    /// Like [`Self::cli`], but does not panic. An error reply is returned as `Ok(Reply::Error(_))`.
    ///
    /// # Errors
    /// If the connection fails, or no valid reply arrives within [`PATIENCE`](crate::steps::PATIENCE).
    pub fn try_cli(&self, words: &[&str]) -> std::io::Result<Reply> {
        send_command(self.addr(), self.password.as_deref(), words)
    }
}

deref_to_server!(RedisServer);
