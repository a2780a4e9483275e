//! The gate of a resource: an entry that expires, and that names its holders.
//!
//! Its value is `HOLDER`, or `FENCE HOLDER HOLDER…` if it is shared. Every write gives it the whole ttl, so no holder shortens the time
//! that another one trusts. The last holder deletes it. If one has crashed, it expires after the others have left.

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

/// How long a gate stays closed after its process has ended.
const GATE_TTL: Duration = Duration::from_secs(10);
/// On a slow server, a gate with one holder stays closed for this many of its writes, but at most for [`MAX_GATE_TTL`].
const TTL_IN_WRITES: u32 = 10;
const MAX_GATE_TTL: Duration = Duration::from_secs(60);
/// The last part of a gate's time, in which its holder no longer trusts it, and ends its work.
const MARGIN: Duration = Duration::from_secs(2);
const EXTEND_EVERY: Duration = Duration::from_secs(2);
/// The shortest pause between two attempts to close a gate.
const POLL_EVERY: Duration = Duration::from_millis(20);
/// On stores that report changes late, requests are expensive. There, a gate is polled this often per `wake_up`.
const POLLS_PER_WAKE_UP: u32 = 20;
/// A caller that waits for a gate gets an error after this many failures in a row.
const MAX_FAILURES: usize = 3;
/// So many versions by other holders count as an extension. The second was written after the extension began, and the third was sent
/// after that, with the whole ttl. So a distant holder keeps the gate although its neighbours win every swap.
const VERSIONS_AS_EXTENSION: usize = 3;
/// So many fit into the value of an entry.
const MAX_HOLDERS: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Exclusive,
    /// With other holders of the same fence.
    Shared,
}

/// What a caller does if the gate has holders that it cannot join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IfHeld {
    Wait,
    GiveUp,
}

/// Why a caller does not wait for a gate.
pub(super) enum GateRefusal {
    /// A higher fence shares it, so it may never open.
    Stale(Stale),
    Held,
}

type CloseResult<T> = Result<Result<T, GateRefusal>, DriverError>;

/// Waits until the gate beside a mark is open, and keeps it closed until the guard is dropped.
pub(super) async fn close(
    shared: Arc<Shared>,
    mark: Key,
    fence: Fence,
    mode: Mode,
    if_held: IfHeld,
) -> CloseResult<GateGuard> {
    let key = Key { collection: Collection::Gate, ..mark };
    let holder = Holder { shared, key, id: AttemptId::random().to_hex(), fence, mode, if_held };
    let (wanted, closed) = oneshot::channel();
    // In a task of its own, so that the gate opens again even if the caller stops waiting.
    tokio::spawn(holder.run(wanted));
    closed.await.unwrap_or_else(|_| Err(StoreErrorKind::Closed.into()))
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
    fn shared_under(&self) -> Option<Fence> {
        Fence::new(self.value.split_once(' ')?.0.parse().ok()?).ok()
    }

    fn holders(&self) -> impl Iterator<Item = &str> {
        self.value.split_once(' ').map_or(&*self.value, |(_, holders)| holders).split(' ')
    }

    fn condition(&self) -> Condition {
        Condition::Unchanged { version: self.version.clone(), live: true }
    }
}

struct Holder {
    shared: Arc<Shared>,
    key: Key,
    id: String,
    fence: Fence,
    mode: Mode,
    if_held: IfHeld,
}

impl Holder {
    async fn run(self, wanted: oneshot::Sender<CloseResult<GateGuard>>) {
        let (mut gate, mut sent) = match self.enter(|| wanted.is_closed()).await {
            Ok(Ok(entered)) => entered,
            Ok(Err(barred)) => return drop(wanted.send(Ok(Err(barred)))),
            Err(error) => return drop(wanted.send(Err(error))),
        };
        let mut ttl = GATE_TTL;
        let (mut needed, again) = (self.needed_ttl(sent), BootClock.now());
        // Too little trust may be left for the first extension.
        if needed > ttl {
            match self.extend(&mut gate, ttl, needed).await {
                Ok(true) => (sent, ttl) = (again, needed),
                Ok(false) => return drop(wanted.send(Err(StoreErrorKind::TimedOut(GATE_TTL).into()))),
                Err(_) => {}
            }
        }
        let (held, mut dropped) = oneshot::channel::<()>();
        let (_opening, opened) = oneshot::channel();
        let trusted_until = Arc::new(AtomicU64::new(sent.after(ttl - MARGIN).as_nanos()));
        let (removed, highest) = (watch::Sender::new(false), watch::Sender::new(self.fence));
        let mut guard =
            GateGuard::opening(held, opened, trusted_until.clone()).with_removed(removed.subscribe());
        if self.mode == Mode::Shared {
            guard = guard.with_highest(highest.subscribe());
        }
        // If the caller has stopped waiting, this drops the guard, and the gate is opened below.
        drop(wanted.send(Ok(Ok(guard))));
        let mut pause = EXTEND_EVERY;
        loop {
            tokio::select! {
                _ = &mut dropped => if self.leave(gate).await { return } else { break },
                () = sleep(pause) => {}
            }
            let sent = BootClock.now();
            pause = EXTEND_EVERY;
            match tokio::join!(self.extend(&mut gate, ttl, needed), self.follow_mark(&highest)).0 {
                Ok(true) => {
                    trusted_until.store(sent.after(needed - MARGIN).as_nanos(), Ordering::Relaxed);
                    ttl = needed;
                    // A write that ends after the trust would only keep the gate closed behind a holder that has given up.
                    if BootClock.now().since(sent) * 2 < ttl - MARGIN {
                        // Never less: an extension whose answer is lost must not shorten what is trusted.
                        needed = ttl.max(self.needed_ttl(sent));
                    }
                    pause = if needed > ttl { Duration::ZERO } else { pause };
                }
                Ok(false) => break,
                Err(_) => {}
            }
        }
        let now = BootClock.now().as_nanos();
        // After the end of trust, it has merely expired.
        removed.send_modify(|removed| *removed = now < trusted_until.fetch_min(now, Ordering::Relaxed));
    }

