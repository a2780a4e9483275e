//! Workers save several checkpoints, which an operator reads, resets and at last deletes.

use crate::{
    MS, SECOND,
    support::{
        tables::count,
        waits::{IN_DOUBT_FOR, TTL, until_ok, with_faults},
    },
};
use leasehold::{LeaseName, Term};
use leasehold_entity::{
    Checkpoint, StoredCheckpoint,
    extension::admin::{Admin, CHECKPOINTS, Stored, lease_and_name},
    prelude::*,
};
use leasehold_test_cluster::Cluster;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const WORKS_FOR: Duration = Duration::from_secs(25);
/// The lease and the name of each, in the order in which they are listed. One lease begins like the other.
const PLACES: [(&str, Option<&str>); 3] = [("feed", None), ("feed", Some("side")), ("feeder", None)];

#[test]
#[ignore = "takes long"]
fn a_checkpoint_has_its_latest_save_or_reset() {
    crate::databases::run(crate::seeds(6), simulate);
}

/// The number of the latest reset, and how many saves have followed it. The former is also the version.
type Value = (u32, u32);

#[derive(Default)]
struct Record {
    /// By place: the highest value that is known to be stored, and the highest one that was tried.
    confirmed: [Value; 3],
    tried: [Value; 3],
    is_ending: bool,
    is_side_deleted: bool,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Record>>);

impl Shared {
    fn confirmed(&self, place: usize) -> Value {
        self.0.lock().unwrap().confirmed[place]
    }

    fn is_ending(&self) -> bool {
        self.0.lock().unwrap().is_ending
    }

    fn note_try(&self, place: usize, value: Value) {
        let tried = &mut self.0.lock().unwrap().tried[place];
        *tried = value.max(*tried);
    }

    fn confirm(&self, place: usize, value: Value) {
        let confirmed = &mut self.0.lock().unwrap().confirmed[place];
        *confirmed = value.max(*confirmed);
    }

    /// `least` was confirmed before the read began.
    fn check(&self, place: usize, least: Value, found: Value) {
        let most = self.0.lock().unwrap().tried[place];
        assert!(
            (least..=most).contains(&found),
            "I18: {:?} has {found:?}, and not {least:?} to {most:?}",
            PLACES[place]
        );
    }
}

async fn feed(term: Term, storage: Storage, shared: Shared) -> Result<(), BoxError> {
    let mut checkpoints = Vec::<(usize, Checkpoint)>::new();
    for (place, (lease, name)) in PLACES.into_iter().enumerate() {
        if lease == term.name().as_str() && !(name.is_some() && shared.0.lock().unwrap().is_side_deleted) {
            let least = shared.confirmed(place);
            let checkpoint = match name {
                Some(name) => storage.named_checkpoint(&term, name).await?,
                None => storage.checkpoint(&term).await?,
            };
            shared.check(place, least, value_of(&checkpoint));
            checkpoints.push((place, checkpoint));
        }
    }
    while !term.is_quiescing() {
        for (place, checkpoint) in &mut checkpoints {
            let (resets, saves) = value_of(checkpoint);
            let value = (resets, saves + 1);
            let least = shared.confirmed(*place);
            shared.note_try(*place, value);
            checkpoint.save(resets, &value).await?;
            assert!(value.0 >= least.0, "I18: {value:?} was saved after the reset to {least:?}");
            shared.confirm(*place, value);
        }
        if shared.is_ending() && checkpoints.len() > 1 {
            checkpoints.remove(1).1.delete().await?;
            shared.0.lock().unwrap().is_side_deleted = true;
        }
        sleep(700 * MS).await;
    }
    Ok(())
}

fn value_of(checkpoint: &Checkpoint) -> Value {
    checkpoint.version().map_or((0, 0), |version| checkpoint.load(version).unwrap().unwrap())
}

