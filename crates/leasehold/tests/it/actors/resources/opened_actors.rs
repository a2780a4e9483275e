//! A user's actor as a resource.

use super::device::{Device, Fault};
use crate::actors::stage::{MS, SECOND, Stage};
use leasehold::{
    BoxError, FencedError, HoldError, LeaseGuard,
    ractor::{Actor, ActorRef, ActorStatus, RpcReplyPort},
    resource::{Access, OnFailure, OpenedActor, Resource},
};
use tokio::time::{sleep, timeout};

struct Press(Device);

enum Msg {
    /// Takes a second, and answers how many stamps this actor has made.
    Stamp(RpcReplyPort<u32>),
    Identify(RpcReplyPort<ActorRef<Self>>),
    Fail(BoxError),
}

#[cfg(feature = "cluster")]
impl leasehold::ractor::Message for Msg {}

#[cfg_attr(feature = "async-trait", leasehold::ractor::async_trait)]
impl Actor for Press {
    type Msg = Msg;
    type State = u32;
    type Arguments = Access;

    async fn pre_start(&self, _: ActorRef<Msg>, access: Access) -> Result<u32, BoxError> {
        self.0.open(access).await?;
        Ok(0)
    }

    async fn handle(&self, me: ActorRef<Msg>, msg: Msg, stamps: &mut u32) -> Result<(), BoxError> {
        match msg {
            Msg::Stamp(reply) => {
                sleep(SECOND).await;
                *stamps += 1;
                let _ = reply.send(*stamps);
            }
            Msg::Identify(reply) => drop(reply.send(me)),
            Msg::Fail(error) => return Err(error),
        }
        Ok(())
    }
}

async fn guard() -> LeaseGuard {
    Stage::new().node("a").await.lease("l").acquire().await.unwrap()
}

async fn open(
    guard: &LeaseGuard,
    on_failure: OnFailure,
    device: Device,
) -> Result<OpenedActor<Msg>, FencedError> {
    guard.term().open_actor("press", on_failure, move |access| (Press(device.clone()), access)).await
}

async fn fail(press: &OpenedActor<Msg>) {
    assert!(press.call::<()>(|_| Msg::Fail("jammed".into())).await.unwrap_err().is_unknown());
    sleep(MS).await;
}

#[tokio::test(start_paused = true)]
async fn a_dropped_call_is_finished_before_that_of_another_handle() {
    let guard = guard().await;
    let first = open(&guard, OnFailure::EndTerm, Device::default()).await.unwrap();
    timeout(MS, first.call(Msg::Stamp)).await.unwrap_err();
    let second = open(&guard, OnFailure::EndTerm, Device::default()).await.unwrap();
    assert_eq!(second.call(Msg::Stamp).await.unwrap(), 2, "I34");
}

#[tokio::test(start_paused = true)]
async fn the_actor_has_ended_before_the_release() {
    let guard = guard().await;
    let press = open(&guard, OnFailure::Restart, Device::default()).await.unwrap();
    let actor = press.call(Msg::Identify).await.unwrap();
    timeout(MS, press.call(Msg::Stamp)).await.unwrap_err();
    guard.release().await.unwrap();
    assert_eq!(actor.get_status(), ActorStatus::Stopped, "I6");
}

#[tokio::test(start_paused = true)]
async fn a_failure_ends_the_term() {
    let guard = guard().await;
    fail(&open(&guard, OnFailure::EndTerm, Device::default()).await.unwrap()).await;
    let error = guard.release().await.unwrap_err();
    assert!(error.to_string().contains("jammed"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_call_waits_for_a_restart_through_an_outage() {
    let guard = guard().await;
    let device = Device::default();
    let press = open(&guard, OnFailure::Restart, device.clone()).await.unwrap();
    press.call(Msg::Stamp).await.unwrap();
    device.set_fault(Fault::Refuses);
    fail(&press).await;
    let heal = async {
        sleep(20 * SECOND).await;
        device.set_fault(Fault::None);
    };
    assert_eq!(tokio::join!(press.call(Msg::Stamp), heal).0.unwrap(), 1);
    guard.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_refused_restart_loses_the_lease() {
    let guard = guard().await;
    let device = Device::default();
    let press = open(&guard, OnFailure::Restart, device.clone()).await.unwrap();
    device.set_mark("l", 41);
    fail(&press).await;
    press.call(Msg::Stamp).await.unwrap_err();
    assert!(matches!(guard.release().await, Err(HoldError::Lost(_))));
}

#[tokio::test(start_paused = true)]
async fn a_name_has_one_type_of_resource() {
    let guard = guard().await;
    guard.term().open("press", Device::default()).await.unwrap();
    let error = open(&guard, OnFailure::EndTerm, Device::default()).await.unwrap_err();
    assert!(error.to_string().contains("another type"), "{error}");
}
