//! The first program of `guide/topics.md`.

use leasehold_testkit::{
    process::{Process, Signal, is_role},
    steps::{PATIENCE, eventually},
};

recipe!("topic-first");

const ROLE: &str = "recipes::topics::sqlite::role_of_shop";
const TOTALS: &str = "SELECT group_concat(customer || ' ' || cents ORDER BY customer) FROM total";

#[test]
#[ignore = "a part of another test, which plays it in a process of its own"]
fn role_of_shop() {
    if is_role(ROLE) {
        main().unwrap();
    }
}

#[tokio::test]
async fn the_program_counts_each_order_once_and_replays_them() {
    let dir = tempfile::tempdir().unwrap();
    let db = rusqlite::Connection::open(dir.path().join("shop.db")).unwrap();
    db.busy_timeout(PATIENCE).unwrap();
    // A reader could make the program's own change of this mode fail.
    db.execute_batch("PRAGMA journal_mode = WAL").unwrap();
    let start = || Process::spawn(Process::role(ROLE).current_dir(&dir)).unwrap();
    let until = async |wanted: &str| {
        let totals = || db.query_row(TOTALS, [], |row| row.get::<_, String>(0));
        eventually(wanted, async || totals().is_ok_and(|totals| totals == wanted)).await;
    };
    let mut first = start();
    until("c17 400,c42 120").await;
    let _second = start();
    until("c17 800,c42 240").await;
    first.signal(Signal::INT);
    first.line("stopped:", PATIENCE).await;

    db.execute_batch("UPDATE total SET cents = 1").unwrap();
    db.execute_batch(&recipe_text!("topic-replay").replace("leasehold.", "leasehold_")).unwrap();
    until("c17 800,c42 240").await;
}
