//! One bad shard, one sick member or a quiet source spares the rest of a group. Each run prints its figures.

mod balance;
mod fatal_shards;
mod standbys;
mod tenants;
mod warm_ups;

use leasehold_test_cluster::Cluster;
use std::time::Duration;

const MINUTE: Duration = Duration::from_mins(1);

fn choose<T: Copy>(cluster: &Cluster, choices: &[T]) -> T {
    choices[cluster.seed() as usize % choices.len()]
}
