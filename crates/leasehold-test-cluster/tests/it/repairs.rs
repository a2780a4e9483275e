//! An operator repairs work beside its owners, while the disk is sometimes full, and a long history is erased.

use crate::{
    MS, SECOND,
    databases::{self, dialect},
};
use leasehold_entity::{
    extension::admin::{Action, Admin, Message, Selection},
    prelude::*,
};
use leasehold_service::{CallError, Reason};
use leasehold_test_cluster::{
    Cluster,
    extension::{reach, sql},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const KEYS: [&str; 2] = ["ada", "bob"];
/// More than the commit of an erasure and one sweep delete.
const LONG_HISTORY: u32 = 11_000;
const FULL_DISK: &str = "a full disk";
const IN_TURN: &str = "a row that is set aside while it runs";
const HIDDEN: &str = "entries behind a tombstone";

#[test]
#[ignore = "takes long"]
fn repairs_a_full_disk_and_an_erasure_lose_and_repeat_nothing() {
    let findings = databases::run(crate::seeds(12), simulate);
    let unreached =
        [FULL_DISK, IN_TURN, HIDDEN].into_iter().find(|what| !findings.reached.contains_key(*what));
    assert!(unreached.is_none() || findings.digests.len() == 1, "no seed has reached {unreached:?}");
}

struct Shared {
    takes: Duration,
    /// The items whose handler or task has begun.
    begun: Mutex<BTreeSet<u32>>,
}

impl Shared {
    /// The first attempt fails for every fourth item.
    async fn work(&self, item: u32) -> Result<(), BoxError> {
        let is_first = self.begun.lock().unwrap().insert(item);
        sleep(self.takes).await;
        if is_first && item.is_multiple_of(4) { Err("planned".into()) } else { Ok(()) }
    }
}

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Makes the item a message, a timer or a task of the same key.
    Order(u32),
    Item(u32),
    Erase,
    Read(Reply<Desk>),
}
protocol!(Msg, name = "desk");

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Desk {
    ordered: BTreeSet<u32>,
    handled: Vec<u32>,
}

impl Entity for Desk {
    const KIND: &str = "desk";
    type Protocol = Msg;
    type Shared = Arc<Shared>;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Order(item) => {
                let key = turn.key().to_owned();
                match item % 3 {
                    0 => turn.send::<Self>(key, Msg::Item(item)),
                    1 => turn.timer(item.to_string(), SECOND, Msg::Item(item)),
                    _ => turn.start(item.to_string(), Job(item)),
                }
                self.ordered.insert(item);
                // So that the file must grow.
                turn.record(&(None::<u32>, "x".repeat(5000)));
            }
            Msg::Item(item) => {
                turn.shared().work(item).await?;
                self.handled.push(item);
                turn.record(&(item, String::new()));
            }
            Msg::Erase => turn.erase(),
            Msg::Read(reply) => reply.send(self.clone()),
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Job(u32);

impl Task for Job {
    const KIND: &str = "job";
    type Entity = Desk;

