//! The linked descendants of a term's actors end with the term, and before its release (I5, I6).

mod blocking;
mod entry;
mod factory;
mod outcomes;
mod plain;
mod stops;

use super::stage::{Lines, Log, MS, SECOND, Stage, TTL, leads, rests};
use leasehold::{
    LeaseName, Node, Stopped, Term, Tree,
    observe::{Happening, WorkerOutcome},
    store::{LeaseStore, WorkEnd},
};
use leasehold_testkit::Fault;
use plain::{Order, Plain, drain_for, stop_for};
use ractor::{Actor, ActorRef, ActorStatus};
use std::{any::Any, time::Duration};
use tokio::time::{Instant, sleep};

const LONG: Duration = Duration::from_secs(600);

/// How the root of a tree gets into a term.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Entry {
    Tree,
    Actor,
    Shard,
    SpawnActor,
    SpawnChild,
    Hold,
    ScopedHold,
}

const ENTRIES: [Entry; 7] = [
    Entry::Tree,
    Entry::Actor,
    Entry::Shard,
    Entry::SpawnActor,
    Entry::SpawnChild,
    Entry::Hold,
    Entry::ScopedHold,
];
/// The two ways in which an actor works on, although ractor ends its parent.
const LINGERINGS: [fn(&ActorRef<Order>, Duration); 2] = [stop_for, drain_for];

/// A node that runs a tree of three levels.
struct Scene {
    stage: Stage,
    node: Node,
    log: Log,
    lease: LeaseName,
    plain: Plain,
    /// The supervisor of the node.
    top: ActorRef<Order>,
    root: ActorRef<Order>,
    middle: ActorRef<Order>,
    /// It is so new that no periodic walk has seen it.
    leaf: ActorRef<Order>,
    _handle: Box<dyn Any>,
}

impl Scene {
    async fn new(entry: Entry, plain: Plain) -> Self {
        let stage = Stage::new();
        let log = Log::default();
        let written = log.clone();
        let (top, _) = Actor::spawn(None, Plain::default(), 0).await.unwrap();
        let node =
            Node::builder(stage.store.clone()).clock(stage.clock.clone()).supervised_by(top.get_cell());
        let node = node.observe(move |event| written.write(event)).start().await.unwrap();
        let _handle = entry.start(&node, plain.clone()).await;
        let [root, middle] = plain.started().await;
        sleep(10 * MS).await;
        let leaf = ractor::call!(middle, Order::Spawn).unwrap();
        // A group holds another lease first.
        let lease = log.all().pop().unwrap().1.lease;
        Self { stage, node, log, lease, plain, top, root, middle, leaf, _handle }
    }

    async fn lingering(entry: Entry, linger: fn(&ActorRef<Order>, Duration), length: Duration) -> Self {
        let scene = Self::new(entry, Plain::default()).await;
        linger(&scene.leaf, length);
        sleep(MS).await;
        scene
    }

    /// When and how the first worker has ended. The release follows that.
    fn worker_end(&self) -> (Instant, WorkerOutcome) {
        let mut ends = self.log.all().into_iter().filter_map(|(at, event)| match event.what {
            Happening::WorkerEnded { outcome } if event.lease == self.lease => Some((at, outcome)),
            _ => None,
        });
        ends.next().expect("a worker has ended")
    }

    async fn assert_silent_since(&self, end: Instant, entry: Entry) {
        sleep(SECOND).await;
        let last = *self.plain.writes().last().expect("the leaf has written");
        assert!(last <= end, "I6: with {entry:?}, a write came {:?} late", last - end);
        assert_eq!(self.leaf.get_status(), ActorStatus::Stopped, "{entry:?}");
    }
}

