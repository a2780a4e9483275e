//! Health checks of listeners: whether other processes can call this replica, and whether the successor in a
//! handoff can be called.
//!
//! A replica that cannot be called is *unfit*, and leads only if no other can. This module checks the
//! certificate and makes the test connections. [`Witnesses`](leasehold_runtime::extension::Witnesses) decides whom to
//! dial, and what the results mean.

use crate::{
    REMIND_EVERY, Reason, TARGET, Transport, lock,
    proxy::{Client, ListenerOwner, probe_listener},
    server::Server,
};
use futures_util::{
    FutureExt,
    future::{BoxFuture, WeakShared, select_ok},
};
use leasehold_core::AttemptId;
use leasehold_runtime::{
    Node, ReplicaId,
    extension::{Health, Instruments, Unfit},
    presence::Address,
};
use std::{
    collections::HashMap,
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// The interval between two checks of the certificate.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// The time to connect and to get an answer, which takes three round trips with TLS.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// How soon after its expiry a certificate is checked.
const POST_EXPIRY_DELAY: Duration = Duration::from_millis(250);
const UNFIT_WARNING: &str = "this replica cannot be called; it leads only if no other can";
/// The interval between two warnings of a certificate that expires soon.
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// A check of another replica, which fails with the reason why that replica cannot be called.
type PeerProbe = BoxFuture<'static, Result<(), Arc<str>>>;

/// Returns the health of a network that listens at `url`, and the future that keeps it up to date. That
/// future never ends.
pub(crate) fn monitor(
    node: &Node,
    client: Arc<Client>,
    transport: Transport,
    server: &Server,
    url: String,
) -> (Health, impl Future<Output = ()> + Send + use<>) {
    let (unfit, unfit_rx) = watch::channel(None);
    let peer_probes = PeerProbes { client, transport: transport.clone(), in_flight: Mutex::default() };
    let health = Health::new(unfit_rx, move |replica| peer_probes.join_or_start(replica));
    if transport.is_in_process() {
        return (health, pending().left_future());
    }

    let monitor = Arc::new(Monitor {
        transport: transport.clone(),
        findings: Mutex::default(),
        unfit,
        instruments: Instruments::of(node),
        replica: node.replica().clone(),
        url: url.clone(),
    });
    // Record the initial metrics, without waiting for the first check.
    monitor.update_findings(|_| {});

    let process = server.process;
    let reporter = monitor.clone();
    let dial = move |address: Address| {
        let transport = transport.clone();
        let owner = if address.process == process { ListenerOwner::ThisProcess } else { ListenerOwner::Peer };
        async move { check_listener(&transport, &address.url, address.process, owner).await }.boxed()
    };
    let report = move |why: Option<String>| {
        reporter.update_findings(|findings| {
            findings.address = why.map(|why| format!("{why}; check `advertise`"));
        });
    };
    let check_reachability = server.witnesses.run(node, Address { process, url }, dial, report);
    let run = async move {
        tokio::join!(check_reachability, monitor.watch_certificate(), monitor.repeat_unfit_warning());
    };
    (health.witnessed_by(server.witnesses.clone()), run.right_future())
}

/// Collects the results of this replica's own checks, and publishes them as its health, metrics and warnings.
struct Monitor {
    transport: Transport,
    findings: Mutex<Findings>,
    unfit: watch::Sender<Option<Unfit>>,
    instruments: Instruments,
    replica: ReplicaId,
    url: String,
}

/// The latest results of the checks.
#[derive(Default)]
struct Findings {
    /// Why callers would refuse the certificate, if they would.
    certificate: Option<String>,
    /// Why the advertised address cannot be reached, if it cannot.
    address: Option<String>,
    /// Whether the certificate is close enough to its expiry to warn about it.
    expires_soon: bool,
}

impl Monitor {
    /// Checks the certificate periodically, and warns before it expires. Returns at once without TLS.
    async fn watch_certificate(&self) {
        let mut warned_at: Option<Instant> = None;
        while let Some(certificate) = self.transport.check_certificate().await {
            // Skip the expiry warning if callers already refuse the certificate, because `update_findings`
            // warns about that.
            // `expires_in`, and so the time `left`, is set only if the expiry is near.
            let left = if certificate.refusal.is_none() { certificate.expires_in } else { None };
            self.update_findings(|findings| {
                findings.certificate = certificate.refusal;
                findings.expires_soon = certificate.expires_in.is_some();
            });
            match left {
                None => warned_at = None,
                Some(_) if warned_at.is_some_and(|at| at.elapsed() < EXPIRY_WARNING_INTERVAL) => {}
                Some(left) => {
                    warned_at = Some(Instant::now());
                    tracing::warn!(
                        target: TARGET,
                        ?left,
                        "the certificate expires soon; replace its files with renewed ones"
                    );
                }
            }
            // Check again right after the expiry. Replicas often share a certificate, and one that noticed
            // late would look fit to the others.
            sleep(left.map_or(CHECK_INTERVAL, |left| CHECK_INTERVAL.min(left + POST_EXPIRY_DELAY))).await;
        }
    }

    /// Repeats the warning while this replica is unfit, so that the end of the log shows the fault.
    async fn repeat_unfit_warning(&self) {
        let mut unfit = self.unfit.subscribe();
        while unfit.wait_for(Option::is_some).await.is_ok() {
            let is_unchanged = timeout(REMIND_EVERY, unfit.changed()).await.is_err();
            if is_unchanged && let Some(Unfit { why, .. }) = &*unfit.borrow() {
                tracing::warn!(target: TARGET, why = &**why, "{UNFIT_WARNING}");
            }
        }
    }

    /// Applies `change` and updates the metrics. If the replica's health has changed, logs and publishes it.
    fn update_findings(&self, change: impl FnOnce(&mut Findings)) {
        let mut findings = lock(&self.findings);
        change(&mut findings);
        self.record_metrics(&findings);
        let why = findings.certificate.as_deref().or(findings.address.as_deref());
        let unfit = why.map(|why| Unfit { why: why.into(), is_certain: true });
        if *self.unfit.borrow() == unfit {
            return;
        }
        match why {
            Some(why) => tracing::warn!(target: TARGET, why, "{UNFIT_WARNING}"),
            None => tracing::info!(target: TARGET, "this replica can be called again"),
        }
        self.unfit.send_replace(unfit);
    }

    fn record_metrics(&self, Findings { certificate, address, expires_soon }: &Findings) {
        #[cfg(feature = "tls")]
        let expires_in = self.transport.certificate_expires_in();
        #[cfg(not(feature = "tls"))]
        let expires_in = None;
        let unfit = if certificate.is_some() {
            Some("certificate")
        } else if address.is_some() {
            Some("address")
        } else {
            None
        };
        let is_expiring = *expires_soon || expires_in == Some(Duration::ZERO);
        self.instruments.listener(&self.replica, &self.url, unfit, expires_in, is_expiring);
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.instruments.listener_ended(&self.replica, &self.url);
    }
}

/// Checks whether other replicas can be called.
struct PeerProbes {
    client: Arc<Client>,
    transport: Transport,
    /// The running probe of each replica. The handoffs of many shards share it, and so need only one
    /// connection.
    in_flight: Mutex<HashMap<ReplicaId, WeakShared<PeerProbe>>>,
}

impl PeerProbes {
    /// Returns the running probe of `replica`, or starts one.
    fn join_or_start(&self, replica: &ReplicaId) -> PeerProbe {
        let mut in_flight = lock(&self.in_flight);
        // Remove the probes that were dropped or have finished, so that no stale result is reused.
        in_flight.retain(|_, other| other.upgrade().is_some_and(|other| other.peek().is_none()));
        if let Some(shared) = in_flight.get(replica).and_then(WeakShared::upgrade) {
            return shared.boxed();
        }
        let shared =
            probe_replica(self.client.clone(), self.transport.clone(), replica.clone()).boxed().shared();
        if let Some(weak) = shared.downgrade() {
            in_flight.insert(replica.clone(), weak);
        }
        shared.boxed()
    }
}

/// Checks that `replica` answers at one of the addresses that it has announced.
async fn probe_replica(
    client: Arc<Client>,
    transport: Transport,
    replica: ReplicaId,
) -> Result<(), Arc<str>> {
    // A failure of the store says nothing about the replica, so the check passes.
    let Ok(addresses) = client.addresses(&replica).await else { return Ok(()) };
    if addresses.is_empty() {
        return Err("it has announced no address; it must start its actor with `serve_actor`".into());
    }
    if transport.is_in_process() {
        return Ok(());
    }
    // One answer is enough, because the list may still contain the addresses of crashed processes.
    let checks = addresses.iter().map(|address| {
        check_listener(&transport, &address.url, address.process, ListenerOwner::Peer).boxed()
    });
    select_ok(checks).await.map(drop).map_err(Arc::from)
}

/// Checks on a new connection that `process` answers at `url`. Also returns `Ok` if the check is inconclusive
/// because this replica's own certificate is unusable.
async fn check_listener(
    transport: &Transport,
    url: &str,
    process: AttemptId,
    owner: ListenerOwner,
) -> Result<(), String> {
    let timeout_error = |_| Err(Reason::Unreachable(format!("{url} does not answer")));
    let probe = Box::pin(probe_listener(transport, url, process, owner));
    let Err(reason) = timeout(PROBE_TIMEOUT, probe).await.unwrap_or_else(timeout_error) else {
        return Ok(());
    };
    // If listeners refuse this replica's certificate, a failed dial says nothing about the peer.
    let can_call = transport.check_certificate().await.is_none_or(|certificate| certificate.can_call);
    if can_call { Err(describe_failure(&reason)) } else { Ok(()) }
}

/// Describes a failed probe. The `Display` of a `Reason` does not fit, because it refers to the leader.
fn describe_failure(reason: &Reason) -> String {
    let cause = match reason {
        Reason::Unreachable(cause) | Reason::Untrusted(cause) => cause.clone(),
        Reason::WrongProcess(replica) => format!("another process, of replica {replica}, answers there"),
        reason => reason.to_string(),
    };
    format!("it cannot be reached at its advertised address ({cause})")
}
