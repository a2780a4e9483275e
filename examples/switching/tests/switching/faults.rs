//! `wallets` beside a paused holder, and with deposits that are repeated.

use super::{begin_deposit, finish_deposit, start_wallets};
use leasehold::ReplicaId;
use leasehold_testkit::{
    Proxy,
    faults::Framing,
    redis::{Redis, RedisServer},
    steps::within,
};
use std::{io, net::SocketAddr, sync::Arc};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
};

const BALANCE: &str = "{wallets}:balance:ada";

#[derive(Clone, Copy, PartialEq)]
enum Write {
    Expected,
    Held,
    Passing,
    Answered,
}

/// A way to Redis that holds back the write of a deposit, until the test lets it pass.
struct Gate {
    url: String,
    write: Arc<watch::Sender<Write>>,
}

impl Gate {
    async fn start(redis: &RedisServer) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());
        let gate = Self { url, write: Arc::new(watch::Sender::new(Write::Expected)) };
        let (server, write) = (redis.addr(), gate.write.clone());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(forward(client, server, write.clone()));
            }
        });
        gate
    }

    async fn until(&self, wanted: Write) {
        within(self.write.subscribe().wait_for(|write| *write == wanted)).await.unwrap();
    }

    async fn pass(&self) {
        self.write.send_replace(Write::Passing);
        self.until(Write::Answered).await;
    }
}

async fn forward(
    mut client: TcpStream,
    server: SocketAddr,
    write: Arc<watch::Sender<Write>>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    let (mut request, mut answer) = (Vec::with_capacity(1 << 16), Vec::new());
    let mut is_writing = false;
    loop {
        request.clear();
        answer.clear();
        tokio::select! {
            read = client.read_buf(&mut request) => if read? == 0 { return Ok(()) },
            read = server.read_buf(&mut answer) => if read? == 0 { return Ok(()) },
        }
        // Only the write names both keys.
        let text = String::from_utf8_lossy(&request);
        if text.contains(BALANCE) && text.contains(":receipt:") && *write.borrow() == Write::Expected {
            write.send_replace(Write::Held);
            write.subscribe().wait_for(|write| *write == Write::Passing).await.unwrap();
            is_writing = true;
        }
        if is_writing && !answer.is_empty() {
            write.send_replace(Write::Answered);
        }
        server.write_all(&request).await?;
        client.write_all(&answer).await?;
    }
}

/// Deposits 1. Returns the new balance, or else the answer.
async fn deposit(address: &str, id: usize) -> Result<u32, String> {
    let answer = finish_deposit(begin_deposit(address, id).await).await;
    answer.lines().last().unwrap().parse().map_err(|_| answer)
}

#[tokio::test]
async fn a_paused_holders_write_is_refused_between_its_successors_read_and_write() {
    let redis = Redis::new().start().await.unwrap();
    let (old_gate, new_gate) = (Gate::start(&redis).await, Gate::start(&redis).await);
    let (old, old_address) = start_wallets(&old_gate.url).await;
    let (_new, new_address) = start_wallets(&new_gate.url).await;
    // After a first deposit, Redis knows the script, so a write is one request.
    let (_third, direct) = start_wallets(&redis.url()).await;
    assert_eq!(deposit(&direct, 1).await, Ok(1));

    let late = tokio::spawn(async move { deposit(&old_address, 2).await });
    old_gate.until(Write::Held).await;
    old.pause();
    let store = leasehold::connect(&redis.url()).await.unwrap();
    let _ = store.force_release(&"wallet/ada".try_into().unwrap(), &ReplicaId::generate(), "paused").await;
    let next = tokio::spawn(async move { deposit(&new_address, 3).await });
    new_gate.until(Write::Held).await;

    old_gate.pass().await;
    assert_eq!(redis.cli(&["GET", BALANCE]).text(), "1", "I34");
    new_gate.pass().await;
    assert_eq!(next.await.unwrap(), Ok(2));
    old.resume();
    late.await.unwrap().unwrap_err();
    assert_eq!(deposit(&direct, 2).await, Ok(3));
}

#[tokio::test]
async fn a_deposit_whose_answer_was_lost_counts_once_when_it_is_repeated() {
    let redis = Redis::new().start().await.unwrap();
    let proxy = Proxy::framed(redis.addr(), Framing::Resp).await.unwrap();
    let (_replica, address) = start_wallets(&format!("redis://{}", proxy.addr())).await;
    assert_eq!(deposit(&address, 1).await, Ok(1));

    // The first command with that key is the read, and the second is the write.
    proxy.lose_reply_to(2, BALANCE);
    deposit(&address, 2).await.unwrap_err();
    assert_eq!(redis.cli(&["GET", BALANCE]).text(), "2");
    assert_eq!(deposit(&address, 2).await, Ok(2));
    assert_eq!(deposit(&address, 3).await, Ok(3));
}
