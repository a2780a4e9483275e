//! One recorded conversation of release 0.1.4 with itself. Today's code plays either side of it.

use super::{
    WITHOUT_MESSAGES, path,
    program::{Cart, Msg, SHARDS},
    wire::{ANY_TEXT, Exchange, Peer, Server},
};
use crate::cluster::{Cluster, MINUTE, group};
use leasehold::{
    Node,
    shards::Shards,
    store::driver::{Collection, Condition, Driver, Key, Selection, Swap},
};
use leasehold_entity::Entities;
use leasehold_service::{CallError, Network, Reason, Transport, call};
use leasehold_testkit::steps::{TTL, within};
use serde_json::json;
use std::{collections::BTreeSet, net::SocketAddr};

struct Leader {
    cluster: Cluster,
    node: Node,
    listener: SocketAddr,
    _served: (Network, Shards),
}

impl Leader {
    async fn start(advertised: Option<SocketAddr>) -> Self {
        let cluster = Cluster::memory().await;
        let node = cluster.node("a").await;
        let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0");
        let network = advertised.into_iter().fold(network, |network, at| network.advertise(at));
        let network = network.start().await.unwrap();
        let host = cluster.storage().await.host::<Cart>(());
        let shards = host.serve(&network, group(&node, "carts", SHARDS)).await.unwrap();
        // Once these are answered, both shards admit calls, so no probe is refused for its timing.
        let carts = Entities::<Msg>::new(&network, "carts", SHARDS).unwrap();
        for key in ["ada", "eve"] {
            call!(carts.key(key), Msg::Items).unwrap();
        }
        Self { cluster, node, listener: network.local_addr().unwrap(), _served: (network, shards) }
    }

    /// What a caller reads in the store, as lines of `collection|group|item|value`. The first is the address.
    async fn entries(&self) -> String {
        let mut lines = String::new();
        for (collection, prefix) in
            [(Collection::Candidate, "leasehold/address/a"), (Collection::Lease, "carts/shard/")]
        {
            let listed = self.cluster.store.driver().list(collection, Selection::Prefix(prefix)).await;
            for (key, entry) in listed.unwrap() {
                let value = entry.unwrap().value;
                lines += &format!("{}|{}|{}|{value}\n", collection.as_str(), key.group, key.item);
            }
        }
        lines
    }
}

/// The keys `ada` and `eve` are in different shards.
async fn converse(node: &Node) {
    let network = Network::builder(node, Transport::loopback()).start().await.unwrap();
    let carts = Entities::<Msg>::new(&network, "carts", SHARDS).unwrap();
    let ada = carts.key("ada");
    let mut events = ada.subscribe().await.unwrap();
    assert_eq!(call!(ada, Msg::Add, "tea".into()), Ok(1));
    assert_eq!(within(events.recv()).await.unwrap().value, "tea");
    assert_eq!(call!(ada.once("order-1"), Msg::Add, "mïlk\n".into()), Ok(2));
    assert_eq!(call!(ada.once("order-1"), Msg::Add, "salt".into()), Ok(2));
    assert_eq!(within(events.recv()).await.unwrap().value, "mïlk\n");

    let other = carts.key("eve");
    assert_eq!(call!(other.metadata("user", "ö"), Msg::User), Ok(Some("ö".into())));
    assert_eq!(other.once("order-1").tell(Msg::Remind(3600)).await, Ok(()));
    assert_eq!(other.tell(Msg::Fail).await, Err(CallError::Failed(Reason::Turn("out of stock".into()))));
}

fn fixture(file: &str) -> String {
    super::fixture(WITHOUT_MESSAGES, file)
}

fn exchanges(lines: &str) -> Vec<Exchange> {
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn process_in(entries: &str) -> &str {
    entries.split('|').nth(2).unwrap()
}

#[tokio::test]
async fn a_caller_of_the_release_gets_the_answers_that_it_knows() {
    let leader = Leader::start(None).await;
    let (recorded, written) = (fixture("entries.txt"), leader.entries().await);
    let (peer, mut subscription) = (Peer::connect(leader.listener).await, None);
    for exchange in exchanges(&fixture("wire.jsonl").replace(process_in(&recorded), process_in(&written))) {
        assert_eq!(exchange.fence(), 1);
        let answer = peer.send(&exchange.method, &exchange.request).await;
        if exchange.method.ends_with("/Subscribe") {
            // Its answer ends with the term.
            subscription = Some((exchange, answer));
        } else {
            exchange.assert_answered_by(answer).await;
        }
    }
    let (exchange, answer) = subscription.unwrap();
    let _ = tokio::join!(leader.node.shutdown(MINUTE), exchange.assert_answered_by(answer));
}

#[tokio::test]
async fn a_leader_of_the_release_gets_the_requests_that_it_knows_and_is_understood() {
    let (cluster, mut server) = (Cluster::memory().await, Server::bind().await);
    server.replay(exchanges(&fixture("wire.jsonl")));
    let entries = fixture("entries.txt");
    let url = entries.split('"').find(|text| text.starts_with("http://")).unwrap();
    for line in entries.replace(url, &format!("http://{}", server.address)).lines() {
        let parts: Vec<_> = line.split('|').collect();
        let collection = Collection::ALL.into_iter().find(|collection| collection.as_str() == parts[0]);
        let key = Key::new(collection.unwrap(), parts[1], parts[2]);
        let swap = Swap::put(key, Condition::Always, parts[3], Some(TTL));
        cluster.store.driver().compare_and_swap(&[swap]).await.remove(0).unwrap();
    }
    converse(&cluster.node("caller").await).await;
}

/// The reasons that came with entities and typed calls.
#[test]
fn reasons_are_read_and_written_as_in_the_release() {
    for (reason, recorded) in [
        (Reason::Turn("why".into()), json!({"turn": "why"})),
        (Reason::Database("why".into()), json!({"database": "why"})),
        (
            Reason::Protocol { caller: "a".into(), leader: "b".into() },
            json!({"protocol": {"caller": "a", "leader": "b"}}),
        ),
    ] {
        assert_eq!(json!(reason), recorded);
        assert_eq!(serde_json::from_value::<Reason>(recorded).unwrap(), reason);
    }
}

#[tokio::test]
#[ignore = "a process that `tests/stored/write.sh` starts"]
async fn role_of_recorder() {
    if !leasehold_testkit::process::is_role("released::calls::role_of_recorder") {
        return;
    }
    let release = std::env::var("RELEASE").unwrap();
    let mut server = Server::bind().await;
    let leader = Leader::start(Some(server.address)).await;
    let recording = server.record(Peer::connect(leader.listener).await);
    std::fs::write(path(&release, "entries.txt"), leader.entries().await).unwrap();
    converse(&leader.cluster.node("caller").await).await;
    let _ = leader.node.shutdown(MINUTE).await;

    // Callers repeat their probes, also while a term ends. Only the first answer is kept.
    let (mut lines, mut seen) = (String::new(), BTreeSet::new());
    for exchange in recording.finish().await {
        let mut line = serde_json::to_string(&exchange).unwrap();
        if line.contains("not-ready") || !seen.insert(json!([exchange.method, exchange.request]).to_string())
        {
            continue;
        }
        // The proxy's own call ids are random.
        if let Some((before, _)) = line.split_once(r#"\",\"attempt\":\"first"#) {
            line = line.replace(before.rsplit('"').next().unwrap(), ANY_TEXT);
        }
        lines += &(line + "\n");
    }
    std::fs::write(path(&release, "wire.jsonl"), lines).unwrap();
}
