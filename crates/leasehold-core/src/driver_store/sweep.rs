//! Removes the leases that ask to be forgotten, and have been unused for their time.
//!
//! Each process that has made such a request takes part. They take turns through the ttl of the entry that has
//! the [floor](super::floor): whoever finds it expired writes it again, and lists all leases. The turn only
//! saves work. Each removal is conditional, so sweeps may overlap, stall or end at any point.
//!
//! The next turn comes later if a sweep has [wasted](Costs::waste) much time, so that all sweeps together
//! waste about a tenth of the time. The names that go never count as waste: otherwise, each pause would
//! collect more of them, and make the next pause longer.

use super::{
    Shared,
    cache::Snapshot,
    floor::{Floor, NOTICE},
};
use crate::{
    BoxFuture, Fence, LeaseName, StoreErrorKind, Verb,
    driver::{
        Attachment, Collection, Condition, DriverError, Entry, Key, Listed, OWN_GROUP, Swap, Swapped, Write,
        paced,
    },
    fenced::MAX_JUMP,
    forget,
    lease::{Idleness, Lease},
    sync::{AbortOnDrop, lock, spawn},
};
use futures_util::TryStreamExt;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, atomic::Ordering},
    time::Duration,
};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, timeout, timeout_at},
};

/// How many entries one call of the driver changes.
const BATCH: usize = 256;
/// The longest time for which the first request of a process waits for its sweep.
const FIRST_SWEEP_WAIT: Duration = Duration::from_secs(1);
/// By how much a store may round a ttl up.
const ROUNDING: Duration = Duration::from_secs(2);
/// The pause before the turn is read again, beyond its remaining time. It keeps a late expiry from being
/// polled in a tight loop.
const EXPIRY_LAG: Duration = Duration::from_millis(250);
/// Sweeps pause for so many times as long as they have wasted.
const PAUSE_FACTOR: u32 = 10;
/// The first write of a long sweep's end may find that the turn has expired.
const FINISH_ATTEMPTS: usize = 2;

/// The task that sweeps for this process. The first request that asks for forgetting starts it.
pub(super) struct Sweeper {
    shared: Arc<Shared>,
    task: Mutex<Option<Task>>,
}

struct Task {
    /// The time between two sweeps, which follows the shortest time that a request has asked for.
    interval: watch::Sender<Duration>,
    _abort: AbortOnDrop,
}

impl Sweeper {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, task: Mutex::default() }
    }

    /// Makes sure that the task runs, if the present request asks for forgetting.
    ///
    /// The request that starts it gets a future to await before it answers. Otherwise, processes that end
    /// right after their work would never finish a sweep.
    pub(super) fn on_request(&self, ttl: Duration) -> Option<BoxFuture<'static, ()>> {
        // With two sweeps in that time, a name is gone after one and a half.
        let interval = (forget::time()? / 2).max(NOTICE);
        let mut task = lock(&self.task);
        // A task is gone if its runtime has ended.
        if let Some(task) = &*task
            && !task.interval.is_closed()
        {
            if interval < *task.interval.borrow() {
                task.interval.send_replace(interval);
            }
            return None;
        }

        let (interval_tx, interval_rx) = watch::channel(interval);
        let (swept_tx, swept_rx) = oneshot::channel();
        let abort = spawn(run(self.shared.clone(), interval_rx, swept_tx)).into();
        *task = Some(Task { interval: interval_tx, _abort: abort });
        let deadline = Instant::now() + FIRST_SWEEP_WAIT.min(ttl / 4);
        Some(Box::pin(async move { drop(timeout_at(deadline, swept_rx).await) }))
    }
}

