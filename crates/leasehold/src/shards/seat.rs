//! Keeps a group from working beside the lease of its name, which a program without shards uses for the same work.
//!
//! Each member shares that lease, and the terms of its shards depend on its own seat. So the store excludes the other program,
//! whatever its release, and no member relies on another.

use super::{
    layout::Names,
    message::{GroupMsg, SeatNews},
};
use crate::{
    client::{handle::StoreHandle, messenger::MessengerMsg},
    context::Context,
    error::HoldError,
    lease::Lease,
    lease_options::LeaseOptions,
    node::Node,
    presence::Share,
    stopped::Stopped,
    support::{reply::Callback, seed},
    term::Term,
};
use leasehold_core::{
    LeaseName, Message, Release, ReplicaId, StoreErrorKind,
    campaign::Defeat,
    handoff::{HandoffMessage, MessageKind, wire},
    sync::{AbortOnDrop, spawn},
};
use ractor::ActorRef;
use std::{
    convert::Infallible,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::{sync::watch, time::sleep};

/// Members of 0.1.7 campaign with `i32::MAX`, and work only while one of them holds the lease. So they go first.
const PRIORITY: i32 = i32::MAX - 1;

pub(super) struct SeatSettings {
    options: LeaseOptions,
    /// How long the hold takes to end, unless a worker does not.
    longest_end: Duration,
}

impl SeatSettings {
    /// A seat has the timing of the shards, so that its last call gives them their grace.
    pub(super) fn new(shards: &LeaseOptions, longest_end: Duration) -> Self {
        let options =
            LeaseOptions { priority: PRIORITY, crash_witness: false, max_silence: None, ..shards.clone() };
        Self { options, longest_end }
    }
}

pub(super) enum SeatState {
    Waiting {
        _handoffs: AcceptHandoffs,
    },
    Taken(Term),
    /// It is lost, or about to be.
    Ending,
}

/// One shared hold, from the wait to the release.
pub(super) struct Seat {
    pub(super) state: SeatState,
    /// Its drop ends the hold.
    wanted: Option<watch::Receiver<()>>,
    _task: AbortOnDrop,
}

impl Seat {
    pub(super) fn request(
        node: &Node,
        name: &LeaseName,
        settings: &SeatSettings,
        group: ActorRef<GroupMsg>,
    ) -> Self {
        let lease = || Lease::with(node.clone(), name.clone(), settings.options.clone()).ignoring_shutdown();
        let (sender, wanted) = watch::channel(());
        let task = SeatTask {
            group,
            wanted: sender,
            was_taken: AtomicBool::new(false),
            retry_after: settings.options.ttl,
            longest_end: settings.longest_end,
        };
        let task = spawn(task.run(lease().shared_at_once(), lease()));
        let state = SeatState::Waiting { _handoffs: AcceptHandoffs::start(node.context(), name) };
        Self { state, wanted: Some(wanted), _task: task.into() }
    }

    /// Set while shards may start.
    pub(super) const fn term(&self) -> Option<&Term> {
        if let SeatState::Taken(term) = &self.state { Some(term) } else { None }
    }

    /// Ends the wait or the hold. [`SeatNews::Left`] follows.
    pub(super) fn leave(&mut self) {
        self.wanted = None;
    }
}

/// Until it is dropped, it tells a leader of the other program that this replica is ready. A hold does not answer, so that leader would
/// wait for each member in vain, and then hand over to its own standby. The hold takes the lease once that is reserved for it.
pub(super) struct AcceptHandoffs {
    messenger: ActorRef<MessengerMsg>,
    name: LeaseName,
    id: u64,
}

impl AcceptHandoffs {
    fn start(ctx: &Context, name: &LeaseName) -> Self {
        let messenger = ctx.messenger.clone();
        let me = ctx.replica.clone();
        let reader = Callback::new(move |message: Message| {
            if let Ok(proposal) = wire::decode(&message)
                && matches!(proposal.kind, MessageKind::Propose { .. })
            {
                let ready = wire::encode(&HandoffMessage { kind: MessageKind::Ready, ..proposal }, &me);
                let _ = messenger.cast(MessengerMsg::Send { to: message.from, message: ready });
            }
        });
        let id = seed::fresh();
        let _ = ctx.messenger.cast(MessengerMsg::Subscribe { name: name.clone(), id, reader });
        Self { messenger: ctx.messenger.clone(), name: name.clone(), id }
    }
}

impl Drop for AcceptHandoffs {
    fn drop(&mut self) {
        let _ = self.messenger.cast(MessengerMsg::Unsubscribe { name: self.name.clone(), id: self.id });
    }
}

struct SeatTask {
    group: ActorRef<GroupMsg>,
    wanted: watch::Sender<()>,
    was_taken: AtomicBool,
    retry_after: Duration,
    longest_end: Duration,
}

impl SeatTask {
    async fn run(self, shared: Lease, exclusive: Lease) {
        let stopped = tokio::select! {
            biased;
            stopped = self.hold(shared, exclusive) => stopped,
            stopped = self.give_up() => stopped,
        };
        self.tell(SeatNews::Left(stopped));
    }

    async fn hold(&self, shared: Lease, exclusive: Lease) -> Stopped {
        let mut held = shared.hold_scoped(|term| self.occupy(term)).await;
        // A user's own `LeaseStore` may know no sharers.
        if let Err(HoldError::NotAcquired { name, defeat: Defeat::Store(error) }) = &held
            && matches!(error.kind(), StoreErrorKind::Config(_))
        {
            tracing::warn!(group = %name, %error, "the members cannot share the lease of the group's name, so one of them runs all shards");
            held = exclusive.hold_scoped(|term| self.occupy(term)).await;
        }
        match held {
            Ok(held) if matches!(held.release, Some(Release::Released | Release::NotHolder(_))) => {
                Stopped::Clean
            }
            Ok(_) | Err(HoldError::Lost(_)) => Stopped::Unconfirmed,
            Err(error) => {
                if let HoldError::NotAcquired { defeat: Defeat::Store(error), .. } = error {
                    self.tell(SeatNews::Refused(error));
                }
                // The group asks again as soon as this task ends.
                sleep(self.retry_after).await;
                Stopped::Clean
            }
        }
    }

    async fn occupy(&self, term: Term) -> Result<(), Infallible> {
        self.was_taken.store(true, Ordering::Relaxed);
        self.tell(SeatNews::Taken(term.clone()));
        let _ends_shards = EndShardsOnDrop(self);
        tokio::select! {
            biased;
            () = self.wanted.closed() => {}
            within = term.quiescing() => {
                self.tell(SeatNews::Ending(within));
                self.wanted.closed().await;
            }
        }
        Ok(())
    }

    /// Resolves when the group waits no longer. The hold then ends in the background, and still only after the workers (I6).
    async fn give_up(&self) -> Stopped {
        self.wanted.closed().await;
        if !self.was_taken.load(Ordering::Relaxed) {
            return Stopped::Clean;
        }
        sleep(self.longest_end).await;
        Stopped::Unconfirmed
    }

    fn tell(&self, news: SeatNews) {
        let _ = self.group.cast(GroupMsg::Seat(Box::new(news)));
    }
}

/// Work learns of a loss only by being dropped, and its hold returns only after the shards have ended.
struct EndShardsOnDrop<'a>(&'a SeatTask);

impl Drop for EndShardsOnDrop<'_> {
    fn drop(&mut self) {
        self.0.tell(SeatNews::Ending(Duration::ZERO));
    }
}

/// Logs an exclusive holder of the lease of the group's name. A program may use both names on purpose, so this only warns.
pub(super) async fn warn_of_holder(store: StoreHandle, names: Names, me: ReplicaId, replaces: bool) {
    let Ok(record) = store.inspect(&names.group).await else { return };
    let Some(holder) = record.claim().map(|claim| &claim.replica) else { return };
    if holder.is_shared() {
        return;
    }
    if replaces {
        tracing::warn!(group = %names.group, %holder, "the shards wait until this replica gives up the lease of the group's name");
        return;
    }
    // A member of 0.1.7 may hold it for the group. This one does not, so a holder with its id is another program.
    let Ok(roster) = store.candidates(&names.members).await else { return };
    let is_member = roster.iter().any(|entry| entry.replica == *holder && Share::of(entry).is_some());
    if !is_member || *holder == me {
        tracing::warn!(
            group = %names.group, %holder,
            "this replica holds a lease with the name of the group, and works beside its shards; if the shards replace that lease, \
             set `replacing_lease`, or `--replacing-lease`"
        );
    }
}
