//! The program, with default limits, on every server: slow, crowded or late ones, changing credentials, and dead holders.

mod credentials;
mod relay;
mod sites;

use crate::launch::{Running, eventually, output};
use relay::Relay;
use rustix::process::Signal;
use sites::Site;
use std::{thread, time::Duration};

/// One test, because servers are costly to start, and the waits can overlap.
#[test]
#[ignore = "needs every server"]
fn every_server_may_be_slow_crowded_or_late_and_lose_holders_and_credentials() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let sites = sites::all(&runtime);
    let on_all = |checks: &[fn(&Site)]| {
        thread::scope(|scope| {
            for (site, check) in sites.iter().flat_map(|site| checks.iter().map(move |check| (site, check))) {
                thread::Builder::new()
                    .name(site.kind.into())
                    .spawn_scoped(scope, move || check(site))
                    .unwrap();
            }
        });
    };
    sites.iter().for_each(callers_that_start_together_all_succeed);
    on_all(&[
        a_slow_store_opens_grants_and_releases,
        a_grant_that_is_on_its_way_at_a_signal_is_released,
        a_store_that_becomes_slow_keeps_a_lease,
        a_slow_store_keeps_a_gate,
        a_slow_store_creates_a_group,
        a_slow_store_hands_over_and_is_released_at_a_signal,
        a_dead_holder_does_not_block_a_lone_caller,
        a_store_that_comes_up_late_is_waited_for,
        a_store_that_throttles_is_asked_again,
    ]);
    on_all(&[credentials::a_refused_replica_says_so_and_leads_again_with_new_ones]);
}

/// The full run has delays of a tenth of the ttl, and thirty callers on each server. It needs an idle machine.
fn is_full() -> bool {
    std::env::var_os("LEASEHOLD_TEST_FULL").is_some()
}

fn delay(quick_ms: u64) -> Duration {
    Duration::from_millis(if is_full() { 3_000 } else { quick_ms })
}

fn callers_that_start_together_all_succeed(site: &Site) {
    // Only etcd's logins are costly.
    let callers = if is_full() || site.kind == "etcd" { 30 } else { 4 };
    let start = |n| site.run(site.addr, &format!("run job-{n} --try --ttl=30s"), "true");
    thread::scope(|scope| {
        for mut caller in (0..callers).map(start) {
            scope.spawn(move || {
                let (code, _, err) = output(&mut caller);
                assert_eq!(code, 0, "{}: {err}", site.kind);
            });
        }
    });
}

fn a_slow_store_opens_grants_and_releases(site: &Site) {
    let relay = Relay::to(site.addr);
    relay.delay(delay(1_200));
    let (code, _, err) = output(&mut site.run(
        relay.addr,
        "run job-0 --try --ttl=30s --log=debug",
        if is_full() { "sleep 40" } else { "sleep 10" },
    ));
    assert!(code == 0 && !err.contains("did not confirm the release"), "{code} {err}");
    assert!(!err.contains("the watch of the held leases failed"), "{err}");
}

fn a_grant_that_is_on_its_way_at_a_signal_is_released(site: &Site) {
    if !is_full() {
        return;
    }
    let relay = Relay::to(site.addr);
    relay.delay(delay(0));
    let mut caller = Running::start(site.run(relay.addr, "run ended --ttl=60s", "exec sleep 100"));
    let is_held = || output(&mut site.program(site.addr, "status ended --json")).1.contains("\"held\"");
    assert!((0..90).any(|_| {
        thread::sleep(Duration::from_secs(1));
        is_held()
    }));
    caller.signal(Signal::TERM);
    let err = caller.stderr();
    assert!(!is_held(), "{err}");
}

fn a_store_that_becomes_slow_keeps_a_lease(site: &Site) {
    let relay = Relay::to(site.addr);
    let script = "echo up; sleep 15; echo up; sleep 15; echo up";
    let mut holder = Running::start(site.run(relay.addr, "run job-1 --ttl=30s", script));
    holder.expect_line("up");
    relay.delay(delay(2_200));
    holder.expect_line("up");
    holder.expect_line("up");
    assert_eq!(holder.code(), 0, "{}", holder.stderr());
}

