//! This version and the releases: what they have stored, what they send, and both in one group.
//!
//! | file | what it has |
//! |---|---|
//! | `program` | a replica that takes orders. It is built with the libraries of either version |
//! | `mail_program` | the same with messages, timers and tasks, which came with 0.1.5 |
//! | `history_program` | the same with histories, which came with 0.1.6 |
//! | `change_program` | the same with bulk sends and a group that replaces another, as of 0.1.7 |
//! | `fields_program` | the same with an earlier and a later state, whose blank fields are kept as of 0.1.8 |
//! | `stored`, `stored_mail`, `stored_history`, `stored_change`, `stored_fields` | the recorded databases |
//! | `revisions` | which tables are refused, also after a restore; installations over those of an earlier and of a later release |
//! | `ownership`, `replication` | what an upgrade keeps: owners, rights, and a logical replication |
//! | `streams`, `progress` | the recorded calls and events of the last release |
//! | `fleet` | a rolling upgrade and its rollback |
//! | `fleet_mail` | one in which both versions have messages, timers and tasks |
//! | `fleet_history` | one in which both versions keep histories, and pass the ids of calls on |
//! | `fleet_change` | one in which a group of either version replaces a group of the other |
//!
//! `tests/stored/write.sh` makes the recordings.

mod change_program;
#[path = "../../../leasehold-service/tests/it/formats/conversation.rs"]
mod conversation;
mod fields_program;
mod fleet;
mod fleet_change;
mod fleet_history;
mod fleet_mail;
mod history_program;
mod mail_program;
mod ownership;
mod program;
mod progress;
mod replication;
mod revisions;
mod stored;
mod stored_change;
mod stored_fields;
mod stored_history;
mod stored_mail;
mod streams;
#[path = "../../../leasehold-service/tests/it/formats/wire.rs"]
mod wire;

use leasehold_testkit::{
    postgres::PostgresServer,
    process::{Process, is_role},
    steps::PATIENCE,
};
use mail_program::Letter;
use std::{
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Command, Stdio},
};

/// The folders of the recordings: 0.1.4, 0.1.5, 0.1.6, 0.1.7, 0.1.8, 0.1.12, and 0.2.0.
const WITHOUT_MESSAGES: &str = "dcc7307";
const WITH_MESSAGES: &str = "7c64444";
const WITH_HISTORIES: &str = "dd4909c";
const WITH_BULK_SENDS: &str = "427325e";
const WITH_KEPT_FIELDS: &str = "cdfd798";
const WITH_FILTERS: &str = "402b3d5";
const WITH_REVISION_3: &str = "762faac";
const CHANGE_ROLE: &str = "released::role_of_change_program";
const FIELDS_ROLE: &str = "released::role_of_fields_program";
const HISTORY_ROLE: &str = "released::role_of_history_program";
const MAIL_ROLE: &str = "released::role_of_mail_program";
const ROLE: &str = "released::role_of_program";

fn path(release: &str, file: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "tests/stored", release, file].iter().collect()
}

fn fixture(release: &str, file: &str) -> String {
    std::fs::read_to_string(path(release, file)).unwrap()
}

fn url_of(server: &PostgresServer, role: &str) -> String {
    format!("postgres://{role}@{}/postgres?connect_timeout=30&response_timeout=30s", server.addr())
}

#[test]
#[ignore = "a process that other tests start"]
fn role_of_program() {
    if is_role(ROLE) {
        program::main().unwrap();
    }
}

#[test]
#[ignore = "a process that other tests start"]
fn role_of_mail_program() {
    if is_role(MAIL_ROLE) {
        mail_program::main().unwrap();
    }
}

#[test]
#[ignore = "a process that other tests start"]
fn role_of_history_program() {
    if is_role(HISTORY_ROLE) {
        history_program::main().unwrap();
    }
}

#[test]
#[ignore = "a process that other tests start"]
fn role_of_change_program() {
    if is_role(CHANGE_ROLE) {
        change_program::main().unwrap();
    }
}

#[test]
#[ignore = "a process that other tests start"]
fn role_of_fields_program() {
    if is_role(FIELDS_ROLE) {
        fields_program::main().unwrap();
    }
}

/// The test's side of one of these programs.
struct Replica(Process);

impl Replica {
    async fn of_this_version(name: &str, url: &str) -> Self {
        Self::start(Process::role(ROLE), name, url).await
    }

    async fn with_mail(name: &str, url: &str) -> Self {
        Self::start(Process::role(MAIL_ROLE), name, url).await
    }

    async fn with_histories(name: &str, url: &str) -> Self {
        Self::start(Process::role(HISTORY_ROLE), name, url).await
    }

    async fn start(mut command: Command, name: &str, url: &str) -> Self {
        command.env("REPLICA", name).env("DATABASE", url);
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = Process::spawn_as_given(&mut command).unwrap();
        process.line("ready", PATIENCE).await;
        Self(process)
    }

    async fn ask(&mut self, order: &str) -> String {
        self.0.write_line(order).unwrap();
        self.0.line("answer: ", PATIENCE).await.split_once("answer: ").unwrap().1.to_owned()
    }

    async fn letters(&mut self, key: &str) -> Vec<Letter> {
        serde_json::from_str(&self.ask(&format!("letters {key}")).await).unwrap()
    }

    async fn stop(mut self) {
        self.0.close_input();
        assert!(self.0.exit(PATIENCE).await.success(), "{}", self.0.report());
    }
}
