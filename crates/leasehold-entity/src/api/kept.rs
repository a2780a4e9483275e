//! Preserves unknown fields with a [blank](Blank) value (empty, zero or `false`) when a program rewrites a
//! row. A newer program may have added them, and must find them again.
//!
//! Each such field belongs to a stored object, its *parent*, which has to be located in the new JSON. The
//! parent is tracked in two steps: through deserialization, which may rename and reorder, and then through
//! the handler's change. An object keeps its identity if it stays at the same path. A list element also keeps
//! it if it moves unchanged, or keeps its [key](pair_by_key). Objects are never matched by similarity,
//! because that could attach a value to an unrelated one.

use super::{
    dropped::Blank,
    raw::{MAX_NESTING, elements, fields, hash, offset, root},
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The character before the name of each preserved field, so that a newer program can
/// [discard](super::refused) the field if it makes the row unreadable. JSON parsers skip the mark as
/// whitespace, and compact JSON never contains it. The mark is part of the stored format, and must not
/// change.
pub(super) const MARK: char = '\t';
/// The maximum nesting depth at which to look for a list element's key. Each level parses the list again.
const MAX_KEY_DEPTH: usize = 4;

/// Parts of an earlier JSON, each with the part of a later JSON that it has become.
type Pairs<'a> = Vec<(&'a str, &'a str)>;

/// The three forms of a value that is rewritten.
#[derive(Clone, Copy)]
pub(super) struct Rewrite<'a> {
    /// The JSON in the database, including the blanks.
    pub(super) stored: &'a [u8],
    /// What the program writes for `stored`.
    pub(super) before: &'a [u8],
    /// What the program writes after the change.
    pub(super) after: &'a [u8],
}

/// The result of [`carry_over`].
pub(super) struct CarriedOver<'b> {
    /// The new JSON, with the blanks that could be preserved.
    pub(super) json: Vec<u8>,
    /// The blanks that could not be preserved.
    pub(super) lost: Vec<&'b Blank>,
}

/// Copies the `blanks` of `rewrite.stored` into `rewrite.after`.
///
/// `ignores(json, count)` must return whether the program can read `json` and ignores all `count` blanks in
/// it. The check is needed because a parent may have become another enum variant, which reads or rejects the
/// field.
pub(super) fn carry_over<'b>(
    rewrite: Rewrite<'_>,
    blanks: &'b [Blank],
    ignores: &dyn Fn(&[u8], usize) -> bool,
) -> CarriedOver<'b> {
    let [Some(stored), Some(before), Some(after)] = [rewrite.stored, rewrite.before, rewrite.after].map(root)
    else {
        return CarriedOver { json: rewrite.after.to_vec(), lost: blanks.iter().collect() };
    };
    let round_trip =
        RoundTrip { stored, blanks: blanks.iter().map(|blank| (blank.parent, &*blank.name)).collect() };
    let stored_to_before = track_objects(stored, before, |old, new| round_trip.pairs(old, new));
    let before_to_after = track_objects(before, after, pair_across_change);

    // Find each blank's parent in the new JSON. The blank is lost if the parent is gone, or now has a field
    // of the same name.
    let mut placed = Vec::new();
    let mut lost = Vec::new();
    let mut fields_of_parents: HashMap<usize, BTreeMap<String, &str>> = HashMap::new();
    for blank in blanks {
        let parent_before = stored_to_before.get(&blank.parent);
        let Some(&parent) = parent_before.and_then(|object| before_to_after.get(&offset(before, object)))
        else {
            lost.push(blank);
            continue;
        };
        let siblings = fields_of_parents.entry(offset(after, parent)).or_insert_with(|| fields(parent));
        if siblings.contains_key(&blank.name) {
            lost.push(blank);
        } else {
            placed.push((parent, blank));
        }
    }
    let json = insert(after, &placed);
    if ignores(&json, placed.len()) {
        return CarriedOver { json, lost };
    }
    // Try path by path, so that one field that does not fit does not lose the others.
    let paths: BTreeSet<_> = placed.iter().map(|(_, blank)| &blank.path).collect();
    let mut fitting = Vec::new();
    for path in paths {
        let known_to_fit = fitting.len();
        fitting.extend(placed.iter().copied().filter(|(_, blank)| blank.path == *path));
        if !ignores(&insert(after, &fitting), fitting.len()) {
            lost.extend(fitting.drain(known_to_fit..).map(|(_, blank)| blank));
        }
    }
    CarriedOver { json: insert(after, &fitting), lost }
}

/// Adds each blank at the end of its parent, which is a part of `json`.
fn insert(json: &str, placed: &[(&str, &Blank)]) -> Vec<u8> {
    let closing_brace = |parent: &str| offset(json, parent) + parent.len() - 1;
    let mut placed = placed.to_vec();
    placed.sort_by_key(|(parent, _)| closing_brace(parent));
    let mut result = String::new();
    let mut copied_up_to = 0;
    for (parent, Blank { name, json: value, .. }) in placed {
        result += &json[copied_up_to..closing_brace(parent)];
        copied_up_to = closing_brace(parent);
        if !result.trim_end().ends_with('{') {
            result.push(',');
        }
        result += &marked_field(name, value);
    }
    result += &json[copied_up_to..];
    result.into_bytes()
}

