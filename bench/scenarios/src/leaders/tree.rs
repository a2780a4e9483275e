//! A worker that is an actor, with a child that drains and hangs in a handler.

use std::future::pending;

use leasehold::ractor::{Actor, ActorRef};
use leasehold::{BoxError, Notice, Worker};

use super::record::TermProbe;
use super::worker::Program;

pub(super) struct Root;

impl Worker for Root {
    fn notice(notice: Notice) -> Notice {
        notice
    }
}

impl Actor for Root {
    type Msg = Notice;
    type State = Option<TermProbe>;
    type Arguments = Program;

    async fn pre_start(&self, me: ActorRef<Notice>, program: Program) -> Result<Self::State, BoxError> {
        let (session, _) = Actor::spawn_linked(None, StuckSession, (), me.get_cell()).await?;
        session.cast(())?;
        let mut probe = program.record.begin_term(0, program.replica, false);
        probe.begin_work();
        Ok(Some(probe))
    }

    async fn handle(
        &self,
        me: ActorRef<Notice>,
        notice: Notice,
        probe: &mut Self::State,
    ) -> Result<(), BoxError> {
        if matches!(notice, Notice::Quiesce { .. })
            && let Some(mut probe) = probe.take()
        {
            probe.on_flushed();
            me.stop(None);
        }
        Ok(())
    }
}

struct StuckSession;

impl Actor for StuckSession {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "the scenario is about a user's child that drains")]
    async fn handle(&self, me: ActorRef<()>, (): (), (): &mut ()) -> Result<(), BoxError> {
        me.drain()?;
        pending().await
    }
}
