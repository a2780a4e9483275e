//! Processes whose threads are busy, in real time. A record occupies its thread by sleeping, so these tests need little processor time.

use crate::actors::stage::{Lines, Log, MS, SECOND};
use leasehold::{BoxError, Node, NodeBuilder, Stopped, Term, Tree};
use leasehold_testkit::{
    redis::Redis,
    steps::{blocking_eventually, count_down, eventually},
};
use ractor::{Actor, ActorRef};
use std::future::pending;
use tokio::{sync::mpsc, task::JoinSet, time::sleep};

/// What has the backlog.
#[derive(Debug, Clone, Copy)]
enum Consumer {
    Future,
    Task,
    ScopedHold,
    Tree,
    SpawnedActor,
}

fn process_record() {
    std::thread::sleep(5 * MS);
}

async fn consume(term: Term) -> Result<(), BoxError> {
    let (sender, mut records) = mpsc::unbounded_channel();
    loop {
        sender.send(())?;
        tokio::select! {
            biased;
            _ = term.quiescing() => return Ok(()),
            _ = records.recv() => process_record(),
        }
    }
}

/// Its mailbox never empties.
struct Backlogged;

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Backlogged {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, me: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        Ok(me.cast(())?)
    }

    async fn handle(&self, me: ActorRef<()>, (): (), (): &mut ()) -> Result<(), BoxError> {
        let _ = me.cast(());
        process_record();
        Ok(())
    }
}

async fn work(consumer: Consumer, term: Term) -> Result<(), BoxError> {
    let consuming = consume(term.clone());
    match consumer {
        Consumer::Task => term.spawn(async { consuming.await.unwrap() }),
        Consumer::SpawnedActor => drop(term.spawn_actor(Backlogged, ())?),
        _ => consuming.await?,
    }
    term.quiescing().await;
    Ok(())
}

async fn start(node: NodeBuilder) -> (Node, Log) {
    let log = Log::default();
    let written = log.clone();
    (node.observe(move |event| written.write(event)).start().await.unwrap(), log)
}

async fn assert_no_term_is_lost(consumer: Consumer) {
    const LEASES: u32 = 64;
    let server = Redis::new().start().await.unwrap();
    let (node, log) = start(Node::builder(leasehold::connect(&server.url()).await.unwrap())).await;
    let shards = node.shards("g", LEASES);
    let _shards = match consumer {
        Consumer::Tree => Some(shards.lead_tree(|_, _| Tree::new(Backlogged, ())).await.unwrap()),
        Consumer::ScopedHold => {
            for number in 0..LEASES {
                tokio::spawn(node.lease(format!("l{number}")).hold_scoped(consume));
            }
            None
        }
        _ => Some(shards.lead(move |_, term| work(consumer, term)).await.unwrap()),
    };
    count_down("renewals", async || {
        assert_eq!(log.count("lost"), 0, "I19");
        (4 * LEASES as usize).saturating_sub(log.count("renewed"))
    })
    .await;
    assert_eq!(node.shutdown(20 * SECOND).await, Stopped::Clean);
    assert_eq!(log.count("lost"), 0, "I19");
}

mod real_deadline {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs Redis"]
    async fn futures_with_a_backlog_keep_their_leases() {
        assert_no_term_is_lost(Consumer::Future).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs Redis"]
    async fn actors_with_a_backlog_keep_their_leases() {
        assert_no_term_is_lost(Consumer::Tree).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs Redis"]
    async fn extended_tasks_with_a_backlog_keep_their_leases() {
        assert_no_term_is_lost(Consumer::Task).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs Redis"]
    async fn extended_scoped_holds_with_a_backlog_keep_their_leases() {
        assert_no_term_is_lost(Consumer::ScopedHold).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs Redis"]
    async fn extended_spawned_actors_with_a_backlog_keep_their_leases() {
        assert_no_term_is_lost(Consumer::SpawnedActor).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "needs Redis"]
    async fn a_renewal_thread_keeps_a_lease_while_other_tasks_block() {
        let server = Redis::new().start().await.unwrap();
        let (node, log) = start(Node::with_renewal_thread(&server.url()).await.unwrap()).await;
        let election = node.election("l").lead(|_| pending::<()>()).await.unwrap();
        eventually("it leads", async || election.leading().is_some()).await;
        // All threads block for less than a ttl, and then the one that serves the timers blocks for over two.
        for (threads, renewals) in [(2, 2), (1, 7)] {
            let wanted = log.count("renewed") + renewals;
            let mut tasks = JoinSet::new();
            for _ in 0..threads {
                let log = log.clone();
                tasks.spawn(async move {
                    sleep(10 * MS).await;
                    blocking_eventually("renewals", || {
                        log.count("renewed") >= wanted || log.count("lost") > 0
                    });
                });
            }
            tasks.join_all().await;
            assert_eq!(log.count("lost"), 0, "I19: {threads} threads");
        }
    }

    #[tokio::test]
    #[ignore = "takes long"]
    async fn a_renewal_thread_gives_up_the_lease_of_a_runtime_that_hangs() {
        let (node, log) = start(Node::with_renewal_thread("memory:").await.unwrap()).await;
        let election = node.election("l").ttl(4 * SECOND).lead(|_| pending::<()>()).await.unwrap();
        eventually("it leads", async || election.leading().is_some()).await;
        blocking_eventually("I4: the lease is lost", || log.count("lost") > 0);
        assert!(log.count("renewed") > 0);
    }

    #[tokio::test]
    #[ignore = "takes long"]
    async fn the_warning_of_a_loss_names_a_stall_of_the_runtime() {
        let (lines, _capturing) = Lines::capture();
        let node = Node::connect("memory:").await.unwrap();
        let election = node.election("l").ttl(3 * SECOND).lead(|_| pending::<()>()).await.unwrap();
        eventually("it leads", async || election.leading().is_some()).await;
        std::thread::sleep(3 * SECOND);
        eventually("the loss is logged", async || !lines.with(": lost ").is_empty()).await;
        let warning = &lines.with(": lost ")[0];
        assert!(warning.contains("cause=this process's runtime was stalled for "), "{warning}");
        assert!(warning.contains("with_renewal_thread"), "{warning}");
        assert!(!warning.contains("LEASEHOLD_"), "a node reads no variable: {warning}");
    }
}
