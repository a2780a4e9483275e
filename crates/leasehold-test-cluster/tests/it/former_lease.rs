//! A deploy from one lease to shards that replace it, and its rollback, never run both forms at once, and come to an end.

use crate::{MS, SECOND};
use leasehold::{BoxError, Term};
use leasehold_test_cluster::{Cluster, Replica};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{
    any::Any,
    collections::BTreeSet,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::sleep;

const REPLICAS: [&str; 3] = ["r1", "r2", "r3"];
const SHARDS: u32 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    Single,
    Replacing,
    /// Shards without the setting, which find out by themselves that their name was a lease.
    Sharded,
}

#[derive(Default)]
struct Record {
    /// The forms of all terms, in the order of their first steps.
    begun: Vec<Form>,
    /// The leases under which a step was taken.
    working: BTreeSet<String>,
    overlap: Option<String>,
}

#[derive(Clone)]
struct Program {
    form: Form,
    ttl: Duration,
    grace: Duration,
    /// How many steps a worker takes after it was asked to stop.
    late_steps: u32,
    record: Arc<Mutex<Record>>,
}

impl Program {
    fn choose(form: Form, record: &Arc<Mutex<Record>>, rng: &mut StdRng) -> Self {
        Self {
            form,
            ttl: rng.random_range(5..20) * SECOND,
            grace: rng.random_range(0..2) * SECOND,
            late_steps: *[0, 10, u32::MAX].choose(rng).unwrap(),
            record: record.clone(),
        }
    }

    async fn main(self, replica: Replica) -> Result<Box<dyn Any>, BoxError> {
        if self.form == Form::Single {
            let election = replica.node.election("feeds").ttl(self.ttl).grace(self.grace);
            return Ok(Box::new(election.lead(move |term| self.clone().work(term)).await?));
        }
        let group = replica.node.shards("feeds", SHARDS).ttl(self.ttl).grace(self.grace);
        let group = group.settle(2 * SECOND).replacing_lease(self.form == Form::Replacing);
        Ok(Box::new(group.lead(move |_, term| self.clone().work(term)).await?))
    }

    async fn work(mut self, term: Term) {
        let mut number = None;
        while term.check().is_ok() {
            self.step(&term, &mut number);
            if term.is_quiescing() {
                let Some(left) = self.late_steps.checked_sub(1) else { return };
                self.late_steps = left;
            }
            sleep(200 * MS).await;
        }
    }

    fn step(&self, term: &Term, number: &mut Option<usize>) {
        let mut record = self.record.lock().unwrap();
        record.working.insert(term.name().as_str().to_owned());
        let number = *number.get_or_insert_with(|| {
            record.begun.push(self.form);
            record.begun.len() - 1
        });
        let since = &record.begun[number..];
        if since.contains(&Form::Single) && since.iter().any(|form| *form != Form::Single) {
            record.overlap.get_or_insert_with(|| format!("{term:?} works after the other form has begun"));
        }
    }
}

/// The faults are scripted, because a store that loses its data lets any two holders overlap.
async fn strike(cluster: &Cluster, rng: &mut StdRng) {
    let replica = REPLICAS.choose(rng).unwrap();
    let length = rng.random_range(0..25_000) * MS;
    match rng.random_range(0..4) {
        0 => cluster.crash(replica).await,
        1 => cluster.pause(replica, length).await,
        2 => {
            let other = REPLICAS.iter().find(|other| *other != replica).unwrap();
            tokio::join!(cluster.pause(replica, length), cluster.stop(other));
        }
        _ => cluster.slow_down(),
    }
    sleep(length).await;
    cluster.heal().await;
}

async fn until_only(form: Form, record: &Mutex<Record>) -> Result<(), BoxError> {
    let expected = match form {
        Form::Single => BTreeSet::from(["feeds".to_owned()]),
        _ => (0..SHARDS).map(|shard| format!("feeds/shard/{shard}")).collect(),
    };
    for _ in 0..90 {
        record.lock().unwrap().working.clear();
        sleep(SECOND).await;
        let record = record.lock().unwrap();
        record.overlap.clone().map_or(Ok(()), Err)?;
        if record.working == expected {
            return Ok(());
        }
    }
    Err(format!("the deploy of {form:?} ends with {:?}", record.lock().unwrap().working).into())
}

#[test]
#[ignore = "takes long"]
fn a_deploy_and_its_rollback_never_run_both_forms() {
    leasehold_test_cluster::run(crate::seeds(6), async |cluster| {
        let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 5);
        let record = Arc::default();
        let first = Program::choose(Form::Single, &record, rng);
        cluster.start(REPLICAS.len(), async move |replica| first.clone().main(replica).await).await;
        until_only(Form::Single, &record).await?;
        for goal in [Form::Replacing, Form::Single] {
            for replica in REPLICAS {
                let lacks_setting = goal == Form::Replacing && rng.random_ratio(1, 2);
                let program = Program::choose(if lacks_setting { Form::Sharded } else { goal }, &record, rng);
                cluster.note(format!("{replica} becomes {:?} with a ttl of {:?}", program.form, program.ttl));
                cluster.roll_out([replica], async move |replica| program.clone().main(replica).await).await;
                sleep(rng.random_range(0..5000) * MS).await;
                strike(cluster, rng).await;
            }
            until_only(goal, &record).await?;
        }
        Ok(())
    });
}
