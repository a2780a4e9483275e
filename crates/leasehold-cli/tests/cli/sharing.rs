//! Shared holds, and several names in one hold.

use crate::launch::{
    JOB, Running, Store, block_on, eventually, exits, json_lines, output, program, status, succeeds,
    with_env_of, with_tokens,
};
use leasehold_testkit::{conformance::won, steps::request};
use rustix::process::Signal;
use serde_json::json;
use std::{fs, path::Path, process::Command};

const PROGRAM: &str = env!("CARGO_BIN_EXE_leasehold");
const UNTIL_END_OF_INPUT: &str = "echo $LEASEHOLD_FENCE; cat";

/// Starts a script that first prints this token, as [`with_tokens`] takes it.
#[track_caller]
fn started(command: Command, fence: &str) -> Running {
    let running = Running::with_input(command);
    running.expect_line(&with_tokens(fence));
    running
}

#[track_caller]
fn finish(mut running: Running) {
    running.close_stdin();
    assert_eq!(running.code(), 0);
}

#[test]
fn a_lock_and_a_semaphore_of_one_name_wait_for_each_other() {
    let store = Store::counting();
    let lock = started(store.run(&[], UNTIL_END_OF_INPUT), "#1");
    exits(&mut store.run(&["--limit=2", "--wait=1ms"], "echo ran"), 75, "rename one of them");
    let mut place = Running::with_input(store.run(&["--limit=2"], UNTIL_END_OF_INPUT));
    place.expect_error("until the lock of this name");
    finish(lock);
    place.line();

    exits(&mut store.run(&["--wait=1ms"], "echo ran"), 75, "semaphore");
    let mut lock = Running::with_input(store.run(&[], UNTIL_END_OF_INPUT));
    lock.expect_error("until the semaphore of this name");
    assert!(json_lines(&store.ok("status job --json")).iter().any(|row| row["candidates"][0].is_object()));
    finish(place);
    lock.line();
    finish(lock);
}

#[test]
fn sharers_run_together_and_wait_in_one_order_with_a_writer_as_status_shows() {
    let store = Store::counting();
    let sharer = |replica| store.run(&["--shared", "--replica", replica], UNTIL_END_OF_INPUT);
    let first = started(sharer("a"), "#1");
    let second = started(sharer("b"), "#1");
    let writer = Running::with_input(store.run(&["--replica=w"], UNTIL_END_OF_INPUT));
    store.wait_for_candidates(1);
    exits(&mut store.run(&["--shared", "--try"], "echo ran"), 75, "");
    let late = Running::with_input(sharer("c"));
    store.wait_for_candidates(2);

    for line in ["status", "status job"] {
        let table = store.ok(line);
        assert!(
            ["  shared  ", "  a, b  ", "  w, c (shared)"].iter().all(|cell| table.contains(cell)),
            "{table}"
        );
        let row = &json_lines(&store.ok(&format!("{line} --json")))[0];
        assert_eq!(row["state"], "held");
        assert_eq!(row["shared"], json!({ "seats": ["a", "b"], "more": false }));
        assert_eq!(row["candidates"][0].get("shared"), None);
        assert_eq!(row["candidates"][1]["shared"], true);
    }

    finish(first);
    assert_eq!(store.status()["shared"]["seats"], json!(["b"]), "I29");
    finish(second);
    writer.expect_line(&with_tokens("#2"));
    assert_eq!(store.status().get("shared"), None);
    finish(writer);
    late.expect_line(&with_tokens("#3"));
}

#[test]
fn a_nested_wait_against_the_order_of_names_warns() {
    let store = Store::counting();
    let _holder = started(store.run(&[], UNTIL_END_OF_INPUT), "#1");
    let mut nested = store.leasehold([
        "run",
        "maintenance",
        "--ttl=180s",
        "--",
        PROGRAM,
        "run",
        JOB,
        "--wait=15s",
        "--",
        "true",
    ]);
    exits(&mut nested, 75, "lease job, whose name sorts before maintenance");
}

