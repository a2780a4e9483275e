//! Each replica starts an import, and then a send to all keys, beside which some of the imported entities are deleted.

use crate::support::{
    tables::count,
    waits::{PATIENCE, TTL, until_count, with_faults},
};
use leasehold::Term;
use leasehold_entity::prelude::*;
use leasehold_test_cluster::Cluster;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::sleep;

const KEYS: u32 = 120;
/// The source is slow, and has short pages, so that the faults meet many commits of the import.
const PAGE: usize = 4;
const PAGE_TAKES: Duration = Duration::from_millis(500);
const FAULTS_FOR: Duration = Duration::from_secs(40);
/// Each key with a multiple of this as its number deletes itself.
const DELETED_EVERY: u32 = 3;

#[test]
#[ignore = "takes long"]
fn a_bulk_send_reaches_each_key_once() {
    crate::databases::run(crate::seeds(4), simulate);
}

#[derive(Serialize, Deserialize)]
enum Msg {
    Import(u32),
    Delete,
    Bonus,
}

protocol!(Msg, name = "member");

#[derive(Default, Serialize, Deserialize)]
struct Member {
    imports: u32,
    bonuses: u32,
}

impl Entity for Member {
    const KIND: &str = "member";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match msg {
            Msg::Import(number) => {
                self.imports += 1;
                if number % DELETED_EVERY == 0 {
                    let key = turn.key().to_owned();
                    turn.send::<Self>(key, Msg::Delete);
                }
            }
            Msg::Delete => {
                // The send to all keys finds this state meanwhile, if it was among the last ones.
                sleep(4 * PAGE_TAKES).await;
                turn.delete();
            }
            Msg::Bonus => self.bonuses += 1,
        }
        Ok(())
    }
}

async fn read_page(after: Option<u32>) -> Result<Vec<(u32, String, Msg)>, BoxError> {
    sleep(PAGE_TAKES).await;
    let numbers = (after.unwrap_or(0) + 1..=KEYS).take(PAGE);
    Ok(numbers.map(|number| (number, format!("m{number}"), Msg::Import(number))).collect())
}

async fn work(storage: Storage, term: Term) -> Result<(), BoxError> {
    if !storage.send_to_many::<Member, _, _>(&term, read_page).await?.is_done {
        return Ok(());
    }
    // A key that gets its state during a send to all may be left out.
    while count(r#"@message WHERE body LIKE '{"Import"%'"#) > 0 {
        sleep(PAGE_TAKES).await;
    }
    if storage.send_to_all::<Member>(&term, |_| Msg::Bonus).await?.is_done {
        term.quiescing().await;
    }
    Ok(())
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let main = async |replica: Replica| {
        let group = replica.node.shards("members", 4).ttl(TTL);
        replica.serve_entities(group, replica.storage.host::<Member>(())).await?;
        let storage = replica.storage.clone();
        Ok(replica.node.election("import").ttl(TTL).lead(move |term| work(storage.clone(), term)).await?)
    };
    cluster.start(2, main).await;
    let done = r#"@state WHERE kind = 'checkpoint' AND CAST(state AS text) LIKE '%"is_done":true%'"#;
    with_faults(cluster, FAULTS_FOR, until_count(PATIENCE, "I20: the sends end", done, 2)).await;
    until_count(PATIENCE, "I20: the messages are handled", "@message", 0).await;

    let kept = (KEYS - KEYS / DELETED_EVERY) as usize;
    let right = r#"@state WHERE kind = 'member' AND CAST(state AS text) = '{"imports":1,"bonuses":1}'"#;
    assert_eq!(count(right), kept, "I22: the keys that have got each message once");
    assert_eq!(count("@state WHERE kind = 'member'"), kept, "a deleted entity is back");
    Ok(())
}
