//! The program with default time limits on servers that are crowded, late or slow, and after dead holders. The table in
//! `anywhere` calls these cases.

use crate::{
    cases::at_once,
    launch::{Running, eventually, exits, output, succeeds},
    site::Site,
};
use leasehold_testkit::{
    faults::{Direction, Proxy},
    steps::blocking_poll_within,
};
use rustix::process::Signal;
use std::{thread, time::Duration};

pub fn a_server_may_be_crowded_or_late_and_lose_holders(site: &Site) {
    at_once![
        callers_that_start_together_all_succeed(site, 4),
        a_dead_holder_does_not_block_a_lone_caller(site),
        a_store_that_comes_up_late_is_waited_for(site, "run late --wait=60s"),
        a_store_that_comes_up_late_is_waited_for(site, "elect late-service"),
        a_store_that_throttles_is_asked_again(site),
    ];
}

pub fn callers_that_start_together_all_succeed(site: &Site, count: usize) {
    let start = |n| Running::start(site.run(site.addr, &format!("run job-{n} --try"), "true"));
    for mut caller in (0..count).map(start).collect::<Vec<_>>() {
        assert_eq!(caller.code(), 0, "{}", caller.stderr());
    }
}

fn a_dead_holder_does_not_block_a_lone_caller(site: &Site) {
    let try_once = |name| output(&mut site.run(site.addr, &format!("run {name} --try"), "true"));
    // If it loses this short lease before it dies, it campaigns again.
    let mut dead = Running::start(site.run(site.addr, "elect dead --ttl=5s", "kill -KILL $PPID"));
    let _alive = Running::until(site.run(site.addr, "run alive", "echo up; exec sleep 100"), "up");
    assert_eq!(try_once("alive").0, 75);
    assert_eq!(dead.wait().code(), None);
    // Beyond the ttl and the step of a server's clock, and well within what clocks may differ by.
    thread::sleep(Duration::from_secs(8));
    let (code, _, err) = try_once("dead");
    assert_eq!(code, 0, "{err}");
}

/// A caller that has time waits. One that asks only once reports the cause.
fn a_store_that_comes_up_late_is_waited_for(site: &Site, words: &str) {
    let proxy = site.proxy();
    proxy.turn_away(usize::MAX, b"");
    exits(&mut site.run(proxy.addr(), "run now --try", "true"), 69, "cannot be reached");
    let mut waiting = Running::start(site.run(proxy.addr(), words, "echo ran"));
    waiting.expect_error("retrying");
    // Consul refuses a valid token while it replays its log.
    let refusal = b"HTTP/1.1 403 Forbidden\r\nConnection: close\r\nContent-Length: 13\r\n\r\nACL not found";
    proxy.turn_away(usize::from(site.scheme == "consul"), refusal);
    waiting.expect_line("ran");
}

fn a_store_that_throttles_is_asked_again(site: &Site) {
    let is_plain_http = ["consul", "s3"].contains(&site.scheme);
    let statuses = ["429 Too Many Requests", "503 Service Unavailable"].iter().filter(|_| is_plain_http);
    let answers =
        statuses.map(|status| format!("HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"));
    for answer in answers.chain([String::new()]) {
        let proxy = site.proxy();
        proxy.turn_away(2, answer.as_bytes());
        let (code, _, err) = output(&mut site.run(proxy.addr(), "run throttled --try", "true"));
        assert_eq!(code, 0, "{answer:?}: {err}");
    }
}

/// The documented limit: each answer may take a tenth of a ttl of 30 s. It takes minutes.
pub fn a_server_may_be_slow(site: &Site) {
    at_once![
        a_slow_store_opens_grants_and_releases(site),
        a_grant_that_is_on_its_way_at_a_signal_is_released(site),
        a_store_that_becomes_slow_keeps_a_lease(site),
        a_slow_store_keeps_a_gate(site),
        a_slow_store_creates_a_group(site),
        a_slow_store_hands_over_and_is_released_at_a_signal(site),
    ];
}

