//! A replica whose variable gives its renewals their own thread.

use leasehold_service::Replica;
use leasehold_testkit::{
    process::{Process, is_role},
    steps::{PATIENCE, blocking_eventually, ok},
};

const ROLE: &str = "renewal_thread::role_of_blocked_replica";

/// Blocks the only thread of its runtime, until its lease is renewed or lost.
#[tokio::test]
#[ignore = "a process that other tests start"]
async fn role_of_blocked_replica() {
    if !is_role(ROLE) {
        return;
    }
    let replica = Replica::from_env("blocked").await.unwrap();
    let held = replica.node.lease("l").hold_scoped(async |term| {
        let first = term.grant().trusted_until();
        blocking_eventually("a renewal", || term.check().unwrap().until() > first);
        ok(())
    });
    held.await.map(drop).unwrap();
    println!("renewed");
}

#[tokio::test]
#[ignore = "takes long"]
async fn a_blocked_replica_renews_before_its_real_deadline() {
    let mut command = Process::role(ROLE);
    command.env("LEASEHOLD_STORE", "memory:").env("LEASEHOLD_RENEWAL_THREAD", "true");
    command.env("OTEL_SDK_DISABLED", "true");
    Process::spawn(&mut command).unwrap().line("renewed", PATIENCE).await;
}
