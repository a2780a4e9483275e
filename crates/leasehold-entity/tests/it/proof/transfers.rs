//! The faults that are aimed at a message. In each scenario, call 1 is an append, and call 2 sends.

use super::{
    callers::{KEY, Request},
    fleet::Fleet,
    replica::Point,
    scenarios::{BATCH, first_owner, succeeds},
};

const PAYEE: &str = "payee";
const TRANSFER: Request = Request::Transfer { to: PAYEE, amount: 10 };

pub(super) async fn a_refused_batch_sends_nothing(fleet: &mut Fleet) {
    let (mut former, caller) = first_owner(fleet).await;
    let mut successor = fleet.replica().await;
    successor.until_it_stands_by().await;
    former.set_trap(Point::BeforeCommit).await;
    let call = caller.spawn(TRANSFER);
    fleet.pause_in_trap(&mut former).await;
    // The caller gives up, so the money is never taken.
    call.abort();
    assert!(call.await.unwrap_err().is_cancelled());
    fleet.take_leases_from(&former).await;
    // Its claim.
    successor.says("commit ok").await;
    former.resume_its_batch().await;
    fleet.survivors.extend([former, successor]);
}

pub(super) async fn a_late_duplicate_of_a_batch_sends_nothing(fleet: &mut Fleet) {
    let (mut owner, caller) = first_owner(fleet).await;
    let held = fleet.database.postgres().1.hold_back(BATCH);
    succeeds(caller.spawn(TRANSFER)).await;
    owner.says("commit error").await;
    held.await.deliver().await;
    fleet.survivors.push(owner);
}

pub(super) async fn a_refused_batch_deletes_no_message(fleet: &mut Fleet) {
    let (mut former, caller) = first_owner(fleet).await;
    let mut successor = fleet.replica().await;
    successor.until_it_stands_by().await;
    former.set_trap(Point::AfterCommit).await;
    let call = caller.spawn(TRANSFER);
    former.says("trapped").await;
    // So that the next turn of both replicas is the deposit.
    call.abort();
    former.set_trap(Point::BeforeCommit).await;
    successor.set_trap(Point::BeforeCommit).await;
    fleet.pause_in_trap(&mut former).await;
    fleet.take_leases_from(&former).await;
    successor.says("trapped").await;
    let rows = fleet.database.rows();
    assert!(rows[KEY] == [1, 2] && !rows.contains_key(PAYEE), "{rows:?}");

    former.resume_its_batch().await;
    successor.open_trap().await;
    fleet.survivors.extend([former, successor]);
}

pub(super) async fn a_call_that_only_sends_and_is_killed_after_its_commit_sends_once(fleet: &mut Fleet) {
    let (mut owner, caller) = first_owner(fleet).await;
    let successor = fleet.replica().await;
    owner.set_trap(Point::AfterCommit).await;
    let call = caller.spawn(Request::Forward { to: PAYEE });
    owner.says("trapped").await;
    assert_eq!(fleet.database.messages(), 1);
    owner.kill().await;
    succeeds(call).await;
    fleet.survivors.push(successor);
}
