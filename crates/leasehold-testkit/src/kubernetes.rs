//! An imitation of the Kubernetes API server that supports only `Lease` objects.
//!
//! It is a stand-in that needs no program, speaks without TLS, and forgets its history on request. The real server is in
//! [`kube_apiserver`](crate::kube_apiserver).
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

/// How long requests may take to end when it is killed.
const WITHIN: Duration = Duration::from_secs(5);

/// A running server with the namespace `default`, and one user who may do everything with its leases. Dropping it ends it.
#[derive(Debug)]
pub struct KubernetesServer {
    objects: Arc<Objects>,
    gate: Arc<Gate>,
    addr: SocketAddr,
    /// `None` while the server is down.
    runtime: Option<Runtime>,
    dir: TempDir,
}

impl KubernetesServer {
    /// The token of the user.
    pub const TOKEN: &'static str = "canary-token";

    /// Starts it on a free port of this host.
    ///
    /// # Errors
    /// If there is no port, no thread or no directory.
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

    /// The address of a store on it.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_by(self.addr)
    }

    /// The address of a store on it that is reached by another address, such as that of a [proxy](crate::Proxy).
    ///
    /// # Panics
    /// If the kubeconfig cannot be written.
    #[must_use]
    pub fn url_by(&self, addr: SocketAddr) -> String {
        format!("kubernetes:default?kubeconfig={}", self.kubeconfig(addr, Self::TOKEN).display())
    }

    /// Writes a kubeconfig with this token.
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

    /// Where it listens. A restart keeps it.
    #[must_use]
    pub const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Allows the user exactly these verbs on leases.
    pub fn allow(&self, verbs: &[&str]) {
        self.gate.allow(verbs);
    }

    /// How often each verb was asked for.
    #[must_use]
    pub fn asked(&self) -> BTreeMap<String, u64> {
        self.gate.request_counts()
    }

    /// Discards the history of changes, as a real server does after some minutes. A watch from an earlier version then
    /// fails, and its client must list again.
    pub fn forget_history(&self) {
        self.objects.forget_history();
    }

    /// Ends all connections, as a crash would.
    pub fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            elsewhere(|| runtime.shutdown_timeout(WITHIN));
        }
    }

    /// Restarts it on the same port and with its data. A server that still runs is killed first.
    ///
    /// # Errors
    /// If its port was taken meanwhile.
    pub fn restart(&mut self) -> io::Result<()> {
        self.kill();
        let addr = self.addr;
        let (runtime, listener) = elsewhere(|| {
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

    /// Stops answering requests until it is [resumed](Self::resume). Connections stay open.
    pub fn pause(&self) {
        self.gate.close(true);
    }

    /// Answers again.
    pub fn resume(&self) {
        self.gate.close(false);
    }
}

/// Runs `act` on a separate thread, because the caller may be on a runtime, which must not block on another.
fn elsewhere<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(act).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

impl Drop for KubernetesServer {
    fn drop(&mut self) {
        self.kill();
    }
}