/// Formats a preserved field as it appears in a row: [`MARK`], the quoted name, a colon and the value.
pub(super) fn marked_field(name: &str, json: &str) -> String {
    format!("{MARK}{}:{json}", Value::from(name))
}

/// Maps the offset of each object in `earlier` to the object in `later` that it has become.
/// `pairs_within` pairs the direct children of two values that correspond to each other.
fn track_objects<'a>(
    earlier: &'a str,
    later: &'a str,
    pairs_within: impl Fn(&'a str, &'a str) -> Pairs<'a>,
) -> HashMap<usize, &'a str> {
    let mut objects = HashMap::new();
    let mut level = vec![(earlier, later)];
    for _ in 0..MAX_NESTING {
        for (old, new) in std::mem::take(&mut level) {
            if old.starts_with('{') && new.starts_with('{') {
                objects.insert(offset(earlier, old), new);
            }
            if old.contains('{') {
                level.extend(pairs_within(old, new));
            }
        }
    }
    objects
}

/// Pairs the fields or elements of a value before a change with those after it.
fn pair_across_change<'a>(old: &'a str, new: &'a str) -> Pairs<'a> {
    if old.starts_with('{') {
        return take_same_names(&mut fields(old), &mut fields(new));
    }
    let old = elements(old);
    let new = elements(new);
    let changed_positions = old.iter().zip(&new).filter(|(old, new)| old != new).count();
    // Pair by position only if at most one element differs. Two that differ may have been swapped.
    if old.len() == new.len() && changed_positions <= 1 {
        return old.into_iter().zip(new).collect();
    }
    let equals = pair_equals(&old, &new, hash, hash);
    if equals.len() == old.len().min(new.len()) {
        return equals;
    }
    pair_by_key(&old, &new).unwrap_or(equals)
}

/// Pairs the elements of a list that works like a map.
///
/// A *key* is a field, such as an id, whose values are unique within each list, and which matches every
/// element of the shorter list to one of the other list. A field such as an amount can qualify by chance.
/// This therefore returns `None` unless all keys give the same pairing, and that pairing preserves the order.
fn pair_by_key<'a>(old: &[&'a str], new: &[&'a str]) -> Option<Pairs<'a>> {
    let mut pairings = BTreeSet::new();
    // Each entry of `level` is a candidate key: its values in all old elements, followed by its values in all
    // new ones. Each round descends one level into the elements.
    let mut level = vec![[old, new].concat()];
    for _ in 0..MAX_KEY_DEPTH {
        level = level.iter().flat_map(|values| common_parts(values)).collect();
        pairings.extend(
            level.iter().filter_map(|parts| pair_positions(&parts[..old.len()], &parts[old.len()..])),
        );
    }
    let pairing = pairings.pop_first()?;
    let is_ambiguous = !pairings.is_empty();
    let keeps_order = pairing.is_sorted_by_key(|(_, to)| to);
    if is_ambiguous || !keeps_order {
        return None;
    }
    Some(pairing.into_iter().map(|(from, to)| (old[from], new[to])).collect())
}

/// Groups the parts of `values` by field name or position. Returns only the groups to which every value
/// contributes.
fn common_parts<'a>(values: &[&'a str]) -> Vec<Vec<&'a str>> {
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for value in values.iter().filter(|value| value.starts_with(['{', '['])) {
        let positions = elements(value).into_iter().enumerate().map(|(at, part)| (at.to_string(), part));
        for (name, part) in fields(value).into_iter().chain(positions) {
            by_name.entry(name).or_default().push(part);
        }
    }
    by_name.into_values().filter(|parts| parts.len() == values.len()).collect()
}

/// Returns the old and the new position of each value that both lists have, or `None` if the values cannot
/// serve as keys.
fn pair_positions(old: &[&str], new: &[&str]) -> Option<Vec<(usize, usize)>> {
    let positions: HashMap<&str, usize> = new.iter().copied().zip(0..).collect();
    let are_distinct = positions.len() == new.len() && old.iter().collect::<HashSet<_>>().len() == old.len();
    let pairs: Vec<_> =
        old.iter().enumerate().filter_map(|(at, key)| Some((at, *positions.get(*key)?))).collect();
    let covers_shorter_list = pairs.len() == old.len().min(new.len());
    if are_distinct && covers_shorter_list { Some(pairs) } else { None }
}

/// The step from the stored JSON to what the program writes for it.
struct RoundTrip<'a> {
    stored: &'a str,
    /// The offset of each blank's parent in `stored`, and the blank's name.
    blanks: HashSet<(usize, &'a str)>,
}