/// Sweeps whenever this process gets the turn. Drops `swept_tx` after the first try.
async fn run(shared: Arc<Shared>, mut interval_rx: watch::Receiver<Duration>, swept_tx: oneshot::Sender<()>) {
    let mut swept_tx = Some(swept_tx);
    let mut has_warned = false;
    loop {
        let interval = *interval_rx.borrow_and_update();
        let is_first = swept_tx.is_some();
        let result = sweep(&shared, interval, NOTICE + shared.driver.max_skew(), is_first).await;
        drop(swept_tx.take());
        if let Err(error) = &result
            && !has_warned
        {
            let error = shared.error(error.clone(), Verb::Prune, None);
            tracing::warn!(%error, "the store could not forget unused names; this is tried again");
        }
        has_warned = result.is_err();
        if let Ok(Err(_)) = timeout(result.unwrap_or(NOTICE) + EXPIRY_LAG, interval_rx.changed()).await {
            return;
        }
    }
}

/// Sweeps once, unless the turn is taken. Returns the time until the next turn. Tokens that follow the clock
/// are spared for `min_token_age`. The first sweep of a process `is_first`, and likely to be cut short.
pub(super) async fn sweep(
    shared: &Shared,
    interval: Duration,
    min_token_age: Duration,
    is_first: bool,
) -> Result<Duration, DriverError> {
    let capabilities = shared.driver.capabilities();
    let interval = interval.max(capabilities.min_ttl).min(capabilities.max_ttl);
    let entry = shared.find(&Floor::key()).await?;
    let mut floor = shared.parse_floor(entry.as_ref())?;
    let time_left =
        entry.as_ref().filter(|entry| entry.liveness.is_live()).map(|entry| entry.liveness.left());
    // Newcomers find an expired turn sooner than a process that waits for it, and may never finish a sweep.
    let takes_over = !is_first && floor.unfinished > 1;
    match time_left {
        Some(_) if takes_over => floor.unfinished = 0,
        Some(time_left) if time_left <= interval.max(floor.pause()) + ROUNDING => return Ok(time_left),
        // A process with a longer time has set the ttl, so the write below only shortens it.
        Some(_) => {}
        None => {
            floor.forgotten = floor.floor;
            floor.unfinished = floor.unfinished.saturating_add(1);
        }
    }

    let mut sweep = Sweep {
        shared,
        interval,
        min_token_age,
        forgotten: floor.forgotten,
        condition: condition_of(entry.as_ref()),
        floor,
        written_at: Instant::now(),
        marks: None,
        costs: Costs::default(),
        failure: None,
    };
    if sweep.write_floor().await? && (time_left.is_none() || takes_over) {
        sweep.run().await?;
    }
    Ok(sweep.ttl().saturating_sub(sweep.written_at.elapsed()))
}

/// What a sweep has spent its time on, apart from the names that go.
#[derive(Default)]
struct Costs {
    /// The wait for the first page of leases, and the other listings. A driver may look through all keys of
    /// its server here, also those of other programs.
    search: Duration,
    /// The share of the leases that stay in the time of each page.
    staying: Duration,
}

impl Costs {
    /// Returns how much of a sweep's `total` time was wasted.
    fn waste(&self, total: Duration) -> Duration {
        let useful = total.saturating_sub(self.search + self.staying);
        // The search also finds the names that go, which takes less time than reading and removing them.
        self.staying + self.search.saturating_sub(useful)
    }
}

/// What a sweep has decided for a page of leases.
#[derive(Default)]
struct Plan {
    swaps: Vec<Swap>,
    /// The leases that are due, unless their semaphore has a holder.
    semaphores: Vec<(LeaseName, Snapshot)>,
    /// The highest token that a later sweep may have to forget.
    highest: Option<Fence>,
    /// How many leases go within the shortest time that can be asked for. The others stay.
    going: usize,
}

/// The state of one sweep.
struct Sweep<'a> {
    shared: &'a Shared,
    interval: Duration,
    min_token_age: Duration,
    /// The highest token that this sweep may forget.
    forgotten: Option<Fence>,
    /// The floor as it was last read or written, and the condition for replacing it.
    floor: Floor,
    condition: Condition,
    written_at: Instant,
    /// The removals of the marks of each lease, loaded on first use.
    marks: Option<HashMap<Arc<str>, Vec<Swap>>>,
    costs: Costs,
    /// An error of a single entry. It must not keep the later ones from being removed.
    failure: Option<DriverError>,
}

