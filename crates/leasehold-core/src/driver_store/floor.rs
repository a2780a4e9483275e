//! Keeps fencing tokens rising although leases are forgotten.
//!
//! One entry of the store has the *floor*, which the first token of every new entry must exceed. A sweep
//! forgets only leases whose tokens the floor has covered for [`NOTICE`]. The entry's own ttl measures that
//! time, so no clocks are compared. Where tokens follow the store's clock, that clock serves as the floor,
//! and a sweep spares the tokens of the last `NOTICE`.
//!
//! So a token is high enough if its entry was created within `NOTICE` of reading the floor. A request that
//! took longer may create the entry after the name was used and forgotten. Such a token is never handed out,
//! and the next term takes its token from the floor again.
//!
//! A process reuses the floor for [`REUSE`], together with the time at which it was read. To that rule, a
//! request with a reused floor is only a slower request.

use super::{Shared, cache::Snapshot};
use crate::{
    BootClock, Clock, Fence, LeaseName, Moment, StoreErrorKind, Verb,
    driver::{Collection, DriverError, Entry, Found, Key, Listed, OWN_GROUP, Selection},
    forget,
    format::Format,
    lease::Next,
    sync::lock,
};
use serde::{Deserialize, Serialize};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::Instant;

/// How long the floor covers a token before its lease may be forgotten.
pub(super) const NOTICE: Duration = Duration::from_secs(forget::MIN_TIME.as_secs() / 2);
/// How long a floor is relied on after it was read. The rest of [`NOTICE`] allows for the rates of clocks.
const TRUST: Duration = Duration::from_secs(12);
/// How long a floor, or the finding that the store has none, is reused. It saves a read for each new name.
const REUSE: Duration = Duration::from_secs(3);

/// The value of the floor's entry.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Floor {
    #[serde(rename = "v")]
    format: Format,
    /// New entries get tokens above this one.
    pub(super) floor: Option<Fence>,
    /// No lease with a higher token has been forgotten. It is `floor` as of the start of the latest sweep.
    pub(super) forgotten: Option<Fence>,
    /// How many sweeps have begun since one was complete.
    #[serde(default)]
    pub(super) unfinished: u32,
    /// The shortest time between sweeps, in seconds, if they waste much time.
    #[serde(default)]
    pub(super) pause_s: u64,
}

impl Floor {
    /// Returns the key of the entry. It is among the marks, which every driver keeps for ever.
    pub(super) fn key() -> Key {
        Key::new(Collection::FenceMark, OWN_GROUP, "forgotten-names")
    }

    pub(super) const fn pause(&self) -> Duration {
        Duration::from_secs(self.pause_s)
    }

    pub(super) fn to_text(&self) -> String {
        self.format.write(self)
    }
}

/// When a read of the floor or of a mark began.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReadTime {
    /// This clock runs while the machine sleeps.
    boot: Moment,
    /// This clock follows simulated time.
    runtime: Instant,
}

impl ReadTime {
    pub(super) fn now() -> Self {
        Self { boot: BootClock.now(), runtime: Instant::now() }
    }

    fn elapsed(self) -> Duration {
        BootClock.now().since(self.boot).max(self.runtime.elapsed())
    }

    /// Returns whether too little time has passed for a name to be used and forgotten.
    pub(super) fn is_recent(self) -> bool {
        self.elapsed() < TRUST
    }
}

/// The floor as a read has found it.
#[derive(Debug, Clone, Copy)]
struct Reading {
    floor: Option<Fence>,
    read_time: ReadTime,
    /// Whether the read was denied. That counts as no floor, except for a request that asks for forgetting.
    is_denied: bool,
}

/// The last [`Reading`] of this process.
#[derive(Debug, Default)]
pub(super) struct LastFloor(Mutex<Option<Reading>>);

impl LastFloor {
    /// Returns the reading, if the present request may reuse it.
    fn recent(&self) -> Option<Reading> {
        let reading = (*lock(&self.0))?;
        let must_fail = reading.is_denied && forget::time().is_some();
        (reading.read_time.elapsed() < REUSE && !must_fail).then_some(reading)
    }

    pub(super) fn clear(&self) {
        *lock(&self.0) = None;
    }
}

impl Shared {
    pub(super) fn parse_floor(&self, entry: Option<&Entry>) -> Result<Floor, DriverError> {
        let Some(entry) = entry else { return Ok(Floor::default()) };
        let (floor, format) = Format::read::<Floor>(&entry.value)
            .map_err(|problem| DriverError::corrupt(self.driver.name(&Floor::key()), problem))?;
        Ok(Floor { format, ..floor })
    }

    /// Reads the floor, unless that was done a moment ago.
    async fn recent_floor(&self) -> Result<Reading, DriverError> {
        if let Some(reading) = self.last_floor.recent() {
            return Ok(reading);
        }
        let read_time = ReadTime::now();
        Ok(self.on_floor_read(self.find(&Floor::key()).await, read_time)?.0)
    }

    /// Like [`recent_floor`](Self::recent_floor), and lists the marks of a lease in the same request.
    async fn recent_floor_and_marks(&self, name: &LeaseName) -> Result<(Reading, Listed), DriverError> {
        let group = Selection::Group(name.as_str());
        let no_effect = |error: DriverError| error.with_unknown(false);
        if let Some(reading) = self.last_floor.recent() {
            let marks = self.driver.list(Collection::FenceMark, group).await.map_err(no_effect)?;
            return Ok((reading, marks));
        }
        let read_time = ReadTime::now();
        let (marks, found) = self.driver.list_and_get(Collection::FenceMark, group, &Floor::key()).await;
        let marks = marks.map_err(no_effect)?;
        Ok((self.on_floor_read(found, read_time)?.0, marks))
    }

