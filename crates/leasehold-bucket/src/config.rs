//! Connection settings and timeouts.

mod address;

use crate::paths::Paths;
use leasehold_core::{StoreErrorKind, driver::address::refuse, internal::link::Limits};
use object_store::path::Path;
use std::time::Duration;

/// The maximum length of the key prefix, in bytes. It leaves room for the longest names within S3's limit of
/// 1,024 bytes for a key.
pub const MAX_PREFIX_BYTES: usize = 200;
/// The shortest poll interval that [`Config::with_poll`] accepts.
pub const MIN_POLL: Duration = Duration::from_millis(10);
/// The longest poll interval that [`Config::with_poll`] accepts.
pub const MAX_POLL: Duration = Duration::from_secs(50);
/// The shortest TTL. A lease must outlast several requests, each of which may take a few hundred
/// milliseconds.
const MIN_TTL: Duration = Duration::from_secs(1);
/// The default interval between polls for changes.
const DEFAULT_POLL: Duration = Duration::from_secs(5);
/// S3's limit for the name of a bucket.
const MAX_BUCKET_NAME_BYTES: usize = 63;

/// The settings of a bucket store. Credentials are not part of them: like the AWS CLI, the store reads those
/// from the environment or from an AWS profile.
#[derive(Debug, Clone)]
pub struct Config {
    pub(crate) bucket: String,
    pub(crate) prefix: Path,
    /// The URL of an S3-compatible service. If `None`, the AWS configuration decides.
    pub(crate) endpoint: Option<String>,
    pub(crate) region: Option<String>,
    pub(crate) profile: Option<String>,
    pub(crate) tls: leasehold_net::TlsClient,
    /// Whether requests are signed. If not, the bucket is accessed anonymously.
    pub(crate) is_signed: bool,
    /// The interval between two polls for changes.
    pub(crate) poll: Duration,
    pub(crate) limits: Limits,
}

impl Config {
    /// The schemes of the addresses that [`Self::parse`] reads.
    pub const SCHEMES: &[&str] = &["s3"];

    /// Parses an address; see [the crate](crate#addresses).
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] for an unknown scheme or parameter, or a value out of its range.
    pub fn parse(address: &str) -> Result<Self, StoreErrorKind> {
        address::parse(address)
    }

    /// Creates the default settings for a bucket, with the prefix `leasehold`.
    ///
    /// ```
    /// # fn main() -> Result<(), leasehold_core::StoreErrorKind> {
    /// use leasehold_bucket::Config;
    /// use std::time::Duration;
    ///
    /// let config = Config::of("jobs")?.with_prefix("app/leases")?;
    /// assert!(config.with_poll(Duration::from_secs(1)).is_ok());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if `bucket` is not a valid bucket name.
    pub fn of(bucket: &str) -> Result<Self, StoreErrorKind> {
        // The message states Amazon's rule for new buckets. The check is more lenient: it passes shorter
        // names and underscores, and leaves it to the service to reject them.
        let is_name_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
        if bucket.is_empty() || bucket.len() > MAX_BUCKET_NAME_BYTES || !bucket.chars().all(is_name_char) {
            // The message omits the name, because a malformed address may have access keys in its place.
            return refuse("a bucket name has 3 to 63 letters, digits, dots and hyphens");
        }

        Ok(Self {
            bucket: bucket.to_owned(),
            prefix: Path::from("leasehold"),
            endpoint: None,
            region: None,
            profile: None,
            tls: leasehold_net::TlsClient::default(),
            is_signed: true,
            poll: DEFAULT_POLL,
            limits: Limits::default(),
        })
    }

    /// Sets the key prefix, which must be 1 to [`MAX_PREFIX_BYTES`] bytes long.
    ///
    /// Stores with different prefixes are independent, unless one prefix is nested in the other. For example,
    /// do not use both `app` and `app/leases`.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if the prefix is invalid.
    pub fn with_prefix(self, prefix: &str) -> Result<Self, StoreErrorKind> {
        match Path::parse(prefix) {
            Ok(prefix) if (1..=MAX_PREFIX_BYTES).contains(&prefix.as_ref().len()) => {
                Ok(Self { prefix, ..self })
            }
            _ => refuse(format!(
                "invalid prefix after the bucket: write one such as app/leases, of at most {MAX_PREFIX_BYTES} bytes"
            )),
        }
    }

    /// Sets how often to poll for changes, from [`MIN_POLL`] to [`MAX_POLL`]. The default is 5 s. The
    /// interval is also a lower bound for the TTL of leases.
    ///
    /// A poll that finds no change costs one request for each watched lease, or one listing if there are
    /// many, and one request for each recipient of messages.
    ///
    /// # Errors
    /// [`StoreErrorKind::Config`] if `poll` is out of that range.
    pub fn with_poll(self, poll: Duration) -> Result<Self, StoreErrorKind> {
        if (MIN_POLL..=MAX_POLL).contains(&poll) {
            return Ok(Self { poll, ..self });
        }
        refuse(format!("poll={poll:?} is out of range: {MIN_POLL:?} to {MAX_POLL:?}"))
    }

    pub(crate) fn paths(&self) -> Paths {
        Paths::new(self.prefix.clone())
    }

    /// Returns the minimum TTL. A lease must not expire before the next poll.
    pub(crate) fn min_ttl(&self) -> Duration {
        self.poll.max(MIN_TTL)
    }

    /// Returns the address as errors and spans show it.
    pub(crate) fn address(&self) -> String {
        format!("s3://{}/{}", self.bucket, self.prefix)
    }
}
