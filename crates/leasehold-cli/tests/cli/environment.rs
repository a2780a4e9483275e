//! What the command finds in its environment, and the notes that terms leave each other.

use crate::launch::{JOB, Running, Store, eventually, exits, nth_token, output, runs, with_tokens};
use rustix::process::Signal;
use std::{fs::File, path::PathBuf};

#[test]
fn the_command_knows_its_lease_and_nothing_of_an_outer_one() {
    let store = Store::counting();
    let script = "env | grep ^LEASEHOLD_ | grep -v -e _MARK -e NOTE_OUT -e OUTER | sort; echo $OTHER";
    let mut command = store.run(&["--replica=me"], script);
    command.env("LEASEHOLD_NAME", "outer").env("LEASEHOLD_NOTE_IN", "/outer/note").env("LEASEHOLD_SLOT", "x");
    command.env("LEASEHOLD_FENCE", "99").env("OTHER", "kept");
    let (code, stdout, stderr) = output(&mut command);
    let url = store.url();
    let token = nth_token(1);
    let expected = format!(
        "LEASEHOLD_FENCE={token}\nLEASEHOLD_NAME={JOB}\nLEASEHOLD_PREDECESSOR=none\n\
         LEASEHOLD_PREDECESSOR_WORK=finished\nLEASEHOLD_REPLICA=me\n\
         LEASEHOLD_STORE={url}\nkept\n"
    );
    assert_eq!((code, stdout), (0, expected), "{stderr}");
}

/// Both have an inbox under their id, and would take each other's messages.
#[test]
fn a_run_in_a_run_is_a_replica_of_its_own() {
    let store = Store::new();
    let inner = "\"$0\" run inner -- sh -c 'echo $LEASEHOLD_REPLICA'";
    let outer = |inner: &str| {
        let mut outer = store.run(&["--replica=outer"], inner);
        output(outer.arg(env!("CARGO_BIN_EXE_leasehold"))).1
    };
    let found = outer(inner);
    assert!(!found.trim().is_empty() && found != "outer\n", "{found}");
    assert_eq!(outer(&inner.replace("inner --", "inner --replica=mine --")), "mine\n");
}

#[test]
fn each_term_has_a_higher_fence_and_knows_how_the_one_before_ended() {
    let store = Store::counting();
    let tells = "echo $LEASEHOLD_FENCE $LEASEHOLD_PREDECESSOR $LEASEHOLD_PREDECESSOR_WORK; exit $0";
    let told = |status: &str| output(store.run(&[], tells).arg(status)).1;
    assert_eq!(told("0"), with_tokens("#1 none finished\n"));
    assert_eq!(told("3"), with_tokens("#2 released finished\n"));
    assert_eq!(output(&mut store.command("run job -- /no/such/program")).0, 127);
    assert_eq!(told("0"), with_tokens("#4 released failed\n"), "whoever did not begin changed nothing");
    assert_eq!(told("0"), with_tokens("#5 released finished\n"));
}

#[test]
fn the_command_starts_with_ordinary_signals() {
    leasehold_testkit::needs::linux();
    let store = Store::new();
    // Every Rust program ignores SIGPIPE (13), and the wrapper blocks SIGTTOU (22). The command must inherit neither. 32
    // and 33 belong to the C library.
    let command = ["run", JOB, "--", "grep", "-E", "^Sig(Blk|Ign)", "/proc/self/status"];
    let (_, stdout, _) = output(&mut store.leasehold(command));
    let masks: Vec<_> = stdout
        .lines()
        .map(|line| u64::from_str_radix(line.split_once('\t').unwrap().1, 16).unwrap())
        .collect();
    assert_eq!(masks.len(), 2, "{stdout}");
    assert!(masks.iter().all(|mask| mask & 0x7fff_ffff == 0), "{stdout}");
}

#[test]
fn a_note_goes_to_the_very_next_term_and_to_no_other() {
    let store = Store::new();
    let script = "test -n \"$LEASEHOLD_NOTE_IN\" && cat \"$LEASEHOLD_NOTE_IN\"; printf %s \"$0\" > \"$LEASEHOLD_NOTE_OUT\"";
    let term = |note: &str| output(store.run(&[], script).arg(note)).1;
    assert_eq!(term("from the first"), "");
    // The next deployment names a program that is not there.
    exits(&mut store.command("run job -- /no/such/program"), 127, "");
    assert_eq!(term("from the second"), "from the first");
    let silent = "cat \"$LEASEHOLD_NOTE_IN\"; dirname \"$LEASEHOLD_NOTE_IN\"";
    let (_, stdout, _) = output(&mut store.run(&[], silent));
    let directory = stdout.strip_prefix("from the second").unwrap().trim();
    assert!(!std::path::Path::new(directory).exists(), "{directory} goes with its term");
    assert_eq!(output(&mut store.run(&[], "echo ${LEASEHOLD_NOTE_IN-none}")).1, "none\n");
}

/// The message names the size that the file has, and the lease is free for the next term, which is given nothing.
#[test]
fn a_note_that_is_too_large_is_refused_and_the_lease_is_released() {
    let store = Store::new();
    let leave =
        |bytes: u32| output(&mut store.run(&[], &format!("head -c {bytes} /dev/zero >$LEASEHOLD_NOTE_OUT")));
    let next = || {
        output(&mut store.run(&[], "wc -c < \"${LEASEHOLD_NOTE_IN-/dev/null}\"; echo $LEASEHOLD_PREDECESSOR"))
    };

    let (status, _, stderr) = leave(300_000);
    assert_eq!(status, 0, "the work itself was done: {stderr}");
    assert!(
        stderr.contains("a note of 300000 bytes is too long; this store allows at most 262144"),
        "{stderr}"
    );
    assert_eq!(next().1, "0\nreleased\n");

    let (status, _, stderr) = leave(262_144);
    assert_eq!((status, stderr.as_str()), (0, ""));
    assert_eq!(next().1, "262144\nreleased\n", "the largest is passed on whole");
}

/// Cron and systemd start programs with an almost empty environment.
#[test]
fn a_relative_store_is_the_same_from_every_directory_and_needs_no_environment() {
    let store = Store::new();
    let script = "cd / && \"$0\" fence check door $LEASEHOLD_FENCE && echo admitted";
    let mut command = store.run(&["--store=sqlite:leases.db"], script);
    command.arg(env!("CARGO_BIN_EXE_leasehold")).env_clear();
    assert_eq!(output(&mut command), (0, "admitted\n".into(), String::new()));
}

/// Cleaners of temporary files go by age, and skip a locked directory. The guard removes what a killed wrapper leaves.
#[test]
fn the_place_for_notes_is_locked_while_it_is_needed_and_goes_even_with_a_killed_wrapper() {
    let store = Store::new();
    let scratch = store.path("tmp");
    std::fs::create_dir(&scratch).unwrap();
    let mut command = store.run(&[], "dirname \"$LEASEHOLD_NOTE_OUT\"; echo $$; exec sleep 100");
    command.env("TMPDIR", &scratch);
    let running = Running::start(command);
    let notes = PathBuf::from(running.line());
    assert!(notes.starts_with(&scratch), "{notes:?}");
    File::open(&notes).unwrap().try_lock().expect_err("a cleaner sees that it is used");
    let command = running.pid_line();
    running.wait_until_idle();
    running.signal(Signal::KILL);
    eventually("nothing is left", || !runs(command) && std::fs::read_dir(&scratch).unwrap().next().is_none());
}
