//! A program without any setting drops nothing that is stored, and accepts the ordinary uses of serde.

use super::{Customer, Msg, insert_due, serve};
use crate::cluster::{Cluster, MINUTE, assert_failed, on_both};
use leasehold::Term;
use leasehold_entity::{StorageError, TestEntity, extension::in_memory, prelude::*};
use leasehold_testkit::steps::TTL;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::SystemTime,
};
use tokio::time::sleep;

on_both!(
    after_a_rollback_the_call_fails_and_the_new_field_stays,
    after_a_rollback_the_save_fails_and_the_checkpoint_stays
);

async fn after_a_rollback_the_call_fails_and_the_new_field_stays(cluster: Cluster) {
    const ROW: &str = r#"{"visits":1,"credit":500}"#;
    let storage = cluster.storage().await;
    cluster.sql(&format!("INSERT INTO @state VALUES ('customer', 'ada', 2, '{ROW}')"));
    // Neither row keeps the replica from serving the other keys.
    cluster.sql("INSERT INTO @state VALUES ('customer', 'damaged', 2, '[]')");
    let served = serve(&cluster, storage.host::<Customer>(())).await.unwrap();
    assert_failed(
        call!(served.customers.key("ada").timeout(MINUTE), Msg::Visit),
        r#"add "credit" to `Entity::REMOVED_FIELDS`"#,
    );
    assert_eq!(cluster.sql("SELECT state FROM @state WHERE key = 'ada'"), ROW);
    assert_eq!(call!(served.customers.key("bob").timeout(MINUTE), Msg::Visit), Ok(1));
}

#[tokio::test(start_paused = true)]
async fn after_a_rollback_work_with_a_new_field_waits() {
    const MESSAGE: &str = r#"{"Add":{"visits":1,"credit":500}}"#;
    const OF_MESSAGE: &str = r#""Add.credit" to `Entity::REMOVED_MESSAGE_FIELDS`"#;
    for (row, remedy) in [
        (format!("NULL, NULL, 1, '{MESSAGE}'"), OF_MESSAGE),
        (format!("'timer', NULL, 1, '{MESSAGE}'"), OF_MESSAGE),
        (
            r#"'task', 'import', 1, '{"visits":1,"credit":500}'"#.into(),
            r#""credit" to `Task::REMOVED_FIELDS`"#,
        ),
    ] {
        let (storage, _, sql) = in_memory(SystemTime::UNIX_EPOCH + 600 * MINUTE).await.unwrap();
        insert_due(&sql, &row);
        let served = serve(&Cluster::memory().await, storage.host::<Customer>(())).await.unwrap();
        sleep(MINUTE / 6).await;
        assert_eq!(call!(served.customers.key("ada"), Msg::Count), Ok(0), "{row}");
        let waiting = format!("SELECT count(*) FROM @message WHERE due_at > 0 AND error LIKE '%{remedy}%'");
        assert_eq!(sql(&[&waiting]).unwrap(), Some(1), "{row}");
    }
}

async fn after_a_rollback_the_save_fails_and_the_checkpoint_stays(cluster: Cluster) {
    let storage = cluster.storage().await;
    let stored = storage.stored_checkpoint("feed");
    let newer = json!({ "visits": 1, "credit": 500 });
    stored.reset(1, &newer).await.unwrap();
    let work = async |term: Term| {
        let mut checkpoint = storage.checkpoint(&term).await?;
        let saved = checkpoint.save(1, &Customer { visits: 2 }).await;
        assert!(
            matches!(&saved, Err(StorageError::Unreadable(why)) if why.contains("new version")),
            "{saved:?}"
        );
        assert_eq!(stored.load(1).await?, Some(newer.clone()));
        checkpoint.save(2, &Customer { visits: 2 }).await
    };
    let node = cluster.node("a").await;
    node.lease("feed").ttl(TTL).hold_scoped(work).await.unwrap().output.unwrap();
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Profile {
    #[serde(alias = "nick")]
    display_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    email: Option<String>,
    #[serde(skip_serializing_if = "is_one")]
    level: u8,
    #[serde(skip_serializing_if = "HashSet::is_empty")]
    tags: HashSet<String>,
    by_year: HashMap<u16, Address>,
    #[serde(skip)]
    _cache: Vec<u8>,
    #[serde(skip_deserializing)]
    summary: String,
    contact: Option<Contact>,
    #[serde(flatten)]
    address: Option<Address>,
    #[serde(flatten)]
    rest: BTreeMap<String, Value>,
}

#[derive(Serialize, Deserialize)]
struct Address {
    #[serde(alias = "town")]
    city: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_verified: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Contact {
    Phone(u64),
    Person {
        name: String,
    },
    /// It is read as `Person`.
    Agent {
        name: String,
        firm: String,
    },
}

const fn is_one(level: &u8) -> bool {
    *level == 1
}

#[derive(Serialize, Deserialize)]
enum Edit {
    Touch,
    HireAgent,
}

protocol!(Edit, name = "profile");

impl Entity for Profile {
    const KIND: &str = "profile";
    type Protocol = Edit;
    type Shared = ();

    async fn handle(&mut self, edit: Edit, _: &mut Turn<Self>) -> Result<(), BoxError> {
        self.display_name.push('!');
        self.summary = format!("about {}", self.display_name);
        if matches!(edit, Edit::HireAgent) {
            self.contact = Some(Contact::Agent { name: "Bob".into(), firm: "Acme".into() });
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn ordinary_uses_of_serde_are_not_refused() {
    let rows = [
        json!({}),
        json!({ "nick": "ada", "email": null, "level": 1, "tags": [] }),
        json!({ "email": "a@b", "level": 3, "tags": ["a", "b", "c", "d"], "summary": "old", "contact": 7 }),
        json!({ "byYear": { "1840": { "town": "London" }, "1850": { "city": "Paris", "is_verified": false } } }),
        json!({ "town": "London", "is_verified": true, "contact": { "name": "Bob" } }),
        json!({ "city": "London", "credit": 500, "more": { "of": ["it"] } }),
    ];
    let (storage, _, sql) = in_memory(SystemTime::UNIX_EPOCH).await.unwrap();
    for (key, row) in rows.iter().enumerate() {
        sql(&[&format!("INSERT INTO @state VALUES ('profile', '{key}', 1, '{row}')")]).unwrap();
    }
    let replica = Replica::in_memory().await.unwrap();
    let group = replica.node.shards("profiles", 1);
    let profiles = replica.serve_entities(group, storage.host::<Profile>(())).await.unwrap();
    for (key, row) in rows.iter().enumerate() {
        for _ in 0..2 {
            assert_eq!(profiles.key(key.to_string()).tell(Edit::Touch).await, Ok(()), "{row}");
        }
    }
    let report = storage.check::<Profile>().run().await.unwrap();
    assert!(report.mismatches.is_empty(), "{report}");
}

#[tokio::test]
async fn a_test_entity_refuses_what_a_replica_would() {
    let mut profile = TestEntity::<Profile>::new("ada", ());
    profile.tell(Edit::Touch).await.unwrap();
    assert_failed(profile.tell(Edit::HireAgent).await, "firm` from a stored state");
}
