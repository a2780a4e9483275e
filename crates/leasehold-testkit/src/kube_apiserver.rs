//! Starts a real Kubernetes API server for tests, with its own etcd, TLS and RBAC. It takes seconds to start,
//! and needs 300 MB of memory.
//!
//! ```no_run
//! # async fn test() -> Result<(), leasehold_testkit::server::StartError> {
//! use leasehold_testkit::kube_apiserver::KubeApiServer;
//!
//! let mut server = KubeApiServer::start().await?;
//! let store_address = server.url();
//! server.allow(&["get", "list", "watch"]).await?;
//! server.restart().await?;
//! # Ok(())
//! # }
//! ```

use crate::{
    etcd::{Etcd, EtcdServer, Flavour},
    needs,
    process::Process,
    server::{Certificates, Ready, Recipe, Server, StartError, deref_to_server, output},
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs, io,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

const ADMIN_TOKEN: &str = "admin-token";

/// A running server with the user `app`, who may use the leases of the namespace `default`. It is killed on
/// drop.
#[derive(Debug)]
pub struct KubeApiServer {
    server: Server,
    admin_kubeconfig: PathBuf,
    _etcd: EtcdServer,
}

impl KubeApiServer {
    /// The bearer token of the user `app`.
    pub const TOKEN: &'static str = "canary-token";

    /// Starts the server, and waits until it accepts requests from the user `app`. The packages `kubernetes`
    /// and `etcd-3.4` must be installed; see [`needs::program`].
    ///
    /// # Errors
    /// [`StartError`] if the server did not start.
    pub async fn start() -> Result<Self, StartError> {
        Self::start_with(&[]).await
    }

    /// Like [`Self::start`], with further command-line arguments.
    ///
    /// # Errors
    /// [`StartError`] if the server did not start.
    #[doc(hidden)]
    pub async fn start_with(extra_args: &'static [&'static str]) -> Result<Self, StartError> {
        let program = needs::program("kubernetes", "kube-apiserver");
        let etcd = Etcd::new().flavour(Flavour::Etcd34).start().await?;
        let etcd_addr = etcd.addr();
        let ready = Ready::ErrorLine("Serving securely");
        let args = move |dir: &Path, port| {
            let mut args = prepare_args(etcd_addr, dir, port);
            args.extend(extra_args.iter().map(Into::into));
            args
        };
        let server = Server::start(Recipe::new(program, ready, args)).await?;

        let mut server = Self { server, admin_kubeconfig: PathBuf::new(), _etcd: etcd };
        server.admin_kubeconfig = server.kubeconfig(server.addr(), ADMIN_TOKEN);
        server.retry_until_ok(|| server.kubectl(&["get", "--raw=/readyz"])).await?;
        // The namespace `default` appears shortly after the server is ready, so this may need retries.
        server
            .retry_until_ok(|| server.kubectl(&["create", "rolebinding", "app", "--role=app", "--user=app"]))
            .await?;
        server.allow(&["get", "list", "watch", "create", "update", "delete"]).await?;
        Ok(server)
    }

    /// Returns the URL of a store on this server. Writes the [kubeconfig](Self::kubeconfig) that it names.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_by(self.addr())
    }

    /// Like [`Self::url`], but the store connects through `addr`, such as a [proxy](crate::Proxy).
    #[must_use]
    pub fn url_by(&self, addr: SocketAddr) -> String {
        format!("kubernetes:default?kubeconfig={}", self.kubeconfig(addr, Self::TOKEN).display())
    }

    /// Returns the path of a kubeconfig with this address and token. The file is written on the first call
    /// for each port and token.
    ///
    /// # Panics
    /// If it cannot be written.
    #[must_use]
    pub fn kubeconfig(&self, addr: SocketAddr, token: &str) -> PathBuf {
        let path = self.dir().join(format!("{}-{token}.yaml", addr.port()));
        // An existing file is not rewritten, because a client may be reading it.
        if !path.exists() {
            // The template is shared with the fake server, which uses plain HTTP. Replace its URL with an
            // HTTPS one, followed by the authority to trust. `json!` quotes the path.
            let cluster =
                format!("\"https://{addr}\", certificate-authority: {}", json!(self.certificates().ca));
            let text = include_str!("kubernetes/kubeconfig.yaml").replace("TOKEN", token);
            fs::write(&path, text.replace("\"http://ADDRESS\"", &cluster)).expect("a kubeconfig");
        }
        path
    }

    /// Returns the kubeconfig of an administrator, who may do everything.
    #[must_use]
    pub fn admin_kubeconfig(&self) -> &Path {
        &self.admin_kubeconfig
    }

    /// Runs `kubectl` as the administrator with the arguments `words`. Blocks until it exits, and returns its
    /// output.
    ///
    /// # Errors
    /// If it fails. The error contains its output.
    pub fn kubectl(&self, words: &[&str]) -> io::Result<String> {
        let mut kubectl = Command::new(needs::program("kubernetes", "kubectl"));
        kubectl
            .current_dir(self.dir())
            .env("HOME", self.dir())
            .arg("--kubeconfig")
            .arg(&self.admin_kubeconfig);
        output(kubectl.arg("--request-timeout=20s").args(words))
    }

    /// Allows the user exactly these verbs on leases. Returns when the change has taken effect.
    ///
    /// # Errors
    /// If the server refuses the role, or does not answer.
    pub async fn allow(&self, verbs: &[&str]) -> Result<(), StartError> {
        let role = json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": { "name": "app" },
            "rules": [{ "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs }],
        });
        fs::write(self.dir().join("role.json"), role.to_string())?;
        let path = "--raw=/apis/rbac.authorization.k8s.io/v1/namespaces/default/roles/app";
        self.kubectl(&["replace", "--validate=false", path, "--filename=role.json"])?;

        let expected_verbs: BTreeSet<_> = verbs.iter().copied().collect();
        self.retry_until_ok(|| {
            let permissions = self.kubectl(&["auth", "can-i", "--list", "--as=app"])?;
            if parse_lease_verbs(&permissions) == expected_verbs {
                Ok(())
            } else {
                Err(io::Error::other(permissions))
            }
        })
        .await
    }

    /// Returns the number of the user's requests on leases for each verb, from the audit log.
    ///
    /// # Panics
    /// If the log cannot be read.
    #[must_use]
    pub fn asked(&self) -> BTreeMap<String, u64> {
        let log = fs::read_to_string(self.dir().join("audit.log")).expect("the audit log");
        let mut counts = BTreeMap::new();
        for event in log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok()) {
            *counts.entry(event["verb"].as_str().unwrap_or_default().to_owned()).or_default() += 1;
        }
        counts
    }

    /// Kills the server, restarts it with the same port and data, and waits until it is ready.
    ///
    /// # Errors
    /// [`StartError`] if the server did not start again.
    pub async fn restart(&mut self) -> Result<(), StartError> {
        self.server.restart().await?;
        self.retry_until_ok(|| self.kubectl(&["get", "--raw=/readyz"])).await
    }

    /// Starts a kube-controller-manager that campaigns for a lease of the namespace `default`, with
    /// client-go's leader election. `duration` is the lease duration, which is truncated to whole seconds and
    /// must be at least one. The process logs each attempt on its standard error.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn rival(&self, lease: &str, duration: Duration) -> io::Result<Process> {
        let mut command = Command::new(needs::program("kubernetes", "kube-controller-manager"));
        command.current_dir(self.dir()).arg("--kubeconfig").arg(&self.admin_kubeconfig);
        command.args(["--secure-port=0", "--controllers=ttl", "--vmodule=leaderelection=4"]);
        command.args(["--leader-elect-resource-namespace=default", "--leader-elect-retry-period=250ms"]);
        command.arg(format!("--leader-elect-resource-name={lease}"));
        command.arg(format!("--leader-elect-lease-duration={}s", duration.as_secs()));
        // client-go requires a renew deadline below the lease duration, so use 80% of it.
        let renew_deadline_ms = duration.as_secs() * 800;
        command.arg(format!("--leader-elect-renew-deadline={renew_deadline_ms}ms"));
        Process::spawn(&mut command)
    }
}

