//! Stores leases in a bucket: in S3, or a service with the same API.
//!
//! Open a [`BucketStore`] from an address, or from a [`Config`]. To bring your own `object_store` client,
//! start with [`BucketDocuments::on`].
//!
//! ```no_run
//! # async fn open() -> Result<(), leasehold_core::StoreError> {
//! let store = leasehold_bucket::BucketStore::open("s3://jobs/app/leases?region=eu-central-1").await?;
//! # Ok(()) }
//! ```
//!
//! # Addresses
//! `s3://BUCKET/PREFIX`, with credentials from the environment or a profile.
//! [`docs/semantics/bucket.md`](https://docs.rs/crate/leasehold-bucket/latest/source/docs/semantics/bucket.md)
//! describes the parameters, what the store guarantees, and what it costs.
//!

// The private modules:
//
// documents           one object for each entry of the store
// bucket, listing     requests for one object, and for several
// paths, revision     the key and the version of an object
// cache               a cache of unchanged documents
// changes, watch_set  polling for changes
// conditions          checks that the service enforces conditional writes
// wire                the HTTP connections, and the service's clock
// aws, refresh        the variables, profiles and credentials of AWS
// diagnose            settings that endanger leases
// config, error       the address; failures, and whether a request may have taken effect

mod aws;
mod bucket;
mod cache;
mod changes;
mod conditions;
mod config;
mod diagnose;
mod documents;
mod error;
mod listing;
mod paths;
mod refresh;
mod revision;
mod watch_set;
mod wire;

pub use changes::BucketChanges;
pub use config::{Config, MAX_POLL, MAX_PREFIX_BYTES, MIN_POLL};
pub use documents::BucketDocuments;

use leasehold_core::{DriverStore, driver::ObservedDriver};

/// A lease store that keeps each entry as one object in a bucket, and updates it with conditional writes. See
/// [the crate](crate#addresses) for its addresses.
pub type BucketStore = DriverStore<ObservedDriver<BucketDocuments>>;

/// Opens a store for `leasehold::connect`. This non-generic wrapper instantiates the driver here, so that
/// `leasehold` need not compile it.
#[doc(hidden)]
#[inline(never)]
pub fn open_shared(address: &str) -> leasehold_core::driver_store::Opening<'_> {
    BucketStore::open_shared(address)
}
