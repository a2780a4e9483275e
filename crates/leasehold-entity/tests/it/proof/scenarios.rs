//! The faults. Each scenario ends only if its fault has happened; whether that has done harm is for the checker to say.

use super::{
    callers::{Caller, KEY, Request},
    fleet::Fleet,
    history::CallId,
    replica::{Group, Point, Replica},
};
use leasehold_service::CallError;
use leasehold_testkit::{
    faults::Direction,
    postgres::Postgres,
    process::Signal,
    steps::{PATIENCE, eventually, within},
};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Of all requests to the database, only a batch that writes a state has this.
pub(super) const BATCH: &str = "{\"ids\":";
pub(super) const FIRST_ATTEMPT: &str = "\"attempt\":\"first\"";
const FROM_RECEIPT: &str = "answered from a receipt";

/// Starts a replica, and makes call 1.
pub(super) async fn first_owner(fleet: &mut Fleet) -> (Replica, Caller) {
    let (owner, caller) = (fleet.replica().await, fleet.caller().await);
    caller.append().await;
    (owner, caller)
}

pub(super) async fn succeeds<T>(call: JoinHandle<Result<T, CallError>>) {
    within(call).await.unwrap().unwrap();
}

pub(super) async fn a_call_that_is_killed_before_its_commit_takes_effect_once(fleet: &mut Fleet) {
    kill(fleet, Point::BeforeCommit, &[1]).await;
}

pub(super) async fn a_call_that_is_killed_after_its_commit_takes_effect_once(fleet: &mut Fleet) {
    kill(fleet, Point::AfterCommit, &[1, 2]).await;
}

async fn kill(fleet: &mut Fleet, point: Point, row_at_the_kill: &[CallId]) {
    let (mut owner, caller) = first_owner(fleet).await;
    let successor = fleet.replica().await;
    owner.set_trap(point).await;
    let call = caller.spawn(Request::Append);
    owner.says("trapped").await;
    assert_eq!(fleet.database.rows()[KEY], row_at_the_kill);
    owner.kill().await;
    succeeds(call).await;
    caller.append().await;
    fleet.survivors.push(successor);
}

pub(super) async fn a_batch_of_a_paused_owner_is_refused(fleet: &mut Fleet) {
    let (mut former, caller) = first_owner(fleet).await;
    let mut successor = fleet.replica().await;
    successor.until_it_stands_by().await;
    former.set_trap(Point::BeforeCommit).await;
    let call = caller.spawn(Request::Append);
    fleet.pause_in_trap(&mut former).await;
    // The caller gives up. The receipt of a repetition would make the late batch fail even without a fence.
    call.abort();
    assert!(call.await.unwrap_err().is_cancelled());
    fleet.take_leases_from(&former).await;
    successor.until_it_leads().await;
    caller.append().await;

    former.resume_its_batch().await;
    fleet.survivors.extend([former, successor]);
}

/// An owner and one of its callers, who are cut off from the lease store, and so take each other for current.
struct Partition {
    former: Replica,
    cut_off: Caller,
    successor: Replica,
    caller: Caller,
}

impl Partition {
    /// Makes call 1, and moves the lease.
    async fn new(fleet: &mut Fleet) -> Self {
        let former = fleet.replica_at(fleet.partition.addr()).await;
        let cut_off = fleet.caller_at(fleet.partition.addr()).await;
        cut_off.append().await;
        former.until_it_leads().await;
        let mut successor = fleet.replica().await;
        successor.until_it_stands_by().await;
        fleet.partition.hold(Direction::Both);
        fleet.take_leases_from(&former).await;
        // Its claim.
        successor.says("commit ok").await;
        assert_eq!(former.leading(), 1);
        Self { former, cut_off, successor, caller: fleet.caller().await }
    }

    /// Waits until the former owner has answered the call, or has ended its term. Only the database can have told it to.
    async fn until_former_owner_decides<T>(&self, call: &JoinHandle<T>) {
        eventually("the former owner decides", async || call.is_finished() || self.former.leading() == 0)
            .await;
    }
}

pub(super) async fn a_former_owner_cannot_write_behind_the_read_of_its_successor(fleet: &mut Fleet) {
    let mut partition = Partition::new(fleet).await;
    partition.successor.set_trap(Point::BeforeCommit).await;
    let first_of_successor = partition.caller.spawn(Request::Append);
    fleet.pause_in_trap(&mut partition.successor).await;

    let late = partition.cut_off.spawn(Request::Append);
    partition.until_former_owner_decides(&late).await;
    partition.successor.process.resume();
    partition.successor.open_trap().await;
    succeeds(first_of_successor).await;
    fleet.partition.heal();
    succeeds(late).await;
    fleet.survivors.extend([partition.former, partition.successor]);
}

