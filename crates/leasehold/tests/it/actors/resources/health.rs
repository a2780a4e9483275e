//! Work leaves a replica that alone cannot reach its resource, and stays in any other case.

use super::{
    count,
    device::{Device, Fault},
};
use crate::actors::stage::{Lines, Log, MS, SECOND, Stage, leads};
use leasehold::{FencedError, Term, handoff::To, shards::Shards};
use std::time::Duration;
use tokio::time::sleep;

struct Member {
    device: Device,
    log: Log,
    _shards: Shards,
}

/// Starts three members with six shards, and waits for their balance.
async fn group(stage: &Stage) -> Vec<Member> {
    group_of(stage, count).await
}

async fn group_of<F>(stage: &Stage, work: fn(Term, Device) -> F) -> Vec<Member>
where
    F: Future<Output = Result<(), FencedError>> + Send + 'static,
{
    let server = Device::default();
    let mut members = Vec::new();
    for id in ["a", "b", "c"] {
        let (node, log) = stage.told(id).await;
        let device = server.new_client();
        let client = device.clone();
        let shards = node.shards("g", 6).lead(move |_, term| work(term, client.clone())).await.unwrap();
        members.push(Member { device, log, _shards: shards });
        sleep(370 * MS).await;
    }
    sleep(45 * SECOND).await;
    assert_eq!(shares(&members), [2, 2, 2]);
    members
}

fn shares(members: &[Member]) -> Vec<usize> {
    members.iter().map(|member| member.log.count("acquired") - member.log.count("worker-ended")).collect()
}

fn terms(members: &[Member]) -> usize {
    members.iter().map(|member| member.log.count("acquired")).sum()
}

