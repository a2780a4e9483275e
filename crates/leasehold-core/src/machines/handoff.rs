//! The protocol of a [handoff](crate::handoff).
//!
//! Two pure state machines, the leader's [`TermEnd`](crate::term_end::TermEnd) and the candidate's
//! [`Successor`], exchange [`HandoffMessage`]s.
//!
//! The messages only save time: the lease's record in the store decides who holds it. A forged message can
//! waste time, but cannot grant or release a lease, or start a worker.
//!
//! # The steps
//! An election begins a handoff when it is asked to hand over, when it steps down, and when it is stopped.
//!
//! * The leader sends `Propose` to a candidate, and repeats it after each `answer` timeout of the [`Plan`].
//!   Its worker keeps running. `term_end/search.rs` says when further candidates are asked.
//! * The candidate warms up, and responds with `Ready` or `Decline`. If that takes over a second, it sends
//!   `WarmingUp`, and again for each repeated proposal.
//! * The leader asks its worker to stop, and waits until it has ended (invariant I6). If the successor
//!   withdraws before then, the request to stop is withdrawn too, and a worker that has not returned can
//!   continue.
//! * The leader releases the lease, and reserves it for the successor for the time `window`. This release is
//!   the commit point.
//! * The successor normally sees the reservation through its watch, and acquires the lease. The leader sends
//!   `Yours` only if the successor is late.
//! * The successor starts its worker, and responds with `Assumed` or `NotStarted`. If the start is slow, it
//!   sends `Starting` after 250 ms, and then every 2 s.
//!
//! # Messages
//! A message is JSON of at most 4 KiB. It has the id of the handoff, the fencing token of the term that is to
//! end, and the remaining time. It never has a time of day, so the replicas' clocks need not agree. A damaged
//! or unknown message is reported, and then treated as lost.
//!
//! # If the successor fails
//! The names in the last column are timeouts of the [`Plan`].
//!
//! | failure | what happens | delay |
//! |---|---|---|
//! | It crashes before `Ready`. | The leader asks the next candidate. If there is none, it aborts the handoff, or releases the lease to any candidate if it must leave. | one or two `answer`; for the last candidate, the rest of the search |
//! | It shuts down before `Ready`. | It declines. If its election has already ended, the leader finds it missing from the list of candidates, and counts that as declining. | 250 ms, or longer on a slow store; at most 2 s if it was warming up |
//! | It shuts down after `Ready`, and has warmed up. | It takes over and hands the lease on, unless no other candidate could follow it. | at most half of its own stop, after which it declines |
//! | It shuts down after `Ready`, and has no warm-up. | It asks to withdraw. The leader agrees if its worker still runs. Otherwise the successor takes over and hands the lease on. | as above |
//! | It crashes or is paused after `Ready`, before it acquires the lease. | The leader releases the lease all the same. Any candidate may acquire it when the reservation has expired. | `window` |
//! | Its actor fails to start. | The result is `NotStarted`. The successor releases the lease to any candidate, with the note that it has inherited. | the start |
//! | It crashes after it has acquired the lease. | The lease expires. If the successor had sent `Starting`, the result is `Silent` after three `answer` timeouts. | the ttl |
//!
//! # If the leader fails
//! | failure | what happens | delay |
//! |---|---|---|
//! | It crashes before the release. | The lease expires, or ends at once with fast crash detection. The successor gives the handoff up after the announced time, and is an ordinary candidate again. | the ttl |
//! | It is paused before the release. | The lease expires, and another replica leads. When the old leader resumes, the store rejects its requests, and it becomes a candidate. | the ttl |
//! | It crashes after the release. | The successor sees the reservation in the record, and acquires the lease. | until its watch reports that |
//! | Its worker does not stop. | The worker is killed, and the lease is released when it has ended. | `quiesce` + `join` |
//! | Its worker does not end after the kill. | The lease is not released (I6). Renewals end, so that it expires. | `join` + the ttl |
//! | It loses the lease during the handoff. | The handoff is cancelled, and the store grants the lease as after any loss. | the ttl |
//!
//! # If messages or requests are lost
//! | failure | what happens | delay |
//! |---|---|---|
//! | `Propose` or `Ready` is lost. | The leader asks the same candidate again, or the next one. | `answer` |
//! | `Yours` is lost. | The successor sees the reservation in the record, and acquires the lease. | until its watch reports that |
//! | `Assumed` is lost. | The leader sees the new holder in the record, and waits for the message before it counts the handoff as done. If the successor had sent `Starting`, the result is `Silent`. | `answer`, or three times that for an actor; `window` + `answer` if the watch has missed the change too |
//! | The response to the release is lost. | The leader repeats the release. The request identifies the term, so it cannot release a later one. | `retry` |
//! | The release is never confirmed. | The result is `Unsettled`. Either the release has taken effect, or the lease expires. | `commit` + the ttl |
//! | The store restarts, or one side cannot reach it. | Messages and requests are repeated. A lease or a reservation that is not settled in time expires. | the outage, and then `retry`, `window` or the ttl |
//!
//! # Map
//! * [`Ask`] and [`Plan`]: the request for a handoff, and how long each step may take.
//! * [`HandoffMessage`], [`MessageKind`]: the messages; [`wire`]: their encoding; [`request`]: requesting a
//!   handoff by message; [`follow`]: subscribing to the handoffs of a term.
//! * [`Preference`]: when leadership moves to a candidate of higher priority without a request.
//! * [`Ending`]: how a handoff ended. The leader's side is part of the [end of a term](crate::term_end).
//! * [`Successor`]: the candidate's side, which turns [`successor::Event`]s into [`successor::Action`]s.

pub mod ask;
pub mod ending;
pub mod follow;
pub mod id;
pub mod message;
pub mod plan;
pub mod preference;
pub mod request;
pub mod step;
pub mod successor;
pub mod wire;

pub use ask::{Ask, Otherwise, Refusal, To};
pub use ending::{Ending, Kept, Vacated};
pub use id::HandoffId;
pub use message::{HandoffMessage, MessageKind};
pub(crate) use plan::LONGEST;
pub use plan::Plan;
pub use preference::Preference;
pub use step::Step;
pub use successor::Successor;
