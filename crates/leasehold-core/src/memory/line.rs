//! The head of a roster in memory, and the nodes that a withdrawal wakes.

use crate::driver::{
    Entry, Key,
    head::{Cut, Head, Label, end_of_head},
};
use std::collections::HashSet;

/// The labelled entries of a roster, in their order.
fn line(entries: &[(Key, Entry)]) -> Vec<(&Key, Label<'_>)> {
    let mut line: Vec<_> =
        entries.iter().filter_map(|(key, entry)| Some((key, Label::of(&entry.value)?))).collect();
    line.sort_by_key(|(_, label)| label.rank);
    line
}

fn end_of(line: &[(&Key, Label<'_>)], nodes: usize) -> usize {
    end_of_head(line.iter().map(|(_, label)| (label.address, label.queue)), nodes).unwrap_or(line.len())
}

/// Returns the head of `entries`, which are in the order of their creation.
pub(super) fn head(entries: &[(Key, Entry)], nodes: usize) -> Head {
    let line = line(entries);
    let tail = &line[end_of(&line, nodes)..];
    let omitted: HashSet<&Key> = tail.iter().map(|(key, _)| *key).collect();
    let listed = entries.iter().filter(|(key, _)| !omitted.contains(key));
    Head {
        entries: listed.map(|(key, entry)| (key.clone(), Ok(entry.clone()))).collect(),
        cut: tail.first().map(|(_, first)| Cut { rank: first.rank.to_owned(), omitted: tail.len() }),
    }
}

/// Returns the keys of the wake-ups that the removal of `leaver` from `entries` causes. They may repeat.
pub(super) fn wake_ups(entries: &[(Key, Entry)], leaver: &Key, nodes: usize) -> Vec<Key> {
    let mut line = line(entries);
    let Some(position) = line.iter().position(|(key, _)| *key == leaver) else { return Vec::new() };
    line.remove(position);
    let end = end_of(&line, nodes);
    if position > end {
        return Vec::new();
    }
    line[..end].iter().map(|(_, label)| label.wake_up_key(nodes)).collect()
}