    async fn run(self, run: &Run<Desk>) -> Result<Msg, BoxError> {
        run.shared().work(self.0).await.map(|()| Msg::Item(self.0))
    }
}

/// What the operator knows from the answers of the database.
#[derive(Default)]
struct Notes {
    /// The ids of rows that must be dead letters.
    aside: BTreeSet<i64>,
    dropped: BTreeSet<u32>,
    /// With those whose answer was lost.
    maybe_dropped: BTreeSet<u32>,
}

fn item_of(row: &Message) -> u32 {
    row.body.trim_matches(|letter: char| !letter.is_ascii_digit()).parse().unwrap()
}

fn count(rows: &str) -> i64 {
    sql(&[&format!("SELECT count(*) FROM {rows}")]).unwrap().unwrap()
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 5);
    let shared = Arc::new(Shared { takes: rng.random_range(300..=1200) * MS, begun: Mutex::default() });
    let (cached, of_replicas) = ([0, 1000][rng.random_range(0..2)], shared.clone());
    let main = async move |replica: Replica| {
        let host = replica.storage.host::<Desk>(of_replicas.clone()).task::<Job>().max_cached(cached);
        let host = host.keep_history(Duration::from_hours(24));
        Ok(host.serve(&replica.network, replica.node.shards("desks", 2).ttl(6 * SECOND)).await?)
    };
    cluster.start(rng.random_range(2..=3), main).await;
    let (desks, admin) =
        (cluster.network.entities::<Msg>("desks", 2)?, Admin::beside(&cluster.storage).await?);
    let times = dialect("1, 1 << 50", "now(), now() + interval '1000 years'");
    sql(&[&format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {LONG_HISTORY})
        INSERT INTO @history (sequence, committed_at, expires_at, bytes, kind, key, trigger) SELECT i, {times}, 0, 'desk', 'long', 'call' FROM n"
    )])?;

    let [mut of_operator, mut of_disk] = [(); 2].map(|()| StdRng::seed_from_u64(rng.random()));
    let (mut notes, mut calls) = (Notes::default(), Vec::new());
    let orders = async {
        for item in 1..=60 {
            let key = *KEYS.choose(rng).unwrap();
            calls.push((key, item, desks.key(key).timeout(3 * SECOND).tell(Msg::Order(item)).await));
            sleep(rng.random_range(0..1500) * MS).await;
        }
    };
    let work = async {
        tokio::select! {
            ((), (), erased) = async { tokio::join!(orders, fill_disk(&mut of_disk), erase(cluster, &desks)) } => erased,
            () = operate(&admin, &shared, &mut notes, &mut of_operator) => Ok(()),
        }
    };
    cluster.with_faults(work).await?;
    check_aside(&notes);
    // The operator may have dropped what could never be handled.
    for (key, item) in KEYS.into_iter().cycle().zip(100..106) {
        desks
            .key(key)
            .timeout(75 * SECOND)
            .tell(Msg::Order(item))
            .await
            .map_err(|why| format!("I20: {why}"))?;
    }
    finish(&admin).await?;

    for key in KEYS {
        let desk = call!(desks.key(key).timeout(75 * SECOND), Msg::Read)?;
        calls
            .iter()
            .filter(|call| call.0 == key)
            .for_each(|(_, item, result)| check_call(&desk, *item, result));
        for item in &desk.ordered {
            let times = desk.handled.iter().filter(|handled| *handled == item).count();
            let allowed =
                usize::from(!notes.maybe_dropped.contains(item))..=usize::from(!notes.dropped.contains(item));
            assert!(
                allowed.contains(&times),
                "I22: the item {item} was handled {times} times, and not {allowed:?}"
            );
        }
        let entries = cluster.storage.history::<Desk>(key).after::<(Option<u32>, String)>(0, 1000).await?;
        let recorded: Vec<_> = entries.iter().filter_map(|entry| entry.values[0].0).collect();
        assert_eq!(
            (recorded, entries.len()),
            (desk.handled.clone(), desk.ordered.len() + desk.handled.len()),
            "I28"
        );
    }
    Ok(())
}

fn check_call(desk: &Desk, item: u32, result: &Result<(), CallError>) {
    let is_right = match result {
        Ok(()) => desk.ordered.contains(&item),
        Err(error) => error.is_unknown() || !desk.ordered.contains(&item),
    };
    assert!(is_right, "I15: the order of {item} has ended with {result:?}, and the state is {desk:?}");
    let is_blamed = matches!(result, Err(CallError::Failed(Reason::Turn(why))) if why.contains("set aside"));
    assert!(!is_blamed, "the order of {item} has failed for the repair of another row");
    if matches!(result, Err(CallError::NotDelivered(Reason::Database(why))) if why.contains("full")) {
        reach(FULL_DISK);
    }
}

