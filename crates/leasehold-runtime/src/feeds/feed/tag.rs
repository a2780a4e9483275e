//! The *tag* of an offset: what its row says about its owner, and about its source.
//!
//! All of it is in the column `batch_id`, as `BATCH began=MICROSECONDS beginning=OFFSET timed schema=NAME`, and each
//! part may be missing. So it needs no migration, which a consumer's role may not run. An earlier release takes the whole
//! text for the id of a batch, and replaces it with its next one.

use leasehold_core::internal::feed::destination::{Row, UNDECIDED};
use std::time::{SystemTime, UNIX_EPOCH};

const BEGAN: &str = " began=";
const BEGINNING: &str = " beginning=";
const TIMED: &str = " timed";
/// This part is the last, because a name can contain anything.
const SCHEMA: &str = " schema=";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tag<'a> {
    /// The id of the last batch, or empty.
    pub(crate) batch: &'a str,
    /// When the consumer chose its first position by itself, in microseconds since 1970.
    pub(crate) began: Option<u128>,
    /// The offset before the source's very first record.
    pub(crate) beginning: Option<&'a str>,
    /// Whether the source's offsets begin with a time, and a bare time is a position.
    pub(crate) is_timed: bool,
    /// The schema that the consumer's handler writes to.
    pub(crate) schema: Option<&'a str>,
}

impl<'a> Tag<'a> {
    pub(crate) fn of(row: &'a Row) -> Self {
        let (rest, schema) = split_off(row.batch_id.as_deref().unwrap_or_default(), SCHEMA);
        let (rest, timed) = split_off(rest, TIMED);
        let (rest, beginning) = split_off(rest, BEGINNING);
        let (batch, began) = split_off(rest, BEGAN);
        Self {
            batch,
            began: began.and_then(|micros| micros.parse().ok()),
            beginning,
            is_timed: timed.is_some(),
            schema,
        }
    }

    /// Returns the value of the column.
    pub(crate) fn encode(self) -> Option<String> {
        let began = self.began.map(|micros| format!("{BEGAN}{micros}")).unwrap_or_default();
        let schema = self.schema.map(|name| format!("{SCHEMA}{name}")).unwrap_or_default();
        let beginning = self.beginning.map(|offset| format!("{BEGINNING}{offset}")).unwrap_or_default();
        let timed = if self.is_timed { TIMED } else { "" };
        let text = format!("{}{began}{beginning}{timed}{schema}", self.batch);
        if text.is_empty() { None } else { Some(text) }
    }
}

/// Returns whether another consumer's row may be that of a former name, for a replica that started at this time.
///
/// A rename needs a deploy. So it cannot be one if the other consumer has begun while this replica was running.
/// One that has committed nothing counts too, because a rollback would go on from its offset.
pub(super) fn may_be_of_former_name(row: &Row, replica_started_at: SystemTime) -> bool {
    let is_new = Tag::of(row).began.is_some_and(|began| began >= micros(replica_started_at));
    row.unpaused_position() != UNDECIDED && row.new_name().is_none() && !is_new
}

pub(super) fn micros(time: SystemTime) -> u128 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_micros()
}

fn split_off<'a>(text: &'a str, label: &str) -> (&'a str, Option<&'a str>) {
    text.split_once(label).map_or((text, None), |(rest, value)| (rest, Some(value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    fn row(position: &str, batch_id: Option<&str>) -> Row {
        Row { batch_id: batch_id.map(str::to_owned), ..Row::at(position) }
    }

    #[test]
    fn each_part_may_be_missing() {
        let odd_name = "a began=1 schema=b";
        for (text, tag) in [
            (None, Tag::default()),
            (Some("f0-1"), Tag { batch: "f0-1", ..Tag::default() }),
            (Some(" began=7"), Tag { began: Some(7), ..Tag::default() }),
            (
                Some("f0-1 began=7 schema=app"),
                Tag { batch: "f0-1", began: Some(7), schema: Some("app"), ..Tag::default() },
            ),
            (Some(" beginning=0 timed"), Tag { beginning: Some("0"), is_timed: true, ..Tag::default() }),
            (Some(" schema=a began=1 schema=b"), Tag { schema: Some(odd_name), ..Tag::default() }),
        ] {
            assert_eq!(Tag::of(&row("5", text)), tag);
            assert_eq!(tag.encode().as_deref(), text);
        }
    }

    #[test]
    fn only_a_row_that_is_known_to_be_new_is_no_former_name() {
        let started_at = UNIX_EPOCH + Duration::from_micros(7);
        for (position, batch_id, may_be) in [
            ("5", None, true),
            ("5", Some("f0-1"), true),
            ("5", Some("f0-1 began=6"), true),
            ("5", Some("f0-1 began=7"), false),
            ("", Some(" began=6"), true),
            (UNDECIDED, None, false),
            ("~paused 5", None, true),
            ("~paused ?", None, false),
            ("~renamed billing", None, false),
        ] {
            assert_eq!(may_be_of_former_name(&row(position, batch_id), started_at), may_be, "{batch_id:?}");
        }
    }
}
