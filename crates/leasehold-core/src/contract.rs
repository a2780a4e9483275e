//! The contract of a store: its rules, requests and answers.

pub mod bounds;
pub mod capabilities;
pub mod error;
pub mod gate;
pub mod listing;
pub mod message;
pub mod outcome;
pub mod record;
pub mod roster;
pub mod store;
pub mod watch;
