//! What a replica does about stored values that its program would drop, or cannot read.

use crate::{TARGET, lock};
use leasehold::{LeaseName, extension::Instruments};
use std::{collections::BTreeSet, sync::Mutex};

/// So many different mismatches of a kind are logged or reported. Their names come from the rows, so they need a limit.
pub(super) const MAX_MISMATCHES: usize = 100;

/// One way in which a row does not fit the program. It has no value of a user.
pub(super) struct Finding {
    /// `state`, `message`, `task` or `checkpoint`. Timers and results count as messages, because they have the same type.
    pub(super) stored: &'static str,
    /// The field, variant, version or type of task. Findings with the same `stored` and name have the same cause.
    pub(super) name: String,
    pub(super) description: String,
}

impl Finding {
    pub(super) fn dropped(stored: &'static str, path: String) -> Self {
        let description = if path.is_empty() {
            format!("this program would drop the variant of a stored {stored}")
        } else {
            format!("this program would drop `{path}` from a stored {stored}")
        };
        Self { stored, name: path, description }
    }
}

/// The mismatches of one kind, or of one checkpoint, in this process.
pub(crate) struct Mismatches {
    kind: &'static str,
    pub(super) is_strict: bool,
    logged: Mutex<BTreeSet<(&'static str, String)>>,
    /// Where they are counted, and for which group. The term of a checkpoint has no instruments.
    pub(super) metric: Option<(Instruments, LeaseName)>,
}

impl Mismatches {
    pub(super) const fn new(kind: &'static str) -> Self {
        Self { kind, is_strict: false, logged: Mutex::new(BTreeSet::new()), metric: None }
    }

    /// Logs and counts a finding, unless one with the same cause was logged before.
    pub(super) fn log(&self, finding: &Finding) {
        let Finding { stored, name, description } = finding;
        let is_new = {
            let mut logged = lock(&self.logged);
            logged.len() < MAX_MISMATCHES && logged.insert((stored, name.clone()))
        };
        if is_new {
            tracing::warn!(target: TARGET, kind = self.kind, stored, name, error = description, "the program does not match what is stored");
            if let Some((instruments, group)) = &self.metric {
                instruments.entity_mismatch(group, stored);
            }
        }
    }

    /// Logs the findings of a row. Fails if the row must not be used.
    pub(super) fn admit(&self, findings: &[Finding]) -> Result<(), String> {
        for finding in findings {
            self.log(finding);
        }
        match findings.first() {
            Some(first) if self.is_strict => Err(first.description.clone()),
            _ => Ok(()),
        }
    }
}
