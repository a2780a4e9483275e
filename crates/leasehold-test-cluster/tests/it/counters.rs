//! Two situations that random faults hardly reach: a restore between lone calls, and a blocked mailbox in the slot before another.

use crate::{
    SECOND,
    support::{
        keys::KEYS,
        tables::{count, execute, number, time},
        time::{HOUR, millis, now},
        waits::{TTL, until_count, until_ok},
    },
};
use leasehold_entity::prelude::*;
use leasehold_test_cluster::{Cluster, extension::sql};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// The fence and the process are the same after the restore, so only the sequence number shows that the cached state is wrong.
#[test]
#[ignore = "takes long"]
fn a_lone_call_does_not_build_on_a_turn_that_a_restore_has_undone() {
    crate::databases::run(crate::seeds(2), async |cluster| {
        let counter = start(cluster, 1).await?.key("a");
        let add = async |id: &str| until_ok("I20", async || call!(counter.once(id), Msg::Add)).await;
        // Any other commit would notice the restore first, so those of the start must be over.
        sleep(5 * SECOND).await;
        assert_eq!(add("kept").await, 1);
        let sequence = number("SELECT sequence FROM @owner").unwrap();
        assert_eq!(add("undone").await, 2);
        sql(&[
            &format!("UPDATE @owner SET sequence = {sequence}"),
            "UPDATE @state SET state = '1'",
            "DELETE FROM @receipt WHERE call_id = 'undone'",
        ])?;
        // A call without an id reads nothing before its turn. It may fail, because the restore ends the term.
        let next = call!(counter, Msg::Add);
        assert!(matches!(next, Ok(2) | Err(_)), "I14: a call has built on the undone turn: {next:?}");
        let total = add("undone").await;
        assert!(total == 3 || (total == 2 && next.is_err()), "I15: {next:?}, and then {total}");
        Ok(())
    });
}

#[test]
#[ignore = "takes long"]
fn a_blocked_mailbox_of_another_replica_does_not_hide_the_next_slot() {
    crate::databases::run(crate::seeds(2), async |cluster| {
        let counters = start(cluster, 2).await?;
        let [blocked, _, next] = &*KEYS;
        let have_two_owners = async || {
            let owners = [call!(counters.key(blocked), Msg::Owner), call!(counters.key(next), Msg::Owner)];
            match owners {
                [Ok(first), Ok(second)] if first != second => Ok(()),
                _ => Err(owners),
            }
        };
        until_ok("the balance", have_two_owners).await;
        for key in [blocked, next] {
            counters.key(key).tell(Msg::Block).await?;
        }
        until_count(5 * SECOND, "I20", "@message WHERE failures > 0", 2).await;
        execute(&format!("UPDATE @message SET due_at = {}", time(now() + millis(HOUR))));
        // Lets the owners' own retries pass. After that, only a search can find a message.
        sleep(5 * SECOND).await;
        assert_eq!(call!(counters.key(next), Msg::Add)?, 1);
        execute(&format!("UPDATE @message SET due_at = {} WHERE key = '{next}'", time(now())));
        until_count(5 * SECOND, "I20", &format!("@message WHERE key = '{next}'"), 0).await;
        assert_eq!(count("@message WHERE due_at IS NOT NULL"), 1, "the other mailbox is not blocked");
        Ok(())
    });
}

#[derive(Serialize, Deserialize)]
enum Msg {
    Add(Reply<u32>),
    /// Fails at zero.
    Subtract,
    /// Puts a `Subtract` into the counter's own mailbox.
    Block,
    Owner(Reply<u32>),
}
protocol!(Msg, name = "counter");

#[derive(Default, Serialize, Deserialize)]
struct Counter(u32);

impl Entity for Counter {
    const KIND: &str = "counter";
    type Protocol = Msg;
    /// The number of the replica.
    type Shared = u32;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Add(reply) => {
                self.0 += 1;
                reply.send(self.0);
            }
            Msg::Subtract => self.0 = self.0.checked_sub(1).ok_or("the counter is at zero")?,
            Msg::Block => {
                let key = turn.key().to_owned();
                turn.send::<Self>(key, Msg::Subtract);
            }
            Msg::Owner(reply) => reply.send(*turn.shared()),
        }
        Ok(())
    }
}

/// Starts one replica for each shard.
async fn start(cluster: &Cluster, shards: u32) -> Result<Entities<Msg>, BoxError> {
    for index in 0..shards {
        let program = async move |replica: Replica| {
            let group = replica.node.shards("counters", shards).ttl(TTL);
            Ok(replica.serve_entities(group, replica.storage.host::<Counter>(index)).await?)
        };
        cluster.start(1, program).await;
    }
    Ok(cluster.network.entities("counters", shards)?)
}
