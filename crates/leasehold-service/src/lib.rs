//! From any replica, call the actor that leasehold has elected, and subscribe to its events.
//!
//! A call is answered, [not delivered](CallError::NotDelivered), or its outcome is
//! [unknown](CallError::Unknown). Calls wait while the leader changes, and a planned handoff loses none.
//! [`docs/guide/services.md`](https://docs.rs/crate/leasehold-service/latest/source/docs/guide/services.md)
//! is the guide.
//!
//! # Examples
//! ```
//! use leasehold::service::prelude::*;
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! enum Msg {
//!     Add(u64, Reply<u64>),
//! }
//! protocol!(Msg, name = "counter");
//!
//! struct Counter;
//!
//! impl Actor for Counter {
//!     type Msg = Msg;
//!     type State = u64;
//!     type Arguments = ();
//!
//!     async fn pre_start(&self, _: ActorRef<Msg>, (): ()) -> Result<u64, BoxError> {
//!         Ok(0)
//!     }
//!
//!     async fn handle(&self, _: ActorRef<Msg>, msg: Msg, count: &mut u64) -> Result<(), BoxError> {
//!         let Msg::Add(amount, reply) = msg;
//!         *count += amount;
//!         reply.send(*count);
//!         Ok(())
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), leasehold::BoxError> {
//! let replica = Replica::in_memory().await?;
//! let election = replica.node.election("counter");
//! let counter = replica.serve_actor(election, |_term, _events| (Counter, ())).await?;
//! assert_eq!(call!(counter, Msg::Add, 5)?, 5);
//! # Ok(())
//! # }
//! ```
//!
//! # Map
//! * [`prelude`]: what most programs import.
//! * [`Replica`]: starts one process of a service, and shuts it down gracefully.
//! * [`protocol!`] and [`Protocol`]: the types that callers and the actor share.
//! * [`Network`]: a node's connections, and its listener.
//! * [`Transport`]: how those connections are secured.
//! * [`Reply`], [`Peer`], [`Publisher`] and [`ServiceMessage`]: what the actor uses.
//! * [`call!`], [`Proxy`], [`Sharded`], [`Partitioned`] and [`Subscription`]: what its callers use.
//!
//! # Features
//! The feature `tls`, which is on by default, adds mutual TLS. `telemetry` adds traces, metrics, health probes and
//! logging to [`Replica::from_env`].

#![cfg_attr(docsrs, feature(doc_cfg))]

mod budget;
mod error;
#[doc(hidden)]
pub mod extension;
mod health;
mod keyed;
mod limits;
mod method;
mod network;
mod peer;
mod protocol;
mod proxy;
mod readiness;
mod replica;
mod reply;
mod ring;
mod server;
mod successor;
mod support;
mod transport;
mod unary;
mod wire;

pub use error::{CallError, Gap, NetworkError, PublishError, Reason};
pub use network::{Network, NetworkBuilder};
pub use peer::Peer;
pub use protocol::{Protocol, ServiceMessage};
pub use proxy::{Credit, Event, Partitioned, Proxy, Sharded, Subscription};
pub use replica::{Replica, Stopping};
#[doc(hidden)]
pub use replica::{is_started_by_cargo, variable};
pub use reply::Reply;
pub use server::Publisher;
pub use transport::Transport;

/// What a service usually imports: `use leasehold::service::prelude::*;`.
pub mod prelude {
    pub use crate::{
        CallError, Network, Partitioned, Proxy, Publisher, Replica, Reply, Sharded, Stopping, Transport,
        call, protocol,
    };
    pub use leasehold_runtime::{
        BoxError, Node, Term, Tree,
        ractor::{Actor, ActorRef},
    };
}

use support::{CANCELLED, REMIND_EVERY, TARGET, lock, record_error};
