//! The background tasks that follow a group's roster, its leases and the names of its partitions.
//!
//! Each task reports to the group's actor.
//!
//! The *roster* is the list of members in the store. Each member keeps an expiring entry there with its
//! [`Share`], which says whether it takes shards, and with what weight. Members poll the roster, and notify
//! each other of changes.

use super::{
    MAX_SHARDS, ShardsError, invitation, layout::Names, message::GroupMsg, suspects::SuspectExchange,
};
use crate::{
    client::{handle::Subscription, messenger::MessengerMsg},
    node::{
        Node,
        presence::{RosterEntry, Share},
    },
    observe::{Measurement, incidents::Incidents, telemetry},
    support::{
        reply::{Callback, OnDrop},
        seed,
    },
};
use futures_util::future::{OptionFuture, join};
use leasehold_core::{
    AttemptId, Candidacy, LeaseName, Message, Obstacle, Retry, Scope, StoreError, TraceContext, WatchEvent,
    backoff::doubled,
};
use ractor::ActorRef;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, sleep, timeout},
};
use tracing::{error, warn};

/// The kind of message that makes a member read the roster now.
const MEMBERS_CHANGED: &str = "members-changed";
/// The shortest time between two reads of the roster, per [`MEMBERS_PER_INTERVAL`] members: 20 ms for up to 8
/// members, 40 ms for up to 16, and so on. It limits the reads when many members start together, because each
/// of them notifies all others.
const MIN_READ_INTERVAL: Duration = Duration::from_millis(20);
const MEMBERS_PER_INTERVAL: usize = 8;
/// How often the roster is read within the ttl of an entry, if nothing changes.
const READS_PER_TTL: u32 = 3;
/// A transient failure is reported once it has lasted this long.
const REPORT_AFTER: Duration = Duration::from_secs(3);
/// The shortest time between two warnings about one outage.
const WARN_EVERY: Duration = Duration::from_mins(1);
/// How long a leaving member waits for its entries to be withdrawn.
const WITHDRAW_TIMEOUT: Duration = Duration::from_millis(200);

/// This replica's entry in the roster of its group, and the task that keeps reading that roster.
pub(super) struct Presence {
    node: Node,
    group: LeaseName,
    /// The contents of the entry when this replica joined.
    candidacy: Candidacy,
    /// Keeps the entry in the store.
    entry: RosterEntry,
    ttl: Duration,
}

impl Presence {
    /// Adds this replica to the roster, and withdraws the entries of other processes with its replica id.
    /// Also returns the roster as it was before those withdrawals.
    ///
    /// If `start_period` is set, a second entry with that ttl marks the group as just started.
    pub(super) async fn enter(
        node: &Node,
        names: &Names,
        id: AttemptId,
        share: Share,
        ttl: Duration,
        start_period: Option<Duration>,
    ) -> Result<(Self, Vec<Candidacy>), StoreError> {
        let store = node.store_handle();
        let name = names.members.clone();
        let replica = node.replica().clone();
        let candidacy = Candidacy { name, replica, id, priority: share.priority() };
        if let Some(start_period) = start_period {
            let starting_entry =
                Candidacy { id: AttemptId::random(), priority: Share::STARTING, ..candidacy.clone() };
            store.announce(&[(starting_entry, start_period)]).await?;
        }
        let entry = RosterEntry::announce(node, candidacy.clone(), ttl).await?;
        let roster = store.candidates(&names.members).await?;
        let presence = Self { node: node.clone(), group: names.group.clone(), candidacy, entry, ttl };
        // Remove the entries of earlier processes with this replica id, which may have had another weight. A
        // process that is still alive announces itself again.
        for duplicate in roster.iter().filter(|entry| presence.is_duplicate(entry)) {
            store.withdraw(duplicate).await?;
        }
        Ok((presence, roster))
    }

    pub(super) const fn id(&self) -> AttemptId {
        self.candidacy.id
    }

    /// Returns the share with which this replica has joined.
    pub(super) fn share(&self) -> Share {
        Share::of(&self.candidacy).expect("the entry of a member")
    }

    /// Returns whether `entry` is that of another process with this replica's id.
    fn is_duplicate(&self, entry: &Candidacy) -> bool {
        entry.replica == self.candidacy.replica && entry.id != self.candidacy.id && Share::of(entry).is_some()
    }

