//! This replica's election for one shard.
//!
//! A task owns the election, passes the group's commands to it, and reports its events to the group.

use super::{
    copies::CopyState,
    message::{GroupMsg, MoveError, ShardEvent},
};
use crate::{
    handoff::{Ending, To},
    leaders::election::{
        ElectError, Election, ElectionMsg, Involvement, Position, StandbyMode, UnreadyGuard, WarmerMsg,
    },
    locks::departure::Departure,
    observe::event::WorkerOutcome,
    term::stopped::Stopped,
};
use futures_util::{FutureExt, future::Fuse};
use leasehold_core::{
    BoxFuture, LeaseName, ReplicaId,
    internal::sync::{AbortOnDrop, spawn},
};
use ractor::ActorRef;
use std::{pin::pin, time::Duration};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

/// How long an election is kept after its worker ended by itself. A new election would forget the back-off
/// between terms.
const KEPT_AFTER_END: Duration = Duration::from_secs(120);

/// The future that starts a shard's election.
pub(super) type StartingElection = BoxFuture<'static, Result<Election, ElectError>>;

/// A request from the group to the task.
enum Command {
    /// Hand the shard over to another member, and report the result.
    Move { to: ReplicaId, within: Duration, reason: String },
    /// Pass this message on to the election's actor.
    Forward(ElectionMsg),
}

/// The state of the election, as far as the group knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Standby,
    Leading,
    /// The last term ended by a move. The election may report the end of that term later, which must not be
    /// mistaken for a worker that ended by itself.
    Moved,
    /// The election has failed permanently.
    Failed,
    /// The election ends without a search for a successor.
    GivenUp,
}

/// The group's handle to the task of one election.
pub(super) struct LocalShard {
    commands: mpsc::UnboundedSender<Command>,
    _task: AbortOnDrop,
    state: State,
    /// The election is kept until this time even if the group no longer needs it; see [`KEPT_AFTER_END`].
    kept_until: Instant,
    /// Whether the election may keep the result of a warm-up in memory while it stands by.
    pub(super) copy: CopyState,
    /// The standby mode last sent to the election.
    sent_mode: StandbyMode,
    /// The members that the election was last told to hand over to, while this replica leaves.
    pub(super) successors: Option<Vec<ReplicaId>>,
}

impl LocalShard {
    /// Spawns the task. Dropping the returned handle aborts it.
    pub(super) fn start(
        name: LeaseName,
        starting: StartingElection,
        group: ActorRef<GroupMsg>,
        now: Instant,
    ) -> Self {
        let (commands_tx, commands_rx) = mpsc::unbounded_channel();
        let report = move |event| drop(group.cast(GroupMsg::Shard(name.clone(), Box::new(event))));
        let task = spawn(async move {
            // The settings were checked, so only the end of the group prevents the start.
            let stopped = match starting.await {
                Ok(election) => run(election, commands_rx, &report).await,
                Err(_) => Stopped::Clean,
            };
            report(ShardEvent::Stopped(stopped));
        });
        Self {
            commands: commands_tx,
            _task: task.into(),
            state: State::Standby,
            kept_until: now,
            copy: CopyState::NEW,
            sent_mode: StandbyMode::Off,
            successors: None,
        }
    }

