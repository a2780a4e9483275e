//! Limits the number of label values, because each one creates time series, which cost money.

use opentelemetry::{KeyValue, StringValue};
use std::{
    collections::HashMap,
    sync::{Arc, PoisonError, RwLock},
};

/// The label value of all names above the limit.
const OTHER: &str = "other";

/// The values of the label `key`. The first `limit` names get a dedicated value, and all others share one.
#[derive(Debug)]
pub(crate) struct Labels {
    key: &'static str,
    limit: usize,
    values: RwLock<HashMap<Arc<str>, StringValue>>,
}

impl Labels {
    pub(crate) fn new(key: &'static str, limit: usize) -> Self {
        Self { key, limit, values: RwLock::default() }
    }

    /// Returns the dedicated label of `name`, which is assigned on first use. Returns `None` if the name is
    /// new and the limit is reached.
    pub(crate) fn dedicated(&self, name: &str) -> Option<KeyValue> {
        if let Some(value) = self.values.read().unwrap_or_else(PoisonError::into_inner).get(name) {
            return Some(KeyValue::new(self.key, value.clone()));
        }

        let mut values = self.values.write().unwrap_or_else(PoisonError::into_inner);
        // Another thread may have added the name since the read lock was released.
        if values.len() >= self.limit && !values.contains_key(name) {
            return None;
        }
        let name: Arc<str> = name.into();
        let value = values.entry(name.clone()).or_insert_with(|| name.into());
        Some(KeyValue::new(self.key, value.clone()))
    }

    /// Returns the name's dedicated label, or else the shared label `other`.
    pub(crate) fn dedicated_or_other(&self, name: &str) -> KeyValue {
        self.dedicated(name).unwrap_or_else(|| KeyValue::new(self.key, OTHER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_the_limit_share_one_label() {
        let labels = Labels::new("lease", 2);
        let label_value = |name| labels.dedicated_or_other(name).value.to_string();
        assert_eq!(["a", "b", "c", "a", "d"].map(label_value), ["a", "b", "other", "a", "other"]);
        assert_eq!(labels.dedicated("c"), None);
        assert_eq!(Labels::new("lease", 0).dedicated_or_other("a").value.as_str(), "other");
    }
}
