//! Reports *mismatches*: stored values that the user's types would drop, or cannot read. Each cause is logged
//! once. In strict mode, which is the default, a mismatch also fails the entity's *turn* (a run of its
//! handler) or the checkpoint's save.
//!
//! An unknown field that is *blank* (empty, zero or `false`) is not a mismatch. It is preserved where
//! possible, and only logged otherwise.
//!
//! An *entity* is a virtual actor with stored state, and an *entity kind* is all entities of one type.

use super::dropped::Blank;
use crate::{TARGET, lock};
use leasehold_runtime::{LeaseName, extension::Instruments};
use std::{collections::BTreeSet, sync::Mutex};

/// How many different mismatches are logged or reported per entity kind. Their names come from stored data,
/// so their cardinality is unbounded. Without a limit, the log and the set of causes could grow forever.
pub(super) const MAX_MISMATCHES: usize = 100;

/// One way in which a row does not fit the program. It contains none of the user's values.
pub(super) struct Finding {
    /// What the row holds: `state`, `message`, `task` or `checkpoint`. Timers and results count as messages,
    /// because they have the same type.
    pub(super) row_label: &'static str,
    /// The field, variant, version or type of task. Findings with the same label and name have the same
    /// cause.
    pub(super) name: String,
    /// A sentence for logs and errors.
    pub(super) description: String,
    /// How to drop the value on purpose. `None` if the row cannot be read at all.
    pub(super) removal: Option<String>,
    pub(super) confidence: Confidence,
}

/// Whether a value that seems to be dropped is really lost.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Confidence {
    /// The program drops the value, or cannot read it.
    Certain,
    /// The finding may be a false positive, because the user's code can use a value in ways that the
    /// comparison cannot detect. Such a finding never keeps a replica from starting.
    Guess,
}

/// The result of comparing a stored value with what the program would write back.
#[derive(Default)]
pub(super) struct Comparison {
    pub(super) findings: Vec<Finding>,
    /// The unknown fields that are blank.
    pub(super) blanks: Vec<Blank>,
    /// Whether the value has a field that is declared as removed.
    pub(super) has_removed: bool,
}

impl Finding {
    /// Creates the finding for a value that would be lost at `path`. An empty path is the root value.
    pub(super) fn dropped(row_label: &'static str, path: String, confidence: Confidence) -> Self {
        let description = if path.is_empty() {
            format!("this program would drop the variant of a stored {row_label}")
        } else {
            format!("this program would drop `{path}` from a stored {row_label}")
        };
        let removal = match row_label {
            "state" => format!("add \"{path}\" to `Entity::REMOVED_FIELDS`"),
            "message" => format!("add \"{path}\" to `Entity::REMOVED_MESSAGE_FIELDS`"),
            "task" => format!("add \"{path}\" to `Task::REMOVED_FIELDS`"),
            _ => "save under a new version, or call `Checkpoint::strict(false)`".to_owned(),
        };
        Self { row_label, name: path, description, removal: Some(removal), confidence }
    }

    /// Returns the description, followed by what mends the mismatch.
    pub(super) fn with_remedy(&self) -> String {
        let refusal = format!("{}. Deploy a program that reads it", self.description);
        match &self.removal {
            Some(removal) => format!("{refusal}; to drop it on purpose, {removal}"),
            None => refusal,
        }
    }
}

/// The causes that have been logged, so that each is logged once.
struct LoggedCauses {
    /// The `row_label` and the `name` of each [`Finding`].
    seen: Mutex<BTreeSet<(&'static str, String)>>,
}

impl LoggedCauses {
    const fn new() -> Self {
        Self { seen: Mutex::new(BTreeSet::new()) }
    }

    /// Adds a cause. Returns false if it is known, or if the set is full.
    fn insert(&self, row_label: &'static str, name: &str) -> bool {
        let mut causes = lock(&self.seen);
        causes.len() < MAX_MISMATCHES && causes.insert((row_label, name.to_owned()))
    }
}

/// The mismatches of one entity kind, or of one checkpoint, in this process.
pub(crate) struct Mismatches {
    /// The entity kind that the log lines name.
    kind: &'static str,
    /// Whether a finding is an error, and not only a warning.
    pub(super) is_strict: bool,
    /// The causes that [`Self::log`] has reported.
    logged: LoggedCauses,
    /// The fields that [`Self::log_lost`] has reported.
    logged_blanks: LoggedCauses,
    /// Where mismatches are counted, and for which group. `None` for a checkpoint, which has no metrics.
    pub(super) metric: Option<(Instruments, LeaseName)>,
}

impl Mismatches {
    pub(super) const fn new(kind: &'static str) -> Self {
        Self {
            kind,
            is_strict: true,
            logged: LoggedCauses::new(),
            logged_blanks: LoggedCauses::new(),
            metric: None,
        }
    }

    /// Logs and counts a finding, unless its cause, or [`MAX_MISMATCHES`] others, were logged before.
    pub(super) fn log(&self, finding: &Finding) {
        let Finding { row_label, name, description, .. } = finding;
        let is_new = self.logged.insert(row_label, name);
        if is_new {
            tracing::warn!(
                target: TARGET,
                kind = self.kind,
                stored = row_label,
                name,
                error = description,
                "the program does not match what is stored"
            );
            if let Some((instruments, group)) = &self.metric {
                instruments.entity_mismatch(group, row_label);
            }
        }
    }

    /// Warns once per path about blank fields that could not be preserved, except for `null`s, and for at
    /// most [`MAX_MISMATCHES`] paths. Such a field is usually a default that a newer program has written
    /// during a deploy, so it is not counted in the mismatch metric.
    pub(super) fn log_lost<'a>(&self, row_label: &'static str, blanks: impl IntoIterator<Item = &'a Blank>) {
        for Blank { path, json, .. } in blanks {
            // Dropping a `null` loses nothing, because serde reads a missing option as `None` too.
            if json == "null" {
                continue;
            }
            let is_new = self.logged_blanks.insert(row_label, path);
            if is_new {
                tracing::warn!(
                    target: TARGET,
                    kind = self.kind,
                    stored = row_label,
                    name = path,
                    "an unknown field that is empty, zero or false is not kept"
                );
            }
        }
    }

    /// Like [`admit`](Self::admit), for a message or a task. Its row is consumed, so its blank fields are
    /// logged as lost.
    pub(super) fn admit_work(&self, row_label: &'static str, comparison: &Comparison) -> Result<(), String> {
        self.admit(&comparison.findings)?;
        self.log_lost(row_label, &comparison.blanks);
        Ok(())
    }

    /// Checks the round trip of a value that is about to be stored. `findings` are what it loses when it is
    /// serialized and read back. They are handled as in [`admit`](Self::admit), so that a strict program does
    /// not write a row that it would later refuse to read.
    pub(super) fn admit_new_value(&self, findings: &[Finding]) -> Result<(), String> {
        self.admit(findings).map_err(|why| {
            format!("a new value is not read as it was written, as when two untagged variants overlap: {why}")
        })
    }

    /// Logs the findings of a row. In strict mode, fails with the first one and its remedy.
    pub(super) fn admit(&self, findings: &[Finding]) -> Result<(), String> {
        for finding in findings {
            self.log(finding);
        }
        match findings.first() {
            Some(first) if self.is_strict => Err(first.with_remedy()),
            _ => Ok(()),
        }
    }
}
