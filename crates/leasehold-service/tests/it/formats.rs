//! Replicas of different releases call each other. `tests/stored/write.sh` has recorded one conversation of each release with
//! itself. Here, today's code plays either side of it. This file has that of 0.1.3, `streams` that of 0.1.5, and `parts` that of 0.1.6.

mod conversation;
mod parts;
mod streams;
mod wire;

use crate::{
    cluster::{Cluster, MINUTE},
    counter::{Counter, Request, add},
    sockets::Other,
};
use leasehold::{
    Election, Node,
    shards::Shards,
    store::{
        Roster,
        driver::{Collection, Condition, Driver, Key, Selection, Swap},
    },
};
use leasehold_service::{
    CallError::{NotDelivered, Unknown},
    Network, Reason, Transport,
};
use leasehold_testkit::steps::{TTL, within};
use serde_json::json;
use std::{collections::BTreeSet, fs, net::SocketAddr, path::PathBuf};
use wire::{Exchange, Peer, Server};

const RELEASE: &str = "f1cb9cc";
const ADDRESSES: &str = "leasehold/address/a";
const MAX_MESSAGE_BYTES: usize = 100;

fn path(release: &str, file: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "tests/stored", release, file].iter().collect()
}

fn fixture(file: &str) -> String {
    fs::read_to_string(path(RELEASE, file)).unwrap()
}

