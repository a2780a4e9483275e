//! Leadership that is handed over: the protocol, driven by real elections over a store whose messages can be lost.

mod asks;
mod course;
mod health;
mod messages;
mod player;
mod preferences;
mod starts;
mod stops;
mod trouble;
mod warmth;
