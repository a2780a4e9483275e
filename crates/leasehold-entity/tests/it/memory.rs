//! Room is taken in bytes before they are read. Each test has a process of its own, whose peak it gets from the kernel.

use crate::{
    bursts::keep_the_thread,
    cluster::{Cluster, MINUTE, SECOND, group},
};
use futures_util::future::{BoxFuture, join_all};
use leasehold::{
    BoxError, Node,
    shards::{Layout, Shards},
};
use leasehold_entity::{
    Entities, Entity, Turn,
    extension::{Fate, intercept},
};
use leasehold_service::{
    CallError, Network, Reason, Reply, call,
    extension::{self, Io, Sockets},
    protocol,
};
use leasehold_testkit::{
    process::{Process, is_role},
    steps::eventually,
};
use serde::{Deserialize, Serialize};
use std::{
    future::pending,
    io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy, duplex, split},
    sync::{
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        watch,
    },
    time::sleep,
};

const ROLE: &str = "memory::role_of_loaded";
const CASE: &str = "TEST_CASE";
const VALUE: usize = 200_000;
/// Their states alone are twice of what the replica may use.
const KEYS: usize = 1000;
const REPLY: usize = 100_000;
const CACHE: usize = 4 << 20;
/// What a large message or reply costs on the paused clock.
const COST: Duration = Duration::from_millis(5);

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Waits a little, and answers with the size of the state.
    Size(Reply<usize>),
    Take,
    /// Sends a large message, from a small state.
    Send,
    /// Waits a little if it is told to, and answers with a large value.
    Get(bool, Reply<String>),
    Drop(String),
}
protocol!(Msg, name = "blob");

/// Most of its JSON is white space, which even a debug build reads quickly.
#[derive(Default, Serialize, Deserialize)]
struct Blob {
    #[serde(skip, default = "filling")]
    filling: Vec<u8>,
}

fn filling() -> Vec<u8> {
    vec![1; VALUE]
}

impl Entity for Blob {
    const KIND: &str = "blob";
    type Protocol = Msg;
    /// Counts the turns that have ended.
    type Shared = Arc<AtomicUsize>;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        if !matches!(message, Msg::Get(false, _) | Msg::Send) {
            sleep(SECOND / 20).await;
        }
        if matches!(message, Msg::Get(..) | Msg::Send) {
            keep_the_thread(COST);
        }
        match message {
            Msg::Size(reply) => reply.send(self.filling.len()),
            Msg::Take => {}
            Msg::Send => turn.send::<Self>("nobody", Msg::Drop("x".repeat(VALUE))),
            Msg::Drop(_) => pending().await,
            Msg::Get(_, reply) => reply.send("x".repeat(REPLY)),
        }
        turn.shared().fetch_add(1, SeqCst);
        Ok(())
    }
}

async fn serve(cluster: &Cluster, node: &Node, network: &Network) -> (Shards, Arc<AtomicUsize>) {
    let turns = Arc::<AtomicUsize>::default();
    let host =
        cluster.storage().await.host::<Blob>(turns.clone()).max_cached_bytes(CACHE).turn_timeout(MINUTE);
    (host.serve(network, group(node, "blobs", 4)).await.unwrap(), turns)
}

async fn in_own_process(case: &str) {
    leasehold_testkit::needs::linux();
    let mut loaded = Process::spawn(Process::role(ROLE).env(CASE, case)).unwrap();
    assert!(loaded.exit(8 * MINUTE).await.success(), "{}", loaded.report());
}

#[tokio::test]
#[ignore = "takes long"]
async fn cold_states_and_pages_stay_within_the_limits_on_sqlite() {
    in_own_process("sqlite").await;
}

#[cfg(feature = "_all-tests")]
#[tokio::test]
#[ignore = "takes long"]
async fn cold_states_and_pages_stay_within_the_limits_on_postgres() {
    in_own_process("postgres").await;
}

fn peak() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim_end_matches("kB").trim().parse::<usize>().unwrap() << 10
}

