//! A receipt answers only the repetitions of its own call.

use crate::{
    agent::{self, Agents, Step, World, note},
    cart::Msg,
    cluster::{Cluster, Database, Replica, SHARDS, add, items, on_both},
};
use futures_util::future::{join_all, try_join_all};
use leasehold_entity::Storage;
use leasehold_service::{
    CallError, Reason, Reply,
    extension::{self, Attempt, Header},
};

on_both!(
    the_id_of_a_call_can_be_passed_on_to_another_entity_and_in_a_header,
    the_id_of_a_call_is_refused_for_a_further_call_to_its_own_entity,
    only_a_generated_id_loses_its_mark,
    a_migrated_receipt_of_a_marked_id_is_found_with_and_without_the_mark,
);

const KEYS: usize = 100;

/// The id that a proxy of release 0.1.6 gives to its call with this number.
fn marked(number: usize) -> String {
    format!("\x7f0123456789abcdef-{number:012x}")
}

fn header(key: &str, id: &str, attempt: Attempt) -> Header {
    Header { key: key.into(), id: id.into(), attempt, watch: false }
}

/// Sends the header as it is.
async fn add_with(from: &Replica, header: Header) -> Result<usize, CallError> {
    let shards = from.network.sharded::<Msg>("carts", SHARDS).unwrap();
    extension::call(&shards.key(&*header.key), Msg::Add("tea".into(), Reply::none()), &header).await
}

async fn the_id_of_a_call_can_be_passed_on_to_another_entity_and_in_a_header(cluster: Cluster) {
    let agents = Agents::start(&cluster, "a", &World::new(0)).await;
    let orders: Vec<_> = (0..KEYS).map(|number| format!("order {number}")).collect();
    try_join_all(orders.iter().map(|order| agents.tell(order, [Step::NoteCallId]))).await.unwrap();
    let ids = join_all(orders.iter().map(|order| agents.log(order))).await.concat();

    let ledger = agents.all.key("ledger");
    for id in ids.iter().chain(&ids) {
        ledger.once(id).tell(agent::Msg::Do(vec![Step::NoteCallId])).await.unwrap();
    }
    assert_eq!(ids.len(), KEYS);
    assert_eq!(agents.log("ledger").await, ids, "I14, I15");
    for id in ids {
        http::HeaderValue::from_str(&id).unwrap();
    }
}

async fn the_id_of_a_call_is_refused_for_a_further_call_to_its_own_entity(cluster: Cluster) {
    let agents = Agents::start(&cluster, "a", &World::new(0)).await;
    agents.tell("order", [Step::NoteCallId]).await.unwrap();
    let log = agents.log("order").await;
    let told = agents.all.key("order").once(&log[0]).tell(agent::Msg::Do(vec![note("paid")])).await;
    assert!(
        matches!(&told, Err(CallError::NotDelivered(Reason::Malformed(why))) if why.contains("its own id")),
        "I14: {told:?}"
    );
    assert_eq!(agents.log("order").await, log);
}

async fn only_a_generated_id_loses_its_mark(cluster: Cluster) {
    let agents = Agents::start(&cluster, "a", &World::new(0)).await;
    agents.all.key("x").once(marked(1)).tell(agent::Msg::Do(vec![Step::NoteCallId])).await.unwrap();
    // This is no id of a proxy, so it is the user's text.
    agents.all.key("x").once("\x7forder").tell(agent::Msg::Do(vec![Step::NoteCallId])).await.unwrap();
    assert_eq!(agents.log("x").await, ["0123456789abcdef-000000000001", "\x7forder"]);
}

/// Makes the tables pass for those of revision 2.
fn lower_revision(cluster: &Cluster) {
    if matches!(cluster.database, Database::Sqlite(_)) {
        cluster.sql("UPDATE @revision SET revision = 2");
    } else {
        cluster.sql(
            "DO $$ BEGIN EXECUTE regexp_replace(pg_get_functiondef('@assign'::regproc), 'int := [0-9]+', 'int := 2'); END $$",
        );
    }
}

async fn a_migrated_receipt_of_a_marked_id_is_found_with_and_without_the_mark(cluster: Cluster) {
    let a = cluster.replica("a").await;
    let ada = a.carts.key("ada");
    let id = marked(1);
    // The second reply is too large to be read without room of its own.
    let large_id = marked(2);
    let large_item = "tea".repeat(1000);
    assert_eq!(add(&ada.once("first"), &large_item).await, Ok(1));
    assert_eq!(items(&ada.once("second")).await, [&*large_item]);
    cluster.sql(&format!("UPDATE @receipt SET call_id = '{id}' WHERE call_id = 'first'"));
    cluster.sql(&format!("UPDATE @receipt SET call_id = '{large_id}' WHERE call_id = 'second'"));
    // This id is a user's text, and the next one is stored in both forms.
    assert_eq!(items(&ada.once("\x7forder")).await.len(), 1);
    assert_eq!(items(&ada.once(marked(3))).await.len(), 1);
    cluster.sql(&format!(
        "INSERT INTO @receipt SELECT '{0}', kind, key, reply, expires_at FROM @receipt WHERE call_id = substr('{0}', 2)",
        marked(3)
    ));
    lower_revision(&cluster);
    Storage::install(&cluster.url()).await.unwrap();

    assert_eq!(add(&ada, "milk").await, Ok(2));
    assert_eq!(add_with(&a, header("ada", &id, Attempt::Once)).await, Ok(1), "I15");
    assert_eq!(add(&ada.once(&id), "tea").await, Ok(1), "I15");
    assert_eq!(add(&ada.once(&id[1..]), "tea").await, Ok(1), "I15");
    for id in [&*large_id, "\x7forder", &marked(3)] {
        assert_eq!(items(&ada.once(id)).await, [&*large_item], "I15");
    }
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn the_next_owner_answers_each_repetition_with_its_own_reply() {
    let cluster = Cluster::postgres().await;
    let a = cluster.replica("a").await;
    let b = cluster.replica("b").await;
    let add_to_all = async |attempt| {
        let headers = (0..3 * KEYS).map(|n| header(&(n % KEYS).to_string(), &marked(n)[1..], attempt));
        try_join_all(headers.map(|header| add_with(&a, header))).await.unwrap()
    };
    let replies = add_to_all(Attempt::First).await;
    a.drain_to(&b).await;
    assert_eq!(add_to_all(Attempt::Repeated).await, replies, "I15");
    assert_eq!(cluster.sql("SELECT DISTINCT json_array_length(state -> 'items') FROM @state"), "3", "I15");
    assert_eq!(
        cluster.sql("SELECT kind, count(*) FROM @receipt GROUP BY kind"),
        format!("cart|{}", 3 * KEYS)
    );
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
async fn a_batch_has_no_receipt_of_a_shard_whose_part_was_refused() {
    let cluster = Cluster::postgres().await;
    let a = cluster.replica("a").await;
    let carts: Vec<_> = (0..KEYS).map(|n| a.carts.key(n.to_string())).collect();
    for round in 1..=2 {
        let replies = join_all(carts.iter().map(|cart| add(cart, "tea"))).await;
        assert!(replies.iter().all(|reply| *reply == Ok(round)), "{replies:?}");
        let counts = cluster.sql("SELECT DISTINCT json_array_length(state -> 'items') FROM @state");
        assert_eq!(counts, round.to_string(), "I14");
        // The states are cached, so only its next commit shows this to the term.
        cluster.sql("UPDATE @owner SET sequence = 0 WHERE lease = (SELECT min(lease) FROM @owner)");
    }
}
