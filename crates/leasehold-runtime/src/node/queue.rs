//! The queue in which a node's callers wait for a lease, or for any place of a semaphore.
//!
//! Each waiter is listed in the *roster*, a list in the store that orders the waiters of all nodes. A waiter
//! sends an acquire request only when its queue *offers* it a place. Only the store grants leases, so a stale
//! view of the roster can cost fairness or time, but never mutual exclusion. Of the modules below, only
//! `seats` affects safety.
//!
//! A *place* is one of the leases that would satisfy a caller. A *sharer* is a caller that wants shared
//! access, and a *seat* is the store's entry for the overlapping sharers of one node.
//!
//! | module | purpose |
//! |---|---|
//! | `choice`, `key` | what a caller waits for, and its position |
//! | `ticket` | a caller's handle to its queue |
//! | `runner` | carries out what the arbiter decides |
//! | `arbiter` | decides who may send an acquire request, using the modules below |
//! | `place` | what is known about one lease |
//! | `roster` | who is ahead |
//! | `reads` | how old the last read of the roster or the lease is |
//! | `sleep` | when a queue that is far back stops watching |
//! | `window` | how long this node needs to take a free lease |
//! | `hints` | roster entries that delay requests and stand for no waiter |
//! | `seats` | which shared holds use one seat, and when that is released |
//! | `entries` | which sharers use one roster entry |
//! | `turns` | which exclusive callers use one roster entry |
//! | `congestion` | detects when the roster overloads the store |
//! | `departures` | which other nodes have callers that give up |
//! | `id` | the format of the ids of roster entries |
//! | `small_map` | a map whose only entry costs no allocation |
//!
//! # The order of waiters
//!
//! The roster orders waiters by priority, and then by their first poll. An exclusive `try_once` and the first
//! request of an election do not queue. A waiter can be overtaken in three cases:
//!
//! * Its node does not take a free place within one *window*, which is at least 100 ms. The place then goes
//!   to the next waiter, and the overtaken one gets another chance after ten windows.
//! * It came less than 50 ms before the other caller, because a node relies on its copy of the roster for
//!   that long.
//! * The other caller cannot read the roster, because the read fails or takes over a second.
//!
//! An exclusive caller spends at most a third of its wait on the windows of others, and as much on that read.
//! So callers with very short waits can keep overtaking a slow node.
//!
//! A free lease waits one window for each crashed or paused node ahead, for at most 32 nodes. That repeats
//! until their entries expire, which takes four ttls, but between 10 s and 20 minutes. The entry of an
//! exclusive waiter for a plain lease keeps sharers out, so it lasts only 10 s, or longer on a slow store. A
//! living waiter whose entry has expired joins again at the end. A `hold_scoped` that is no longer polled can
//! keep a free lease waiting for two ttls.
//!
//! If more than eight nodes wait and the store can wake them, only the first four watch the lease. If all of
//! those crash, the others notice a lease that stays free within two seconds; see `sleep`.
//!
//! The waiters of a semaphore ask at the same time, so the second may get a place before the first, which
//! keeps its position. `turns` has the bounds for long queues.

mod arbiter;
mod choice;
mod congestion;
mod departures;
mod entries;
mod hints;
mod id;
mod key;
mod place;
mod reads;
mod roster;
mod runner;
mod seats;
mod sleep;
mod small_map;
mod ticket;
mod turns;
mod window;

pub(crate) use arbiter::{Progress, held_in};
pub(crate) use choice::{Access, Demand, LeaseChoice, ONLY_PLACE, should_read_places};
pub(crate) use id::{is_attempt_of, is_exclusive_waiter, new_attempt};
pub(crate) use reads::STALE_AFTER;
pub(crate) use runner::{Caller, InheritedRequest, Offer, QueueEvent, Queues};
pub(crate) use seats::Join;
pub(crate) use ticket::Ticket;
