//! Databases that a term opens, on deadpool and on sqlx.

mod clients;
mod doubts;
mod extended;
mod failover;
mod health;
mod stage;
mod transactions;
mod transfers;
