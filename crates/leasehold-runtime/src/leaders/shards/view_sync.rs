//! Makes the requests that keep a partial [`View`] up to date.
//!
//! This module publishes and reads *digests*, which are checksums of the shards that each member holds, and
//! reads shards that are not watched. `view::partial` decides what needs reading.
//!
//! A view is *partial* in a large group, where each replica watches only some shards. The digests are stored
//! in a *roster*, a list whose entries expire, in the `priority` field of each member's entry.

use super::{layout::hash, message::GroupMsg, view::View};
use crate::{
    node::{
        Node,
        presence::{Refresh, RosterEntry},
    },
    observe::telemetry,
};
use futures_util::FutureExt;
use leasehold_core::{AttemptId, Candidacy, LeaseName, LeaseRecord, Verb};
use ractor::ActorRef;
use std::time::Duration;
use tokio::{task::JoinSet, time::Instant};

/// How many shards are read at once.
const MAX_SHARDS_PER_READ: usize = 1_024;
/// The pause after a read is this long times the number of shards read. All members read after the same
/// changes, so without a pause they could crowd out the renewals of leases.
const PAUSE_PER_SHARD: Duration = Duration::from_millis(1);
/// How long after a change the digests should show it.
const PUBLISHED_WITHIN: Duration = Duration::from_millis(750);
/// The pause after a read of shards that returned no record at all.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state of the reads of shards, which run one at a time with a pause between them.
enum ShardRead {
    Idle { not_before: Instant },
    InFlight,
}

/// The schedule of the reads, and this replica's published digest.
pub(super) struct ViewSync {
    node: Node,
    /// This replica's digest. Digests have their own roster, because every entry of `GROUP/members`
    /// counts as a member.
    digest: Candidacy,
    ttl: Duration,
    /// The roster entry with the digest; `None` until the view first becomes partial.
    digest_entry: Option<RosterEntry>,
    is_reading_digests: bool,
    /// When the digests are read next.
    next_digest_read_at: Option<Instant>,
    /// Whether the next read of the digests is repeated after [`PUBLISHED_WITHIN`]. This is set when the
    /// members change, because the new plan also depends on recent moves that are not published yet.
    needs_second_read: bool,
    shard_read: ShardRead,
    tasks: JoinSet<()>,
}

impl ViewSync {
    /// Creates the state. `member` and `ttl` are the id and the ttl of this replica's entry in the group's
    /// roster.
    pub(super) fn new(node: &Node, group: &LeaseName, member: AttemptId, ttl: Duration) -> Self {
        let name = LeaseName::new(format!("holdings~{:016x}", hash(group.as_str()))).expect("a short name");
        Self {
            node: node.clone(),
            digest: Candidacy { name, replica: node.replica().clone(), id: member, priority: 0 },
            ttl,
            digest_entry: None,
            is_reading_digests: false,
            next_digest_read_at: None,
            needs_second_read: false,
            shard_read: ShardRead::Idle { not_before: Instant::now() },
            tasks: JoinSet::new(),
        }
    }

    /// Publishes this replica's digest when the view first becomes partial, and each change from then on.
    pub(super) fn publish(&mut self, view: &View) {
        if self.digest_entry.is_none() && !view.is_partial() {
            return;
        }
        let old_digest = std::mem::replace(&mut self.digest.priority, view.own_digest());
        match &self.digest_entry {
            Some(entry) if old_digest != self.digest.priority => entry.set_priority(self.digest.priority),
            Some(_) => {}
            None => {
                let refresh = Refresh::with_fixed_ttl(self.ttl);
                let ctx = self.node.context();
                let digest = self.digest.clone();
                self.digest_entry = Some(RosterEntry::keep(ctx, digest, Duration::ZERO, refresh));
            }
        }
    }

    /// Schedules a read of the digests, which follows each read of the members.
    pub(super) const fn on_roster(&mut self, members_changed: bool, now: Instant) {
        self.next_digest_read_at = Some(now);
        self.needs_second_read |= members_changed;
    }