async fn shards_leave_and_return(fault: Fault) {
    let members = group(&Stage::new()).await;
    let terms_before = terms(&members[..1]);
    members[0].device.set_fault(fault);
    sleep(20 * SECOND).await;
    assert_eq!(shares(&members[1..]).iter().sum::<usize>(), 6);
    sleep(100 * SECOND).await;
    assert_eq!(shares(&members), [0, 3, 3]);
    assert_eq!(terms(&members[..1]), terms_before, "no shard has returned during the fault");

    members[0].device.set_fault(Fault::None);
    sleep(60 * SECOND).await;
    assert_eq!(shares(&members), [2, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn shards_leave_a_member_whose_connections_are_refused() {
    shards_leave_and_return(Fault::Refuses).await;
}

#[tokio::test(start_paused = true)]
async fn shards_leave_a_member_that_gets_no_answer() {
    shards_leave_and_return(Fault::Silent).await;
}

async fn no_shard_moves(faults: [Fault; 3], seconds: u32) {
    let members = group(&Stage::new()).await;
    let terms_before = terms(&members);
    for (member, fault) in members.iter().zip(faults) {
        member.device.set_fault(fault);
    }
    sleep(seconds * SECOND).await;
    for member in &members {
        member.device.set_fault(Fault::None);
    }
    sleep(45 * SECOND).await;
    assert_eq!(terms(&members), terms_before);
}

#[tokio::test(start_paused = true)]
async fn an_outage_for_everybody_moves_no_shard() {
    no_shard_moves([Fault::Refuses, Fault::Silent, Fault::Refuses], 120).await;
}

/// The first device meets the outage, and its end, 5 s before the others.
async fn staggered_outage(devices: &[&Device], fault: Fault, length: Duration) {
    for fault in [fault, Fault::None] {
        devices[0].set_fault(fault);
        sleep(5 * SECOND).await;
        for device in &devices[1..] {
            device.set_fault(fault);
        }
        sleep(length).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_members_notice_at_different_times_moves_no_shard() {
    let members = group(&Stage::new()).await;
    let terms_before = terms(&members);
    let mut devices: Vec<_> = members.iter().map(|member| &member.device).collect();
    for fault in [Fault::Silent, Fault::Refuses, Fault::Silent] {
        staggered_outage(&devices, fault, 60_300 * MS).await;
        assert_eq!(terms(&members), terms_before);
        devices.rotate_left(1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_keeps_its_lease_although_another_replica_recovers_first() {
    let stage = Stage::new();
    let first = Device::default();
    let second = first.new_client();
    let mut elections = Vec::new();
    for (id, device) in [("a", first.clone()), ("b", second.clone())] {
        let node = stage.node(id).await;
        elections.push(node.election("l").lead(move |term| count(term, device.clone())).await.unwrap());
        leads(&elections[0]).await;
    }
    sleep(5 * SECOND).await;
    elections[0].hand_off(To::Anyone, 5 * SECOND, "so that both know the device").await.unwrap();
    sleep(5 * SECOND).await;
    let fence = elections[1].leading().unwrap();
    for seconds in 30..40 {
        staggered_outage(&[&first, &second], Fault::Refuses, seconds * SECOND).await;
        assert_eq!(elections[1].leading(), Some(fence));
    }
}

#[tokio::test(start_paused = true)]
async fn members_that_are_all_unfit_do_not_try_to_balance() {
    let (lines, _capture) = Lines::capture();
    let members = group(&Stage::new()).await;
    for member in &members {
        member.device.set_fault(Fault::Refuses);
        sleep(60 * SECOND).await;
    }
    sleep(120 * SECOND).await;
    assert_eq!(shares(&members), [0, 0, 6]);
    assert_eq!(lines.with("a shard was not moved").len(), 0);
}

#[tokio::test(start_paused = true)]
async fn slow_members_take_the_shards_of_one_that_is_cut_off() {
    let members = group(&Stage::new()).await;
    for (member, fault) in
        members.iter().zip([Fault::Refuses, Fault::Slow(4 * SECOND), Fault::Slow(5 * SECOND)])
    {
        member.device.set_fault(fault);
    }
    sleep(90 * SECOND).await;
    assert_eq!(shares(&members)[0], 0);
}

#[tokio::test(start_paused = true)]
async fn refusals_by_the_marks_of_a_former_store_put_nobody_into_quarantine() {
    let (lines, _capture) = Lines::capture();
    let stage = Stage::new();
    let device = Device::default();
    for shard in 0..16 {
        device.set_mark(&format!("g/shard/{shard}"), 41);
    }
    let mut groups = Vec::new();
    for id in ["a", "b"] {
        let (node, client) = (stage.node(id).await, device.clone());
        groups.push(node.shards("g", 16).lead(move |_, term| count(term, client.clone())).await.unwrap());
        sleep(370 * MS).await;
    }
    sleep(50 * SECOND).await;
    assert_eq!(lines.with("takes no more").len(), 0);
    assert!(groups.iter().all(|group| group.leading().len() == 8));
    assert!((0..16).all(|shard| !device.records(&format!("g/shard/{shard}")).is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_moves_no_shard() {
    no_shard_moves([Fault::Refuses, Fault::None, Fault::None], 5).await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_member_keeps_its_shards() {
    no_shard_moves([Fault::Slow(5 * SECOND), Fault::None, Fault::None], 60).await;
}

#[tokio::test(start_paused = true)]
async fn shards_come_to_rest_on_a_server_that_is_slow_for_everybody() {
    let members = group(&Stage::new()).await;
    for (member, seconds) in members.iter().zip([11, 14, 17]) {
        member.device.set_fault(Fault::Slow(seconds * SECOND));
    }
    sleep(120 * SECOND).await;
    let terms_before = terms(&members);
    sleep(180 * SECOND).await;
    assert_eq!((terms(&members), shares(&members)), (terms_before, vec![2, 2, 2]), "I32");
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_cut_off_hands_over() {
    let stage = Stage::new();
    let device = Device::default();
    let cut_off = device.new_client();
    cut_off.set_fault(Fault::Refuses);
    let first =
        stage.node("a").await.election("l").lead(move |term| count(term, cut_off.clone())).await.unwrap();
    leads(&first).await;
    let client = device.clone();
    let _second =
        stage.node("b").await.election("l").lead(move |term| count(term, client.clone())).await.unwrap();
    sleep(20 * SECOND).await;
    assert!(!device.records("l").is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_warm_replica_that_has_just_recovered_takes_over_from_a_leader_that_waits() {
    assert!(takes_over_after_recovery(Duration::ZERO).await, "I35");
}

#[tokio::test(start_paused = true)]
async fn a_warm_replica_that_has_just_recovered_declines_a_leader_that_no_longer_waits() {
    assert!(!takes_over_after_recovery(40 * SECOND).await);
}

/// The resource of a warm replica recovers `delay` after a leader has begun to wait for a warm-up of 20 s.
/// Returns whether that replica leads soon afterwards.
async fn takes_over_after_recovery(delay: Duration) -> bool {
    let stage = Stage::new();
    let server = Device::default();
    let join = async |id: &str, device: Device| {
        let node = stage.node(id).await;
        let election = node.election("l").warm_up(|| sleep(20 * SECOND)).keep_warm(true);
        let election = election.lead(move |term| count(term, device.clone())).await.unwrap();
        (node, election)
    };
    let device = server.new_client();
    let (_node, warm) = join("warm", device.clone()).await;
    leads(&warm).await;
    let (leaver, _election) = join("leaver", server.new_client()).await;
    sleep(30 * SECOND).await;
    warm.hand_off(To::Anyone, 5 * SECOND, "so that the standby knows the device").await.unwrap();
    sleep(30 * SECOND).await;

    device.set_fault(Fault::Refuses);
    sleep(9 * SECOND).await;
    let _ = leaver.shutdown(SECOND).await;
    let (_node, cold) = join("cold", server.new_client()).await;
    leads(&cold).await;
    sleep(delay).await;
    device.set_fault(Fault::None);
    sleep(5 * SECOND).await;
    if !delay.is_zero() {
        // It has replied by the time of the next outage.
        sleep(30 * SECOND).await;
        device.set_fault(Fault::Refuses);
        sleep(9 * SECOND).await;
        device.set_fault(Fault::None);
        sleep(5 * SECOND).await;
        cold.hand_off(To::Anyone, 2 * SECOND, "its worker runs by now").await.unwrap();
    }
    warm.leading().is_some()
}

/// Never returns an error once it has opened the device, like the manual's loop.
async fn persist(term: Term, device: Device) -> Result<(), FencedError> {
    let opened = term.open("device", device).await?;
    while !term.is_quiescing() {
        if let Ok(count) = opened.count().await {
            let _ = opened.append(count).await;
        }
        sleep(SECOND).await;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn shards_leave_a_member_whose_own_steps_fail_although_its_probes_pass() {
    let (lines, _capture) = Lines::capture();
    let members = group_of(&Stage::new(), persist).await;
    members[0].device.set_fault(Fault::Denies);
    sleep(20 * SECOND).await;
    assert_eq!(shares(&members[1..]).iter().sum::<usize>(), 6);
    assert!(lines.with("leads only if no other can")[0].contains("permission denied"));

    members[0].device.set_fault(Fault::None);
    sleep(200 * SECOND).await;
    assert_eq!(shares(&members), [2, 2, 2]);
}

#[tokio::test(start_paused = true)]
#[ignore = "takes long"]
async fn own_steps_that_fail_on_all_members_or_only_briefly_move_no_shard() {
    let members = group_of(&Stage::new(), persist).await;
    let terms_before = terms(&members);
    for (failing, seconds) in [(&members[..], 200), (&members[..1], 5)] {
        failing.iter().for_each(|member| member.device.set_fault(Fault::Denies));
        sleep(seconds * SECOND).await;
        failing.iter().for_each(|member| member.device.set_fault(Fault::None));
        sleep(45 * SECOND).await;
        assert_eq!(terms(&members), terms_before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_is_given_up_names_the_cause_that_the_probes_have_found() {
    let stage = Stage::new();
    let device = Device::default();
    device.set_fault(Fault::Full);
    let (error_tx, mut error_rx) = tokio::sync::mpsc::unbounded_channel();
    let work = move |term| {
        let (device, error_tx) = (device.clone(), error_tx.clone());
        async move { error_tx.send(count(term, device).await.unwrap_err()) }
    };
    let first = stage.node("a").await.election("l").lead(work).await.unwrap();
    leads(&first).await;
    let work = |term| count(term, Device::default());
    let _second = stage.node("b").await.election("l").lead(work).await.unwrap();
    let error = error_rx.recv().await.unwrap().to_string();
    assert!(error.contains("gave up waiting") && error.contains("too many connections"), "{error}");
}
