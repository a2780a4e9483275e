//! The *gate* of a resource: a lock that is stored as an expiring entry with the ids of its holders. The gate
//! is *closed* while the entry exists, and *open* otherwise. Holders *enter* and *leave* it: the first to
//! enter closes it, and the last to leave opens it.
//!
//! The entry's value is `HOLDER`, or `FENCE HOLDER HOLDER…` if the gate is shared. Every write resets the
//! entry to the full ttl, so one holder's write never shortens another holder's time. The last holder to
//! leave deletes the entry. If a holder has crashed, the entry expires after the others have left.
//!
//! A holder *trusts* the gate, that is, relies on it to exclude other writers, until shortly before it
//! expires. With a ttl of 10 s, trust ends 8 s after the holder sent its last successful write. The *mark* of
//! a resource is the highest fencing token that it has accepted.
//!
//! On a slow store, the ttl of a gate with one holder is ten times the latency of a write, from 10 s to 60 s.
//! A shared gate keeps 10 s. If the latency jumps from milliseconds to 2 s or more, the gate cannot adapt in
//! time, and the command behind it may be ended.
//!
//! A shared gate is extended by a write with a new version, so that no late extension can shorten it. On
//! etcd, these writes fail while the cluster is over its quota. A holder whose swaps meet three newer
//! versions counts the last of them as its own extension.

use super::Shared;
use crate::{
    AttemptId, BootClock, Clock, Fence, GateGuard, Moment, Stale, StoreErrorKind,
    driver::{Collection, Condition, DriverError, Entry, Key, Swap, Swapped, Version},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{oneshot, watch},
    time::sleep,
};

/// The initial ttl of a gate's entry. A gate whose holders have crashed stays closed until its ttl is over.
const GATE_TTL: Duration = Duration::from_secs(10);
/// On a slow server, the ttl of an exclusive gate is this multiple of a write's latency, up to
/// [`MAX_GATE_TTL`].
const TTL_LATENCY_FACTOR: u32 = 10;
const MAX_GATE_TTL: Duration = Duration::from_secs(60);
/// How long before expiry a holder stops trusting the gate, which leaves it time to stop its work.
const TRUST_MARGIN: Duration = Duration::from_secs(2);
const EXTEND_EVERY: Duration = Duration::from_secs(2);
/// The shortest pause before trying again, if the gate was held or a request failed.
const POLL_EVERY: Duration = Duration::from_millis(20);
/// How often a gate is polled within the store's [`wake_up`](crate::Capabilities::wake_up) time. This slows
/// the polling on stores that report changes late, where requests are expensive.
const POLLS_PER_WAKE_UP: u32 = 20;
/// How many failed requests are retried while entering or leaving a gate.
const MAX_FAILURES: usize = 3;
/// How many new versions by other holders prove that a shared gate was extended. This lets a holder with high
/// latency keep the gate even if it loses every swap.
///
/// The proof needs a write that was sent after this holder began its extension:
///
/// - The first version may have been written before the extension began.
/// - The second was written afterwards, but may have been sent before.
/// - The third is based on the second, so it was sent afterwards, with a full ttl.
const VERSIONS_AS_EXTENSION: usize = 3;
/// How many holder ids fit into the value of an entry.
const MAX_HOLDERS: usize = 100;

/// Whether a gate can have several holders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Exclusive,
    /// Holders with the same fencing token hold the gate together.
    Shared,
}

/// What a caller does if the gate has holders that it cannot join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfHeld {
    Wait,
    GiveUp,
}

/// Why a caller did not get the gate.
pub(super) enum CloseError {
    /// Holders with a higher fencing token share the gate, so it may never open.
    Stale(Stale),
    /// The gate is held, and the caller chose not to wait.
    Held,
    Driver(DriverError),
}

type CloseResult<T> = Result<T, CloseError>;

/// Closes the gate of the resource whose mark is stored under `mark_key`. A spawned task extends the gate
/// until the guard is dropped or the gate is lost. `if_held` decides whether to wait for holders that the
/// caller cannot join.
pub(super) async fn close(
    shared: Arc<Shared>,
    mark_key: Key,
    fence: Fence,
    mode: Mode,
    if_held: IfHeld,
) -> CloseResult<GateGuard> {
    let key = Key { collection: Collection::Gate, ..mark_key };
    let holder = Holder { shared, key, id: AttemptId::random().to_hex(), fence, mode, if_held };
    let (reply_tx, reply_rx) = oneshot::channel();
    // Spawn a task, so that the gate opens again even if the caller stops waiting.
    tokio::spawn(holder.run(reply_tx));
    reply_rx.await.unwrap_or_else(|_| Err(CloseError::Driver(StoreErrorKind::Closed.into())))
}