    /// Schedules a read of the digests after a shard has changed against the plan. Unwatched shards may have
    /// changed too, and the members must agree on the moves that restore the balance.
    pub(super) fn on_unplanned_change(&mut self, now: Instant) {
        self.next_digest_read_at.get_or_insert(now + PUBLISHED_WITHIN);
    }

    /// Starts a read of the digests if one is due, or skips it if another is in flight. Returns when to call
    /// this again, or `None` if no read is scheduled.
    pub(super) fn read_digests(
        &mut self,
        view: &View,
        group: &ActorRef<GroupMsg>,
        now: Instant,
    ) -> Option<Instant> {
        if !view.is_partial() {
            self.next_digest_read_at = None;
            return None;
        }
        let is_due = self.next_digest_read_at.take_if(|at| *at <= now).is_some();
        if is_due && !self.is_reading_digests {
            self.is_reading_digests = true;
            if self.needs_second_read {
                self.needs_second_read = false;
                self.next_digest_read_at = Some(now + PUBLISHED_WITHIN);
            }
            let store = self.node.store_handle().with_min_limit(self.ttl);
            let name = self.digest.name.clone();
            self.spawn(group, async move {
                let digests = store.candidates(&name).await;
                if let Err(error) = &digests {
                    telemetry::roster_request_failed(&name, error);
                }
                GroupMsg::Digests(digests.ok())
            });
        }
        self.next_digest_read_at
    }

    /// Applies a read of the digests, which is `None` if it failed. Returns whether the group must reconcile.
    pub(super) fn on_digests(
        &mut self,
        view: &mut View,
        digests: Option<&[Candidacy]>,
        now: Instant,
    ) -> bool {
        self.is_reading_digests = false;
        digests.is_some_and(|digests| view.on_digests(digests, now))
    }

    /// Starts a read of the shards that are due. Returns when to call this again, or `None` if a read is in
    /// flight or none is scheduled.
    pub(super) fn read_shards(
        &mut self,
        view: &mut View,
        group: &ActorRef<GroupMsg>,
        now: Instant,
    ) -> Option<Instant> {
        let ShardRead::Idle { not_before } = self.shard_read else { return None };
        let at = not_before.max(view.next_read()?);
        if now < at {
            return Some(at);
        }
        self.shard_read = ShardRead::InFlight;
        let store = self.node.store_handle().clone();
        let names = view.take_reads(MAX_SHARDS_PER_READ, now);
        self.spawn(group, async move {
            let reading = store.ask(Verb::Inspect, || store.shared().inspect_all(&names).map(Ok));
            // The error is not logged here, because the reads of the roster report a failing store.
            let mut records = reading.await.unwrap_or_default().into_iter();
            GroupMsg::LeasesRead(
                names.into_iter().map(|name| (name, records.next().and_then(Result::ok))).collect(),
            )
        });
        None
    }

    /// Records that a read of shards has ended, and sets when the next may begin.
    pub(super) fn on_read(&mut self, records: &[(LeaseName, Option<LeaseRecord>)], now: Instant) {
        let has_failed = records.iter().all(|(_, record)| record.is_none());
        let pause = if has_failed { RETRY_DELAY } else { PAUSE_PER_SHARD * records.len() as u32 };
        self.shard_read = ShardRead::Idle { not_before: now + pause };
    }

    /// Runs a request in the background, and sends its result to the group.
    fn spawn(
        &mut self,
        group: &ActorRef<GroupMsg>,
        request: impl Future<Output = GroupMsg> + Send + 'static,
    ) {
        // Remove finished tasks, so that the set does not grow.
        while self.tasks.try_join_next().is_some() {}
        let group = group.clone();
        self.tasks.spawn(async move { drop(group.cast(request.await)) }.boxed());
    }
}
