//! Finds out whether this replica can be called, and whether a successor can.
//!
//! A certificate that callers would refuse is certain. An address that does not answer is not: behind some kinds of NAT, a
//! process cannot dial its own address although all others can. So a request from any other process outweighs that.

use crate::{
    Reason, TARGET, Transport, lock,
    proxy::{Client, probe_listener},
    server::Server,
};
use futures_util::{
    FutureExt,
    future::{BoxFuture, WeakShared, select_ok},
};
use leasehold::{
    ReplicaId,
    extension::{Health, Unfit},
    store::AttemptId,
};
use std::{
    collections::HashMap,
    future::pending,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// The interval between two checks of the certificate, and of the address.
const EVERY: Duration = Duration::from_secs(3);
/// The time to connect and to get an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// How often a replica that cannot dial itself looks for requests of others.
const LISTEN_EVERY: Duration = Duration::from_millis(250);
/// The interval between two warnings of a certificate that expires soon.
const WARN_EVERY: Duration = Duration::from_secs(3600);

type PeerProbe = BoxFuture<'static, Result<(), Arc<str>>>;

/// The health of a network that listens at `url`, and the future that keeps it up to date. That future never ends.
pub(crate) fn monitor(
    client: Arc<Client>,
    transport: Transport,
    server: Arc<Server>,
    url: String,
) -> (Health, impl Future<Output = ()> + Send) {
    let (unfit, own) = watch::channel(None);
    let others = PeerProbes { client, transport: transport.clone(), reaching: Mutex::default() };
    let monitor = Monitor { transport, server, url, findings: Mutex::default(), unfit };
    let run = async move {
        if !monitor.transport.is_in_process() {
            tokio::join!(monitor.watch_certificate(), monitor.watch_address());
        }
        pending::<()>().await;
    };
    (Health::new(own, move |replica| others.reach(replica)), run)
}

struct Monitor {
    transport: Transport,
    server: Arc<Server>,
    url: String,
    findings: Mutex<Findings>,
    unfit: watch::Sender<Option<Unfit>>,
}

#[derive(Default)]
struct Findings {
    certificate: Option<String>,
    address: Option<String>,
}

impl Monitor {
    async fn watch_certificate(&self) {
        let mut warned: Option<Instant> = None;
        while let Some(certificate) = self.transport.check_certificate().await {
            let left = certificate.expires_in.filter(|_| certificate.refusal.is_none());
            self.update_findings(|findings| findings.certificate = certificate.refusal);
            match left {
                None => warned = None,
                Some(_) if warned.is_some_and(|at| at.elapsed() < WARN_EVERY) => {}
                Some(left) => {
                    warned = Some(Instant::now());
                    tracing::warn!(target: TARGET, ?left, "the certificate expires soon; replace its files with renewed ones");
                }
            }
            // Replicas often share a certificate, and none of them should then take the others for fit.
            sleep(left.map_or(EVERY, |left| EVERY.min(left + LISTEN_EVERY))).await;
        }
    }

    async fn watch_address(&self) {
        // An address that has worked gets a second try.
        let mut grace = Duration::ZERO;
        loop {
            if let Err(reason) = self.dial_itself().await {
                let answers = async {
                    sleep(EVERY).await;
                    while self.dial_itself().await.is_err() {
                        sleep(EVERY).await;
                    }
                };
                tokio::select! {
                    () = answers => self.update_findings(|findings| findings.address = None),
                    () = self.report_unreachable(&reason, grace) => {}
                }
            }
            grace = EVERY + ANSWER_WITHIN;
            sleep(EVERY).await;
        }
    }

    async fn dial_itself(&self) -> Result<(), Reason> {
        let answered = answers(&self.transport, &self.url, self.server.process).await;
        if answered.is_err() && !can_call(&self.transport).await { Ok(()) } else { answered }
    }

    /// Reports the address, until another process gets through. It never ends.
    async fn report_unreachable(&self, reason: &Reason, grace: Duration) {
        self.server.reached.store(false, Ordering::Relaxed);
        sleep(grace).await;
        let why = format!("{}; check `advertise`", at_address(reason));
        while !self.server.reached.load(Ordering::Relaxed) {
            self.update_findings(|findings| findings.address = Some(why.clone()));
            sleep(LISTEN_EVERY).await;
        }
        self.update_findings(|findings| findings.address = None);
        pending::<()>().await;
    }

    fn update_findings(&self, change: impl FnOnce(&mut Findings)) {
        let mut findings = lock(&self.findings);
        change(&mut findings);
        let why = findings.certificate.as_deref().or(findings.address.as_deref());
        let unfit = why.map(|why| Unfit { why: why.into(), is_certain: findings.certificate.is_some() });
        if *self.unfit.borrow() == unfit {
            return;
        }
        match why {
            Some(why) => {
                tracing::warn!(target: TARGET, why, "this replica cannot be called; it leads only if no other can");
            }
            None => tracing::info!(target: TARGET, "this replica can be called again"),
        }
        self.unfit.send_replace(unfit);
    }
}

struct PeerProbes {
    client: Arc<Client>,
    transport: Transport,
    /// The handoffs of many shards share one connection.
    reaching: Mutex<HashMap<ReplicaId, WeakShared<PeerProbe>>>,
}

impl PeerProbes {
    fn reach(&self, replica: &ReplicaId) -> PeerProbe {
        let mut reaching = lock(&self.reaching);
        reaching.retain(|_, other| other.upgrade().is_some_and(|other| other.peek().is_none()));
        if let Some(shared) = reaching.get(replica).and_then(WeakShared::upgrade) {
            return shared.boxed();
        }
        let shared = reach(self.client.clone(), self.transport.clone(), replica.clone()).boxed().shared();
        reaching.extend(shared.downgrade().map(|weak| (replica.clone(), weak)));
        shared.boxed()
    }
}

/// Fails only if the other replica is the likely cause.
async fn reach(client: Arc<Client>, transport: Transport, replica: ReplicaId) -> Result<(), Arc<str>> {
    let Ok(addresses) = client.addresses(&replica).await else { return Ok(()) };
    if addresses.is_empty() {
        return Err("it has announced no address; it must start its actor with `Network::serve`".into());
    }
    if transport.is_in_process() {
        return Ok(());
    }
    // The address of a process that has crashed stays until it expires.
    let tries = addresses.iter().map(|(process, url)| answers(&transport, url, *process).boxed());
    let answered = select_ok(tries).await.map(drop);
    match answered {
        Err(reason) if can_call(&transport).await => Err(at_address(&reason).into()),
        _ => Ok(()),
    }
}

async fn answers(transport: &Transport, url: &str, process: AttemptId) -> Result<(), Reason> {
    let silent = |_| Err(Reason::Unreachable(format!("{url} does not answer")));
    timeout(ANSWER_WITHIN, Box::pin(probe_listener(transport, url, process))).await.unwrap_or_else(silent)
}

/// A replica whose certificate listeners refuse learns nothing by dialling.
async fn can_call(transport: &Transport) -> bool {
    transport.check_certificate().await.is_none_or(|certificate| certificate.can_call)
}

/// The text of a `Reason` speaks of the leader.
fn at_address(reason: &Reason) -> String {
    let cause = match reason {
        Reason::Unreachable(cause) | Reason::Untrusted(cause) => cause.clone(),
        Reason::WrongProcess(replica) => format!("another process, of replica {replica}, answers there"),
        reason => reason.to_string(),
    };
    format!("it cannot be reached at its advertised address ({cause})")
}
