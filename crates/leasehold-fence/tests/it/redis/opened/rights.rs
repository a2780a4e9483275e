//! The permissions in the documentation, as they stand there, in a Cluster and with Sentinel.

use super::{LIST, list, mark};
use crate::holder::Holder;
use leasehold::resource::Resource;
use leasehold_core::feed::Source;
use leasehold_fence::{
    Retirement,
    redis::{Connection, Database, Stream, retire},
};
use leasehold_testkit::{
    redis::{Cluster, Redis, RedisServer, Sentinels},
    steps::within,
};

/// Returns the `ACL SETUSER` command in a file's rustdoc, for the resource `d`.
fn documented(source: &str) -> String {
    let line = source.lines().find_map(|line| line.strip_prefix("/// ACL SETUSER ")).unwrap();
    format!("ACL SETUSER {}", line.replace("RESOURCE", "d"))
}

fn run_on(servers: &[RedisServer], command: &str) {
    for server in servers {
        server.cli(&Vec::from_iter(command.split(' ')));
    }
}

/// Creates the user of [`Database`], who may also append to a list. Returns `url` with its login.
fn add_user(servers: &[RedisServer], url: &str) -> String {
    run_on(servers, &(documented(include_str!("../../../../src/redis/database.rs")) + " +rpush"));
    url.replace("://", "://app:PASSWORD@")
}

/// The client goes on after some refusals, but dials again or leaves out a check.
fn assert_nothing_was_denied(servers: &[RedisServer]) {
    for server in servers {
        assert_eq!(server.cli(&["ACL", "LOG"]).text(), "");
    }
}

#[test]
fn the_guide_names_the_same_commands_as_the_rustdoc() {
    let guide = include_str!("../../../../../../docs/guide/fences.md");
    let guide = guide.lines().find(|line| line.contains("Give the Redis user")).unwrap();
    for right in documented(include_str!("../../../../src/redis/database.rs")).split(' ') {
        assert!(!right.starts_with('+') || guide.split([' ', '`']).any(|word| word == right), "{right}");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_documented_rights_are_enough_in_a_cluster_whose_slot_moves() {
    let cluster = Cluster::start().await.unwrap();
    let url = add_user(&cluster.nodes, &cluster.url());
    let database = Database::from_url(&url).unwrap();
    database.probe().await.unwrap();
    let holder = Holder::with_token(1).await;
    let data = within(holder.term().open("d", database)).await.unwrap();
    data.list_push(LIST, 1).await.unwrap();

    let slot = cluster.slot(LIST);
    let from = cluster.owner(slot);
    let to = (from + 1) % cluster.nodes.len();
    let (source, target) = (&cluster.nodes[from], &cluster.nodes[to]);
    let id = |node: &RedisServer| node.cli(&["CLUSTER", "MYID"]).text();
    target.cli(&["CLUSTER", "SETSLOT", &slot.to_string(), "IMPORTING", &id(source)]);
    source.cli(&["CLUSTER", "SETSLOT", &slot.to_string(), "MIGRATING", &id(target)]);
    for key in super::keys(source) {
        source.cli(&["MIGRATE", "127.0.0.1", &target.addr().port().to_string(), &key, "0", "60000"]);
    }
    data.list_push(LIST, 2).await.unwrap();
    cluster.move_slot(slot, from, to);
    data.list_push(LIST, 3).await.unwrap();
    assert_eq!(list(target), [1, 2, 3]);

    run_on(&cluster.nodes, "ACL SETUSER app +scan +del");
    let mut connection = Connection::from_url(&url).unwrap();
    assert_eq!(retire(&mut connection, &mark().resource, &Retirement::of("l").unwrap()).await.unwrap(), 1);
    assert_nothing_was_denied(&cluster.nodes);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_documented_rights_are_enough_with_sentinels() {
    let sentinels = Sentinels::start_pair().await.unwrap();
    run_on(&sentinels.sentinels, &documented(include_str!("../../../../src/redis/connection.rs")));
    let url = format!("{}/2?sentinel_user=app&sentinel_password=PASSWORD", sentinels.url());
    let url = add_user(&sentinels.servers, &url);
    let holder = Holder::with_token(1).await;
    let data = within(holder.term().open("d", Database::from_url(&url).unwrap())).await.unwrap();
    data.set("{d}:s", 1).await.unwrap();
    assert_eq!(data.get::<u64>("{d}:s").await.unwrap(), 1);

    let reader = "ACL SETUSER reader on >PASSWORD ~events +eval +evalsha +type +xinfo +xrange +client|tracking +select";
    run_on(&sentinels.servers, reader);
    let stream = Stream::new(Connection::from_url(&url.replace("://app:", "://reader:")).unwrap(), "events");
    assert!(within(stream.read(None, 1)).await.unwrap().is_empty());
    assert_nothing_was_denied(&sentinels.servers);
    assert_nothing_was_denied(&sentinels.sentinels);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn opening_fails_at_once_without_the_right_to_select_its_database() {
    let servers = [Redis::new().start().await.unwrap()];
    let url = add_user(&servers, &format!("{}/2", servers[0].url()));
    run_on(&servers, "ACL SETUSER app -select");
    let holder = Holder::with_token(1).await;
    let error =
        within(holder.term().open("d", Database::from_url(&url).unwrap())).await.unwrap_err().to_string();
    assert!(error.contains("grant the user +select") && !error.contains("gave up"), "{error}");
}
