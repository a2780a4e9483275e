//! What the sleeping queues of one client share with its subscriber: the address of their wake-ups, and the
//! wish to hear no more of their leases. [`driver::head`](crate::driver::head) explains sleeping.

use crate::{
    AttemptId, Candidacy, ReplicaId,
    driver::{
        Key,
        head::{FIELD_LEN, WAKE_UP_PREFIX},
    },
    roster::WakeUp,
};
use tokio::sync::{Notify, broadcast};

/// How many wake-ups wait for a slow reader. Beyond that, it learns that it has missed some.
const BUFFERED_WAKE_UPS: usize = 256;

pub(super) struct Sleepers {
    /// The [address](crate::driver::head::Label::address) of this client. It is random, because processes can
    /// share a replica id.
    address: String,
    /// The name under which the subscriber listens for that address.
    pub(super) recipient: ReplicaId,
    pub(super) wake_up_tx: broadcast::Sender<WakeUp>,
    /// Notified when a queue falls asleep.
    pub(super) fallen_asleep: Notify,
}

impl Sleepers {
    pub(super) fn new() -> Self {
        let number = u32::from_be_bytes(AttemptId::random().queue_prefix()) % 10_u32.pow(FIELD_LEN as u32);
        let address = format!("{number:0FIELD_LEN$}");
        let recipient = ReplicaId::from_stored(format!("{WAKE_UP_PREFIX}{address}"));
        Self {
            address,
            recipient: recipient.expect("the name is short, and has only printable characters"),
            wake_up_tx: broadcast::Sender::new(BUFFERED_WAKE_UPS),
            fallen_asleep: Notify::new(),
        }
    }

    /// Returns the fields of the label for an entry of this client, if it is wakeable.
    pub(super) fn label(&self, candidacy: &Candidacy) -> Option<String> {
        if !candidacy.id.is_wakeable() {
            return None;
        }
        let rank = i32::MAX.abs_diff(candidacy.priority);
        let queue = u32::from_be_bytes(candidacy.id.queue_prefix());
        Some(format!("{rank:08x}{}{queue:08x}", self.address))
    }

    /// Passes on the wake-up that an event with this key stands for.
    pub(super) fn on_event(&self, key: &Key) {
        self.wake(parse_wake_up(&key.item).unwrap_or(WakeUp::Missed));
    }

    pub(super) fn wake(&self, wake_up: WakeUp) {
        // This fails only if nobody listens any more.
        self.wake_up_tx.send(wake_up).ok();
    }
}

/// Returns the priority that the rank of a label stands for.
pub(super) fn priority_of(rank: &str) -> Option<i32> {
    i32::MAX.checked_sub_unsigned(u32::from_str_radix(rank, 16).ok()?)
}

fn parse_wake_up(item: &str) -> Option<WakeUp> {
    let (queue, nodes) = item.split_once(' ')?;
    let queue = u32::from_str_radix(queue, 16).ok()?.to_be_bytes();
    Some(WakeUp::Near { queue, nodes: nodes.parse().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        LeaseName,
        driver::head::{LABEL_PREFIX, Label},
    };

    #[test]
    fn a_label_sorts_by_priority_and_leads_back_to_its_queue() {
        let sleepers = Sleepers::new();
        let values = [i32::MAX, 1, 0, -1, i32::MIN].map(|priority| {
            let candidacy = Candidacy {
                name: LeaseName::new("report").unwrap(),
                replica: ReplicaId::new("a").unwrap(),
                id: AttemptId::from_bytes(*b"\0QQQ456789abcdef").into_wakeable(),
                priority,
            };
            let value = format!("{LABEL_PREFIX}{}", sleepers.label(&candidacy).unwrap());
            let label = Label::of(&value).unwrap();
            assert_eq!(priority_of(label.rank), Some(priority));
            let key = label.wake_up_key(7);
            assert_eq!(*key.group, *sleepers.recipient.as_str());
            assert_eq!(parse_wake_up(&key.item), Some(WakeUp::Near { queue: *b"\0QQQ", nodes: 7 }));
            value
        });
        assert!(values.is_sorted(), "{values:?}");
    }
}
