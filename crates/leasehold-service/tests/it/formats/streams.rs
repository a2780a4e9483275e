//! What a service and its callers exchange: probes, a stream of calls, subscriptions and hints. Also what they store for
//! each other: addresses, and complaints about a process.
//!
//! `tests/stored/write.sh` builds this file with the libraries of a release, and runs [`main`].

use super::{
    conversation::{self, Conversation, list, listen, node, process_in, url_in},
    wire::{Exchange, Peer, Seen, stream::FILLER},
};
use leasehold::{
    Node,
    ractor::{Actor, ActorProcessingErr, ActorRef},
    shards::{Layout, Shards},
    store::driver::Collection,
};
use leasehold_service::{
    CallError::{NotDelivered, Unknown},
    Network, Protocol, Proxy, Publisher, Reason, Reply, Subscription, call,
    extension::{Hints, Listening},
    protocol,
};
use leasehold_testkit::steps::{PATIENCE, TTL, poll, within};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{net::TcpSocket, sync::mpsc};

/// So many bytes need three parts.
const LARGE_REQUEST: usize = 40 << 10;
/// Above what a leader sends before it is asked for more.
const LARGE_REPLY: usize = 300 << 10;

#[derive(Serialize, Deserialize)]
enum Request {
    Echo(String, Reply<String>),
    /// The caller's metadata `user`.
    User(Reply<String>),
    Filler(usize, Reply<String>),
    /// Keeps the reply until the next request.
    Keep(Reply<String>),
    Drop(Reply<String>),
    /// Publishes an event to each of two keys, and one to all.
    Publish,
}

protocol!(Request, name = "echo", event = u8, version = 2);

/// It has the name and the version of [`Request`], but other requests.
#[derive(Serialize, Deserialize)]
struct Stranger(u8);

protocol!(Stranger, name = "echo", version = 2);

#[derive(Serialize, Deserialize)]
struct Newer;

protocol!(Newer, name = "echo", version = 3);

struct Echo(Publisher<Request>);

impl Actor for Echo {
    type Msg = Request;
    type State = Option<Reply<String>>;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Request>, (): ()) -> Result<Self::State, ActorProcessingErr> {
        Ok(None)
    }

    async fn handle(
        &self,
        _: ActorRef<Request>,
        request: Request,
        kept: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        drop(kept.take());
        match request {
            Request::Echo(text, reply) => reply.send(text),
            Request::User(reply) => {
                let user = reply.metadata("user").unwrap_or_default().to_owned();
                reply.send(user);
            }
            Request::Filler(bytes, reply) => reply.send(FILLER.repeat(bytes)),
            Request::Keep(reply) => *kept = Some(reply),
            Request::Drop(reply) => drop(reply),
            Request::Publish => {
                self.0.publish_to("ada", &1)?;
                self.0.publish_to("bob", &2)?;
                self.0.publish(&3)?;
            }
        }
        Ok(())
    }
}

struct Echoes {
    /// The keys of each hint, and whether there are more.
    hints: mpsc::UnboundedReceiver<(Vec<Arc<str>>, bool)>,
    _served: (Shards, Listening),
}

impl Conversation for Echoes {
    const GROUP: &str = "echoes";

    async fn serve(node: &Node, network: &Network) -> Self {
        // The conversation is with a second term, whose probes name its predecessor.
        let first = serve_echoes(node, network).await;
        call!(proxy::<Request>(network, 1), Request::User).unwrap();
        let _ = first.stop(PATIENCE).await;
        let shards = serve_echoes(node, network).await;
        call!(proxy::<Request>(network, 1), Request::User).unwrap();

        let (sender, hints) = mpsc::unbounded_channel();
        let wake = move |keys, more| drop(sender.send((keys, more)));
        let listening = Hints::of(network).listen(&Self::GROUP.try_into().unwrap(), wake);
        Self { hints, _served: (shards, listening) }
    }

    async fn converse(network: &Network, seen: &Seen) {
        let newer = proxy::<Newer>(network, 1).tell(Newer).await;
        assert_eq!(newer, Err(NotDelivered(Reason::Version { caller: 3, leader: 2 })));
        let other_count = call!(proxy::<Request>(network, 4), Request::User);
        assert!(matches!(other_count, Err(NotDelivered(Reason::Layout(_)))), "{other_count:?}");

        // A player answers with the first recording that fits, so the subscription with more headers comes first.
        let echo = proxy::<Request>(network, 1);
        let mut events_of_key = echo.subscribe_to("ada").await.unwrap();
        seen.until("Subscribe", 1).await;
        let mut events = echo.subscribe().await.unwrap();
        seen.until("Subscribe", 2).await;

        for text in ["ä\n".into(), FILLER.repeat(LARGE_REQUEST)] {
            let reply = call!(echo, Request::Echo, text.clone()).unwrap();
            assert!(reply == text, "{} bytes came back as {}", text.len(), reply.len());
        }
        assert_eq!(call!(echo.metadata("user", "ö"), Request::User), Ok("ö".into()));
        assert_eq!(call!(echo, Request::Filler, LARGE_REPLY).map(|text| text.len()), Ok(LARGE_REPLY));
        assert_eq!(call!(echo, Request::Drop), Err(Unknown(Reason::NoReply)));
        let unreadable = proxy::<Stranger>(network, 1).ask::<String>(|_| Stranger(7)).await;
        assert!(matches!(unreadable, Err(NotDelivered(Reason::Malformed(_)))), "{unreadable:?}");
        tokio::select! {
            answer = echo.ask(Request::Keep) => panic!("{answer:?}"),
            () = seen.until("call", 7) => {}
        }
        seen.until("cancel", 1).await;

        echo.tell(Request::Publish).await.unwrap();
        expect(&mut events_of_key, &[(0, 1), (2, 3)]).await;
        expect(&mut events, &[(0, 1), (1, 2), (2, 3)]).await;

        let hints = Hints::of(network);
        hints.send(&Layout::new(Self::GROUP, 1).unwrap(), vec!["\"ä\"".into()]);
        seen.until("Hint", 1).await;
    }
}

