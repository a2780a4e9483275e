//! A replica that serves guests, with the fields of an earlier or of a later program. It answers one order for each line of its input,
//! and leaves when the input ends.
//!
//! `write.sh` also builds this file as an example of releases since 0.1.8, so it may use only what all of them have.
//!
//! `REPLICA` is its name. `DATABASE` keeps both the entities and the leases. With `LATER`, it is the later program.
//! Each order adds a visit to a state or a checkpoint, and is answered with the value that it has read.

use leasehold::{BoxError, Node, Term};
use leasehold_entity::{Entities, Entity, Storage, Turn};
use leasehold_service::{Network, Reply, Transport, call, protocol};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{env, time::Duration};
use tokio::sync::mpsc;

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
enum Msg {
    Visit(Reply<String>),
}

protocol!(Msg, name = "guest");

trait Fields: Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    fn visit(&mut self);
}

#[derive(Default, Serialize, Deserialize)]
struct Earlier {
    #[serde(default)]
    points: u64,
    visits: Vec<EarlierVisit>,
}

#[derive(Serialize, Deserialize)]
struct EarlierVisit {
    id: usize,
}

impl Fields for Earlier {
    fn visit(&mut self) {
        self.points += 5;
        self.visits.push(EarlierVisit { id: self.visits.len() + 1 });
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Later {
    /// The earlier program keeps this beside its alias, so only the mark of a kept field makes such a row readable.
    #[serde(alias = "points")]
    credit: u64,
    consent: Option<bool>,
    visits: Vec<LaterVisit>,
}

#[derive(Serialize, Deserialize)]
struct LaterVisit {
    id: usize,
    floor: Option<u64>,
}

impl Fields for Later {
    fn visit(&mut self) {
        self.consent = Some(false);
        self.visits.push(LaterVisit { id: self.visits.len() + 1, floor: Some(0) });
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Guest<F>(F);

impl<F: Fields> Entity for Guest<F> {
    const KIND: &'static str = "guest";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, Msg::Visit(reply): Msg, _: &mut Turn<Self>) -> Result<(), BoxError> {
        reply.send(serde_json::to_string(&self.0)?);
        self.0.visit();
        Ok(())
    }
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn main() -> Result<(), BoxError> {
    if env::var_os("LATER").is_some() {
        Box::pin(serve::<Later>()).await
    } else {
        Box::pin(serve::<Earlier>()).await
    }
}

async fn serve<F: Fields>() -> Result<(), BoxError> {
    let url = env::var("DATABASE")?;
    let name = env::var("REPLICA")?;
    let node = Node::builder(leasehold::connect(&url).await?).replica(name.as_str()).start().await?;
    let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
    let storage = Storage::connect(&url).await?;
    let group = node.shards("guests", 1).ttl(MINUTE).settle(Duration::ZERO).crash_witness(true);
    let _shards = storage.host::<Guest<F>>(()).strict(true).serve(&network, group).await?;
    let guests = Entities::<Msg>::new(&network, "guests", 1)?;
    println!("ready");

    let (sender, mut orders) = mpsc::unbounded_channel();
    std::thread::spawn(move || std::io::stdin().lines().try_for_each(|line| sender.send(line).ok()));
    while let Some(order) = orders.recv().await {
        let order = order?;
        let answer = match order.split_once(' ') {
            Some(("state", key)) => call!(guests.key(key), Msg::Visit)?,
            Some(("checkpoint", lease)) => visit_checkpoint::<F>(&node, storage.clone(), lease).await?,
            _ => return Err(format!("unknown order: {order}").into()),
        };
        println!("answer: {answer}");
    }
    println!("stopped: {:?}", node.shutdown(MINUTE).await);
    Ok(())
}

async fn visit_checkpoint<F: Fields>(node: &Node, storage: Storage, lease: &str) -> Result<String, BoxError> {
    let work = move |term: Term| async move {
        let mut checkpoint = storage.checkpoint(&term).await?.strict(true);
        let mut fields = checkpoint.load::<F>(1)?.unwrap_or_default();
        let read = serde_json::to_string(&fields)?;
        fields.visit();
        checkpoint.save(1, &fields).await?;
        Ok::<_, BoxError>(read)
    };
    Ok(node.lease(lease).ttl(MINUTE).wait(MINUTE).hold(work).await?.output)
}
