//! What came with release 0.1.5: the stream of calls, hints, and complaints about a process.
//!
//! `tests/stored/write.sh` builds this file with the libraries of a release, and runs [`main`].

use super::{
    conversation::{self, Conversation, list, listen, node, process_in},
    wire::{Seen, stream::FILLER},
};
use leasehold::{
    Node, Notice, Worker,
    ractor::{Actor, ActorProcessingErr, ActorRef},
    shards::{Layout, Shards},
    store::driver::Collection,
};
use leasehold_service::{
    CallError::{NotDelivered, Unknown},
    Network, Protocol, Reason, Reply, Service,
    extension::{Hints, Listening},
};
use leasehold_testkit::steps::{TTL, poll};
use serde::{Deserialize, Serialize};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{net::TcpSocket, sync::mpsc};

/// Above what a leader sends before it is asked for more.
const LARGE: usize = 300 << 10;

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Echo(String),
    /// The caller's metadata `user`.
    User,
    Filler(usize),
    /// Keeps the reply until the next request.
    Keep,
    Drop,
}

pub(super) enum Msg {
    Request(Request, Reply<String>),
    Lease(Notice),
}

pub(super) struct Echo;

impl Protocol for Echo {
    type Request = Request;
    type Reply = String;
    type Event = ();
    const VERSION: u32 = 2;
}

impl Service for Echo {
    type Protocol = Self;

    fn request(request: Request, reply: Reply<String>) -> Msg {
        Msg::Request(request, reply)
    }
}

impl Worker for Echo {
    fn notice(notice: Notice) -> Msg {
        Msg::Lease(notice)
    }
}

impl Actor for Echo {
    type Msg = Msg;
    type State = Option<Reply<String>>;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Msg>, (): ()) -> Result<Self::State, ActorProcessingErr> {
        Ok(None)
    }

    async fn handle(
        &self,
        me: ActorRef<Msg>,
        msg: Msg,
        kept: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        drop(kept.take());
        match msg {
            Msg::Request(Request::Echo(text), reply) => reply.send(text),
            Msg::Request(Request::User, reply) => {
                let user = reply.metadata("user").unwrap_or_default().to_owned();
                reply.send(user);
            }
            Msg::Request(Request::Filler(bytes), reply) => reply.send(FILLER.repeat(bytes)),
            Msg::Request(Request::Keep, reply) => *kept = Some(reply),
            Msg::Lease(Notice::Quiesce { done, .. }) => {
                let _ = done.send(None);
                me.stop(None);
            }
            Msg::Request(Request::Drop, _) | Msg::Lease(_) => {}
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
        let shards = serve_echoes(node, network).await;
        let echo = network.sharded::<Echo>(Self::GROUP, 1).unwrap().key("any");
        echo.call(Request::User).await.unwrap();
        let (sender, hints) = mpsc::unbounded_channel();
        let wake = move |keys, more| drop(sender.send((keys, more)));
        let listening = Hints::of(network).listen(&Self::GROUP.try_into().unwrap(), wake);
        Self { hints, _served: (shards, listening) }
    }

    async fn converse(network: &Network, seen: &Seen) {
        let echo = network.sharded::<Echo>(Self::GROUP, 1).unwrap().key("any");
        assert_eq!(echo.call(Request::Echo("ä\n".into())).await, Ok("ä\n".into()));
        assert_eq!(echo.metadata("user", "ö").call(Request::User).await, Ok("ö".into()));
        assert_eq!(echo.call(Request::Filler(LARGE)).await.map(|text| text.len()), Ok(LARGE));
        assert_eq!(echo.call(Request::Drop).await, Err(Unknown(Reason::NoReply)));
        let unreadable = network.sharded::<Stranger>(Self::GROUP, 1).unwrap().key("any").call(7).await;
        assert!(matches!(unreadable, Err(NotDelivered(Reason::Malformed(_)))), "{unreadable:?}");
        tokio::select! {
            answer = echo.call(Request::Keep) => panic!("{answer:?}"),
            () = seen.until("call", 6) => {}
        }
        seen.until("cancel", 1).await;
        echo.cast(Request::Echo("cast".into())).await.unwrap();

        let hints = Hints::of(network);
        hints.send(&Layout::new(Self::GROUP, 1).unwrap(), vec!["\"ä\"".into()]);
        seen.until("Hint", 1).await;
    }
}

/// It has the version of [`Echo`], but other requests.
struct Stranger;

impl Protocol for Stranger {
    type Request = u8;
    type Reply = String;
    type Event = ();
    const VERSION: u32 = 2;
}

pub(super) async fn serve_echoes(node: &Node, network: &Network) -> Shards {
    let group = node.shards(Echoes::GROUP, 1).ttl(TTL).settle(Duration::ZERO);
    network.serve_shards(group, |_, _, _| (Echo, ())).await.unwrap()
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
    concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/7c64444").as_ref()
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
    assert_eq!(complaint().await, std::fs::read_to_string(folder().join("complaint.txt")).unwrap());
}
