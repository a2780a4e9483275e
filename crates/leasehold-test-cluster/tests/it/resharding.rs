//! Rolling deploys change the number of shards out and back, while a caller keeps the name and the count of the first group.

use crate::{
    MS, SECOND,
    support::{
        unfit,
        waits::{PATIENCE, TTL, until_count, until_ok, with_faults, within},
    },
};
use futures_util::future::join_all;
use leasehold_entity::prelude::*;
use leasehold_test_cluster::Cluster;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use tokio::time::{sleep, timeout};

const GROUPS: [&str; 3] = ["first", "second", "third"];
const FIRST_SHARDS: u32 = 2;
const KEYS: [&str; 3] = ["ada", "bob", "cy"];

#[test]
#[ignore = "takes long"]
fn the_count_changes_out_and_back_under_faults() {
    crate::databases::run(crate::seeds(4), async |cluster| simulate(cluster, Weather::Faults).await);
}

#[test]
#[ignore = "takes long"]
fn without_faults_no_call_fails() {
    crate::databases::run(crate::seeds(2), async |cluster| simulate(cluster, Weather::Calm).await);
}

#[test]
#[ignore = "takes long"]
fn a_rollout_goes_on_after_a_canary_that_cannot_serve() {
    crate::databases::run(crate::seeds(2), async |cluster| simulate(cluster, Weather::UnfitCanary).await);
}

#[derive(Clone, Copy, PartialEq)]
enum Weather {
    Calm,
    Faults,
    /// The only fault is that the first new replica cannot serve.
    UnfitCanary,
}

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Answers with the position of the item.
    Add(u32, Reply<usize>),
    Echo(u32),
    Read(Reply<List>),
}
protocol!(Msg, name = "list", event = u32);

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct List {
    items: Vec<u32>,
    /// Each item comes back from a mirror.
    echoes: Vec<u32>,
}

impl Entity for List {
    const KIND: &str = "list";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Add(item, reply) => {
                reply.send(self.items.len());
                self.items.push(item);
                turn.publish(&item);
                let key = turn.key().to_owned();
                turn.send::<Mirror>(key, Msg::Echo(item));
            }
            Msg::Echo(item) => self.echoes.push(item),
            Msg::Read(reply) => reply.send(self.clone()),
        }
        Ok(())
    }
}

/// A kind that keeps its group, and sends to the one that moves.
#[derive(Default, Serialize, Deserialize)]
struct Mirror {}

impl Entity for Mirror {
    const KIND: &str = "mirror";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let key = turn.key().to_owned();
        turn.send::<List>(key, message);
        Ok(())
    }
}

/// The program of one release, whose group replaces those of all earlier releases.
async fn serve(replica: Replica, release: usize, counts: [u32; 3]) -> Result<(), BoxError> {
    let mirrors = replica.node.shards("mirrors", 1).ttl(TTL);
    replica.serve_entities(mirrors, replica.storage.host::<Mirror>(())).await?;
    let mut host = replica.storage.host::<List>(());
    for former in &GROUPS[..release] {
        host = host.replacing(*former);
    }
    replica.serve_entities(replica.node.shards(GROUPS[release], counts[release]).ttl(TTL), host).await?;
    Ok(())
}

async fn deploy_all(cluster: &Cluster, counts: [u32; 3], rng: &mut StdRng) {
    let steps: [(&[&str], usize, &str); 6] = [
        // A canary, and the restart of an old replica beside it.
        (&["r2"], 1, "second"),
        (&["r1"], 0, "second"),
        // The canary is gone before anybody has moved the kind back.
        (&["r2"], 0, "first"),
        // Two whole changes, and a whole rollback.
        (&["r1", "r2"], 1, "second"),
        (&["r1", "r2"], 2, "third"),
        (&["r1", "r2"], 1, "second"),
    ];
    for (replicas, release, group) in steps {
        cluster.note(format_args!("{replicas:?} get the group {}", GROUPS[release]));
        cluster.roll_out(replicas, async move |replica| serve(replica, release, counts).await).await;
        // If a fault ends a canary, the old replica takes the kind back. So only a fleet of one release has a certain group.
        if group == GROUPS[release] && (release == 0 || replicas.len() == 2) {
            until_count(PATIENCE, "I20", &format!("@assignment WHERE group_name = '{group}'"), 1).await;
        }
        sleep(rng.random_range(500..4000) * MS).await;
    }
}

/// The old replica must serve all keys while the canary is unfit. Then the rollout is repeated.
async fn deploy_unfit_canary(cluster: &Cluster, lists: &Entities<Msg>, counts: [u32; 3], rng: &mut StdRng) {
    let program = async move |replica| serve(replica, 1, counts).await;
    cluster.roll_out(["r2"], program).await;
    sleep(rng.random_range(0..3000) * MS).await;
    unfit::disable(cluster, "r2", cluster.seed());
    until_count(75 * SECOND, "I19", "@assignment WHERE group_name = 'first'", 1).await;
    for key in KEYS {
        within(75 * SECOND, "I19", async || call!(lists.key(key), Msg::Read)).await;
    }
    cluster.roll_out(["r2", "r1"], program).await;
    until_count(PATIENCE, "I20", "@assignment WHERE group_name = 'second'", 1).await;
}

