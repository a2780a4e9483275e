//! The deprecated API of version 0.0.1, implemented on top of `leasehold-fence`. `docs/upgrading.md` lists
//! the replacement for each item.

#![allow(deprecated, reason = "these are the deprecated names")]

use crate::config::{Config, Wait, address};
pub use leasehold_core::{FencedError, driver::address::MAX_PATIENCE};
use leasehold_core::{
    Mark, StoreErrorKind,
    driver::address::{checked_timeout, refuse},
};
use leasehold_fence::redis as fence;
use redis::aio::ConnectionLike;
use std::{ops::Deref, time::Duration};

const PLACEHOLDER_NAME: &str = "unnamed";

#[deprecated = "`Config::parse` checks the prefix"]
pub const MAX_PREFIX_BYTES: usize = address::MAX_PREFIX;

#[deprecated = "use `leasehold_fence::redis::FencedScript`"]
pub type FencedScript = fence::FencedScript;

#[deprecated = "use `leasehold_fence::redis::Fenced`, and `with_key` to keep the mark"]
#[derive(Debug, Clone)]
pub struct Fenced<C>(fence::Fenced<C>);

impl<C: ConnectionLike + Clone + Send + Sync> Fenced<C> {
    /// Wraps a connection. `mark` is the key that stores the highest accepted fencing token.
    pub fn new(connection: C, mark: impl Into<String>) -> Self {
        let key = mark.into();
        // The old API takes only a key. The names of the resource and the lease appear only in error
        // messages, so a placeholder stands in for the lease, and for a key that is not a valid name.
        let names =
            Mark::new(&key, PLACEHOLDER_NAME).or_else(|_| Mark::new(PLACEHOLDER_NAME, PLACEHOLDER_NAME));
        Self(fence::Fenced::new(connection, names.expect("a valid name")).with_key(key))
    }
}

impl<C> Deref for Fenced<C> {
    type Target = fence::Fenced<C>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

#[doc(hidden)]
impl Config {
    #[deprecated = "use `prefix=` in the address"]
    pub fn with_prefix(self, prefix: &str) -> Result<Self, StoreErrorKind> {
        Ok(Self { prefix: address::parse_prefix(prefix)?, ..self })
    }

    #[deprecated = "use `wait=` and `wait_timeout=` in the address"]
    pub fn with_wait(self, replicas: u32, timeout: Duration) -> Result<Self, StoreErrorKind> {
        if replicas == 0 {
            return refuse("wait needs at least 1 replica");
        }
        Ok(Self { wait: Some(Wait { replicas, timeout: checked_timeout("wait_timeout", timeout)? }), ..self })
    }

    #[deprecated = "use `timeout=` in the address"]
    pub fn with_connect_timeout(mut self, timeout: Duration) -> Result<Self, StoreErrorKind> {
        self.limits.connect_timeout = Some(checked_timeout("timeout", timeout)?);
        Ok(self)
    }

    #[deprecated = "use `response_timeout=` in the address"]
    pub fn with_response_timeout(mut self, timeout: Duration) -> Result<Self, StoreErrorKind> {
        self.limits.response_timeout = Some(checked_timeout("response_timeout", timeout)?);
        Ok(self)
    }

    #[deprecated = "use `session_poll=` in the address"]
    pub fn with_witness_poll(self, every: Duration) -> Result<Self, StoreErrorKind> {
        Ok(Self { session_poll: checked_timeout("session_poll", every)?, ..self })
    }
}
