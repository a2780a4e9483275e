//! The first cause of a failure reaches the outcome, whatever fails after it.

use crate::actors::stage::{SECOND, Stage, leads, rests};
use leasehold::{BoxError, Term, Tree, observe::WorkerOutcome};
use ractor::{Actor, ActorRef, RpcReplyPort, SupervisionEvent};
use tokio::time::sleep;

/// How a parent fails after its child.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Parent {
    ErrsInStop,
    PanicsInStop,
    ErrsInCall,
    PanicsInCall,
    ErrsInSupervision,
    /// Returns the child's error as its own.
    Escalates,
}
use Parent::*;

enum Msg {
    Go,
    Fail(RpcReplyPort<()>),
}

#[cfg(feature = "cluster")]
impl ractor::Message for Msg {}

#[derive(Debug, thiserror::Error)]
#[error("bad event")]
struct BadEvent(#[source] std::io::Error);

struct Child;

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Child {
    type Msg = Msg;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Msg>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<Msg>, message: Msg, (): &mut ()) -> Result<(), BoxError> {
        if let Msg::Fail(reply) = message {
            drop(reply);
        }
        Err(BadEvent(std::io::Error::other("no such column")).into())
    }
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl Actor for Parent {
    type Msg = Msg;
    type State = ActorRef<Msg>;
    type Arguments = ();

    async fn pre_start(&self, me: ActorRef<Msg>, (): ()) -> Result<ActorRef<Msg>, BoxError> {
        me.cast(Msg::Go)?;
        me.cast(Msg::Go)?;
        Ok(Actor::spawn_linked(None, Child, (), me.get_cell()).await?.0)
    }

    async fn handle(&self, _: ActorRef<Msg>, _: Msg, child: &mut ActorRef<Msg>) -> Result<(), BoxError> {
        sleep(SECOND).await;
        assert!(child.call(Msg::Fail, None).await.is_ok(), "a message was handled after the failure");
        match self {
            ErrsInCall => Err("child is gone".into()),
            PanicsInCall => panic!("child is gone"),
            _ => Ok(()),
        }
    }

    async fn post_stop(&self, _: ActorRef<Msg>, _: &mut ActorRef<Msg>) -> Result<(), BoxError> {
        match self {
            ErrsInStop => Err("child is gone".into()),
            PanicsInStop => panic!("child is gone"),
            _ => panic!("a failed actor was stopped"),
        }
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<Msg>,
        event: SupervisionEvent,
        _: &mut ActorRef<Msg>,
    ) -> Result<(), BoxError> {
        let SupervisionEvent::ActorFailed(_, error) = event else { return Ok(()) };
        match self {
            ErrsInSupervision => return Err("child is gone".into()),
            Escalates => return Err(error),
            ErrsInStop | PanicsInStop => me.stop(None),
            ErrsInCall | PanicsInCall => panic!("a failed actor has supervised"),
        }
        Ok(())
    }
}

const PARENTS: [Parent; 6] =
    [ErrsInStop, PanicsInStop, ErrsInCall, PanicsInCall, ErrsInSupervision, Escalates];

#[track_caller]
fn assert_child_is_first(parent: Parent, text: &str) {
    let (_, later) =
        text.split_once("bad event: no such column").unwrap_or_else(|| panic!("{parent:?}: {text}"));
    let is_right = if parent == Escalates { later.is_empty() } else { later.ends_with("child is gone") };
    assert!(is_right, "{parent:?}: {text}");
}

#[tokio::test(start_paused = true)]
async fn a_root_that_fails_after_its_child_reports_the_error_of_the_child_first() {
    for parent in PARENTS {
        let node = Stage::new().node("a").await;
        let election = node.election("l").lead_tree(move |_| Tree::new(parent, ())).await.unwrap();
        leads(&election).await;
        let Some(WorkerOutcome::Failed(why)) = rests(&election).await else { panic!("{parent:?}") };
        assert_child_is_first(parent, &why);
    }
}

#[tokio::test(start_paused = true)]
async fn an_actor_of_the_term_that_fails_after_its_child_reports_the_error_of_the_child_first() {
    let node = Stage::new().node("a").await;
    for parent in PARENTS {
        let work = async move |term: Term| {
            term.spawn_actor(parent, ())?;
            sleep(5 * SECOND).await;
            Ok::<_, BoxError>(())
        };
        assert_child_is_first(parent, &node.lease("l").hold(work).await.unwrap_err().to_string());
    }
}
