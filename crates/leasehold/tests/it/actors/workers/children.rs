//! Actors whose failure is a message to the worker.

use crate::actors::stage::{DropLog, DropProbe, SECOND, Stage};
use leasehold::{
    BoxError, HoldError, Term,
    observe::{Happening, WorkerOutcome},
};
use leasehold_testkit::steps::ok;
use ractor::{Actor, ActorRef};
use std::future::pending;
use tokio::sync::mpsc;

#[derive(Debug, Clone, Copy)]
enum Fate {
    FailsToStart,
    HangsInStart,
    Fails,
    Panics,
    Stops,
    Hangs,
}

struct Child(Fate);

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Child {
    type Msg = ();
    type State = DropProbe;
    type Arguments = DropProbe;

    async fn pre_start(&self, me: ActorRef<()>, mark: DropProbe) -> Result<DropProbe, BoxError> {
        match self.0 {
            Fate::FailsToStart => return Err("planned: no start".into()),
            Fate::HangsInStart => pending().await,
            _ => me.cast(())?,
        }
        Ok(mark)
    }

    async fn handle(&self, me: ActorRef<()>, (): (), _: &mut DropProbe) -> Result<(), BoxError> {
        match self.0 {
            Fate::Fails => return Err("planned: an error".into()),
            Fate::Panics => panic!("planned: a panic"),
            Fate::Stops => me.stop(None),
            _ => pending().await,
        }
        Ok(())
    }
}

async fn outlives_its_children(term: Term) -> Result<(), BoxError> {
    let (sender, mut ends) = mpsc::unbounded_channel();
    for (fate, expected) in [
        (Fate::FailsToStart, WorkerOutcome::NotStarted("planned: no start".into())),
        (Fate::Fails, WorkerOutcome::Failed("planned: an error".into())),
        (Fate::Panics, WorkerOutcome::Failed("planned: a panic".into())),
        (Fate::Stops, WorkerOutcome::Finished),
        (Fate::Hangs, WorkerOutcome::Killed),
    ] {
        let (sender, drops) = (sender.clone(), DropLog::default());
        let child = term.spawn_child(Child(fate), drops.clone().mark(), move |end| drop(sender.send(end)))?;
        if matches!(fate, Fate::Hangs) {
            tokio::time::sleep(SECOND).await;
            child.kill();
        }
        assert_eq!(ends.recv().await, Some(expected), "{fate:?}");
        assert_eq!(drops.count(), 1, "{fate:?}: its state is gone by then");
        term.check()?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_future_is_told_how_each_child_ended_and_keeps_its_term() {
    let node = Stage::new().node("a").await;
    assert_eq!(node.lease("l").hold(outlives_its_children).await.unwrap().lost, None);
    assert_eq!(node.lease("l").hold_scoped(outlives_its_children).await.unwrap().output.ok(), Some(()));
}

#[tokio::test(start_paused = true)]
async fn children_end_before_the_release_and_are_not_reported_then() {
    let (stage, drops) = (Stage::new(), DropLog::default());
    let (ended, mut at_release) = mpsc::unbounded_channel();
    let (told, mut reports) = mpsc::unbounded_channel();
    let counted = drops.clone();
    let node =
        leasehold::Node::builder(stage.store.clone()).clock(stage.clock.clone()).observe(move |event| {
            if matches!(event.what, Happening::WorkerEnded { .. }) {
                ended.send(counted.count()).unwrap();
            }
        });
    let work = move |term: Term| async move {
        for fate in [Fate::Hangs, Fate::HangsInStart].repeat(50) {
            let told = told.clone();
            term.spawn_child(Child(fate), drops.clone().mark(), move |end| drop(told.send(end))).unwrap();
        }
        tokio::time::sleep(SECOND).await;
        ok(term)
    };
    let term = node.start().await.unwrap().lease("l").hold(work).await.unwrap().output;
    assert_eq!(at_release.recv().await, Some(100), "I6");
    assert_eq!(reports.recv().await, None);
    assert!(term.spawn_child(Child(Fate::Stops), DropLog::default().mark(), drop).is_err());
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_on_end_ends_the_term() {
    let node = Stage::new().node("a").await;
    let held = node.lease("l").hold(|term| async move {
        term.spawn_child(Child(Fate::Stops), DropLog::default().mark(), |_| panic!("planned")).unwrap();
        pending::<()>().await;
    });
    let error = held.await.unwrap_err();
    assert!(matches!(&error, HoldError::Panicked { message, .. } if message.contains("on_end")), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_actor_of_the_term_ends_before_the_lease_is_released() {
    let (node, drops) = (Stage::new().node("a").await, DropLog::default());
    let probe = drops.clone().mark();
    let held = node.lease("l").hold(async move |term: Term| {
        let actor = term.spawn_actor(Child(Fate::Hangs), probe);
        tokio::time::sleep(SECOND).await;
        actor
    });
    assert_eq!(held.await.unwrap().output.get_status(), ractor::ActorStatus::Stopped);
    assert_eq!(drops.count(), 1, "I6");
}

#[tokio::test(start_paused = true)]
async fn the_failure_of_an_actor_of_the_term_ends_the_term() {
    let node = Stage::new().node("a").await;
    let work = async |term: Term| {
        term.spawn_actor(Child(Fate::Fails), DropLog::default().mark())?;
        pending::<Result<(), BoxError>>().await
    };
    let both =
        async { [node.lease("l").hold(work).await.err(), node.lease("l").hold_scoped(work).await.err()] };
    for failed in tokio::time::timeout(SECOND, both).await.unwrap().map(|failed| failed.unwrap().to_string())
    {
        assert!(failed.ends_with("an actor of the term failed: planned: an error"), "{failed}");
    }
}
