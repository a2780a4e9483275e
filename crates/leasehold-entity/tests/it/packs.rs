//! I15 for the receipts that PostgreSQL keeps in packs.

use crate::{
    cart::{Msg, Then},
    cluster::{Cluster, Replica, SHARDS, add},
};
use futures_util::future::join_all;
use leasehold_service::{
    Reply, call,
    extension::{self, Attempt, Header},
};

const KEYS: usize = 100;

/// Makes three calls to each key at once, with ids like those of a proxy.
async fn add_to_all(from: &Replica, attempt: Attempt) -> Vec<usize> {
    let shards = from.network.sharded::<Msg>("carts", SHARDS).unwrap();
    let add = async |n: usize| {
        let (key, id) = ((n % KEYS).to_string(), format!("\x7f0123456789abcdef-{n:012x}"));
        let header = Header { key: key.as_str().into(), id: id.into(), attempt, watch: false };
        extension::call(&shards.key(&key), Msg::Add("tea".into(), Reply::none()), &header).await.unwrap()
    };
    join_all((0..3 * KEYS).map(add)).await
}

#[tokio::test]
async fn the_next_owner_answers_each_repetition_with_its_own_packed_reply() {
    let cluster = Cluster::postgres().await;
    let (a, b) = (cluster.replica("a").await, cluster.replica("b").await);
    let replies = add_to_all(&a, Attempt::First).await;
    assert_eq!(cluster.sql("SELECT count(*) > 0 FROM @receipt WHERE kind = ''"), "t");
    a.drain_to(&b).await;
    assert_eq!(add_to_all(&a, Attempt::Repeated).await, replies, "I15");
    assert_eq!(cluster.sql("SELECT DISTINCT json_array_length(state -> 'items') FROM @state"), "3", "I15");

    // As an owner of 0.1.5 asks. The last id was never used.
    let found = cluster.sql(&format!(
        "SELECT its_json FROM generate_series(0, 3 * {KEYS}) n, @read_batch(
           '{{r}}', '{{cart}}', ARRAY[(n % {KEYS})::text], ARRAY[chr(127) || '0123456789abcdef-' || lpad(to_hex(n), 12, '0')]) ORDER BY n"
    ));
    assert_eq!(found.lines().map(|reply| reply.parse().unwrap()).collect::<Vec<usize>>(), replies);
}

#[tokio::test]
async fn a_pack_has_no_receipt_of_a_shard_whose_part_was_refused() {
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

#[tokio::test]
async fn only_replies_without_text_and_without_once_are_kept_where_an_erasure_does_not_look() {
    let cluster = Cluster::postgres().await;
    let a = cluster.replica("a").await;
    let carts: Vec<_> = (0..KEYS).map(|n| a.carts.key(n.to_string())).collect();
    join_all(carts.iter().map(async |cart| call!(cart, Msg::Try, Then::Nothing).unwrap())).await;
    join_all(carts.iter().map(async |cart| add(&cart.once("\x7forder"), "tea").await.unwrap())).await;
    let kinds = "SELECT kind, count(*) FROM @receipt GROUP BY kind";
    assert_eq!(cluster.sql(kinds), format!("cart|{}", 2 * KEYS));
    join_all(carts.iter().map(async |cart| add(cart, "tea").await.unwrap())).await;
    assert_eq!(cluster.sql("SELECT count(*) > 0 FROM @receipt WHERE kind = ''"), "t");
}

#[tokio::test]
async fn calls_go_on_when_the_functions_of_an_earlier_release_come_back() {
    let cluster = Cluster::postgres().await;
    let a = cluster.replica("a").await;
    let carts: Vec<_> = (0..KEYS).map(|n| a.carts.key(n.to_string())).collect();
    join_all(carts.iter().map(async |cart| add(cart, "tea").await.unwrap())).await;
    cluster.sql("DROP FUNCTION @commit_call");
    assert_eq!(add(&carts[0], "tea").await, Ok(2));
    cluster.sql("TRUNCATE @receipt");
    join_all(carts.iter().map(async |cart| add(cart, "tea").await.unwrap())).await;
    assert_eq!(cluster.sql("SELECT kind, count(*) FROM @receipt GROUP BY kind"), format!("cart|{KEYS}"));
}
