//! The migrations that each replica applies before it serves.

use super::{EXTENDED_SEEDS, SECOND, SEEDS, beside_faults, until};
use leasehold::{BoxError, Node};
use leasehold_test_cluster::{Cluster, Replica, TestResource, run};
use tokio::time::sleep;

recipe!("migrations");

const MIGRATIONS: usize = 45;

#[test]
#[ignore = "takes long"]
fn a_replica_serves_only_when_each_migration_is_applied() {
    run(SEEDS, simulate);
}

#[test]
#[ignore = "takes long"]
fn extended_a_replica_serves_only_when_each_migration_is_applied() {
    run(EXTENDED_SEEDS, simulate);
}

#[derive(Default)]
struct Schema {
    /// How many migrations the programs know.
    known: usize,
    applied: Vec<usize>,
}

#[derive(Clone)]
struct Db(TestResource<Schema>);

impl Db {
    async fn pending(&self) -> Result<Vec<usize>, BoxError> {
        let read =
            self.0.read(|schema| (0..schema.known).filter(|it| !schema.applied.contains(it)).collect());
        Ok(read.await?)
    }

    /// The number of a migration is a unique key, as the page asks.
    async fn apply(&self, migration: usize) -> Result<(), BoxError> {
        let write = self.0.write(move |schema| {
            if schema.applied.contains(&migration) {
                return Err("a duplicate key".into());
            }
            schema.applied.push(migration);
            Ok(())
        });
        write.await?
    }
}

/// Stands for one start of a replica after another.
async fn keep_migrating(node: Node, db: Db) {
    loop {
        let known = db.0.with(|schema| schema.known);
        if Box::pin(migrate(&node, &db)).await.is_ok() {
            assert!(db.0.with(|schema| schema.applied.len()) >= known, "it would serve on an old schema");
        }
        sleep(2 * SECOND).await;
    }
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let db = Db(cluster.resource(Schema::default()));
    let of_replicas = db.clone();
    let main = async move |replica: Replica| {
        Ok(tokio::spawn(keep_migrating(replica.node.clone(), of_replicas.clone())))
    };
    cluster.start(3, main).await;
    let release = async {
        for _ in 0..MIGRATIONS / 3 {
            db.0.with(|schema| schema.known += 3);
            sleep(4 * SECOND).await;
        }
    };
    beside_faults(cluster, release).await;
    until("all are applied", async || db.0.with(|schema| schema.applied.len()) >= MIGRATIONS).await;
    assert_eq!(db.0.with(|schema| schema.applied.clone()), Vec::from_iter(0..MIGRATIONS));
    Ok(())
}
