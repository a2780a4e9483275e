//! The parts of `traced_handoff`.
//!
//! ```text
//!  parent process                                      replica processes a, b
//!  ┌───────────────────────────────────────────┐       ┌───────────────────────────────────────┐
//!  │ play       starts, signals, kills         ├──────▶│ replica   campaigns; writes while it  │
//!  │ ledger     refuses lower fences           │◀──────┤           leads; hands over on SIGUSR1│
//!  │ collector  takes spans, by OTLP           │◀──────┤ leasehold-otel: spans, /metrics       │
//!  │   ├ tree: as text                         │       └───────────────────────────────────────┘
//!  │   └ jaeger: as a file for Jaeger          │
//!  └───────────────────────────────────────────┘
//! ```

pub mod args;
pub mod jaeger;
pub mod play;
pub mod replica;
pub mod said;
pub mod tree;