impl Sweep<'_> {
    async fn run(&mut self) -> Result<(), DriverError> {
        let shared = self.shared;
        let mut pages = paced(shared.driver.pages(Collection::Lease, ""));
        let started_at = Instant::now();
        let mut has_removed = false;
        let mut page = pages.try_next().await?;
        self.costs.search = started_at.elapsed();
        let mut page_started_at = Instant::now();
        while let Some(leases) = page {
            // Some drivers report a failed request for each of its entries.
            let mut errors = leases.iter().filter_map(|(_, entry)| entry.as_ref().err());
            if let Some(error) = errors.find(|error| !error.is_unreadable()) {
                self.failure = Some(error.clone());
            }
            let listed = leases.len().max(1);
            let Plan { mut swaps, semaphores, highest, going } = self.decide(leases);
            // Each page raises the floor, so that a sweep that is cut short still prepares the next one.
            self.raise_floor(highest).await?;
            self.costs.staying += page_started_at.elapsed().mul_f64(1.0 - going as f64 / listed as f64);
            swaps.extend(shared.removals_of_semaphores(semaphores).await?);
            has_removed |= !swaps.is_empty();
            for batch in swaps.chunks(BATCH) {
                self.apply(batch).await?;
                self.raise_floor(None).await?;
            }
            // A store in memory answers at once, and renewals may share this thread.
            tokio::task::yield_now().await;
            page_started_at = Instant::now();
            page = pages.try_next().await?;
        }
        if has_removed {
            // A listing makes a driver remove the expired entries of waiters and writers that have crashed.
            let search_started_at = Instant::now();
            for collection in [Collection::Candidate, Collection::Gate] {
                shared.list_groups(collection, &[]).await?;
            }
            self.costs.search += search_started_at.elapsed();
        }
        self.finish(self.costs.waste(started_at.elapsed())).await?;
        self.failure.take().map_or(Ok(()), Err)
    }

    /// Records that the sweep is complete, and the pause for the time that it has `wasted`.
    async fn finish(&mut self, wasted: Duration) -> Result<(), DriverError> {
        // The pause at most doubles, so that one sweep that has stalled does not stop the others for long.
        let max_pause = self.floor.pause().max(NOTICE).saturating_mul(2);
        let pause = (wasted * PAUSE_FACTOR).min(max_pause).min(self.shared.driver.capabilities().max_ttl);
        for _ in 0..FINISH_ATTEMPTS {
            self.floor.unfinished = 0;
            self.floor.pause_s = if pause > NOTICE { pause.as_secs() } else { 0 };
            if self.write_floor().await? {
                break;
            }
        }
        Ok(())
    }

    /// Returns the time from a write of the floor to the next turn.
    fn ttl(&self) -> Duration {
        self.interval.max(self.floor.pause())
    }

    fn decide(&self, page: Listed) -> Plan {
        let now_ms = self.shared.change_time().stamp;
        let clock = self.shared.clock_floor().map(Fence::get);
        // A token that is far ahead would take every new name with it, so its lease stays.
        let max_token = clock.unwrap_or_else(|| self.floor.floor.map_or(0, Fence::get) + MAX_JUMP);
        let min_age_ms = u64::try_from(self.min_token_age.as_millis()).unwrap_or(u64::MAX);
        // This is not the interval of this process, because all processes must arrive at the same pause.
        let soon_ms = forget::MIN_TIME.as_millis() as u64;

        let mut plan = Plan::default();
        for (key, entry) in page {
            // An unreadable entry is left for `doctor` to report.
            let Ok(entry) = entry else { continue };
            if entry.liveness.is_live() || !Lease::mentions_forgetting(&entry.value) {
                continue;
            }
            let Ok(lease) = Lease::read_only(&entry.value) else { continue };
            let Some(idleness) = lease.idleness(entry.liveness, now_ms) else { continue };
            let token = lease.fence.map_or(0, Fence::get);
            if token <= max_token {
                plan.highest = plan.highest.max(lease.fence);
            }

            let is_token_old_in =
                |ms: u64| clock.is_none_or(|clock| token.saturating_add(min_age_ms) < clock + ms);
            let is_due_soon = lease.idleness(entry.liveness, now_ms + soon_ms) != Some(Idleness::Recent);
            plan.going += usize::from(is_due_soon && is_token_old_in(soon_ms));

            let is_covered = lease.fence <= self.forgotten && is_token_old_in(0);
            match idleness {
                Idleness::Due if is_covered && lease.places() > 0 => {
                    let name = LeaseName::from_stored(key.group).ok();
                    plan.semaphores.extend(name.zip(Snapshot::parse(Some(&entry)).ok()));
                }
                Idleness::Due if is_covered => plan.swaps.push(Swap::delete(key, condition_of(Some(&entry)))),
                Idleness::Undated => plan.swaps.extend(date(key, &entry, now_ms)),
                Idleness::Due | Idleness::Recent => {}
            }
        }
        plan
    }

    /// Raises the floor to at least `fence`. Also writes it to keep the turn, if half its ttl has passed.
    async fn raise_floor(&mut self, fence: Option<Fence>) -> Result<(), DriverError> {
        if fence <= self.floor.floor && self.written_at.elapsed() < self.ttl() / 2 {
            return Ok(());
        }
        loop {
            self.floor.floor = self.floor.floor.max(fence);
            if self.write_floor().await? || self.floor.floor >= fence {
                return Ok(());
            }
        }
    }

    /// Writes the floor, and returns `true`. If it has changed, takes the stored one, and returns `false`.
    async fn write_floor(&mut self) -> Result<bool, DriverError> {
        let write = Swap::put(Floor::key(), self.condition.clone(), self.floor.to_text(), Some(self.ttl()));
        self.written_at = Instant::now();
        let answer = self.shared.swap(write).await?;
        self.shared.last_floor.clear();
        match answer {
            Swapped::Done(version) | Swapped::Unconfirmed(version, _) => {
                self.condition = Condition::Unchanged { version, live: true };
                Ok(true)
            }
            Swapped::Conflict(entry) => {
                self.floor = self.shared.parse_floor(entry.as_ref())?;
                self.condition = condition_of(entry.as_ref());
                Ok(false)
            }
        }
    }

    /// Changes leases. The marks of a lease go first, because only the lease shows that they may go.
    async fn apply(&mut self, swaps: &[Swap]) -> Result<(), DriverError> {
        let mut marks = match self.marks.take() {
            Some(marks) => marks,
            None => {
                let started_at = Instant::now();
                let marks = self.list_marks().await?;
                self.costs.search += started_at.elapsed();
                marks
            }
        };
        let mut mark_removals = Vec::new();
        for swap in swaps.iter().filter(|swap| swap.write == Write::Delete) {
            mark_removals.extend(marks.remove(&swap.key.group).unwrap_or_default());
        }
        self.marks = Some(marks);

        let mut in_use = self.names_with_gates(&mark_removals).await;
        mark_removals.retain(|swap| !in_use.contains(&swap.key.group));
        in_use.extend(self.send(mark_removals).await);
        self.send(swaps.iter().filter(|swap| !in_use.contains(&swap.key.group)).cloned().collect()).await;
        Ok(())
    }

    /// Returns the leases of those marks whose gate is held, or cannot be read. They keep their marks.
    async fn names_with_gates(&self, marks: &[Swap]) -> Vec<Arc<str>> {
        if marks.is_empty() {
            return Vec::new();
        }
        let gate_key = |mark: &Swap| Key { collection: Collection::Gate, ..mark.key.clone() };
        let keys: Vec<_> = marks.iter().map(gate_key).collect();
        let gates = self.shared.driver.get(&keys).await;
        keys.into_iter()
            .zip(gates)
            .filter(|(_, gate)| !matches!(gate, Ok(None)))
            .map(|(key, _)| key.group)
            .collect()
    }

    /// Sends swaps, and returns the groups of those that were not applied.
    async fn send(&mut self, swaps: Vec<Swap>) -> Vec<Arc<str>> {
        let mut unchanged = Vec::new();
        if swaps.is_empty() {
            return unchanged;
        }
        let answers = self.shared.driver.compare_and_swap(&swaps).await;
        for (swap, answer) in swaps.into_iter().zip(answers) {
            match answer {
                Ok(Swapped::Done(_) | Swapped::Unconfirmed(..)) => continue,
                Ok(Swapped::Conflict(_)) => {}
                Err(error) => self.failure = Some(error),
            }
            unchanged.push(swap.key.group);
        }
        unchanged
    }

    /// Returns the removal of each mark that the floor covers, by lease.
    async fn list_marks(&mut self) -> Result<HashMap<Arc<str>, Vec<Swap>>, DriverError> {
        let mut removals: HashMap<_, Vec<_>> = HashMap::new();
        if self.shared.find(&has_marks_key()).await?.is_none() {
            return Ok(removals);
        }
        let marks = match paced(self.shared.driver.pages(Collection::FenceMark, "")).try_concat().await {
            // The marks stay then, which is safe.
            Err(error) if *error.kind() == StoreErrorKind::Denied => {
                self.failure = Some(error);
                Vec::new()
            }
            marks => marks?,
        };
        for (key, entry) in marks {
            let entry = match entry {
                Ok(entry) => entry,
                Err(error) if error.is_unreadable() || *error.kind() == StoreErrorKind::Denied => continue,
                // The request has failed. If the lease went now, no later sweep would remove this mark.
                Err(error) => return Err(error),
            };
            if self.shared.accepted_fence(Some(&entry), &key).is_ok_and(|fence| fence <= self.forgotten) {
                let group = key.group.clone();
                removals.entry(group).or_default().push(Swap::delete(key, condition_of(Some(&entry))));
            }
        }
        Ok(removals)
    }
}

