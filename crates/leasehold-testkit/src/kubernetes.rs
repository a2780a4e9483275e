//! A fake Kubernetes API server that supports only `Lease` objects.
//!
//! It runs in the test's process, serves plain HTTP, and can discard its watch history on demand. The real
//! server is in [`kube_apiserver`](crate::kube_apiserver).
//!
//! ```no_run
//! use leasehold_testkit::kubernetes::KubernetesServer;
//!
//! # fn test() -> std::io::Result<()> {
//! let mut server = KubernetesServer::start()?;
//! let store_address = server.url();
//! server.allow(&["get", "list", "watch"]);
//! server.restart()?;
//! # Ok(())
//! # }
//! ```

mod objects;
mod refusal;
mod requests;
mod rules;
mod selector;
mod watch;

use objects::Objects;
use requests::Gate;
use std::{
    collections::BTreeMap,
    io,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tempfile::TempDir;
use tokio::{net::TcpListener, runtime::Runtime};

/// How long [`KubernetesServer::kill`] waits for the server's runtime to shut down.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// A running server with the namespace `default`, and one user who may do everything with its leases.
/// It shuts down on drop.
#[derive(Debug)]
pub struct KubernetesServer {
    objects: Arc<Objects>,
    /// Authorizes, counts and pauses requests.
    gate: Arc<Gate>,
    addr: SocketAddr,
    /// `None` while the server is down.
    runtime: Option<Runtime>,
    /// Holds the kubeconfig files.
    dir: TempDir,
}

impl KubernetesServer {
    /// The token of the user.
    pub const TOKEN: &'static str = "canary-token";

    /// Starts the server on a free port of this host.
    ///
    /// # Errors
    /// If its port, thread or directory cannot be created.
    pub fn start() -> io::Result<Self> {
        let mut server = Self {
            objects: Arc::default(),
            gate: Arc::default(),
            addr: (Ipv4Addr::LOCALHOST, 0).into(),
            runtime: None,
            dir: TempDir::new()?,
        };
        server.restart()?;
        Ok(server)
    }

    /// Returns the URL of a store on this server. Writes the [kubeconfig](Self::kubeconfig) that it names.
    ///
    /// # Panics
    /// If the kubeconfig cannot be written.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_by(self.addr)
    }

    /// Like [`Self::url`], but the store connects through `addr`, such as a [proxy](crate::Proxy).
    ///
    /// # Panics
    /// If the kubeconfig cannot be written.
    #[must_use]
    pub fn url_by(&self, addr: SocketAddr) -> String {
        format!("kubernetes:default?kubeconfig={}", self.kubeconfig(addr, Self::TOKEN).display())
    }

    /// Writes a kubeconfig with this address and token, and returns its path.
    ///
    /// # Panics
    /// If it cannot be written.
    #[must_use]
    pub fn kubeconfig(&self, addr: SocketAddr, token: &str) -> PathBuf {
        let path = self.dir.path().join(format!("{}-{token}.yaml", addr.port()));
        let text = include_str!("kubernetes/kubeconfig.yaml").replace("ADDRESS", &addr.to_string());
        std::fs::write(&path, text.replace("TOKEN", token)).expect("a kubeconfig");
        path
    }

    /// Returns the listening address, which stays the same over restarts.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Allows the user exactly these verbs on leases.
    pub fn allow(&self, verbs: &[&str]) {
        self.gate.allow(verbs);
    }

    /// Returns the number of requests on leases for each verb, including the forbidden ones.
    #[must_use]
    pub fn asked(&self) -> BTreeMap<String, u64> {
        self.gate.request_counts()
    }

    /// Discards the history of changes, as a real server does after some minutes. A watch from an earlier
    /// version then fails, and its client must list again.
    pub fn forget_history(&self) {
        self.objects.forget_history();
    }

    /// Stops listening and closes all connections, as a crash would.
    pub fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            on_other_thread(|| runtime.shutdown_timeout(SHUTDOWN_TIMEOUT));
        }
    }

    /// Restarts the server with the same port and data. A server that still runs is killed first.
    ///
    /// # Errors
    /// If its port was taken meanwhile, or its runtime cannot be created.
    pub fn restart(&mut self) -> io::Result<()> {
        self.kill();
        let addr = self.addr;
        let (runtime, listener) = on_other_thread(|| {
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
            let listener = runtime.block_on(TcpListener::bind(addr))?;
            io::Result::Ok((runtime, listener))
        })?;
        self.addr = listener.local_addr()?;
        let router = requests::router(self.objects.clone(), self.gate.clone());
        runtime.spawn(async move { axum::serve(listener, router).await });
        self.runtime = Some(runtime);
        Ok(())
    }

    /// Holds new requests until the server is [resumed](Self::resume). Connections stay open, and running
    /// watches continue.
    pub fn pause(&self) {
        self.gate.set_paused(true);
    }

    /// Resumes answering requests after a [pause](Self::pause).
    pub fn resume(&self) {
        self.gate.set_paused(false);
    }
}

/// Runs `f` on a separate thread, and waits for it. The caller may be an async test, and tokio panics if a
/// runtime is blocked on or shut down from within another.
fn on_other_thread<T: Send>(f: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(f).join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

impl Drop for KubernetesServer {
    fn drop(&mut self) {
        self.kill();
    }
}
