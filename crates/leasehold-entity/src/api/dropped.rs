//! Finds the values in stored JSON that a program would drop.
//!
//! The program reads the JSON, and writes it again. A field that is then missing may be dropped, but it may also have an alias, a default
//! that is not written, or a conversion in `upgrade`. A *probe* tells these apart: the program reads the JSON with another value in that
//! field. If it writes the same whatever the field has, it drops the field.
//!
//! `serde_ignored` cannot answer this. It sees nothing within `flatten`, untagged and internally tagged enums, or `upgrade`.

use serde_json::{Value, value::RawValue};
use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet, HashSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    panic::{AssertUnwindSafe, catch_unwind},
};

/// So many fields of one value are probed at most. A release changes far fewer, but each key of a map that has moved looks like one.
const MAX_PROBED_FIELDS: usize = 64;
/// Each probe reads the whole value, and blocks its thread. So the probed fields times the size of the value stay below this.
const MAX_PROBED_BYTES: usize = 2 << 20;
/// The elements of a list are mostly alike, so only so many fields of one path are probed.
const MAX_PROBED_OF_PATH: usize = 4;
/// No type but an untyped one accepts this value.
const MISFIT: &str = r#"[[{"leasehold":[-1.5]}]]"#;
/// A search within a field goes no deeper. Each level reads the field again.
const MAX_DEPTH: usize = 8;
/// A longer name, or one with more digits, is more likely an id than the name of a field.
const MAX_NAME_BYTES: usize = 64;
const MAX_NAME_DIGITS: usize = 3;
/// In a path, this stands for a position in a list, or for a name that may be a user's value.
const ANY: &str = "*";

/// What a program does with the JSON of one type.
pub(super) struct Program<'a> {
    /// Reads JSON, and writes the result. `None` if that fails.
    pub(super) rewrite: &'a dyn Fn(&str) -> Option<Vec<u8>>,
    /// The names of the fields and variants in what it has read. Only these, and the dropped field, are named in a path.
    pub(super) names: &'a dyn Fn() -> BTreeSet<&'static str>,
    /// The paths that it drops on purpose.
    pub(super) removed: &'a [&'a str],
    /// Whether it is a loss that an unknown variant is read as that of `#[serde(other)]`.
    pub(super) must_keep_variants: bool,
}

/// The paths of the values in `stored` that the program drops. `written` is what it writes after it has read `stored`.
pub(super) fn find(stored: &[u8], written: &[u8], program: &Program<'_>) -> BTreeSet<String> {
    if stored == written {
        return BTreeSet::new();
    }
    // An `upgrade` may read what is no JSON, which then has no fields.
    let Ok(stored) = serde_json::from_slice::<&RawValue>(stored) else { return BTreeSet::new() };
    let Ok(written) = serde_json::from_slice::<&RawValue>(written) else { return BTreeSet::new() };
    let stored = stored.get();
    let written = written.get();
    let mut search = Search {
        prober: Prober { program, stored, written, reference: OnceCell::new() },
        names: OnceCell::new(),
        places: VecDeque::from([Place { path: Vec::new(), stored, written: Some(written), parent: None }]),
        probed: BTreeMap::new(),
        fields_left: MAX_PROBED_FIELDS.min(MAX_PROBED_BYTES / stored.len()),
        dropped: BTreeSet::new(),
    };
    while search.fields_left > 0
        && let Some(place) = search.places.pop_front()
    {
        search.visit(&place);
    }
    search.dropped
}

/// Whether a text may be shown as the name of a field or a variant.
pub(super) fn is_like_name(text: &str) -> bool {
    let is_word = text.chars().all(|c| c.is_alphanumeric() || c == '_' || c == '-');
    let digits = text.chars().filter(|c| c.is_numeric()).count();
    let has_beginning = text.starts_with(|c: char| c.is_alphabetic() || c == '_');
    is_word && has_beginning && digits <= MAX_NAME_DIGITS && text.len() <= MAX_NAME_BYTES
}

/// A part of the stored JSON that is not written as it was.
struct Place<'a> {
    /// A position in a list is [`ANY`].
    path: Vec<String>,
    stored: &'a str,
    /// What is written at the same path.
    written: Option<&'a str>,
    /// The stored object that has this as a field. `None` within a list.
    parent: Option<&'a str>,
}

