//! Many names, odd names and shared replica ids: one suite on every store, as a user with the documented least rights.
//!
//! The test of each server calls [`suite`]. `LEASEHOLD_TEST_NAMES=10000` sets the number of names.

mod names;
mod pruning;
mod verbs;

use crate::{
    launch::{Store, block_on, on, output, succeeds},
    site::patient,
};
use leasehold::SharedStore;
use leasehold_testkit::{
    postgres::Postgres,
    redis::Redis,
    s3::{Keys, S3},
};
use serde_json::Value;
use std::process::Command;

/// More than a page.
pub const MANY: usize = 1_050;
/// For servers on which so many take long to write.
pub const FEW: usize = 30;

struct Site {
    store: SharedStore,
    /// The address and the environment of the program.
    url: String,
    env: Vec<(&'static str, String)>,
}

impl Site {
    async fn at(url: String) -> Self {
        Self { store: leasehold::connect(&url).await.unwrap(), url, env: Vec::new() }
    }

    fn command(&self, words: &str) -> Command {
        let mut command = on(&self.url, &words.split(' ').collect::<Vec<_>>());
        command.envs(self.env.clone());
        command
    }

    #[track_caller]
    fn ok(&self, words: &str) -> String {
        succeeds(&mut self.command(words))
    }

    #[track_caller]
    fn json(&self, words: &str) -> Vec<Value> {
        self.ok(words).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    async fn suite(self, count: usize) {
        let count = std::env::var("LEASEHOLD_TEST_NAMES").map_or(count, |count| count.parse().unwrap());
        pruning::all_names_are_shown_and_retired_ones_removed(&self, count).await;
        names::every_valid_name_works_in_every_role(&self.store).await;
        verbs::services_that_share_a_replica_id_hand_over(&self);
        verbs::the_rights_suffice_for_the_other_verbs(&self);
    }
}

/// So that a busy machine fails no request.
const PATIENT: &str = "response_timeout=30s";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes long"]
async fn on_sqlite() {
    let file = Store::new();
    Site::at(file.url()).await.suite(MANY).await;
    let left =
        file.lock().query_row("SELECT count(*) FROM entry WHERE name LIKE 'order-0%'", (), |row| row.get(0));
    assert_eq!(left, Ok(0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn on_redis() {
    let server = Redis::new().start().await.unwrap();
    let page = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/stores/redis.md"));
    let rights = page.lines().find(|line| line.starts_with("ACL SETUSER")).unwrap();
    server.cli(&rights.split(' ').collect::<Vec<_>>());
    Site::at(format!("redis://lh:PASSWORD@{}?{PATIENT}", server.addr())).await.suite(MANY).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn on_postgresql() {
    let server = Postgres::new().start().await.unwrap();
    server.sql("CREATE ROLE app LOGIN");
    server.sql(&output(&mut on(&server.url(), &["doctor", "--print-sql", "--role", "app"])).1);
    let place = server.url().split_once('@').unwrap().1.to_owned();
    let site = Site::at(format!("postgres://app@{place}?{PATIENT}")).await;
    server.sql("INSERT INTO leasehold.entry (collection, name, item, value, stamp, expires_at) VALUES ('message', 'a', 'b', '', 1, now())");
    site.ok("prune --unused-for=1h");
    assert_eq!(server.sql("SELECT count(*) FROM leasehold.entry").trim(), "0");
    site.suite(MANY).await;
}

/// The store must be empty.
pub fn suite(url: &str, count: usize) {
    block_on(async { Site::at(patient(url)).await.suite(count).await });
}

/// The same with the keys of a user who has the documented policy.
pub fn suite_on_s3(server: &S3, keys: &Keys) {
    block_on(async {
        let mut site = Site::at(format!("{}&poll=100ms&{PATIENT}", server.address())).await;
        site.env =
            vec![("AWS_ACCESS_KEY_ID", keys.id.clone()), ("AWS_SECRET_ACCESS_KEY", keys.secret.clone())];
        site.url = site.url.replace("&sign=no", "");
        site.suite(FEW).await;
    });
    let objects = server.ask("GET", "?list-type=2", "").unwrap();
    assert!(
        objects.contains("order-held") && !objects.contains("order-0"),
        "no tombstone is left: {objects}"
    );
}
