//! Servers that answer `INFO` to clients but not to scripts, as Redis Cloud does.

use super::{ask, assert_waits, short};
use crate::common::{lease, open, refused, request, round, settle, win, won};
use leasehold_core::{
    LeaseStore,
    schedule::{Definition, Ledger, Ledgers, Missed, Overlap, Promise, Slot, Timetable, WriteLedger},
};
use leasehold_testkit::redis::{Redis, RedisServer};
use std::{io, net::SocketAddr, time::Duration};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

/// Starts a server that has another name for `INFO`, and a proxy that translates it. Returns the proxy's URL.
async fn start(redis: Redis) -> (RedisServer, String) {
    let server = redis.config("rename-command", "INFO INFX").start().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    let addr = server.addr();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(translate(client, addr));
        }
    });
    (server, url)
}

async fn translate(mut client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let requests = async {
        let mut from_client = BufReader::new(from_client);
        let mut line = Vec::new();
        while from_client.read_until(b'\n', &mut line).await? > 0 {
            to_server.write_all(if line == b"INFO\r\n" { b"INFX\r\n" } else { &line }).await?;
            line.clear();
        }
        Ok(())
    };
    tokio::select! {
        result = requests => result,
        result = tokio::io::copy(&mut from_server, &mut to_client) => result.map(drop),
    }
}

#[tokio::test]
async fn a_running_process_waits_after_a_restart() {
    let (mut server, url) = start(Redis::new()).await;
    let (holder, idle) = (open(&url).await, open(&url).await);
    win(&holder, "job").await;
    server.restart().await.unwrap();
    for store in [&holder, &idle] {
        assert_waits(ask(store, &request("job", "other")).await);
        assert!(store.inspect(&lease("job")).await.unwrap().claim().is_none(), "the grant is undone");
    }
    settle(&holder, &short("short")).await;
}

#[tokio::test]
async fn a_synced_log_spares_the_wait() {
    let (mut server, url) = start(Redis::new().appendonly("always")).await;
    let store = open(&url).await;
    round(&store, "job").await;
    server.restart().await.unwrap();
    won(ask(&store, &request("job", "other")).await);
}

#[tokio::test]
async fn the_writer_of_a_ledger_learns_of_a_restart_before_it_writes() {
    let (mut server, url) = start(Redis::new()).await;
    let store = open(&url).await;
    round(&store, "job").await;
    server.restart().await.unwrap();
    let definition = Definition {
        revision: 0,
        timetable: Timetable::every(Duration::from_secs(1)).unwrap(),
        promise: Promise::AtMostOnce,
        missed: Missed::RunLatest,
        overlap: Overlap::Allow,
        pause_after: None,
    };
    let ledger = Ledger::new(definition, Slot::from_unix(0));
    let write = async || store.write_ledger(&lease("mail"), None, &ledger).await;
    let answer = write().await;
    assert!(matches!(answer, WriteLedger::Conflict(None)), "{answer:?}");
    assert!(store.time_since_loss().is_some());
    let answer = write().await;
    assert!(matches!(answer, WriteLedger::Written(_)), "{answer:?}");
}

#[tokio::test]
async fn a_running_process_notices_that_the_server_begins_to_evict() {
    let (server, url) = start(Redis::new()).await;
    let store = open(&url).await;
    round(&store, "job").await;
    server.cli(&["CONFIG", "SET", "maxmemory", "100mb", "maxmemory-policy", "allkeys-lru"]);
    let kind = refused(store.acquire(&request("job", "me")).await);
    assert!(kind.to_string().contains("allkeys-lru"), "{kind}");
    server.cli(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    round(&store, "job").await;
}
