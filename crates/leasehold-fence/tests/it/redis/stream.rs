//! A stream as the source of a consumer.

mod deployments;
mod hints;
mod model;
mod sizes;
mod states;

use leasehold_core::feed::{Gap, Source};
use leasehold_fence::redis::{Connection, Stream};
use leasehold_testkit::{
    redis::{Cluster, Flavour, Redis, RedisServer},
    steps::within,
};
use std::time::{Duration, UNIX_EPOCH};

const KEY: &str = "events";

fn stream_at(url: &str) -> Stream {
    Stream::new(Connection::from_url(url).unwrap(), KEY)
}

/// Adds an entry for each time in milliseconds.
fn fill(server: &RedisServer, times: &[u64]) {
    for time in times {
        server.cli(&["XADD", KEY, &format!("{time}-0"), "body", "x"]);
    }
}

/// Returns the offsets of the next records, or what has gone wrong.
async fn read(stream: &Stream, after: Option<&str>) -> String {
    match within(stream.read(after, 100)).await {
        Ok(records) => records.into_iter().map(|record| record.offset).collect::<Vec<_>>().join(" "),
        Err(error) if error.is::<Gap>() => format!("gap: {error}"),
        Err(error) => format!("outage: {error}"),
    }
}

async fn gap(stream: &Stream, after: &str) -> Gap {
    *within(stream.read(Some(after), 100)).await.unwrap_err().downcast().unwrap()
}

