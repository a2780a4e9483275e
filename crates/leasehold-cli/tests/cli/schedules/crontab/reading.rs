//! What `--check` makes of the files that people have.

use super::super::operating::column;
use crate::launch::{Store, output};
use serde_json::json;
use std::fs;

/// Asserts the status, and that standard error has exactly one line, about `line`, with `text`.
#[track_caller]
fn assert_problem(store: &Store, file: &str, code: i32, line: usize, text: &str) {
    let (status, _, stderr) = store.check(file);
    assert_eq!((status, stderr.lines().count()), (code, 1), "{file}\n{stderr}");
    assert!(stderr.contains(&format!("crontab:{line}: ")) && stderr.contains(text), "{file}\n{stderr}");
}

#[test]
fn a_comment_never_goes_to_the_wrong_job_or_vanishes_in_silence() {
    let store = Store::new();
    let named = "# leasehold: invoices --promise at-most-once";
    for (between, code, text) in [
        ("# 0 1 * * * echo bill", 64, "line 2, which is commented out"),
        ("# 0 1 * * * echo bill\n", 64, "commented out"),
        ("# * * * * * command to execute", 64, "commented out"),
        ("# 0 1 * * * echo other", 0, "commented out"),
        ("#61 1 * * * root other", 0, "commented out"),
        ("# @reboot other", 0, "commented out"),
        ("# OFF 0 1 * * * other", 64, "reaches over"),
        ("#disabled:@daily other", 64, "reaches over"),
        ("# was 0 1 * * * until March", 0, "reaches over"),
        ("", 0, "an empty line"),
    ] {
        assert_problem(&store, &format!("{named}\n{between}\n0 2 * * * echo bill"), code, 1, text);
    }
    for (comment, code) in [
        ("# Leasehold: invoices", 64),
        ("# leasehold : invoices --promse at-most-once", 64),
        ("# leasehold invoices --promise at-most-once", 64),
        ("# leashold: --promise at-most-once", 64),
        ("# leasehold-defaults: --promise at-most-once", 64),
        ("#\u{a0}leasehold:\u{a0}invoices", 64),
        ("#\u{200b} leasehold: invoices", 64),
        ("# leasehold invoices", 0),
        ("## leasehold: invoices", 0),
    ] {
        assert_problem(&store, &format!("{comment}\n0 2 * * * echo bill"), code, 1, "exactly `# leasehold:`");
    }
    for line in ["0 2 * * * echo bill # leasehold: invoices", "A=b # leasehold: invoices"] {
        assert_problem(&store, line, 64, 1, "a line of its own");
    }
    assert_problem(&store, "# leasehold: runs the nightly backup\n@daily true", 64, 2, "remove `leasehold:`");
}

