//! Call the actor that [`leasehold`] has elected from any replica, and subscribe to its events.
//!
//! A call is answered, [not delivered](CallError::NotDelivered), or its outcome is [unknown](CallError::Unknown). Calls
//! wait while the leader changes, and a planned handoff loses none. `docs/guide/services.md` has a whole example.
//!
//! # Map
//! * [`protocol!`] and [`Protocol`]: the types that callers and the actor share.
//! * [`Network`]: a node's connections, and its listener. [`Transport`]: how they are secured.
//! * [`Reply`], [`Peer`], [`Publisher`], [`ServiceMessage`] and [`Service`]: the side of the actor.
//! * [`call!`], [`Proxy`], [`Sharded`] and [`Subscription`]: the side of its callers.
//!
//! The feature `tls`, which is on by default, adds mutual TLS.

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
mod reply;
mod ring;
mod server;
mod support;
mod transport;
mod unary;
mod wire;

pub use error::{CallError, Gap, NetworkError, PublishError, Reason};
pub use network::{Network, NetworkBuilder};
pub use peer::Peer;
pub use protocol::{Protocol, Service, ServiceMessage};
pub use proxy::{Credit, Event, Proxy, Sharded, Subscription};
pub use reply::Reply;
pub use server::Publisher;
pub use transport::Transport;

use support::{CANCELLED, TARGET, Task, lock, record_error};