    /// The ttl for a store that has just answered a write that was sent then. Holders that share a gate must all use the same.
    fn needed_ttl(&self, sent: Moment) -> Duration {
        if self.mode == Mode::Shared || self.shared.driver.limits().is_none() {
            return GATE_TTL;
        }
        (BootClock.now().since(sent) * TTL_IN_WRITES).clamp(GATE_TTL, MAX_GATE_TTL)
    }

    fn holds(&self, gate: &Gate) -> bool {
        gate.holders().any(|holder| holder == self.id)
    }

    fn may_join(&self, gate: &Gate) -> bool {
        self.mode == Mode::Shared
            && gate.shared_under() == Some(self.fence)
            && gate.holders().count() < MAX_HOLDERS
    }

    /// Becomes a holder. Returns the gate, and the time since when it is surely closed.
    async fn enter(&self, is_given_up: impl Fn() -> bool) -> CloseResult<(Gate, Moment)> {
        let every = POLL_EVERY.max(self.shared.driver.capabilities().wake_up / POLLS_PER_WAKE_UP);
        let (mut failures, mut found) = (0, None::<Gate>);
        // A failed attempt may have closed the gate. Keep trying until that is known, because it must be opened again.
        while !is_given_up() || failures > 0 {
            let value: Arc<str> = match (&found, self.mode) {
                // An attempt whose answer was lost has closed it, but the store's replicas may not have that.
                (Some(gate), _) if self.holds(gate) => gate.value.clone(),
                (Some(gate), _) => format!("{} {}", gate.value, self.id).into(),
                (None, Mode::Shared) => format!("{} {}", self.fence, self.id).into(),
                (None, Mode::Exclusive) => self.id.as_str().into(),
            };
            let condition = found.take().map_or(Condition::Absent, |gate| gate.condition());
            let put = Swap::put(self.key.clone(), condition, value.clone(), Some(GATE_TTL));
            let sent = BootClock.now();
            match self.shared.swap(Swap { confirmed: true, ..put }).await {
                Ok(Swapped::Done(version)) => return Ok(Ok((Gate { version, value }, sent))),
                Ok(Swapped::Unconfirmed(version, kind)) => {
                    self.leave(Gate { version, value }).await;
                    return Err(DriverError::unknown(kind));
                }
                Ok(Swapped::Conflict(entry)) => match entry.map(Gate::from) {
                    Some(gate) if self.holds(&gate) || self.may_join(&gate) => {
                        found = Some(gate);
                        continue;
                    }
                    Some(gate) => match gate.shared_under().filter(|highest| *highest > self.fence) {
                        Some(highest) => {
                            return Ok(Err(GateRefusal::Stale(Stale { presented: self.fence, highest })));
                        }
                        None if self.if_held == IfHeld::GiveUp => return Ok(Err(GateRefusal::Held)),
                        None => failures = 0,
                    },
                    // Its last holder has just left.
                    None => continue,
                },
                Err(error) if failures == MAX_FAILURES => return Err(error),
                Err(_) => failures += 1,
            }
            sleep(every).await;
        }
        Err(StoreErrorKind::Closed.into())
    }

    /// Gives the gate a whole `ttl`, which was `before` so far. Returns whether this is still a holder.
    async fn extend(&self, gate: &mut Gate, before: Duration, ttl: Duration) -> Result<bool, DriverError> {
        let mut newer_versions = 0;
        // After a conflict, another holder has written, or the answer to an earlier extension was lost.
        while self.holds(gate) {
            if self.mode == Mode::Shared && newer_versions == VERSIONS_AS_EXTENSION {
                return Ok(true);
            }
            let swap = if ttl == before && gate.holders().count() == 1 {
                Swap::extend(self.key.clone(), gate.version.clone(), ttl)
            } else {
                // A new version makes a late write fail, which could shorten the time. It may have the shorter ttl, or be that of another
                // holder, and etcd counts a ttl from before the write arrives.
                Swap::put(self.key.clone(), gate.condition(), gate.value.clone(), Some(ttl))
            };
            match self.shared.swap(swap).await? {
                Swapped::Done(version) | Swapped::Unconfirmed(version, _) => {
                    gate.version = version;
                    return Ok(true);
                }
                Swapped::Conflict(Some(entry)) if entry.liveness.is_live() => {
                    newer_versions += usize::from(entry.version != gate.version);
                    *gate = entry.into();
                }
                Swapped::Conflict(_) => break,
            }
        }
        Ok(false)
    }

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

    /// Returns `false` if the store shows that this was no holder any more. If it fails, the gate opens when its entry expires.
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
                _ => return true,
            }
        }
        // An attempt that failed may have been carried out.
        failures > 0
    }
}
