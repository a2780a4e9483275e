//! Counts the stored states of a kind (a type of entity) by format version.

use super::{Admin, Result, read_error};
use crate::database::states;
use std::collections::BTreeMap;

/// How many keys one request reads. That takes a few milliseconds, however large the kind is.
const PAGE_KEYS: usize = 5000;

impl Admin {
    /// Returns the number of states for each format version. They are read page by page without a common
    /// snapshot, so the counts are approximate while states change. Fails for an unknown kind.
    pub async fn versions(&self, kind: &str) -> Result<BTreeMap<i64, u64>> {
        self.require_kind(kind).await?;
        let mut counts = BTreeMap::new();
        let mut after = String::new();
        loop {
            let page =
                states::versions(&*self.database, kind, &after, PAGE_KEYS).await.map_err(read_error)?;
            if page.is_empty() {
                return Ok(counts);
            }
            for state in page {
                *counts.entry(state.version).or_default() += 1;
                after = state.key;
            }
        }
    }
}
