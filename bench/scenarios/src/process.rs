//! A node that can be cut off from the store, and can crash.

use std::sync::Arc;

use anyhow::Result;
use leasehold::ractor::{Actor, ActorRef};
use leasehold::store::DriverStore;
use leasehold::{BoxError, MemoryStore, Node, TokioClock};
use tokio::sync::watch;

use crate::link::{Link, LinkState};

pub(crate) struct Process {
    pub(crate) node: Node,
    link: watch::Sender<LinkState>,
    supervisor: ActorRef<()>,
}

impl Process {
    pub(crate) async fn start(store: &MemoryStore, id: &str) -> Result<Self> {
        let (link, state) = watch::channel(LinkState::HEALTHY);
        let store = DriverStore::on(Link { remote: store.driver().clone(), state });
        let (supervisor, _) = Actor::spawn(None, Supervisor, ()).await?;
        let node = Node::builder(Arc::new(store))
            .replica(id)
            .clock(Arc::new(TokioClock::new()))
            .supervised_by(supervisor.get_cell())
            .start()
            .await?;
        Ok(Self { node, link, supervisor })
    }

    pub(crate) fn set_link(&self, state: LinkState) {
        self.link.send_replace(state);
    }

    /// Ends all its actors, and lets no further request reach the store. Its leases have to expire.
    pub(crate) fn kill(&self) {
        self.set_link(LinkState::Silent);
        self.supervisor.kill();
    }
}

struct Supervisor;

impl Actor for Supervisor {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        Ok(())
    }
}