/// The entry, as last seen.
struct Gate {
    version: Version,
    value: Arc<str>,
}

impl From<Entry> for Gate {
    fn from(Entry { version, value, .. }: Entry) -> Self {
        Self { version, value }
    }
}

impl Gate {
    /// Returns the holders' fencing token, if the gate is shared.
    fn shared_fence(&self) -> Option<Fence> {
        let (fence, _holders) = self.value.split_once(' ')?;
        Fence::new(fence.parse().ok()?).ok()
    }

    fn holders(&self) -> impl Iterator<Item = &str> {
        self.value.split_once(' ').map_or(&*self.value, |(_, holders)| holders).split(' ')
    }

    fn condition(&self) -> Condition {
        Condition::Unchanged { version: self.version.clone(), live: true }
    }
}

/// The ttl of a gate, which grows if the server is slow.
#[derive(Clone, Copy)]
struct Ttl {
    /// The ttl of the last write that is known to have succeeded.
    current: Duration,
    /// The ttl for the next extension. It is never lowered, because an extension whose answer is lost must
    /// not shorten the time that is trusted.
    next: Duration,
}

impl Ttl {
    fn must_grow(self) -> bool {
        self.next > self.current
    }

    /// Returns how long the gate is trusted after the last successful write was sent.
    fn trusted_for(self) -> Duration {
        self.current - TRUST_MARGIN
    }
}

/// The answer to an extension.
enum Extension {
    Extended,
    /// The entry is gone, or no longer lists this holder.
    Lost,
}

/// One holder of a gate, which runs as a task.
struct Holder {
    shared: Arc<Shared>,
    key: Key,
    id: String,
    fence: Fence,
    mode: Mode,
    if_held: IfHeld,
}

impl Holder {
    /// Closes the gate, sends the guard to `reply_tx`, and extends the gate until the guard is dropped or the
    /// gate is lost.
    async fn run(self, reply_tx: oneshot::Sender<CloseResult<GateGuard>>) {
        let (mut gate, mut sent_at) = match self.enter(|| reply_tx.is_closed()).await {
            Ok(entered) => entered,
            Err(error) => {
                reply_tx.send(Err(error)).ok();
                return;
            }
        };

        let mut ttl = Ttl { current: GATE_TTL, next: self.needed_ttl(sent_at) };
        let extension_sent_at = BootClock.now();
        // On a slow server, trust could end before the first regular extension, so raise the ttl now.
        if ttl.must_grow() {
            match self.extend(&mut gate, ttl).await {
                Ok(Extension::Extended) => {
                    sent_at = extension_sent_at;
                    ttl.current = ttl.next;
                }
                Ok(Extension::Lost) => {
                    reply_tx.send(Err(CloseError::Driver(StoreErrorKind::TimedOut(GATE_TTL).into()))).ok();
                    return;
                }
                // The regular extensions try again.
                Err(_) => {}
            }
        }

        // These two channels signal by dropping their senders: `guard_tx` tells this task to leave the gate,
        // and `_opened_tx` tells the guard that this task has ended.
        let (guard_tx, mut guard_rx) = oneshot::channel::<()>();
        let (_opened_tx, opened_rx) = oneshot::channel();
        let trusted_until = Arc::new(AtomicU64::new(sent_at.after(ttl.trusted_for()).as_nanos()));
        let removed = watch::Sender::new(false);
        let highest = watch::Sender::new(self.fence);
        let mut guard =
            GateGuard::opening(guard_tx, opened_rx, trusted_until.clone()).with_removed(removed.subscribe());
        if self.mode == Mode::Shared {
            guard = guard.with_highest(highest.subscribe());
        }
        // If the caller has stopped waiting, this drops the guard, and the gate is opened below.
        drop(reply_tx.send(Ok(guard)));

        let was_held_to_the_end = self.keep_closed(gate, ttl, &mut guard_rx, &trusted_until, &highest).await;
        if was_held_to_the_end {
            return;
        }

        // The gate is lost, so end the trust now. If the trust was over already, the gate has merely expired,
        // and does not count as removed.
        let now = BootClock.now().as_nanos();
        removed.send_modify(|is_removed| {
            let previous_deadline = trusted_until.fetch_min(now, Ordering::Relaxed);
            *is_removed = now < previous_deadline;
        });
    }