/// SQLite raises the error itself. This comes early, since erased entries leave free pages.
async fn fill_disk(rng: &mut StdRng) {
    sleep(rng.random_range(0..10_000) * MS).await;
    let full = "CREATE TRIGGER full_disk BEFORE INSERT ON @history FOR EACH ROW EXECUTE FUNCTION simulation.full_disk()";
    sql(&[dialect("PRAGMA max_page_count = 1", full)]).unwrap();
    sleep(10 * SECOND).await;
    sql(&[dialect("PRAGMA max_page_count = 1000000", "DROP TRIGGER full_disk ON @history")]).unwrap();
}

/// A reader must find the history whole or not at all, and nothing once the erasure is confirmed.
async fn erase(cluster: &Cluster, desks: &Entities<Msg>) -> Result<(), BoxError> {
    sleep(20 * SECOND).await;
    let history = cluster.storage.history::<Desk>("long");
    for _ in 0..20 {
        let is_erased = desks.key("long").timeout(3 * SECOND).tell(Msg::Erase).await.is_ok();
        for _ in 0..4 {
            if let Ok(page) = history.after::<()>(0, 1).await {
                match page.first().map(|entry| entry.sequence) {
                    Some(first) if is_erased || first > 1 => {
                        return Err(format!("I28: the entry {first} is left").into());
                    }
                    None if count("@history WHERE kind = 'desk' AND key = 'long'") > 1 => reach(HIDDEN),
                    _ => {}
                }
            }
            sleep(500 * MS).await;
        }
        if is_erased {
            break;
        }
    }
    Ok(())
}

/// It never ends.
async fn operate(admin: &Admin, shared: &Shared, notes: &mut Notes, rng: &mut StdRng) {
    loop {
        sleep(rng.random_range(0..1500) * MS).await;
        check_aside(notes);
        let Ok(entity) = admin.entity("desk", KEYS.choose(rng).unwrap(), 9).await else { continue };
        let rows: Vec<_> = entity.rows.iter().flatten().collect();
        let Some(row) = rows.choose(rng) else { continue };
        let others =
            if row.due_at_ms.is_some() { [Action::SetAside, Action::Retry] } else { [Action::Revive; 2] };
        let action = *[others[0], others[0], others[0], others[1], Action::Drop].choose(rng).unwrap();
        notes.aside.remove(&row.id);
        notes.maybe_dropped.extend((action == Action::Drop).then(|| item_of(row)));
        let which = Selection { kind: "desk", key: None, id: Some(row.id) };
        let Ok(changed) = admin.act(&which, action, 1).await else { continue };
        match (action, changed.first()) {
            (Action::SetAside, Some(row)) => {
                notes.aside.insert(row.id);
                if row.failures == 0
                    && row.trigger != "result"
                    && shared.begun.lock().unwrap().contains(&item_of(row))
                {
                    reach(IN_TURN);
                }
            }
            (Action::Drop, Some(row)) => _ = notes.dropped.insert(item_of(row)),
            (Action::Drop, None) => _ = notes.maybe_dropped.remove(&item_of(row)),
            _ => {}
        }
    }
}

fn check_aside(notes: &Notes) {
    for id in &notes.aside {
        let dead = count(&format!("@message WHERE id = {id} AND due_at IS NULL"));
        assert_eq!(dead, 1, "the row {id} was set aside, and is no dead letter any more");
    }
}

/// Revives and retries all, until no work and no tombstone is left.
async fn finish(admin: &Admin) -> Result<(), BoxError> {
    let (all, deadline) = (Selection { kind: "desk", key: None, id: None }, Instant::now() + 120 * SECOND);
    let tombstones = dialect("@history WHERE expires_at = 0", "@history WHERE expires_at = 'epoch'");
    while count("@message") + count(tombstones) > 0 {
        assert!(Instant::now() < deadline, "I20: {:?}", admin.backlog("desk").await?);
        for action in [Action::Revive, Action::Retry] {
            admin.act(&all, action, 100).await?;
        }
        sleep(5 * SECOND).await;
    }
    let left = count("@history WHERE kind = 'desk' AND key = 'long'");
    assert!([0, LONG_HISTORY.into()].contains(&left), "I28: the erasure has left {left} entries");
    Ok(())
}
