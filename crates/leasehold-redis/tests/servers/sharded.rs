//! Separate servers behind a proxy that routes each command by its first key, as Envoy and twemproxy do.

use crate::common::{TTL, acquire_all, keep_all, lease, numbered, open, release, request, win, win_all, won};
use leasehold_core::{
    Acquire, Admit, FenceChecks, LeaseStore, Note, Release, ReleaseOptions, Renew, ResourceName, Roster,
};
use leasehold_testkit::{
    redis::{Redis, RedisServer},
    steps::candidacy,
};
use std::{io, net::SocketAddr};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};

/// The bytes of one command or reply, and the strings in it.
async fn read(from: &mut BufReader<TcpStream>) -> io::Result<(Vec<u8>, Vec<String>)> {
    let (mut bytes, mut words, mut missing) = (Vec::new(), Vec::new(), 1);
    while missing > 0 {
        let mut line = String::new();
        from.read_line(&mut line).await?;
        bytes.extend(line.as_bytes());
        missing -= 1;
        let (kind, count) = line.split_at_checked(1).ok_or(io::ErrorKind::UnexpectedEof)?;
        match (kind, count.trim().parse::<usize>()) {
            ("*", Ok(count)) => missing += count,
            ("$", Ok(count)) => {
                let mut word = vec![0; count + 2];
                from.read_exact(&mut word).await?;
                words.push(String::from_utf8_lossy(&word[..count]).into_owned());
                bytes.extend(word);
            }
            _ => {}
        }
    }
    Ok((bytes, words))
}

async fn route(client: TcpStream, shards: [SocketAddr; 2], has_tags: bool) -> io::Result<()> {
    client.set_nodelay(true)?;
    let (mut client, mut servers) = (BufReader::new(client), Vec::new());
    for shard in shards {
        servers.push(BufReader::new(TcpStream::connect(shard).await?));
    }
    loop {
        let (command, words) = read(&mut client).await?;
        if words[0] == "SCAN" {
            client.write_all(b"-ERR unknown command 'SCAN'\r\n").await?;
            continue;
        }
        let key = words.get(if words[0].starts_with("EVAL") { 3 } else { 1 }).map_or("", |key| key);
        let tag = key.split(['{', '}']).nth(1).filter(|_| has_tags).unwrap_or(key);
        let server =
            &mut servers[usize::from(crc16::State::<crc16::XMODEM>::calculate(tag.as_bytes()) >> 4) % 2];
        server.write_all(&command).await?;
        client.write_all(&read(server).await?.0).await?;
    }
}

async fn proxy(servers: &[RedisServer; 2], has_tags: bool) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (url, shards) =
        (format!("redis://{}", listener.local_addr().unwrap()), servers.each_ref().map(|one| one.addr()));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(route(client, shards, has_tags));
        }
    });
    url
}

#[tokio::test]
async fn every_case_holds() {
    let servers = [Redis::new().start().await.unwrap(), Redis::new().start().await.unwrap()];
    for has_tags in [true, false] {
        let url = format!("{}?prefix={has_tags}:", proxy(&servers, has_tags).await);
        leasehold_testkit::run_cases!(
            a_crowd_gets_no_lease_that_is_held(&url),
            renewals_and_reads_find_each_lease(&url),
            rosters_marks_and_notes_are_found(&url),
            a_listing_fails_and_is_not_partial(&url),
        );
    }
    // A user who may only read cannot write a probe.
    for server in &servers {
        assert_eq!(server.cli(&["KEYS", "*probe*"]).text(), "");
        server.cli(&["ACL", "SETUSER", "default", "-@write"]);
    }
    let reader = open(&format!("{}?prefix=true:", proxy(&servers, true).await)).await;
    let held: Vec<_> = numbered("crowd", 20).iter().map(|name| lease(name)).collect();
    assert!(reader.inspect_all(&held).await.iter().all(|record| record.as_ref().unwrap().claim().is_some()));
}

async fn a_crowd_gets_no_lease_that_is_held(url: &str) {
    let (holder, other, names) = (open(url).await, open(url).await, numbered("crowd", 20));
    for name in &names {
        win(&holder, name).await;
    }
    for answer in acquire_all(&other, &names).await {
        assert!(matches!(answer, Acquire::Held(_)), "I3: {answer:?}");
    }
}

async fn renewals_and_reads_find_each_lease(url: &str) {
    let (store, other) = (open(url).await, open(url).await);
    let held = win_all(&store, &numbered("renewed", 20)).await;
    keep_all(&store, &held).await;
    let names: Vec<_> = held.iter().map(|held| held.claim.name.clone()).collect();
    for (record, held) in other.inspect_all(&names).await.into_iter().zip(&held) {
        assert_eq!(record.unwrap().claim(), Some(&held.claim));
        release(&other, &held.claim).await;
    }
    assert!(store.renew(&held).await.iter().all(|answer| matches!(answer, Renew::NotHolder(_))));
}

async fn rosters_marks_and_notes_are_found(url: &str) {
    let (store, names, disk) = (open(url).await, numbered("wanted", 20), ResourceName::new("disk").unwrap());
    let waiters: Vec<_> = names.iter().map(|name| (candidacy(name, "me"), TTL)).collect();
    store.announce_all(&waiters).await.unwrap();
    for (name, (waiter, _)) in names.iter().zip(&waiters) {
        assert_eq!(store.candidates(&waiter.name).await.unwrap(), std::slice::from_ref(waiter));
        let claim = win(&store, name).await.claim;
        assert_eq!(store.admit(&disk, &claim.name, claim.fence).await, Admit::Accepted);
        let options =
            ReleaseOptions { note: Note::new(claim.fence, &b"state"[..]).ok(), ..ReleaseOptions::default() };
        assert_eq!(store.release(&claim, &options).await, Release::Released);
        let next = won(store.acquire(&request(name, "next")).await);
        assert_eq!(next.inherited, options.note);
        assert_eq!(store.admit(&disk, &claim.name, next.claim.fence).await, Admit::Accepted);
        assert!(matches!(store.admit(&disk, &claim.name, claim.fence).await, Admit::Stale(_)), "I1");
    }
}

async fn a_listing_fails_and_is_not_partial(url: &str) {
    let store = open(url).await;
    for error in [store.list("").await.unwrap_err(), store.prune(TTL).await.unwrap_err()] {
        assert!(error.to_string().contains("SCAN"), "{error}");
    }
}
