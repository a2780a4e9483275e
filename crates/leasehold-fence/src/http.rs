//! HTTP requests with fencing tokens: a `tower` layer for services, which compares tokens, and one for
//! clients, which sends them.
//!
//! A *mark* is the highest fencing token that a resource has accepted for a lease; a [`Mark`](crate::Mark)
//! identifies one by resource and lease. A *gate* is the lock that keeps requests with higher tokens waiting
//! while a handler runs.
//!
//! A request carries the token in two headers: `Fence-Token`, a whole number, and `Fence-Lease`, the name of
//! its lease in UTF-8, in which every character except letters, digits and `-._~/:` is percent-encoded.
//!
//! ```
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use axum::{Extension, Router, routing::put};
//! use leasehold_fence::{Fence, Mark};
//! use leasehold_fence::http::FenceLayer;
//!
//! async fn set_price(Extension(fence): Extension<Fence>) { /* with the fence in the row, if there are several replicas */ }
//!
//! let mark = Mark::new("prices", "price-feed")?;
//! let app: Router = Router::new().route("/prices", put(set_price)).layer(FenceLayer::new(mark));
//! # Ok(())
//! # }
//! ```
//!
//! A client sends its requests through a [`PresentLayer`], or adds [`headers`] to them:
//!
//! ```no_run
//! # async fn example(client: reqwest::Client, grant: leasehold_core::Grant) -> Result<(), Box<dyn std::error::Error>> {
//! let (headers, time) = leasehold_fence::http::headers(grant.name(), &grant)?; // Err(Lost) once the term is over
//! let request = client.put("http://prices/prices").headers(headers).timeout(time.unwrap_or(std::time::Duration::MAX));
//! let answer = request.send().await?;
//! if let Some(stale) = leasehold_fence::http::stale(answer.status(), answer.headers()) {
//!     // A successor was there: `term.outranked(stale)`.
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Responses
//! | status | when | in gRPC |
//! |---|---|---|
//! | 409 | the token is lower than an accepted one; the response contains both | `FAILED_PRECONDITION` |
//! | 428 | there is no token, and the method is not GET, HEAD, OPTIONS or TRACE | `INVALID_ARGUMENT` |
//! | 400 | the token is not valid or belongs to another lease, or a header is repeated | `INVALID_ARGUMENT` |
//! | 503 | the mark cannot be read or raised, or handlers under lower fences have not ended within 30 s | `UNAVAILABLE` |
//!
//! Each of these responses carries a problem document (RFC 9457), with `presented` and `highest` if they are
//! known. If the handler was started and then cancelled, [`is_unknown`] returns `true`. After any other
//! refusal, the handler has not run.
//!
//! # What is guaranteed
//! After a fencing token was accepted, no handler starts under a lower one. A handler under a higher token
//! starts only after all handlers under lower tokens have ended. So the effects of handlers do not
//! interleave, although comparing and handling are two steps. Requests with the same token run concurrently,
//! also on several replicas.
//!
//! An admitted handler runs to completion, even if its client disconnects. A stalled upload cannot block a
//! higher fencing token, however: reading the request body then fails, and the response is 409. For servers
//! other than axum and tonic, see [`interruptible`].
//!
//! # What is not guaranteed
//! * Tasks that a handler spawns, and the body of its response, are not waited for.
//! * A handler that never ends makes all requests with higher fencing tokens fail. Set a timeout in the
//!   system that it writes to, such as PostgreSQL's `statement_timeout`.
//! * A timeout layer inside the fence layer can drop a handler whose statements are still running, which
//!   leaves those statements unfenced. Put timeout layers outside of the fence layer.
//! * The handler is dropped, with a 503 response, if the store of the marks is unreachable for 8 s, or within
//!   2 s after the gate is lost. Requests that the handler has already sent may still take effect, as after a
//!   crash. To prevent that, also check the token where the data is stored.
//! * [`InProcess`], the default, covers only one process, and is lost when that ends. For several replicas,
//!   or for lasting marks, pass a leasehold store to [`FenceLayer::marks`], or compare again where the data
//!   is stored.
//! * A token does not authenticate its sender. Every client that may send requests can also send a high
//!   token.
//!
//! # With several replicas, and under faults
//! | when | then |
//! |---|---|
//! | requests have the same token | they run concurrently, on up to 100 replicas of the service |
//! | a higher token comes | lower ones are refused from then on, and it waits for their running handlers. After 30 s, the response is `503` |
//! | a client disconnects | its handler runs to its end, and keeps the successor out until then |
//! | an upload stalls while a higher token waits | its body fails, and the response is `409`: at once, or within 2 s with marks in a store. On plain hyper, add `interruptible` |
//! | the store of the marks is not reached for 8 s, or loses the gate (noticed within 2 s) | the handler is dropped, and the response is `503` |
//! | a replica of the service crashes | a higher token waits for up to 10 s |
//!
//! If the handler was stopped, the response has the header `Fence-Outcome: unknown`, which `is_unknown`
//! reads. A statement that a dropped or crashed handler has sent can still take effect. So put timeout layers
//! outside of the fence layer. If the data is in a database, also compare the token there: handlers get it as
//! `Extension<Fence>`.

mod fence_headers;
mod in_process;
mod marks;
mod present;
mod refusal;
mod serve;
mod uncancellable;
mod upload;

pub use in_process::InProcess;
pub use marks::Marks;
pub use present::{Present, PresentLayer, headers, is_unknown, stale};
pub use serve::{FenceLayer, Fenced};
pub use upload::interruptible;

use ::http::HeaderName;

/// The header with the token.
pub const TOKEN: HeaderName = HeaderName::from_static("fence-token");
/// The header with the lease of the token.
pub const LEASE: HeaderName = HeaderName::from_static("fence-lease");
/// The response header with the highest accepted token.
pub const HIGHEST: HeaderName = HeaderName::from_static("fence-highest");
/// The response header, with the value `unknown`, of a request whose handler was stopped.
const OUTCOME: HeaderName = HeaderName::from_static("fence-outcome");
