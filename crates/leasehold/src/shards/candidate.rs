//! This replica's election for one shard, in a task that carries out the group's orders.

use super::message::{GroupMsg, MoveError, News};
use crate::{
    election::{ElectError, Election, ElectionMsg, Position, Readiness, stop_for_shutdown},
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
use tokio::{sync::mpsc, time::Instant};

/// The first and the longest pause after a move that failed.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// How long an election is kept after its worker ended by itself. A new one would forget the growing pause between terms.
const KEPT_AFTER_END: Duration = Duration::from_secs(120);

pub(super) type Starting = BoxFuture<'static, Result<Election, ElectError>>;

enum Order {
    Move { to: ReplicaId, within: Duration, reason: String },
    Withdraw { unless: Readiness },
    Retire(Duration),
    Stop { within: Duration, reason: String },
    Dismiss(ReplicaId),
}

pub(super) struct Candidate {
    orders: mpsc::UnboundedSender<Order>,
    _task: AbortOnDrop,
    pub(super) leads: bool,
    /// The destination of the move that is under way.
    pub(super) moving_to: Option<ReplicaId>,
    pub(super) is_stopping: bool,
    has_failed: bool,
    /// Whether its last term ended by a move. The end of that term may be reported after the move's.
    has_moved: bool,
    kept_until: Instant,
    retry_at: Instant,
    pause: Duration,
}

impl Candidate {
    pub(super) fn start(
        name: LeaseName,
        starting: Starting,
        group: ActorRef<GroupMsg>,
        now: Instant,
    ) -> Self {
        let (orders, received) = mpsc::unbounded_channel();
        let tell = move |news| drop(group.cast(GroupMsg::Candidate(name.clone(), Box::new(news))));
        let task = spawn(async move {
            // The settings were checked, so only the end of the group prevents the start.
            let stopped = match starting.await {
                Ok(election) => run(election, received, &tell).await,
                Err(_) => Stopped::Clean,
            };
            tell(News::Stopped(stopped));
        });
        Self {
            orders,
            _task: task.into(),
            leads: false,
            moving_to: None,
            is_stopping: false,
            has_failed: false,
            has_moved: false,
            kept_until: now,
            retry_at: now,
            pause: Duration::ZERO,
        }
    }

    pub(super) fn set_position(&mut self, position: &Position, now: Instant) {
        self.leads = matches!(position, Position::Leading(_));
        self.has_failed = matches!(position, Position::Failed(_));
        self.has_moved &= !self.leads;
        if self.moving_to.is_none()
            && !self.has_moved
            && matches!(position, Position::Resting { last: Some(end) } if *end != WorkerOutcome::Killed)
        {
            self.kept_until = now + KEPT_AFTER_END;
        }
    }

    pub(super) fn on_move_ended(&mut self, is_done: bool, now: Instant) {
        self.pause = if is_done { Duration::ZERO } else { (self.pause * 2).clamp(RETRY.0, RETRY.1) };
        self.has_moved = is_done;
        (self.moving_to, self.retry_at, self.kept_until) = (None, now + self.pause, now);
    }

    /// Whether the election knows something that must not be forgotten.
    pub(super) fn is_kept(&self, now: Instant) -> bool {
        self.has_failed || now < self.kept_until
    }

    /// Whether it leads, and nothing is ending its term.
    pub(super) const fn is_movable(&self) -> bool {
        self.leads && self.moving_to.is_none() && !self.has_moved && !self.is_stopping
    }

    /// Whether the pause after a failed move is over, too.
    pub(super) fn can_move(&self, now: Instant) -> bool {
        self.is_movable() && now >= self.retry_at
    }

    pub(super) fn move_to(&mut self, to: ReplicaId, within: Duration, reason: String) {
        self.moving_to = Some(to.clone());
        let _ = self.orders.send(Order::Move { to, within, reason });
    }

    /// Ends the election, unless it leads by now, or has come so far in a handoff.
    pub(super) fn withdraw(&self, unless: Readiness) {
        let _ = self.orders.send(Order::Withdraw { unless });
    }

    /// Lets the election end after its present term, or the one for which it is ready. Also shortens a stop that is under way.
    pub(super) fn retire(&self, within: Duration) {
        let _ = self.orders.send(Order::Retire(within));
    }

    /// Ends the term and the election. It has a successor only if one is ready already.
    pub(super) fn stop(&mut self, within: Duration, reason: &str) {
        if !std::mem::replace(&mut self.is_stopping, true) {
            let _ = self.orders.send(Order::Stop { within, reason: reason.to_owned() });
        }
    }

    /// The candidacy of a member that has crashed outlasts it, and a move would wait for its answer.
    pub(super) fn check_destination(&self, takes_shards: impl Fn(&ReplicaId) -> bool) {
        if let Some(to) = &self.moving_to
            && !takes_shards(to)
        {
            let _ = self.orders.send(Order::Dismiss(to.clone()));
        }
    }
}

async fn run(election: Election, mut orders: mpsc::UnboundedReceiver<Order>, tell: impl Fn(News)) -> Stopped {
    let mut position = election.position();
    position.mark_changed();
    let within = {
        let mut moving = pin!(Fuse::terminated());
        // An election that has failed has no actor any more.
        let is_told = |msg| election.actor().cast(msg).is_ok();
        loop {
            tokio::select! {
                biased;
                Ok(()) = position.changed() => match position.borrow_and_update().clone() {
                    // It has withdrawn, or its actor was killed. The group starts another if it needs one.
                    Position::Stopped => break Duration::ZERO,
                    position => tell(News::Position(position)),
                },
                moved = &mut moving => tell(News::Moved(moved)),
                order = orders.recv() => match order {
                    Some(Order::Move { to, within, reason }) => {
                        moving.set(hand_off(&election, to, within, reason).fuse());
                    }
                    Some(Order::Withdraw { unless }) => {
                        if !is_told(ElectionMsg::Withdraw { unless }) {
                            break Duration::ZERO;
                        }
                    }
                    Some(Order::Retire(within)) => {
                        if !is_told(ElectionMsg::Retire { within }) {
                            break Duration::ZERO;
                        }
                    }
                    Some(Order::Stop { within, reason }) => {
                        election.leave(within, &reason);
                        break within;
                    }
                    Some(Order::Dismiss(to)) => _ = is_told(ElectionMsg::CandidateLeft(to)),
                    None => break Duration::ZERO,
                },
            }
        }
    };
    let actor = election.actor().clone();
    let mut stopping = pin!(election.stop(within));
    loop {
        tokio::select! {
            biased;
            stopped = &mut stopping => return stopped,
            Some(order) = orders.recv() => match order {
                Order::Retire(within) | Order::Stop { within, .. } => stop_for_shutdown(&actor, within),
                Order::Move { .. } | Order::Withdraw { .. } | Order::Dismiss(_) => {}
            },
        }
    }
}

async fn hand_off(
    election: &Election,
    to: ReplicaId,
    within: Duration,
    reason: String,
) -> Result<(), MoveError> {
    match election.hand_off(To::Replica(to.clone()), within, &reason).await?.ending {
        Ending::Done { .. } => Ok(()),
        ending => Err(MoveError::Failed { to, ending }),
    }
}
