use leasehold::ractor::{Actor, ActorRef, SupervisionEvent};
use leasehold::{BoxError, Election, Node, Term, Tree};
use leasehold_fence::sqlite::{Database, Opened};
use leasehold_otel::Telemetry;
use std::time::Duration;
use tour::{commit, connect, next_record, read_offset};

const FEED: &str = "orders";
type Context = (Term, Database);

struct Importer;
struct Next;
struct Progress {
    term: Term,
    ledger: Opened,
    offset: i64,
}

impl Actor for Importer {
    type Msg = Next;
    type State = Progress;
    type Arguments = Context;

    async fn pre_start(&self, myself: ActorRef<Next>, (term, db): Context) -> Result<Progress, BoxError> {
        let ledger = term.open("ledger", db).await?;
        let offset = read_offset(&ledger, FEED).await?;
        myself.cast(Next)?;
        Ok(Progress { term, ledger, offset })
    }

    async fn handle(&self, myself: ActorRef<Next>, _: Next, state: &mut Progress) -> Result<(), BoxError> {
        let record = next_record(state.offset).await;
        state.offset += 1;
        commit(&state.ledger, FEED, &record, state.offset).await?;
        println!("{FEED}: {record} under token {}", state.term.fence());
        if state.offset % 5 == 0 {
            return Err("the broker has disconnected".into()); // to show a restart
        }
        Ok(myself.cast(Next)?)
    }
}

struct Supervisor;

impl Actor for Supervisor {
    type Msg = ();
    type State = Context;
    type Arguments = Context;

    async fn pre_start(&self, myself: ActorRef<()>, context: Context) -> Result<Context, BoxError> {
        Actor::spawn_linked(None, Importer, context.clone(), myself.get_cell()).await?;
        Ok(context)
    }

    async fn handle_supervisor_evt(
        &self,
        myself: ActorRef<()>,
        event: SupervisionEvent,
        context: &mut Context,
    ) -> Result<(), BoxError> {
        if let SupervisionEvent::ActorFailed(_, error) = event {
            println!("restarting the importer: {error}");
            Actor::spawn_linked(None, Importer, context.clone(), myself.get_cell()).await?;
        }
        Ok(())
    }
}

async fn elect(node: &Node, db: Database) -> Result<Election, BoxError> {
    Ok(node.election(FEED).lead_tree(move |term| Tree::new(Supervisor, (term, db.clone()))).await?)
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let telemetry = Telemetry::from_env("tour")?;
    telemetry.install()?;
    let store = leasehold::connect("sqlite:leases.db").await?;
    let node = telemetry.observe(Node::builder(store)).start().await?;
    println!("this is process {}", std::process::id());
    let _election = elect(&node, connect("ledger.db")?).await?;
    // At Ctrl-C, this hands the work over, and sends the last spans.
    telemetry.run(&node, Duration::from_secs(20), std::future::pending::<()>()).await?;
    Ok(())
}