async fn start() -> (RedisServer, Stream) {
    let server = Redis::new().start().await.unwrap();
    let stream = stream_at(&server.url());
    (server, stream)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_read_after_a_skip_counts_all_entries_that_were_lost() {
    let (server, stream) = start().await;
    fill(&server, &[1, 2, 3, 4, 5, 6]);
    server.cli(&["XTRIM", KEY, "MAXLEN", "4"]);
    let gap = gap(&stream, "1-0#1").await;
    server.cli(&["XTRIM", KEY, "MAXLEN", "2"]);
    let loss_after = async |after| stream.read_batch(after, 100).await.unwrap().accepted_loss;
    assert_eq!(loss_after(gap.skip_to()).await.unwrap(), "the stream events has lost 3 entries after 1-0");
    assert_eq!(read(&stream, gap.skip_to()).await, "5-0#5 6-0#6");

    for (after, is_loss) in [(Some("2-0"), true), (Some("5-0"), false), (Some("4-0#4"), false), (None, false)]
    {
        assert!(read(&stream, after).await.ends_with("6-0#6"));
        assert_eq!(loss_after(after).await.is_some(), is_loss, "{after:?}");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_record_has_the_fields_time_and_trace_of_its_entry() {
    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let (server, stream) = start().await;
    let mut add = redis::cmd("XADD");
    add.arg(&[KEY, "1767225600000-7", "a", "first", "a", "second", "traceparent", PARENT]);
    add.arg(&["tracestate", "a=1"])
        .arg("bytes")
        .arg(b"\xff\0")
        .exec_async(&mut super::connect(&server.url()).await)
        .await
        .unwrap();
    server.cli(&["XADD", KEY, "18446744073709551615-18446744073709551615", "traceparent", "nonsense"]);

    let [first, last] = &stream.read(None, usize::MAX).await.unwrap()[..] else { panic!("two records") };
    assert_eq!(first.time, Some(UNIX_EPOCH + Duration::from_hours(490_896)));
    assert_eq!(first.trace, leasehold_core::TraceContext::parse(PARENT));
    assert_eq!(first.trace.tracestate(), Some("a=1"));
    assert_eq!(first.value.id(), "1767225600000-7");
    assert_eq!(first.value.text("a"), Some("first"));
    assert_eq!(first.value.get("bytes"), Some(&b"\xff\0"[..]));
    assert_eq!(first.value.text("bytes"), None);
    assert_eq!(first.value.fields().count(), 5);
    assert!(!format!("{first:?}").contains("second"), "values may be secret");
    assert_eq!(last.trace, leasehold_core::TraceContext::NONE);
    assert_eq!(read(&stream, Some(&last.offset)).await, "");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_start_in_a_missing_or_empty_stream_notices_a_trim() {
    let (server, stream) = start().await;
    for (end, times, all) in [("0-0#0", [10, 20], "10-0#1 20-0#2"), ("20-0#2", [30, 40], "30-0#3 40-0#4")] {
        assert_eq!(stream.end_offset().await.unwrap().unwrap(), end);
        assert_eq!(read(&stream, Some(end)).await, "");
        fill(&server, &times);
        assert_eq!(read(&stream, Some(end)).await, all);

        server.cli(&["XTRIM", KEY, "MAXLEN", "1"]);
        let skip_to = gap(&stream, end).await.skip_to().unwrap().to_owned();
        assert_eq!(read(&stream, Some(&skip_to)).await, all.split_once(' ').unwrap().1);
        server.cli(&["XTRIM", KEY, "MAXLEN", "0"]);
        gap(&stream, end).await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_position_may_be_an_id_or_a_time() {
    let (server, stream) = start().await;
    fill(&server, &[10, 20, 30]);
    for position in ["20-0", "21", "25", "30", "25-3", " 20-0\n", "20-0#2", "20-0#?"] {
        assert_eq!(read(&stream, Some(position)).await, "30-0#3", "{position:?}");
    }
    for position in ["0", "0-0", "5", "10"] {
        assert_eq!(read(&stream, Some(position)).await, "10-0#1 20-0#2 30-0#3", "{position:?}");
    }
    assert_eq!(read(&stream, Some("99")).await, "", "a time after the last entry is waited for");

    for position in
        ["$", "+", "-", "*", "20-*", "(20", "-5", "20-0#", "20-0#x", "2026-01-01", "18446744073709551616"]
    {
        let gap = gap(&stream, position).await;
        assert!(gap.to_string().contains("is no offset of the stream events; store an id"), "{gap}");
        assert_eq!(gap.skip_to(), None);
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_time_ahead_is_a_gap_that_cannot_be_skipped() {
    let (server, stream) = start().await;
    let now = server.cli(&["XADD", KEY, "*", "body", "x"]).text();
    let now: u64 = now.split_once('-').unwrap().0.parse().unwrap();
    for ahead in [format!("{}", now + 2 * 3_600_000), format!("{}-0", now + 600_000)] {
        let gap = gap(&stream, &ahead).await;
        assert!(gap.to_string().contains("is in the future"), "{gap}");
        assert_eq!(gap.skip_to(), None);
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_time_that_a_trim_may_have_passed_is_a_gap_until_it_is_skipped() {
    let (server, stream) = start().await;
    fill(&server, &[10, 20, 30, 40]);
    server.cli(&["XTRIM", KEY, "MAXLEN", "2"]);
    for time in ["0", "20", "30"] {
        let gap = gap(&stream, time).await;
        assert!(gap.to_string().contains("was trimmed"), "{gap}");
        assert_eq!(read(&stream, gap.skip_to()).await, "30-0#3 40-0#4");
    }
    assert_eq!(read(&stream, Some("31")).await, "40-0#4");
    server.cli(&["XTRIM", KEY, "MAXLEN", "0"]);
    gap(&stream, "40").await;
    assert_eq!(read(&stream, Some("41")).await, "");
}

#[tokio::test]
#[ignore = "needs Redis 6.2"]
async fn redis_6_is_refused_with_the_version_that_is_needed() {
    let server = Redis::new().flavour(Flavour::Redis62).start().await.unwrap();
    let stream = stream_at(&server.url());
    let assert_refused = async || {
        let answer = read(&stream, None).await;
        assert!(answer.starts_with("outage") && answer.contains("needs Redis 7 or later"), "{answer}");
    };
    // Otherwise, the mistake would show only with the first record.
    assert_refused().await;
    fill(&server, &[10]);
    assert_refused().await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_key_of_another_type_is_a_gap_that_cannot_be_skipped() {
    let (server, stream) = start().await;
    server.cli(&["RPUSH", KEY, "x"]);
    let gap = gap(&stream, "10-0#1").await;
    assert_eq!(gap.to_string(), "the key events is no stream, but a list");
    assert_eq!(gap.skip_to(), None);
    assert!(stream.end_offset().await.unwrap_err().is::<Gap>());
}

#[tokio::test]
#[ignore = "needs Redis and Valkey"]
async fn the_documented_rights_are_enough_and_each_is_needed() {
    const RIGHTS: [&str; 6] = ["+eval", "+evalsha", "+type", "+xinfo", "+xrange", "~events"];
    for flavour in [Flavour::System, Flavour::Valkey] {
        let server = Redis::new().flavour(flavour).start().await.unwrap();
        fill(&server, &[10]);
        let url = format!("redis://reader:secret@{}", server.addr());
        let read_as_reader = async || read(&stream_at(&url), None).await;
        let read_without = async |missing: &str| {
            let mut command = vec!["ACL", "SETUSER", "reader", "reset", "on", ">secret"];
            command.extend(RIGHTS.into_iter().filter(|right| *right != missing));
            server.cli(&command);
            server.cli(&["SCRIPT", "FLUSH"]);
            read_as_reader().await
        };
        assert_eq!(read_without("").await, "10-0#1");
        server.cli(&["ACL", "SETUSER", "reader", "resetkeys", "%R~events"]);
        assert!(read_as_reader().await.contains("grant the user"), "a script needs the whole key");
        for right in RIGHTS {
            let answer = read_without(right).await;
            assert!(answer.starts_with("outage") && !answer.contains("secret"), "{right}: {answer}");
            assert!(answer.contains("grant the user +eval +evalsha +type +xinfo +xrange"), "{answer}");
        }
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_right_that_only_the_connection_needs_is_named() {
    let user = "ACL SETUSER reader on >secret +eval +evalsha +type +xinfo +xrange ~events";
    let server = Redis::new().start().await.unwrap();
    let cluster = Cluster::start().await.unwrap();
    let cases = [
        (format!("redis://reader:secret@{}/2", server.addr()), std::slice::from_ref(&server), "+select"),
        (cluster.url().replace("://", "://reader:secret@"), &cluster.nodes[..], "+cluster|slots +asking"),
    ];
    for (url, nodes, rights) in cases {
        let read_after = async |command: &str| {
            for node in nodes {
                node.cli(&command.split(' ').collect::<Vec<_>>());
            }
            read(&stream_at(&url), None).await
        };
        let answer = read_after(user).await;
        assert!(answer.ends_with(&format!("; grant the user {rights}")), "{answer}");
        assert_eq!(read_after(&format!("{user} {rights}")).await, "");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_flushed_script_is_sent_again() {
    let (server, stream) = start().await;
    fill(&server, &[10]);
    assert_eq!(read(&stream, None).await, "10-0#1");
    server.cli(&["SCRIPT", "FLUSH"]);
    assert_eq!(read(&stream, None).await, "10-0#1");
}

/// Only a stream that was read may be trimmed to make room.
#[tokio::test]
#[ignore = "needs Redis and Valkey"]
async fn a_full_server_is_still_read() {
    for flavour in [Flavour::System, Flavour::Valkey] {
        let server = Redis::new().flavour(flavour).start().await.unwrap();
        fill(&server, &[10]);
        server.cli(&["CONFIG", "SET", "maxmemory", "1"]);
        assert!(server.try_cli(&["XADD", KEY, "*", "body", "x"]).unwrap().text().starts_with("OOM"));
        assert_eq!(read(&stream_at(&server.url()), None).await, "10-0#1");
    }
}
