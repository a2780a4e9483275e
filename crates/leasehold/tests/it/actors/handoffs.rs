//! Leadership that is handed over: the protocol, driven by real elections over a store whose messages can be lost.

mod asks;
mod cold_starts;
mod course;
mod deploys;
mod health;
mod holds;
pub(super) mod messages;
mod outages;
mod overlaps;
mod player;
mod preferences;
mod searches;
mod spans;
mod standbys;
mod starts;
mod stops;
mod trouble;
mod warmth;
