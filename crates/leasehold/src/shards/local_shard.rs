//! This replica's election for one shard, in a task that passes on the group's orders and reports what follows.

use super::{
    copies::CopyState,
    message::{GroupMsg, MoveError, News},
};
use crate::{
    departure::Departure,
    election::{ElectError, Election, ElectionMsg, Involvement, Position, StandbyMode, WarmerMsg},
    handoff::{Ending, To},
    observe::event::WorkerOutcome,
    stopped::Stopped,
};
use futures_util::{FutureExt, future::Fuse};
use leasehold_core::{
    BoxFuture, LeaseName, ReplicaId,
    sync::{AbortOnDrop, spawn},
};
use ractor::ActorRef;
use std::{pin::pin, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

/// How long an election is kept after its worker ended by itself. A new one would forget the growing pause between terms.
const KEPT_AFTER_END: Duration = Duration::from_secs(120);

pub(super) type Starting = BoxFuture<'static, Result<Election, ElectError>>;

enum Order {
    Move { to: ReplicaId, within: Duration, reason: String },
    Tell(ElectionMsg),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Standby,
    Leading,
    /// Its last term ended by a move. The end of that term may be reported after the move's.
    Moved,
    /// The election has given up.
    Failed,
    /// The election ends without a search for a successor.
    GivenUp,
}

pub(super) struct LocalShard {
    orders: mpsc::UnboundedSender<Order>,
    _task: AbortOnDrop,
    state: State,
    kept_until: Instant,
    pub(super) copy: CopyState,
    /// The mode that the election was last told.
    sent_mode: StandbyMode,
    /// The members that its election was last told to hand over to, while this replica leaves.
    pub(super) successors: Option<Vec<ReplicaId>>,
}

impl LocalShard {
    pub(super) fn start(
        name: LeaseName,
        starting: Starting,
        group: ActorRef<GroupMsg>,
        now: Instant,
    ) -> Self {
        let (orders, received) = mpsc::unbounded_channel();
        let report = move |news| drop(group.cast(GroupMsg::Shard(name.clone(), Box::new(news))));
        let task = spawn(async move {
            // The settings were checked, so only the end of the group prevents the start.
            let stopped = match starting.await {
                Ok(election) => run(election, received, &report).await,
                Err(_) => Stopped::Clean,
            };
            report(News::Stopped(stopped));
        });
        Self {
            orders,
            _task: task.into(),
            state: State::Standby,
            kept_until: now,
            copy: CopyState::NEW,
            sent_mode: StandbyMode::Off,
            successors: None,
        }
    }

    pub(super) fn on_position(&mut self, position: &Position, now: Instant) {
        self.state = match (self.state, position) {
            (State::GivenUp, _) => State::GivenUp,
            (_, Position::Leading(_)) => State::Leading,
            (_, Position::Failed(_)) => State::Failed,
            (State::Moved, _) => State::Moved,
            _ => State::Standby,
        };
        if self.leads() {
            self.copy = CopyState::NEW;
            self.send_standby_mode();
        }
        let has_ended_itself =
            matches!(position, Position::Resting { last: Some(end) } if *end != WorkerOutcome::Killed);
        if self.state == State::Standby && has_ended_itself {
            self.kept_until = now + KEPT_AFTER_END;
        }
    }

    pub(super) fn on_move_ended(&mut self, is_done: bool, now: Instant) {
        self.kept_until = now;
        if is_done && self.state == State::Standby {
            self.state = State::Moved;
        }
    }

    /// Whether the election knows something that must not be forgotten.
    pub(super) fn is_kept(&self, now: Instant) -> bool {
        self.state == State::Failed || now < self.kept_until
    }

    /// Whether it leads, and was not given up.
    pub(super) fn leads(&self) -> bool {
        self.state == State::Leading
    }

    pub(super) fn send_standby_mode(&mut self) {
        if self.sent_mode != self.copy.mode {
            self.sent_mode = self.copy.mode;
            self.tell(WarmerMsg::Mode(self.sent_mode).into());
        }
    }

    pub(super) fn move_to(&self, to: ReplicaId, within: Duration, reason: String) {
        let _ = self.orders.send(Order::Move { to, within, reason });
    }

    /// The candidacy of a member that has crashed outlasts it, and a move would wait for its answer.
    pub(super) fn on_member_gone(&self, member: ReplicaId) {
        self.tell(ElectionMsg::CandidateGone { candidate: member, why: "it takes no shards".into() });
    }

    /// Ends the election, unless it has come so far by now.
    pub(super) fn withdraw(&self, unless: Involvement) {
        self.tell(ElectionMsg::Withdraw { unless, why: "it takes no shards" });
    }

    pub(super) fn leave(&self, departure: Departure) {
        self.tell(ElectionMsg::Leave(Box::new(departure)));
    }

    /// Ends the term and the election. It has a successor only if one is ready already.
    pub(super) fn give_up(&mut self, departure: Departure) {
        self.state = State::GivenUp;
        self.leave(Departure { plan: departure.plan.without_search(), ..departure });
    }

    fn tell(&self, msg: ElectionMsg) {
        let _ = self.orders.send(Order::Tell(msg));
    }
}

async fn run(
    election: Election,
    mut orders: mpsc::UnboundedReceiver<Order>,
    report: impl Fn(News),
) -> Stopped {
    let mut position = election.position();
    position.mark_changed();
    let mut moving = pin!(Fuse::terminated());
    let mut deadline: Option<Instant> = None;
    loop {
        tokio::select! {
            biased;
            Ok(()) = position.changed() => match position.borrow_and_update().clone() {
                // It may also have been killed. The group starts another if it needs one.
                Position::Stopped => return election.last_end(),
                position => report(News::Position(position)),
            },
            moved = &mut moving => report(News::Moved(moved)),
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => return Stopped::Killed,
            order = orders.recv() => match order {
                Some(Order::Move { to, within, reason }) => moving.set(hand_off(&election, to, within, reason).fuse()),
                Some(Order::Tell(msg)) => {
                    if let ElectionMsg::Leave(departure) = &msg {
                        let end = election.latest_end(&departure.plan);
                        deadline = Some(deadline.map_or(end, |earlier| earlier.min(end)));
                    }
                    // An election that has failed has no actor any more.
                    if election.actor().cast(msg).is_err() {
                        return election.last_end();
                    }
                }
                None => return Stopped::Killed,
            },
            // An election that fails while it leaves never shows that it has stopped.
            _ = election.actor().wait(None), if deadline.is_some() => return election.last_end(),
        }
    }
}

async fn hand_off(
    election: &Election,
    to: ReplicaId,
    within: Duration,
    reason: String,
) -> Result<(), MoveError> {
    let begun = Instant::now();
    match election.hand_off(To::Replica(to.clone()), within, &reason).await?.ending {
        Ending::Done { .. } => Ok(()),
        ending => Err(MoveError::Failed { to, ending, took: begun.elapsed() }),
    }
}