/// Adds one item after the other, every second one with an id. Returns the result of each.
async fn write(
    list: EntityRef<Msg>,
    weather: Weather,
    is_done: &Cell<bool>,
) -> Vec<Result<usize, CallError>> {
    let mut results = Vec::new();
    while !is_done.get() {
        let item = results.len() as u32;
        let result = if item.is_multiple_of(2) {
            call!(list, Msg::Add, item)
        } else {
            let once = list.once(item.to_string());
            let first = call!(once, Msg::Add, item);
            assert!(first.is_ok() || weather != Weather::Calm, "a call with an id has failed: {first:?}");
            sleep(300 * MS).await;
            let position = until_ok("I20", async || call!(once, Msg::Add, item)).await;
            assert!(first.is_err() || first == Ok(position), "I15: {first:?}, and then {position}");
            Ok(position)
        };
        assert!(result.is_ok() || weather != Weather::Calm, "a call has failed: {result:?}");
        results.push(result);
        sleep(300 * MS).await;
    }
    results
}

/// Keeps a copy of the items. It never returns.
async fn watch(list: EntityRef<Msg>, weather: Weather, copy: &RefCell<Vec<u32>>) {
    let mut watch = until_ok("I20", async || list.watch(Msg::Read).await).await;
    loop {
        match watch.recv().await {
            Ok(Update::Reply(fresh)) => {
                assert!(fresh.items.starts_with(&copy.borrow()), "I26: {copy:?}, and then {fresh:?}");
                copy.replace(fresh.items);
            }
            Ok(Update::Event(item)) => copy.borrow_mut().push(item),
            Err(error) => {
                assert!(weather != Weather::Calm, "a watch has failed: {error}");
                sleep(SECOND).await;
            }
        }
    }
}

async fn simulate(cluster: &Cluster, weather: Weather) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 29);
    let counts = [FIRST_SHARDS, *[1, 4].choose(rng).unwrap(), *[1, 2, 4].choose(rng).unwrap()];
    cluster.start(2, async move |replica| serve(replica, 0, counts).await).await;
    let lists = cluster.network.entities::<Msg>(GROUPS[0], FIRST_SHARDS)?;
    let mut subscription = lists.key(KEYS[0]).subscribe().await?;

    let is_done = Cell::new(false);
    let copy = RefCell::default();
    let work = async {
        let deploy = async {
            if weather == Weather::UnfitCanary {
                deploy_unfit_canary(cluster, &lists, counts, rng).await;
            } else {
                deploy_all(cluster, counts, rng).await;
            }
            is_done.set(true);
        };
        let writers = join_all(KEYS.map(|key| write(lists.key(key), weather, &is_done)));
        tokio::join!(deploy, writers).1
    };
    let work_and_check = async {
        let results = match weather {
            Weather::Calm | Weather::UnfitCanary => work.await,
            Weather::Faults => with_faults(cluster, 40 * SECOND, work).await,
        };
        until_count(PATIENCE, "I20", "@message", 0).await;
        // This caller has seen none of the changes.
        let late_lists = cluster.network.entities::<Msg>(GROUPS[0], FIRST_SHARDS).unwrap();
        for (key, results) in KEYS.into_iter().zip(results) {
            let list = until_ok("I20", async || call!(late_lists.key(key), Msg::Read)).await;
            check(&list, &results);
            if key == KEYS[0] {
                let is_equal = async || if *copy.borrow() == list.items { Ok(()) } else { Err(copy.clone()) };
                until_ok("I26", is_equal).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = watch(lists.key(KEYS[0]), weather, &copy) => {}
        () = work_and_check => {}
    }

    // Nobody has read the subscription so far. It must find the entity by itself.
    while timeout(5 * SECOND, subscription.recv()).await.is_ok() {}
    call!(lists.key(KEYS[0]), Msg::Add, u32::MAX)?;
    let event = timeout(5 * SECOND, subscription.recv()).await?;
    assert_eq!(event.map(|event| event.value), Ok(u32::MAX), "the subscription has not followed");
    Ok(())
}

fn check(list: &List, results: &[Result<usize, CallError>]) {
    for (item, result) in (0..).zip(results) {
        let positions: Vec<_> = (0..list.items.len()).filter(|at| list.items[*at] == item).collect();
        let is_right = match result {
            Ok(position) => positions == [*position],
            Err(error) => positions.len() <= error.is_unknown().into(),
        };
        assert!(is_right, "I14, I15: the item {item} has ended with {result:?} in {list:?}");
    }
    assert!(results.iter().flatten().is_sorted(), "I16: {results:?}");
    assert_eq!(list.echoes, list.items, "I22, I23");
}