impl Entry {
    async fn start(self, node: &Node, plain: Plain) -> Box<dyn Any> {
        let election = node.election("l");
        let root = plain.clone();
        let work = move |term: Term| {
            let spawned = match self {
                Self::SpawnChild => term.spawn_child(root.clone(), 1, drop),
                _ => term.spawn_actor(root.clone(), 1),
            };
            async move {
                term.quiescing().await;
                spawned.map(drop)
            }
        };
        match self {
            Self::Tree => Box::new(election.lead_tree(move |_| Tree::new(plain.clone(), 1)).await.unwrap()),
            Self::Actor => Box::new(election.lead_actor(move |_| (plain.clone(), 1)).await.unwrap()),
            Self::Shard => Box::new(
                node.shards("l", 1).lead_tree(move |_, _| Tree::new(plain.clone(), 1)).await.unwrap(),
            ),
            Self::SpawnActor | Self::SpawnChild => Box::new(election.lead(work).await.unwrap()),
            Self::Hold => Box::new(tokio::spawn(node.lease("l").hold(work))),
            Self::ScopedHold => Box::new(tokio::spawn(node.lease("l").hold_scoped(work))),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_waits_for_a_descendant_that_ends_in_time() {
    for entry in ENTRIES {
        for linger in LINGERINGS {
            let scene = Scene::lingering(entry, linger, 3 * SECOND).await;
            assert_eq!(scene.node.shutdown(20 * SECOND).await, Stopped::Clean, "{entry:?}");
            let (end, outcome) = scene.worker_end();
            assert_eq!(outcome, WorkerOutcome::Finished, "{entry:?}");
            assert_eq!(scene.plain.writes().len(), 30, "{entry:?}");
            scene.assert_silent_since(end, entry).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_kills_a_descendant_that_takes_too_long_and_says_so() {
    for entry in ENTRIES {
        for linger in LINGERINGS {
            let (lines, _capturing) = Lines::capture();
            let scene = Scene::lingering(entry, linger, LONG).await;
            assert_eq!(scene.node.shutdown(10 * SECOND).await, Stopped::Interrupted, "{entry:?}");
            let (end, outcome) = scene.worker_end();
            assert_eq!(outcome, WorkerOutcome::Killed, "{entry:?}");
            assert_eq!(lines.with("a linked actor was still stopping").len(), 1, "{entry:?}");
            let record = scene.stage.memory.inspect(&scene.lease).await.unwrap();
            assert_eq!(record.predecessor.work(), WorkEnd::Killed, "{entry:?}");
            scene.assert_silent_since(end, entry).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn parents_that_await_their_children_flush_until_their_time_is_over() {
    for (flush, stopped) in [(SECOND, Stopped::Clean), (LONG, Stopped::Interrupted)] {
        let scene = Scene::new(Entry::Tree, Plain { awaits_children: true, ..Plain::default() }).await;
        scene.leaf.cast(Order::SetFlush(flush)).unwrap();
        sleep(MS).await;
        assert_eq!(scene.node.shutdown(10 * SECOND).await, stopped);
        assert!(scene.plain.writes().len() >= 10);
        scene.assert_silent_since(scene.worker_end().0, Entry::Tree).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_lease_kills_all_descendants_and_starts_no_post_stop() {
    for entry in ENTRIES {
        let scene = Scene::lingering(entry, drain_for, LONG).await;
        scene.stage.faults.everything(&Fault::Hang);
        sleep(TTL).await;
        let lost = scene.log.first(|what| matches!(what, Happening::Lost { .. })).unwrap();
        scene.assert_silent_since(lost, entry).await;
        assert_eq!(scene.plain.journal.borrow().post_stops, 0, "{entry:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_failure_of_a_root_kills_its_descendants_at_once() {
    for entry in ENTRIES.into_iter().filter(|entry| *entry != Entry::SpawnChild) {
        for order in [Order::Fail, Order::Panic] {
            let scene = Scene::lingering(entry, stop_for, LONG).await;
            scene.root.cast(order).unwrap();
            scene.assert_silent_since(Instant::now(), entry).await;
            let (_, outcome) = scene.worker_end();
            assert!(
                matches!(&outcome, WorkerOutcome::Failed(why) if why.ends_with("planned")),
                "{entry:?}: {outcome:?}"
            );
        }
    }
}

/// The levels are the node's supervisor, the node, the election, the holder and the renewer.
#[tokio::test(start_paused = true)]
async fn the_kill_of_any_actor_above_a_tree_kills_all_of_it() {
    for entry in [Entry::Tree, Entry::Actor, Entry::SpawnActor, Entry::SpawnChild] {
        for level in 0..5 {
            let scene = Scene::lingering(entry, stop_for, LONG).await;
            let mut target = scene.top.get_cell();
            for _ in 0..level {
                target =
                    target.get_children().into_iter().max_by_key(|child| child.get_children().len()).unwrap();
            }
            target.kill();
            scene.assert_silent_since(Instant::now(), entry).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_descendant_is_still_found_after_the_user_has_killed_an_ancestor() {
    for kills_root in [false, true] {
        let scene = Scene::lingering(Entry::Tree, drain_for, LONG).await;
        sleep(SECOND).await;
        let ancestor = if kills_root { &scene.root } else { &scene.middle };
        ancestor.kill();
        scene.assert_silent_since(Instant::now(), Entry::Tree).await;
        assert_eq!(scene.worker_end().1.end(), if kills_root { WorkEnd::Killed } else { WorkEnd::Failed });
    }
}

#[tokio::test(start_paused = true)]
async fn the_descendants_of_a_child_that_has_ended_go_on_until_the_term_ends() {
    let scene = Scene::lingering(Entry::SpawnChild, drain_for, LONG).await;
    scene.root.cast(Order::Fail).unwrap();
    sleep(3 * TTL).await;
    assert_eq!(scene.leaf.get_status(), ActorStatus::Draining);
    assert_eq!(scene.node.shutdown(TTL).await, Stopped::Interrupted);
    scene.assert_silent_since(scene.worker_end().0, Entry::SpawnChild).await;
}

#[tokio::test(start_paused = true)]
async fn the_descendants_of_a_root_that_stops_by_itself_have_one_ttl() {
    let stage = Stage::new();
    let node = stage.node("a").await;
    let plain = Plain::default();
    let election = entry::elect(&node, &plain, 2).await;
    leads(&election).await;
    let [root, _, leaf] = plain.started().await;
    drain_for(&leaf, LONG);
    root.stop(None);
    let stopped = Instant::now();
    sleep(TTL - MS).await;
    assert_eq!(stage.holder("l").await.as_deref(), Some("a"), "I6");
    assert_eq!(election.leading(), None);
    leaf.wait(Some(SECOND)).await.unwrap();
    super::stage::assert_at(Instant::now(), stopped + TTL);
    sleep(MS).await;
    assert_eq!(rests(&election).await, Some(WorkerOutcome::Killed));
}

#[tokio::test(start_paused = true)]
async fn an_actor_that_the_user_has_taken_out_of_the_tree_is_spared() {
    for relinks in [false, true] {
        let scene = Scene::new(Entry::Tree, Plain::default()).await;
        let (other, _) = Actor::spawn(None, Plain::default(), 0).await.unwrap();
        sleep(2 * SECOND).await;
        if relinks {
            scene.middle.link(other.get_cell());
        } else {
            scene.middle.unlink(scene.root.get_cell());
        }
        assert_eq!(scene.node.shutdown(TTL).await, Stopped::Clean);
        assert_eq!([scene.middle.get_status(), scene.leaf.get_status()], [ActorStatus::Running; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_says_whether_it_has_cut_a_descendant_off() {
    let node = Stage::new().node("a").await;
    for (length, interrupted) in [(SECOND, false), (LONG, true)] {
        let held = node.lease("l").hold(async move |term: Term| {
            let plain = Plain::default();
            term.spawn_actor(plain.clone(), 1).unwrap();
            let [_, child] = plain.started().await;
            drain_for(&child, length);
        });
        assert_eq!(held.await.unwrap().interrupted, interrupted);
    }
}
