//! What a group reads: its roster, its leases, and the names of its partitions. Each has a task that reports to the actor.

use super::{MAX_SHARDS, ShardsError, invitation, layout::Names, message::GroupMsg};
use crate::{
    client::{handle::Subscription, messenger::MessengerMsg},
    node::Node,
    observe::{Measurement, incidents::Incidents, telemetry},
    presence::{RosterEntry, Share},
    support::{
        reply::{Callback, OnDrop},
        seed,
    },
};
use leasehold_core::{
    AttemptId, Candidacy, LeaseName, Message, Retry, Scope, StoreError, TraceContext, WatchEvent,
    campaign::Obstacle,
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
/// The shortest time between two reads of the roster, for each eight members. When many start, each tells all others.
const SHORTEST_PAUSE: Duration = Duration::from_millis(20);
/// A failure that may pass by itself is reported once it has lasted so long.
const LASTING: Duration = Duration::from_secs(3);
const WARN_EVERY: Duration = Duration::from_mins(1);

/// This replica in the roster of its group.
pub(super) struct Presence {
    node: Node,
    group: LeaseName,
    own: Candidacy,
    entry: RosterEntry,
    ttl: Duration,
}

impl Presence {
    /// Enters the roster, and returns it. `starting` is how long the group counts as just started, if it has.
    pub(super) async fn enter(
        node: &Node,
        names: &Names,
        id: AttemptId,
        share: Share,
        ttl: Duration,
        starting: Option<Duration>,
    ) -> Result<(Self, Vec<Candidacy>), StoreError> {
        let store = node.store_handle();
        let name = names.members.clone();
        let replica = node.replica().clone();
        let own = Candidacy { name, replica, id, priority: share.priority() };
        if let Some(lasts) = starting {
            let marker = Candidacy { id: AttemptId::random(), priority: Share::STARTING, ..own.clone() };
            store.announce(&[(marker, lasts)]).await?;
        }
        let entry = RosterEntry::announce(node, own.clone(), ttl).await?;
        let roster = store.candidates(&names.members).await?;
        let presence = Self { node: node.clone(), group: names.group.clone(), own, entry, ttl };
        // An earlier process with this id may have had another weight (G18). One that lives announces itself again.
        for twin in roster.iter().filter(|entry| presence.is_twin(entry)) {
            store.withdraw(twin).await?;
        }
        Ok((presence, roster))
    }

    pub(super) const fn id(&self) -> AttemptId {
        self.own.id
    }

    /// The share with which this replica has entered.
    pub(super) fn share(&self) -> Share {
        Share::of(&self.own).expect("the entry of a member")
    }

    fn is_twin(&self, entry: &Candidacy) -> bool {
        entry.replica == self.own.replica && entry.id != self.own.id && Share::of(entry).is_some()
    }

    /// Announces `share` and reads the roster, until the sender is dropped. Then leaves the roster, and ends the group.
    pub(super) async fn run(self, share: watch::Receiver<Share>, group: ActorRef<GroupMsg>) {
        let messenger = self.node.context().messenger.clone();
        let name = self.own.name.clone();
        let id = seed::fresh();
        let changed = Arc::new(Notify::new());
        let notified = changed.clone();
        let invited = group.clone();
        let reader = Callback::new(move |message| match invitation::decode(&message) {
            Some(shards) => drop(invited.cast(GroupMsg::Invited(shards))),
            None => notified.notify_one(),
        });
        let _ = messenger.cast(MessengerMsg::Subscribe { name: name.clone(), id, reader });
        let _subscribed =
            OnDrop(|| drop(messenger.cast(MessengerMsg::Unsubscribe { name: name.clone(), id })));
        let mut wanted = share.clone();
        let announcing = async {
            while wanted.changed().await.is_ok() {
                self.entry.set_priority(wanted.borrow_and_update().priority());
                changed.notify_one();
            }
        };
        tokio::select! {
            () = announcing => {}
            () = self.read(&share, &changed, &group) => {}
        }
        // An entry that was not withdrawn expires. The time of a shutdown is needed for the releases.
        let _ = timeout(Duration::from_millis(200), self.entry.withdraw()).await;
        group.stop(None);
    }

    async fn read(&self, share: &watch::Receiver<Share>, changed: &Notify, group: &ActorRef<GroupMsg>) {
        let store = self.node.store_handle().with_min_limit(self.ttl);
        let name = &self.own.name;
        let mut told = None;
        let mut had_twin = false;
        let mut retry = SHORTEST_PAUSE;
        let mut shortest = SHORTEST_PAUSE;
        let mut outage = None;
        loop {
            match store.candidates(name).await {
                Ok(roster) => {
                    outage = None;
                    let members = roster.iter().filter_map(Share::of).count();
                    shortest = (SHORTEST_PAUSE * members.div_ceil(8).max(1) as u32).min(self.ttl / 3);
                    let shown = roster.iter().find(|entry| entry.id == self.own.id).and_then(Share::of);
                    // Others are told only of what they can read.
                    if std::mem::replace(&mut told, shown) != shown && shown.is_some() {
                        self.notify_members(&roster);
                    }
                    let has_twin = roster.iter().any(|entry| self.is_twin(entry));
                    if !std::mem::replace(&mut had_twin, has_twin) && has_twin {
                        warn!(roster = %name, replica = %self.own.replica, "another process has this replica id, or this node has joined the group twice; both count as one member, and moves may fail");
                    }
                    let _ = group.cast(GroupMsg::Roster(roster));
                }
                Err(error) => {
                    telemetry::roster_request_failed(name, &error);
                    outage
                        .get_or_insert_with(|| Outage { of: self, since: Instant::now(), warned: None })
                        .fail(error);
                    // Otherwise its gauges would keep showing what it last knew.
                    let _ = group.cast(GroupMsg::Steer);
                }
            }
            let is_shown = told == Some(*share.borrow());
            let pause = if is_shown { self.ttl / 3 } else { retry };
            retry = if is_shown { SHORTEST_PAUSE } else { (retry * 2).min(self.ttl / 3) };
            let _ = tokio::join!(sleep(shortest), timeout(pause, changed.notified()));
        }
    }

    fn notify_members(&self, roster: &[Candidacy]) {
        let Candidacy { name, replica, .. } = &self.own;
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

/// The roster cannot be read. Campaigns report their own obstacles, but a replica that is unfit or has no share runs none.
struct Outage<'a> {
    of: &'a Presence,
    since: Instant,
    warned: Option<Instant>,
}

impl Outage<'_> {
    fn fail(&mut self, error: StoreError) {
        if error.retry() == Retry::Soon && self.since.elapsed() < LASTING {
            return;
        }
        if self.warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            self.warned = Some(Instant::now());
            warn!(group = %self.of.group, %error, "the members of the group cannot be read; this replica keeps trying");
        }
        self.report(Some(&Obstacle::Store(error)));
    }

    fn report(&self, by: Option<&Obstacle>) {
        let Presence { node, group, .. } = self.of;
        node.context().meters.record(&Measurement::Obstructed { lease: group, replica: node.replica(), by });
    }
}