    /// Extends the gate until the guard is dropped, and then leaves it. Returns `false` as soon as the gate
    /// turns out to be lost.
    ///
    /// Each extension advances `trusted_until`. A mark above this holder's token is published on `highest`.
    async fn keep_closed(
        &self,
        mut gate: Gate,
        mut ttl: Ttl,
        guard_rx: &mut oneshot::Receiver<()>,
        trusted_until: &AtomicU64,
        highest: &watch::Sender<Fence>,
    ) -> bool {
        let mut pause = EXTEND_EVERY;
        loop {
            tokio::select! {
                _ = &mut *guard_rx => return self.leave(gate).await,
                () = sleep(pause) => {}
            }

            let sent_at = BootClock.now();
            pause = EXTEND_EVERY;
            let (extension, ()) = tokio::join!(self.extend(&mut gate, ttl), self.follow_mark(highest));
            match extension {
                Ok(Extension::Extended) => ttl.current = ttl.next,
                Ok(Extension::Lost) => return false,
                // Try again after the pause. If the failures last, the trust runs out by itself.
                Err(_) => continue,
            }
            trusted_until.store(sent_at.after(ttl.trusted_for()).as_nanos(), Ordering::Relaxed);

            // Raise the ttl only if a second write of this latency would finish while the gate is still
            // trusted. Otherwise the holder would stop its work first, and the longer ttl would only delay
            // the next writer.
            let latency = BootClock.now().since(sent_at);
            if latency * 2 < ttl.trusted_for() {
                ttl.next = ttl.current.max(self.needed_ttl(sent_at));
            }
            if ttl.must_grow() {
                pause = Duration::ZERO;
            }
        }
    }

    /// Returns the ttl that suits the latency of a write that was sent at `sent_at`, and was just answered.
    /// A shared gate has a fixed ttl, because all its holders must use the same one.
    fn needed_ttl(&self, sent_at: Moment) -> Duration {
        // A driver without time limits has no server that could be slow.
        if self.mode == Mode::Shared || self.shared.driver.limits().is_none() {
            return GATE_TTL;
        }
        (BootClock.now().since(sent_at) * TTL_LATENCY_FACTOR).clamp(GATE_TTL, MAX_GATE_TTL)
    }

    fn holds(&self, gate: &Gate) -> bool {
        gate.holders().any(|holder| holder == self.id)
    }

    fn may_join(&self, gate: &Gate) -> bool {
        self.mode == Mode::Shared
            && gate.shared_fence() == Some(self.fence)
            && gate.holders().count() < MAX_HOLDERS
    }

    /// Fails if the caller should not wait for the present holders of `gate` to leave.
    fn check_may_wait(&self, gate: &Gate) -> CloseResult<()> {
        if let Some(highest) = gate.shared_fence()
            && highest > self.fence
        {
            return Err(CloseError::Stale(Stale { presented: self.fence, highest }));
        }
        match self.if_held {
            IfHeld::Wait => Ok(()),
            IfHeld::GiveUp => Err(CloseError::Held),
        }
    }

    /// Returns the value that makes `self` a holder of `gate`, or of a new gate.
    fn value_to_enter(&self, gate: Option<&Gate>) -> Arc<str> {
        match (gate, self.mode) {
            // An attempt whose answer was lost has closed the gate. Write it again, because the store's
            // replicas may not have it.
            (Some(gate), _) if self.holds(gate) => gate.value.clone(),
            (Some(gate), _) => format!("{} {}", gate.value, self.id).into(),
            (None, Mode::Shared) => format!("{} {}", self.fence, self.id).into(),
            (None, Mode::Exclusive) => self.id.as_str().into(),
        }
    }

