//! Redis Streams into PostgreSQL with the printed permissions, and the statements of an operator.

use super::add_entry;
use crate::recipes::interrupted::{Stage, pool};
use leasehold::Stopped;
use leasehold_testkit::{
    redis::{Redis, RedisServer},
    steps::PATIENCE,
};

recipe!("feed-streams");

const STREAM: &str = "payments:3";
const PAYMENTS: &str = "SELECT array_agg(cents ORDER BY id) FROM payment";

struct Service {
    stage: Stage,
    redis: RedisServer,
    producer: Connection,
    node: Node,
}

impl Service {
    async fn set_up() -> Self {
        let stage =
            Stage::start("CREATE TABLE payment (id int GENERATED ALWAYS AS IDENTITY, cents bigint)").await;
        stage.sql("CREATE ROLE app LOGIN; GRANT INSERT ON payment TO app").await;
        stage.sql(recipe_text!("feed-grants")).await;
        let redis = Redis::new().start().await.unwrap();
        let user = "ACL SETUSER app on >secret ~payments:* +eval +evalsha +type +xinfo +xrange";
        assert_eq!(redis.cli(&Vec::from_iter(user.split(' '))).text(), "OK");
        let producer = Connection::from_url(&redis.url()).unwrap();
        Self { stage, redis, producer, node: Node::connect("memory:").await.unwrap() }
    }

    async fn join(&self) -> Shards {
        let pool = pool(&format!("postgres://app@{}/postgres", self.stage.proxy.addr()));
        join(&self.node, &format!("redis://app:secret@{}", self.redis.addr()), pool).await.unwrap()
    }

    async fn join_on_empty_streams(&self) -> Shards {
        let group = self.join().await;
        self.stage.server.until("SELECT count(*) FROM leasehold.progress WHERE position <> '?'", "16").await;
        group
    }

    async fn pay(&self, id: &str, cents: &str) {
        add_entry(&self.producer, STREAM, id, &[("cents", cents)]).await;
    }

    async fn until_paid(&self, payments: &str) {
        self.stage.server.until(PAYMENTS, payments).await;
    }

    /// Waits until the printed query shows one stall, whose error contains `text`.
    async fn until_stalled(&self, text: &str) {
        let stalls = recipe_text!("feed-stalls").trim_end().trim_end_matches(';');
        let query = format!("SELECT source, error LIKE '%{text}%' FROM ({stalls}) AS stalls");
        self.stage.server.until(&query, &format!("{STREAM}|t")).await;
    }
}

#[tokio::test]
async fn each_payment_is_entered_once_whichever_answer_is_lost() {
    let service = Service::set_up().await;
    let _group = service.join_on_empty_streams().await;
    for cents in 1..=8 {
        service.stage.proxy.lose_reply(cents);
        service.pay("*", &cents.to_string()).await;
        service.stage.server.until(&format!("SELECT count(*) >= {cents} FROM payment"), "t").await;
    }
    assert_eq!(service.stage.sql(PAYMENTS).await, "{1,2,3,4,5,6,7,8}", "I36");
    assert!(service.stage.proxy.broken() > 0);
}

#[tokio::test]
async fn a_bad_record_and_a_gap_stall_until_they_are_skipped() {
    let service = Service::set_up().await;
    let group = service.join_on_empty_streams().await;
    let refusal = service.stage.server.try_sql(recipe_text!("feed-skip")).unwrap_err();
    assert!(refusal.contains("not-null"), "{refusal}");

    for cents in ["1", "tea", "2"] {
        service.pay("*", cents).await;
    }
    service.until_stalled("invalid digit").await;
    assert_eq!(service.stage.sql(PAYMENTS).await, "{1}", "I36");
    service.stage.sql(recipe_text!("feed-skip")).await;
    service.until_paid("{1,2}").await;

    assert_eq!(group.stop(PATIENCE).await, Stopped::Clean);
    service.pay("*", "3").await;
    service.pay("*", "4").await;
    service.redis.cli(&["XTRIM", STREAM, "MAXLEN", "1"]);
    let _group = service.join().await;
    service.until_stalled("trimmed").await;
    assert_eq!(service.stage.sql(PAYMENTS).await, "{1,2}", "I36");
    service.stage.sql(recipe_text!("feed-skip")).await;
    service.until_paid("{1,2,4}").await;
}

#[tokio::test]
async fn a_stream_with_records_starts_at_the_chosen_time_and_is_rewound() {
    let service = Service::set_up().await;
    // A millisecond before the printed time, and that time.
    service.pay("1767225599999-0", "1").await;
    service.pay("1767225600000-0", "2").await;
    let _group = service.join().await;
    service.until_stalled("no offset").await;
    service.stage.sql(recipe_text!("feed-start-at")).await;
    service.until_paid("{2}").await;

    service.stage.sql(&format!("BEGIN; {} DELETE FROM payment; COMMIT", recipe_text!("feed-rewind"))).await;
    service.pay("*", "3").await;
    service.until_paid("{1,2,3}").await;

    service.redis.cli(&["XTRIM", STREAM, "MAXLEN", "1"]);
    service.stage.sql(recipe_text!("feed-rewind")).await;
    service.pay("*", "4").await;
    service.until_stalled("trimmed").await;
    service.stage.sql(&format!("BEGIN; {} DELETE FROM payment; COMMIT", recipe_text!("feed-oldest"))).await;
    service.until_paid("{3,4}").await;
}

#[tokio::test]
async fn a_consumer_that_is_renamed_and_rolled_back_enters_each_payment_once() {
    let service = Service::set_up().await;
    let group = service.join_on_empty_streams().await;
    service.pay("*", "1").await;
    service.until_paid("{1}").await;
    assert_eq!(group.stop(PATIENCE).await, Stopped::Clean);
    service.pay("*", "2").await;

    let stream = Stream::new(service.producer.clone(), STREAM);
    let db = Database::new(pool(&service.stage.direct()));
    let renamed = move |term| Consumer::new(term, "billing", stream.clone(), db.clone(), Ledger).run();
    let election = service.node.election("billing").lead(renamed).await.unwrap();
    service.until_stalled("no offset").await;
    service.stage.sql(recipe_text!("feed-rename")).await;
    service.until_paid("{1,2}").await;

    // A second run must not move the offset back.
    service.stage.sql(recipe_text!("feed-rename")).await;
    service.pay("*", "3").await;
    service.until_paid("{1,2,3}").await;

    assert_eq!(election.stop(PATIENCE).await, Stopped::Clean);
    let move_back = recipe_text!("feed-rename")
        .replace("'ledger'", "'former'")
        .replace("'billing'", "'ledger'")
        .replace("'former'", "'billing'");

    // An outdated row of the former name must not replace the offset.
    let outdated = format!(
        "INSERT INTO leasehold.progress (consumer, source, position) VALUES ('ledger', '{STREAM}', '')"
    );
    service.stage.sql(&outdated).await;
    let refusal = service.stage.server.try_sql(&move_back).unwrap_err();
    assert!(refusal.contains("duplicate key"), "{refusal}");
    service.stage.sql("DELETE FROM leasehold.progress WHERE consumer = 'ledger'").await;

    let _group = service.join().await;
    let stalled = "SELECT count(*) FROM leasehold.progress WHERE error LIKE '%the consumer billing has one%'";
    service.stage.server.until(stalled, "16").await;
    assert_eq!(service.stage.sql(PAYMENTS).await, "{1,2,3}", "I36");
    service.stage.sql(&move_back).await;
    service.pay("*", "4").await;
    service.until_paid("{1,2,3,4}").await;
}
