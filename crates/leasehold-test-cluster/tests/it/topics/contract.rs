//! The cluster's database keeps the contract of feeds, and answers as SQLite does. The tests of `leasehold-fence` compare
//! SQLite with PostgreSQL.

use leasehold::{Node, fence::sqlite::Database};
use leasehold_test_cluster::run;
use leasehold_testkit::feeds::{assert_contract, assert_same, transcript};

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
        let guard = Node::connect("memory:").await?.lease("hooks").acquire().await?;
        let opened = guard.term().open("contract", database.clone()).await?;
        assert_contract(&database, &opened).await;
        for (seed, wanted) in (0..).zip(&transcripts) {
            assert_same(seed, &transcript(&database, &opened, seed).await, wanted);
        }
        Ok(())
    });
}
