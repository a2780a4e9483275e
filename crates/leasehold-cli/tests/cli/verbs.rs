//! `status`, `watch`, `release`, `fence check`, `doctor`.

use crate::launch::{
    JOB, Running, Store, block_on, eventually, exits, in_shell, json_lines, nth_token, output, with_tokens,
};
use leasehold::store::driver::{Condition, Driver, Key, Swap, Swapped};
use leasehold_sqlite::SqliteStore;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

#[test]
fn status_shows_who_holds_what_and_who_waits() {
    let store = Store::counting();
    assert_eq!(output(&mut store.leasehold(["status"])), (0, String::new(), String::new()));
    let _holder = store.holder(&["--replica=one"]);
    let _waits = Running::start(store.run(&["--replica=two", "--priority=7"], "true"));
    eventually("two waits", || store.status()["candidates"] == json!([{ "replica": "two", "priority": 7 }]));

    let status = store.status();
    assert_eq!(
        (&status["lease"], &status["state"], &status["fence"], &status["replica"]),
        (&json!(JOB), &json!("held"), &json!(nth_token(1)), &json!("one"))
    );
    assert!(status["remaining_ms"].as_u64().is_some_and(|ms| (1..=180_000).contains(&ms)), "{status}");
    assert_eq!(status["predecessor"], json!({ "fate": "none" }));
    let (_, table, _) = output(&mut store.leasehold(["status"]));
    let lines: Vec<_> = table.lines().collect();
    assert_eq!(lines.len(), 2, "{table}");
    assert!(
        lines[0].starts_with("LEASE") && lines[1].starts_with(&with_tokens("job    held   #1  one")),
        "{table}"
    );

    // A name that was never held is vacant, not unknown.
    let (_, other, _) = output(&mut store.leasehold(["status", "other", "--json"]));
    assert_eq!(json_lines(&other)[0]["state"], "vacant");
    assert_eq!(store.ok("release other --force --reason=x"), "lease other: no replica holds it\n");
}

/// Shortens the ttl. Unlike with [`Store::expire`], no watcher is notified of the expiry itself.
async fn expire_soon(store: &Store) {
    let store = SqliteStore::open(&store.url()).await.unwrap();
    let key = Key::lease(&JOB.try_into().unwrap());
    let entry = store.driver().get(std::slice::from_ref(&key)).await.remove(0).unwrap().unwrap();
    let unchanged = Condition::Unchanged { version: entry.version, live: true };
    let shorten = Swap::put(key, unchanged, entry.value, Some(Duration::from_millis(500)));
    assert!(matches!(store.driver().compare_and_swap(&[shorten]).await[..], [Ok(Swapped::Done(_))]));
}

#[test]
fn watch_prints_every_term_and_every_vacancy() {
    let store = Store::counting();
    assert_eq!(output(&mut store.run(&[], "true")).0, 0);
    let mut watch = Running::start(store.leasehold(["watch", JOB, "--json"]));
    let next = |name: &str| {
        let event: Value = serde_json::from_str(&watch.line()).unwrap();
        assert_eq!((&event["event"], &event["lease"]), (&json!(name), &json!(JOB)), "{event}");
        event
    };
    // The present state comes first, which shows that the watch has begun.
    assert_eq!(next("vacant")["predecessor"], json!({ "fate": "released", "fence": nth_token(1) }));

    let mut one = Running::with_input(store.run(&["--replica=one"], "read end; exit 0"));
    let acquired = next("acquired");
    one.close_stdin();
    assert_eq!(one.code(), 0);
    assert_eq!((&acquired["replica"], &acquired["fence"]), (&json!("one"), &json!(nth_token(2))));
    assert_eq!(next("released")["fence"], nth_token(2));
    assert_eq!(next("vacant")["predecessor"], json!({ "fate": "released", "fence": nth_token(2) }));

    let two = store.holder(&["--replica=two"]);
    assert_eq!(next("acquired")["replica"], "two");
    drop(two);
    block_on(expire_soon(&store));
    // The lease is neither released nor taken, so the watch must notice the expiry itself.
    let lost = next("lost");
    assert!(
        lost["replica"] == "two" && lost["fence"] == nth_token(3) && lost["cause"] == "expired",
        "{lost}"
    );
    assert_eq!(next("vacant")["predecessor"]["fate"], "expired");

    let _three = store.holder(&["--replica=three"]);
    assert_eq!(next("acquired")["predecessor"], json!({ "fate": "expired", "fence": nth_token(3) }));
    output(&mut store.command("release job --force --reason=why --replica=ops"));
    let forced = next("forced");
    assert!(
        forced["by"] == "ops" && forced["reason"] == "why" && forced["fence"] == nth_token(4),
        "{forced}"
    );
    next("vacant");

    watch.signal(Signal::INT);
    assert_eq!(watch.code(), 0);
}