#[tokio::test]
#[ignore = "a process that another test starts"]
async fn role_of_loaded() {
    if !is_role(ROLE) {
        return;
    }
    let is_sqlite = std::env::var(CASE).unwrap() == "sqlite";
    let cluster = if is_sqlite { Cluster::sqlite() } else { Cluster::postgres().await };
    cluster.storage().await;
    let text = if is_sqlite { format!("printf('%.{VALUE}c', ' ')") } else { format!("repeat(' ', {VALUE})") };
    let (json, layout) = (if is_sqlite { "text" } else { "json" }, Layout::new("slots", 4096).unwrap());
    let keys: Vec<_> =
        (0..KEYS).map(|key| format!("('{key}', {})", layout.shard_of(key.to_string()))).collect();
    let (keys, now) =
        (format!("WITH k(key, slot) AS (VALUES {})", keys.join(", ")), if is_sqlite { "0" } else { "now()" });
    cluster.sql(&format!(
        r#"{keys} INSERT INTO @state SELECT 'blob', key, 1, CAST('{{}}' || {text} AS {json}) FROM k"#
    ));
    cluster.sql(&format!(
        r#"{keys} INSERT INTO @message (kind, key, slot, body, sent_at, due_at)
        SELECT 'blob', key, slot, '"Take"' || {text}, {now}, {now} FROM k WHERE CAST(key AS integer) % 2 = 0"#
    ));

    let (node, before) = (cluster.node("a").await, peak());
    let network = crate::cluster::network(&node).await;
    let (_shards, turns) = serve(&cluster, &node, &network).await;
    let blobs = Entities::<Msg>::new(&network, "blobs", 4).unwrap();
    let calls =
        join_all((0..KEYS).map(async |key| call!(blobs.key(key.to_string()).timeout(2 * MINUTE), Msg::Size)));
    let small = async {
        eventually("the large ones are being served", async || turns.load(SeqCst) > 10).await;
        assert_eq!(call!(blobs.key("small"), Msg::Size), Ok(0));
        assert!(turns.load(SeqCst) < KEYS / 2, "a small state has waited behind the large ones");
    };
    let sizes = tokio::join!(calls, small).0;
    // On a slow machine, the last ones do not fit their timeout.
    let is_right =
        |size: &Result<_, _>| matches!(size, Ok(VALUE) | Err(CallError::NotDelivered(Reason::Overloaded)));
    assert!(sizes.iter().all(is_right) && sizes.iter().flatten().count() > KEYS / 10, "{sizes:?}");
    cluster.until("SELECT count(*) FROM @message", "0").await;
    assert!(peak() - before < CACHE + (64 << 20), "it has grown by {} MiB", (peak() - before) >> 20);
}

/// The turns are costly, so they take their room, and then wait for the runtime.
#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn turns_that_write_much_more_than_their_states_wait_for_a_database_that_stalls() {
    let (cluster, turns) = (Cluster::memory().await, Arc::<AtomicUsize>::default());
    let seen = turns.clone();
    let storage = intercept(&cluster.storage().await, move |request| {
        let takes = if request.carries.receipt && seen.load(SeqCst) > 1 { MINUTE } else { Duration::ZERO };
        Fate { runs_after: Some(takes), answers_after: takes, failure: None }
    });
    let (node, host) = (cluster.node("a").await, storage.host::<Blob>(turns.clone()));
    let network = crate::cluster::network(&node).await;
    let _shards = host.serve(&network, group(&node, "blobs", 4)).await.unwrap();
    let blobs = Entities::<Msg>::new(&network, "blobs", 4).unwrap();
    blobs.key("first").tell(Msg::Send).await.unwrap();
    let calls = join_all(
        (0..400).map(async |key| blobs.key(key.to_string()).timeout(6 * SECOND).tell(Msg::Send).await),
    )
    .await;
    assert!(calls.iter().all(Result::is_err));
    assert!(turns.load(SeqCst) * VALUE < 18 << 20, "{} turns", turns.load(SeqCst));
}

