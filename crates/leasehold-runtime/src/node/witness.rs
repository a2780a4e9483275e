//! Finds out whether others can connect to this replica, and tells them if it cannot connect to them.
//!
//! This replica *checks* its next neighbours in each ring of [`Witnesses`] by opening a new connection. While a check
//! fails, the replica keeps a *complaint* in the store. A replica that no other process has connected to lately
//! reads the complaints about itself.

use crate::{
    Node,
    health::witnesses::{MAX_NEIGHBOURS, Shared, Witnesses},
    node::{
        context::Context,
        presence::{Address, Complaint, RosterEntry},
    },
};
use futures_util::{FutureExt, StreamExt, future::select_ok, stream::FuturesUnordered};
use leasehold_core::{AttemptId, BoxFuture, ReplicaId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};

/// The interval between two checks of one address.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);
/// How long an incoming connection outweighs all complaints. This exceeds the 10 s that a check may take.
const REACHABLE_FOR: Duration = Duration::from_secs(12);
/// How often a replica without a recent incoming connection reads the complaints about itself.
const COMPLAINT_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A replica checks the peers that follow it in each ring until this many answer.
const TARGET_HEALTHY_NEIGHBOURS: usize = 2;
/// How long dials to this process's own address must keep failing before it counts as unreachable. This grace
/// period applies only after one such dial has succeeded.
const SELF_DIAL_GRACE: Duration = CHECK_INTERVAL.saturating_mul(2);

impl Witnesses {
    /// Runs the reachability checks. Calls `report` with the reason why this process is unreachable, or with
    /// `None` if there is no evidence of a problem.
    ///
    /// The future never resolves, and does not keep the node alive. `own_address` is the address that this
    /// process advertises. `dial` opens a new connection to an address, and must finish within 10 s.
    pub fn run<D, R>(
        &self,
        node: &Node,
        own_address: Address,
        dial: D,
        report: R,
    ) -> impl Future<Output = ()> + use<D, R>
    where
        D: Fn(Address) -> BoxFuture<'static, Result<(), String>>,
        R: Fn(Option<String>),
    {
        let witness = Witness {
            ctx: node.context().clone(),
            shared: self.shared.clone(),
            own_address,
            dial,
            answering: watch::Sender::default(),
            self_dial_failure: watch::Sender::default(),
        };
        async move {
            _ = tokio::join!(
                witness.check_neighbours(),
                witness.dial_itself(),
                witness.report_reachability(report)
            );
        }
    }
}

/// The state of [`Witnesses::run`].
struct Witness<D> {
    ctx: Context,
    shared: Arc<Shared>,
    own_address: Address,
    dial: D,
    /// The neighbours that have answered their last check, each with the time at which that check began.
    answering: watch::Sender<BTreeMap<ReplicaId, Instant>>,
    /// Set while this process cannot dial its own address.
    self_dial_failure: watch::Sender<Option<DialFailure>>,
}

struct DialFailure {
    /// The time from which the failure counts as evidence. It may be in the future.
    counts_from: Instant,
    cause: String,
}

/// The state of the checks of one other replica.
#[derive(Clone)]
struct Neighbour {
    replica: ReplicaId,
    /// The neighbour's entries in the rings when the checks of its current process began.
    entries: BTreeSet<AttemptId>,
    addresses: Vec<Address>,
    /// Whether the last check has connected.
    has_answered: bool,
    /// When the first check after the neighbour's last answer began.
    unanswered_since: Instant,
    /// When the next check begins.
    next_check_at: Instant,
}

