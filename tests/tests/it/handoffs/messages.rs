//! Any client of the store can put anything into an inbox. That must not affect the lease.

use crate::handoffs::scene::Scene;
use leasehold_testkit::{postgres::PostgresServer, redis::RedisServer, steps::blocking_eventually};
use leasehold_tests::{Server, Site};

const TEN_MIB: usize = 10 * 1024 * 1024;

/// The inboxes of a leader and its successor get entries that are no messages, one of them of 10 MiB.
pub(crate) fn garbage_in_an_inbox_is_ignored(site: &Site) {
    let scene = Scene::open(site);
    let (leader, mut next) = (scene.leader(), scene.candidate());
    let before = site.fence();
    for reader in [&leader, &next] {
        match &*site.server() {
            Server::Redis(server) => put_on_redis(server, reader.id()),
            Server::Postgres(server) => put_on_postgres(server, reader.id()),
            other => panic!("no garbage for {other:?}"),
        }
    }
    scene.goes_on(before);
    assert_eq!(site.fence(), before);
    scene.hand_over(&leader, &mut next);
    scene.judge([leader, next]);
}

fn put_on_redis(server: &RedisServer, id: &str) {
    let key = format!("leasehold:{{{id}}}:message");
    let line = r"'0123456789abcdef 9999999999999 0000000000000001 ----------------\n'";
    let messages = [
        "'x'".to_owned(),
        format!("{line} .. '{{\"from\":\"a\",\"kind\":\"' .. string.rep('x', {TEN_MIB})"),
        format!("{line} .. '{{\"from\":\"\",\"lease\":\"\",\"kind\":\"\",\"text\":\"\"}}\\n\\0'"),
    ];
    for (at, message) in messages.iter().enumerate() {
        let post = format!("return redis.call('HSET', KEYS[1], '{at}', {message})");
        server.cli(&["EVAL", &post, "1", &key]);
    }
    blocking_eventually("the reader listens", || server.cli(&["PUBLISH", &key, "?"]).number() > Some(0));
}

fn put_on_postgres(server: &PostgresServer, id: &str) {
    for (item, value) in [
        ("long", format!("repeat('x', {TEN_MIB})")),
        ("empty", r#"'{"from":"","lease":"","kind":"","text":""}'"#.to_owned()),
        ("other", "'\u{1f980}'".to_owned()),
    ] {
        server.sql(&format!(
            "INSERT INTO leasehold.entry (collection, name, item, value, stamp, expires_at)
             VALUES ('message', '{id}', '{item}', {value}, 1, clock_timestamp() + interval '1 minute')"
        ));
        // The reader listens on one of these channels.
        server.sql(&format!(
            "SELECT pg_notify('leasehold_leasehold_' || n, e'message\\n{id}\\n{item}') FROM generate_series(32, 63) n"
        ));
    }
}