fn exchanges(lines: &str) -> Vec<Exchange> {
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// The serving side: one process with the counter, and with a group of two shards.
struct Leader {
    cluster: Cluster,
    node: Node,
    network: Network,
    election: Option<Election>,
    _shards: Shards,
}

impl Leader {
    async fn start(advertised: Option<SocketAddr>) -> Self {
        let cluster = Cluster::new();
        let a = cluster.serve(cluster.node("a").await, Transport::loopback(), |network| {
            advertised.into_iter().fold(network.max_message_bytes(MAX_MESSAGE_BYTES), |n, at| n.advertise(at))
        });
        let (a, journal) = (a.await, cluster.journal());
        let make = move |_, term, publisher| (Counter { term, publisher, journal: journal.clone() }, ());
        let shards = a.network.serve_shards(a.node.shards("orders", 2).ttl(TTL), make).await.unwrap();
        // Once these are answered, admission is open, so no probe is refused for its timing.
        for shard in a.network.sharded::<Counter>("orders", 2).unwrap().shards().chain([a.proxy]) {
            shard.call(Request::Burst(0)).await.unwrap();
        }
        Self { cluster, node: a.node, network: a.network, election: Some(a.election), _shards: shards }
    }

    async fn end_term(&mut self) {
        let _ = self.election.take().unwrap().stop(MINUTE).await;
    }

    async fn next_term(&mut self) {
        self.end_term().await;
        let journal = self.cluster.journal();
        let make = move |term, publisher| (Counter { term, publisher, journal: journal.clone() }, ());
        self.election = Some(self.network.serve(self.node.election("counter").ttl(TTL), make).await.unwrap());
        self.network.proxy::<Counter>("counter").unwrap().call(Request::Burst(0)).await.unwrap();
    }

    /// What a caller reads in the store, as lines of `collection|group|item|value`.
    async fn entries(&self) -> String {
        let mut lines = String::new();
        for (collection, prefix) in [
            (Collection::Candidate, ADDRESSES),
            (Collection::Lease, "counter"),
            (Collection::Lease, "orders/shard/"),
        ] {
            let listed = self.cluster.store.driver().list(collection, Selection::Prefix(prefix)).await;
            for (key, entry) in listed.unwrap() {
                lines +=
                    &format!("{}|{}|{}|{}\n", collection.as_str(), key.group, key.item, entry.unwrap().value);
            }
        }
        lines
    }
}

/// The calling side.
async fn converse(node: &Node, mut next_term: impl AsyncFnMut()) {
    let network = Network::builder(node, Transport::loopback()).start().await.unwrap();
    let counter = network.proxy::<Counter>("counter").unwrap();
    let mut events = counter.subscribe().await.unwrap();
    // The release knows no keys, so all its events are for the subscriber of a key too.
    let mut events_of_key = counter.subscribe_to("ada").await.unwrap();
    let mut next_event = async || {
        let event = within(events.recv()).await.unwrap();
        assert_eq!(within(events_of_key.recv()).await.as_ref(), Ok(&event));
        (event.fence.get(), event.sequence, event.value)
    };
    counter.cast(Request::Burst(2)).await.unwrap();
    assert_eq!([next_event().await, next_event().await], [(1, 0, 1), (1, 1, 2)]);
    assert_eq!(counter.call(Request::Burst(0)).await, Ok(2));

    let too_large = Reason::TooLarge { bytes: 116, limit: MAX_MESSAGE_BYTES };
    assert_eq!(counter.call(add("x".repeat(102))).await, Err(NotDelivered(too_large)));
    let newer = network.proxy::<Other<3>>("counter").unwrap().call(json!("Fail")).await;
    assert_eq!(newer, Err(NotDelivered(Reason::Version { caller: 3, leader: 2 })));

    let orders = |count| network.sharded::<Counter>("orders", count).unwrap();
    assert_eq!(orders(2).key("abc").call(add("ä")).await, Ok(1));
    let other_count = orders(4).shards().next().unwrap().call(add(0)).await;
    assert!(matches!(other_count, Err(NotDelivered(Reason::Layout(_)))), "{other_count:?}");
    assert_eq!(orders(2).key("abc").call(Request::Drop).await, Err(Unknown(Reason::NoReply)));

    // There is no gap only if the end of the first term and the predecessor of the second are understood.
    next_term().await;
    let counter = network.proxy::<Counter>("counter").unwrap();
    assert_eq!(counter.call(add("ä")).await, Ok(3));
    assert_eq!(next_event().await, (2, 0, 3));
}

/// Every reason that a refusal can carry.
fn reasons() -> Vec<Reason> {
    let (text, replica) = (|| "why".to_owned(), || "a".try_into().unwrap());
    vec![
        Reason::NoLeader,
        Reason::Store(text()),
        Reason::NoAddress(replica()),
        Reason::Unreachable(text()),
        Reason::Untrusted(text()),
        Reason::WrongProcess(replica()),
        Reason::NotReady,
        Reason::Overloaded,
        Reason::TooLarge { bytes: 2, limit: 1 },
        Reason::Malformed(text()),
        Reason::Version { caller: 2, leader: 1 },
        Reason::Layout(text()),
        Reason::Timeout,
        Reason::LeaderLost,
        Reason::NoReply,
    ]
}

/// The process id and the URL in the first entry, which is the address.
fn address_in(entries: &str) -> (&str, &str) {
    let parts: Vec<_> = entries.lines().next().unwrap().split('|').collect();
    (parts[2], parts[3].split('"').find(|text| text.starts_with("http://")).unwrap())
}

#[tokio::test]
async fn a_caller_of_the_release_finds_this_leader_and_gets_the_answers_that_it_knows() {
    let mut leader = Leader::start(None).await;
    let (recorded, written) = (fixture("first-term.txt"), leader.entries().await);
    let [(old_process, old_url), (process, url)] = [&recorded, &written].map(|entries| address_in(entries));
    let listener = leader.network.local_addr().unwrap();
    assert_eq!(url, format!("http://{listener}"));
    assert_eq!(
        written.lines().next(),
        recorded.replace(old_process, process).replace(old_url, url).lines().next()
    );

    let (peer, mut subscriptions) = (Peer::connect(listener).await, Vec::new());
    let mut fence = 1;
    for exchange in exchanges(&fixture("wire.jsonl").replace(old_process, process)) {
        if exchange.fence() > fence {
            leader.next_term().await;
            fence += 1;
        }
        let answer = peer.send(&exchange.method, &exchange.request).await;
        if exchange.method.ends_with("/Subscribe") {
            // Its answer ends with the term.
            subscriptions.push((exchange, answer));
        } else {
            exchange.assert_answered_by(answer).await;
        }
    }
    leader.end_term().await;
    assert_eq!(subscriptions.len(), 2);
    for (exchange, answer) in subscriptions {
        exchange.assert_answered_by(answer).await;
    }
}

#[tokio::test]
async fn a_leader_of_the_release_is_found_gets_the_requests_that_it_knows_and_is_understood() {
    let (cluster, mut server) = (Cluster::new(), Server::bind().await);
    server.replay(exchanges(&fixture("wire.jsonl")));
    let url = format!("http://{}", server.address);
    let load = async |file| {
        let entries = fixture(file);
        for line in entries.replace(address_in(&entries).1, &url).lines() {
            let parts: Vec<_> = line.split('|').collect();
            let collection = Collection::ALL.into_iter().find(|collection| collection.as_str() == parts[0]);
            let key = Key::new(collection.unwrap(), parts[1], parts[2]);
            let swap = Swap::put(key, Condition::Always, parts[3], Some(TTL));
            cluster.store.driver().compare_and_swap(&[swap]).await.remove(0).unwrap();
        }
    };
    load("first-term.txt").await;
    let announced = cluster.store.candidates(&ADDRESSES.try_into().unwrap()).await.unwrap();
    assert_eq!(announced[0].replica.as_str(), url);
    converse(&cluster.node("caller").await, async || load("second-term.txt").await).await;
}

#[test]
fn reasons_are_read_and_written_as_in_the_release() {
    let recorded = fixture("reasons.jsonl");
    assert_eq!(recorded.lines().count(), reasons().len());
    for (line, reason) in recorded.lines().zip(reasons()) {
        assert_eq!(serde_json::from_str::<Reason>(line).unwrap(), reason);
        assert_eq!(serde_json::to_string(&reason).unwrap(), line);
    }
}

#[tokio::test]
#[ignore = "a process that `tests/stored/write.sh` starts"]
async fn role_of_recorder() {
    const ROLE: &str = "formats::role_of_recorder";
    if !leasehold_testkit::process::is_role(ROLE) {
        return;
    }
    let release = std::env::var("RELEASE").unwrap();
    let write = |file, text: String| fs::write(path(&release, file), text).unwrap();
    let mut server = Server::bind().await;
    let mut leader = Leader::start(Some(server.address)).await;
    let recording = server.record(Peer::connect(leader.network.local_addr().unwrap()).await);
    write("first-term.txt", leader.entries().await);
    converse(&leader.cluster.node("caller").await, async || {
        leader.next_term().await;
        write("second-term.txt", leader.entries().await);
    })
    .await;
    leader.end_term().await;

    // Callers repeat their probes, also while a term begins or ends. Only the first answer of a term is kept.
    let (mut exchanges, mut seen) = (recording.finish().await, BTreeSet::new());
    exchanges.retain(|exchange| !json!(exchange.answer).to_string().contains("not-ready"));
    exchanges.retain(|exchange| seen.insert(json!([exchange.method, exchange.request]).to_string()));
    write(
        "wire.jsonl",
        exchanges.iter().map(|exchange| serde_json::to_string(exchange).unwrap() + "\n").collect(),
    );
    write(
        "reasons.jsonl",
        reasons().iter().map(|reason| serde_json::to_string(reason).unwrap() + "\n").collect(),
    );
}
