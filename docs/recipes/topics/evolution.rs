//! The change of an event's type.

use leasehold::{
    Node,
    fence::sqlite::Database,
    topic::{Start, Topics},
};
use leasehold_testkit::steps::{PATIENCE, eventually};

recipe!("topic-evolve");

/// The type before the first deploy.
#[derive(serde::Serialize, serde::Deserialize)]
#[serde(tag = "type")]
enum OldOrder {
    Placed {
        #[serde(alias = "cents")]
        amount: i64,
    },
}

#[tokio::test]
async fn an_old_reader_stalls_at_a_new_variant_and_a_new_one_reads_all_forms() {
    let dir = tempfile::tempdir().unwrap();
    let connect = || rusqlite::Connection::open(dir.path().join("shop.db")).unwrap();
    let reader = connect();
    reader.execute_batch("PRAGMA journal_mode = WAL; CREATE TABLE entry (cents INTEGER)").unwrap();
    let entries =
        || reader.query_row("SELECT group_concat(cents) FROM entry", [], |row| row.get::<_, String>(0));
    let db = Database::new(connect());
    let node = Node::connect("memory:").await.unwrap();
    let (old, new) = (db.topic::<OldOrder>("orders"), db.topic::<Order>("orders"));
    old.subscribe("books", 1, Start::First).await.unwrap();
    old.send("ann", &OldOrder::Placed { amount: 1 }).await.unwrap();
    new.send("ann", &Order::Placed { cents: 2, coupon: Some("TEA".into()) }).await.unwrap();
    new.send("ann", &Order::Refunded { cents: 3 }).await.unwrap();

    let shards = old.subscription("books").await.unwrap().start(&node, (), async |(), tx, events| {
        for OldOrder::Placed { amount } in events.iter().map(|event| &event.value) {
            tx.execute("INSERT INTO entry VALUES (?1)", [amount])?;
        }
        Ok(())
    });
    let shards = shards.await.unwrap();
    let stalls = "SELECT count(error) FROM leasehold_progress";
    eventually("it stalls", async || reader.query_row(stalls, [], |row| row.get(0)) == Ok(1)).await;
    assert_eq!(entries().unwrap(), "1,2");
    _ = shards.stop(PATIENCE).await;

    new.subscribe("replay", 1, Start::First).await.unwrap();
    for (consumer, wanted) in [("books", "1,2,-3"), ("replay", "1,2,-3,1,2,-3")] {
        let books = new.subscription(consumer).await.unwrap();
        let shards = books.start(&node, (), async |(), tx, events| {
            for event in events {
                let cents = match event.value {
                    Order::Placed { cents, .. } => cents,
                    Order::Refunded { cents } => -cents,
                };
                tx.execute("INSERT INTO entry VALUES (?1)", [cents])?;
            }
            Ok(())
        });
        let _shards = shards.await.unwrap();
        books.caught_up("ann", PATIENCE).await.unwrap();
        assert_eq!(entries().unwrap(), wanted, "I36");
    }
}