const LATENCY: Duration = Duration::from_secs(3);

fn slow_proxy(site: &Site) -> Proxy {
    let proxy = site.proxy();
    proxy.latency(Direction::Down, LATENCY);
    proxy
}

fn a_slow_store_opens_grants_and_releases(site: &Site) {
    let proxy = slow_proxy(site);
    let (code, _, err) =
        output(&mut site.run(proxy.addr(), "run slow --try --ttl=30s --log=debug", "sleep 40"));
    assert!(code == 0 && !err.contains("did not confirm the release"), "{code} {err}");
    assert!(!err.contains("the watch of the held leases failed"), "{err}");
}

fn a_grant_that_is_on_its_way_at_a_signal_is_released(site: &Site) {
    let proxy = slow_proxy(site);
    let mut caller = Running::start(site.run(proxy.addr(), "run ended", "exec sleep 100"));
    let is_held = || output(&mut site.program(site.addr, "status ended --json")).1.contains("\"held\"");
    let granted = blocking_poll_within(LATENCY * 40, || {
        // Each look starts a process.
        thread::sleep(LATENCY / 6);
        is_held().then_some(())
    });
    granted.expect("the server grants the lease");
    caller.signal(Signal::TERM);
    caller.wait();
    assert!(!is_held(), "{}", caller.stderr());
}

fn a_store_that_becomes_slow_keeps_a_lease(site: &Site) {
    let proxy = site.proxy();
    let script = "echo up; read go; sleep 15; echo up; sleep 15; echo up";
    let mut holder = Running::with_input(site.run(proxy.addr(), "run slowed --ttl=30s", script));
    holder.expect_line("up");
    proxy.latency(Direction::Down, LATENCY);
    holder.close_stdin();
    holder.expect_line("up");
    holder.expect_line("up");
    assert_eq!(holder.code(), 0, "{}", holder.stderr());
}

fn a_slow_store_keeps_a_gate(site: &Site) {
    let (_, fence, _) = output(&mut site.run(site.addr, "run gated", "echo $LEASEHOLD_FENCE"));
    let proxy = slow_proxy(site);
    let words = format!("fence check disk {} --lease gated", fence.trim());
    succeeds(&mut site.run(proxy.addr(), &words, "sleep 12"));
}

fn a_slow_store_creates_a_group(site: &Site) {
    let proxy = slow_proxy(site);
    let script = "echo led; kill $PPID; exec sleep 100";
    let (code, out, err) = output(&mut site.run(proxy.addr(), "elect group --shards=1 --ttl=30s", script));
    assert!(code == 0 && out.contains("led"), "{code} {err}");
}

fn a_slow_store_hands_over_and_is_released_at_a_signal(site: &Site) {
    let proxy = site.proxy();
    let status = || output(&mut site.program(site.addr, "status moved --json")).1;
    let [mut a, _b, mut c] = ["a", "b", "c"].map(|id| {
        let words = format!("elect moved --ttl=30s --replica={id} {}", crate::launch::RENEWALS.join(" "));
        let replica = Running::start(site.run(proxy.addr(), &words, "exec sleep 900"));
        let role = if id == "a" { "\"state\":\"held\"".to_owned() } else { format!("\"replica\":\"{id}\"") };
        eventually("it campaigns", || status().contains(&role));
        replica
    });
    proxy.latency(Direction::Down, LATENCY);
    // The leader learns the latency from a renewal. The first may have been answered before the change.
    a.expect_renewal();
    a.expect_renewal();
    let (code, out, err) = output(&mut site.program(proxy.addr(), "handoff moved --to=c"));
    c.stop();
    assert_eq!(code, 0, "{out}{err}\nthe successor:\n{}", c.stderr());
    let lease: serde_json::Value = serde_json::from_str(&status()).unwrap();
    assert!(lease["state"] != "held" || lease["replica"] != "c", "{lease}");
}
