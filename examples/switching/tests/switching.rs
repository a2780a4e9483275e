//! Both examples as processes, on real servers.

#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

#[path = "switching/faults.rs"]
mod faults;

use leasehold::Node;
use leasehold_testkit::{
    kube_apiserver::KubeApiServer,
    process::{Process, Signal},
    redis::Redis,
    steps::{PATIENCE, TTL, eventually, within},
};
use std::{fs, process::Command};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Also returns its address.
async fn start_wallets(store: &str) -> (Process, String) {
    let mut replica = Process::spawn(Command::new(env!("CARGO_BIN_EXE_wallets")).arg(store)).unwrap();
    let address = replica.line("curl", PATIENCE).await.rsplit([' ', '/']).nth(2).unwrap().to_owned();
    (replica, address)
}

/// Returns when the server has accepted the request, and waits for its body.
async fn begin_deposit(address: &str, id: usize) -> TcpStream {
    let head = format!(
        "POST /ada/{id} HTTP/1.1\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: 1\r\n\
         Expect: 100-continue\r\n\r\n"
    );
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(head.as_bytes()).await.unwrap();
    within(socket.read_exact(&mut [0; b"HTTP/1.1 100 Continue\r\n\r\n".len()])).await.unwrap();
    socket
}

async fn finish_deposit(mut socket: TcpStream) -> String {
    socket.write_all(b"1").await.unwrap();
    let mut answer = String::new();
    within(socket.read_to_string(&mut answer)).await.unwrap();
    answer
}

#[tokio::test]
async fn a_stop_fails_no_open_request_and_loses_no_deposit() {
    let redis = Redis::new().start().await.unwrap();
    let (mut leaving, first) = start_wallets(&redis.url()).await;
    let (_staying, second) = start_wallets(&redis.url()).await;
    let mut open = Vec::new();
    for address in [&first, &second].repeat(5) {
        open.push(finish_deposit(begin_deposit(address, open.len()).await));
    }
    leaving.signal(Signal::TERM);
    leaving.line("stopping", PATIENCE).await;
    let answers = futures_util::future::join_all(open).await;
    let mut balances: Vec<u32> =
        answers.iter().map(|answer| answer.lines().last().unwrap().parse().expect(answer)).collect();
    balances.sort_unstable();
    assert_eq!(balances, Vec::from_iter(1..=10));
    leaving.line("stopped: Clean", PATIENCE).await;
    assert!(leaving.exit(PATIENCE).await.success(), "{}", leaving.report());
}

#[tokio::test]
async fn a_wallet_that_stays_locked_is_a_conflict() {
    let redis = Redis::new().start().await.unwrap();
    let (_replica, address) = start_wallets(&redis.url()).await;
    let node = Node::connect(&redis.url()).await.unwrap();
    let _lock = node.lease("wallet/ada").ttl(TTL).acquire().await.unwrap();
    let answer = finish_deposit(begin_deposit(&address, 1).await).await;
    assert!(answer.starts_with("HTTP/1.1 409"), "{answer}");
}

#[tokio::test]
async fn with_its_role_one_controller_reconciles_and_hands_over() {
    let server = KubeApiServer::start().await.unwrap();
    let kubectl = |line: &str| server.kubectl(&Vec::from_iter(line.split(' ')));
    fs::write(server.dir().join("role.yaml"), include_str!("../controller.yaml")).unwrap();
    kubectl("create --validate=strict --filename=role.yaml").unwrap();
    let may_patch = "auth can-i patch configmaps --as=system:serviceaccount:default:key-counter";
    eventually("the role applies", async || kubectl(may_patch).is_ok()).await;
    let token = kubectl("create token key-counter").unwrap();
    // The token is too long for the name of a file.
    let kubeconfig = server.kubeconfig(server.addr(), "placeholder");
    fs::write(&kubeconfig, fs::read_to_string(&kubeconfig).unwrap().replace("placeholder", token.trim()))
        .unwrap();
    let start = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_controller"));
        Process::spawn(command.env_clear().env("KUBECONFIG", &kubeconfig)).unwrap()
    };
    let add_map = |name: &str| {
        kubectl(&format!("create configmap {name} --from-literal=a=1 --from-literal=b=2")).unwrap();
        kubectl(&format!("label configmap {name} example.com/counted=yes")).unwrap();
    };

    let mut leader = start();
    leader.line("leading", PATIENCE).await;
    let mut standby = start();
    standby.error_line("campaigning", PATIENCE).await;
    add_map("first");
    leader.line("first has 2 keys", PATIENCE).await;
    assert_eq!(standby.stdout().text(), "");

    leader.signal(Signal::TERM);
    leader.line("stopped: Clean", PATIENCE).await;
    add_map("second");
    standby.line("second has 2 keys", PATIENCE).await;
    assert!(kubectl("get configmap second --output=yaml").unwrap().contains("example.com/keys: \"2\""));
    for log in [leader.report(), standby.report()] {
        assert!(!log.contains("forbidden") && !log.contains("missing-rights"), "{log}");
    }
}
