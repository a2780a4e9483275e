//! Records that must take effect once and in order, although the worker that applies them can be replaced at any time.
//!
//! A worker that applies a batch and then saves its offset repeats that batch after a crash between the two steps, and
//! a former holder can do both too late. So the consumer in [`feed`] commits the batch and the offset in one fenced
//! transaction. The other modules build on that consumer:
//!
//! * A [`topic`] is a feed in the user's own database, to which a producer appends in its own transaction.
//! * A [`relay`] is for effects that no transaction can cover. Its consumer copies the records to a queue for each
//!   key, and the relay calls the user's function from those queues.
//! * [`admin`] changes offsets for an operator, while the consumers run.
//!
//! "The life of a record" in `ARCHITECTURE.md` follows a record through the files.

pub mod admin;
pub mod feed;
pub mod relay;
pub mod topic;
