//! Set-up from outside, on a machine where nothing can be installed.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

use std::fs;
use std::path::Path;
use std::process::Command;

/// Whether the task succeeded, and what it said.
fn xtask(target: &Path, words: &[&str], variables: &[(&str, &Path)]) -> (bool, String) {
    let mut task = Command::new(env!("CARGO_BIN_EXE_xtask"));
    task.env_clear().env("PATH", target.join("empty")).env("CARGO_TARGET_DIR", target);
    let output = task.args(words).envs(variables.iter().copied()).output().unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_named_folder_without_its_server_is_reported_and_left_alone() {
    let (target, own) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    fs::write(own.path().join("notes"), "mine").unwrap();
    for variable in ["LEASEHOLD_MINIO", "LEASEHOLD_POSTGRES_18", "LEASEHOLD_ETCD_3_5", "LEASEHOLD_REDIS_8_2"]
    {
        let (is_done, said) = xtask(target.path(), &["servers"], &[(variable, own.path())]);
        assert!(!is_done && said.contains(&format!("{variable} names {}", own.path().display())), "{said}");
    }
    xtask(target.path(), &["servers"], &[("LEASEHOLD_MOTO", own.path())]);
    assert_eq!(fs::read_dir(&own).unwrap().count(), 1);
    assert_eq!(fs::read_to_string(own.path().join("notes")).unwrap(), "mine");
}

#[test]
fn a_named_folder_within_an_outdated_installation_is_left_alone() {
    let target = tempfile::tempdir().unwrap();
    let own = target.path().join("tools/packages/java/jars");
    fs::create_dir_all(&own).unwrap();
    fs::write(own.join("zookeeper.jar"), "").unwrap();
    let (_, said) = xtask(target.path(), &["servers"], &[("LEASEHOLD_ZOOKEEPER", &own)]);
    assert!(said.contains("LEASEHOLD_ZOOKEEPER names it") && own.join("zookeeper.jar").exists(), "{said}");
}

#[test]
fn what_cannot_be_installed_is_skipped_with_the_remedy_except_in_ci() {
    let target = tempfile::tempdir().unwrap();
    let (is_done, said) = xtask(target.path(), &["check", "links"], &[]);
    assert!(is_done && said.contains("skipped") && said.contains("Set LEASEHOLD_LYCHEE"), "{said}");
    for (words, why) in
        [(&["check", "links"][..], "FAILED: skipped"), (&["test", "--all"], "Set LEASEHOLD_NEXTEST")]
    {
        let (is_done, said) = xtask(target.path(), words, &[("CI", Path::new("true"))]);
        assert!(!is_done && said.contains(why), "{said}");
    }
}
