//! Finds the values in stored JSON that a program would drop.
//!
//! The *program* is the user's serde code. It deserializes the JSON and serializes the result. A field that
//! is then missing may be dropped, but it may also have an alias, a default that is not written, or a
//! conversion in `upgrade`. A *probe* tells these apart: the program reads the JSON with another value in
//! that field. If its output does not depend on the field's value, it drops the field.
//!
//! `serde_ignored` cannot answer this. It sees nothing within `flatten`, untagged and internally tagged
//! enums, or `upgrade`.

use super::raw::{MAX_NESTING, elements, fields, hash, offset, root};
use serde_json::Value;
use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet, HashSet, VecDeque},
    panic::{AssertUnwindSafe, catch_unwind},
};

/// The maximum number of probed fields in one value, with a separate count for blank fields. A release
/// changes far fewer fields, but when a map is moved, each of its keys looks like a changed field.
const MAX_PROBED_FIELDS: usize = 64;
/// Limits the number of probed fields multiplied by the size of the value, because each probe parses the
/// whole value and blocks its thread. For a value of 256 KiB, this allows 8 fields.
const MAX_PROBED_BYTES: usize = 2 << 20;
/// The maximum number of probed fields with one path. The elements of a list are mostly alike.
const MAX_PROBED_PER_PATH: usize = 4;
/// A probe value that only untyped JSON accepts.
const ILL_TYPED_VALUE: &str = r#"[[{"leasehold":[-1.5]}]]"#;
/// The maximum depth of a search within a field. Each level reads the field again.
const MAX_DEPTH: usize = 8;
/// A longer text is more likely an id than the name of a field, and is not logged.
const MAX_NAME_BYTES: usize = 64;
/// Like [`MAX_NAME_BYTES`], for the number of digits in the text.
const MAX_NAME_DIGITS: usize = 3;
/// In a path, this stands for a position in a list, or for a name that may be a user's value.
const ANY: &str = "*";

/// What a program does with the JSON of one type.
pub(super) struct Program<'a> {
    /// Reads JSON, and writes the result. `None` if that fails.
    pub(super) rewrite: &'a dyn Fn(&str) -> Option<Vec<u8>>,
    /// The names of the fields and variants in the value that the program has read. Only these, and the
    /// dropped field, are named in a path.
    pub(super) names: &'a dyn Fn() -> BTreeSet<&'static str>,
    /// The paths that the program drops on purpose.
    pub(super) removed: &'a [&'a str],
    /// Whether falling back to the `#[serde(other)]` variant counts as data loss.
    pub(super) must_keep_variants: bool,
}

/// The stored data that is lost in a round trip through a program.
#[derive(Default)]
pub(super) struct Dropped {
    /// The paths of the fields that the program lacks, unless they are blank.
    pub(super) fields: BTreeSet<String>,
    /// The paths of the texts that the program seems to read as the variant of `#[serde(other)]`.
    pub(super) variants: BTreeSet<String>,
    /// The blank fields that the program lacks.
    pub(super) blanks: Vec<Blank>,
    /// Whether there is a field that the program drops on purpose.
    pub(super) has_removed: bool,
}

/// A field that the program lacks, and that is empty, zero or `false`. A newer program writes such a default
/// into each row as soon as it has the field, so it must not be refused. But `Some(0)` looks the same, so it
/// must not be dropped either.
pub(super) struct Blank {
    /// The path of the field without users' values, so that it may be logged.
    pub(super) path: String,
    /// The offset of its object in the stored JSON.
    pub(super) parent: usize,
    pub(super) name: String,
    pub(super) json: String,
}

/// Finds what `program` drops. `written` is what it writes after it has read `stored`.
pub(super) fn find(stored: &[u8], written: &[u8], program: &Program<'_>) -> Dropped {
    if stored == written {
        return Dropped::default();
    }
    // An `upgrade` may read what is not JSON, which then has no fields.
    let Some(stored) = root(stored) else { return Dropped::default() };
    let Some(written) = root(written) else { return Dropped::default() };
    let mut search = Search {
        prober: Prober { program, stored, written, baseline: OnceCell::new() },
        names: OnceCell::new(),
        pending: VecDeque::from([Difference {
            path: Vec::new(),
            path_hash: 0,
            stored,
            written: Some(written),
            parent: None,
        }]),
        max_probed: MAX_PROBED_FIELDS.min(MAX_PROBED_BYTES / stored.len()),
        probed: BTreeMap::new(),
        blank_verdicts: BTreeMap::new(),
        dropped: Dropped::default(),
    };
    while let Some(difference) = search.pending.pop_front() {
        search.visit(&difference);
    }
    search.dropped
}

