//! Makes a replica unable to serve, while it keeps running and reaches the store.

use leasehold_test_cluster::{Cluster, extension};

/// Any four consecutive values of `choice` give all ways. The fault lasts until the replica restarts or the cluster heals.
pub(crate) fn disable(cluster: &Cluster, replica: &str, choice: u64) {
    let hangs = matches!(choice % 4, 1 | 2);
    if choice.is_multiple_of(2) {
        extension::cut_off_database(cluster, replica, hangs);
    } else {
        extension::put_behind_firewall(cluster, replica, hangs);
    }
}
