//! Resources that a term opens (I34), on a simulated device.

mod device;
mod health;
mod opened_actors;
mod refusals;

use super::stage::{Lines, MS, SECOND, Stage, leads, until};
use device::{Device, Fault, Opened};
use leasehold::{
    BoxError, FencedError, HoldError, Stopped, Term, Tree,
    handoff::To,
    ractor::{Actor, ActorRef},
    resource::{Access, Resource},
};
use std::future::pending;
use tokio::time::{Instant, sleep, timeout};

/// Appends the numbers from 0 on, and drops its write when it is asked to stop.
async fn count(term: Term, device: Device) -> Result<(), FencedError> {
    let opened = term.open("device", device).await?;
    loop {
        let next = opened.count().await?;
        tokio::select! {
            _ = term.quiescing() => return Ok(()),
            _ = opened.append(next) => {}
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_outlasts_a_handoff_is_not_doubled() {
    let stage = Stage::new();
    let device = Device::default();
    let mut elections = Vec::new();
    for id in ["a", "b"] {
        let device = device.clone();
        let node = stage.node(id).await;
        elections.push(node.election("l").lead(move |term| count(term, device.clone())).await.unwrap());
        leads(&elections[0]).await;
    }
    for leader in elections.iter().cycle().take(10) {
        leads(leader).await;
        sleep(SECOND).await;
        leader.hand_off(To::Anyone, 5 * SECOND, "a test").await.unwrap();
    }
    let records = device.records("l");
    assert!(records.len() >= 20 && records.iter().copied().eq(0..records.len()), "I34: {records:?}");
}

#[tokio::test(start_paused = true)]
async fn a_read_through_any_handle_is_conclusive_after_a_dropped_write() {
    let device = Device::default();
    let guard = Stage::new().node("a").await.lease("l").acquire().await.unwrap();
    let first = guard.term().open("device", device.clone()).await.unwrap();
    let second = guard.term().open("device", device.clone()).await.unwrap();
    timeout(100 * MS, first.append(0)).await.unwrap_err();

    let seen = second.count().await.unwrap();
    sleep(SECOND).await;
    assert_eq!(device.records("l").len(), seen, "I34");
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn opening_again_settles_a_write_without_an_answer() {
    let device = Device::default();
    let guard = Stage::new().node("a").await.lease("l").acquire().await.unwrap();
    let opened = guard.term().open("device", device.clone()).await.unwrap();
    device.set_fault(Fault::LosesAnswers);
    assert!(opened.append(0).await.unwrap_err().is_unknown());

    guard.term().open("device", device.clone()).await.unwrap();
    let seen = device.records("l");
    sleep(SECOND).await;
    assert_eq!(device.records("l"), seen, "I34");
}

struct CannotSettle;

impl Resource for CannotSettle {
    type Handle = Access;

    async fn open(&self, access: Access) -> Result<Access, FencedError> {
        Ok(access)
    }
}

#[tokio::test(start_paused = true)]
async fn a_doubt_that_cannot_be_settled_ends_the_term() {
    let guard = Stage::new().node("a").await.lease("l").acquire().await.unwrap();
    let access = guard.term().open("device", CannotSettle).await.unwrap();
    timeout(MS, access.request().await.unwrap().send::<()>(pending())).await.unwrap_err();

    access.request().await.unwrap_err();
    guard.term().open("device", CannotSettle).await.unwrap_err();
    guard.term().ended().await;
    let error = guard.release().await.unwrap_err();
    assert!(matches!(error, HoldError::Panicked { .. }), "{error}");
    assert!(error.to_string().contains("cannot be settled"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_silent_write_under_a_guard_returns_when_the_lease_is_lost() {
    let stage = Stage::new();
    let guard = stage.node("a").await.lease("l").acquire().await.unwrap();
    let access = guard.term().open("device", CannotSettle).await.unwrap();
    let write = access.request().await.unwrap().send::<()>(pending());
    let (result, ()) = tokio::join!(biased; timeout(60 * SECOND, write), stage.force("l"));
    assert!(result.unwrap().unwrap_err().is_unknown());
}

#[tokio::test(start_paused = true)]
async fn a_handle_writes_nothing_after_the_release() {
    let device = Device::default();
    let node = Stage::new().node("a").await;
    let held = node.lease("l").hold_scoped(async |term| term.open("device", device.clone()).await).await;
    assert!(matches!(held.unwrap().output.unwrap().append(0).await, Err(FencedError::Lost(_))));
}

#[tokio::test(start_paused = true)]
async fn a_round_writes_for_as_long_as_a_stop_waits_for_its_guard() {
    let device = Device::default();
    let node = Stage::new().node("a").await;
    let elector = node.election("l").campaign().await.unwrap();
    let guard = elector.guard().await.unwrap();
    let round = async {
        guard.term().quiescing().await;
        sleep(SECOND).await;
        guard.term().open("device", device.clone()).await.unwrap().append(7).await.unwrap();
        drop(guard);
    };
    assert_eq!(tokio::join!(node.shutdown(20 * SECOND), round).0, Stopped::Clean);
}

#[tokio::test(start_paused = true)]
async fn each_name_of_a_hold_has_its_own_mark() {
    let guard = Stage::new().node("a").await.lease("l").and("m").acquire().await.unwrap();
    for lease in ["l", "m"] {
        let access = guard.term().of(lease).unwrap().open("device", CannotSettle).await.unwrap();
        assert_eq!(access.mark().lease.as_str(), lease);
        let leases = access.tokens().iter().map(|(mark, _)| mark.lease.as_str());
        assert_eq!(Vec::from_iter(leases), ["l", "m"], "all handles lock the marks in one order");
    }
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_read_waits_for_a_write_in_doubt_under_another_name_of_the_hold() {
    let device = Device::default();
    let guard = Stage::new().node("a").await.lease("l").and("m").acquire().await.unwrap();
    let first = guard.term().open("device", device.clone()).await.unwrap();
    let second = guard.term().of("m").unwrap().open("device", device.clone()).await.unwrap();
    device.set_fault(Fault::LosesAnswers);
    assert!(first.append(7).await.unwrap_err().is_unknown());
    second.count().await.unwrap();
    assert_eq!(device.records("l"), [7], "I34");
}

#[tokio::test(start_paused = true)]
async fn a_sharer_cannot_open() {
    let guard = Stage::new().node("a").await.lease("l").shared().acquire().await.unwrap();
    assert!(matches!(guard.term().open("device", CannotSettle).await, Err(FencedError::Shared { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_hold_waits_out_a_short_outage_and_warns_once_with_its_cause() {
    let (lines, _capture) = Lines::capture();
    let device = Device::default();
    device.set_fault(Fault::Refuses);
    let guard = Stage::new().node("a").await.lease("l").acquire().await.unwrap();
    let heal = async {
        sleep(20 * SECOND).await;
        device.set_fault(Fault::None);
    };
    tokio::join!(guard.term().open("device", device.clone()), heal).0.unwrap();
    let warnings = lines.with("a request to a resource has failed");
    assert!(matches!(&warnings[..], [only] if only.contains("connection refused")), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hold_that_is_cut_off_gives_up_after_a_minute() {
    let device = Device::default();
    device.set_fault(Fault::Refuses);
    let guard = Stage::new().node("a").await.lease("l").acquire().await.unwrap();
    let began_at = Instant::now();
    let error = guard.term().open("device", device).await.err().unwrap();
    assert_eq!(began_at.elapsed().as_secs(), 60);
    assert!(!error.is_unknown() && error.to_string().contains("connection refused"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_wait_leaves_the_worker_half_of_its_stop() {
    let device = Device::default();
    device.set_fault(Fault::Silent);
    let node = Stage::new().node("a").await;
    let work = move |term| {
        let counting = count(term, device.clone());
        async { drop(counting.await) }
    };
    let election = node.election("l").lead(work).await.unwrap();
    leads(&election).await;
    sleep(SECOND).await;
    assert_eq!(election.stop(20 * SECOND).await, Stopped::Clean);
}

/// Stops its child without waiting for it.
struct Root;

#[cfg_attr(feature = "async-trait", leasehold::ractor::async_trait)]
impl Actor for Root {
    type Msg = ();
    type State = ActorRef<()>;
    type Arguments = (Term, Device);

    async fn pre_start(
        &self,
        me: ActorRef<()>,
        (term, device): Self::Arguments,
    ) -> Result<ActorRef<()>, BoxError> {
        let opened = term.open("device", device).await?;
        Ok(Actor::spawn_linked(None, Flusher, opened, me.get_cell()).await?.0)
    }

    async fn post_stop(&self, _: ActorRef<()>, child: &mut ActorRef<()>) -> Result<(), BoxError> {
        child.stop(None);
        until("the child stops", || child.get_status() >= leasehold::ractor::ActorStatus::Stopping).await;
        Ok(())
    }
}

struct Flusher;

#[cfg_attr(feature = "async-trait", leasehold::ractor::async_trait)]
impl Actor for Flusher {
    type Msg = ();
    type State = Opened;
    type Arguments = Opened;

    async fn pre_start(&self, _: ActorRef<()>, opened: Opened) -> Result<Opened, BoxError> {
        Ok(opened)
    }

    async fn post_stop(&self, _: ActorRef<()>, opened: &mut Opened) -> Result<(), BoxError> {
        sleep(SECOND).await;
        Ok(opened.append(7).await?)
    }
}

#[tokio::test(start_paused = true)]
async fn a_descendant_flushes_after_its_root_has_ended() {
    let device = Device::default();
    let node = Stage::new().node("a").await;
    let shared = device.clone();
    let election =
        node.election("l").lead_tree(move |term| Tree::new(Root, (term, shared.clone()))).await.unwrap();
    leads(&election).await;
    sleep(SECOND).await;
    assert_eq!(election.stop(20 * SECOND).await, Stopped::Clean);
    assert_eq!(device.records("l"), [7]);
}
