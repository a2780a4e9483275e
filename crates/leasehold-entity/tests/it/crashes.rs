//! Work that ends its process is set aside, with real processes and databases. The test cluster has the other triggers, and the kills.

use crate::{
    cart,
    cluster::{Cluster, SECOND, items, network, on_both},
};
use leasehold::{BoxError, Node, shards::Layout};
use leasehold_entity::{
    Entity, Run, Storage, Task, Turn,
    extension::admin::{Action, Admin, Selection},
};
use leasehold_service::protocol;
use leasehold_testkit::{
    process::{Process, is_role},
    steps::{TTL, eventually},
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

on_both!(
    a_new_alarm_does_not_inherit_the_crashes_of_the_one_that_it_has_replaced,
    a_term_without_work_does_not_hide_a_crash_from_the_search_for_suspects,
    #[ignore = "takes long"]
    a_message_a_timer_a_task_and_an_alarm_that_end_their_process_become_dead_letters
);

const ROLE: &str = "crashes::role_of_replica";
const DATABASE: &str = "TEST_DATABASE";
const IS_MENDED: &str = "TEST_IS_MENDED";

#[derive(Serialize, Deserialize)]
enum Msg {
    Note,
    Crash,
    Timer,
    Task,
    Alarm,
}
protocol!(Msg, name = "fragile");

/// Counts its notes, and the work that has not crashed.
#[derive(Default, Serialize, Deserialize)]
struct Fragile(u32);

/// As an abort does, but without a dump.
fn crash() {
    if std::env::var_os(IS_MENDED).is_none() {
        std::process::exit(70);
    }
}

impl Entity for Fragile {
    const KIND: &str = "fragile";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Note => self.0 += 1,
            Msg::Crash => self.alarm(turn).await?,
            Msg::Timer => turn.timer("t", Duration::ZERO, Msg::Crash),
            Msg::Task => turn.start("t", Doomed),
            Msg::Alarm => turn.alarm_in(Duration::ZERO),
        }
        Ok(())
    }

    async fn alarm(&mut self, _: &mut Turn<Self>) -> Result<(), BoxError> {
        crash();
        self.0 += 1;
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Doomed;

impl Task for Doomed {
    const KIND: &str = "doomed";
    type Entity = Fragile;

    async fn run(self, _: &Run<Fragile>) -> Result<Msg, BoxError> {
        tokio::time::sleep(SECOND / 20).await;
        crash();
        Ok(Msg::Note)
    }
}

#[tokio::test]
#[ignore = "a process that another test starts"]
async fn role_of_replica() {
    if !is_role(ROLE) {
        return;
    }
    let url = std::env::var(DATABASE).unwrap();
    let node = Node::builder(leasehold::connect(&url).await.unwrap()).replica("a").start().await.unwrap();
    let host = Storage::connect(&url).await.unwrap().host::<Fragile>(()).task::<Doomed>().max_failures(1);
    let group = node.shards("fragile", 1).ttl(TTL).crash_witness(true).settle(Duration::ZERO);
    let _shards = host.serve(&network(&node).await, group).await.unwrap();
    node.stopped().await;
}

async fn a_message_a_timer_a_task_and_an_alarm_that_end_their_process_become_dead_letters(cluster: Cluster) {
    let url = cluster.url();
    leasehold::migrate(&url).await.unwrap();
    cluster.storage().await;
    let start = |more: &[(&str, &str)]| {
        Process::spawn(Process::role(ROLE).env(DATABASE, &url).envs(more.iter().copied())).unwrap()
    };
    let (mut replica, admin) = (start(&[]), Admin::open(&url, false).await.unwrap());
    cluster.until("SELECT count(*) FROM @assignment", "1").await;
    let mut connection = cluster.connect();
    let states = "SELECT key, CAST(state AS text) FROM @state ORDER BY key";
    for (key, trigger) in [("message", "Crash"), ("timer", "Timer"), ("task", "Task"), ("alarm", "Alarm")] {
        for (to, message) in [(key, "Note"), (key, trigger), (key, "Note"), ("other", "Note")] {
            admin.send("fragile", to, &format!("{message:?}")).await.unwrap();
        }
        let (dead, mut crashes) =
            (format!("SELECT count(*) FROM @message WHERE due_at IS NULL AND key = '{key}'"), 0);
        loop {
            eventually("it crashes, or is set aside", async || {
                !replica.is_running() || connection.sql(&dead).await == "1"
            })
            .await;
            if replica.is_running() {
                break;
            }
            assert!(replica.wait().await.code() == Some(70) && crashes < 6, "{key}: {}", replica.report());
            (replica, crashes) = (start(&[]), crashes + 1);
        }
        cluster.until("SELECT count(*) FROM @message WHERE due_at IS NOT NULL", "0").await;
    }
    assert_eq!(cluster.sql(states), "alarm|2\nmessage|2\nother|4\ntask|2\ntimer|2");
    cluster.until("SELECT count(*) + (SELECT count(*) FROM @alarm) FROM @suspect", "0").await;
    let all = Selection { kind: "fragile", key: None, id: None };
    let dead = admin.act(&all, Action::List, 9).await.unwrap();
    assert_eq!(
        dead.iter()
            .filter(|row| row.error.as_ref().unwrap().contains("its process has ended 4 times"))
            .count(),
        4,
        "{dead:?}"
    );
    assert!(admin.entity("fragile", "timer", 9).await.unwrap().rows.iter().map(Vec::len).eq([0, 0, 0, 1]));

    replica.kill();
    let _mended = start(&[(IS_MENDED, "")]);
    admin.act(&all, Action::Revive, 9).await.unwrap();
    cluster.until(states, "alarm|3\nmessage|3\nother|4\ntask|3\ntimer|3").await;
}

async fn a_term_without_work_does_not_hide_a_crash_from_the_search_for_suspects(cluster: Cluster) {
    let url = cluster.url();
    leasehold::migrate(&url).await.unwrap();
    cluster.storage().await;
    let start = || Process::spawn(Process::role(ROLE).env(DATABASE, &url)).unwrap();
    let (mut first, admin) = (start(), Admin::open(&url, false).await.unwrap());
    cluster.until("SELECT count(*) FROM @assignment", "1").await;
    admin.send("fragile", "key", "\"Crash\"").await.unwrap();
    assert_eq!(first.wait().await.code(), Some(70));

    let node = Node::builder(leasehold::connect(&url).await.unwrap()).replica("b").start().await.unwrap();
    let lease = Layout::new("fragile", 1).unwrap().lease(0);
    let unused = node.lease(lease.as_str()).wait(30 * SECOND).acquire().await.unwrap();
    unused.term().pass_on();
    unused.release().await.unwrap();

    // The very first term of a shard may have left a mark.
    cluster.sql("DELETE FROM @suspect");
    assert_eq!(start().wait().await.code(), Some(70));
    assert_eq!(cluster.sql("SELECT count(*) FROM @suspect"), "1");
}

async fn a_new_alarm_does_not_inherit_the_crashes_of_the_one_that_it_has_replaced(cluster: Cluster) {
    // The first half of the SHA-256 of `ada`.
    const ADA: &str = "fdee430d40bd57deeac186cd9790033d";
    cluster.storage().await;
    let now = if cluster.url().starts_with("sqlite") {
        "1000 * (unixepoch() - 1)"
    } else {
        "now() - interval '1 s'"
    };
    cluster.sql(&format!("INSERT INTO @suspect VALUES ('cart', 'alarm {ADA}', 4, 4, {now})"));
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada");
    ada.tell(cart::Msg::SetAlarm(Duration::ZERO, Vec::new())).await.unwrap();
    eventually("the alarm has run", async || items(&ada).await == ["alarm"]).await;
    cluster.until("SELECT count(*) FROM @suspect", "0").await;
}
