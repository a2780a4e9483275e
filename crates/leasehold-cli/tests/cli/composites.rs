//! Verbs that take a name also know the names of groups and semaphores.

use crate::launch::{Running, Store, output};
use std::collections::BTreeSet;

#[test]
fn watch_follows_the_members_of_a_group_or_semaphore_even_if_it_starts_later() {
    let store = Store::new();
    store.ok("run grp/other -- true");
    let watch = |name| Running::start(store.leasehold(["watch", name, "--json"]));
    let acquired = |watch: &Running, count| {
        let mut leases = BTreeSet::new();
        while leases.len() < count {
            let event: serde_json::Value = serde_json::from_str(&watch.line()).unwrap();
            assert_ne!(event["lease"], "grp/other");
            leases
                .extend(event["lease"].as_str().filter(|_| event["event"] == "acquired").map(str::to_owned));
        }
        Vec::from_iter(leases)
    };
    let early = watch("sem");
    early.wait_until_it_handles_signals();
    let _group =
        Running::start(store.leasehold("elect grp --shards=2 --settle=1ms -- sleep 1000".split(' ')));
    assert_eq!(acquired(&watch("grp"), 2), ["grp/shard/0", "grp/shard/1"]);
    let _holder = Running::start(store.command("run sem --limit=2 -- sleep 1000"));
    assert_eq!(acquired(&early, 1), ["sem/place/0"]);
}

#[test]
fn a_verb_for_one_lease_or_schedule_points_to_the_members() {
    let store = Store::new();
    let start = |line: &str| {
        let verb = Vec::from_iter(line.split(' '));
        Running::until(store.with_script(&verb, &[], "echo ready; exec sleep 1000"), "ready")
    };
    let _running = [start("run sem --limit=2"), start("elect grp --shards=1 --settle=1ms")];
    for (name, hint) in [("sem", "sem/place/0 is held"), ("grp", "grp/shard/INDEX")] {
        for (line, expected) in [
            ("release NAME --force --reason=test", 64),
            ("handoff NAME", 79),
            ("pause NAME --reason=test", 64),
            ("resume NAME", 64),
            ("schedule history NAME", 64),
            ("schedule next NAME", 64),
            ("schedule remove NAME", 64),
            ("schedule run NAME -- true", 64),
            ("fence check door 1 --lease=NAME", 64),
        ] {
            if name == "grp" && line == "resume NAME" {
                assert_eq!(
                    output(&mut store.leasehold(["resume", name])).0,
                    0,
                    "this verb takes a group too"
                );
                continue;
            }
            let (code, stdout, stderr) = output(&mut store.leasehold(line.replace("NAME", name).split(' ')));
            assert!(!stdout.contains("no replica holds it"), "{line}: {stdout}");
            assert_eq!(
                (code, format!("{stdout}{stderr}").contains(hint)),
                (expected, true),
                "{line}: {stdout}{stderr}"
            );
        }
    }
}