/// Whether a text may be shown as the name of a field or a variant.
pub(super) fn is_like_name(text: &str) -> bool {
    let is_word = text.chars().all(|c| c.is_alphanumeric() || c == '_' || c == '-');
    let digits = text.chars().filter(|c| c.is_numeric()).count();
    let starts_like_identifier = text.starts_with(|c: char| c.is_alphabetic() || c == '_');
    is_word && starts_like_identifier && digits <= MAX_NAME_DIGITS && text.len() <= MAX_NAME_BYTES
}

/// Returns `name` if it is safe to log, and otherwise a placeholder.
pub(super) fn shown_name(name: &str) -> &str {
    if is_like_name(name) { name } else { ANY }
}

/// A part of the stored JSON that is not written as it was.
struct Difference<'a> {
    /// The names that lead from the root to this part. A position in a list is [`ANY`].
    path: Vec<String>,
    /// The hash of the path, as used by [`Digest`].
    path_hash: u64,
    stored: &'a str,
    /// What is written at the same path.
    written: Option<&'a str>,
    /// The stored object that has this as a field. `None` for the root and for the elements of a list.
    parent: Option<Parent<'a>>,
}

impl Difference<'_> {
    fn child_path(&self, step: String) -> Vec<String> {
        self.path.iter().cloned().chain([step]).collect()
    }
}

/// The stored object that contains a field.
#[derive(Clone, Copy)]
struct Parent<'a> {
    json: &'a str,
    /// A hash of the names of its fields. Variants can share a path, and mostly differ in this.
    shape: u64,
    /// Whether the field's value is written unchanged under another name.
    has_copy: bool,
}

/// What the probes say of a field that is not written again.
#[derive(Clone, Copy)]
enum Verdict {
    /// The field affects what the program writes, so it is not lost.
    Read,
    /// The program reads the parent object, but ignores this field.
    Ignored,
    /// The field is within another that serde writes but does not read, so nothing was meant to be kept.
    ParentIgnored,
}

/// What the last step of a path is, which decides whether it may be logged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastStep {
    /// A field that is not written again. It is shown if it looks like a name.
    MissingField,
    /// Possibly a user's value. It is shown only if it is among [`Program::names`].
    MaybeMapKey,
}

/// A breadth-first search, so that the outer fields are probed before a limit is reached.
struct Search<'a> {
    prober: Prober<'a>,
    /// The cached result of [`Program::names`].
    names: OnceCell<BTreeSet<&'static str>>,
    pending: VecDeque<Difference<'a>>,
    /// How many fields may be probed, given the size of the stored JSON.
    max_probed: usize,
    /// How many fields of each path were probed.
    probed: BTreeMap<String, usize>,
    /// The verdicts on blank fields, by path and shape of the parent. Every blank of a long list must be
    /// found, so one probe stands for all that are alike.
    blank_verdicts: BTreeMap<(String, u64), Verdict>,
    dropped: Dropped,
}

impl<'a> Search<'a> {
    /// Probes a difference if it is a missing field or a changed string, and otherwise descends into it.
    fn visit(&mut self, difference: &Difference<'a>) {
        let is_missing_field = difference.written.is_none() && difference.parent.is_some();
        let is_changed_string =
            difference.written.is_some() && difference.stored.starts_with('"') && difference.stored != "\"\"";
        let may_be_variant = is_changed_string && self.prober.program.must_keep_variants;
        if !is_missing_field && !may_be_variant {
            return self.descend(difference);
        }
        let last_step = if is_missing_field { LastStep::MissingField } else { LastStep::MaybeMapKey };
        let path = self.shown_path(&difference.path, last_step);
        let is_declared = |removed: &&str| *removed == path || is_declared_path(removed, &difference.path);
        if self.prober.program.removed.iter().any(is_declared) {
            self.dropped.has_removed = true;
            return;
        }
        match difference.parent {
            Some(parent) if is_missing_field && is_blank(difference.stored) => {
                self.visit_blank(difference, parent, path);
            }
            Some(parent) if is_missing_field => self.visit_field(difference, parent, path),
            _ => self.visit_string(difference, path),
        }
    }

