//! Whether the work of a hold never began, and who was in its way.
//!
//! This belongs into `HoldError::Stopped`. But programs match that as `Stopped { name }`, so it can get no second field, and they
//! expect it of a caller that was still waiting, so that caller can get no other variant. The name carries it instead. The same holds
//! for `HoldError::NotAcquired`.

use super::LeaseName;
use std::{
    cmp::Ordering,
    hash::{Hash, Hasher},
    sync::Arc,
};

/// No part of the name: it is not compared, hashed, shown or stored. The box keeps the pointer thin, and so each name small.
#[derive(Clone, Default)]
pub(super) struct Unbegun(Option<Arc<Box<str>>>);

#[doc(hidden)]
impl LeaseName {
    /// The same name, for the error of a hold.
    #[must_use]
    pub fn with_unbegun(self, is_unbegun: bool) -> Self {
        Self(self.0, Unbegun(is_unbegun.then(Arc::default)))
    }

    /// The same name, for the error of a hold that these have kept out.
    #[must_use]
    pub fn with_blockers(self, blockers: Box<str>) -> Self {
        Self(self.0, Unbegun(Some(Arc::new(blockers))))
    }

    /// Who was in the way, as a clause.
    #[must_use]
    pub fn blockers(&self) -> Option<&str> {
        self.1.0.as_deref().map(AsRef::as_ref).filter(|text| !str::is_empty(text))
    }

    /// Whether the error with this name is about work that never began.
    #[must_use]
    pub const fn is_unbegun(&self) -> bool {
        self.1.0.is_some()
    }
}

impl PartialEq for Unbegun {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Unbegun {}

impl PartialOrd for Unbegun {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Unbegun {
    fn cmp(&self, _: &Self) -> Ordering {
        Ordering::Equal
    }
}

impl Hash for Unbegun {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}