deref_to_server!(KubeApiServer);

/// Writes the certificates, the audit policy and the token file into `dir`, and returns the server's
/// arguments.
fn prepare_args(etcd: SocketAddr, dir: &Path, port: u16) -> Vec<OsString> {
    let files = Certificates::in_dir(dir);
    if !files.ca.exists() {
        files.generate();
    }

    // Requests are logged on receipt, so that each is in the log before it is answered.
    let audit = json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["ResponseStarted", "ResponseComplete", "Panic"],
        "rules": [
            { "level": "Metadata", "users": ["app"], "resources": [{ "group": "coordination.k8s.io" }] },
        ],
    });
    // If a write fails, the server reports the missing file.
    fs::write(dir.join("audit.json"), audit.to_string()).ok();
    let tokens = format!("{ADMIN_TOKEN},admin,1,system:masters\n{},app,2\n", KubeApiServer::TOKEN);
    fs::write(dir.join("tokens.csv"), tokens).ok();

    let cert = files.server_cert.display();
    let key = files.server_key.display();
    [
        &format!("--etcd-servers=http://{etcd}"),
        &format!("--secure-port={port}"),
        &format!("--tls-cert-file={cert}"),
        &format!("--tls-private-key-file={key}"),
        &format!("--service-account-key-file={cert}"),
        &format!("--service-account-signing-key-file={key}"),
        &format!("--service-account-issuer=https://127.0.0.1:{port}"),
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
        "--token-auth-file=tokens.csv",
        "--authorization-mode=RBAC",
        "--audit-policy-file=audit.json",
        "--audit-log-path=audit.log",
        "--profiling=false",
    ]
    .map(Into::into)
    .into()
}

/// Extracts the verbs allowed on leases from the output of `kubectl auth can-i --list`, which has rows such
/// as `leases.coordination.k8s.io [] [] [get list]`.
fn parse_lease_verbs(permissions: &str) -> BTreeSet<&str> {
    let rows = permissions.lines().filter_map(|row| row.strip_prefix("leases.")?.rsplit_once('['));
    rows.flat_map(|(_, verbs)| verbs.trim_end_matches(']').split(' ')).collect()
}