    /// Probes a missing field that is not blank, and records it if the program ignores it.
    fn visit_field(&mut self, difference: &Difference<'a>, parent: Parent<'a>, path: String) {
        if self.dropped.fields.contains(&path) {
            return;
        }
        if !self.try_reserve_probe(&path) {
            // Without a probe, the field counts as read. It may still contain blanks.
            return self.descend(difference);
        }
        match self.prober.verdict(difference.stored, parent.json) {
            // The field is renamed as a whole, so its parts need no probes.
            Verdict::Read if parent.has_copy => {}
            Verdict::Read => self.descend(difference),
            Verdict::Ignored => {
                self.dropped.fields.insert(path);
            }
            Verdict::ParentIgnored => {}
        }
    }

    /// Records a missing blank field for preservation, if the program ignores it or no probes are left.
    fn visit_blank(&mut self, difference: &Difference<'a>, parent: Parent<'a>, mut path: String) {
        let cache_key = (path.clone(), parent.shape);
        let verdict = if let Some(&cached) = self.blank_verdicts.get(&cache_key) {
            cached
        } else if self.blank_verdicts.len() < self.max_probed {
            let probed = self.prober.verdict(difference.stored, parent.json);
            self.blank_verdicts.insert(cache_key, probed);
            probed
        } else {
            // No probes are left. Treat the field as ignored, so that it is preserved, and hide its name,
            // which may be the key of a map.
            path = self.shown_path(&difference.path, LastStep::MaybeMapKey);
            Verdict::Ignored
        };
        match verdict {
            Verdict::Read => self.descend(difference),
            Verdict::Ignored => self.dropped.blanks.push(Blank {
                path,
                parent: offset(self.prober.stored, parent.json),
                name: difference.path.last().cloned().unwrap_or_default(),
                json: difference.stored.to_owned(),
            }),
            Verdict::ParentIgnored => {}
        }
    }

    /// Probes a changed string, and records it if it seems to be read as the variant of `#[serde(other)]`.
    fn visit_string(&mut self, difference: &Difference<'a>, path: String) {
        if self.dropped.variants.contains(&path) {
            return;
        }
        let may_probe = self.try_reserve_probe(&path);
        if may_probe && self.prober.is_unknown_variant(difference) {
            self.dropped.variants.insert(path);
        }
    }

    /// Counts one more probed field. Returns `false`, without counting, if a limit has been reached.
    fn try_reserve_probe(&mut self, path: &str) -> bool {
        if self.probed.values().sum::<usize>() == self.max_probed
            || self.probed.get(path) == Some(&MAX_PROBED_PER_PATH)
        {
            return false;
        }
        *self.probed.entry(path.to_owned()).or_default() += 1;
        true
    }

    /// Queues the fields or elements of a difference that are not written as they were stored.
    fn descend(&mut self, difference: &Difference<'a>) {
        if difference.path.len() == MAX_NESTING {
            return;
        }
        if difference.stored.starts_with('{') {
            self.queue_fields(difference);
        } else if difference.stored.starts_with('[') {
            self.queue_elements(difference);
        }
    }

    fn queue_fields(&mut self, object: &Difference<'a>) {
        let stored_fields = fields(object.stored);
        let written_fields = fields(object.written.unwrap_or_default());
        let shape = hash(stored_fields.keys().collect::<Vec<_>>());
        let new_fields = written_fields.iter().filter(|(name, _)| !stored_fields.contains_key(*name));
        let new_values: HashSet<_> = new_fields.map(|(_, value)| *value).collect();
        for (name, stored) in stored_fields {
            let written = written_fields.get(&name).copied();
            if written == Some(stored) {
                continue;
            }
            let path_hash = hash((object.path_hash, &name));
            let path = object.child_path(name);
            let parent = Some(Parent { json: object.stored, shape, has_copy: new_values.contains(stored) });
            self.pending.push_back(Difference { path, path_hash, stored, written, parent });
        }
    }

