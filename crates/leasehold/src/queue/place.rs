//! What a queue knows about one lease. It only decides when to ask; the store decides who holds.

use leasehold_core::{AttemptId, Fence, Held, LeaseRecord, LeaseState, Moment, ReplicaId};
use std::time::Duration;

/// A term, and how far it has come: held, reserved for a successor, over.
type Progress = (Option<Fence>, u8);
const OVER: u8 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Free {
        since: Moment,
    },
    Taken {
        until: Moment,
    },
    /// Its time is over, and its record is being read.
    Reading,
}

#[derive(Debug, Clone)]
pub(super) struct Place {
    pub(super) state: State,
    /// The waiter of this node that asks for it, and what was known when its turn came.
    asker: Option<(AttemptId, Progress)>,
    progress: Progress,
    /// The term of this node that has not ended yet.
    pub(super) ours: Option<Fence>,
    /// Grows while the store says that the same term expires at once, which would otherwise be a hot loop.
    pause: Duration,
}

impl Place {
    /// A lease counts as free until more is known.
    pub(super) const fn unknown(now: Moment) -> Self {
        Self {
            state: State::Free { since: now },
            asker: None,
            progress: (None, 0),
            ours: None,
            pause: Duration::ZERO,
        }
    }

    pub(super) const fn term(&self) -> Option<Fence> {
        self.progress.0
    }

    /// Since when it is free, unless a waiter of this node asks for it already.
    pub(super) const fn free_since(&self) -> Option<Moment> {
        match (self.state, &self.asker) {
            (State::Free { since }, None) => Some(since),
            _ => None,
        }
    }

    /// For how long it has been free.
    pub(super) fn idle(&self, now: Moment) -> Duration {
        if let State::Free { since } = self.state { now.since(since) } else { Duration::ZERO }
    }

    /// Whether this node holds it or asks for it.
    pub(super) fn is_local(&self) -> bool {
        self.asker.is_some() || self.ours.is_some_and(|ours| self.progress == (Some(ours), 0))
    }

    /// Whether the latest known term is this one of our own, and no waiter asks for the next one yet.
    pub(super) fn can_pass_on(&self, fence: Fence) -> bool {
        self.asker.is_none() && self.ours == Some(fence) && self.progress == (Some(fence), 0)
    }

    pub(super) const fn ask(&mut self, waiter: AttemptId) {
        self.asker = Some((waiter, self.progress));
    }

    pub(super) fn is_asked_by(&self, waiter: AttemptId) -> bool {
        self.asker.is_some_and(|(asker, _)| asker == waiter)
    }

    /// The request is over. `held` is the term that the store named, if it did.
    pub(super) fn on_answer(&mut self, now: Moment, held: Option<&Held>) {
        let (Some((_, known)), Some(held)) = (self.asker.take(), held) else { return };
        let progress = (Some(held.fence), held.reserved.into());
        // The watch may have overtaken the answer (B98). If not, an older term means that the store has lost its counter.
        if self.progress == known || progress >= self.progress {
            self.set_taken(now, progress, held.remaining);
        }
    }

    /// This node's term is over.
    pub(super) fn on_term_ended(&mut self, now: Moment, fence: Fence) {
        self.ours.take_if(|ours| *ours == fence);
        if self.term() <= Some(fence) {
            self.set_free(now, (Some(fence), OVER));
        }
    }

    /// Returns whether the record counts. An older one does only if it `is_read` for lack of news, or shows an emptied store.
    pub(super) fn on_record(
        &mut self,
        now: Moment,
        record: &LeaseRecord,
        me: &ReplicaId,
        is_read: bool,
    ) -> bool {
        let step = match &record.state {
            LeaseState::Held { .. } => 0,
            LeaseState::Reserved { successor, .. } if successor != me => 1,
            LeaseState::Reserved { .. } | LeaseState::Vacant => OVER,
        };
        let progress = (record.counter, step);
        if progress < self.progress && record.counter.is_some() && !(is_read && self.state == State::Reading)
        {
            return false;
        }
        match step {
            OVER => self.set_free(now, progress),
            _ => self.set_taken(now, progress, record.remaining()),
        }
        true
    }

    fn set_free(&mut self, now: Moment, progress: Progress) {
        if self.term() != progress.0 || !matches!(self.state, State::Free { .. }) {
            self.state = State::Free { since: now };
        }
        self.progress = progress;
    }

    fn set_taken(&mut self, now: Moment, progress: Progress, remaining: Duration) {
        self.pause = match self.term() == progress.0 && remaining <= self.pause {
            true => (self.pause * 2).clamp(Duration::from_millis(1), Duration::from_secs(1)),
            false => Duration::from_millis(1),
        };
        self.state = State::Taken { until: now.after(remaining.max(self.pause)) };
        self.progress = progress;
    }
}