fn a_slow_store_keeps_a_gate(site: &Site) {
    if !is_full() && site.kind != "consul" {
        return;
    }
    let (_, fence, _) = output(&mut site.run(site.addr, "run gated --ttl=30s", "echo $LEASEHOLD_FENCE"));
    let relay = Relay::to(site.addr);
    relay.delay(delay(3_000));
    let words = format!("fence check disk {} --lease gated", fence.trim());
    let (code, _, err) = output(&mut site.run(relay.addr, &words, "sleep 12"));
    assert_eq!(code, 0, "{err}");
}

fn a_slow_store_creates_a_group(site: &Site) {
    if !is_full() {
        return;
    }
    let relay = Relay::to(site.addr);
    relay.delay(delay(0));
    let script = "echo led; kill $PPID; exec sleep 100";
    let (code, out, err) = output(&mut site.run(relay.addr, "elect group --shards=1 --ttl=30s", script));
    assert!(code == 0 && out.contains("led"), "{code} {err}");
}

fn a_slow_store_hands_over_and_is_released_at_a_signal(site: &Site) {
    if !is_full() {
        return;
    }
    let relay = Relay::to(site.addr);
    let status = || output(&mut site.program(site.addr, "status feed --json")).1;
    let [_a, _b, mut c] = ["a", "b", "c"].map(|id| {
        let words = format!("elect feed --ttl=30s --replica={id}");
        let replica = Running::start(site.run(relay.addr, &words, "exec sleep 900"));
        eventually("it campaigns", || status().contains(&format!("\"replica\":\"{id}\"")));
        replica
    });
    relay.delay(delay(0));
    // Longer than one renewal, from which the leader learns how slow the store is.
    thread::sleep(Duration::from_secs(20));
    let handed = site.program(relay.addr, "handoff feed --to=c").output().unwrap();
    assert!(handed.status.success(), "{handed:?}");
    c.signal(Signal::TERM);
    assert_eq!(c.code(), 0);
    let lease: serde_json::Value = serde_json::from_str(&status()).unwrap();
    assert!(lease["state"] != "held" || lease["replica"] != "c", "{lease}");
}

fn a_dead_holder_does_not_block_a_lone_caller(site: &Site) {
    let mut holder = Running::start(site.run(site.addr, "run dead --ttl=10s", "echo up; exec sleep 100"));
    holder.expect_line("up");
    let try_once = || output(&mut site.run(site.addr, "run dead --try --ttl=30s", "true"));
    assert_eq!(try_once().0, 75);
    holder.signal(Signal::KILL);
    holder.wait();
    // Beyond the ttl, and well within what clocks may differ by.
    thread::sleep(Duration::from_secs(15));
    let (code, _, err) = try_once();
    assert_eq!(code, 0, "{err}");
}

/// Whoever has time waits; whoever asks only once says why not.
fn a_store_that_comes_up_late_is_waited_for(site: &Site) {
    for words in ["run late --wait=60s", "elect late-service"] {
        let relay = Relay::to(site.addr);
        relay.turn_away(usize::MAX, "");
        let (code, _, err) = output(&mut site.run(relay.addr, "run now --try", "true"));
        assert!(code == 69 && err.contains("cannot be reached"), "{code} {err}");
        let said = tempfile::NamedTempFile::new().unwrap();
        let script = format!("exec \"$0\" \"$@\" 2>'{}'", said.path().display());
        let waiting =
            Running::start(crate::launch::in_shell(&script, &site.run(relay.addr, words, "echo ran")));
        eventually("it waits", || std::fs::read_to_string(&said).unwrap().contains("retrying"));
        let replays =
            "HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: 13\r\n\r\nACL not found";
        relay.turn_away(usize::from(site.kind == "consul"), replays);
        waiting.expect_line("ran");
    }
}

fn a_store_that_throttles_is_asked_again(site: &Site) {
    let statuses = ["429 Too Many Requests", "503 Service Unavailable"].iter().filter(|_| site.is_plain_http);
    let answers =
        statuses.map(|status| format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"));
    for answer in answers.chain([String::new()]) {
        let relay = Relay::to(site.addr);
        relay.turn_away(2, &answer);
        let (code, _, err) = output(&mut site.run(relay.addr, "run throttled --try --ttl=30s", "true"));
        assert_eq!(code, 0, "{answer:?}: {err}");
    }
}
