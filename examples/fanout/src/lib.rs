//! Fan-out: one leader reads a feed and delivers it to all replicas, which serve it to their clients.
//!
//! ```text
//!  parent process                        replica process (r1, r2, r3 …)
//!  ┌──────────────────────────┐          ┌──────────────────────────────────────────────┐
//!  │ feed      GET /events    │◀─────────┤ Reader   only while leading                  │
//!  │ gate      POST /offset   │◀─ fence ─┤   │ publishes to every replica               │
//!  │                          │          │   ▼                                          │
//!  │ client of r1             │◀── ws ───┤ Relay    fills gaps from the feed            │
//!  └──────────────────────────┘          └──────────────────────────────────────────────┘
//! ```
//! # Map
//! **[`service`] is the part to copy.** The rest is the demo around it:
//! * The words: [`event`], [`report`] (what a replica tells its parent), [`args`].
//! * The parent's server: [`feed`], the [`ticker`] that drives it, and [`gate`] (the fenced offset), behind [`upstream`].
//! * A replica: [`replica`] (its process), [`endpoint`] (WebSocket), [`journal`]. Clients find it in the [`directory`].
//! * Handing over: [`handoffs`].
//! * The play: [`stage`] (starting and signalling processes), [`chronicle`] (all that happened), [`story`] (telling it
//!   as it happens), [`scenario`], [`client`] and [`ledger`] (what clients got).
//! * The verdict: [`timeline`], [`checks`], [`chart`], [`picture`], [`outcome`].

pub mod args;
pub mod chart;
pub mod checks;
pub mod chronicle;
pub mod client;
pub mod directory;
pub mod endpoint;
pub mod event;
pub mod feed;
pub mod gate;
pub mod handoffs;
pub mod journal;
pub mod ledger;
pub mod outcome;
pub mod picture;
pub mod replica;
pub mod report;
pub mod scenario;
pub mod service;
pub mod stage;
pub mod story;
pub mod ticker;
pub mod timeline;
pub mod upstream;