/// Goes through the places breadth first, so that the limits spare the outer fields.
struct Search<'a> {
    prober: Prober<'a>,
    names: OnceCell<BTreeSet<&'static str>>,
    places: VecDeque<Place<'a>>,
    /// How many fields of each path were probed.
    probed: BTreeMap<String, usize>,
    fields_left: usize,
    dropped: BTreeSet<String>,
}

impl<'a> Search<'a> {
    fn visit(&mut self, place: &Place<'a>) {
        let is_missing_field = place.written.is_none() && place.parent.is_some();
        let is_changed_text = place.written.is_some() && place.stored.starts_with('"');
        let may_be_variant = is_changed_text && self.prober.program.must_keep_variants;
        if !is_missing_field && !may_be_variant {
            return self.descend(place);
        }
        if is_blank(place.stored, MAX_DEPTH) {
            return;
        }
        let path = self.shown_path(&place.path, is_missing_field);
        let is_declared = |removed: &&str| *removed == path || matches(removed, &place.path);
        if self.dropped.contains(&path) || self.prober.program.removed.iter().any(is_declared) {
            return;
        }
        let probed = self.probed.entry(path.clone()).or_default();
        if *probed == MAX_PROBED_OF_PATH {
            return;
        }
        *probed += 1;
        self.fields_left -= 1;

        if self.prober.is_near_value_noticed(place.stored) {
            return self.descend(place);
        }
        let is_read = self.prober.is_read(place.stored);
        let is_dropped = match place.parent {
            // Within a field that serde writes but does not read, nothing was meant to be kept.
            Some(parent) if is_missing_field => !is_read && self.prober.is_read(parent),
            // The text is read, but another one gives the same.
            _ => is_read,
        };
        if is_dropped {
            self.dropped.insert(path);
        } else if is_read {
            self.descend(place);
        }
    }

    fn descend(&mut self, place: &Place<'a>) {
        let written = place.written.unwrap_or_default();
        let mut add = |step: String, stored: &'a str, written, parent| {
            if written != Some(stored) {
                let path = place.path.iter().cloned().chain([step]).collect();
                self.places.push_back(Place { path, stored, written, parent });
            }
        };
        if place.stored.starts_with('{') {
            let stored_fields = fields(place.stored);
            let written_fields = fields(written);
            let new_fields = written_fields.iter().filter(|(name, _)| !stored_fields.contains_key(*name));
            let new_values: HashSet<_> = new_fields.map(|(_, value)| *value).collect();
            for (name, value) in stored_fields {
                let written = written_fields.get(&name).copied();
                // A number or a boolean is too likely to equal the default of a new field.
                let is_renamed = value.starts_with(['"', '[', '{']) && new_values.contains(value);
                if written.is_some() || !is_renamed {
                    add(name, value, written, Some(place.stored));
                }
            }
        } else {
            let written_elements = elements(written);
            // A set may have another order each time.
            let kept: HashSet<_> = written_elements.iter().copied().collect();
            for (at, value) in elements(place.stored).into_iter().enumerate() {
                if !kept.contains(value) {
                    add(ANY.to_owned(), value, written_elements.get(at).copied(), None);
                }
            }
        }
    }

    /// The path without the keys of maps. The program cannot know the name of a field that it lacks.
    fn shown_path(&self, path: &[String], ends_with_missing_field: bool) -> String {
        let names = self.names.get_or_init(self.prober.program.names);
        let mut steps = Vec::new();
        for (at, step) in path.iter().enumerate() {
            let is_missing_field = ends_with_missing_field && at + 1 == path.len();
            let is_name = names.contains(step.as_str()) || is_missing_field && is_like_name(step);
            steps.push(if is_name { step.as_str() } else { ANY });
        }
        steps.join(".")
    }
}

/// Whether a declared path names this one. Its last step must be exact, or one declaration would hide all later mistakes beside it.
fn matches(declared: &str, path: &[String]) -> bool {
    let steps: Vec<_> = declared.split('.').collect();
    let are_steps_alike = steps.iter().zip(path).all(|(declared, step)| *declared == ANY || declared == step);
    steps.len() == path.len() && are_steps_alike && steps.last().copied() == path.last().map(String::as_str)
}

