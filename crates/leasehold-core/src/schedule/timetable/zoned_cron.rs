//! Converts the matches of a cron expression from local time to UTC.
//!
//! Daylight saving time skips some local times and repeats others. A *fixed* time, such as `30 2 * * *`, is
//! still due exactly once on its day. An expression with a *wildcard* in its time, such as `*/15 * * * *`, is
//! due whenever the clock shows a match.

use super::TimetableError;
use croner::{Cron, JobType};
use jiff::{
    SignedDuration, Timestamp,
    civil::DateTime,
    tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase},
};

const SECOND: SignedDuration = SignedDuration::from_secs(1);

// Values for `croner`'s `inclusive` argument: whether a search may return its start time.
const INCLUSIVE: bool = true;
const EXCLUSIVE: bool = false;

/// A cron expression with its time zone.
///
/// `croner` is only given civil datetimes, which have no time zone. This type maps its results to timestamps,
/// by the same rule for all zones and in both directions. `croner`'s own search through a time zone misses
/// `30 23 * * SAT` in Nuuk, where the gap is the last hour of a Saturday.
pub(super) struct ZonedCron {
    cron: Cron,
    pub(super) zone: TimeZone,
}

impl ZonedCron {
    /// Pairs `cron` with the time zone `name`, taken from the system's database or else from the bundled one.
    /// Also returns the canonical spelling of the zone's name.
    pub(super) fn new(cron: Cron, name: &str) -> Result<(Self, String), TimetableError> {
        let zone = TimeZone::get(name).or_else(|_| TimeZoneDatabase::bundled().get(name));
        let zone = zone.map_err(|_| TimetableError::zone(name))?;
        // Besides the zones, a system has the files `localtime`, `posixrules`, `posix/…` and `right/…`. Only
        // the names of zones begin with a capital.
        let iana_name =
            zone.iana_name().filter(|name| name.starts_with(|first: char| first.is_ascii_uppercase()));
        let canonical_name = iana_name.ok_or_else(|| TimetableError::zone(name))?.to_owned();
        Ok((Self { cron, zone }, canonical_name))
    }

    /// Returns the first due time after `after`.
    pub(super) fn next(&self, after: Timestamp) -> Option<Timestamp> {
        match self.cron.determine_job_type() {
            JobType::FixedTime => self.next_fixed(after),
            JobType::IntervalWildcard => self.next_wildcard(after),
        }
    }

    /// Returns the last due time that is not later than `until`.
    pub(super) fn latest(&self, until: Timestamp) -> Option<Timestamp> {
        match self.cron.determine_job_type() {
            JobType::FixedTime => self.latest_fixed(until),
            JobType::IntervalWildcard => self.latest_wildcard(until),
        }
    }

    fn next_fixed(&self, after: Timestamp) -> Option<Timestamp> {
        let mut time = self.zone.to_datetime(after);
        loop {
            time = self.cron.find_next_occurrence(&time, EXCLUSIVE).ok()?;
            // In the second pass of a repeated hour, the remaining clock times were already due in the first
            // pass, so skip them.
            let due = self.resolve_fixed_time(time)?;
            if due > after {
                return Some(due);
            }
        }
    }

    fn latest_fixed(&self, until: Timestamp) -> Option<Timestamp> {
        // In the second pass of a repeated hour, the clock has already shown later times than the present
        // one. Those were due too, so search back from the latest time that it has shown.
        let local_time = self.zone.to_datetime(until);
        let latest_local_time = match self.last_transition(until) {
            Some(transition) => local_time.max(self.zone.to_datetime(transition - SECOND)),
            None => local_time,
        };
        self.resolve_fixed_time(self.cron.find_previous_occurrence(&latest_local_time, INCLUSIVE).ok()?)
    }

    /// Returns when a fixed time is due: the first time that the clock shows it, or the first instant after
    /// the gap if the clock skips it.
    fn resolve_fixed_time(&self, time: DateTime) -> Option<Timestamp> {
        let candidates = self.zone.to_ambiguous_timestamp(time);
        let is_skipped = matches!(candidates.offset(), AmbiguousOffset::Gap { .. });
        let first = candidates.earlier().ok()?;
        // For a skipped time, `first` lies before the gap, so the next transition is the gap itself.
        if is_skipped { self.next_transition(first) } else { Some(first) }
    }

    fn next_wildcard(&self, after: Timestamp) -> Option<Timestamp> {
        let mut from = after;
        let mut inclusive = EXCLUSIVE;
        loop {
            // Search with a constant offset. If the offset changes before the match, search again from there.
            let offset = self.zone.to_offset(from);
            let time = self.cron.find_next_occurrence(&offset.to_datetime(from), inclusive).ok()?;
            let due = offset.to_timestamp(time).ok()?;
            match self.next_transition(from) {
                Some(transition) if transition <= due => {
                    from = transition;
                    inclusive = INCLUSIVE;
                }
                _ => return Some(due),
            }
        }
    }

    fn latest_wildcard(&self, until: Timestamp) -> Option<Timestamp> {
        let mut from = until;
        loop {
            // Search with a constant offset. If the offset changed after the match, search again from just
            // before that transition.
            let offset = self.zone.to_offset(from);
            let time = self.cron.find_previous_occurrence(&offset.to_datetime(from), INCLUSIVE).ok()?;
            let due = offset.to_timestamp(time).ok()?;
            match self.last_transition(from) {
                Some(transition) if due < transition => from = transition - SECOND,
                _ => return Some(due),
            }
        }
    }

    /// Returns the first change of offset after this time.
    fn next_transition(&self, after: Timestamp) -> Option<Timestamp> {
        self.zone.following(after).next().map(|transition| transition.timestamp())
    }

    /// Returns the last change of offset that is not later than this whole second.
    fn last_transition(&self, until: Timestamp) -> Option<Timestamp> {
        // `preceding` excludes its argument, but a transition exactly at `until` must count.
        let after = until + SignedDuration::from_nanos(1);
        self.zone.preceding(after).next().map(|transition| transition.timestamp())
    }
}
