//! Keys of the releases.

use super::*;
use leasehold_testkit::redis::{Cluster, Redis, RedisServer};

/// The keys of the lease with the note begin so.
const KEYS: &str = "leasehold:{noted %7B%C3%A4%7D%25}";

fn load<'s>(release: &str, server_of: impl Fn(&str) -> &'s RedisServer) {
    for line in fixture(release, "redis.jsonl").lines() {
        let words: Vec<String> = serde_json::from_str(line).unwrap();
        server_of(&words[1]).cli(&words.iter().map(String::as_str).collect::<Vec<_>>());
    }
}

async fn stored(release: &str) -> (RedisServer, String) {
    let server = Redis::new().start().await.unwrap();
    load(release, |_| &server);
    let url = format!("{}?timeout=30s&response_timeout=30s", server.url());
    (server, url)
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn layout_2_opens_whole_and_a_later_one_is_refused() {
    for release in [
        WITH_GROUPS,
        WITH_HISTORY,
        WITH_JOB_VERSIONS,
        WITH_CAUSES,
        WITH_DRAINS,
        WITH_SHARERS,
        WITH_BARRIERS,
        WITH_FAILURES,
    ] {
        let (_server, url) = stored(release).await;
        assert_whole(&url, release, "redis");
    }
    let (server, url) = stored(LAYOUT_2).await;
    assert_whole(&url, LAYOUT_2, "redis");
    assert_eq!(server.cli(&["GETSET", "leasehold:layout", "3"]).text(), "2");
    refused(&url, &["status"], "upgrade this program");
    refused(&url, MIGRATE, "upgrade this program");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_run_that_a_release_has_recorded_shows_a_restart_and_its_own_run_opens_whole() {
    let (_restarted, url) = stored(WITH_DEPLOYS).await;
    refused(&url, &["run", "new", "--try", "--ttl=1h", "--", "true"], "restart");

    let (server, url) = stored(WITH_DEPLOYS).await;
    let info = server.cli(&["INFO", "server"]).text();
    let run = info.lines().find_map(|line| line.strip_prefix("run_id:")).unwrap();
    server.cli(&["SET", "leasehold:server", run.trim()]);
    assert_whole(&url, WITH_DEPLOYS, "redis");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn layout_1_is_migrated_whole_and_closed_to_old_programs() {
    let (server, url) = stored(LAYOUT_1).await;
    refused(&url, &["status"], "leasehold doctor --migrate");
    // As with the rights that layout 1 needed.
    server.cli(&["ACL", "SETUSER", "default", "-@set", "-setrange"]);
    migrate(&url);
    server.cli(&["ACL", "SETUSER", "default", "+@all"]);
    assert_whole(&url, LAYOUT_1, "redis");
    done(&url, &["run", "new", "--", "true"]);
    for record in ["leasehold:{forced}:fence", "leasehold:{new}:fence"] {
        assert!(server.cli(&["GET", record]).text().starts_with("migrated"), "{record}");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_cluster_is_migrated_whole() {
    let cluster = Cluster::start().await.unwrap();
    let url = format!("{}?timeout=30s&response_timeout=30s", cluster.url());
    done(&url, &["status"]);
    load(LAYOUT_1, |key| &cluster.nodes[cluster.owner(cluster.slot(key))]);
    assert_needs_migration(&url);
    migrate(&url);
    assert_whole(&url, LAYOUT_1, "redis");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn old_keys_are_refused_without_a_scan_and_after_half_a_migration() {
    let (server, url) = stored(LAYOUT_1).await;
    server.cli(&["ACL", "SETUSER", "default", "-scan"]);
    assert_needs_migration(&url);
    server.cli(&["ACL", "SETUSER", "default", "+scan"]);
    assert!(done(&url, &["doctor", "--for=100ms"]).contains("earlier-layout"));
    // The migration fails between the leases and the marks.
    let mark = format!("{KEYS}:fence:{RESOURCE}");
    server.cli(&["SET", &mark, "in the way"]);
    refused(&url, MIGRATE, &mark);
    server.cli(&["DEL", &mark]);
    done(&url, &["status", NOTED]);
    assert_eq!(check(&url, 1), 69);
    done(&url, MIGRATE);
    assert_whole(&url, LAYOUT_1, "redis");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_living_holder_or_a_closed_gate_stops_the_migration() {
    let (server, url) = stored(LAYOUT_1).await;
    for key in ["leasehold:{expired}:claim", "leasehold:{expired}:door:disk"] {
        server.cli(&["SET", key, "fence=7 attempt=5f replica=old", "EX", "3600"]);
        refused(&url, MIGRATE, "is held");
        assert_eq!(server.cli(&["KEYS", "*:lease"]).text(), "");
        server.cli(&["DEL", key]);
    }
    server.cli(&[
        "SET",
        "leasehold:{expired}:claim",
        "fence=7 attempt=5f replica=old witness=gone",
        "EX",
        "3600",
    ]);
    done(&url, MIGRATE);
    assert_eq!(done(&url, &["run", "expired", "--", "printenv", "LEASEHOLD_PREDECESSOR"]), "crashed\n");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn of_two_layouts_the_higher_token_and_mark_win() {
    let new = token(LAYOUT_2, "redis");
    for (old, inherited) in [(new - 9, "a\r\n\0ä\n"), (new + 9, "old")] {
        let (server, url) = stored(LAYOUT_2).await;
        let record =
            format!("handed-off heir=b for=9 note={old} fence={old} attempt=5f replica=a call=1\n\nold");
        server.cli(&["SET", &format!("{KEYS}:fence"), &record]);
        server.cli(&["SET", &format!("{KEYS}:gate:disk:%7B%C3%B6%7D"), &old.to_string()]);
        assert_needs_migration(&url);
        done(&url, MIGRATE);
        let higher = new.max(old);
        assert_eq!(lease(&done(&url, &["status", "--json"]), NOTED)["fence"], higher);
        assert_eq!((check(&url, higher - 1), check(&url, higher)), (77, 0));
        assert_eq!(done(&url, &["run", NOTED, "--", "sh", "-c", "cat $LEASEHOLD_NOTE_IN"]), inherited);
    }
}