#[test]
fn status_tells_of_sharers_without_a_seat() {
    let store = Store::new();
    block_on(async {
        let leases = leasehold::connect(&store.url()).await.unwrap();
        for number in 0..50 {
            let mut request = request(JOB, &format!("{number:060}"));
            request.attempt = request.attempt.into_shared();
            let mode = leasehold::store::store::ShareMode::JoinOrBegin;
            won(leases.share(&request, mode).await);
        }
    });
    assert_eq!(store.status()["shared"]["more"], true);
    assert!(store.ok("status").contains(", and more"));
}

#[test]
fn wrong_usage_is_refused_before_the_store_is_opened() {
    let store = Store::new();
    let with_names = |count| Vec::from_iter((1..count).map(|number| format!("--and=n{number}"))).join(" ");
    for (options, cause) in [
        ("--shared --limit=2", "--limit"),
        ("--and=a --limit=2", "--limit"),
        ("--and-shared=a --limit=2", "--limit"),
        ("--shared --crash-witness", "--crash-witness"),
        ("--and-shared=a --crash-witness", "--crash-witness"),
        ("--and=", "--and"),
        ("--and-shared=redis://app:hunter2@host", "password"),
        (&with_names(65), "64 names, not 65"),
    ] {
        let said = exits(&mut store.command(&format!("run job {options} -- echo ran")), 64, cause);
        assert!(!said.contains("hunter2") && !store.path("leases.db").exists(), "{said}");
    }
    assert_eq!(store.ok(&format!("run job {} --and=job -- echo ran", with_names(64))), "ran\n");
}

