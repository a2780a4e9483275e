//! An importer has a supervisor for each feed, which restarts its reader. A reader flushes its records when it stops.

use ractor::{Actor, ActorProcessingErr, ActorRef, SupervisionEvent};
use std::time::Duration;

type Result<T = ()> = std::result::Result<T, ActorProcessingErr>;

pub(crate) struct Importer;

impl Actor for Importer {
    type Msg = ();
    type State = ();
    type Arguments = &'static [&'static str];

    async fn pre_start(&self, me: ActorRef<()>, feeds: Self::Arguments) -> Result {
        for feed in feeds {
            me.spawn_linked(None, Supervisor { feed }, ()).await?;
        }
        Ok(())
    }

    async fn post_stop(&self, me: ActorRef<()>, (): &mut ()) -> Result {
        me.stop_children_and_wait(None, None).await;
        Ok(())
    }
}

struct Supervisor {
    feed: &'static str,
}

impl Supervisor {
    async fn start_reader(&self, me: ActorRef<()>) -> Result {
        me.spawn_linked(Some(self.feed.into()), Reader { feed: self.feed }, ()).await?;
        Ok(())
    }
}

impl Actor for Supervisor {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, me: ActorRef<()>, (): ()) -> Result {
        self.start_reader(me).await
    }

    async fn handle_supervisor_evt(&self, me: ActorRef<()>, event: SupervisionEvent, (): &mut ()) -> Result {
        if let SupervisionEvent::ActorFailed(_, error) = event {
            println!("restarting the reader of {}: {error}", self.feed);
            self.start_reader(me).await?;
        }
        Ok(())
    }

    async fn post_stop(&self, me: ActorRef<()>, (): &mut ()) -> Result {
        me.stop_children_and_wait(None, None).await;
        Ok(())
    }
}

struct Reader {
    feed: &'static str,
}

struct Read;

impl Actor for Reader {
    type Msg = Read;
    /// The number of records in its buffer.
    type State = u32;
    type Arguments = ();

    async fn pre_start(&self, me: ActorRef<Read>, (): ()) -> Result<u32> {
        me.cast(Read)?;
        Ok(0)
    }

    async fn handle(&self, me: ActorRef<Read>, Read: Read, buffered: &mut u32) -> Result {
        *buffered += 1;
        println!("reading {}", self.feed);
        me.send_after(Duration::from_secs(1), || Read);
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Read>, buffered: &mut u32) -> Result {
        tokio::time::sleep(Duration::from_millis(300)).await;
        println!("flushed the records of {}: {buffered}", self.feed);
        Ok(())
    }
}
