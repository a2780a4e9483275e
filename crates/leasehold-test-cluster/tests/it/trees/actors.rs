//! A tree of three levels, with names and restarts, whose leaves drain, flush and fail. None of them checks its term before it acts.

use super::Witness;
use crate::MS;
use futures_util::future::BoxFuture;
use leasehold::{
    BoxError,
    ractor::{Actor, ActorRef, SpawnErr, SupervisionEvent},
};
use std::{sync::Arc, time::Duration};
use tokio::time::sleep;

const STEP: Duration = MS.saturating_mul(400);
/// After so many steps of its parent, a child is over a second old, and the term knows it even if that parent fails.
const STEPS_UNTIL_KNOWN: u32 = 4;

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) enum Msg {
    Step,
    Work(u32),
}
leasehold_service::protocol!(Msg, name = "tree");

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Level {
    Root,
    Middle,
    Leaf,
}

pub(super) struct Member {
    pub(super) witness: Arc<Witness>,
    pub(super) level: Level,
}

impl Member {
    /// It is boxed, because it is recursive.
    fn add_child(&self, me: ActorRef<Msg>) -> BoxFuture<'_, ()> {
        let level = if self.level == Level::Root { Level::Middle } else { Level::Leaf };
        let child = Self { witness: self.witness.clone(), level };
        Box::pin(async move {
            let spawned = me.spawn_linked(Some(self.witness.next_name()), child, ()).await;
            assert!(
                !matches!(spawned, Err(SpawnErr::ActorAlreadyRegistered(_))),
                "an earlier term still has a name"
            );
        })
    }

    async fn work(&self, steps: u32) {
        let mut untrusted = 0;
        for _ in 0..steps {
            untrusted += u32::from(!self.witness.act());
            assert!(untrusted <= 3, "I5: an actor goes on after its term");
            sleep(STEP).await;
        }
    }
}

/// Some fit into the time to stop, and some do not.
fn steps_to_finish() -> u32 {
    if rand::random_bool(0.15) { 80 } else { rand::random_range(0..6) }
}

impl Actor for Member {
    type Msg = Msg;
    /// The steps since it has started a child.
    type State = u32;
    type Arguments = ();

    async fn pre_start(&self, me: ActorRef<Msg>, (): ()) -> Result<u32, BoxError> {
        let children = match self.level {
            Level::Root => 1,
            Level::Middle => 2,
            Level::Leaf => 0,
        };
        for _ in 0..children {
            self.add_child(me.clone()).await;
        }
        me.send_after(STEP, || Msg::Step);
        Ok(0)
    }

    async fn handle(&self, me: ActorRef<Msg>, message: Msg, steps: &mut u32) -> Result<(), BoxError> {
        if let Msg::Work(steps) = message {
            self.work(steps).await;
            return Ok(());
        }
        self.witness.act();
        *steps += 1;
        me.send_after(STEP, || Msg::Step);
        match (self.level, rand::random_range(0..200)) {
            (Level::Root, 0) | (Level::Leaf, 0..5) => return Err("planned".into()),
            (Level::Middle, 0..5) if *steps >= STEPS_UNTIL_KNOWN => return Err("planned".into()),
            (Level::Root, 1) | (Level::Leaf, 5..15) => me.stop(None),
            (Level::Leaf, 15..25) => {
                me.cast(Msg::Work(steps_to_finish()))?;
                #[expect(clippy::disallowed_methods, reason = "users drain their actors")]
                me.drain()?;
            }
            _ => {}
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<Msg>,
        event: SupervisionEvent,
        steps: &mut u32,
    ) -> Result<(), BoxError> {
        if let SupervisionEvent::ActorFailed(..) | SupervisionEvent::ActorTerminated(..) = event {
            self.add_child(me).await;
            *steps = 0;
        }
        Ok(())
    }

    async fn post_stop(&self, me: ActorRef<Msg>, _: &mut u32) -> Result<(), BoxError> {
        if self.level == Level::Leaf {
            self.work(steps_to_finish()).await;
        } else if rand::random() {
            me.stop_children_and_wait(None, None).await;
        }
        Ok(())
    }
}
