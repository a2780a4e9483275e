//! The log of `install`, on a real pipe.

use leasehold_otel::Telemetry;
use leasehold_testkit::{
    process::{Process, is_role},
    steps::PATIENCE,
};
use std::{
    io::{PipeReader, pipe, read_to_string, stdin},
    process::Stdio,
};

const ROLE: &str = "log::role_of_a_talkative_service";
/// They are more than the pipe and the queue hold.
const LINES: usize = 6000;

/// Returns when the service has logged everything, although nobody reads that.
async fn start_unread() -> (Process, PipeReader) {
    let (reader, writer) = pipe().unwrap();
    let mut role = Process::role(ROLE);
    role.env_remove("RUST_LOG").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(writer);
    let mut service = Process::spawn_as_given(&mut role).unwrap();
    service.line("has logged", PATIENCE).await;
    (service, reader)
}

#[tokio::test]
async fn an_unread_log_prevents_neither_work_nor_the_exit() {
    let (mut service, _reader) = start_unread().await;
    service.write_line("briefly").unwrap();
    assert!(service.exit(PATIENCE).await.success());
}

#[tokio::test]
async fn a_log_that_is_read_again_counts_its_dropped_lines_and_has_the_last_ones() {
    let (mut service, reader) = start_unread().await;
    service.close_input();
    let log = read_to_string(reader).unwrap();
    let dropped = log.lines().filter_map(|line| line.split_once("dropped=")?.1.parse::<usize>().ok());
    let dropped: usize = dropped.sum();
    assert!(dropped > 0);
    assert_eq!(log.matches("request ").count() + dropped, LINES);
    assert!(log.ends_with("the last line\n"));
}

#[test]
#[ignore = "a role that another test runs as a process"]
fn role_of_a_talkative_service() {
    if !is_role(ROLE) {
        return;
    }
    let telemetry = Telemetry::builder("service").start().unwrap();
    telemetry.install().unwrap();
    let path = "x".repeat(1000);
    for _ in 0..LINES {
        tracing::info!(%path, "request");
    }
    tracing::info!("the last line");
    println!("has logged");
    if stdin().lines().next().is_none() {
        telemetry.shutdown_blocking(PATIENCE).unwrap();
    }
}
