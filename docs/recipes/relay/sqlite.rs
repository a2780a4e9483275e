//! The first program of `guide/relay.md`.

use leasehold_testkit::{
    process::{Process, Signal, is_role},
    steps::{PATIENCE, eventually},
};

recipe!("relay-first");

const ROLE: &str = "recipes::relay::sqlite::role_of_mailer";

#[test]
#[ignore = "a part of another test, which plays it in a process of its own"]
fn role_of_mailer() {
    if is_role(ROLE) {
        main().unwrap();
    }
}

fn mails_to(key: &str, mailer: &Process) -> Vec<String> {
    mailer.stdout().all().iter().filter_map(|line| Some(line.strip_prefix(key)?.to_owned())).collect()
}

#[tokio::test]
async fn the_program_sends_each_mail_in_order_and_the_next_leader_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Process::spawn(Process::role(ROLE).current_dir(&dir)).unwrap();
    let mut first = start();
    first.line("c17: Welcome", PATIENCE).await;
    first.signal(Signal::INT);
    first.line("stopped: Clean", PATIENCE).await;

    let second = start();
    let sent = |key| [mails_to(key, &first), mails_to(key, &second)].concat();
    eventually("c42 has all", async || sent("c42: ").len() >= 4).await;
    assert_eq!(sent("c42: "), ["Welcome", "Your order", "Welcome", "Your order"]);
    assert_eq!(sent("c17: "), ["Welcome", "Welcome"]);

    let db = rusqlite::Connection::open(dir.path().join("shop.db")).unwrap();
    db.busy_timeout(PATIENCE).unwrap();
    db.prepare(&recipe_text!("relay-parked").replace("leasehold.", "leasehold_")).unwrap();
}