impl<D: Fn(Address) -> BoxFuture<'static, Result<(), String>>> Witness<D> {
    fn new_neighbour(&self, replica: ReplicaId) -> Neighbour {
        let entries = self.shared.entries_of(&replica);
        let now = Instant::now();
        Neighbour {
            replica,
            entries,
            addresses: vec![],
            has_answered: false,
            unanswered_since: now,
            next_check_at: now,
        }
    }

    /// Checks a neighbour when that is due, or at once if it restarts. A new process takes no shards until it
    /// is reached, so it must wait neither for the interval nor for a dial of the former process.
    async fn check(&self, mut neighbour: Neighbour) -> Neighbour {
        loop {
            tokio::select! {
                biased;
                () = self.shared.until_restarted(&neighbour.replica, &neighbour.entries) => {}
                result = self.check_when_due(neighbour.clone()) => return result,
            }
            neighbour = self.new_neighbour(neighbour.replica);
        }
    }

    /// Waits until the check is due, and dials. While the neighbour answers, this makes no request to the
    /// store.
    async fn check_when_due(&self, mut neighbour: Neighbour) -> Neighbour {
        sleep_until(neighbour.next_check_at).await;
        neighbour.next_check_at = Instant::now() + CHECK_INTERVAL;
        if neighbour.has_answered {
            neighbour.unanswered_since = Instant::now();
        } else if let Ok(addresses) = Address::read(&self.ctx.store, &neighbour.replica).await {
            neighbour.addresses = addresses;
        }

        // Dial all addresses, because that of a crashed process stays until it expires.
        let dial = |address: Address| (self.dial)(address.clone()).map(|result| result.map(|()| address));
        let dials: Vec<_> = neighbour.addresses.iter().cloned().map(dial).collect();
        let had_answered = std::mem::take(&mut neighbour.has_answered);
        // `select_ok` panics on an empty list.
        let first_success = if dials.is_empty() { None } else { select_ok(dials).await.ok() };
        if let Some((address, _remaining_dials)) = first_success {
            neighbour.addresses = vec![address];
            neighbour.has_answered = true;
        } else if had_answered {
            // Not every ring shows a restart, so the address is read again at once.
            neighbour.next_check_at = Instant::now();
        }
        neighbour
    }

    /// Keeps checking the neighbours, and keeps a complaint in the store about each that does not answer.
    async fn check_neighbours(&self) {
        let mut rings = self.shared.rings.subscribe();
        let mut checks = FuturesUnordered::new();
        let mut being_checked = BTreeSet::new();
        let mut failing_neighbours = BTreeMap::new();
        let mut complaints = BTreeMap::new();
        loop {
            rings.mark_unchanged();
            for replica in self.neighbours(&failing_neighbours) {
                let is_new = being_checked.insert(replica.clone());
                if is_new {
                    checks.push(self.check(self.new_neighbour(replica)));
                }
            }

            let neighbour = tokio::select! {
                Some(neighbour) = checks.next() => neighbour,
                _ = rings.changed() => continue,
            };
            failing_neighbours.remove(&neighbour.replica);
            self.answering.send_modify(|answering| _ = answering.remove(&neighbour.replica));

            // Keep checking an unreachable replica outside of the rings. A leader that has just handed over
            // is in no ring for a moment, and the complaint about it must last.
            let is_unreachable = !neighbour.has_answered && !neighbour.addresses.is_empty();
            if is_unreachable || self.neighbours(&failing_neighbours).contains(&neighbour.replica) {
                if neighbour.has_answered {
                    let started_at = neighbour.next_check_at - CHECK_INTERVAL;
                    self.answering
                        .send_modify(|answering| _ = answering.insert(neighbour.replica.clone(), started_at));
                } else {
                    failing_neighbours.insert(neighbour.replica.clone(), neighbour.clone());
                }
                checks.push(self.check(neighbour));
            } else {
                being_checked.remove(&neighbour.replica);
            }

            self.update_complaints(&mut complaints, &failing_neighbours);
        }
    }

    /// Keeps one complaint for each process of a failing neighbour, and withdraws all other complaints.
    fn update_complaints(
        &self,
        complaints: &mut BTreeMap<AttemptId, RosterEntry>,
        failing_neighbours: &BTreeMap<ReplicaId, Neighbour>,
    ) {
        let mut previous_complaints = std::mem::take(complaints);
        for Neighbour { addresses, unanswered_since, .. } in failing_neighbours.values() {
            // Only a successful check that began after the failures shows that this replica can still dial.
            let reaches_others =
                self.answering.borrow().values().any(|started_at| started_at > unanswered_since);
            let complaint = Complaint { by: self.ctx.replica.clone(), reaches_others };
            for Address { process, .. } in addresses {
                complaints.insert(
                    *process,
                    complaint.file(&self.ctx, *process, previous_complaints.remove(process)),
                );
            }
        }
    }

    /// Returns the replicas to check: in each ring, those that follow this one, until
    /// [`TARGET_HEALTHY_NEIGHBOURS`] of them are not failing.
    fn neighbours(&self, failing_neighbours: &BTreeMap<ReplicaId, Neighbour>) -> BTreeSet<ReplicaId> {
        let mut neighbours = BTreeSet::new();
        for ring in self.shared.rings.borrow().values() {
            let mut healthy_count = 0;
            for peer in ring.iter().take(MAX_NEIGHBOURS) {
                neighbours.insert(peer.replica.clone());
                if !failing_neighbours.contains_key(&peer.replica) {
                    healthy_count += 1;
                }
                if healthy_count == TARGET_HEALTHY_NEIGHBOURS {
                    break;
                }
            }
        }
        neighbours
    }

    /// Keeps dialling this process's own address. That is the only evidence for a replica that is alone, or
    /// whose peers are silent.
    async fn dial_itself(&self) {
        let mut grace = Duration::ZERO;
        loop {
            let started_at = Instant::now();
            let error = (self.dial)(self.own_address.clone()).await.err();
            if error.is_none() {
                grace = SELF_DIAL_GRACE;
            }
            // Consecutive failures keep the time of the first, so that the grace period does not restart.
            let counts_from = self
                .self_dial_failure
                .borrow()
                .as_ref()
                .map_or(started_at + grace, |failure| failure.counts_from);
            self.self_dial_failure.send_replace(error.map(|cause| DialFailure { counts_from, cause }));
            sleep_until(started_at + CHECK_INTERVAL).await;
        }
    }

    /// Reports this process as reachable after each incoming connection. Without a recent one, reports what
    /// the complaints and the dials to its own address show.
    async fn report_reachability(&self, report: impl Fn(Option<String>)) {
        let mut last_connection_rx = self.shared.last_connection_at.subscribe();
        loop {
            let connected_at = *last_connection_rx.borrow_and_update();
            let follow_complaints = async {
                sleep_until(connected_at.map_or_else(Instant::now, |at| at + REACHABLE_FOR)).await;
                let mut complaints = Vec::new();
                let mut read_at = Instant::now();
                loop {
                    if self.shared.has_peers()
                        && let Ok(stored_complaints) =
                            Complaint::read(&self.ctx.store, self.own_address.process).await
                    {
                        complaints = stored_complaints;
                        read_at = Instant::now();
                    }
                    // Complaints that could not be read again for this long may have expired in the store.
                    if read_at.elapsed() >= Complaint::TTL {
                        complaints.clear();
                    }
                    report(self.unreachable_reason(&complaints, connected_at));
                    sleep(COMPLAINT_POLL_INTERVAL.max(self.ctx.store.capabilities().wake_up)).await;
                }
            };
            tokio::select! {
                biased;
                _ = last_connection_rx.changed() => report(None),
                () = follow_complaints => {}
            }
        }
    }

    /// Returns why this process counts as unreachable, if it does. `last_connection` is the time of the last
    /// incoming connection.
    fn unreachable_reason(
        &self,
        complaints: &[Complaint],
        last_connection: Option<Instant>,
    ) -> Option<String> {
        // Behind some kinds of NAT, a process cannot dial itself although others can. A failed self-dial is
        // therefore ignored if another process has connected since the failure began to count.
        if let Some(failure) = &*self.self_dial_failure.borrow()
            && last_connection.is_none_or(|connected_at| connected_at < failure.counts_from)
            && failure.counts_from <= Instant::now()
        {
            return Some(failure.cause.clone());
        }

        // A witness that reaches nobody may be at fault itself. Its complaint counts only if some neighbours
        // answer, and all of those complain too.
        let answering = self.answering.borrow();
        let all_agree = answering.keys().all(|peer| complaints.iter().any(|complaint| complaint.by == *peer));
        let is_credible =
            |complaint: &&Complaint| complaint.reaches_others || (all_agree && !answering.is_empty());
        let Complaint { by, .. } = complaints.iter().find(is_credible)?;
        Some(format!("replica {by} cannot connect to its advertised address, {}", self.own_address.url))
    }
}
