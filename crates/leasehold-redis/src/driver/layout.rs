//! The layout version of the keys below a prefix.
//!
//! Layout 1 had no version, and only a scan of all keys finds it. Neither the time nor the right for one is certain, so what
//! keeps the two layouts apart is that the scripts check the old key of each lease and mark that they use.

use super::RedisDriver;
use leasehold_core::{Finding, Severity, StoreErrorKind, driver::DriverError, format::not_migrated};
use tokio::time::timeout;

/// The layout that this program writes.
const LAYOUT: i64 = 2;
/// The value of the version's key after a migration.
pub(super) const MIGRATED: &str = "2 migrated";

impl RedisDriver {
    /// Refuses another layout, and records this one at the first use of a prefix. Returns whether the store was migrated.
    pub(super) async fn check_layout(&self) -> Result<bool, DriverError> {
        let limit = self.client.config().limits.connect(1);
        let layout = timeout(limit, self.layout()).await;
        match layout.unwrap_or_else(|_| Err(StoreErrorKind::TimedOut(limit).into())) {
            Ok(None) => {}
            Ok(Some(layout)) => return Ok(layout == MIGRATED),
            Err(error) => {
                return match error.kind() {
                    StoreErrorKind::NewerSchema { .. } => Err(error),
                    // While the server of this key is down, the leases on the other servers of a Cluster must be usable.
                    _ if self.client.is_to_a_cluster() => Ok(false),
                    // A server that is loading its data tells the time, but not yet its layout.
                    StoreErrorKind::Unreachable | StoreErrorKind::TimedOut(_) => {
                        Err(error.with_unknown(false))
                    }
                    _ => Ok(false),
                };
            }
        }
        if let Some(refusal) = self.look_for_layout_1().await {
            return Err(refusal.into());
        }
        // A user or a server that cannot write may still read.
        self.client.ask(redis::cmd("SET").arg(self.client.names().layout()).arg(LAYOUT).arg("NX")).await.ok();
        Ok(false)
    }

    /// The value of the version's key, unless it names a later layout.
    pub(super) async fn layout(&self) -> Result<Option<String>, DriverError> {
        let layout: Option<String> = self.query(redis::cmd("GET").arg(self.client.names().layout())).await?;
        match layout.as_deref().and_then(|text| text.split(' ').next()?.parse().ok()) {
            Some(found) if found > LAYOUT => Err(StoreErrorKind::NewerSchema { found, known: LAYOUT }.into()),
            _ => Ok(layout),
        }
    }

    pub(super) async fn diagnose_layout(&self) -> Option<Finding> {
        let text = format!("A part of the store cannot be used: {}.", self.look_for_layout_1().await?);
        Some(Finding { severity: Severity::Warning, code: "earlier-layout", text })
    }

    async fn look_for_layout_1(&self) -> Option<StoreErrorKind> {
        let found = timeout(self.client.config().limits.response(), self.first_of_layout_1()).await;
        Some(not_migrated(format_args!("lease {}", found.ok()?.ok()??.group)))
    }

    /// A key of layout 1, if a script must declare it. A Cluster allows any key of the script's slot, but refuses a script
    /// with a missing key while the slot is being moved.
    pub(super) fn declared_old_key(&self, old: Option<&String>) -> Option<String> {
        old.filter(|_| !self.client.is_to_a_cluster()).cloned()
    }
}
