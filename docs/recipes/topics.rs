//! The recipes of `guide/topics.md` and `guide/following.md`, and the move from an outbox table.

mod evolution;
mod following;
mod outbox;
mod postgres;
mod sqlite;
