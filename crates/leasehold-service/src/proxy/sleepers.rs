//! Lets the subscriber of a key sleep through the events of other keys.
//!
//! A subscriber that has read the whole buffer sleeps under the [bit](KeyFilter::bit_of) of its key, and holds up no
//! writer. An item wakes the sleepers of its events' bits, and tells them its position. A gap, or an event without a
//! key, wakes all.

use crate::{
    Gap, lock,
    ring::{Cursor, Ring},
    wire::{Batch, filter::KeyFilter, prefix::split_key},
};
use leasehold_runtime::Fence;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Weak},
};
use tokio::sync::oneshot;

/// A batch of events with the fencing token of their term, or a gap.
pub(super) type Item = Result<(Fence, Batch), Gap>;

/// The sleepers of one buffer, by their bits. It is locked during each push, so nobody falls asleep past an item.
#[derive(Default)]
pub(super) struct Sleepers(Mutex<HashMap<usize, Vec<Sleeper>>>);

struct Sleeper {
    cursor: Weak<Cursor>,
    wake: oneshot::Sender<u64>,
}

impl Sleepers {
    /// If `ring` ends at `next`, returns the position of the first later item that may concern `bit`, once there is one.
    pub(super) fn sleep(
        &self,
        ring: &Ring<Item>,
        next: u64,
        bit: usize,
        cursor: &Arc<Cursor>,
    ) -> Option<oneshot::Receiver<u64>> {
        let mut sleepers = lock(&self.0);
        if ring.end() != next {
            return None;
        }
        cursor.release();
        let of_bit = sleepers.entry(bit).or_default();
        // Dropped subscribers are removed only when the vector would grow, which amortizes the scan.
        if of_bit.len() == of_bit.capacity() {
            of_bit.retain(|sleeper| !sleeper.wake.is_closed());
        }
        let (wake, woken) = oneshot::channel();
        of_bit.push(Sleeper { cursor: Arc::downgrade(cursor), wake });
        Some(woken)
    }

    /// Is [`Ring::push`], and wakes those whom the items concern.
    pub(super) fn push(&self, ring: &Ring<Item>, items: impl IntoIterator<Item = (Item, usize)>) {
        let mut sleepers = lock(&self.0);
        let mut woken = Vec::new();
        ring.push((ring.end()..).zip(items).map(|(position, (item, size))| {
            take_concerned(&mut sleepers, &item, |of_bit| woken.push((position, of_bit)));
            (item, size)
        }));
        drop(sleepers);
        for (position, of_bit) in woken {
            for Sleeper { cursor, wake } in of_bit {
                let Some(cursor) = cursor.upgrade() else { continue };
                cursor.set(position);
                let _ = wake.send(position);
            }
        }
    }
}

fn take_concerned(
    sleepers: &mut HashMap<usize, Vec<Sleeper>>,
    item: &Item,
    mut take: impl FnMut(Vec<Sleeper>),
) {
    let Ok((_, batch)) = item else { return std::mem::take(sleepers).into_values().for_each(take) };
    let mut rest = &batch.events[..];
    while !sleepers.is_empty()
        && let Some(event) = Batch::next_event(&mut rest)
    {
        let Some((prefix, _)) = split_key(event) else {
            return std::mem::take(sleepers).into_values().for_each(take);
        };
        if let Some(of_bit) = sleepers.remove(&KeyFilter::bit_of(prefix)) {
            take(of_bit);
        }
    }
}