    fn queue_elements(&mut self, list: &Difference<'a>) {
        let written_elements = elements(list.written.unwrap_or_default());
        // A set may be written in any order, so an element is unchanged if it occurs at any position.
        let kept_elements: HashSet<_> = written_elements.iter().copied().collect();
        for (index, stored) in elements(list.stored).into_iter().enumerate() {
            if kept_elements.contains(stored) {
                continue;
            }
            self.pending.push_back(Difference {
                path: list.child_path(ANY.to_owned()),
                path_hash: hash(list.path_hash),
                stored,
                written: written_elements.get(index).copied(),
                parent: None,
            });
        }
    }

    /// Formats a path for the log, with the keys of maps hidden. A missing field is shown if it looks like a
    /// name, because the program cannot list a field that it lacks.
    fn shown_path(&self, path: &[String], last_step: LastStep) -> String {
        let names = self.names.get_or_init(self.prober.program.names);
        let mut steps = Vec::new();
        for (at, step) in path.iter().enumerate() {
            let is_missing_field = last_step == LastStep::MissingField && at + 1 == path.len();
            let is_name = names.contains(step.as_str()) || (is_missing_field && is_like_name(step));
            steps.push(if is_name { step.as_str() } else { ANY });
        }
        steps.join(".")
    }
}

/// Returns whether the pattern `declared` matches `path`. The last step must match exactly, because a
/// wildcard there would also hide sibling fields that are later dropped by mistake.
fn is_declared_path(declared: &str, path: &[String]) -> bool {
    let steps: Vec<_> = declared.split('.').collect();
    let are_steps_alike = steps.iter().zip(path).all(|(declared, step)| *declared == ANY || declared == step);
    steps.len() == path.len() && are_steps_alike && steps.last().copied() == path.last().map(String::as_str)
}

/// Whether a value is what `#[serde(default)]` usually gives. This only decides between keeping a field and
/// reporting it.
pub(super) fn is_blank(json: &str) -> bool {
    is_blank_within(json, MAX_DEPTH)
}

fn is_blank_within(json: &str, depth: usize) -> bool {
    let is_blank_part = |part| depth > 0 && is_blank_within(part, depth - 1);
    match json.as_bytes().first() {
        Some(b'{') => fields(json).into_values().all(is_blank_part),
        Some(b'[') => elements(json).into_iter().all(is_blank_part),
        // Decimals, ids and times are written as texts, such as `"0.00"` or `"00:00:00"`.
        _ => ["null", "false"].contains(&json) || json.chars().all(|c| c == '0' || c.is_ascii_punctuation()),
    }
}

/// Lets the program read the stored JSON with one part replaced. Each part must be a slice of `stored`.
struct Prober<'a> {
    program: &'a Program<'a>,
    stored: &'a str,
    written: &'a str,
    baseline: OnceCell<Baseline>,
}

/// What the program writes for the stored JSON.
struct Baseline {
    digest: Digest,
    /// The paths that differ from one reading to the next, such as a default that is the present time.
    nondeterministic: BTreeSet<u64>,
    /// The paths whose written values differ from the stored ones, ignoring order.
    changed: BTreeSet<u64>,
}

