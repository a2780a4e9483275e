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
mod limits;
mod method;
mod network;
mod peer;
mod protocol;
mod proxy;
mod reply;
mod ring;
mod server;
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

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Of all spans and log messages.
const TARGET: &str = "leasehold::service";

/// The `error.type` of a call that its caller has dropped.
const CANCELLED: &str = "cancelled";

fn record_error(span: &tracing::Span, error: &CallError) {
    span.record("error.type", error.reason().kind());
    span.record("otel.status_code", "ERROR");
    span.record("otel.status_description", tracing::field::display(error));
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No change under these locks can be left half done.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A task that ends with its owner.
struct Task(tokio::task::JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}
