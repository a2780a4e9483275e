//! The colours of replicas. A replica keeps its colour while others come and go, so that a shard's cell
//! changes colour only when the shard moves.

use leasehold_core::internal::sync::lock;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
};

/// The number of colour classes in the style sheet: `c0`, `c1` and so on.
const COLOURS: usize = 10;

/// Assigns colours to replicas, and reuses the least recently shown colour when none is free.
#[derive(Default)]
pub(super) struct Palette {
    /// At most one entry for each colour, the least recently shown first.
    assignments: Mutex<Vec<Assignment>>,
}

struct Assignment {
    replica: String,
    colour: usize,
}

impl Palette {
    /// Returns the colours for one page. They are distinct, unless there are more replicas than colours.
    pub(super) fn assign<'a>(&self, replicas: &BTreeSet<&'a str>) -> BTreeMap<&'a str, usize> {
        let mut assignments = lock(&self.assignments);
        let (mut on_page, mut off_page): (Vec<_>, Vec<_>) =
            assignments.drain(..).partition(|entry| replicas.contains(entry.replica.as_str()));

        let mut colours = BTreeMap::new();
        for (index, &replica) in replicas.iter().enumerate() {
            let colour = if let Some(entry) = on_page.iter().find(|entry| entry.replica == replica) {
                entry.colour
            } else if let Some(colour) = take_colour(&on_page, &mut off_page) {
                on_page.push(Assignment { replica: replica.to_owned(), colour });
                colour
            } else {
                // All colours are on this page, so repeat one without recording it.
                index % COLOURS
            };
            colours.insert(replica, colour);
        }
        assignments.extend(off_page.into_iter().chain(on_page));
        colours
    }
}

/// Returns an unused colour, or else evicts the oldest entry of `off_page` and returns its colour.
fn take_colour(on_page: &[Assignment], off_page: &mut Vec<Assignment>) -> Option<usize> {
    // Colours are handed out in ascending order, so the number of entries is the first unused one.
    let first_unused = on_page.len() + off_page.len();
    if first_unused < COLOURS {
        Some(first_unused)
    } else if off_page.is_empty() {
        None
    } else {
        Some(off_page.remove(0).colour)
    }
}

#[test]
fn a_replica_keeps_its_colour_while_others_come_and_go() {
    let palette = Palette::default();
    let first = palette.assign(&["m", "z"].into());
    for round in 0..3 * COLOURS {
        let new_replica = format!("a{round}");
        let colours = palette.assign(&[&*new_replica, "m", "z"].into());
        assert_eq!((colours["m"], colours["z"]), (first["m"], first["z"]));
        assert_eq!(BTreeSet::from_iter(colours.values()).len(), 3);
    }
    let many_replicas = Vec::from_iter((0..3 * COLOURS).map(|number| number.to_string()));
    let colours = palette.assign(&many_replicas.iter().map(String::as_str).collect());
    assert_eq!(BTreeSet::from_iter(colours.into_values()), (0..COLOURS).collect());
}
