//! What `feed`, `status`, `doctor` and the console share about consumers, topics and relays.
//!
//! The rules are those of [`leasehold::admin`]. `database` opens an address, `view` has what is read, and `text` prints it.

mod database;
pub(crate) mod text;
mod view;

pub(crate) use database::{Error, FeedDatabase, Outcome, SEQUENCE_IS_BEHIND, choose_address};
pub(crate) use view::{Consumer, Parked, Partition, Remedy, Skipped, Stall, count_text, position_text};
