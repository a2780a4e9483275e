//! The guide's commands that write data.

use super::{block, page};
use crate::launch::{Running, Store, exits, output, program, succeeds, with_env_of, with_tokens};
use leasehold_testkit::steps::blocking_eventually;
use std::{fs, os::unix::fs::symlink, process::Command};

/// Returns a store whose folder has the program, and these scripts.
fn store_with(scripts: &[(&str, &str)]) -> Store {
    let store = Store::counting();
    symlink(env!("CARGO_BIN_EXE_leasehold"), store.path("leasehold")).unwrap();
    for (name, script) in scripts {
        // A file that this process writes can still be open in a child of another test, and so be busy.
        let write = r#"printf '#!/bin/sh\n%s\n' "$1" > "$0"; chmod +x "$0""#;
        succeeds(shell(&store, write).args([name, script]));
    }
    store
}

fn shell(store: &Store, script: &str) -> Command {
    let mut shell = program("sh");
    shell.args(["-c", &format!("PATH=\"$PWD:$PATH\"; {script}")]);
    with_env_of(&mut shell, &store.command("status"));
    shell
}

#[test]
fn a_former_holder_that_comes_to_the_check_leaves_the_report_alone() {
    let store = store_with(&[
        ("upload-report.sh", "echo $LEASEHOLD_FENCE > report"),
        ("job", &block(&page("guide/adapters"), "leasehold fence check reports")),
    ]);
    succeeds(&mut shell(&store, "leasehold run job -- job && leasehold run job -- job"));
    exits(&mut shell(&store, &with_tokens("LEASEHOLD_NAME=job LEASEHOLD_FENCE=#1 job")), 77, "reports");
    assert_eq!(store.lines("report"), [with_tokens("#2")]);
}

#[test]
fn the_crontabs_backup_is_named_after_its_slot() {
    let store = store_with(&[
        ("backup", r#"echo "$2" >> backups; echo "/srv/backups/$LEASEHOLD_SLOT" >> slots"#),
        ("mail", "true"),
        ("refresh-cache", "true"),
    ]);
    let page = page("guide/crontab");
    fs::write(store.path("jobs.cron"), block(&page, "CRON_TZ=Europe")).unwrap();
    let commands = block(&page, "--run backup");
    let [check, host, run] = Vec::from_iter(commands.lines()).try_into().unwrap();
    succeeds(&mut shell(&store, check));
    let _host = Running::start(shell(&store, &format!("exec {host}")));
    blocking_eventually("the job is loaded", || {
        output(&mut store.command("schedule list")).1.contains("backup")
    });
    succeeds(&mut shell(&store, run));
    let backups = store.lines("backups");
    assert!(backups[0].ends_with('Z'), "{backups:?}");
    assert_eq!(backups[0], store.lines("slots")[0]);
}