#[test]
fn watch_for_people_is_a_line_per_event_and_ends_with_its_reader() {
    let store = Store::counting();
    let mut watch = Running::start(in_shell(
        "{ \"$0\" \"$@\"; echo ended $? >&2; } | head -1",
        &store.leasehold(["watch"]),
    ));
    let _holder = store.holder(&["--replica=one"]);
    let line = watch.line();
    assert!(line.ends_with(&with_tokens("job  held by one (fence #1), never held before")), "{line}");
    // There are no more events, so only polling the pipe shows that it is closed.
    assert_eq!(watch.code(), 0);
    assert_eq!(watch.stderr(), "ended 0\n");
}

/// I1, from a script's point of view.
#[test]
fn a_token_is_accepted_until_a_higher_one_was() {
    let store = Store::counting();
    for _ in 0..2 {
        assert_eq!(output(&mut store.run(&[], "true")).0, 0);
    }
    let check = |token: &str, more: &[&str]| {
        output(store.leasehold(["fence", "check", "door", &with_tokens(token), "--lease", JOB]).args(more))
    };
    assert_eq!(check("#1", &[]), (0, String::new(), String::new()));
    assert_eq!(check("#2", &["--", "sh", "-c", "echo in; exit 9"]), (9, "in\n".into(), String::new()));
    let (code, stdout, stderr) = check("#1", &["--events=events", "--", "echo", "must not run"]);
    assert!(
        code == 77 && stdout.is_empty() && stderr.contains("door") && stderr.contains(&with_tokens("#2")),
        "{stderr}"
    );
    assert_eq!(check("#1", &[]).0, 77);
    let gist = |told: &Value| json!([told["event"], told["resource"], told["presented"], told["highest"]]);
    assert_eq!(
        Vec::from_iter(store.events("events").iter().map(gist)),
        [json!(["stale-refused", "door", nth_token(1), nth_token(2)])]
    );
    assert_eq!(check("#3", &[]).0, 64, "never issued");
    assert_eq!(check("#2", &["--", "no-such-command-anywhere"]).0, 127);
    assert_eq!(check("#2", &["--", "sh", "-c", "kill -9 $$"]).0, 137);
}

#[test]
fn the_command_behind_a_gate_keeps_others_out_and_is_of_the_same_lease() {
    let store = Store::counting();
    let script = "\"$0\" fence check door $LEASEHOLD_FENCE -- sh -c 'echo $LEASEHOLD_NAME $LEASEHOLD_FENCE; read end; echo out'";
    let mut first = store.run(&[], script);
    first.arg(env!("CARGO_BIN_EXE_leasehold")).stdin(std::process::Stdio::piped());
    let mut first = Running::until(first, &with_tokens("job #1"));
    let check = |rest: &str| store.command(&format!("fence check door {} --lease job {rest}", nth_token(1)));
    let mut second = Running::start(check("-- touch log"));
    // A caller that does not wait is refused.
    for (how, code) in [("--try", 75), ("--wait=50ms --conflict-exit-code=9", 9)] {
        exits(&mut check(&format!("{how} -- echo must not run")), code, "gate of resource door");
    }
    // It waits at the gate: it can be asked to end there, and has not run.
    let mut impatient = Running::start(check("-- true"));
    impatient.wait_until_it_handles_signals();
    impatient.signal(Signal::TERM);
    assert_eq!(impatient.code(), 128 + 15);
    assert!(!store.path("log").exists());
    first.close_stdin();
    first.expect_line("out");
    assert_eq!((first.code(), second.code(), store.path("log").exists()), (0, 0, true));
}

#[test]
fn doctor_measures_and_advises() {
    let store = Store::new();
    let (code, report, stderr) = output(&mut store.leasehold(["doctor", "--for=100ms", "--json"]));
    assert_eq!((code, &*stderr), (0, ""));
    let report = &json_lines(&report)[0];
    assert_eq!(report["kind"], "sqlite");
    assert!(report["samples"].as_u64().is_some_and(|samples| samples > 0));
    for measure in ["read", "write", "runtime_lag"] {
        let spread = &report[measure];
        assert!(
            spread["p50_us"].as_u64() <= spread["max_us"].as_u64() && spread["max_us"].is_u64(),
            "{report}"
        );
    }
    assert!(report["advised_ttl_ms"].as_u64().is_some_and(|ms| ms >= 500));
    let (code, words, _) = output(&mut store.leasehold(["doctor", "--for=50ms"]));
    assert!(code == 0 && words.contains("advice") && words.contains("ttl of"), "{words}");
    // It leaves nothing in the store.
    assert_eq!(output(&mut store.leasehold(["status"])).1, "");
}
