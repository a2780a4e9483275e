//! Stores leases in a bucket: in S3, or a service with the same API.
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_bucket::BucketStore::open("s3://jobs/app/leases?region=eu-central-1").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! `s3://BUCKET/PREFIX`, with credentials from the environment or a profile. `docs/semantics/bucket.md` describes the parameters,
//! what the store guarantees, and what it costs.
//!
//! # Map
//! ```text
//! documents ── BucketDocuments: an object each, written on a condition; time is judged by who watches (`ObservedDriver`)
//! ├─ conditions        whether the service keeps conditions
//! ├─ changes, watched  looks for changes from time to time
//! ├─ diagnose          what in the bucket endangers leases
//! └─ bucket, listing   objects; `read_before`: those that need not be read again
//!    ├─ paths          where they are
//!    ├─ wire           the way to the service, and its clock
//!    ├─ aws            what the tools of AWS read: variables, profiles, credentials
//!    └─ config, error
//! ```

mod aws;
mod bucket;
mod changes;
mod conditions;
mod config;
mod diagnose;
mod documents;
mod error;
mod listing;
mod paths;
mod read_before;
mod refresh;
mod revision;
mod watched;
mod wire;

pub use changes::BucketChanges;
pub use config::{Config, MAX_POLL, MAX_PREFIX_BYTES, MIN_POLL};
pub use documents::BucketDocuments;

use leasehold_core::{DriverStore, driver::ObservedDriver};

/// A store in a bucket.
pub type BucketStore = DriverStore<ObservedDriver<BucketDocuments>>;