pub(super) async fn a_former_owner_cannot_answer_a_read(fleet: &mut Fleet) {
    let partition = Partition::new(fleet).await;
    partition.caller.append().await;
    let read = partition.cut_off.spawn(Request::Read);
    partition.until_former_owner_decides(&read).await;
    fleet.partition.heal();
    succeeds(read).await;
    fleet.survivors.extend([partition.former, partition.successor]);
}

pub(super) async fn a_late_duplicate_of_a_batch_writes_nothing(fleet: &mut Fleet) {
    let (mut owner, caller) = first_owner(fleet).await;
    let (server, relay) = fleet.database.postgres();
    let held = relay.hold_back(BATCH);
    caller.append().await;
    owner.says("commit error").await;
    caller.append().await;
    // As after their expiry. Until then, the receipts in a duplicate would make it fail even without a sequence number.
    server.sql("DELETE FROM leasehold_entity.receipt");
    held.await.deliver().await;
    fleet.survivors.push(owner);
}

pub(super) async fn a_batch_whose_answer_is_lost_is_written_once(fleet: &mut Fleet) {
    let (mut owner, caller) = first_owner(fleet).await;
    let lost = fleet.database.postgres().1.lose_answer(BATCH);
    caller.append().await;
    lost.await;
    owner.says("commit error").await;
    caller.append().await;
    assert!(!owner.has_said(FROM_RECEIPT), "the batch is repeated, and not the call");
    fleet.survivors.push(owner);
}

pub(super) async fn a_call_whose_answer_is_lost_takes_effect_once(fleet: &mut Fleet) {
    let (mut owner, caller) = first_owner(fleet).await;
    let lost = owner.calls.lose_answer(FIRST_ATTEMPT);
    caller.append().await;
    lost.await;
    owner.says(FROM_RECEIPT).await;
    caller.append().await;
    fleet.survivors.push(owner);
}

pub(super) async fn a_first_attempt_after_its_repetition_has_no_effect(fleet: &mut Fleet) {
    let (mut owner, caller) = first_owner(fleet).await;
    let held = owner.calls.hold_back(FIRST_ATTEMPT);
    caller.append().await;
    caller.append().await;
    assert!(!owner.has_said(FROM_RECEIPT));
    held.await.deliver().await;
    owner.says(FROM_RECEIPT).await;
    fleet.survivors.push(owner);
}

pub(super) async fn a_crash_of_the_server_loses_nothing(fleet: &mut Fleet) {
    fleet.group.shards = 4;
    let (mut owner, caller) = first_owner(fleet).await;

    // Just after a commit, whose caller is then answered. All claims come first, so that the trap catches none of them.
    caller.progress().await;
    owner.set_trap(Point::AfterCommit).await;
    let call = caller.spawn(Request::Append);
    owner.says("trapped").await;
    let (server, _) = fleet.database.postgres();
    server.kill().await;
    owner.open_trap().await;
    succeeds(call).await;
    server.restart().await.unwrap();
    assert_eq!(fleet.violations().await, []);

    // Under load, with a transaction that has written its rows and is about to commit.
    let load = caller.load();
    caller.progress().await;
    let (server, _) = fleet.database.postgres();
    let started = server.sql("SELECT pg_postmaster_start_time()");
    server.sql(&format!(
        "CREATE FUNCTION hang() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER hang AFTER UPDATE ON leasehold_entity.state INITIALLY DEFERRED FOR EACH ROW
        WHEN (pg_postmaster_start_time() = '{started}') EXECUTE FUNCTION hang()"
    ));
    server.until("SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'PgSleep'", "t").await;
    server.kill().await;
    server.restart().await.unwrap();
    caller.progress().await;
    load.stop().await;
    fleet.survivors.push(owner);
}

pub(super) async fn a_failover_that_leaves_the_former_server_running_loses_nothing(fleet: &mut Fleet) {
    fleet.group.max_cached = 0;
    let (owner, caller) = first_owner(fleet).await;
    let (server, relay) = fleet.database.postgres();
    let standby = Postgres::new().standby_of(server).start().await.unwrap();
    standby.promote();
    relay.forward_to(standby.addr());
    let _former_server = std::mem::replace(server, standby);

    // Only the connection of the commits breaks, so that of the loads stays with the former server.
    let broken = relay.hold_back(BATCH);
    caller.append().await;
    broken.await;
    caller.append().await;
    fleet.survivors.push(owner);
}

