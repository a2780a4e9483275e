//! One of three replicas refreshes a cache in Redis that all of them read.
//!
//! ```text
//!   replicas ── election "shared-cache" ──► one leads ── Fenced::set(fence, …) ──► {prices}:all
//!   reader   ◄── looks every few milliseconds: versions only grow ──────────────────┘
//! ```
//! # Map
//! * [`replica`]: what each replica does.
//! * [`reader`]: who checks it. * [`scene`]: what is done to the leaders, and what is expected.

pub mod reader;
pub mod replica;
pub mod scene;

/// The lease.
pub const LEASE: &str = "shared-cache";
/// What is behind the fence.
pub const RESOURCE: &str = "prices";
/// Where the cache is. The resource is in braces, so that a Cluster keeps cache and mark together.
pub const CACHE: &str = "{prices}:all";
