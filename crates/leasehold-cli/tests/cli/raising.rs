//! `fence raise`.

use crate::launch::{Running, Store, exits, nth_token, on, status, succeeds, with_tokens};

/// Above the tokens of stores that follow their clock.
const HIGH: u64 = 5_000_000_000_000;

/// Raises a lease that is unknown, then free with a note, and then held.
pub fn a_token_is_raised_in_each_state(url: &str) {
    let raise = |token: u64| on(url, &["fence", "raise", "raised", &token.to_string()]);
    let run = |script| on(url, &["run", "raised", "--", "sh", "-c", script]);
    succeeds(&mut raise(HIGH));
    let first = succeeds(&mut run("echo $LEASEHOLD_FENCE; echo kept > $LEASEHOLD_NOTE_OUT"));
    assert_eq!(first, format!("{}\n", HIGH + 1));

    let mut expected = status(url, "raised");
    expected["fence"] = (HIGH + 10).into();
    succeeds(&mut raise(HIGH + 10));
    assert_eq!(status(url, "raised"), expected, "only the token changes");
    let second = run("echo $LEASEHOLD_FENCE $(cat $LEASEHOLD_NOTE_IN); exec sleep 1000");
    let mut holder = Running::until(second, &format!("{} kept", HIGH + 11));

    exits(&mut raise(HIGH + 20), 75, "--force");
    succeeds(raise(HIGH + 20).arg("--force"));
    assert_eq!(holder.code(), 76);
    assert_eq!(succeeds(&mut run("echo $LEASEHOLD_FENCE")), format!("{}\n", HIGH + 21));
}

#[test]
fn a_token_is_raised_in_a_file_that_does_not_exist_yet() {
    a_token_is_raised_in_each_state(&Store::new().url());
}

#[test]
fn a_token_that_is_high_enough_is_neither_lowered_nor_forced() {
    let store = Store::new();
    store.ok(&with_tokens("fence raise job #7"));
    let _holder = store.holder(&[]);
    for token in [1, nth_token(8)] {
        assert!(store.ok(&format!("fence raise job {token} --force")).contains("unchanged"));
    }
    let status = store.status();
    assert!(status["fence"] == nth_token(8) && status["state"] == "held", "{status}");
}

#[test]
fn an_implausible_jump_is_refused() {
    let store = Store::counting();
    store.ok("run job -- true");
    exits(&mut store.command("fence raise job 17672256000000"), 64, "implausibly");
    assert_eq!(store.status()["fence"], nth_token(1));
}

#[test]
fn an_expired_term_stays_the_predecessor() {
    let store = Store::new();
    let holder = store.holder(&[]);
    store.pause(&holder);
    store.expire();
    store.ok(&with_tokens("fence raise job #7"));
    let next = succeeds(&mut store.run(&[], "echo $LEASEHOLD_FENCE $LEASEHOLD_PREDECESSOR"));
    assert_eq!(next, with_tokens("#8 expired\n"));
}

#[test]
fn the_shards_of_a_group_are_raised_before_its_start_and_while_it_runs() {
    let store = Store::new();
    store.ok(&with_tokens("fence raise job #1 --shards=2"));
    let group = store.elect(&["--shards=2", "--settle=1ms"], "echo $LEASEHOLD_FENCE; exec sleep 1000");
    let group = Running::start(group);
    assert_eq!([group.line(), group.line()], ["#2"; 2].map(with_tokens));
    store.ok(&with_tokens("fence raise job #5 --force"));
    assert_eq!([group.line(), group.line()], ["#6"; 2].map(with_tokens));
}

#[test]
fn the_name_of_a_semaphore_stands_for_its_places() {
    let store = Store::new();
    store.ok("run job --limit=1 -- true");
    store.ok(&with_tokens("fence raise job #7"));
    assert_eq!(succeeds(&mut store.run(&["--limit=1"], "echo $LEASEHOLD_FENCE")), with_tokens("#8\n"));
}
