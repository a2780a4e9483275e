//! The first line of an object: the fencing token and the latest writes.
//!
//! Each write adds its random id to the line. A writer that got no confirmation reads the line again, and
//! learns from the ids whether its write was applied.

use bytes::Bytes;
use leasehold_core::{AttemptId, Fence, LeaseName, Mark, internal::format};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// An upper limit for the length of the line, in bytes.
pub(super) const MAX_LINE_BYTES: u64 = 2048;
/// How many writes are remembered. A writer finds its own write unless this many others followed before it
/// checks.
const MAX_WRITE_IDS: usize = 16;

/// The line of JSON that precedes an object's content.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Header {
    /// The lease whose tokens the object accepts.
    lease: LeaseName,
    /// The highest accepted fencing token.
    pub(super) fence: Fence,
    /// The ids of the latest writes, the newest first.
    writes: Vec<AttemptId>,
    /// The id of a write that has stored no content. It is no flag, because an object to which an earlier
    /// release has added content still has this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    mark_only: Option<AttemptId>,
    /// Fields that a newer release has written. They are preserved.
    #[serde(flatten)]
    unknown: Map<String, Value>,
}

/// The outcome of a write that was not confirmed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    /// The write was applied.
    Applied,
    /// Another writer replaced the compared version, so this write can no longer be made.
    Conflict,
    /// The compared version is still there. The write may be in progress.
    Pending,
    /// The ids no longer tell: too many writes have followed, or the object was deleted.
    Unknown,
}

impl Header {
    /// Creates the header of the write `id`, which replaces the version with the header `previous`.
    pub(super) fn new(mark: &Mark, fence: Fence, id: AttemptId, previous: Option<&Self>) -> Self {
        let earlier_ids = previous.map_or(&[][..], |previous| &previous.writes).iter().copied();
        let writes = std::iter::once(id).chain(earlier_ids).take(MAX_WRITE_IDS).collect();
        let unknown = previous.map(|previous| previous.unknown.clone()).unwrap_or_default();
        Self { lease: mark.lease.clone(), fence, writes, mark_only: None, unknown }
    }

    pub(super) fn set_mark_only(&mut self) {
        self.mark_only = self.writes.first().copied();
    }

    /// Returns whether the object has no content yet, not even an empty one.
    pub(super) fn is_mark_only(&self) -> bool {
        self.mark_only.is_some_and(|id| self.writes.first() == Some(&id))
    }

    /// Serializes the header, with its final newline.
    pub(super) fn line(&self) -> Bytes {
        let mut line = serde_json::to_vec(self).expect("names and numbers are JSON");
        line.push(b'\n');
        line.into()
    }

    /// Parses the header, and returns it with the content. The error says what is wrong.
    pub(super) fn parse(body: &Bytes, mark: &Mark) -> Result<(Self, Bytes), String> {
        format::check(body)?;
        let end = body.iter().take(MAX_LINE_BYTES as usize).position(|byte| *byte == b'\n');
        let header = end.and_then(|end| serde_json::from_slice::<Self>(&body[..end]).ok());
        let (Some(end), Some(header)) = (end, header) else {
            return Err(
                "the object does not begin with a fence token, so it was written by another program: \
                 copy it, delete it, and write it again through leasehold"
                    .to_owned(),
            );
        };

        if header.lease != mark.lease {
            return Err(format!(
                "it belongs to lease {}, and fence tokens of different leases cannot be compared",
                header.lease
            ));
        }
        Ok((header, body.slice(end + 1..)))
    }

    /// Returns the outcome of the write that sent this header. `current` is the header stored now, or `None`
    /// if the object does not exist.
    pub(super) fn outcome(&self, current: Option<&Self>) -> WriteOutcome {
        // `new` puts this write's id first, followed by that of the version which it replaces.
        let id = &self.writes[0];
        let previous_id = self.writes.get(1);
        let current_ids = current.map(|header| header.writes.as_slice()).unwrap_or_default();
        if current_ids.contains(id) {
            return WriteOutcome::Applied;
        }
        if current_ids.first() == previous_id {
            return WriteOutcome::Pending;
        }

        // The missing id proves a conflict only if the list reaches back to the version that was compared,
        // or to the creation of the object.
        let has_full_history = match previous_id {
            Some(previous_id) => current_ids.contains(previous_id),
            None => current_ids.len() < MAX_WRITE_IDS,
        };
        if has_full_history { WriteOutcome::Conflict } else { WriteOutcome::Unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_core::ResourceName;

    #[test]
    fn derives_outcome_from_write_ids() {
        let mark = Mark { resource: ResourceName::new("r").unwrap(), lease: LeaseName::new("l").unwrap() };
        let next_header =
            |previous: Option<&Header>| Header::new(&mark, Fence::FIRST, AttemptId::random(), previous);
        for previous in [None, Some(next_header(None))] {
            let (unconfirmed, other) = (next_header(previous.as_ref()), next_header(previous.as_ref()));
            assert_eq!(unconfirmed.outcome(previous.as_ref()), WriteOutcome::Pending);
            assert_eq!(unconfirmed.outcome(Some(&unconfirmed)), WriteOutcome::Applied);
            assert_eq!(unconfirmed.outcome(Some(&next_header(Some(&unconfirmed)))), WriteOutcome::Applied);
            assert_eq!(unconfirmed.outcome(Some(&other)), WriteOutcome::Conflict);
            let much_later = (0..MAX_WRITE_IDS).fold(other, |header, _| next_header(Some(&header)));
            assert_eq!(unconfirmed.outcome(Some(&much_later)), WriteOutcome::Unknown);
        }
        assert_eq!(
            next_header(Some(&next_header(None))).outcome(None),
            WriteOutcome::Unknown,
            "the object was deleted"
        );
    }

    #[test]
    fn the_longest_header_fits() {
        let mark = Mark {
            resource: ResourceName::new("r").unwrap(),
            lease: LeaseName::new("\"".repeat(200)).unwrap(),
        };
        let next_header =
            |previous: Option<&Header>| Header::new(&mark, Fence::MAX, AttemptId::random(), previous);
        let header = (0..MAX_WRITE_IDS).fold(next_header(None), |header, _| next_header(Some(&header)));
        assert!((header.line().len() as u64) < MAX_LINE_BYTES);
        assert!(Header::parse(&header.line(), &mark).is_ok());
    }
}
