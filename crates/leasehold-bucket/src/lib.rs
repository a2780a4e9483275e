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
//! [`docs/stores/s3.md`](https://docs.rs/crate/leasehold-bucket/latest/source/docs/stores/s3.md)
//! describes the parameters, and what the store guarantees.
//!
//! # Credentials
//! Keys never appear in the address, in errors, in logs or in `Debug` output. They come from the first of
//! these sources that has them:
//!
//! 1. `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, with `AWS_SESSION_TOKEN`.
//! 2. `AWS_WEB_IDENTITY_TOKEN_FILE` and `AWS_ROLE_ARN`.
//! 3. The role, the SSO session, the keys or the `credential_process` of the profile, in `~/.aws/credentials` and
//!    `~/.aws/config`, or in `AWS_SHARED_CREDENTIALS_FILE` and `AWS_CONFIG_FILE`.
//! 4. `AWS_CONTAINER_CREDENTIALS_RELATIVE_URI`, or `AWS_CONTAINER_CREDENTIALS_FULL_URI` with
//!    `AWS_CONTAINER_AUTHORIZATION_TOKEN` or its file.
//! 5. The role of the host, at `AWS_EC2_METADATA_SERVICE_ENDPOINT` if that is set, unless
//!    `AWS_EC2_METADATA_DISABLED=true`.
//!
//! `aws-config` reads profiles, and serves them and the full URI of a container, as in Amazon's SDK. So a
//! `credential_process` runs in a shell, and the file of a container's token must have no line ending. A fetch may
//! take 60 s. A profile with `login_session` or `mfa_serial` is refused, with a `credential_process` to use instead.
//!
//! If a service for credentials responds with 429 or 5xx, the store counts as unreachable, so callers that
//! wait for the store wait for that service too.
//!
//! A profile's `endpoint_url` applies if the address has the parameter `profile`, or if `AWS_PROFILE` names
//! the profile and the credentials come from it. Otherwise the address means Amazon: it is refused with the
//! credentials of such a profile, and causes a warning with others.
//!
//! `AWS_USE_FIPS_ENDPOINT` and `AWS_USE_DUALSTACK_ENDPOINT`, or the same settings of the profile, apply to S3,
//! STS and SSO. An endpoint that you configure takes precedence for S3 and for the web identity of the
//! environment. For the role or the SSO session of a profile, that combination is an error, as in Amazon's SDK.
//!
//! # Services
//! A service that ignores the condition of a write would grant a lease twice. So each process that opens the
//! store makes two writes whose conditions are false, and refuses a service that accepts one.
//!
//! The first process on a prefix also tests that the check and the write are atomic, by ten races of six
//! writes. That costs 65 writes and 5 deletes, and stops after about 4 s on a slow service. The result is
//! kept in the object `conditions`. `leasehold doctor` repeats the races each time. A race can miss a rare
//! fault.
//!
//! The tests run on MinIO 2025-01-20 and in memory, and on no cloud service.
//!
//! - By their documentation, Amazon S3 (since November 2024), MinIO (since February 2023), Cloudflare R2,
//!   Scaleway, OVHcloud and CoreWeave support both conditions.
//! - SeaweedFS 4.09 is not atomic, and is refused. The same is reported of 4.16, while 4.18 passes the races.
//! - Reports of 2025 say that MinIO skipped the conditions for missing objects, and without a read quorum.
//!   The races find neither fault.
//! - MinIO 2025-01-20 ignores `If-Match` if the object is missing. Leases are not affected, because their
//!   objects are deleted only when their names are retired. But a withdrawn waiter can reappear until it
//!   expires, and two processes with one replica id can both read a message.
//! - MinIO does not list a lease whose name ends with `__XLDIR__`, although the lease works.
//!
//! # Time
//! A waiter counts the ttl from when it saw the last renewal, so it takes over up to one poll late. A new
//! waiter waits for the whole ttl, unless the service's clock shows that the lease is overdue by more than
//! 30 s and the timeout of a request. With [`BucketDocuments::on`], no clocks are compared. A holder notices
//! a forced release within one poll, or at its next renewal.
//!
//! # Cost
//! These figures are for one lease with a ttl of 30 s and `poll=5s`. The prices are those of S3 Standard in
//! `us-east-1`: $0.005 for 1,000 writes or lists, and $0.0004 for 1,000 reads.
//!
//! | process | requests a minute | a month |
//! |---|---|---|
//! | the leader | 6 writes, 24 reads | $1.71 |
//! | each waiting replica | 1.3 writes, 1.3 lists, 29 reads | $1.08 |
//! | `leasehold run`, once a minute | 4 writes, 2 lists, 4 reads | $1.37 |
//!
//! The renewals of a lease cost $39 a month, divided by its ttl in seconds. Polling costs each process $2 a
//! month, divided by `poll` in seconds.
//!
//! - A renewal or a release is one write. If two processes write at once, one write is refused, paid for, and
//!   repeated.
//! - A poll is one read for each watched lease, or one list from 13 leases on, and one read for messages.
//! - A message costs three writes and a list. If its sender ends before it has notified the recipient, the
//!   message is read with the next one, or never. That only costs time.
//! - Reading all leases, as `leasehold status` does, costs a list and one read for each lease.
//! - A process that waits for the lock of `fence check` sends 20 requests in each `poll`.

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

#[doc(hidden)]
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
pub fn open_shared(address: &str) -> leasehold_core::internal::driver_store::Opening<'_> {
    BucketStore::open_shared(address)
}