impl Prober<'_> {
    /// Probes whether the program reads `field`, and if not, whether it reads the object `parent`.
    fn verdict(&self, field: &str, parent: &str) -> Verdict {
        // A value of the same form comes first, because it rarely makes the program fail.
        let is_noticed =
            first_scalar(field).is_some_and(|scalar| self.has_effect(scalar, &near_value(scalar), None));
        if is_noticed || self.is_read(field) {
            Verdict::Read
        } else if self.is_read(parent) {
            Verdict::Ignored
        } else {
            Verdict::ParentIgnored
        }
    }

    /// Whether a string behaves like a `#[serde(other)]` variant: the program reads it and writes a different
    /// one, and a slightly changed string gives the same output.
    fn is_unknown_variant(&self, text: &Difference<'_>) -> bool {
        self.baseline().changed.contains(&text.path_hash)
            && !self.has_effect(text.stored, &near_value(text.stored), Some(text.path_hash))
            && self.is_read(text.stored)
    }

    /// Whether the program looks at `part` at all. It always looks at the root.
    fn is_read(&self, part: &str) -> bool {
        part.len() == self.stored.len() || self.has_effect(part, ILL_TYPED_VALUE, None)
    }

    /// Whether replacing `part` makes the program fail, or changes what it writes. Nondeterministic paths are
    /// ignored, except for `forced_path`, where the probed string may itself cause the variation.
    fn has_effect(&self, part: &str, replacement: &str, forced_path: Option<u64>) -> bool {
        let start = offset(self.stored, part);
        let changed_json = [&self.stored[..start], replacement, &self.stored[start + part.len()..]].concat();
        let Some(written) = self.rewrite(&changed_json) else { return true };
        if written == self.written.as_bytes() {
            return false;
        }
        let Baseline { digest, nondeterministic, .. } = self.baseline();
        let differences = digest.differences(&Digest::of(&written));
        differences.into_iter().any(|path| Some(path) == forced_path || !nondeterministic.contains(&path))
    }

    fn baseline(&self) -> &Baseline {
        self.baseline.get_or_init(|| {
            let digest = Digest::of(self.written.as_bytes());
            let nondeterministic =
                digest.differences(&Digest::of(&self.rewrite(self.stored).unwrap_or_default()));
            let changed = digest.differences(&Digest::of(self.stored.as_bytes()));
            Baseline { digest, nondeterministic, changed }
        })
    }

    /// Lets the program read and write `json`. Returns `None` if it fails or panics.
    fn rewrite(&self, json: &str) -> Option<Vec<u8>> {
        catch_unwind(AssertUnwindSafe(|| (self.program.rewrite)(json))).ok().flatten()
    }
}

/// Follows the first field or element of each level down to a string, number or boolean. Returns `None` at
/// `null`, at an empty object or list, or after [`MAX_DEPTH`] levels.
fn first_scalar(mut json: &str) -> Option<&str> {
    for _ in 0..MAX_DEPTH {
        json = match json.bytes().next()? {
            b'{' => fields(json).into_values().next()?,
            b'[' => elements(json).into_iter().next()?,
            b'n' => return None,
            _ => return Some(json),
        };
    }
    None
}

/// Returns a different scalar of the same JSON type, which the program is likely to accept.
fn near_value(scalar: &str) -> String {
    let near = match serde_json::from_str(scalar) {
        Ok(Value::Bool(value)) => Value::from(!value),
        Ok(Value::String(mut text)) => {
            // A digit at the end keeps most numbers, ids and addresses valid.
            let last = if text.pop() == Some('1') { '2' } else { '1' };
            text.push(last);
            Value::from(text)
        }
        // Zero is avoided, because it is the most common default, and a program may divide by the value.
        Ok(number) if number.as_f64() == Some(1.0) => Value::from(2),
        _ => Value::from(1),
    };
    near.to_string()
}

/// A summary of a JSON value, which maps the hash of each path to the sum of the hashes of its values. So the
/// order of a hash set or a hash map does not matter. The order of characters in a string is ignored too,
/// because a set may be serialized as a string. A probe replaces a character, so it still changes the digest.
struct Digest {
    sums: BTreeMap<u64, u64>,
}

impl Digest {
    fn of(json: &[u8]) -> Self {
        let mut digest = Self { sums: BTreeMap::new() };
        digest.add(0, &serde_json::from_slice(json).unwrap_or_default());
        digest
    }

    fn add(&mut self, path: u64, value: &Value) {
        match value {
            Value::Object(fields) => {
                for (name, field) in fields {
                    self.add(hash((path, name)), field);
                }
            }
            Value::Array(elements) => {
                for element in elements {
                    self.add(hash(path), element);
                }
            }
            scalar => {
                let sum = self.sums.entry(path).or_default();
                let mut bytes = scalar.to_string().into_bytes();
                if scalar.is_string() {
                    bytes.sort_unstable();
                }
                *sum = sum.wrapping_add(hash(bytes));
            }
        }
    }

    /// Returns the hashes of the paths at which the two values differ.
    fn differences(&self, other: &Self) -> BTreeSet<u64> {
        let paths = self.sums.keys().chain(other.sums.keys());
        paths.filter(|path| self.sums.get(path) != other.sums.get(path)).copied().collect()
    }
}
