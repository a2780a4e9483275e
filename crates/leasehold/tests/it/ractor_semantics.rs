//! Facts about ractor on which leasehold's safety rests, and which no test of its own actors would show.
//!
//! ractor calls none of them a promise. If an upgrade changes one, the test's comment says which rule of ours is at stake.

use leasehold::BoxError;
use leasehold_testkit::steps::{PATIENCE, within};
use ractor::{
    Actor, ActorCell, ActorRef, ActorRuntime, ActorStatus, MessagingErr, SpawnErr, SupervisionEvent,
};
use std::{future::pending, sync::mpsc};
use tokio::{
    sync::{oneshot, watch},
    task::{AbortHandle, JoinHandle},
};

/// What an actor has begun.
#[derive(Clone, Debug, PartialEq)]
enum Step {
    PreStart,
    PostStart,
    Handle,
    /// The rest of a handler that has waited.
    Resume,
    /// The message with this number.
    Read(u8),
    PostStop,
    /// A child has terminated, for this reason.
    Told(Option<String>),
}

enum Cue {
    /// Never ends. The handler's future owns the probe.
    Hang(Option<Probe>),
    /// Moves the probe into the state.
    Keep(Probe),
    /// Ends when the sender is dropped.
    Wait(oneshot::Receiver<()>),
    Number(u8),
    Fail,
    Panic,
}

#[cfg(feature = "cluster")]
impl ractor::Message for Cue {}

/// Tells, as it is dropped, whether its actor's task had finished and whether the actor counted as stopped.
struct Probe(AbortHandle, ActorCell, mpsc::Sender<(bool, bool)>);

impl Probe {
    fn of(player: &Player, task: &JoinHandle<()>) -> (Self, mpsc::Receiver<(bool, bool)>) {
        let (tell, told) = mpsc::channel();
        (Self(task.abort_handle(), player.actor.get_cell(), tell), told)
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        let _ = self.2.send((self.0.is_finished(), self.1.get_status() == ActorStatus::Stopped));
    }
}

struct Puppet {
    hangs_in: Option<Step>,
    steps: watch::Sender<Vec<Step>>,
}

