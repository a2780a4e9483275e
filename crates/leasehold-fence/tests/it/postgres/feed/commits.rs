//! Each record takes effect once and in order, whatever becomes of a commit.

use super::stage::{STALLED, Stage};
use crate::postgres::support::{Adapter, server};
use leasehold_core::internal::sync::lock;
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    postgres::{PgBouncer, PoolMode, framing},
    run_cases,
    steps::eventually,
};
use std::{net::SocketAddr, sync::Arc};

on_each_client!(every_case_holds, every_case_holds_behind_pgbouncer);

async fn every_case_holds(adapter: Adapter) {
    let server = server().await;
    let stage = async || Stage::new(&server, adapter).await;
    run_cases!(
        each_term_continues_where_the_last_has_ended(stage().await, server.addr()),
        committed_runs_once_after_a_cut_commit(stage().await, server.addr()),
        partitions_do_not_conflict_at_serializable(stage().await),
        two_consumers_of_one_row_apply_nothing_twice(stage().await),
    );
}

async fn every_case_holds_behind_pgbouncer(adapter: Adapter) {
    let server = server().await;
    let pooler = PgBouncer::new(PoolMode::Transaction).config("default_pool_size", "3");
    let pooler = pooler.in_front_of(&server).await.unwrap();
    let stage = async || Stage::new(&server, adapter).await;
    run_cases!(
        each_term_continues_where_the_last_has_ended(stage().await, pooler.addr()),
        committed_runs_once_after_a_cut_commit(stage().await, pooler.addr()),
    );
}

async fn each_term_continues_where_the_last_has_ended(stage: Stage<'_>, addr: SocketAddr) {
    let worker = stage.worker_at(addr);
    let first_terms = stage.start(&worker, 8).await;
    stage.streams.add(0..8, 130).await;
    stage.assert_copied().await;
    assert_eq!(worker.prepared().iter().sum::<usize>(), 8 * 130, "no batch has failed");
    drop(first_terms);

    stage.streams.add(0..8, 20).await;
    let _second_terms = stage.start(&stage.worker_at(addr), 8).await;
    stage.assert_copied().await;
    let counts = "SELECT DISTINCT split_part(position, '#', 2), error FROM leasehold.progress";
    assert_eq!(stage.server.sql(counts), "150|");
}

async fn committed_runs_once_after_a_cut_commit(stage: Stage<'_>, addr: SocketAddr) {
    /// One client sends the release of its savepoint by itself. These bytes end inside the `COMMIT` of both.
    const BYTES_BEFORE_CUT: usize = leasehold_postgres_locks::work::RELEASE.len() + 9;
    type Cut = fn(&Proxy);
    let cuts: [(&str, Cut); 3] = [
        ("the answer is lost", |proxy| proxy.lose_reply_to(1, "COMMIT\0")),
        ("the request is lost", |proxy| proxy.truncate(Direction::Up, BYTES_BEFORE_CUT)),
        ("the link breaks behind the request", |proxy| proxy.cut_after(1, "COMMIT\0")),
    ];
    let proxy = Arc::new(Proxy::framed(addr, framing()).await.unwrap());
    let worker = stage.worker_at(proxy.addr());
    let _running = stage.start(&worker, 1).await;

    let mut numbers = Vec::new();
    for count in [1, 3] {
        for (name, cut) in cuts {
            let broken = proxy.broken();
            let link = proxy.clone();
            *lock(&worker.ledger.shared.before_commit) = Some(Box::new(move || cut(&link)));
            stage.streams.add(0..1, count).await;
            eventually(name, async || proxy.broken() > broken).await;
            proxy.heal();

            // The next record shows that nothing more follows from the cut.
            stage.streams.add(0..1, 1).await;
            numbers.extend((numbers.len() + 1..).take(count + 1).map(|number| number.to_string()));
            eventually(name, async || worker.committed().last() == numbers.last()).await;
            assert_eq!(worker.committed(), numbers, "{name}");
        }
    }
    stage.assert_copied().await;
    assert_eq!(lock(&worker.ledger.shared.resumed_at).len(), 1, "its own commits need no `resume`");
}

async fn partitions_do_not_conflict_at_serializable(stage: Stage<'_>) {
    stage.server.sql("ALTER ROLE app SET default_transaction_isolation = serializable");
    stage.server.sql("ALTER TABLE entry ADD isolation text DEFAULT current_setting('transaction_isolation')");
    let worker = stage.worker();
    let _running = stage.start(&worker, 4).await;
    // A plain `UPDATE` would now scan the whole table of offsets, which makes the shards conflict.
    stage.server.sql("ANALYZE leasehold.progress");
    stage.streams.add(0..4, 300).await;
    stage.assert_copied().await;
    stage.server.until(STALLED, "0").await;
    assert_eq!(stage.server.sql("SELECT DISTINCT isolation FROM entry"), "serializable");
    assert_eq!(worker.prepared().iter().sum::<usize>(), 4 * 300, "no batch was repeated");
}

/// As if two groups had the same name for their consumers. No fence separates these.
async fn two_consumers_of_one_row_apply_nothing_twice(stage: Stage<'_>) {
    let worker = stage.worker();
    let _running = stage.start(&worker, 1).await;
    let other = stage.node.lease("other").ttl(leasehold_testkit::steps::TTL).acquire().await.unwrap();
    let rival = tokio::spawn(worker.clone().consume(0, other.term().clone()));

    let gate = worker.ledger.shared.gate.write().await;
    stage.streams.add(0..1, 5).await;
    eventually("both have the same batch", async || worker.prepared() == [5, 5]).await;
    drop(gate);
    eventually("the loser resumes", async || lock(&worker.ledger.shared.resumed_at).len() == 3).await;
    stage.streams.add(0..1, 5).await;
    stage.assert_copied().await;
    rival.abort();
}