#[test]
fn lines_that_cannot_work_get_a_warning() {
    let store = Store::new();
    for (line, text) in [
        (r#"@daily echo "$(date +%F)""#, r"write \%"),
        ("@daily echo > `date +%F`.log", r"write \%"),
        ("@daily date +%F >> log", r"write \%"),
        ("@daily echo ${file%.txt}", r"write \%"),
        ("@daily echo http://host/a%20b", r"write \%"),
        ("@daily echo it's", "not closed"),
        (r"@daily echo one \", "one line"),
        ("@daily sleep 5 > log 2>&1 & # why", "final &"),
        ("@daily /no/such/program", "not found"),
        ("@daily no-such-user /bin/true", "--system"),
        ("@daily echo a >> /no/such/log 2>&1", "directory /no/such does not exist"),
        ("@daily sync 2>/no/such/log", "directory /no/such does not exist"),
        ("@daily test -x /missing && /missing", "counts as failed"),
        ("@daily cd / && command -v sar >/dev/null && sar | cat", "counts as failed"),
        ("@daily [ -x /a ] && if [ ! -d /b ]; then /a; fi", "counts as failed"),
        (r"@daily printf \%s 'a\\b'", "Debian's cron"),
        ("@daily ;café", "café is not found"),
        ("@reboot true", "@reboot is skipped"),
        ("0 0 31 2 * true", "never comes"),
        ("*/90 * * * * true", "@every 90m"),
        ("PATH=$PATH:/opt/bin", "not expanded"),
    ] {
        assert_problem(&store, &format!("{line}\n@daily true"), 0, 1, text);
    }
}

#[test]
#[ignore = "needs dash"]
fn what_only_bash_understands_gets_a_warning_under_dash() {
    let (store, dash) = (Store::new(), leasehold_testkit::needs::program("dash", "dash"));
    for command in ["echo &> /dev/null", "source env && true"] {
        let file = format!("SHELL={}\n@daily {command}", dash.display());
        assert_problem(&store, &file, 0, 2, "SHELL=/bin/bash");
    }
}

#[test]
fn good_lines_get_no_warning() {
    let text = r#"
# Leasehold: the jobs of the shop
# leasehold runs this file: leasehold crontab jobs --check
# leasehold crontab --check
MAILTO=""
TZ=UTC
# leasehold: --defaults --attempts 3
# m h dom mon dow command
# leasehold: once --promise at-most-once
# It bills 3 of 4 customers, at 2:00.
NOTE=between
0 2 * * * echo "$(date +\%F)" '#' \" "it's" ${#NOTE} $((5 \% 2)) # it's 100% fine

# leasehold: retired
# 0 3 * * * echo retired

## leasehold: commented
# 0 4 * * * echo commented
0 5 * * * cat%it's "input%
0 6 * * * sleep 1 & sleep 2 & wait
0 7 * * * cd / && ./relative >&2 2>&1 <&- || exit 3
0 8 * * * A=b unknown; case $A in b) echo;; esac
0 9 * * * sync && (echo; echo) | { cat; }
0 10 * * * [ -e /x ] || echo "`echo ")"`" '# leasehold: no'
0 11 * * * f() { echo; }; f
0 12 * * * $HOME/bin/job ~/file
0 13 * * * mkdir -p /no/such && echo > /no/such/log
0 14 * * * echo '> /no/such/log' \> /no/such/log > /new.log # > /no/such/log
0 15 * * * echo > /dev/tcp/localhost/9
0 16 * * * echo > /tmp/$USER/log
0 17 * * * if [ -e /x ] && [ -e /y ] && true; then echo; fi
0 18 * * * test -e /x && echo; echo
0 2 * * * * * true
"#;
    let (code, stdout, stderr) = Store::new().check(text);
    assert_eq!((code, stdout.lines().count(), &*stderr), (0, 16, ""));
    assert_eq!(column(&stdout, "schedule")[0], "once");
    assert!(!stdout.contains("retired"), "a job that is commented out keeps its name: {stdout}");
}

#[test]
fn the_extensions_of_cronie_are_read() {
    let store = Store::new();
    let plain = store.check("A=1\nB=2\n0 2 * * * echo hi");
    assert_eq!(store.check("my.name-1=1\n'two words' = 2\n-0 2 * * * -n echo hi"), plain);

    // Every host and every version must choose these values.
    let file =
        "# leasehold: a\n~ 1~5 ~ * * true\n# leasehold: b\n~/20 * * * MON~FRI true\n0~29,30~ * * * * true";
    let (code, stdout, stderr) = store.check(file);
    assert_eq!((code, &*stderr), (0, ""));
    assert_eq!(
        column(&stdout, "due"),
        ["18 5 1 * * in UTC", "15-59/20 * * * 5 in UTC", "3,36 * * * * in UTC"]
    );
    assert_eq!(column(&store.check(file.replacen("true", "false", 2)).1, "due"), column(&stdout, "due"));
    assert_problem(&store, "30~10 * * * * true", 64, 1, "A~B");
}

#[test]
fn a_column_of_users_and_a_no_break_space_from_a_web_page_are_named() {
    let store = Store::new();
    for (line, text) in [
        ("0 2 * * * nobody /usr/bin/report", "add --system"),
        ("@daily daemon cd /srv && report", "add --system"),
        ("@daily root report", "add --system"),
        ("@daily nobody $HOME/report", "add --system"),
        ("0\u{a0}2 * * * true", "no-break space"),
        ("@daily\u{a0}true", "no-break space"),
        ("\u{200b}CRON_TZ=Europe/Berlin", "invisible character"),
        ("CRON_TZ\u{feff} = Europe/Berlin", "invisible character"),
        ("\u{200e}@daily true", "invisible character"),
        ("0 2\u{2060} * * * true", "invisible character"),
        ("# leasehold: a\u{a0}--label-output\n@daily true", "no-break space"),
    ] {
        assert_problem(&store, line, 64, 1, text);
    }
    assert_eq!(store.check("@daily echo 10\u{a0}km").0, 0);
    fs::write(store.path("crontab"), "@daily /bin/echo hi\n@daily root\n").unwrap();
    let (code, _, said) = output(&mut store.command("crontab crontab --check --system"));
    assert!(code == 64 && said.contains(":1: there is no user") && said.contains(":2: expected"), "{said}");
}