impl Puppet {
    async fn begin(&self, step: Step) -> Result<(), BoxError> {
        self.steps.send_modify(|steps| steps.push(step.clone()));
        if self.hangs_in == Some(step) { pending().await } else { Ok(()) }
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Puppet {
    type Msg = Cue;
    type State = Option<Probe>;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Cue>, (): ()) -> Result<Self::State, BoxError> {
        self.begin(Step::PreStart).await.map(|()| None)
    }

    async fn post_start(&self, _: ActorRef<Cue>, _: &mut Self::State) -> Result<(), BoxError> {
        self.begin(Step::PostStart).await
    }

    async fn post_stop(&self, _: ActorRef<Cue>, _: &mut Self::State) -> Result<(), BoxError> {
        self.begin(Step::PostStop).await
    }

    async fn handle(&self, _: ActorRef<Cue>, cue: Cue, kept: &mut Self::State) -> Result<(), BoxError> {
        self.begin(Step::Handle).await?;
        match cue {
            Cue::Hang(_probe) => pending().await,
            Cue::Keep(probe) => *kept = Some(probe),
            Cue::Wait(gate) => {
                let _ = gate.await;
                self.begin(Step::Resume).await?;
            }
            Cue::Number(number) => self.begin(Step::Read(number)).await?,
            Cue::Fail => return Err("planned".into()),
            Cue::Panic => panic!("planned"),
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        _: ActorRef<Cue>,
        event: SupervisionEvent,
        _: &mut Self::State,
    ) -> Result<(), BoxError> {
        match event {
            SupervisionEvent::ActorTerminated(_, _, reason) => self.begin(Step::Told(reason)).await,
            _ => Ok(()),
        }
    }
}

/// A puppet from outside.
struct Player {
    actor: ActorRef<Cue>,
    steps: watch::Receiver<Vec<Step>>,
}

impl Player {
    /// Spawns it as a renewer spawns its worker: without waiting for its start.
    fn spawn(
        parent: Option<&Self>,
        hangs_in: Option<Step>,
    ) -> (Self, JoinHandle<Result<JoinHandle<()>, SpawnErr>>) {
        let (sender, steps) = watch::channel(Vec::new());
        let puppet = Puppet { hangs_in, steps: sender };
        let spawned = match parent {
            Some(parent) => ActorRuntime::spawn_linked_instant(None, puppet, (), parent.actor.get_cell()),
            None => ActorRuntime::spawn_instant(None, puppet, ()),
        };
        let (actor, start) = spawned.unwrap();
        (Self { actor, steps }, start)
    }

    async fn start(parent: Option<&Self>, hangs_in: Option<Step>) -> (Self, JoinHandle<()>) {
        let (player, start) = Self::spawn(parent, hangs_in);
        player.reaches(Step::PostStart).await;
        (player, start.await.unwrap().unwrap())
    }

    async fn reaches(&self, step: Step) {
        within(self.steps.clone().wait_for(|steps| steps.contains(&step))).await.unwrap();
    }

    async fn hang(&self, probe: Option<Probe>) {
        self.actor.cast(Cue::Hang(probe)).unwrap();
        self.reaches(Step::Handle).await;
    }

    /// Whether it ends by itself, and without its `post_stop`.
    async fn is_killed(&self) -> bool {
        let has_ended = self.actor.wait(Some(PATIENCE)).await.is_ok();
        has_ended && !self.steps.borrow().contains(&Step::PostStop)
    }
}

/// **I5**, B84, the safety argument itself: whatever ends the renewer ends the worker and the worker's own children, at
/// their next await, with no mailbox in between. A graceful end of the renewer is no exception.
#[tokio::test(start_paused = true)]
async fn every_end_of_a_parent_kills_its_descendants_without_post_stop() {
    for end in ["stop", "fail", "panic", "kill", "abort"] {
        let (renewer, task) = Player::start(None, None).await;
        let (busy, _) = Player::start(Some(&renewer), None).await;
        let (grandchild, _) = Player::start(Some(&busy), None).await;
        let (idle, _) = Player::start(Some(&renewer), None).await;
        let (starting, _) = Player::start(Some(&renewer), Some(Step::PostStart)).await;
        let (asked, _) = Player::start(Some(&renewer), None).await;
        for player in [&busy, &grandchild, &asked] {
            player.hang(None).await;
        }
        asked.actor.stop(None);
        match end {
            "stop" => renewer.actor.stop(None),
            "fail" => renewer.actor.cast(Cue::Fail).unwrap(),
            "panic" => renewer.actor.cast(Cue::Panic).unwrap(),
            "kill" => renewer.actor.kill(),
            _ => task.abort(),
        }
        for (at, player) in [busy, grandchild, idle, starting, asked].iter().enumerate() {
            assert!(player.is_killed().await, "{end}, descendant {at}");
        }
    }
}

/// I5: a child that drains, or is in its `post_stop`, is exempt from its parent's kill. So a loss kills the worker through
/// its own cell as well, which must still work.
#[tokio::test(start_paused = true)]
#[allow(clippy::disallowed_methods, reason = "a user's worker may drain itself")]
async fn a_kill_reaches_an_actor_that_drains_or_is_in_its_post_stop() {
    let (draining, drains) = Player::start(None, None).await;
    draining.hang(None).await;
    draining.actor.drain().unwrap();
    draining.actor.kill();
    within(drains).await.unwrap();

    let (stopping, stops) = Player::start(None, Some(Step::PostStop)).await;
    stopping.actor.stop(None);
    stopping.reaches(Step::PostStop).await;
    stopping.actor.kill();
    within(stops).await.unwrap();
}

/// I5: no child can slip in behind the kill of the others.
#[tokio::test(start_paused = true)]
async fn a_parent_that_has_begun_to_end_refuses_a_child() {
    for hangs_in in [Some(Step::PostStop), None] {
        let (renewer, _) = Player::start(None, hangs_in.clone()).await;
        renewer.actor.stop(None);
        renewer.reaches(Step::PostStop).await;
        let (worker, start) = Player::spawn(Some(&renewer), None);
        assert!(within(start).await.unwrap().is_err(), "{hangs_in:?}");
        assert!(!worker.steps.borrow().contains(&Step::PostStart), "{hangs_in:?}");
    }
}

/// I4: a term may be lost between the call that spawns the worker and the first poll of its task.
#[tokio::test(start_paused = true)]
async fn kill_before_the_first_poll_keeps_pre_start_from_running() {
    let (worker, start) = Player::spawn(None, None);
    worker.actor.kill();
    assert!(within(start).await.unwrap().is_err() && worker.is_killed().await);
    assert_eq!(*worker.steps.borrow(), []);
}

/// The last resort of I4: a kill waits in no queue, so it overtakes a stop and all messages.
#[tokio::test(start_paused = true)]
async fn kill_overtakes_stop() {
    for is_busy in [true, false] {
        let (worker, task) = Player::start(None, None).await;
        if is_busy {
            worker.hang(None).await;
        }
        let before = worker.steps.borrow().clone();
        worker.actor.cast(Cue::Number(1)).unwrap();
        worker.actor.stop(None);
        worker.actor.kill();
        within(task).await.unwrap();
        assert_eq!(*worker.steps.borrow(), before, "I4, busy: {is_busy}");
    }
}

/// A child's end overtakes every message that was sent before it. So an election sends the end of its holder to itself as a
/// message, which then follows the holder's report. The test tries all orders of three messages and three ends.
#[tokio::test(start_paused = true)]
async fn supervision_overtakes_all_messages_and_each_keeps_its_order() {
    for order in (0_u8..64).filter(|bits| bits.count_ones() == 3) {
        let is_message = |at: &u8| order & (1 << at) != 0;
        let (parent, _) = Player::start(None, None).await;
        let mut children = Vec::new();
        for _ in 0..3 {
            children.push(Player::start(Some(&parent), None).await);
        }
        let (open, gate) = oneshot::channel();
        parent.actor.cast(Cue::Wait(gate)).unwrap();
        parent.reaches(Step::Handle).await;
        for at in 0..6 {
            if is_message(&at) {
                parent.actor.cast(Cue::Number(at)).unwrap();
            } else {
                let (child, task) = children.pop().unwrap();
                child.actor.stop(Some(at.to_string()));
                within(task).await.unwrap();
            }
        }
        drop(open);

        let (messages, ends): (Vec<_>, Vec<_>) = (0..6).partition(is_message);
        let mut expected = vec![Step::PreStart, Step::PostStart, Step::Handle, Step::Resume];
        expected.extend(ends.iter().map(|at| Step::Told(Some(at.to_string()))));
        expected.extend(messages.iter().flat_map(|at| [Step::Handle, Step::Read(*at)]));
        within(parent.steps.clone().wait_for(|steps| steps.len() >= expected.len())).await.unwrap();
        assert_eq!(*parent.steps.borrow(), expected, "{order:#08b}");
        parent.actor.kill();
    }
}

/// I5: a worker may have children of its own by the time its `pre_start` is killed.
#[tokio::test(start_paused = true)]
async fn children_made_in_a_pre_start_that_is_killed_end_with_it() {
    let (worker, _) = Player::spawn(None, Some(Step::PreStart));
    worker.reaches(Step::PreStart).await;
    let (assistant, _) = Player::start(Some(&worker), None).await;
    worker.actor.kill();
    assert!(assistant.is_killed().await);
}

/// What I6 rests on: neither the `JoinHandle` nor `wait` returns before the handler's future has been dropped.
#[tokio::test(start_paused = true)]
async fn joining_and_waiting_outlast_the_drop_of_the_handlers_future() {
    for by_parent in [false, true] {
        let (renewer, _) = Player::start(None, None).await;
        let (worker, task) = Player::start(Some(&renewer), None).await;
        let (probe, dropped) = Probe::of(&worker, &task);
        worker.hang(Some(probe)).await;
        if by_parent { &renewer } else { &worker }.actor.kill();
        within(task).await.unwrap();
        assert_eq!(dropped.try_recv(), Ok((false, false)), "by its parent: {by_parent}");
    }
}

/// A worker that failed is `Stopped` before its state has been dropped. So the join of I6 is the `JoinHandle`.
#[tokio::test(start_paused = true)]
async fn joining_outlasts_the_drop_of_a_failed_actors_state() {
    let (worker, task) = Player::start(None, None).await;
    let (probe, dropped) = Probe::of(&worker, &task);
    worker.actor.cast(Cue::Keep(probe)).unwrap();
    worker.actor.cast(Cue::Fail).unwrap();
    within(task).await.unwrap();
    assert!(matches!(dropped.try_recv(), Ok((false, _))));
}

/// A worker whose runtime was shut down counts as killed by this reason, and otherwise as finished. ractor reports it only
/// since 0.16.5, which is why that is our lowest version.
#[tokio::test(start_paused = true)]
async fn an_aborted_task_is_reported_as_cancelled() {
    let (renewer, _) = Player::start(None, None).await;
    let (_worker, task) = Player::start(Some(&renewer), None).await;
    task.abort();
    renewer.reaches(Step::Told(Some("actor_task_cancelled".into()))).await;
}

/// I7: what a message carries undoes itself when it is dropped, and a release that could not be sent is answered by its sender.
#[tokio::test(start_paused = true)]
async fn messages_are_dropped_with_their_actor_and_later_ones_come_back() {
    let (player, task) = Player::start(None, None).await;
    let (probe, dropped) = Probe::of(&player, &task);
    player.hang(None).await;
    player.actor.cast(Cue::Keep(probe)).unwrap();
    player.actor.kill();
    within(task).await.unwrap();
    assert!(dropped.try_recv().is_ok(), "dropped by the join at the latest");
    assert!(matches!(player.actor.cast(Cue::Fail), Err(MessagingErr::SendErr(Cue::Fail))));
}