impl Shared {
    /// Tells the sweeps that leases which ask to be forgotten have marks. Until then they list no marks, which
    /// on Redis takes a scan of all keys.
    pub(super) async fn announce_marks(&self) -> Result<(), DriverError> {
        if !self.has_announced_marks.load(Ordering::Relaxed) {
            let announcement = Swap::put(has_marks_key(), Condition::Absent, r#"{"v":1}"#, None);
            self.swap(announcement).await.map_err(|error| error.with_unknown(false))?;
            self.has_announced_marks.store(true, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Returns the key of the entry that [`Shared::announce_marks`] writes.
fn has_marks_key() -> Key {
    Key::new(Collection::FenceMark, OWN_GROUP, "forgotten-marks")
}

/// Returns the swap that records the present time as the end of a lease's use.
fn date(key: Key, entry: &Entry, now_ms: u64) -> Option<Swap> {
    let stored = Lease::from_text(&entry.value).ok()?;
    let mut lease = stored.settled(entry.liveness);
    lease.set_forget_after(stored.forget_after(), || now_ms);
    // The note that an expired term had inherited is lost.
    let write = Swap::put(key, condition_of(Some(entry)), lease.to_text(), None);
    Some(Swap { attachment: Attachment::Delete, ..write })
}

/// Returns the condition that an entry is still as it was read.
fn condition_of(entry: Option<&Entry>) -> Condition {
    entry.map_or(Condition::Absent, |entry| Condition::Unchanged {
        version: entry.version.clone(),
        live: entry.liveness.is_live(),
    })
}