    /// Updates the state after the election has reported a new position.
    ///
    /// If this replica now leads, the election's standby mode is reset. If the worker has ended by itself,
    /// the election is kept for [`KEPT_AFTER_END`].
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
        let has_worker_exited =
            matches!(position, Position::Resting { last: Some(end) } if *end != WorkerOutcome::Killed);
        if self.state == State::Standby && has_worker_exited {
            self.kept_until = now + KEPT_AFTER_END;
        }
    }

    /// Records the end of a move. Whatever its result, the election is no longer kept for its back-off.
    pub(super) fn on_move_ended(&mut self, has_succeeded: bool, now: Instant) {
        self.kept_until = now;
        if has_succeeded && self.state == State::Standby {
            self.state = State::Moved;
        }
    }

    /// Returns whether the election must stay even without a role, because it remembers a permanent failure
    /// or a back-off.
    pub(super) fn is_kept(&self, now: Instant) -> bool {
        self.state == State::Failed || now < self.kept_until
    }

    /// Returns whether this replica leads the shard, and has not given it up.
    pub(super) fn leads(&self) -> bool {
        self.state == State::Leading
    }

    /// Tells the election its standby mode, if that has changed.
    pub(super) fn send_standby_mode(&mut self) {
        if self.sent_mode != self.copy.mode {
            self.sent_mode = self.copy.mode;
            self.forward(WarmerMsg::Mode(self.sent_mode).into());
        }
    }

    /// Makes the election keep the guard for as long as its first warm-up is due or running.
    pub(super) fn keep_unready(&self, guard: UnreadyGuard) {
        self.forward(WarmerMsg::KeepUnready(guard).into());
    }

    /// Starts a handoff to `to`. The group gets its result as [`ShardEvent::MoveEnded`].
    pub(super) fn move_to(&self, to: ReplicaId, within: Duration, reason: String) {
        let _ = self.commands.send(Command::Move { to, within, reason });
    }

    /// Tells the election not to wait for this member. The candidacy of a crashed member stays in the store
    /// until it expires.
    pub(super) fn on_member_gone(&self, member: ReplicaId) {
        self.forward(ElectionMsg::CandidateGone { candidate: member, why: "it takes no shards".into() });
    }

    /// Ends the election, unless it has reached `stage` by the time it gets the message.
    pub(super) fn withdraw_unless(&self, stage: Involvement) {
        self.forward(ElectionMsg::Withdraw { unless: stage, why: "it takes no shards" });
    }

    /// Asks the election to hand the shard over, and then to end.
    pub(super) fn leave(&self, departure: Departure) {
        self.forward(ElectionMsg::Leave(Box::new(departure)));
    }

    /// Ends the term and the election. The shard is handed over only if a successor is ready already.
    pub(super) fn give_up(&mut self, departure: Departure) {
        self.state = State::GivenUp;
        self.leave(Departure { plan: departure.plan.without_search(), ..departure });
    }

    fn forward(&self, msg: ElectionMsg) {
        let _ = self.commands.send(Command::Forward(msg));
    }
}

/// Forwards commands to the election and reports its events, until it ends.
async fn run(
    election: Election,
    mut commands: mpsc::UnboundedReceiver<Command>,
    report: impl Fn(ShardEvent),
) -> Stopped {
    let mut position = election.position();
    position.mark_changed();
    let mut handoff = pin!(Fuse::terminated());
    // Set once the election is asked to leave. If it has not ended by then, it counts as killed.
    let mut deadline: Option<Instant> = None;
    loop {
        tokio::select! {
            biased;
            Ok(()) = position.changed() => match position.borrow_and_update().clone() {
                // The election may also have been killed. The group starts another if it needs one.
                Position::Stopped => return election.last_end(),
                position => report(ShardEvent::Position(position)),
            },
            result = &mut handoff => report(ShardEvent::MoveEnded(result)),
            () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => {
                return Stopped::Killed;
            }
            command = commands.recv() => match command {
                Some(Command::Move { to, within, reason }) => {
                    handoff.set(hand_off(&election, to, within, reason).fuse());
                }
                Some(Command::Forward(msg)) => {
                    if let ElectionMsg::Leave(departure) = &msg {
                        let end = election.stop_deadline(&departure.plan);
                        deadline = Some(deadline.map_or(end, |earlier| earlier.min(end)));
                    }
                    let is_sent = election.actor().cast(msg).is_ok();
                    // An election that has failed has no actor any more.
                    if !is_sent {
                        return election.last_end();
                    }
                }
                None => return Stopped::Killed,
            },
            // An election that fails while it leaves never reports `Stopped`, so watch its actor too.
            _ = election.actor().wait(None), if deadline.is_some() => return election.last_end(),
        }
    }
}

/// Hands the shard over to `to`. Any ending other than a completed handoff is an error.
async fn hand_off(
    election: &Election,
    to: ReplicaId,
    within: Duration,
    reason: String,
) -> Result<(), MoveError> {
    let started_at = Instant::now();
    match election.hand_off(To::Replica(to.clone()), within, &reason).await?.ending {
        Ending::Done { .. } => Ok(()),
        ending => Err(MoveError::Failed { to, ending, took: started_at.elapsed() }),
    }
}
