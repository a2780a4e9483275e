//! Ends the waits of a key: with its term, with a handoff, and for a call with its cancellation or its timeout.

use super::{Driver, Work, room::is_parked};
use crate::{
    commit::Rejection,
    error::truncate_error,
    key::call::{Call, Timing},
    lock,
};
use futures_util::future::{Either, select};
use leasehold_service::{Reason, extension::Estimate};
use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::Poll,
    time::Duration,
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, sleep_until, timeout_at},
};

/// How often a key that is held up looks for calls that are cancelled, or that it can no longer answer in time.
const SHED_EVERY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));
/// That pause grows by this with each key that is held up. Otherwise thousands of them would keep the threads busy.
const SHED_SPACING: Duration = Duration::from_micros(500);
/// How long a turn may hold up the handoff of its shard. It is then dropped, and runs again at the successor.
const FINISH_WITHIN: Duration = Duration::from_secs(1);

impl Driver {
    /// Awaits `work` until `give_up` has a reason. Meanwhile, queued calls that can no longer be answered are refused.
    pub(super) async fn wait<T>(
        &self,
        mut work: Pin<&mut impl Future<Output = T>>,
        give_up: impl FnMut() -> Option<Reason>,
    ) -> Result<T, Reason> {
        // Most work is done at once, and needs no timer.
        if let Poll::Ready(value) = poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
            return Ok(value);
        }
        // A busy handler can use up the task's budget in each poll, and the timers would then never fire.
        match select(work, Box::pin(tokio::task::unconstrained(self.shed_until(give_up)))).await {
            Either::Left((value, _)) => Ok(value),
            Either::Right((reason, _)) => Err(reason),
        }
    }

    /// Waits for at most `time`, or until the key has other work. Its room goes to those who wait for some.
    pub(super) async fn pause(&self, time: Duration) {
        if self.update(|active| active.key.is_settled() && active.is_share_wanted()) {
            self.update(|active| self.keys.unload(active));
        }
        let (next, woken) = self.shed(time);
        if self.update(|active| active.ticket.is_none() && !active.has_ready_call()) {
            let _ = timeout_at(next, woken).await;
        }
    }

    async fn shed_until(&self, mut give_up: impl FnMut() -> Option<Reason>) -> Reason {
        sleep(SHED_EVERY.0).await;
        let held_up = self.keys.common.held_up.clone();
        loop {
            let (now, pause) = (Instant::now(), SHED_SPACING * Arc::strong_count(&held_up) as u32);
            let (next, woken) = self.shed(pause.clamp(SHED_EVERY.0, SHED_EVERY.1));
            if let Some(reason) = give_up() {
                return reason;
            }
            if timeout_at(next, woken).await.is_ok() {
                sleep_until(next.min(now + SHED_EVERY.0)).await;
            }
        }
    }

    /// Refuses the queued calls that are not to begin. Returns when to look again, and what tells of new work before that.
    fn shed(&self, pause: Duration) -> (Instant, oneshot::Receiver<()>) {
        let (now, (wake, woken)) = (Instant::now(), oneshot::channel());
        let mut next = now + pause;
        // The refusal of a call with a short timeout must not be late too.
        let mut wake_for =
            |timing| next = next.min(self.latest_start(timing, now).max(now + SHED_EVERY.0 / 10));
        self.preparing.into_iter().for_each(&mut wake_for);
        self.update(|active| {
            active.wake = (!self.shard().outlet.is_closed()).then_some(wake);
            active.key.shed(|call| {
                let Some(reason) = self.call_refusal(&call) else {
                    wake_for(call.timing);
                    return Some(call);
                };
                call.inner.refuse(reason);
                None
            });
        });
        (next, woken)
    }

    /// Why no turn may begin in this lineage.
    pub(super) fn obstacle(&self) -> Option<Reason> {
        self.shard().refusal().or_else(|| self.lineage.rejection.get().map(Rejection::reason))
    }

    /// What to say after an error of a read or a commit. The owner or the lineage has ended with it.
    pub(super) fn why_not(&self) -> Reason {
        self.obstacle().unwrap_or(Reason::NotReady)
    }

    /// Why a turn that has not begun is not to begin.
    pub(super) fn refusal(&self, work: &Work) -> Option<Reason> {
        match work {
            Work::Call(call) => self.call_refusal(call),
            Work::Row(_) => self.obstacle(),
        }
    }

    /// A rejection is no reason, because a call can wait for the next lineage.
    fn call_refusal(&self, call: &Call) -> Option<Reason> {
        self.shard().refusal().or_else(|| {
            (call.inner.is_cancelled() || self.is_late(call.timing)).then(|| self.cause_of_delay())
        })
    }

    /// Says why a turn that has begun is to be dropped. Its call is given up only while the engine holds the handler back.
    pub(super) fn cut(&self, work: &Work, is_held: &AtomicBool) -> impl FnMut() -> Option<Reason> {
        let mut closed: Option<Instant> = None;
        move || {
            closed = self.shard().outlet.is_closed().then(|| closed.unwrap_or_else(Instant::now));
            if closed.is_some_and(|since| since.elapsed() >= FINISH_WITHIN) {
                return Some(Reason::NotReady);
            }
            let call = work.call().filter(|_| is_held.load(SeqCst) || self.lineage.is_awaited())?;
            let is_late = call.timing.arrived.elapsed() > call.timing.timeout * 9 / 10;
            (call.inner.is_cancelled() || is_late || self.is_in_the_way(work)).then(|| self.cause_of_delay())
        }
    }

    /// A caller that does not read its replies must not hold up the other callers of the key, or keep its room.
    fn is_in_the_way(&self, work: &Work) -> bool {
        is_parked(work) && self.update(|active| active.has_ready_call() || active.is_share_wanted())
    }

    fn cause_of_delay(&self) -> Reason {
        let failure =
            self.shard().kind.backend.health.failure().or_else(|| lock(&self.lineage.read_error).clone());
        failure.map_or(Reason::Overloaded, |why| Reason::Database(truncate_error(why)))
    }

    fn is_late(&self, call: Timing) -> bool {
        let now = Instant::now();
        let is_late = now > self.latest_start(call, now);
        if is_late {
            self.estimate(call.variant, |estimate| estimate.on_late(call.timeout, now));
        }
        is_late
    }

    fn latest_start(&self, call: Timing, now: Instant) -> Instant {
        call.arrived + self.estimate(call.variant, |estimate| estimate.allowed_wait(call.timeout, now))
    }

    pub(super) fn estimate<T>(
        &self,
        variant: Option<&'static str>,
        change: impl FnOnce(&mut Estimate) -> T,
    ) -> T {
        let estimates = &mut *lock(&self.estimates);
        let at = estimates.iter().position(|(known, _)| *known == variant).unwrap_or_else(|| {
            // Most drivers see one call.
            estimates.reserve_exact(1);
            estimates.push((variant, Estimate::default()));
            estimates.len() - 1
        });
        change(&mut estimates[at].1)
    }
}