/// Returns the proxy of the first shard, for a caller that expects so many.
fn proxy<P: Protocol>(network: &Network, shards: u32) -> Proxy<P> {
    network.sharded(Echoes::GROUP, shards).unwrap().shards().next().unwrap()
}

/// Expects events of the second term, as pairs of a sequence number and a value.
async fn expect(events: &mut Subscription<u8>, expected: &[(u64, u8)]) {
    for &(sequence, value) in expected {
        let event = within(events.recv()).await.unwrap();
        assert_eq!((event.fence.get(), event.sequence, event.value), (2, sequence, value));
    }
}

async fn serve_echoes(node: &Node, network: &Network) -> Shards {
    let group = node.shards(Echoes::GROUP, 1).ttl(TTL).settle(Duration::ZERO);
    network.serve_actor_shards(group, |_, _, events| (Echo(events), ())).await.unwrap()
}

/// What replica `a` stores about a process of `b` to which it cannot connect, without what differs from run to run.
async fn complaint() -> String {
    // Bound but not listening, so it refuses connections.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let (store, mut running) = (Arc::default(), Vec::new());
    for (replica, advertised) in [("a", None), ("b", closed.local_addr().ok())] {
        let node = node(&store, replica).await;
        let network = listen(&node, advertised).await;
        running.push((serve_echoes(&node, &network).await, network, node));
    }
    let filed =
        async || Some(list(&store, Collection::Candidate, "complaints").await).filter(|it| !it.is_empty());
    let filed = poll("there is a complaint", filed).await;
    let address = list(&store, Collection::Candidate, "leasehold/address/b").await;
    filed.replace(process_in(&address), "PROCESS").replace(process_in(&filed), "ID")
}

/// Writes the recordings into the folder that is its argument.
#[tokio::main(flavor = "current_thread")]
#[allow(dead_code, reason = "only the program of `write.sh` calls it")]
pub(super) async fn main() {
    let folder = PathBuf::from(std::env::args().nth(1).unwrap());
    conversation::record::<Echoes>(&folder).await;
    std::fs::write(folder.join("complaint.txt"), complaint().await).unwrap();
}

fn folder() -> &'static Path {
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/762faac").as_ref()
}

fn fixture(file: &str) -> String {
    std::fs::read_to_string(folder().join(file)).unwrap()
}

#[tokio::test]
async fn a_caller_of_the_release_gets_the_items_that_it_knows_and_its_hint_arrives() {
    let mut leader = conversation::play_caller::<Echoes>(folder()).await;
    assert_eq!(leader.hints.try_recv(), Ok((vec!["\"ä\"".into()], false)));
}

#[tokio::test]
async fn a_leader_of_the_release_gets_the_items_and_the_hint_that_it_knows_and_is_understood() {
    conversation::play_leader::<Echoes>(folder()).await;
}

#[tokio::test]
async fn a_complaint_is_filed_as_the_release_filed_it() {
    assert_eq!(complaint().await, fixture("complaint.txt"));
}

#[tokio::test]
async fn an_address_is_announced_as_the_release_announced_it() {
    let store = Arc::default();
    let node = node(&store, "a").await;
    let url = format!("http://{}", listen(&node, None).await.local_addr().unwrap());
    let written = list(&store, Collection::Candidate, "leasehold/address/a").await;
    let recorded = fixture("entries.txt");
    let expected =
        recorded.replace(process_in(&recorded), process_in(&written)).replace(url_in(&recorded), &url);
    assert_eq!(written.lines().next(), expected.lines().next());
}

#[tokio::test]
async fn requests_that_only_older_releases_send_are_refused() {
    let store = Arc::default();
    let node = node(&store, "a").await;
    let network = listen(&node, None).await;
    let _echoes = Echoes::serve(&node, &network).await;
    let address = list(&store, Collection::Candidate, "leasehold/address/a").await;
    let to = json!({"process": process_in(&address), "lease": "echoes/shard/0", "fence": 2, "version": 2});
    let peer = Peer::connect(network.local_addr().unwrap()).await;

    let unimplemented = json!({"grpc-status": "12"});
    let lacks = |header: &str| {
        let reason = json!({"malformed": format!("the request has no valid `{header}`")});
        json!({"grpc-status-details-bin": {"refused": true, "reason": reason}})
    };
    for (method, refusal) in [
        ("Call", &unimplemented),
        ("Cast", &unimplemented),
        ("Heartbeat", &unimplemented),
        ("Calls", &lacks("leasehold-outbox-bin")),
        ("Subscribe", &lacks("leasehold-from")),
    ] {
        let exchange: Exchange = serde_json::from_value(json!({
            "method": format!("/leasehold.v1.Service/{method}"),
            "request": {"headers": {"leasehold-recipient-bin": to}, "body": ["0"], "trailers": {}},
            "answer": {"headers": refusal, "body": [], "trailers": {}},
        }))
        .unwrap();
        exchange.assert_answered_by(peer.send(&exchange.method, &exchange.request).await).await;
    }
}
