//! Exit statuses of the command, as they pass through (B124).

use crate::launch::{JOB, Running, Store, exits, output, with_tokens};
use std::fs;

#[test]
fn the_status_of_the_command_is_passed_on() {
    let store = Store::new();
    for (script, code) in [
        ("exit 0", 0),
        ("exit 1", 1),
        ("exit 2", 2),
        ("exit 64", 64),
        ("exit 75", 75),
        ("exit 126", 126),
        ("exit 255", 255),
        ("kill -9 $$", 137),
        ("kill -15 $$", 143),
        ("kill -11 $$", 139),
        ("kill -2 $$", 130),
    ] {
        assert_eq!(output(&mut store.run(&[], script)), (code, String::new(), String::new()), "{script}");
    }
}

#[test]
fn a_lease_that_another_replica_holds_is_status_75_or_what_was_asked_for() {
    let store = Store::counting();
    let _holder = store.holder(&["--replica=first"]);
    // A wait must last until the store's first answer, or its status is that of an unreachable store.
    let callers = [
        (&["--try"][..], 75),
        (&["--wait=6s"], 75),
        (&["--try", "--conflict-exit-code=0"], 0),
        (&["--wait=6s", "--conflict-exit-code=9"], 9),
    ]
    .map(|(options, code)| {
        let start = |verb| Running::start(store.with_script(&[verb, JOB], options, "echo must not run"));
        (options, code, start("run"), start("elect"))
    });
    for (options, code, mut run, mut elect) in callers {
        assert_eq!([run.code(), elect.code()], [code; 2], "{options:?}");
        assert_eq!(run.stdout() + &elect.stdout(), "", "{options:?}");
        let said = run.stderr();
        match options[0] {
            // This is normal on all but one host, so it must not cause a mail from cron.
            "--try" => assert_eq!(said, ""),
            _ => assert!(said.contains("first") && said.contains(&with_tokens("fence #1")), "{said}"),
        }
    }
}

#[test]
fn a_store_that_cannot_be_used_is_status_69_and_one_that_cannot_be_meant_64() {
    let (store, text) = (Store::new(), "not a database, and long enough to be looked at".repeat(99));
    fs::write(store.path("text"), &text).unwrap();
    store.ok("run job -- true");
    let mut damaged = fs::read(store.path("leases.db")).unwrap();
    damaged[100..4000].fill(0xff);
    fs::write(store.path("damaged"), damaged).unwrap();
    for (url, code, cause) in [
        ("sqlite:text", 69, "not a SQLite database"),
        ("sqlite:damaged", 69, "is damaged"),
        (&format!("sqlite:{}", store.path("").display()), 69, "a directory"),
        ("sqlite:/proc/nowhere/leases.db", 69, ""),
        ("sqlite:text/leases.db", 64, "a part of the store's path is a file"),
        ("nosuch://host/0", 64, ""),
        ("sqlite::memory:", 64, ""),
        ("memory:", 64, "cannot exclude other processes"),
        ("", 64, "empty"),
        ("nonsense", 64, "sqlite:PATH"),
        ("/var/lib/app/leases.db", 64, "sqlite:PATH"),
        ("./leases.db", 64, "sqlite:PATH"),
        ("/odd:path/leases.db", 64, "sqlite:PATH"),
    ] {
        for line in ["run job -- true", "elect job -- true", "status", "watch"] {
            let variables = [("LEASEHOLD_STORE", url.into()), ("XDG_STATE_HOME", store.path(""))];
            let said = exits(store.command(line).envs(variables), code, cause);
            assert!(
                said.starts_with("leasehold: ")
                    && (code == 64 || cause.is_empty() || !said.contains("os error")),
                "{said}"
            );
            assert!(cause != "sqlite:PATH" || !said.contains(url), "it may be a secret: {said}");
        }
    }
    assert_eq!(fs::read_to_string(store.path("text")).unwrap(), text);
}