/// Whether a value is what `#[serde(default)]` usually gives. A later program writes that into each row as soon as it has a new field,
/// and gets it back after a rollback. So dropping it loses nothing, and must not fail a rolling deploy.
fn is_blank(json: &str, depth: usize) -> bool {
    if json.starts_with('{') {
        return depth > 0 && fields(json).values().all(|value| is_blank(value, depth - 1));
    }
    ["null", "false", "0", "0.0", "\"\"", "[]"].contains(&json)
}

/// The fields of an object, or none for any other JSON.
fn fields(json: &str) -> BTreeMap<String, &str> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).unwrap_or_default();
    fields.into_iter().map(|(name, value)| (name, value.get())).collect()
}

/// The elements of an array, or none for any other JSON.
fn elements(json: &str) -> Vec<&str> {
    let elements: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
    elements.into_iter().map(RawValue::get).collect()
}

/// Lets the program read the stored JSON with one part replaced. Each part must be a slice of `stored`.
struct Prober<'a> {
    program: &'a Program<'a>,
    stored: &'a str,
    written: &'a str,
    reference: OnceCell<Reference>,
}

/// What the program writes for the stored JSON.
struct Reference {
    digest: Digest,
    /// The paths that differ from one reading to the next, such as a default that is the present time.
    unsteady: BTreeSet<u64>,
}

impl Prober<'_> {
    /// Whether a value of the same form has an effect. This probe comes first, because it rarely makes the program fail.
    fn is_near_value_noticed(&self, part: &str) -> bool {
        first_scalar(part).is_some_and(|scalar| self.has_effect(scalar, &near_value(scalar)))
    }

    fn is_read(&self, part: &str) -> bool {
        part.len() == self.stored.len() || self.has_effect(part, MISFIT)
    }

    fn has_effect(&self, part: &str, replacement: &str) -> bool {
        let start = part.as_ptr().addr() - self.stored.as_ptr().addr();
        let changed = [&self.stored[..start], replacement, &self.stored[start + part.len()..]].concat();
        let Some(written) = self.rewrite(&changed) else { return true };
        if written == self.written.as_bytes() {
            return false;
        }
        let reference = self.reference.get_or_init(|| {
            let digest = Digest::of(self.written.as_bytes());
            let again = Digest::of(&self.rewrite(self.stored).unwrap_or_default());
            Reference { unsteady: digest.differences(&again), digest }
        });
        !reference.digest.differences(&Digest::of(&written)).is_subset(&reference.unsteady)
    }

    fn rewrite(&self, json: &str) -> Option<Vec<u8>> {
        catch_unwind(AssertUnwindSafe(|| (self.program.rewrite)(json))).ok().flatten()
    }
}

/// The first text, number or boolean, if the JSON begins with one.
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

fn near_value(scalar: &str) -> String {
    let near = match serde_json::from_str(scalar) {
        Ok(Value::Bool(value)) => Value::from(!value),
        Ok(Value::String(mut text)) => {
            // A digit at the end keeps most numbers, ids and addresses valid.
            let last = if text.pop() == Some('1') { '2' } else { '1' };
            text.push(last);
            Value::from(text)
        }
        // Zero is avoided, because it is the most common default, and no divisor.
        Ok(number) if number.as_f64() == Some(1.0) => Value::from(2),
        _ => Value::from(1),
    };
    near.to_string()
}

/// For the hash of each path, the sum of the hashes of its values. So the order of a hash set or a hash map does not matter.
struct Digest(BTreeMap<u64, u64>);

impl Digest {
    fn of(json: &[u8]) -> Self {
        let mut digest = Self(BTreeMap::new());
        digest.add(0, &serde_json::from_slice(json).unwrap_or_default());
        digest
    }

    fn add(&mut self, path: u64, value: &Value) {
        match value {
            Value::Object(fields) => {
                fields.iter().for_each(|(name, value)| self.add(hash((path, name)), value));
            }
            Value::Array(elements) => elements.iter().for_each(|value| self.add(hash(path), value)),
            scalar => {
                let sum = self.0.entry(path).or_default();
                *sum = sum.wrapping_add(hash(scalar.to_string()));
            }
        }
    }

    fn differences(&self, other: &Self) -> BTreeSet<u64> {
        let paths = self.0.keys().chain(other.0.keys());
        paths.filter(|path| self.0.get(path) != other.0.get(path)).copied().collect()
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
