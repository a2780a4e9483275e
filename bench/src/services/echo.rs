//! The measured service.

use super::Request;
use leasehold::{BoxError, Notice, Worker};
use leasehold_service::{Protocol, Publisher, Reply, Service};
use ractor::{Actor, ActorRef};

pub(super) struct Echo(pub(super) Publisher<Self>);

pub(super) enum Msg {
    Request(Request, Reply<String>),
    Lease(Notice),
}

impl Actor for Echo {
    type Msg = Msg;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<Msg>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }

    async fn handle(&self, me: ActorRef<Msg>, msg: Msg, (): &mut ()) -> Result<(), BoxError> {
        match msg {
            Msg::Request((text, events), reply) => {
                (0..events).try_for_each(|_| self.0.publish(&text))?;
                reply.send(text);
            }
            Msg::Lease(Notice::Quiesce { .. }) => me.stop(None),
            Msg::Lease(_) => {}
        }
        Ok(())
    }
}

impl Worker for Echo {
    fn notice(notice: Notice) -> Msg {
        Msg::Lease(notice)
    }
}

impl Protocol for Echo {
    type Request = Request;
    type Reply = String;
    type Event = String;
}

impl Service for Echo {
    type Protocol = Self;

    fn request(request: Request, reply: Reply<String>) -> Msg {
        Msg::Request(request, reply)
    }
}
