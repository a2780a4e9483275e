//! Work leaves a replica that alone cannot reach its resource, and stays in any other case.

use super::{
    count,
    device::{Device, Fault},
};
use crate::actors::stage::{Log, MS, SECOND, Stage, leads};
use leasehold::shards::Shards;
use tokio::time::sleep;

struct Member {
    device: Device,
    log: Log,
    _shards: Shards,
}

/// Starts three members with six shards, and waits for their balance.
async fn group(stage: &Stage) -> Vec<Member> {
    let server = Device::default();
    let mut members = Vec::new();
    for id in ["a", "b", "c"] {
        let (node, log) = stage.told(id).await;
        let device = server.new_client();
        let client = device.clone();
        let shards = node.shards("g", 6).lead(move |_, term| count(term, client.clone())).await.unwrap();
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
