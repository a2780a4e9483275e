//! Reads a row that has become unreadable because of fields which an older program has [kept](super::kept).
//!
//! A program that rewrites a row *keeps* the unknown fields that are empty, zero or `false`. It cannot know
//! whether they still fit the type of a newer program: it may have written a field's alias beside it, or
//! changed the enclosing variant. It therefore prefixes each kept field with [`MARK`]. If the newer program
//! cannot read the row, it removes all marked fields, and restores as many as it can. The rest are *refused*.

use super::{
    dropped::{Blank, is_blank, shown_name},
    kept::{MARK, marked_field},
    raw::{MAX_NESTING, elements, fields, offset, root},
};
use bytes::Bytes;
use std::{collections::VecDeque, ops::Range};

/// The maximum number of attempts to restore kept fields, since each one parses the whole row. Fields that
/// have not been restored by then count as refused.
const MAX_ATTEMPTS: usize = 64;

/// A stored value as the program has read it.
pub(super) struct ParsedRow<T> {
    pub(super) value: T,
    /// The row without the refused fields.
    pub(super) json: Bytes,
    /// The refused fields. The path of each is only its name.
    pub(super) refused: Vec<Blank>,
}

/// A blank field that has the [`MARK`], and its location.
struct KeptField {
    blank: Blank,
    /// The bytes of the field in the row, from the mark to the end of the value.
    span: Range<usize>,
}

/// Reads a row with all kept fields that `read` accepts. If leaving fields out does not help, returns the
/// error from reading the whole row.
pub(super) fn read_row<T, E>(
    stored: &Bytes,
    read: impl Fn(&[u8]) -> Result<T, E>,
) -> Result<ParsedRow<T>, E> {
    match read(stored) {
        Ok(value) => Ok(ParsedRow { value, json: stored.clone(), refused: Vec::new() }),
        Err(why) => root(stored).and_then(|row| read_without_refused(row, read)).ok_or(why),
    }
}

/// Reads `row` without its refused fields. Returns `None` if kept fields are not what makes it unreadable.
fn read_without_refused<T, E>(row: &str, read: impl Fn(&[u8]) -> Result<T, E>) -> Option<ParsedRow<T>> {
    // Remember the last accepted value. It belongs to the JSON that `find_refused` returns.
    let mut value = None;
    let mut accepts = |json: &[u8]| {
        let Ok(parsed) = read(json) else { return false };
        value = Some(parsed);
        true
    };
    let (json, refused) = find_refused(row, &mut accepts)?;
    Some(ParsedRow { value: value?, json, refused })
}

/// Returns the last version of `row` for which `accepts` returned `true`, and the fields that it lacks.
/// Returns `None` if the row has no kept fields, or is not accepted even without them.
///
/// This function is not generic, so that it is compiled only once.
fn find_refused(row: &str, accepts: &mut dyn FnMut(&[u8]) -> bool) -> Option<(Bytes, Vec<Blank>)> {
    let kept_fields = find_kept_fields(row);
    if kept_fields.is_empty() {
        return None;
    }
    let mut is_refused = vec![true; kept_fields.len()];
    let mut json = without_fields(row, &kept_fields, &is_refused);
    if !accepts(json.as_bytes()) {
        return None;
    }

    // Fields with the same name are usually all accepted or all refused, so restore them as a set, and bisect
    // the set if that fails.
    let mut by_name: Vec<_> = (0..kept_fields.len()).collect();
    by_name.sort_by_key(|index| &kept_fields[*index].blank.name);
    let mut sets: VecDeque<_> =
        by_name.chunk_by(|a, b| kept_fields[*a].blank.name == kept_fields[*b].blank.name).collect();
    for _ in 0..MAX_ATTEMPTS {
        let Some(set) = sets.pop_front() else { break };
        let mut is_left_out = is_refused.clone();
        for index in set {
            is_left_out[*index] = false;
        }
        let attempt = without_fields(row, &kept_fields, &is_left_out);
        if accepts(attempt.as_bytes()) {
            json = attempt;
            is_refused = is_left_out;
        } else if set.len() > 1 {
            sets.extend(set.chunks(set.len().div_ceil(2)));
        }
    }
    let refused = kept_fields.into_iter().zip(is_refused).filter(|(_, is_refused)| *is_refused);
    Some((json.into(), refused.map(|(field, _)| field.blank).collect()))
}

/// Finds the blank fields that have the mark, in their order in the row.
fn find_kept_fields(row: &str) -> Vec<KeptField> {
    let mut kept_fields = Vec::new();
    // Walk the JSON level by level, and skip the subtrees that contain no mark.
    let mut level = vec![row];
    for _ in 0..MAX_NESTING {
        for parent in std::mem::take(&mut level).into_iter().filter(|part| part.contains(MARK)) {
            level.extend(elements(parent));
            for (name, value) in fields(parent) {
                let end = offset(row, value) + value.len();
                // A field was kept if the text from the preceding delimiter is exactly its marked form.
                match row[..end].strip_suffix(&marked_field(&name, value)) {
                    Some(before) if before.ends_with(['{', ',']) && is_blank(value) => {
                        let path = shown_name(&name).to_owned();
                        let blank = Blank { path, parent: offset(row, parent), name, json: value.to_owned() };
                        kept_fields.push(KeptField { blank, span: before.len()..end });
                    }
                    _ => level.push(value),
                }
            }
        }
    }
    kept_fields.sort_by_key(|field| field.span.start);
    kept_fields
}

/// Returns the row without the fields that are left out. One adjacent comma is removed with each field.
/// `kept_fields` must be in row order, and `is_left_out` has one flag for each of them.
fn without_fields(row: &str, kept_fields: &[KeptField], is_left_out: &[bool]) -> String {
    let mut result = String::new();
    let mut copied_up_to = 0;
    for (index, KeptField { span, .. }) in kept_fields.iter().enumerate() {
        if !is_left_out[index] {
            continue;
        }
        result += &row[copied_up_to..span.start];
        copied_up_to = span.end;
        if result.ends_with(',') {
            result.pop();
        } else if row[copied_up_to..].starts_with(',') {
            copied_up_to += 1;
        }
    }
    result + &row[copied_up_to..]
}
