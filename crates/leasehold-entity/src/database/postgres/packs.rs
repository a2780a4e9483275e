//! Puts the receipts of a batch into few rows, because a row and its three index entries cost more than the change of a state.
//! `sql/tables.sql` has the format.

use super::text;
use crate::database::{Part, Receipt};
use std::collections::BTreeMap;

/// The digits at the end of an id that are not in the name of its pack.
const DIGITS: usize = 2;

#[derive(Default)]
pub(super) struct Packs<'a> {
    /// In their order.
    pub(super) ids: Vec<&'a str>,
    pub(super) replies: Vec<String>,
}

impl<'a> Packs<'a> {
    pub(super) fn of(parts: &'a [Part]) -> Self {
        let mut packs = BTreeMap::<_, (usize, String)>::new();
        for (_, receipt) in parts.iter().flat_map(|part| &part.receipts) {
            let Some((id, digits)) = split(receipt) else { continue };
            let (count, replies) = packs.entry(id).or_default();
            *count += 1;
            replies.extend([";", digits, &text(&receipt.reply)]);
        }
        let packs =
            packs.into_iter().filter_map(|(id, (count, replies))| (count > 1).then_some((id, replies)));
        let (ids, replies) = packs.collect();
        Self { ids, replies }
    }

    pub(super) fn has(&self, receipt: &Receipt) -> bool {
        split(receipt).is_some_and(|(id, _)| self.ids.binary_search(&id).is_ok())
    }
}

fn split(receipt: &Receipt) -> Option<(&str, &str)> {
    receipt.id.split_at_checked(receipt.id.len().checked_sub(DIGITS)?).filter(|_| receipt.is_anonymous)
}
