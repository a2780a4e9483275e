//! The examples, run as their first lines say.

use leasehold_testkit::process::Process;
use rustix::process::Signal;
use std::{process::Command, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn both_replicas_reach_one_counter_which_outlives_its_leader() {
    let dir = tempfile::tempdir().unwrap();
    let start = async || {
        let mut replica =
            Process::spawn(Command::new(env!("CARGO_BIN_EXE_counter")).current_dir(&dir)).unwrap();
        let address = replica.line("curl", MINUTE).await.split_whitespace().last().unwrap().to_owned();
        (replica, address)
    };
    let post = async |address: &str| {
        let (mut socket, mut answer) = (TcpStream::connect(address).await.unwrap(), String::new());
        socket.write_all(b"POST / HTTP/1.0\r\n\r\n").await.unwrap();
        socket.read_to_string(&mut answer).await.unwrap();
        answer.lines().last().unwrap().to_owned()
    };
    let (mut leader, first) = start().await;
    assert_eq!(post(&first).await, "1");
    let (_other, second) = start().await;
    assert_eq!(post(&second).await, "2");
    leader.signal(Signal::INT);
    assert_eq!(post(&second).await, "3");
    assert!(leader.exit(MINUTE).await.success());
    assert_eq!(post(&second).await, "4");
}

#[test]
fn carts_keep_their_items_when_they_stop_and_when_they_move() {
    let output = Command::new(env!("CARGO_BIN_EXE_carts")).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(text.matches(r#"has ["tea", "milk", "sugar"]"#).count(), 4, "{text}");
    assert_eq!(text.matches(" starts").count(), text.matches(" stops").count(), "{text}");
}
