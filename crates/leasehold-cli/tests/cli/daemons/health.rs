//! The start period, the timeout and the retries of `--health-cmd`.

use crate::launch::{JOB, Running, Store, eventually, exits, output, with_tokens};
use std::fs;

/// The options of a check that counts its runs in the file `checks`, and finds its number in `$n`.
fn counted(check: &str) -> [String; 2] {
    [format!("--health-cmd=echo >>checks; n=$(($(wc -l <checks))); {check}"), "--health-interval=10ms".into()]
}

/// Runs a command until its check ends it. Returns the number of checks, and stderr.
fn until_unhealthy(check: &str, options: &[&str]) -> (usize, String) {
    let store = Store::new();
    let [check, interval] = counted(check);
    let mut command = store.run(&[&[&*check, &*interval], options].concat(), "exec sleep 100");
    let said = exits(&mut command, 76, "giving up the lease");
    (store.lines("checks").len(), said)
}

#[test]
fn by_default_the_third_failure_counts_and_the_message_names_the_option_that_helps() {
    let (checks, said) = until_unhealthy("false", &[]);
    assert!(checks == 3 && said.contains("--health-start-period"), "{checks}: {said}");
    let (checks, said) = until_unhealthy("[ $n = 1 ]", &[]);
    assert!(checks == 4 && said.contains("--health-retries"), "{checks}: {said}");
}

#[test]
fn only_failures_in_a_row_count() {
    let (checks, said) = until_unhealthy("[ $n = 3 ] || [ $n = 6 ]", &["--health-retries=3"]);
    assert_eq!(checks, 9, "{said}");
    assert_eq!(said.matches("this is failure 2 of 3").count(), 3, "{said}");
}

#[test]
fn the_start_period_ends_with_the_first_success_or_with_its_time() {
    let (checks, said) = until_unhealthy("[ $n = 5 ]", &["--health-start-period=1h", "--health-retries=1"]);
    assert_eq!((checks, said.lines().count()), (6, 1), "{said}");
    let (checks, said) = until_unhealthy("false", &["--health-start-period=0s", "--health-retries=1"]);
    assert_eq!(checks, 1, "{said}");
    let (_, said) = until_unhealthy("false", &["--health-start-period=100ms"]);
    assert!(said.contains("no check has succeeded"), "{said}");
}

#[test]
fn a_slow_check_is_killed_and_counts_as_one_failure() {
    let (_, said) = until_unhealthy("exec sleep 100", &["--health-timeout=50ms", "--health-retries=2"]);
    assert_eq!(said.matches("did not end within 50ms, and was killed").count(), 2, "{said}");
    assert!(said.contains("raise --health-timeout"), "{said}");
}

#[test]
fn each_verb_keeps_a_command_that_starts_slowly() {
    let [check, interval] = counted("[ $n -gt 3 ]");
    let options = [&*check, &*interval, "--health-start-period=1h"];
    let script = "echo $LEASEHOLD_FENCE >>starts; exec sleep 100";
    for verb in ["elect job", "elect job --shards=1", "cron job --every=1s", "crontab crontab"] {
        let store = Store::counting();
        let words = Vec::from_iter(verb.split(' '));
        let mut running = Running::start(if words[0] == "crontab" {
            let options = shlex::try_join(options).unwrap();
            let crontab = format!("# leasehold: {JOB} --ttl=3m {options}\n* * * * * * * {script}\n");
            fs::write(store.path("crontab"), crontab).unwrap();
            store.leasehold(words)
        } else {
            store.with_script(&words, &options, script)
        });
        eventually("it is healthy", || store.lines("checks").len() > 5 && !store.lines("starts").is_empty());
        assert_eq!(store.lines("starts"), [with_tokens("#1")], "{verb}");
        running.stop();
    }
}

#[test]
fn bad_options_are_refused_and_unused_ones_are_named() {
    let store = Store::new();
    for option in
        ["--health-retries=0", "--health-timeout=0s", "--health-interval=5", "--health-start-period=-1s"]
    {
        exits(&mut store.run(&[option], "echo ran"), 64, option.split('=').next().unwrap());
    }
    let (status, _, said) = output(&mut store.run(&["--health-retries=3"], "true"));
    assert!(status == 0 && said.contains("no effect without --health-cmd"), "{said}");
}