    /// Announces `share`, reads the roster and handles messages from other members, until the sender of
    /// `share` is dropped. Then leaves the roster and that of the suspects, and stops the group's actor.
    pub(super) async fn run(
        self,
        share: watch::Receiver<Share>,
        suspects: Option<Arc<SuspectExchange>>,
        group: ActorRef<GroupMsg>,
    ) {
        let messenger = self.node.context().messenger.clone();
        let name = self.candidacy.name.clone();
        let id = seed::fresh();
        let roster_changed = Arc::new(Notify::new());
        let reader = message_handler(group.clone(), roster_changed.clone());
        let _ = messenger.cast(MessengerMsg::Subscribe { name: name.clone(), id, reader });
        let _subscription =
            OnDrop(|| drop(messenger.cast(MessengerMsg::Unsubscribe { name: name.clone(), id })));

        let mut share_rx = share.clone();
        let announcing = async {
            while share_rx.changed().await.is_ok() {
                self.entry.set_priority(share_rx.borrow_and_update().priority());
                roster_changed.notify_one();
            }
        };
        tokio::select! {
            () = announcing => {}
            () = self.poll_roster(&share, &roster_changed, &group) => {}
        }

        // Wait only briefly, because a shutdown needs the remaining time to release leases. An entry that was
        // not withdrawn expires.
        let strikes = OptionFuture::from(suspects.as_deref().map(SuspectExchange::leave));
        let _ = timeout(WITHDRAW_TIMEOUT, join(self.entry.withdraw(), strikes)).await;
        group.stop(None);
    }

    /// Reads the roster [`READS_PER_TTL`] times per ttl and whenever `roster_changed` is notified, and sends
    /// it to the group. Notifies the other members once the roster shows a new share of this replica.
    async fn poll_roster(
        &self,
        share: &watch::Receiver<Share>,
        roster_changed: &Notify,
        group: &ActorRef<GroupMsg>,
    ) {
        let store = self.node.store_handle().with_min_limit(self.ttl);
        let name = &self.candidacy.name;
        let mut notified_share = None;
        let mut had_duplicate = false;
        let poll_interval = self.ttl / READS_PER_TTL;
        let mut backoff = MIN_READ_INTERVAL;
        let mut min_pause = MIN_READ_INTERVAL;
        let mut outage = None;
        loop {
            match store.candidates(name).await {
                Ok(roster) => {
                    outage = None;
                    min_pause = min_read_interval(&roster).min(poll_interval);
                    let stored_share =
                        roster.iter().find(|entry| entry.id == self.candidacy.id).and_then(Share::of);
                    // Notify the other members of a new share only once the roster shows it.
                    if stored_share.is_some() && stored_share != notified_share {
                        self.notify_members(&roster);
                    }
                    notified_share = stored_share;
                    let has_duplicate = roster.iter().any(|entry| self.is_duplicate(entry));
                    if has_duplicate && !had_duplicate {
                        warn!(
                            target: "leasehold::shards::sources",
                            roster = %name,
                            replica = %self.candidacy.replica,
                            "another process has this replica id, or this node has joined the group twice; \
                             both count as one member, and moves may fail"
                        );
                    }
                    had_duplicate = has_duplicate;
                    let _ = group.cast(GroupMsg::Roster(roster));
                }
                Err(error) => {
                    telemetry::roster_request_failed(name, &error);
                    outage.get_or_insert_with(|| Outage::begin(self)).record_failure(error);
                    // Reconcile anyway, or the group's gauges would keep showing their last values.
                    let _ = group.cast(GroupMsg::Reconcile);
                }
            }

            // Poll faster, with a back-off, until the roster shows this replica's current share.
            let is_shown = notified_share == Some(*share.borrow());
            let pause = if is_shown { poll_interval } else { backoff };
            backoff = if is_shown { MIN_READ_INTERVAL } else { doubled(backoff, 1, poll_interval) };
            let _ = tokio::join!(sleep(min_pause), timeout(pause, roster_changed.notified()));
        }
    }

    /// Asks all other members to read the roster now.
    fn notify_members(&self, roster: &[Candidacy]) {
        let Candidacy { name, replica, .. } = &self.candidacy;
        let message = Message {
            from: replica.clone(),
            lease: name.clone(),
            kind: MEMBERS_CHANGED.into(),
            body: Arc::default(),
            trace: TraceContext::NONE,
        };
        for other in roster.iter().filter(|entry| entry.replica != *replica && Share::of(entry).is_some()) {
            let send = MessengerMsg::Send { to: other.replica.clone(), message: message.clone() };
            let _ = self.node.context().messenger.cast(send);
        }
    }
}

