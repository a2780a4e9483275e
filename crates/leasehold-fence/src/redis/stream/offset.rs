//! The offsets of a stream, and the decision whether the stream continues at one.
//!
//! If the offset's own entry is still there, nothing after it was trimmed. If it is gone, the number of removed
//! entries must be that of the entries up to it. Redis records an `XDEL`, but no trim.

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

/// A time in seconds, or one that lacks a digit, is below this.
const MIN_MILLIS: u64 = 1_000_000_000_000;

/// The id of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id {
    millis: u64,
    sequence: u64,
}

/// What `XINFO STREAM` says.
pub(super) struct Summary {
    /// How many entries were ever added.
    pub(super) added: u64,
    pub(super) length: u64,
    /// The oldest entry, if there is one.
    pub(super) first: Id,
    /// The highest id that `XDEL` has removed, or [`Id::ZERO`].
    pub(super) last_deleted: Id,
    /// The highest id that was ever added.
    pub(super) last: Id,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Offset {
    pub(super) id: Id,
    count: Count,
}

/// How many entries were added up to an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Count {
    /// An operator has chosen a time, and the id is the last before it. No entry from then on may be missing.
    BeforeTime,
    /// An operator has chosen the id, so whatever follows it is right.
    Unchecked,
    /// The offset follows such a choice, and the consumer has not reached the end since.
    Unknown,
    Known(u64),
}

impl Id {
    pub(super) const ZERO: Self = Self { millis: 0, sequence: 0 };

    /// As in Redis, the sequence may be left out.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (millis, sequence) = text.split_once('-').unwrap_or((text, "0"));
        Some(Self { millis: millis.parse().ok()?, sequence: sequence.parse().ok()? })
    }

    /// Returns the highest id before this millisecond. No entry has the id `0-0`.
    fn before(millis: u64) -> Self {
        millis.checked_sub(1).map_or(Self::ZERO, |millis| Self { millis, sequence: u64::MAX })
    }

    pub(super) fn time(self) -> Option<SystemTime> {
        UNIX_EPOCH.checked_add(Duration::from_millis(self.millis))
    }
}

impl Summary {
    const fn removed(&self) -> u64 {
        self.added.saturating_sub(self.length)
    }
}

impl Offset {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if let Ok(millis) = text.parse() {
            return Some(Self { id: Id::before(millis), count: Count::BeforeTime });
        }
        let Some((id, count)) = text.split_once('#') else {
            return Some(Self { id: Id::parse(text)?, count: Count::Unchecked });
        };
        let count = if count == "?" { Count::Unknown } else { Count::Known(count.parse().ok()?) };
        Some(Self { id: Id::parse(id)?, count })
    }

    /// Returns why an operator's offset is probably a mistake, such as a time in another unit. It would skip all
    /// entries, or repeat all.
    pub(super) fn find_mistake(self, stream: Option<&Summary>, has_own_entry: bool) -> Option<&'static str> {
        if !matches!(self.count, Count::BeforeTime | Count::Unchecked) || has_own_entry {
            return None;
        }
        let last = stream.map_or(Id::ZERO, |stream| stream.last);
        // Clocks that differ need no allowance, because this stall ends when the time has come.
        if self.id > last && self.id.time().is_none_or(|time| time.elapsed().is_err()) {
            return Some("is in the future");
        }
        if (1..MIN_MILLIS).contains(&self.id.millis) && last.millis >= MIN_MILLIS {
            return Some("is before the year 2002");
        }
        None
    }

    pub(super) fn end_of(stream: Option<&Summary>) -> Self {
        let (id, added) = stream.map_or((Id::ZERO, 0), |stream| (stream.last, stream.added));
        Self { id, count: Count::Known(added) }
    }

    /// Returns what should replace a bare id that no entry follows, so that a later trim is noticed.
    ///
    /// An id beyond the end stays. The server may only lag, and the entries up to that id must not come again.
    pub(super) fn checked_form(self, stream: Option<&Summary>) -> Option<Self> {
        match stream {
            _ if self.count != Count::Unchecked => None,
            None => Some(Self { count: Count::Known(0), ..self }),
            Some(summary) => (self.id <= summary.last).then(|| Self::end_of(stream)),
        }
    }

    /// Checks that the stream continues here, and returns this offset with what is now known of its count. The
    /// error is the part of a sentence between the stream and the offset.
    pub(super) fn check(self, stream: Option<&Summary>, has_own_entry: bool) -> Result<Self, &'static str> {
        let Some(stream) = stream else {
            let is_expected = matches!(self.count, Count::BeforeTime | Count::Unchecked | Count::Known(0));
            return if is_expected { Ok(self) } else { Err("is gone, and with it the offset") };
        };
        if has_own_entry || self.id == stream.last {
            return Ok(self);
        }

        let is_all_later = stream.length == 0 || stream.first > self.id;
        // Redis does not say what it has trimmed, so only an older entry shows that nothing is missing.
        if self.count == Count::BeforeTime && is_all_later && stream.last > self.id && stream.removed() > 0 {
            return Err("was trimmed, and may have lost entries since the time");
        }
        if matches!(self.count, Count::BeforeTime | Count::Unchecked) {
            let is_count_known = is_all_later && stream.last_deleted == Id::ZERO;
            return Ok(if is_count_known {
                Self { count: Count::Known(stream.removed()), ..self }
            } else {
                self
            });
        }
        if self.id > stream.last || !is_all_later && stream.last_deleted < self.id {
            return Err("has lost its end, as in a failover, or is another stream than that of the offset");
        }
        if is_all_later && self.count != Count::Known(stream.removed()) {
            return Err("was trimmed or reset beyond the offset");
        }
        Ok(self)
    }

    /// Returns whether an operator has chosen this id, and entries after it may have been trimmed.
    pub(super) fn accepts_trim(self, stream: &Summary) -> bool {
        let is_all_later = stream.length == 0 || stream.first > self.id;
        self.count == Count::Unchecked && is_all_later && stream.last > self.id && stream.removed() > 0
    }

    /// Returns how many entries after this offset were removed, if that is known.
    pub(super) const fn lost(self, stream: &Summary) -> Option<u64> {
        match self.count {
            Count::Known(count) => stream.removed().checked_sub(count),
            Count::BeforeTime | Count::Unchecked | Count::Unknown => None,
        }
    }

    /// Returns the offset of the entry that follows this one.
    pub(super) fn next(self, id: Id, stream: &Summary) -> Self {
        let count = match self.count {
            // This also corrects a count that has missed deleted entries.
            _ if id == stream.last => Count::Known(stream.added),
            Count::Known(count) => Count::Known(count.saturating_add(1)),
            Count::BeforeTime | Count::Unchecked | Count::Unknown => Count::Unknown,
        };
        Self { id, count }
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.millis, self.sequence)
    }
}

impl fmt::Display for Offset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.count {
            Count::BeforeTime | Count::Unchecked => write!(f, "{}", self.id),
            Count::Unknown => write!(f, "{}#?", self.id),
            Count::Known(count) => write!(f, "{}#{count}", self.id),
        }
    }
}