/// Connections in memory to one listener, for the paused clock.
#[derive(Debug)]
struct Link {
    listener: Mutex<Option<UnboundedSender<Box<dyn Io>>>>,
    holds_replies: Mutex<watch::Sender<bool>>,
}

impl Link {
    const ADDRESS: &str = "127.0.0.1:7000";
    const SOCKET_BYTES: usize = 64 << 10;

    fn new() -> Arc<Self> {
        Arc::new(Self { listener: Mutex::default(), holds_replies: Mutex::new(watch::Sender::new(false)) })
    }

    fn hold_replies(&self, holds: bool) {
        self.holds_replies.lock().unwrap().send_replace(holds);
    }
}

impl Sockets for Link {
    fn listen(&self) -> UnboundedReceiver<Box<dyn Io>> {
        let (sender, accepted) = unbounded_channel();
        *self.listener.lock().unwrap() = Some(sender);
        accepted
    }

    fn dial(&self, _: &str) -> BoxFuture<'_, io::Result<Box<dyn Io>>> {
        let (own, near) = duplex(Self::SOCKET_BYTES);
        let (far, accepted) = duplex(Self::SOCKET_BYTES);
        let (mut from_caller, mut to_caller) = split(near);
        let (mut from_owner, mut to_owner) = split(far);
        let mut holds_replies = self.holds_replies.lock().unwrap().subscribe();
        tokio::spawn(async move { copy(&mut from_caller, &mut to_owner).await });
        tokio::spawn(async move {
            let mut chunk = vec![0; Self::SOCKET_BYTES];
            while let Ok(bytes @ 1..) = from_owner.read(&mut chunk).await {
                let is_open = holds_replies.wait_for(|holds| !holds).await.is_ok();
                if !is_open || to_caller.write_all(&chunk[..bytes]).await.is_err() {
                    break;
                }
            }
        });
        let sent = self.listener.lock().unwrap().as_ref().unwrap().send(Box::new(accepted));
        let dialled =
            sent.map(|()| Box::new(own) as Box<dyn Io>).or(Err(io::ErrorKind::ConnectionRefused.into()));
        Box::pin(async { dialled })
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn turns_wait_while_their_caller_reads_no_replies_and_other_callers_go_on() {
    for waits in [false, true] {
        let cluster = Cluster::memory().await;
        let node = cluster.node("a").await;
        let link = Link::new();
        let transport = extension::transport(link.clone());
        let network = Network::builder(&node, transport.clone()).listen(Link::ADDRESS);
        let network = network.max_buffered_bytes(4 << 20).start().await.unwrap();
        let (_shards, turns) = serve(&cluster, &node, &network).await;
        let caller = Network::builder(&cluster.node("caller").await, transport).start().await.unwrap();
        let [near, far] =
            [&network, &caller].map(|network| Entities::<Msg>::new(network, "blobs", 4).unwrap());
        for key in 0..16 {
            call!(far.key(key.to_string()), Msg::Size).unwrap();
        }

        link.hold_replies(true);
        let calls = join_all(
            (0..150)
                .map(async |key| call!(far.key((key / 3).to_string()).timeout(2 * MINUTE), Msg::Get, waits)),
        );
        let meanwhile = async {
            eventually("turns have run", async || turns.load(SeqCst) > 18).await;
            for key in (0..50).step_by(5) {
                assert_eq!(call!(near.key(key.to_string()), Msg::Size), Ok(0));
            }
            // The sockets take a few more than the budget.
            assert!(turns.load(SeqCst) < 26 + 60, "{} turns", turns.load(SeqCst));
            link.hold_replies(false);
        };
        let replies = tokio::join!(calls, meanwhile).0;
        let is_refused = |error: &CallError| *error == CallError::NotDelivered(Reason::Overloaded);
        assert!(
            replies.iter().all(|reply| reply.as_ref().map_or_else(is_refused, |text| text.len() == REPLY))
        );
        // Only a call that was in the way of another caller is refused.
        assert!(replies.iter().flatten().count() >= 140);
    }
}