/// Returns the handler for messages from other members. It passes invitations on to the group, and treats any
/// other message as a sign that the roster has changed.
fn message_handler(group: ActorRef<GroupMsg>, roster_changed: Arc<Notify>) -> Callback<Message> {
    Callback::new(move |message: Message| match invitation::decode(&message) {
        Some(shards) => drop(group.cast(GroupMsg::Invited(shards))),
        None => roster_changed.notify_one(),
    })
}

/// Returns the shortest time between two reads for a group of this size.
fn min_read_interval(roster: &[Candidacy]) -> Duration {
    let members = roster.iter().filter_map(Share::of).count();
    MIN_READ_INTERVAL * members.div_ceil(MEMBERS_PER_INTERVAL).max(1) as u32
}

/// A period in which the roster cannot be read. Dropping this value clears the obstacle that it has reported.
///
/// Elections report store failures too, but a replica that takes no shards runs no election.
struct Outage<'a> {
    presence: &'a Presence,
    since: Instant,
    warned_at: Option<Instant>,
}

impl<'a> Outage<'a> {
    fn begin(presence: &'a Presence) -> Self {
        Self { presence, since: Instant::now(), warned_at: None }
    }

    /// Reports a failed read, unless the error is transient and the outage is still short.
    fn record_failure(&mut self, error: StoreError) {
        if error.retry() == Retry::Soon && self.since.elapsed() < REPORT_AFTER {
            return;
        }
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            self.warned_at = Some(Instant::now());
            warn!(
                target: "leasehold::shards::sources",
                group = %self.presence.group,
                %error,
                "the members of the group cannot be read; this replica keeps trying"
            );
        }
        self.report(Some(&Obstacle::Store(error)));
    }

    /// Tells the meters what obstructs the group, or with `None` that the outage is over.
    fn report(&self, by: Option<&Obstacle>) {
        let Presence { node, group, .. } = self.presence;
        node.context().meters.record(&Measurement::Obstructed { lease: group, replica: node.replica(), by });
    }
}

impl Drop for Outage<'_> {
    fn drop(&mut self) {
        if self.warned_at.is_some() {
            self.report(None);
        }
    }
}

/// Forwards the changes of the watched leases to the group.
pub(super) async fn follow_leases(
    mut watch: Subscription,
    scope: Scope,
    incidents: Arc<Incidents>,
    group: ActorRef<GroupMsg>,
) {
    loop {
        match watch.next().await {
            WatchEvent::State(record) => drop(group.cast(GroupMsg::WatchEvent(Box::new(record)))),
            WatchEvent::Trouble(error) => telemetry::watch_failed(&incidents, &scope, &error),
        }
    }
}

/// Returns the leases of these partitions. An invalid name is logged and skipped, so that one tenant cannot
/// stop the work of all others. Fails if there are more than [`MAX_SHARDS`] partitions.
pub(super) fn leases_of(
    names: &Names,
    partitions: &BTreeSet<String>,
) -> Result<BTreeSet<LeaseName>, ShardsError> {
    if partitions.len() > MAX_SHARDS as usize {
        return Err(ShardsError::Count { group: names.group.clone(), count: partitions.len() });
    }
    let mut leases = BTreeSet::new();
    for partition in partitions {
        match names.lease(partition) {
            Ok(lease) => {
                leases.insert(lease);
            }
            Err(error) => {
                error!(target: "leasehold::shards::sources", group = %names.group, ?partition, %error, "the partition gets no worker");
            }
        }
    }
    Ok(leases)
}

/// Forwards new sets of partitions to the group. A set that is too large is logged and ignored.
pub(super) async fn follow_partitions(
    mut partitions: watch::Receiver<BTreeSet<String>>,
    names: Names,
    group: ActorRef<GroupMsg>,
) {
    while partitions.changed().await.is_ok() {
        match leases_of(&names, &partitions.borrow_and_update()) {
            Ok(leases) => drop(group.cast(GroupMsg::PartitionsChanged(leases))),
            Err(error) => {
                error!(target: "leasehold::shards::sources", %error, "the previous partitions stay");
            }
        }
    }
}