impl Drop for Outage<'_> {
    fn drop(&mut self) {
        if self.warned.is_some() {
            self.report(None);
        }
    }
}

pub(super) async fn follow_leases(
    mut watch: Subscription,
    scope: Scope,
    incidents: Arc<Incidents>,
    group: ActorRef<GroupMsg>,
) {
    loop {
        match watch.next().await {
            WatchEvent::State(record) => drop(group.cast(GroupMsg::Observed(Box::new(record)))),
            WatchEvent::Trouble(error) => telemetry::watch_failed(&incidents, &scope, &error),
        }
    }
}

/// The leases of these partitions. One invalid name, such as a tenant's, must not stop the work of all others.
pub(super) fn leases_of(
    names: &Names,
    partitions: &BTreeSet<String>,
) -> Result<BTreeSet<LeaseName>, ShardsError> {
    if partitions.len() > MAX_SHARDS as usize {
        return Err(ShardsError::Count { group: names.group.clone(), count: partitions.len() });
    }
    let lease = |partition: &String| {
        let refused =
            |error: &_| error!(group = %names.group, ?partition, %error, "the partition gets no worker");
        names.lease(partition).inspect_err(refused).ok()
    };
    Ok(partitions.iter().filter_map(lease).collect())
}

pub(super) async fn follow_partitions(
    mut partitions: watch::Receiver<BTreeSet<String>>,
    names: Names,
    group: ActorRef<GroupMsg>,
) {
    while partitions.changed().await.is_ok() {
        match leases_of(&names, &partitions.borrow_and_update()) {
            Ok(leases) => drop(group.cast(GroupMsg::Leases(leases))),
            Err(error) => error!(%error, "the previous partitions stay"),
        }
    }
}