#[test]
fn the_variables_describe_the_nearest_hold() {
    let script = "echo ${LEASEHOLD_SHARED-no} ${LEASEHOLD_FENCES-no} ${LEASEHOLD_NOTE_OUT+note}";
    for (line, expected) in [
        ("run a --shared", "1 no"),
        ("run b --and-shared=a --and=\"", r#"no {"\"":#1,"a":#2,"b":#1} note"#),
        ("run a --shared --and=a", r#"no {"a":#2} note"#),
        ("run a --shared --and=b -- L run c --ttl=180s", "no no note"),
        ("run a --shared --and=b -- L fence check door #1 --lease=b", r#"no {"a":#2,"b":#1}"#),
        ("run a --and-shared=b -- L fence check door #1 --lease=b", r#"1 {"a":#2,"b":#1} note"#),
    ] {
        let store = Store::counting();
        store.ok("run a -- true");
        let line = with_tokens(line);
        let words = Vec::from_iter(line.split(' ').map(|word| if word == "L" { PROGRAM } else { word }));
        assert_eq!(
            succeeds(&mut store.with_script(&words, &[], script)).trim(),
            with_tokens(expected),
            "{line}"
        );
    }
}

#[test]
fn the_variables_of_a_sharer_that_has_left_keep_nobody_out() {
    let store = Store::new();
    let _other = store.holder(&["--shared"]);
    let left = succeeds(&mut store.run(&["--shared"], "env | grep ^LEASEHOLD_"));
    succeeds(store.run(&["--shared"], "true").envs(left.lines().filter_map(|line| line.split_once('='))));
}

#[test]
fn each_name_has_its_events_with_its_mode_and_the_status_of_the_command() {
    let store = Store::new();
    exits(&mut store.run(&["--and-shared=a", "--events=events"], "exit 3"), 3, "");
    for (name, shared) in [(JOB, json!(null)), ("a", json!(true))] {
        let mut events = store.events("events");
        events.retain(|event| event["lease"] == name);
        let kinds = Vec::from_iter(events.iter().map(|event| &event["event"]));
        assert_eq!(kinds, ["campaigning", "acquired", "worker-ended", "released"]);
        assert!(events.iter().all(|event| event["shared"] == shared), "{events:?}");
        assert_eq!(events[2]["outcome"], "failed");
        assert_eq!(events[2]["status"], 3);
    }
}

#[test]
fn a_command_that_is_not_started_passes_on_the_notes_of_all_names() {
    let store = Store::new();
    let run = |name, script| output(&mut store.with_script(&["run", name], &["--try"], script));
    for name in ["a", "b", "c"] {
        assert_eq!(run(name, "echo $LEASEHOLD_NAME > $LEASEHOLD_NOTE_OUT; exit 1").0, 1);
    }
    exits(&mut store.command("run b --and=a --and-shared=c -- ./missing"), 127, "missing");
    let _holder = store.holder(&[]);
    exits(&mut store.command("run b --and=a --and-shared=c --and=job --try -- true"), 75, "");
    for name in ["a", "b", "c"] {
        let (_, told, _) = run(name, "echo $LEASEHOLD_PREDECESSOR_WORK $(cat $LEASEHOLD_NOTE_IN)");
        assert_eq!(told, format!("failed {name}\n"));
    }
}

#[test]
fn the_loss_of_one_name_ends_the_command_and_frees_the_others() {
    let store = Store::new();
    let mut running = store.holder(&["--and=a", "--and-shared=z"]);
    store.ok("release a --force --reason=test");
    assert_eq!(running.code(), 76, "I30");
    let said = running.stderr();
    assert!(said.contains("lease a was lost") && !said.contains("lease job"), "{said}");
    for name in [JOB, "z"] {
        assert_eq!(status(&store.url(), name)["predecessor"]["fate"], "released");
    }
}

#[test]
fn a_signal_in_the_wait_for_one_name_frees_the_others() {
    let store = Store::new();
    let _holder = store.holder(&[]);
    let mut waiting = Running::start(store.run(&["--and=a", "--and-shared=b"], "true"));
    store.wait_for_candidates(1);
    waiting.signal(Signal::TERM);
    assert_eq!(waiting.code(), 143);
    store.ok("run a --and=b --try -- true");
}

#[test]
fn a_shared_term_is_not_handed_over() {
    let store = Store::new();
    let _sharer = store.holder(&["--shared"]);
    exits(&mut store.command("handoff job"), 78, "stop the members");
    assert_eq!(json_lines(&output(&mut store.command("handoff job --json")).1)[0]["outcome"], "kept");
}

#[test]
fn sharers_pass_a_gate_together_but_never_beside_a_writer() {
    let store = Store::counting();
    let gate = |fence, options: &[&str]| {
        store.with_script(
            &["fence", "check", "repo", &with_tokens(fence), "--lease=job"],
            options,
            UNTIL_END_OF_INPUT,
        )
    };
    store.ok("run job -- true");
    let former_writer = started(gate("#1", &[]), "#1");
    let sharer = started(store.run(&["--shared"], UNTIL_END_OF_INPUT), "#2");
    exits(&mut gate("#2", &["--try"]), 75, "held by another command");
    exits(&mut gate("#2", &["--wait=300ms"]), 75, "held by another command");
    let waiting = Running::with_input(gate("#2", &[]));
    finish(former_writer);
    waiting.expect_line(&with_tokens("#2"));
    finish(waiting);

    let readers = [&[][..], &["--try"], &[]].map(|options| started(gate("#2", options), "#2"));
    finish(sharer);
    store.ok("run job -- true");
    for reader in readers {
        exits(&mut gate("#3", &["--try"]), 75, "held by another command");
        finish(reader);
    }
    succeeds(&mut gate("#3", &["--try"]));
}

#[test]
fn a_paused_sharer_and_a_paused_writer_are_refused_by_a_fenced_resource() {
    let script = format!(
        "echo $LEASEHOLD_FENCE; cat; '{PROGRAM}' fence check repo $LEASEHOLD_FENCE -- sh -c 'echo $LEASEHOLD_FENCE >> used'; echo $?"
    );
    let shared: &[&str] = &["--shared"];
    let exclusive: &[&str] = &[];
    for (former, next) in [(shared, exclusive), (exclusive, shared)] {
        let store = Store::counting();
        let mut paused = started(store.run(former, &script), "#1");
        store.pause(&paused);
        store.expire();
        assert_eq!(succeeds(&mut store.run(next, &script)), with_tokens("#2\n0\n"));
        paused.close_stdin();
        paused.expect_line("77");
        assert_eq!(store.lines("used"), [with_tokens("#2")]);
        paused.signal(Signal::CONT);
        assert_eq!(paused.code(), 76);
    }
}

#[test]
fn the_prune_of_the_example_waits_for_a_backup_and_removes_only_unused_content() {
    let store = Store::new();
    let example = |args: &[&str]| {
        let folder = Path::new(PROGRAM).parent().unwrap();
        let mut script = program(concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/backups.sh"));
        with_env_of(&mut script, &store.command("status"));
        script.args(args).env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH").unwrap()));
        script
    };
    let slow = Running::with_input(example(&["backup", "slow"]));
    slow.expect_line("saving slow");
    for content in ["old", "new"] {
        fs::write(store.path("dump"), content).unwrap();
        succeeds(example(&["backup", "db"]).stdin(fs::File::open(store.path("dump")).unwrap()));
    }
    let prune = Running::with_input(example(&["prune"]));
    eventually("the prune waits", || status(&store.url(), "repo")["candidates"] != json!([]));
    finish(slow);
    finish(prune);
    assert_eq!(fs::read_dir(store.path("repo/data")).unwrap().count(), 2);
    assert_eq!(succeeds(&mut example(&["restore", "db"])), "new");
    assert_eq!(succeeds(&mut example(&["restore", "slow"])), "");
}

mod real_deadline {
    use crate::launch::{Running, Store, eventually, runs, state};
    use rustix::process::Signal;

    #[test]
    fn a_forced_release_ends_all_sharers_at_their_next_renewal() {
        let store = Store::counting();
        let sharers = [(); 2].map(|()| store.holder(&["--shared", "--ttl=10s"]));
        assert!(
            store
                .ok("release job --force --reason=test")
                .contains(&super::with_tokens("the shared term under fence #1"))
        );
        for mut sharer in sharers {
            assert_eq!(sharer.code(), 76);
        }
        assert_eq!(store.status()["predecessor"]["fate"], "forced");
    }

    #[test]
    fn the_guard_of_a_paused_hold_of_several_names_kills_its_command() {
        let store = Store::new();
        let options = ["--shared", "--and=a", "--ttl=10s"];
        let mut paused = Running::start(store.run(&options, "echo $$; exec sleep 100"));
        let command = paused.pid_line();
        store.pause(&paused);
        eventually("the guard kills", || !runs(command));
        assert_eq!(state(paused.pid()), Some('T'));
        paused.signal(Signal::CONT);
        assert_eq!(paused.code(), 76);
    }

    #[test]
    fn the_command_of_several_names_gets_its_grace_if_renewals_fail() {
        let store = Store::new();
        let script = "trap 'echo asked; exit' TERM; echo held; sleep 100 & wait";
        let options = ["--and-shared=a", "--ttl=12s", "--grace=4s"];
        let mut running = Running::until(store.run(&options, script), "held");
        let locked = store.lock();
        running.expect_line("asked");
        drop(locked);
        assert_eq!(running.code(), 76);
    }
}

#[test]
fn status_marks_a_seat_that_has_not_written_within_its_ttl() {
    let store = Store::counting();
    let _living = started(store.run(&["--shared", "--replica=a", "--ttl=1h"], UNTIL_END_OF_INPUT), "#1");
    let paused = started(store.run(&["--shared", "--replica=b", "--ttl=4s"], UNTIL_END_OF_INPUT), "#1");
    store.pause(&paused);
    eventually("the seat is overdue", || store.status()["shared"]["overdue"] == json!(["b"]));
    assert!(store.ok("status").contains("  a, b (overdue)  "));
}
