//! Command lines that are refused, and those that only print help.

use crate::launch::{Store, exits, leasehold, output};

#[test]
fn whatever_is_wrong_with_the_command_line_is_status_64_and_nothing_runs() {
    let store = Store::new();
    exits(&mut store.leasehold([""; 0]), 64, "Usage");
    for (line, says) in [
        ("frob", "frob"),
        ("run", "required"),
        ("run n", "required"),
        ("run n true", "true"),
        ("run n --", "required"),
        ("run n --nope CMD", "--nope"),
        ("run n --try --wait=1s CMD", "--wait"),
        ("run n --conflict-exit-code=256 CMD", "--conflict-exit-code"),
        ("run n --lost-exit-code=x CMD", "--lost-exit-code"),
        ("run n --priority=high CMD", "--priority"),
        ("run n --limit 0 CMD", "256"),
        ("run n --limit 257 CMD", "256"),
        ("run n --limit -1 CMD", "-1"),
        ("run n --events=/no/such/place CMD", "/no/such/place"),
        ("run n --events=. CMD", "directory"),
        ("run '' CMD", "empty"),
        ("run 'a\nb' CMD", "control"),
        (&format!("run {} CMD", "x".repeat(201)), "200"),
        ("elect n --shards=0 CMD", "0 shards: give it 1 to 4096"),
        ("elect n --shards=4097 CMD", "4097 shards: give it 1 to 4096"),
        ("elect n --shards=2 --try CMD", "--try"),
        ("elect n --balance-by-load CMD", "--shards"),
        ("elect n --weight=2 CMD", "--shards"),
        ("cron n --schedule '61 2 * * *' CMD", "is not a valid cron expression"),
        ("cron n --schedule '0 2 30 2 *' CMD", "is not a valid cron expression"),
        ("cron n --schedule '0 2 * * *' --tz Berlin CMD", "there is no time zone"),
        ("cron n --schedule '0 2 * * *' --promise exactly-once CMD", "in the transaction of its effect"),
        ("cron n --schedule '0 2 * * *' --every 5m CMD", "cannot be used with"),
        ("cron n --every 1500ms CMD", "whole seconds"),
        ("cron n --every 5m --attempts 0 CMD", "--attempts"),
        ("cron n --every 5m --store memory: CMD", "cannot exclude other processes"),
        ("cron n --every 5M CMD", "m for minutes"),
        ("cron n --every 5m --at-most-for 5M CMD", "m for minutes"),
        ("cron n --schedule '@every 5m' --tz Asia/Tokyo CMD", "does not apply"),
        ("cron n --schedule 'CRON_TZ=Asia/Tokyo @daily' --tz UTC CMD", "does not apply"),
        ("cron n CMD", "--schedule"),
        ("slot n --at yesterday CMD", "is not a valid slot"),
        ("slot n --at 2999-01-01T00:00Z CMD", "still"),
        ("schedule run n --from=2026-03-02T00:00Z --to=2026-03-01T00:00Z CMD", "later than --to"),
        ("schedule next n --tz=Europe/Berlin", "leave --tz out"),
        ("pause n --reason x", "there is no schedule n"),
        ("prune --unused-for=1ms", "no clock of its own"),
        ("handoff", "required"),
        ("handoff n --within=0s", "--within"),
        ("handoff n --to=", "--to"),
        ("release n", "--force"),
        ("release n --force", "--reason"),
        ("release n --reason=why", "--force"),
        ("fence", "check"),
        ("fence check r 1", "--lease"),
        ("fence check r 0 --lease=n", "0"),
        ("fence check r -1 --lease=n", "-1"),
        ("fence check r 9007199254740992 --lease=n", "9007199254740992"),
        ("doctor --for=0s", "--for"),
        ("status --log=loud", "--log"),
        ("status --replica=", "--replica"),
        ("completions tcl", "tcl"),
        ("man frob", "frob"),
    ] {
        exits(&mut store.leasehold(shlex::split(&line.replace("CMD", "-- echo ran")).unwrap()), 64, says);
    }
}

/// B61: each bad duration is refused before anything is done, and the message names the bound.
#[test]
fn durations_that_cannot_be_meant_are_refused_by_name() {
    let store = Store::new();
    for verb in ["run", "elect"] {
        for (option, text, names) in [
            ("--ttl", "0s", "50ms"),
            ("--ttl", "-1s", "negative"),
            ("--ttl", "24h1ms", "24 h"),
            ("--ttl", "", "empty"),
            ("--ttl", "99999999999999999999s", "too large"),
            ("--wait", "0s", "zero"),
            ("--wait", "-5s", "negative"),
            ("--wait", "300y", "8784 h"),
            ("--grace", "0s", "zero"),
            ("--grace", "two", "expected number"),
        ] {
            let told = exits(&mut store.leasehold([verb, "n", option, text, "--", "true"]), 64, names);
            assert!(told.contains(option), "{option} {text}: {told}");
        }
    }
    assert!(exits(&mut store.run(&["--ttl=1s", "--grace=900ms"], "true"), 64, "900ms").contains("1s"));
}

#[test]
fn help_and_version_are_no_errors() {
    for args in [&["--help"][..], &["--version"], &["run", "--help"], &["fence", "check", "--help"], &["-h"]]
    {
        let (code, stdout, stderr) = output(leasehold().args(args));
        assert_eq!((code, &*stderr), (0, ""), "{args:?}");
        assert!(!stdout.is_empty());
    }
}

#[test]
fn the_help_of_a_verb_lists_its_exit_statuses() {
    for (args, codes) in [
        (&["run"][..], &["64", "69", "70", "75", "76", "126", "127", "128+n"][..]),
        (&["elect"], &["0", "64", "69", "70", "75", "76", "126", "127"]),
        (&["fence", "check"], &["64", "69", "70", "76", "77"]),
        (&["status"], &["64", "69", "70"]),
    ] {
        let help = output(leasehold().args(args).arg("--help")).1;
        let (_, statuses) = help.split_once("Exit status:").expect("a list of statuses");
        for code in codes {
            assert!(statuses.contains(code), "{args:?} {code}: {statuses}");
        }
    }
}

#[test]
fn completions_and_manual_pages_name_every_verb() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = output(leasehold().args(["completions", shell])).1;
        for word in ["elect", "crash-witness"] {
            assert!(script.contains(word), "{shell} {word}");
        }
    }
    let page = output(leasehold().args(["man"])).1;
    assert!(
        page.starts_with(".ie") && page.contains(".TH leasehold 1") && page.contains("leasehold\\-elect(1)")
    );
    assert!(output(leasehold().args(["man", "run"])).1.contains("crash\\-witness"));
}

#[test]
fn a_password_is_shown_neither_in_help_nor_in_complaints() {
    let url = "redis://user:hunter2@host/0";
    for args in
        [&["--help"][..], &["run", "--help"], &["run"], &["--nope"], &[url], &["--store", url, "frob"]]
    {
        let (_, stdout, stderr) = output(leasehold().args(args).env("LEASEHOLD_STORE", url));
        assert!(!(stdout + &stderr).contains("hunter2"), "{args:?}");
    }
}
