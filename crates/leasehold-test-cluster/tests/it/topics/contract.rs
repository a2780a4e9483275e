//! The cluster's database keeps the contract of feeds, and answers as SQLite does. The tests of `leasehold-fence` compare
//! SQLite with PostgreSQL.

use leasehold::{Node, fence::sqlite::Database};
use leasehold_test_cluster::{Replica, run};
use leasehold_testkit::feeds::{assert_contract, assert_same, transcript};
use tokio::sync::mpsc::unbounded_channel;

const SEEDS: u64 = 6;

#[tokio::main(flavor = "current_thread")]
async fn transcripts_of_sqlite() -> Vec<Vec<String>> {
    let database = Database::new(rusqlite::Connection::open_in_memory().unwrap());
    let guard = Node::connect("memory:").await.unwrap().lease("hooks").acquire().await.unwrap();
    let opened = guard.term().open("contract", database.clone()).await.unwrap();
    let mut transcripts = Vec::new();
    for seed in 0..SEEDS {
        transcripts.push(transcript(&database, &opened, seed).await);
    }
    transcripts
}

#[test]
#[ignore = "takes long"]
fn the_database_keeps_the_contract_and_answers_as_sqlite_does() {
    let transcripts = transcripts_of_sqlite();
    run(0..1, async |cluster| {
        let database = cluster.resource(());
        let (sender, mut handles) = unbounded_channel();
        let resource = database.clone();
        let main = async move |replica: Replica| {
            let guard = replica.node.lease("hooks").acquire().await?;
            _ = sender.send(guard.term().open("contract", resource.clone()).await?);
            Ok(guard)
        };
        cluster.start(1, main).await;
        let opened = handles.recv().await.unwrap();
        assert_contract(&database, &opened).await;
        for (seed, wanted) in (0..).zip(&transcripts) {
            assert_same(seed, &transcript(&database, &opened, seed).await, wanted);
        }
        Ok(())
    });
}
