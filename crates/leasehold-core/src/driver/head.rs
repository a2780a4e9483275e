//! The *head* of a roster, and the *wake-ups* of the nodes in it. These let the waiters that are far back
//! sleep: they neither watch the lease nor read the whole roster.
//!
//! A waiter whose node can be woken has a [`Label`] at the beginning of its entry's value. Labelled entries
//! are ordered by their rank, and then by their creation. The head for a number of nodes ends before the first
//! labelled entry of a further node. Entries without a label always belong to it.
//!
//! A wake-up is not stored. It is an [`Event::Touched`](super::Event::Touched) with the key from
//! [`Label::wake_up_key`], and goes to the subscribers of that key's group as a message would.

use super::{Collection, Key, Listed};
use std::{collections::HashSet, hash::Hash};

/// What the value of a labelled entry begins with. The three fields of the label follow without a separator.
pub const LABEL_PREFIX: &str = r#"{"wake":""#;
/// The length of each field of a label, in bytes.
pub const FIELD_LEN: usize = 8;
/// Precedes the address in the group of a wake-up.
pub const WAKE_UP_PREFIX: &str = "wake~";

/// What a driver must know of a waiter. This is a stored format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Label<'a> {
    /// Hex digits, which sort lower for a higher priority.
    pub rank: &'a str,
    /// Decimal digits, which name the client of the store that receives the wake-ups.
    pub address: &'a str,
    /// Hex digits, which tell the queues of one client apart. Together with the address, they identify a node.
    pub queue: &'a str,
}

impl<'a> Label<'a> {
    /// Returns the label in the value of an entry, if it has one.
    #[must_use]
    pub fn of(value: &'a str) -> Option<Self> {
        let fields = value.strip_prefix(LABEL_PREFIX)?;
        let field = |index: usize| fields.get(index * FIELD_LEN..(index + 1) * FIELD_LEN);
        Some(Self { rank: field(0)?, address: field(1)?, queue: field(2)? })
    }

    /// Returns the key that tells this waiter that it is among the first `nodes`.
    #[must_use]
    pub fn wake_up_key(&self, nodes: usize) -> Key {
        let group = format!("{WAKE_UP_PREFIX}{}", self.address);
        Key::new(Collection::Message, &group, &format!("{} {nodes}", self.queue))
    }
}

/// The answer to [`Driver::head`](super::Driver::head).
#[derive(Debug)]
pub struct Head {
    /// The entries of the head, in the order of their creation.
    pub entries: Listed,
    /// What was left out, if anything.
    pub cut: Option<Cut>,
}

/// The labelled entries behind a head.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cut {
    /// The rank of the first.
    pub rank: String,
    /// Their number.
    pub omitted: usize,
}

/// Takes the node of each entry in order, and returns the index at which the head for `nodes` ends. Returns
/// `None` if there is no further node.
pub(crate) fn end_of_head<N: Eq + Hash>(line: impl IntoIterator<Item = N>, nodes: usize) -> Option<usize> {
    let mut seen = HashSet::new();
    line.into_iter().position(|node| seen.insert(node) && seen.len() > nodes)
}