impl RoundTrip<'_> {
    /// Pairs the fields or elements of a stored value with those that the program writes for it.
    fn pairs<'a>(&self, old: &'a str, new: &'a str) -> Pairs<'a> {
        if old.starts_with('{') { self.pair_fields(old, new) } else { self.pair_elements(old, new) }
    }

    /// Hashes a part of the stored JSON without its blanks, so that it compares with [`hash_written`].
    fn hash_stored(&self, json: &str) -> u64 {
        let is_blank = |parent: &str, name: &str| self.blanks.contains(&(offset(self.stored, parent), name));
        content_hash(json, &is_blank, MAX_NESTING)
    }

    fn pair_fields<'a>(&self, old: &'a str, new: &'a str) -> Pairs<'a> {
        let mut old_fields = fields(old);
        let mut new_fields = fields(new);
        let mut pairs = take_same_names(&mut old_fields, &mut new_fields);
        // An alias changes only the name, so the remaining fields are paired by their content. Several fields
        // with equal content cannot be told apart, and stay unpaired.
        let new_by_hash = group_by_hash(new_fields.into_values(), hash_written);
        for (digest, old_values) in group_by_hash(old_fields.into_values(), |json| self.hash_stored(json)) {
            if let [old_value] = old_values[..]
                && let Some([new_value]) = new_by_hash.get(&digest).map(Vec::as_slice)
            {
                pairs.push((old_value, *new_value));
            }
        }
        pairs
    }

    fn pair_elements<'a>(&self, old: &'a str, new: &'a str) -> Pairs<'a> {
        let old = elements(old);
        let new = elements(new);
        // A set may be reordered, so pair by content first. The elements of a list may instead gain or lose
        // fields, so fall back to their positions.
        let equals = pair_equals(&old, &new, |json| self.hash_stored(json), hash_written);
        let has_same_order = || {
            old.len() == new.len()
                && old.iter().zip(&new).all(|(old, new)| common_fields_match(old, new, MAX_NESTING))
        };
        if equals.len() < old.len() && has_same_order() {
            return old.into_iter().zip(new).collect();
        }
        equals
    }
}

/// Hashes a part of the JSON that the program has written, with all of its fields.
fn hash_written(json: &str) -> u64 {
    content_hash(json, &|_, _| false, MAX_NESTING)
}

/// Whether two values are equal in all fields and list positions that both have. Values nested deeper than
/// `depth` count as different.
fn common_fields_match(old: &str, new: &str, depth: usize) -> bool {
    let pairs = match (old.as_bytes().first(), new.as_bytes().first()) {
        (Some(b'{'), Some(b'{')) => take_same_names(&mut fields(old), &mut fields(new)),
        (Some(b'['), Some(b'[')) => elements(old).into_iter().zip(elements(new)).collect(),
        _ => return old == new,
    };
    depth > 0 && pairs.into_iter().all(|(old, new)| common_fields_match(old, new, depth - 1))
}

/// Hashes JSON regardless of the order of its fields and elements, down to `depth` levels. Fields for which
/// `is_left_out(object, name)` returns `true` are skipped.
fn content_hash(json: &str, is_left_out: &dyn Fn(&str, &str) -> bool, depth: usize) -> u64 {
    let hash_part = |part| content_hash(part, is_left_out, depth - 1);
    match json.as_bytes().first() {
        Some(b'{') if depth > 0 => {
            let fields = fields(json).into_iter().filter(|(name, _)| !is_left_out(json, name));
            hash(fields.map(|(name, value)| (name, hash_part(value))).collect::<Vec<_>>())
        }
        Some(b'[') if depth > 0 => hash(elements(json).into_iter().map(hash_part).fold(1, u64::wrapping_add)),
        _ => hash(json),
    }
}

/// Removes the fields that both objects have, and returns their values in pairs.
fn take_same_names<'a>(
    old: &mut BTreeMap<String, &'a str>,
    new: &mut BTreeMap<String, &'a str>,
) -> Pairs<'a> {
    let mut pairs = Vec::new();
    old.retain(|name, old| {
        let Some(new) = new.remove(name) else { return true };
        pairs.push((*old, new));
        false
    });
    pairs
}

/// Pairs the elements with equal hashes, in their order. If one of several duplicates was removed, there is
/// no way to tell which, so none of them is paired.
fn pair_equals<'a>(
    old: &[&'a str],
    new: &[&'a str],
    hash_old: impl Fn(&'a str) -> u64,
    hash_new: impl Fn(&'a str) -> u64,
) -> Pairs<'a> {
    let mut new_by_hash = group_by_hash(new.iter().copied(), hash_new);
    let mut pairs = Vec::new();
    for (digest, old_equals) in group_by_hash(old.iter().copied(), hash_old) {
        let new_equals = new_by_hash.remove(&digest).unwrap_or_default();
        if new_equals.len() >= old_equals.len() {
            pairs.extend(old_equals.into_iter().zip(new_equals));
        }
    }
    pairs
}

fn group_by_hash<'a>(
    parts: impl IntoIterator<Item = &'a str>,
    hash_of: impl Fn(&'a str) -> u64,
) -> BTreeMap<u64, Vec<&'a str>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for part in parts {
        groups.entry(hash_of(part)).or_default().push(part);
    }
    groups
}