/// SQLite runs in the replica, so this is the crash of its database.
pub(super) async fn a_crash_within_a_transaction_leaves_nothing_of_it(fleet: &mut Fleet) {
    let (mut owner, caller) = first_owner(fleet).await;
    let successor = fleet.replica().await;
    // The ballast does not fit the cache, so the transaction has written to the log when it hangs. The next term is spared.
    let hang = "CREATE TABLE ballast (bytes);
        CREATE TABLE doomed AS SELECT fence FROM leasehold_entity_owner;
        CREATE TRIGGER hang AFTER UPDATE ON leasehold_entity_state WHEN (SELECT fence FROM leasehold_entity_owner) IN doomed BEGIN
            INSERT INTO ballast VALUES (zeroblob(16000000));
            SELECT (WITH RECURSIVE endless(n) AS (SELECT 1 UNION ALL SELECT n FROM endless) SELECT count(*) FROM endless);
        END";
    fleet.database.sqlite().execute_batch(hang).unwrap();
    let (call, log) = (caller.spawn(Request::Append), fleet.database.file().with_extension("db-wal"));
    eventually("the log has grown", async || log.metadata().unwrap().len() > 8_000_000).await;
    owner.kill().await;
    succeeds(call).await;
    caller.append().await;
    assert!(!successor.has_said(FROM_RECEIPT));
    assert!(!fleet.database.sqlite().prepare("SELECT 1 FROM ballast").unwrap().exists(()).unwrap());
    fleet.survivors.push(successor);
}

pub(super) async fn an_outage_of_the_lease_store_loses_nothing_at_a_real_deadline(fleet: &mut Fleet) {
    // A stall may end a term early, which does no harm here.
    fleet.group = Group { shards: 4, ttl: Duration::from_secs(4), ..fleet.group };
    let (first, caller) = first_owner(fleet).await;
    let (replicas, load) = ([first, fleet.replica().await], caller.load());
    let leading = || replicas.iter().map(Replica::leading).sum::<usize>();
    caller.progress().await;
    eventually("the terms are reported", async || leading() > 0).await;
    fleet.leases.pause();
    eventually("all terms end", async || leading() == 0).await;
    fleet.leases.resume();
    caller.progress().await;
    load.stop().await;
    fleet.survivors.extend(replicas);
}

pub(super) async fn a_rolling_restart_fails_no_call(fleet: &mut Fleet) {
    fleet.group.shards = 4;
    let (mut oldest, caller) = first_owner(fleet).await;
    let load = caller.load();
    for _ in 0..3 {
        let successor = fleet.replica().await;
        caller.progress().await;
        // The signal meets uncommitted turns.
        oldest.set_trap(Point::BeforeCommit).await;
        oldest.says("trapped").await;
        oldest.process.signal(Signal::TERM);
        oldest.open_trap().await;
        assert!(oldest.process.exit(PATIENCE).await.success());
        oldest = successor;
    }
    caller.progress().await;
    load.stop().await;
    let errors = fleet.journal.errors.lock().unwrap().clone();
    assert!(errors.is_empty(), "{errors:?}");
    fleet.survivors.push(oldest);
}

pub(super) async fn a_cutover_shuts_out_the_running_group(fleet: &mut Fleet) {
    fleet.group.shards = 2;
    let (mut old, old_caller) = first_owner(fleet).await;
    old_caller.progress().await;
    eventually("the terms are reported", async || old.leading() == 2).await;
    old.set_trap(Point::BeforeCommit).await;
    let in_flight = old_caller.spawn(Request::Append);
    fleet.pause_in_trap(&mut old).await;
    let old_load = old_caller.load();

    let old_group = fleet.group;
    fleet.group = Group { name: "more-lists", shards: 8, replacing: Some(old_group.name), ..old_group };
    let (new, caller) = first_owner(fleet).await;
    let load = caller.load();
    old.resume_its_batch().await;
    // The callers of the old group follow the kind. The journal shows whether that group has committed anything.
    within(in_flight).await.unwrap().unwrap();
    for request in [Request::Read, Request::Append] {
        within(old_caller.call(KEY, request)).await.unwrap();
    }
    assert_eq!(old.leading(), 2, "the old group has valid leases");
    caller.progress().await;
    old_load.stop().await;
    load.stop().await;
    fleet.survivors.extend([old, new]);
}