    /// Parses the answer to a read of the floor, and remembers it.
    fn on_floor_read(&self, found: Found, read_time: ReadTime) -> Result<(Reading, Floor), DriverError> {
        let is_denied = found.as_ref().is_err_and(|error| *error.kind() == StoreErrorKind::Denied);
        // Credentials that are limited to single leases cannot read the floor, and must keep working.
        let found = if is_denied && forget::time().is_none() { Ok(None) } else { found };
        let stored = self.parse_floor(found.map_err(|error| error.with_unknown(false))?.as_ref())?;
        let reading = Reading { floor: stored.floor, read_time, is_denied };
        *lock(&self.last_floor.0) = Some(reading);
        Ok((reading, stored))
    }

    /// Returns whether a lease with this token may have been forgotten.
    pub(super) async fn may_be_forgotten(&self, fence: Fence) -> Result<bool, DriverError> {
        // A token that the floor did not cover a moment ago is safe. Any other may have been forgotten since.
        if self.last_floor.recent().is_some_and(|reading| reading.floor < Some(fence)) {
            return Ok(false);
        }
        let read_time = ReadTime::now();
        let (_, stored) = self.on_floor_read(Box::pin(self.find(&Floor::key())).await, read_time)?;
        Ok(Some(fence) <= stored.forgotten)
    }

    /// Before a lease without an entry, or with a young one, is acquired, tells `snapshot` which tokens the
    /// name may have had before. Returns when the floor was read, if it was.
    pub(super) async fn recover_counter(
        &self,
        name: &LeaseName,
        verb: Verb,
        snapshot: &mut Snapshot,
    ) -> Result<Option<ReadTime>, DriverError> {
        if verb != Verb::Acquire || snapshot.liveness.is_live() || !snapshot.lease.is_young() {
            return Ok(None);
        }
        if let Some(floor) = self.clock_floor() {
            // The floor of the request is older than the snapshot.
            Arc::make_mut(&mut snapshot.lease).set_floor(Some(floor));
            return Ok(None);
        }
        Box::pin(self.recover_counted(name, snapshot)).await.map(Some)
    }

    /// Does the work of [`recover_counter`](Self::recover_counter) for a store without a clock of its own.
    async fn recover_counted(
        &self,
        name: &LeaseName,
        snapshot: &mut Snapshot,
    ) -> Result<ReadTime, DriverError> {
        let (reading, marks) = if snapshot.version.is_some() {
            (self.recent_floor().await?, Listed::new())
        } else {
            // The entry may have been deleted by hand, so only the marks show how high the counter was.
            self.recent_floor_and_marks(name).await?
        };

        let lease = Arc::make_mut(&mut snapshot.lease);
        lease.fence = lease.fence.max(self.highest_mark(&marks));
        lease.set_floor(reading.floor);
        Ok(reading.read_time)
    }

    /// Before a request is granted the token of a first term that it has not begun itself, checks that token.
    /// Such a request repeats an attempt, or joins sharers.
    pub(super) async fn check_inherited_token(
        &self,
        verb: Verb,
        before: &Snapshot,
        next: &Next,
    ) -> Result<(), DriverError> {
        let is_inherited =
            verb == Verb::Acquire && before.lease.is_unproven() && next.lease.fence == before.lease.fence;
        if !is_inherited {
            return Ok(());
        }
        // The entry is at least as old as the part of its ttl that has passed.
        let ttl = before.lease.shared_ttl().or(next.ttl).unwrap_or_default();
        self.check_first_token(next.lease.fence, ttl.saturating_sub(before.liveness.left())).await
    }

    /// After a write, checks the token of an entry that it has created. `read_time` is the answer of
    /// [`recover_counter`](Self::recover_counter).
    pub(super) async fn check_created_token(
        &self,
        before: &Snapshot,
        fence: Option<Fence>,
        read_time: Option<ReadTime>,
    ) -> Result<(), DriverError> {
        if before.version.is_some() || read_time.is_some_and(ReadTime::is_recent) {
            return Ok(());
        }
        // The claim exists, so the caller must undo it or repeat the request.
        self.check_first_token(fence, Duration::ZERO).await.map_err(|error| error.with_unknown(true))
    }

    /// Fails if the first token of an entry, which was created at least `age` ago, may not be above all that
    /// the name has had. The term then ends by its expiry, or when its attempt is undone.
    async fn check_first_token(&self, fence: Option<Fence>, age: Duration) -> Result<(), DriverError> {
        let Some(fence) = fence else { return Ok(()) };
        let is_timely = self.clock_floor().is_some_and(|now| {
            Duration::from_millis(now.get().saturating_sub(fence.get())).saturating_sub(age) < TRUST
        });
        if is_timely || !self.may_be_forgotten(fence).await? {
            return Ok(());
        }
        let cause = "the lease was created so late that its name may have been used and forgotten meanwhile";
        Err(DriverError::refused(StoreErrorKind::TimedOut(TRUST)).because(cause))
    }
}
