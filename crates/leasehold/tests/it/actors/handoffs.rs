//! Leadership that is handed over: the protocol, driven by real elections over a store whose messages can be lost.

mod asks;
mod cold_starts;
mod course;
mod health;
mod holds;
mod messages;
mod player;
mod preferences;
mod searches;
mod spans;
mod starts;
mod stops;
mod trouble;
mod warmth;
