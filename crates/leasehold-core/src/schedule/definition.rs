//! The definition of a schedule: when it is due, and which slots run. A *slot* is one time at which the
//! schedule is due.

use super::Timetable;
use serde::{Deserialize, Serialize};
use std::{fmt, time::Duration};

/// The definition that all replicas of a schedule share. It is stored in the [ledger](super::Ledger), so that
/// replicas of different versions notice each other's definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The version number of this definition. If replicas disagree, the highest revision wins. If the
    /// revisions are equal, the definition that was deployed last wins.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub revision: u32,
    /// When the schedule is due.
    pub timetable: Timetable,
    /// The execution guarantee for each slot.
    pub promise: Promise,
    /// What happens to slots that no replica could run when they were due.
    #[serde(default)]
    pub missed: Missed,
    /// What happens to slots that fall due during a run.
    #[serde(default)]
    pub overlap: Overlap,
    /// Pauses the schedule after this many failed slots in a row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_after: Option<u32>,
}

const fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// The execution guarantee for each slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Promise {
    /// Once or not at all: the slot counts as handled before it runs, so a crash skips it.
    AtMostOnce,
    /// One or more times: the slot counts as handled only after it has run, so a crash or a failure repeats
    /// it.
    AtLeastOnce {
        /// The maximum number of attempts.
        attempts: u32,
    },
    /// Like [`AtLeastOnce`](Self::AtLeastOnce), but the effect happens once: the job records the slot in the
    /// same transaction as its effect. Effects outside that transaction may be repeated.
    ExactlyOnce {
        /// The maximum number of attempts.
        attempts: u32,
    },
}

impl Promise {
    /// Returns the maximum number of attempts for a slot.
    #[must_use]
    pub const fn attempts(self) -> u32 {
        match self {
            Self::AtMostOnce => 1,
            Self::AtLeastOnce { attempts } | Self::ExactlyOnce { attempts } => attempts,
        }
    }

    /// Returns the promise's name, such as `at-most-once`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AtMostOnce => "at-most-once",
            Self::AtLeastOnce { .. } => "at-least-once",
            Self::ExactlyOnce { .. } => "exactly-once",
        }
    }
}

/// What happens to slots that no replica could run when they were due: all were down, or there was a change
/// of leader or a deploy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Missed {
    /// Missed slots are skipped. The latest slot still runs if it is at most [a minute](LATE) late.
    Skip,
    /// The latest slot runs, however late. The earlier ones are skipped.
    #[default]
    RunLatest,
    /// Missed slots run one after the other, the oldest first.
    CatchUp {
        /// The maximum number of slots. If there are more, the oldest are skipped.
        max: u32,
        /// The maximum age of a slot when its turn comes, stored in whole seconds. Older slots are skipped,
        /// except that the latest always runs if it is at most [a minute](LATE) late.
        #[serde(with = "seconds")]
        window: Duration,
    },
}

/// How late a slot may begin without counting as missed. This allows for a change of leader.
pub const LATE: Duration = Duration::from_secs(60);

/// What happens to slots that fall due while another slot of the same schedule is being run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Overlap {
    /// The slots are skipped.
    #[default]
    Skip,
    /// The slots run afterwards, the oldest first. If there are more than [a hundred](QUEUED), the oldest are
    /// skipped.
    Queue,
    /// The slots run at the same time, up to [sixteen](LANES) at once. The others wait.
    Allow,
}

/// How many slots can wait for a run to end with [`Overlap::Queue`].
pub const QUEUED: usize = 100;
/// How many runs can be in progress at once with [`Overlap::Allow`].
pub const LANES: u8 = 16;

impl Overlap {
    /// Returns how many runs may be in progress at once.
    #[must_use]
    pub const fn lanes(self) -> u8 {
        match self {
            Self::Skip | Self::Queue => 1,
            Self::Allow => LANES,
        }
    }
}

/// Writes the timetable, the promise, and the revision unless it is zero. `{:#}` adds the other settings.
impl fmt::Display for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", self.timetable, self.promise.as_str())?;
        if f.alternate() {
            let Self { missed, overlap, pause_after, .. } = self;
            write!(f, ", attempts {}, missed {missed:?}, overlap {overlap:?}", self.promise.attempts())?;
            if let Some(failures) = pause_after {
                write!(f, ", pause after {failures}")?;
            }
        }
        if self.revision > 0 {
            write!(f, ", revision {}", self.revision)?;
        }
        Ok(())
    }
}

/// Serializes a duration in whole seconds.
mod seconds {
    use super::{Deserialize, Duration};
    use serde::{Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(duration.as_secs())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        u64::deserialize(deserializer).map(Duration::from_secs)
    }
}
