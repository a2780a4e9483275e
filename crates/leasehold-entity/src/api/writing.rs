//! Builds the JSON that is stored for a state or a checkpoint.
//!
//! It checks that the program reads its new JSON without losing fields, and carries over the *blanks* of the
//! previous row: the fields that are unknown to this program, and are empty, zero or `false`.

use super::{
    dropped::Blank,
    kept::{CarriedOver, Rewrite, carry_over},
    mismatch::{Comparison, Mismatches},
};
use crate::MAX_JSON_BYTES;
use bytes::Bytes;
use leasehold_runtime::extension::json;
use serde::{Serialize, de::DeserializeOwned};

/// The row that a write replaces.
#[derive(Default)]
pub(super) struct PreviousRow {
    /// The JSON in the database.
    pub(super) stored: Bytes,
    /// What the program writes for `stored`.
    pub(super) written: Bytes,
    pub(super) blanks: Vec<Blank>,
}

/// The JSON that is to be stored, and what the next write needs to know about it.
pub(super) struct NewRow {
    pub(super) json: Bytes,
    /// Whether the value that was read again is written as exactly `json`.
    pub(super) is_exact: bool,
    /// Whether `json` may have blanks, which the next write must find and carry over again.
    pub(super) has_blanks: bool,
}

/// Builds the row that replaces `previous`. `json` is the newly serialized data, `value` is the result of
/// deserializing it again, and `what` names it in the log. `compare` takes a JSON text, the value parsed from
/// it, and that value's own serialization. Fails if the program is strict, and would refuse the row.
pub(super) fn new_row<T: Serialize + DeserializeOwned>(
    what: &'static str,
    json: Bytes,
    value: &T,
    previous: &PreviousRow,
    mismatches: &Mismatches,
    compare: impl Fn(&[u8], &T, &[u8]) -> Comparison,
) -> Result<NewRow, String> {
    let mut written = Vec::with_capacity(json.len());
    let is_serialized = serde_json::to_writer(&mut written, value).is_ok();
    let is_exact = is_serialized && written == json;
    // A hash map is written in a different order each time. To save such states the expensive comparison, it
    // is skipped if both texts consist of the same bytes.
    let may_differ = is_serialized && !is_exact && byte_histogram(&json) != byte_histogram(&written);
    let self_check = if may_differ { compare(&json, value, &written) } else { Comparison::default() };
    mismatches.admit_new_value(&self_check.findings)?;
    if previous.blanks.is_empty() {
        return Ok(NewRow { json, is_exact, has_blanks: !self_check.blanks.is_empty() });
    }

    // A row with added blanks is acceptable if it is within the size limit, causes no new findings, and the
    // program ignores each added field.
    let is_acceptable = |row: &[u8], added_blanks: usize| {
        let Ok(parsed) = json::parse::<T>(row) else { return false };
        let Ok(rewritten) = serde_json::to_vec(&parsed) else { return false };
        let comparison = compare(row, &parsed, &rewritten);
        row.len() <= MAX_JSON_BYTES
            && comparison.findings.len() <= self_check.findings.len()
            && comparison.blanks.len() >= self_check.blanks.len() + added_blanks
    };
    let rewrite = Rewrite { stored: &previous.stored, before: &previous.written, after: &json };
    let CarriedOver { json: merged, lost } = carry_over(rewrite, &previous.blanks, &is_acceptable);
    mismatches.log_lost(what, lost);
    Ok(NewRow { json: merged.into_boxed_slice().into(), is_exact: false, has_blanks: true })
}

/// Counts how often each byte occurs. Two JSON texts that differ only in their order have equal counts.
fn byte_histogram(json: &[u8]) -> [usize; 256] {
    let mut counts = [0; 256];
    for byte in json {
        counts[usize::from(*byte)] += 1;
    }
    counts
}
