//! Repairs and turns on a real server, with a new node and connection for each process.

mod crashes;

use leasehold::{
    Fence, Node,
    shards::{Shards, ShardsError},
    store::{Acquire, Admit, EndReason, Note, Release, ReleaseOptions, Stale},
};
use leasehold_core::ResourceName;
use leasehold_testkit::{
    conformance::lease,
    redis::{Redis, RedisServer},
    steps::{PATIENCE, TTL, eventually, request, within},
};

async fn server() -> RedisServer {
    Redis::new().start().await.unwrap()
}

async fn join(server: &RedisServer, count: u32) -> Result<Shards, ShardsError> {
    let node = Node::connect(&server.url()).await.unwrap();
    node.shards("g", count).ttl(TTL).lead(|_, term| async move { _ = term.quiescing().await }).await
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_running_group_keeps_its_count_when_the_server_is_emptied() {
    let server = server().await;
    let running = join(&server, 4).await.unwrap();
    eventually("all shards are led", async || running.leading().len() == 4).await;
    server.cli(&["FLUSHALL"]);
    let refusal = match join(&server, 8).await {
        Err(error) => error.to_string(),
        // The running member has stalled, and objects late.
        Ok(other) => within(other.failed()).await.to_string(),
    };
    assert!(refusal.contains("group g has 4 shards, not 8"), "G17: {refusal}");
    assert!(join(&server, 4).await.is_ok());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_next_process_gets_a_token_above_the_mark() {
    let server = server().await;
    let first = Node::connect(&server.url()).await.unwrap();
    let mut mark = None;
    let refused = first.lease("l").ttl(TTL).hold_scoped(async |term| {
        // Tokens follow the server's clock, so this is a day ahead.
        let highest = *mark.insert(Fence::new(term.fence().get() + 86_400_000).unwrap());
        term.outranked(Stale { presented: term.fence(), highest });
        Ok::<_, ()>(())
    });
    drop(refused.await);
    let _ = first.shutdown(PATIENCE).await;
    let next = Node::connect(&server.url()).await.unwrap();
    let fence = next.lease("l").ttl(TTL).hold(|_| async {}).await.unwrap().fence;
    assert!(fence > mark.unwrap());
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_release_stays_if_the_grant_beside_it_reaches_too_few_replicas() {
    let server = server().await;
    let plain = leasehold::connect(&server.url()).await.unwrap();
    let careful = leasehold::connect(&format!("{}?wait=1&wait_timeout=50ms", server.url())).await.unwrap();
    let request = || request("l", "a");
    let Acquire::Granted(first) = plain.acquire(&request()).await else { panic!("it is free") };
    careful.inspect(&first.claim.name).await.unwrap();
    let note = Some(Note::new(first.claim.fence, *b"state").unwrap());
    let options = ReleaseOptions { note: note.clone(), ..ReleaseOptions::default() };
    let answers = careful.release_and_acquire(&first.claim, &options, &request()).await;
    assert!(matches!(answers, Some((Release::Released, Acquire::Refused(_)))), "{answers:?}");
    let Acquire::Granted(next) = plain.acquire(&request()).await else { panic!("it was released") };
    assert_eq!((next.predecessor.end_reason(), next.inherited), (EndReason::Released, note));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Redis"]
async fn callers_that_pass_a_lease_on_never_overlap_and_have_rising_tokens() {
    let server = server().await;
    let last = std::sync::Arc::new(tokio::sync::Mutex::new(None));
    let mut calls = Vec::new();
    for callers in [40, 10] {
        let node = Node::connect(&server.url()).await.unwrap();
        for _ in 0..callers {
            let last = last.clone();
            calls.push(tokio::spawn(node.lease("l").ttl(TTL).hold(async move |term: leasehold::Term| {
                let mut last = last.try_lock().expect("one holder at a time");
                assert_eq!(term.predecessor().fence(), *last);
                assert!(last.replace(term.fence()) < Some(term.fence()), "I2");
                tokio::task::yield_now().await;
            })));
        }
    }
    for call in calls {
        assert_eq!(within(call).await.unwrap().unwrap().lost, None);
    }
}

/// Some services bill by the command, and count those within scripts too.
#[tokio::test]
#[ignore = "needs Redis"]
async fn a_short_job_sends_few_commands() {
    let server = server().await;
    // The first job also loads the scripts, and records the layout.
    for _ in 0..2 {
        server.cli(&["CONFIG", "RESETSTAT"]);
        let node =
            Node::connect(&format!("{}?timeout=60s&response_timeout=60s", server.url())).await.unwrap();
        let fence = node.lease("l").ttl(TTL).hold(|_| async {}).await.unwrap().fence;
        // As `fence check` does, this reads the lease together with the mark.
        let disk = ResourceName::new("disk").unwrap();
        assert_eq!(node.store().admit(&disk, &lease("l"), fence).await, Admit::Accepted);
        assert_eq!(node.shutdown(PATIENCE).await, leasehold::Stopped::Clean);
    }
    let statistics = server.cli(&["INFO", "commandstats"]).text();
    let calls = |line: &str| line.split_once(":calls=")?.1.split(',').next()?.parse::<u32>().ok();
    let commands: u32 = statistics.lines().filter_map(calls).sum();
    println!("{commands} commands: {statistics}");
    // A job that stalls also opens a watch and an inbox. The probe for shards alone has 131.
    assert!((1..100).contains(&commands));
}
