//! Rows that another version of a program has written.

use crate::{
    agent::{Agent, Agents, JobOf, World, note, send, start},
    cluster::{Cluster, MINUTE, assert_failed, group, network, on_both},
};
use leasehold::BoxError;
use leasehold_entity::{
    Entities, Entity, EntityRef, Host, Turn,
    extension::{
        Sql,
        admin::{Admin, Order},
        in_memory,
    },
};
use leasehold_service::{Reply, call, protocol};
use serde::{Deserialize, Serialize};
use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};
use tokio::time::sleep;

on_both!(a_row_is_upgraded_with_its_next_change_and_never_replaced_by_the_default);

#[derive(Serialize, Deserialize)]
pub(crate) enum Msg {
    Deposit(u64, Reply<u64>),
}

protocol!(Msg, name = "account");

/// Version 1 was a number of euros. Version 3 is announced.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Account {
    cents: u64,
}

impl Entity for Account {
    const KIND: &str = "account";
    const VERSION: u32 = 2;
    const READS_UP_TO: u32 = 3;
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, Msg::Deposit(cents, reply): Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
        self.cents += cents;
        reply.send(self.cents);
        Ok(())
    }

    fn upgrade(_: u32, json: &str) -> Result<Self, BoxError> {
        Ok(Self { cents: 100 * json.parse::<u64>()? })
    }
}

async fn a_row_is_upgraded_with_its_next_change_and_never_replaced_by_the_default(cluster: Cluster) {
    let (node, storage) = (cluster.node("a").await, cluster.storage().await);
    cluster.sql(
        r#"INSERT INTO @state VALUES ('account', 'old', 1, '7'), ('account', 'next', 3, '{"cents":1}'),
        ('account', 'newer', 4, '{"cents":1,"limit":5}'), ('account', 'odd', 1, '[]'), ('account', 'damaged', 2, '{"cents":"secret"}')"#,
    );
    let network = network(&node).await;
    let _shards = storage.host::<Account>(()).serve(&network, group(&node, "accounts", 1)).await.unwrap();
    let accounts = Entities::<Msg>::new(&network, "accounts", 1).unwrap();
    let deposit = async |account: EntityRef<Msg>, cents| call!(account.timeout(MINUTE), Msg::Deposit, cents);
    let row = |key: &str| cluster.sql(&format!("SELECT version, state FROM @state WHERE key = '{key}'"));

    assert_eq!((deposit(accounts.key("old"), 0).await, row("old")), (Ok(700), "1|7".into()));
    assert_eq!((deposit(accounts.key("old"), 5).await, row("old")), (Ok(705), r#"2|{"cents":705}"#.into()));
    assert_eq!((deposit(accounts.key("next"), 5).await, row("next")), (Ok(6), r#"3|{"cents":6}"#.into()));
    for (key, cause) in [("newer", "versions up to 3"), ("odd", "invalid digit"), ("damaged", "expected u64")]
    {
        let (before, result) = (row(key), deposit(accounts.key(key), 5).await);
        assert!(!format!("{result:?}").contains("secret"));
        assert_failed(result, cause);
        assert_eq!(row(key), before);
    }
    cluster.sql(r#"UPDATE @state SET state = '{"cents":2}' WHERE key = 'damaged'"#);
    assert_eq!(deposit(accounts.key("damaged"), 5).await, Ok(7), "a repair is found at once");
}

/// Long enough for more attempts than any work here may fail.
const DEPLOY: Duration = Duration::from_mins(5);

/// A program of one replica, whose messages are dead letters after two failures, and a way to its tables.
async fn serve(cluster: &Cluster, world: &Arc<World>) -> (Agents, Sql) {
    let (storage, _, sql) = in_memory(SystemTime::UNIX_EPOCH + 600 * MINUTE).await.unwrap();
    let set = |host: Host<Agent>| host.task::<JobOf<false>>().max_failures(2);
    (Agents::on(cluster, storage, "a", world, set).await, sql)
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_task_that_a_program_cannot_read_waits_without_a_failure_and_is_listed() {
    for (damage, repair, cause) in [
        ("task = 'newer'", "task = 'job'", "has not registered"),
        ("body = '!' || body", "body = substr(body, 2)", "cannot be read"),
    ] {
        let cluster = Cluster::memory().await;
        let world = World::new(1);
        let (agents, sql) = serve(&cluster, &world).await;
        sql(&[&format!(
            "CREATE TRIGGER newer AFTER INSERT ON @message BEGIN UPDATE @message SET {damage}; END"
        )])
        .unwrap();
        agents.tell("x", [start("job", [note("result")])]).await.unwrap();
        sleep(DEPLOY).await;
        let admin = Admin::beside(&agents.storage).await.unwrap();
        let listed = admin.stuck("agent", Order::Failures, 9).await.unwrap().keys;
        assert!(matches!(&listed[..], [x] if x.error.as_ref().unwrap().contains(cause)), "{listed:?}");
        assert_eq!(sql(&["SELECT failures FROM @message"]).unwrap(), Some(0));

        sql(&[&format!("UPDATE @message SET {repair}")]).unwrap();
        sleep(MINUTE).await;
        agents.until("x", &["result"]).await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn a_message_waits_for_a_program_that_can_read_it_and_its_state() {
    let newer_variant = "UPDATE @message SET body = replace(body, 'Do', 'Newer')";
    let newer_protocol = "UPDATE @message SET version = 99";
    let newer_state = r#"INSERT OR IGNORE INTO @state VALUES ('agent', 'y', 99, '{"log":[]}')"#;
    for (damage, repair) in [
        (newer_variant, "UPDATE @message SET body = replace(body, 'Newer', 'Do')"),
        (newer_protocol, "UPDATE @message SET version = NULL"),
        (newer_state, "UPDATE @state SET version = 1"),
    ] {
        let cluster = Cluster::memory().await;
        let (agents, sql) = serve(&cluster, &World::new(0)).await;
        sql(&[&format!("CREATE TRIGGER newer AFTER INSERT ON @message BEGIN {damage}; END")]).unwrap();
        agents.tell("x", [send("y", [note(1)]), send("y", [note(2)])]).await.unwrap();
        sleep(DEPLOY).await;
        assert_eq!(sql(&["SELECT count(due_at) FROM @message"]).unwrap(), Some(2), "{damage}");

        sql(&[repair]).unwrap();
        sleep(MINUTE).await;
        agents.until("y", &["1", "2"]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_message_that_no_program_can_read_becomes_a_dead_letter() {
    // A message from SQL has no version.
    for (version, age) in [("NULL", Duration::ZERO), ("1", 60 * MINUTE)] {
        let cluster = Cluster::memory().await;
        let (agents, sql) = serve(&cluster, &World::new(0)).await;
        sql(&[&format!(
            "CREATE TRIGGER damage AFTER INSERT ON @message BEGIN
            UPDATE @message SET body = '!', version = {version}, sent_at = sent_at - {}; END",
            age.as_millis()
        )])
        .unwrap();
        agents.tell("x", [send("y", [])]).await.unwrap();
        sleep(MINUTE / 6).await;
        assert_eq!(sql(&["SELECT count(*) FROM @message WHERE due_at IS NULL"]).unwrap(), Some(1));
    }
}