fn stored(storage: &Storage, place: usize) -> StoredCheckpoint {
    match PLACES[place] {
        (lease, Some(name)) => storage.stored_checkpoint(lease).named(name),
        (lease, None) => storage.stored_checkpoint(lease),
    }
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 14);
    let shared = Shared::default();
    let of_replicas = shared.clone();
    let main = async move |replica: Replica| {
        let mut elections = Vec::new();
        for lease in ["feed", "feeder"] {
            let (storage, shared) = (replica.storage.clone(), of_replicas.clone());
            let work = move |term| feed(term, storage.clone(), shared.clone());
            elections.push(replica.node.election(lease).ttl(TTL).lead(work).await?);
        }
        Ok(elections)
    };
    cluster.start(2, main).await;
    let admin = Admin::beside(&cluster.storage).await?;
    let operate = async {
        let began = Instant::now();
        while began.elapsed() < WORKS_FOR {
            let place = rng.random_range(0..PLACES.len());
            if rng.random_bool(0.3) {
                reset(cluster, &admin, &shared, place, rng.random()).await;
            }
            read(cluster, &admin, &shared, place).await;
            sleep(rng.random_range(0..1500) * MS).await;
        }
    };
    with_faults(cluster, WORKS_FOR, operate).await;

    // A late claim would bring the rows of a deleted checkpoint back.
    let before = [0, 1, 2].map(|place| shared.confirmed(place));
    sleep(IN_DOUBT_FOR).await;
    let has_advanced =
        async || (0..3).all(|place| shared.confirmed(place) > before[place]).then_some(()).ok_or(before);
    until_ok("I20: a worker saves nothing", has_advanced).await;
    check_lists(cluster, &admin, &PLACES).await?;
    shared.0.lock().unwrap().is_ending = true;
    until_ok("I20", async || shared.0.lock().unwrap().is_side_deleted.then_some(()).ok_or("not deleted"))
        .await;
    check_lists(cluster, &admin, &[PLACES[0], PLACES[2]]).await?;

    tokio::join!(cluster.stop("r1"), cluster.stop("r2"));
    stored(&cluster.storage, 0).delete().await?;
    check_lists(cluster, &admin, &[PLACES[2]]).await?;
    read(cluster, &admin, &shared, 2).await;
    let rows = ["state", "owner", "lease_store"].map(|table| count(&format!("@{table}")));
    assert_eq!(rows, [1; 3], "I18: deleted checkpoints have left rows, or taken those of another");
    Ok(())
}

/// A repetition resets to a later value, since workers may have gone on from an attempt whose answer was lost.
async fn reset(cluster: &Cluster, admin: &Admin, shared: &Shared, place: usize, is_by_program: bool) {
    let (lease, name) = PLACES[place];
    let attempt = async || {
        let value = (shared.0.lock().unwrap().tried[place].0 + 1, 0);
        shared.note_try(place, value);
        if is_by_program {
            let stored = Stored { version: value.0, json: serde_json::to_string(&value)? };
            admin.reset(&LeaseName::new(lease)?, name, &stored).await?;
        } else {
            stored(&cluster.storage, place).reset(value.0, &value).await?;
        }
        shared.confirm(place, value);
        Ok::<_, BoxError>(())
    };
    until_ok("I19", attempt).await;
    sleep(SECOND).await;
}

async fn read(cluster: &Cluster, admin: &Admin, shared: &Shared, place: usize) {
    let (lease, name) = PLACES[place];
    let least = shared.confirmed(place);
    let lease = LeaseName::new(lease).unwrap();
    let found = until_ok("I19", async || admin.checkpoint(&lease, name).await).await;
    let value: Value = found.as_ref().map_or((0, 0), |found| serde_json::from_str(&found.json).unwrap());
    shared.check(place, least, value);
    assert_eq!(found.map_or(0, |found| found.version), value.0, "I18: the version");
    let loaded = until_ok("I18, I19", async || stored(&cluster.storage, place).load(value.0).await).await;
    shared.check(place, value, loaded.unwrap_or_default());
}

async fn check_lists(
    cluster: &Cluster,
    admin: &Admin,
    expected: &[(&str, Option<&str>)],
) -> Result<(), BoxError> {
    for prefix in ["", "feede"] {
        let expected: Vec<_> =
            expected.iter().copied().filter(|(lease, _)| lease.starts_with(prefix)).collect();
        let claimed = cluster.storage.checkpoints(prefix).await?;
        let claimed: Vec<_> = claimed.iter().map(|stored| (stored.lease(), stored.name())).collect();
        assert_eq!(claimed, expected, "I18: the checkpoints that were claimed");
        let saved = admin.keys(CHECKPOINTS, prefix, "", 9).await?;
        let saved: Vec<_> = saved.iter().map(|key| lease_and_name(key)).collect();
        assert_eq!(saved, expected, "I18: the checkpoints that have a value");
    }
    Ok(())
}
