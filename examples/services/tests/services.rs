//! The examples, run as their first lines say.

#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

use leasehold_testkit::{
    process::{Process, Signal},
    steps::{PATIENCE, within},
};
use std::{path::Path, process::Command};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const COUNTER: &str = env!("CARGO_BIN_EXE_counter");
/// The same with `Service`, whose messages are not typed.
const OLD_FORM: &str = env!("CARGO_BIN_EXE_counter-0-1-3");

/// A replica of the program `first` leads. One of `second` calls it, and then takes over.
async fn share_a_counter(first: &Path, second: &Path) {
    let dir = tempfile::tempdir().unwrap();
    let start = async |program| {
        let mut command = Command::new(program);
        let mut replica =
            Process::spawn(command.arg("sqlite:leases.db?busy_timeout=30s").current_dir(&dir)).unwrap();
        let address = replica.line("curl", PATIENCE).await.split_whitespace().last().unwrap().to_owned();
        (replica, address)
    };
    let post = async |address: &str| {
        let (mut socket, mut answer) = (TcpStream::connect(address).await.unwrap(), String::new());
        socket.write_all(b"POST / HTTP/1.0\r\n\r\n").await.unwrap();
        within(socket.read_to_string(&mut answer)).await.unwrap();
        answer.lines().last().unwrap().to_owned()
    };
    let (mut leader, first) = start(first).await;
    assert_eq!(post(&first).await, "1");
    let (_other, second) = start(second).await;
    assert_eq!(post(&second).await, "2");
    leader.signal(Signal::INT);
    assert_eq!(post(&second).await, "3");
    assert!(leader.exit(PATIENCE).await.success());
    assert_eq!(post(&second).await, "4");
}

#[tokio::test]
async fn both_replicas_reach_one_counter_which_outlives_its_leader() {
    share_a_counter(COUNTER.as_ref(), COUNTER.as_ref()).await;
    share_a_counter(OLD_FORM.as_ref(), OLD_FORM.as_ref()).await;
}

#[tokio::test]
#[ignore = "needs the programs of the last release"]
async fn extended_this_version_and_the_last_release_call_each_other() {
    let Some(program) = std::env::var_os("LEASEHOLD_RELEASED") else {
        eprintln!(
            "\nunmet need: the programs of the last release; run `cargo xtask release` in a full git clone"
        );
        panic!("LEASEHOLD_RELEASED is not set");
    };
    for ours in [COUNTER, OLD_FORM].map(Path::new) {
        let released = Path::new(&program).with_file_name(ours.file_name().unwrap());
        share_a_counter(&released, ours).await;
        share_a_counter(ours, &released).await;
    }
}

#[test]
fn carts_keep_their_items_when_they_move_and_until_they_expire() {
    let mut carts = Process::spawn(&mut Command::new(env!("CARGO_BIN_EXE_carts"))).unwrap();
    assert!(carts.blocking_exit(PATIENCE).success(), "{}", carts.report());
    let text = carts.stdout().text();
    assert_eq!(text.matches(r#"has ["tea", "milk", "sugar"]"#).count(), 3, "{text}");
    assert!(text.contains("cart-1 has expired with 2 items\ncart-1 has [\"sugar\"]"), "{text}");
}