#[test]
fn defaults_apply_to_the_jobs_below_and_are_listed() {
    let store = Store::new();
    let text = "@daily echo 1
        # leasehold: --defaults --promise at-most-once --missed catch-up
        @daily echo 2
        # leasehold: --promise at-least-once --missed run-latest --health-cmd 'check swordfish' --label-output
        @daily echo 3
        # leasehold: --defaults
        @daily echo 4";
    fs::write(store.path("crontab"), text).unwrap();
    let check = |more: &[&str]| {
        output(store.command("crontab crontab --check").args(["--defaults", "--missed skip"]).args(more))
    };
    let (code, stdout, stderr) = check(&["--json"]);
    assert_eq!((code, &*stderr), (0, ""));
    assert_eq!(
        column(&stdout, "promise"),
        ["at-least-once", "at-most-once", "at-least-once", "at-least-once"]
    );
    let own = json!(["--health-cmd=…", "--label-output", "--missed=run-latest"]);
    let skip = json!(["--missed=skip"]);
    assert_eq!(column(&stdout, "options"), [skip.clone(), json!(["--missed=catch-up"]), own, skip]);
    assert!(check(&[]).1.contains("at-most-once   --missed=catch-up\n"));
    assert_problem(&store, "# leasehold: --defaults --missed never\n@daily true", 64, 1, "catch-up");
}

#[test]
fn defaults_add_up_and_the_later_one_wins() {
    let (code, stdout, stderr) = Store::new().check(
        "# leasehold: --defaults --promise at-most-once --missed skip
        # leasehold: --defaults --label-output --missed catch-up
        @daily true",
    );
    assert_eq!((code, &*stderr), (0, ""));
    assert_eq!(column(&stdout, "promise"), ["at-most-once"]);
    assert_eq!(column(&stdout, "options"), [json!(["--label-output", "--missed=catch-up"])]);
    let many = "# leasehold: --defaults --label-output\n".repeat(257);
    assert_problem(&Store::new(), &many, 64, 257, "256 words");
}

#[test]
fn several_files_and_directories_are_read_each_with_its_own_variables() {
    let store = Store::new();
    fs::create_dir_all(store.path("cron.d/below")).unwrap();
    let job = |name: &str| format!("# leasehold: {name}\n@daily true\n");
    fs::write(store.path("main"), format!("CRON_TZ=Asia/Tokyo\n{}", job("main"))).unwrap();
    for name in ["b", "a.cron", "b.dpkg-old", "b~", ".hidden", "b.rpmsave", "notes.txt", "below/c"] {
        fs::write(store.path("cron.d").join(name), job(name)).unwrap();
    }
    let check = || output(&mut store.command("crontab --check --json --tz=UTC main cron.d"));
    let (code, stdout, stderr) = check();
    assert_eq!((code, stderr.lines().count()), (0, 1), "{stderr}");
    assert!(stderr.contains("cron.d/notes.txt: skipped"), "{stderr}");
    assert_eq!(column(&stdout, "file"), ["main", "cron.d/a.cron", "cron.d/b"]);
    assert_eq!(column(&stdout, "due"), ["@daily in Asia/Tokyo", "@daily in UTC", "@daily in UTC"]);

    std::os::unix::fs::symlink("nowhere", store.path("cron.d/link")).unwrap();
    let (code, with_link, stderr) = check();
    assert_eq!((code, with_link, stderr.contains("cron.d/link: skipped")), (0, stdout, true), "{stderr}");

    fs::write(store.path("cron.d/c"), job("main")).unwrap();
    let (code, _, stderr) = check();
    assert!(code == 64 && stderr.contains("cron.d/c:2: the job of line 3 in main"), "{stderr}");
}
