//! Decides what becomes of rows. It has no clock and no I/O.
//!
//! # Rules
//! 1. Each change alters the position, because that is all that a consumer compares when it commits. So a pause is a
//!    prefix of the position, and stops a release that does not know it too.
//! 2. A move keeps the pause, and drops the stall, which belongs to the old position.
//! 3. The tag stays, because other replicas would take a new one for a commit. Only [`reassign`] changes it. That
//!    keeps the position, so a running consumer's next commit undoes it.
//! 4. Only a consumer can ask its source. Its tag says how that is rewound, and nothing is guessed without it.

use super::{
    error::AdminError,
    status::{Stall, leading_millis, millis_of, position_of},
};
use crate::feeds::feed::Tag;
use leasehold_core::internal::feed::{
    destination::{Key, OLDEST, PAUSED, RENAMED, Row, UNDECIDED},
    topic::Offset,
};

/// September 2001. An earlier time is a mistake, such as one in the wrong unit.
pub(super) const MIN_MILLIS: u64 = 1_000_000_000_000;

pub(super) fn pause(row: &Row) -> Row {
    Row { position: format!("{PAUSED}{}", row.unpaused_position()), ..row.clone() }
}

/// The obstacle may have been mended meanwhile. But by its stall, a row without an offset waits for an operator.
pub(super) fn resume(row: &Row) -> Row {
    let position = row.unpaused_position();
    if !row.is_paused() || position == UNDECIDED {
        return Row { position: position.to_owned(), ..row.clone() };
    }
    Row { batch_id: row.batch_id.clone(), ..Row::at(position) }
}

/// A row without a schema is taken by its next consumer anyway. A stall that the former schema has caused ends by itself.
pub(super) fn reassign(row: &Row, schema: &str) -> Row {
    let tag = Tag::of(row);
    if tag.schema.is_none() {
        return row.clone();
    }
    Row { batch_id: Tag { schema: Some(schema), ..tag }.encode(), ..row.clone() }
}

pub(super) fn move_to(row: &Row, position: &str) -> Row {
    if position == row.unpaused_position() {
        return row.clone();
    }
    let moved = Row { batch_id: row.batch_id.clone(), ..Row::at(position) };
    if row.is_paused() { pause(&moved) } else { moved }
}

pub(super) fn rewind_to_beginning(key: &Key, row: &Row) -> Result<Row, AdminError> {
    let beginning = Tag::of(row).beginning.ok_or_else(|| cannot_rewind(key, "its beginning", "beginning"))?;
    Ok(move_to(row, beginning))
}

/// A partition that has not reached the time stays, or it would pass over records.
pub(super) fn rewind_to_millis(key: &Key, row: &Row, millis: u64) -> Result<Row, AdminError> {
    if !Tag::of(row).is_timed {
        return Err(cannot_rewind(key, "a time", "has_timed_offsets"));
    }
    let is_before = row.unpaused_position() == OLDEST || millis_of(row).is_some_and(|own| own < millis);
    Ok(if is_before { row.clone() } else { move_to(row, &millis.to_string()) })
}

/// Refuses what cannot be an offset of a source with timed offsets. One that is ahead would stall the partition only until
/// its time has come, and would then pass over all records before it.
pub(super) fn rewind_after(key: &Key, row: &Row, offset: &str, now_millis: u64) -> Result<Row, AdminError> {
    if !Tag::of(row).is_timed {
        return Ok(move_to(row, offset));
    }
    // The ids of a stream may also be small numbers that its producer has chosen.
    let has_real_times = millis_of(row).is_some_and(|own| own >= MIN_MILLIS);
    let is_too_early = |millis| has_real_times && (1..MIN_MILLIS).contains(&millis);
    match leading_millis(offset) {
        Some(millis) if millis > now_millis => Err(AdminError::invalid(format!(
            "that offset is in the future, so all records of {} until then would be passed over; check it, and this \
             host's clock",
            key.source
        ))),
        Some(millis) if !is_too_early(millis) => Ok(move_to(row, offset)),
        _ => Err(AdminError::invalid(format!(
            "that is no offset of {}, whose offsets begin with a time in milliseconds; give one such as \
             1767225600000-0, or a time to `leasehold feed rewind --to`",
            key.source
        ))),
    }
}

/// Is [`rewind_to_millis`] for the shard of a topic.
pub(super) fn rewind_to_offset(row: &Row, offset: Offset) -> Row {
    let is_before = row.topic_offset().is_some_and(|own| own.number < offset.number);
    if is_before { row.clone() } else { move_to(row, &offset.to_string()) }
}

fn cannot_rewind(Key { consumer, source }: &Key, target: &str, method: &str) -> AdminError {
    AdminError::refused(format!(
        "the consumer {consumer} has not said how {source} is rewound to {target}; its source needs \
         `Source::{method}`, and a consumer of this release must have run there; or else start at the oldest record \
         that is left"
    ))
}

/// Returns the stall that a skip to this position passes.
pub(super) fn stall_before(row: &Row, skip_to: &str) -> Option<Stall> {
    Stall::of(row).filter(|stall| stall.skip_to.as_deref() == Some(skip_to))
}

/// Returns the rows of the old name and of the new one.
///
/// The old row stays, so that a worker with that name cannot start anew. The new one has not begun by itself, so it
/// counts as a former name for any third.
pub(super) fn rename(old: &Row, key: &Key, new: &Row) -> Result<[Row; 2], AdminError> {
    if position_of(new).is_some() {
        return Err(AdminError::refused(format!(
            "the consumer {} has an offset of its own in {}; choose another name",
            key.consumer, key.source
        )));
    }
    let tag = Tag { began: None, ..Tag::of(old) };
    Ok([Row::at(format!("{RENAMED}{}", key.consumer)), Row { batch_id: tag.encode(), ..old.clone() }])
}
