//! A mailbox is full with its 10,000th message, and keeps out only the calls that send to it.
//!
//! This has no faults, because a process that has not counted yet lets every call in.

use crate::{
    SECOND,
    support::{
        keys::{Address, KINDS, slot_of},
        tables::{count, execute, number, time, with_numbers},
        time::{HOUR, millis, now},
    },
};
use leasehold_entity::{
    extension::admin::{Action, Admin, Selection},
    prelude::*,
};
use leasehold_service::{CallError, Reason};
use leasehold_test_cluster::Cluster;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::sleep;

const LIMIT: usize = 10_000;
/// The messages are counted every 2 s.
const COUNTED_WITHIN: Duration = Duration::from_millis(2500);

#[test]
#[ignore = "takes long"]
fn a_full_mailbox_refuses_its_own_senders_until_it_has_room() {
    crate::databases::run(crate::seeds(2), simulate);
}

#[derive(Serialize, Deserialize)]
enum Msg {
    /// With the side and the key of the receiver.
    Send(usize, String),
    Note,
}
protocol!(Msg, name = "inbox");

#[derive(Default, Serialize, Deserialize)]
struct Inbox<const SIDE: usize> {}

impl<const SIDE: usize> Entity for Inbox<SIDE> {
    const KIND: &str = KINDS[SIDE];
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Send(0, key) => turn.send::<Inbox<0>>(key, Msg::Note),
            Msg::Send(_, key) => turn.send::<Inbox<1>>(key, Msg::Note),
            Msg::Note => {}
        }
        Ok(())
    }
}

/// `name` and `due_at` are SQL. Each row has failed, so it waits until it is due.
fn insert(entity: Address, rows: usize, name: &str, due_at: &str) {
    let (kind, key) = (entity.kind(), entity.key);
    execute(&format!(
        "{} INSERT INTO @message (kind, key, slot, name, body, sent_at, due_at, failures)
        SELECT '{kind}', '{key}', {}, {name}, '\"Note\"', {}, {due_at}, 1 FROM numbers",
        with_numbers(rows),
        slot_of(key),
        time(now()),
    ));
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let main = async |replica: Replica| {
        replica
            .serve_entities(replica.node.shards(KINDS[0], 1), replica.storage.host::<Inbox<0>>(()))
            .await?;
        Ok(replica
            .serve_entities(replica.node.shards(KINDS[1], 1), replica.storage.host::<Inbox<1>>(()))
            .await?)
    };
    cluster.start(1, main).await;
    let sender = cluster.network.entities::<Msg>(KINDS[0], 1)?.key("sender").timeout(SECOND);
    let send = async |to: Address| sender.tell(Msg::Send(to.side, to.key.into())).await;
    let all = Address::all();
    let full = all[3 * (cluster.seed() as usize % 2)];
    let others: Vec<_> = all.into_iter().filter(|entity| *entity != full).collect();

    // None of the further rows may count towards the limit.
    let later = time(now() + millis(HOUR));
    insert(full, LIMIT - 1, "NULL", &later);
    insert(full, 1, "'timer'", &later);
    insert(full, 1, "NULL", "NULL");
    others.iter().for_each(|other| insert(*other, 1, "NULL", &later));
    sleep(COUNTED_WITHIN).await;
    assert_eq!(send(full).await, Ok(()), "I19: the mailbox has room for one more");

    sleep(COUNTED_WITHIN).await;
    assert_eq!(send(full).await, Err(CallError::NotDelivered(Reason::Overloaded)), "I21");
    assert_eq!(count(&full.rows("message")), LIMIT + 2, "I15: a refused call has sent its message");
    for other in others {
        assert_eq!(send(other).await, Ok(()), "I21: {other:?} is not full");
    }

    let id = number(&format!("SELECT max(id) FROM {}", full.rows("message")));
    let last = Selection { kind: full.kind(), key: None, id };
    assert_eq!(Admin::beside(&cluster.storage).await?.act(&last, Action::Drop, 1).await?.len(), 1);
    sleep(COUNTED_WITHIN).await;
    assert_eq!(send(full).await, Ok(()), "I20: the mailbox has room again");
    Ok(())
}
