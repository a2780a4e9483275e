//! Whoever reaches the store can put anything into an inbox. It costs nobody anything.

use crate::handoffs::scene::{LONG, Scene};
use leasehold::store::handoff::request::Outcome;
use leasehold_tests::{Backend, Deadline, Replica, Site};

const TEN_MIB: usize = 10 * 1024 * 1024;

/// Puts what is no message, and one of ten MiB, into the inboxes of a leader and its successor, and has them work on.
fn litter_is_ignored(site: &Site, litter: impl Fn(&Replica)) {
    let mut scene = Scene::open(site, LONG);
    let (mut leader, mut next) = (scene.leader(), scene.candidate());
    for _ in 0..2 {
        site.wait_until_in_line(&[&next]);
        let before = site.inspect().fence();
        litter(&leader);
        litter(&next);
        scene.goes_on(before);
        assert_eq!(site.inspect().fence(), before, "it led all the time");
        let end = site.hand_over(&leader, Some(next.id()), LONG).end();
        assert_eq!(end.outcome(), Some(Outcome::Done), "{end:?}");
        scene.goes_on(next.acquired().fence);
        std::mem::swap(&mut leader, &mut next);
    }
    scene.judge([next, leader]);
}

#[test]
fn litter_in_an_inbox_on_redis_is_ignored() {
    let site = Site::new(Backend::Redis, env!("CARGO_BIN_EXE_replica"));
    litter_is_ignored(&site, |reader| {
        let key = format!("leasehold:{{{}}}:message", reader.id());
        let line = r"'0123456789abcdef 9999999999999 0000000000000001 ----------------\n'";
        let messages = [
            "'x'".to_owned(),
            format!("{line} .. '{{\"from\":\"a\",\"kind\":\"' .. string.rep('x', {TEN_MIB})"),
            format!("{line} .. '{{\"from\":\"\",\"lease\":\"\",\"kind\":\"\",\"text\":\"\"}}\\n\\0'"),
        ];
        let keeper = site.server();
        let server = keeper.redis();
        for (at, message) in messages.iter().enumerate() {
            let post = format!("return redis.call('HSET', KEYS[1], '{at}', {message})");
            server.cli(&["EVAL", &post, "1", &key]);
        }
        // A server that was busy with the litter for a second has cost the reader its subscription.
        Deadline::patient().poll("the reader listens", || {
            server.cli(&["PUBLISH", &key, "?"]).number().filter(|readers| *readers > 0)
        });
    });
}

#[test]
fn litter_in_an_inbox_on_postgres_is_ignored() {
    let site = Site::new(Backend::Postgres, env!("CARGO_BIN_EXE_replica"));
    litter_is_ignored(&site, |reader| {
        let id = reader.id();
        let keeper = site.server();
        let server = keeper.postgres();
        for (item, value) in [
            ("long", format!("repeat('x', {TEN_MIB})")),
            ("empty", r#"'{"from":"","lease":"","kind":"","text":""}'"#.to_owned()),
            ("other", "'\u{1f980}'".to_owned()),
        ] {
            server.sql(&format!(
                "INSERT INTO leasehold.entry (collection, name, item, value, stamp, expires_at)
                 VALUES ('message', '{id}', '{item}', {value}, 1, clock_timestamp() + interval '1 minute')"
            ));
            // One of them is the reader's.
            server.sql(&format!(
                "SELECT pg_notify('leasehold_leasehold_' || n, e'message\\n{id}\\n{item}') FROM generate_series(32, 63) n"
            ));
        }
    });
}
