//! Each way in which an actor, or a child that it has linked itself, can end, and what the term and its successor learn of that.

use crate::actors::stage::{SECOND, Stage, leads, rests};
use leasehold::{BoxError, Notice, Term, WorkEnd, Worker, observe::WorkerOutcome};
use ractor::{Actor, ActorRef, SupervisionEvent};
use std::future::pending;
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

/// What an actor does, a second after its start.
#[derive(Debug, Clone, Copy)]
enum Plan {
    Fails,
    Panics,
    IsKilled,
    Stops,
    StopsWithReason,
    Drains,
    FailsInStop,
    /// Links a child, and supervises it as ractor does by default.
    Links(&'static Self),
    /// Drains when that child ends.
    LinksAndDrains(&'static Self),
    /// Links two children that end at once, and drains when the second has.
    LinksTwoAndDrains(&'static Self),
    /// Lets that child end, and is stopped from outside later.
    Outlives(&'static Self),
    /// Stops with that child, and says that its work is done.
    FinishesWith(&'static Self),
}
use Plan::*;

struct Planned(Plan, Term);

struct Act;

#[cfg(feature = "cluster")]
impl ractor::Message for Act {}

impl Worker for Planned {
    fn notice(_: Notice) -> Act {
        Act
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Planned {
    type Msg = Act;
    type State = bool;
    type Arguments = ();

    async fn pre_start(&self, me: ActorRef<Act>, (): ()) -> Result<bool, BoxError> {
        me.cast(Act)?;
        Ok(false)
    }

    #[expect(clippy::disallowed_methods, reason = "users drain their actors")]
    async fn handle(&self, me: ActorRef<Act>, Act: Act, _: &mut bool) -> Result<(), BoxError> {
        sleep(SECOND).await;
        match self.0 {
            Fails => return Err("planned".into()),
            Panics => panic!("planned"),
            IsKilled => me.kill(),
            Stops | FailsInStop => me.stop(None),
            StopsWithReason => me.stop(Some("done".into())),
            Drains => me.drain()?,
            Links(child) | LinksAndDrains(child) | Outlives(child) | FinishesWith(child) => {
                Actor::spawn_linked(None, Self(*child, self.1.clone()), (), me.get_cell()).await?;
            }
            LinksTwoAndDrains(child) => {
                for _ in 0..2 {
                    Actor::spawn_linked(None, Self(*child, self.1.clone()), (), me.get_cell()).await?;
                }
                // Both events wait meanwhile.
                sleep(2 * SECOND).await;
            }
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Act>, _: &mut bool) -> Result<(), BoxError> {
        if matches!(self.0, FailsInStop) { Err("planned".into()) } else { Ok(()) }
    }

    #[expect(clippy::disallowed_methods, reason = "users drain their actors")]
    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<Act>,
        event: SupervisionEvent,
        has_seen_one: &mut bool,
    ) -> Result<(), BoxError> {
        assert_eq!(event.actor_cell().unwrap().is_message_type_of::<Act>(), Some(true), "not its child");
        match (self.0, &event) {
            (_, SupervisionEvent::ActorStarted(_)) => {}
            (LinksTwoAndDrains(_), _) if !std::mem::replace(has_seen_one, true) => {}
            (LinksAndDrains(_) | LinksTwoAndDrains(_), _) => me.drain()?,
            (Outlives(_), _) => drop(me.exit_after(SECOND)),
            (FinishesWith(_), _) => {
                self.1.work_ended(WorkEnd::Finished);
                me.stop(None);
            }
            _ => return Defaults.handle_supervisor_evt(me, event, &mut ()).await,
        }
        Ok(())
    }
}

/// Has ractor's own supervision.
struct Defaults;

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Defaults {
    type Msg = Act;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Act>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }
}

const ENDS: [(Plan, &str); 16] = [
    (Fails, "failed"),
    (Panics, "failed"),
    (FailsInStop, "failed"),
    (IsKilled, "killed"),
    (Stops, "finished"),
    (StopsWithReason, "finished"),
    (Drains, "finished"),
    (Links(&Fails), "failed"),
    (Links(&Panics), "failed"),
    (Links(&FailsInStop), "failed"),
    (LinksAndDrains(&Fails), "failed"),
    (LinksTwoAndDrains(&Fails), "failed"),
    (Links(&StopsWithReason), "finished"),
    (Outlives(&Fails), "finished"),
    (Outlives(&Stops), "finished"),
    (FinishesWith(&Stops), "finished"),
];

/// A worker fails by these. An actor that it has started ends as they say.
const ENDS_WITHOUT_ERROR: [(Plan, &str); 3] = [
    (Links(&IsKilled), "killed"),
    // ractor reports these two alike.
    (Links(&Stops), "finished"),
    (Links(&Links(&Fails)), "finished"),
];

#[track_caller]
fn assert_outcome(outcome: &WorkerOutcome, plan: Plan, end: &str) {
    let is_right = match outcome {
        WorkerOutcome::Failed(why) => {
            end == "failed" && (why.ends_with("planned") || why.contains("was not asked"))
        }
        WorkerOutcome::Killed => end == "killed",
        WorkerOutcome::Finished => end == "finished",
        _ => false,
    };
    assert!(is_right, "{plan:?} has ended as {outcome:?}, and not as {end}");
}

#[tokio::test(start_paused = true)]
async fn a_successor_is_never_told_that_work_has_finished_which_a_failure_has_ended() {
    for (plan, end) in ENDS.into_iter().chain(ENDS_WITHOUT_ERROR.map(|(plan, _)| (plan, "failed"))) {
        let (node, (tell, mut told)) = (Stage::new().node("a").await, mpsc::unbounded_channel());
        let make = move |term: Term| {
            let _ = tell.send(term.predecessor().work());
            (Planned(plan, term), ())
        };
        let election = node.election("l").lead_actor(make).await.unwrap();
        leads(&election).await;
        assert_outcome(&rests(&election).await.unwrap(), plan, end);
        told.recv().await.unwrap();
        assert_eq!(told.recv().await.unwrap().as_str(), end, "{plan:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_child_of_the_term_is_that_of_the_linked_child_which_has_stopped_it() {
    let node = Stage::new().node("a").await;
    for (plan, end) in ENDS.into_iter().chain(ENDS_WITHOUT_ERROR) {
        let work = async move |term: Term| {
            let (tell, told) = tokio::sync::oneshot::channel();
            term.spawn_child(Planned(plan, term.clone()), (), move |outcome| drop(tell.send(outcome)))?;
            Ok::<_, BoxError>(told.await?)
        };
        assert_outcome(&node.lease("l").hold(work).await.unwrap().output, plan, end);
    }
}

#[tokio::test(start_paused = true)]
async fn an_actor_of_the_term_ends_the_term_exactly_if_a_failure_has_ended_it() {
    let node = Stage::new().node("a").await;
    for (plan, end) in ENDS.into_iter().chain(ENDS_WITHOUT_ERROR) {
        let work = async move |term: Term| {
            term.spawn_actor(Planned(plan, term.clone()), ())?;
            Ok::<_, BoxError>(timeout(5 * SECOND, pending::<()>()).await.is_err())
        };
        for error in [node.lease("l").hold(work).await.err(), node.lease("l").hold_scoped(work).await.err()] {
            assert_eq!(
                error.as_ref().map(|error| error.to_string().ends_with("planned")),
                (end == "failed").then_some(true),
                "{plan:?}: {error:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn work_has_not_finished_if_an_actor_that_it_has_waited_for_fails_in_its_stop() {
    let node = Stage::new().node("a").await;
    let work = async |term: Term| {
        Ok::<_, BoxError>(term.spawn_actor(Planned(FailsInStop, term.clone()), ())?.wait(None).await?)
    };
    let next = async || {
        node.lease("l")
            .hold(async |term: Term| Ok::<_, BoxError>(term.predecessor().work()))
            .await
            .unwrap()
            .output
    };
    let _ = node.lease("l").hold(work).await;
    assert_eq!(next().await, WorkEnd::Failed);
    let _ = node.lease("l").hold_scoped(work).await;
    assert_eq!(next().await, WorkEnd::Failed);
}
