//! This version and the last release: what that has stored, what it sends, and both in one group.
//!
//! | file | what it has |
//! |---|---|
//! | `program` | a replica that takes orders. It is built with the libraries of either version |
//! | `stored` | the recorded databases |
//! | `calls` | the recorded calls |
//! | `fleet` | a rolling upgrade and its rollback; one with transfers by message |
//!
//! `tests/stored/write.sh` makes the recordings.

mod calls;
mod fleet;
mod program;
mod stored;

use leasehold_service::Reply;
use leasehold_testkit::{
    postgres::PostgresServer,
    process::{Process, is_role},
    steps::PATIENCE,
};
use program::{Cart, Msg};
use std::{
    os::unix::process::CommandExt,
    path::PathBuf,
    process::{Command, Stdio},
};

const RELEASE: &str = "dcc7307";
const ROLE: &str = "released::role_of_program";

fn path(release: &str, file: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "tests/stored", release, file].iter().collect()
}

fn fixture(file: &str) -> String {
    std::fs::read_to_string(path(RELEASE, file)).unwrap()
}

fn url_of(server: &PostgresServer, role: &str) -> String {
    format!("postgres://{role}@{}/postgres?connect_timeout=30&response_timeout=30s", server.addr())
}

#[test]
#[ignore = "a process that other tests start"]
fn role_of_program() {
    if is_role(ROLE) {
        program::SEND.get_or_init(|| |turn, to, item| turn.send::<Cart>(to, Msg::Add(item, Reply::none())));
        program::main().unwrap();
    }
}

/// The test's side of a [`program`].
struct Replica(Process);

impl Replica {
    async fn of_this_version(name: &str, url: &str) -> Self {
        Self::start(Process::role(ROLE), name, url).await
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

    async fn stop(mut self) {
        self.0.close_input();
        assert!(self.0.exit(PATIENCE).await.success(), "{}", self.0.report());
    }
}
