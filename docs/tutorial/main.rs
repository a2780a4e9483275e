//! A shop whose carts are durable entities.

use axum::{
    Router,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    routing::post,
};
use leasehold::{BoxError, Node, shutdown::Signals};
use leasehold_entity::{Entities, Entity, Storage, Turn};
use leasehold_otel::Telemetry;
use leasehold_service::{Network, Reply, Transport, call, protocol};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Serialize, Deserialize)]
enum Msg {
    Add(String, Reply<String>),
}
protocol!(Msg, name = "cart");

#[derive(Default, Serialize, Deserialize)]
struct Cart {
    items: Vec<String>,
}

impl Entity for Cart {
    const KIND: &str = "cart";
    type Protocol = Msg;
    type Shared = String; // the name of this replica

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let Msg::Add(item, reply) = msg;
        reply.send(format!("{item} is item {}, on replica {}\n", self.items.len() + 1, turn.shared()));
        self.items.push(item);
        Ok(())
    }
}

async fn add(
    State(carts): State<Entities<Msg>>,
    Path(customer): Path<String>,
    headers: HeaderMap,
    item: String,
) -> Result<String, (StatusCode, String)> {
    let mut cart = carts.key(customer);
    if let Some(id) = headers.get("Idempotency-Key") {
        cart = cart.once(String::from_utf8_lossy(id.as_bytes()));
    }
    call!(cart, Msg::Add, item).map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, error.to_string()))
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let args: Vec<String> = std::env::args().collect();
    let [_, name, port] = &args[..] else { return Err("usage: shop NAME PORT".into()) };
    let mut signals = Signals::install()?;
    let telemetry = Telemetry::from_env("shop")?;
    telemetry.install()?;

    let store = leasehold::connect("sqlite:leases.db").await?;
    let node = telemetry.observe(Node::builder(store).replica(name.as_str())).start().await?;
    let network = Network::builder(&node, Transport::loopback()).listen("127.0.0.1:0").start().await?;
    let storage = Storage::connect("sqlite:shop.db").await?;
    let group = node.shards("carts", 16).crash_witness(true);
    let _shards = storage.host::<Cart>(name.clone()).serve(&network, group).await?;

    let carts = Entities::<Msg>::new(&network, "carts", 16)?;
    let app = Router::new().route("/carts/{customer}", post(add)).with_state(carts);
    let listener = tokio::net::TcpListener::bind(format!("127.0.0.1:{port}")).await?;
    println!("{name} listens on {}", listener.local_addr()?);
    axum::serve(listener, app).with_graceful_shutdown(async move { signals.wait().await }).await?;

    println!("stopped: {:?}", node.shutdown(Duration::from_secs(20)).await);
    drop(telemetry); // sends the last spans
    Ok(())
}
