//! `elect --shards`, and groups and semaphores in `status`.

use crate::launch::{Running, Store, eventually, exits, output, succeeds, with_tokens};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;

fn lines(running: &Running, count: usize) -> BTreeSet<String> {
    (0..count).map(|_| running.line()).collect()
}

/// The lines of `status`, with single spaces.
fn table(store: &Store) -> Vec<String> {
    let out = succeeds(&mut store.leasehold(["status"]));
    out.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn each_shard_has_a_command_and_moves_with_its_note() {
    let store = Store::new();
    let script = r#"trap 'echo $LEASEHOLD_SHARD >$LEASEHOLD_NOTE_OUT; exit $LEASEHOLD_SHARD' TERM
        trap 'echo reloaded' USR1
        echo $LEASEHOLD_SHARD/$LEASEHOLD_SHARDS $LEASEHOLD_NAME $(cat $LEASEHOLD_NOTE_IN)
        while :; do sleep 1 & wait; done"#;
    let start = |id: &str, weight| {
        let options = ["--shards=3", "--settle=1ms", "--grace=10s", "--replica", id, weight, "--events", id];
        Running::start(store.elect(&options, script))
    };
    let mut a = start("a", "--weight=1");
    assert_eq!(lines(&a, 3), (0..3).map(|shard| format!("{shard}/3 job/shard/{shard}")).collect());
    assert_eq!(table(&store), ["GROUP REPLICA STATE WEIGHT COUNT SHARDS", "job a active 1 3 of 3 0, 1, 2"]);
    let all = output(&mut store.leasehold(["status", "--json"])).1;
    assert_eq!(all.lines().filter(|line| line.starts_with(r#"{"lease":"#)).count(), 3, "{all}");
    exits(&mut store.elect(&["--shards=2"], "echo ran"), 64, "has 3 shards, not 2");
    assert!(output(&mut store.leasehold(["status", "job/shard/9"])).2.contains("has the shards 0 to 2"));

    let mut b = start("b", "--weight=2");
    let mut moved = lines(&b, 2);
    a.signal(Signal::USR1);
    a.expect_line("reloaded");
    a.stop();
    moved.insert(b.line());
    assert_eq!(moved, (0..3).map(|shard| format!("{shard}/3 job/shard/{shard} {shard}")).collect());
    let member = json!({"replica": "b", "state": "active", "weight": 2, "shards": [0, 1, 2]});
    assert!(store.status()["replicas"].as_array().unwrap().contains(&member), "{}", store.status());

    b.stop();
    assert_eq!(table(&store).last().unwrap(), "job - vacant - 3 of 3 0, 1, 2");
    let events = store.events("b");
    for shard in 0..3 {
        let is_its_end =
            |event: &Value| event["lease"] == format!("job/shard/{shard}") && event["status"] == shard;
        assert!(events.iter().any(is_its_end), "{events:?}");
    }
    exits(&mut store.command("elect other --shards=2 -- /no/such/program"), 127, "/no/such/program");
}

#[test]
fn a_load_that_cannot_be_read_costs_only_a_warning() {
    for (write, directory, warning) in [
        ("echo canary >", ".", "must be a number"),
        ("mkfifo", ".", "it is not a file"),
        ("echo 1 >", "missing", "set TMPDIR"),
    ] {
        let store = Store::new();
        let script = format!("{write} $LEASEHOLD_LOAD_OUT && echo runs; exec sleep 1000");
        let mut elect = store.elect(&["--shards=1", "--balance-by-load"], &script);
        elect.env("TMPDIR", store.path(directory));
        let mut member = Running::until(elect, "runs");
        member.expect_error(warning);
        member.stop();
        assert_eq!(member.stdout().lines().count(), 1);
        assert!(!member.stderr().contains("canary"));
    }
}

#[test]
fn shards_that_replace_a_lease_begin_after_its_command_and_end_before_the_next() {
    let store = Store::new();
    let script = |form: &str| {
        format!(
            "trap 'echo end {form} >>log; exit' TERM; echo begin {form} >>log; echo runs; while :; do sleep 1 & wait; done"
        )
    };
    let single = |id| store.elect(&["--replica", id, "--grace=10s"], &script("single"));
    let mut old = Running::until(single("old"), "runs");
    let mut new = Running::start(store.elect(&["--shards=1", "--grace=10s"], &script("shard")));
    eventually("it has joined", || table(&store).iter().any(|line| line.contains(" draining ")));
    old.stop();
    new.expect_line("runs");
    let back = Running::start(single("back"));
    eventually("it waits", || output(&mut store.leasehold(["status", "job", "--json"])).1.contains("back"));
    let (status, out, err) = output(&mut store.command("handoff job --within=1s"));
    assert_ne!(status, 0, "{out}{err}");
    new.stop();
    back.expect_line("runs");
    let log = std::fs::read_to_string(store.path("log")).unwrap();
    assert_eq!(log, "begin single\nend single\nbegin shard\nend shard\nbegin single\n");
}

#[test]
fn status_shows_partitions_and_those_that_fail() {
    let (store, runtime) = (Store::new(), tokio::runtime::Runtime::new().unwrap());
    let names = tokio::sync::watch::Sender::new(["fails", "removed", "works"].map(String::from).into());
    let _tenants = runtime.block_on(async {
        let node = leasehold::Node::connect(&store.url()).await.unwrap();
        let work = |name, term: leasehold::Term| async move {
            if name == "fails" {
                return Err("it fails");
            }
            term.quiescing().await;
            Ok(())
        };
        node.partitions("job", names.subscribe()).lead(work).await.unwrap()
    });
    let shows = |led: Value| {
        let status = store.status();
        status["replicas"][0]["shards"] == led && status["vacant"] == json!(["fails"])
    };
    eventually("two are led", || shows(json!(["removed", "works"])));
    names.send_modify(|names| _ = names.remove("removed"));
    eventually("one is led", || shows(json!(["works"])));
}

#[test]
fn a_limit_lets_so_many_commands_run_and_a_killed_one_frees_its_place() {
    let store = Store::counting();
    let tells = "echo $LEASEHOLD_PLACE $LEASEHOLD_NAME $LEASEHOLD_FENCE; exec sleep 600";
    let run = |id| store.run(&["--limit=2", "--crash-witness", "--replica", id], tells);
    let _first = Running::until(run("a"), &with_tokens("0 job/place/0 #1"));
    let second = Running::until(run("b"), &with_tokens("1 job/place/1 #1"));
    exits(&mut store.run(&["--limit=2", "--try"], "echo ran"), 75, "");
    let third = Running::start(run("c"));
    eventually("one waits", || store.status()["waiters"] == json!([{"replica": "c", "priority": 0}]));
    let (status, table) = (store.status(), table(&store));
    assert_eq!((&status["semaphore"], &status["holders"][1]["place"]), (&json!("job"), &json!(1)));
    assert_eq!(table[3..], ["job waiting c - - -"]);
    assert!(table[1].starts_with("job held a ") && table[2].starts_with("job held b "), "{table:?}");
    drop(second);
    third.expect_line(&with_tokens("1 job/place/1 #2"));
}