    /// Becomes a holder. Returns the gate, and when the successful write was sent, from which the ttl is
    /// counted.
    async fn enter(&self, is_cancelled: impl Fn() -> bool) -> CloseResult<(Gate, Moment)> {
        let poll_interval = POLL_EVERY.max(self.shared.driver.capabilities().wake_up / POLLS_PER_WAKE_UP);
        let mut failures = 0;
        let mut current_gate = None::<Gate>;

        // A failed attempt may have closed the gate. Keep trying until that is known, because it must be
        // opened again.
        while !is_cancelled() || failures > 0 {
            let value = self.value_to_enter(current_gate.as_ref());
            let condition = current_gate.take().map_or(Condition::Absent, |gate| gate.condition());
            let put = Swap::put(self.key.clone(), condition, value.clone(), Some(GATE_TTL));
            let sent_at = BootClock.now();
            match self.shared.swap(Swap { confirmed: true, ..put }).await {
                Ok(Swapped::Done(version)) => return Ok((Gate { version, value }, sent_at)),
                Ok(Swapped::Unconfirmed(version, kind)) => {
                    // A failover could lose this write and let a second writer in, so undo it.
                    self.leave(Gate { version, value }).await;
                    return Err(CloseError::Driver(DriverError::unknown(kind)));
                }
                Ok(Swapped::Conflict(entry)) => match entry.map(Gate::from) {
                    // This holder is listed already, or may add itself. Write again at once.
                    Some(gate) if self.holds(&gate) || self.may_join(&gate) => {
                        current_gate = Some(gate);
                        continue;
                    }
                    // Others hold the gate, so the failed attempts have left nothing to undo.
                    Some(gate) => {
                        self.check_may_wait(&gate)?;
                        failures = 0;
                    }
                    // The gate's last holder has just left.
                    None => continue,
                },
                Err(error) if failures == MAX_FAILURES => return Err(CloseError::Driver(error)),
                Err(_) => failures += 1,
            }
            sleep(poll_interval).await;
        }
        Err(CloseError::Driver(StoreErrorKind::Closed.into()))
    }

    /// Extends the gate to `ttl.next` from now, and updates `gate` to the entry as last seen.
    async fn extend(&self, gate: &mut Gate, ttl: Ttl) -> Result<Extension, DriverError> {
        let mut newer_versions = 0;
        // After a conflict, another holder has written, or the answer to an earlier extension was lost.
        while self.holds(gate) {
            if self.mode == Mode::Shared && newer_versions == VERSIONS_AS_EXTENSION {
                return Ok(Extension::Extended);
            }
            let swap = if ttl.next == ttl.current && gate.holders().count() == 1 {
                Swap::extend(self.key.clone(), gate.version.clone(), ttl.next)
            } else {
                // Write a new version, so that any delayed write fails its condition. Such a write could
                // bring the expiry forward in two ways: it may carry the old, shorter ttl, or it may be
                // another holder's write on etcd, where the ttl starts before the write arrives.
                Swap::put(self.key.clone(), gate.condition(), gate.value.clone(), Some(ttl.next))
            };

            match self.shared.swap(swap).await? {
                Swapped::Done(version) | Swapped::Unconfirmed(version, _) => {
                    gate.version = version;
                    return Ok(Extension::Extended);
                }
                Swapped::Conflict(Some(entry)) if entry.liveness.is_live() => {
                    newer_versions += usize::from(entry.version != gate.version);
                    *gate = entry.into();
                }
                Swapped::Conflict(_) => break,
            }
        }
        Ok(Extension::Lost)
    }

    /// Reads the resource's mark, and publishes it if it has risen above this holder's token. A failed read
    /// is ignored, because the next extension reads the mark again.
    async fn follow_mark(&self, highest: &watch::Sender<Fence>) {
        if highest.is_closed() {
            return;
        }
        let key = Key { collection: Collection::FenceMark, ..self.key.clone() };
        if let Ok(mark) = self.shared.find(&key).await
            && let Ok(Some(fence)) = self.shared.accepted_fence(mark.as_ref(), &key)
            && fence > self.fence
        {
            highest.send_replace(fence);
        }
    }

    /// Removes this holder from the gate. Returns `false` if the gate had certainly been lost before. If all
    /// requests fail, returns `true`, and the gate opens when its entry expires.
    async fn leave(&self, mut gate: Gate) -> bool {
        let mut failures = 0;
        while self.holds(&gate) {
            let swap = if gate.holders().count() == 1 {
                Swap::delete(self.key.clone(), gate.condition())
            } else {
                let others = gate.value.replace(&format!(" {}", self.id), "");
                Swap::put(self.key.clone(), gate.condition(), others, Some(GATE_TTL))
            };
            match self.shared.swap(swap).await {
                Ok(Swapped::Conflict(Some(entry))) if entry.liveness.is_live() => gate = entry.into(),
                // Another holder may have had the entry locked.
                Err(_) if failures < MAX_FAILURES => {
                    failures += 1;
                    sleep(POLL_EVERY).await;
                }
                Ok(Swapped::Conflict(_)) => break,
                Ok(Swapped::Done(_) | Swapped::Unconfirmed(..)) | Err(_) => return true,
            }
        }
        // This holder is not listed. If an earlier attempt returned an error, it may still have removed the
        // holder, so the gate does not count as lost.
        failures > 0
    }
}
