//! The filter of the operator's commands. It selects work by its key, type, error and age.

use super::{Work, cause::Cause};
use std::time::Duration;

/// Work is selected if it meets all conditions that are set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// A prefix of the key.
    pub prefix: Option<String>,
    /// The type of the work: `message`, `timer`, `task`, `result` or `alarm`.
    pub trigger: Option<String>,
    /// The variant of the protocol, or the type of a task.
    pub variant: Option<String>,
    /// The name of a timer or task.
    pub name: Option<String>,
    /// A substring of the latest error.
    pub error: Option<String>,
    /// The minimum age. Ages are measured from [`Work::since_at_ms`] by the database's clock. Work without
    /// that timestamp matches neither age condition.
    pub older_than: Option<Duration>,
    /// The maximum age, exclusive.
    pub newer_than: Option<Duration>,
    /// The id of a [`Group`](super::Group).
    pub group: Option<String>,
}

impl Filter {
    /// Whether the filter selects all work.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether `work` meets all conditions.
    pub(super) fn selects(&self, work: &Work) -> bool {
        self.prefix.as_ref().is_none_or(|prefix| work.key.starts_with(prefix))
            && self.matches_type(work)
            && self.matches_error(work)
            && self.matches_age(work)
            && self.group.as_ref().is_none_or(|group| Cause::of(work).id == *group)
    }

    fn matches_type(&self, work: &Work) -> bool {
        self.trigger.as_ref().is_none_or(|trigger| work.trigger == *trigger)
            && (self.variant.is_none() || work.variant == self.variant)
            && (self.name.is_none() || work.name == self.name)
    }

    fn matches_error(&self, work: &Work) -> bool {
        let Some(substring) = &self.error else { return true };
        work.error.as_ref().is_some_and(|error| error.contains(substring))
    }

    fn matches_age(&self, work: &Work) -> bool {
        let Some(age) = work.age() else { return self.older_than.is_none() && self.newer_than.is_none() };
        self.older_than.is_none_or(|min_age| age >= min_age)
            && self.newer_than.is_none_or(|max_age| age < max_age)
    }
}
