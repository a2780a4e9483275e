//! Migrates a store from an earlier storage layout to that of this version.

use leasehold_core::{
    StoreError,
    StoreErrorKind::{Other, TimedOut, Unreachable},
    driver::address::normalize,
};

/// Migrates the store at `url` to this version's layout, like `leasehold doctor --migrate`. Fencing tokens,
/// the highest tokens that resources have accepted, notes, records of previous terms and fence triggers are
/// preserved. The migration may be interrupted, repeated, and run by several processes at once.
///
/// SQLite, Redis and PostgreSQL had an earlier layout; other stores are only opened. A missing file or schema
/// is created. [`docs/upgrading.md`](https://docs.rs/crate/leasehold/latest/source/docs/upgrading.md) has the
/// steps.
///
/// # Errors
/// Fails like [`connect`](crate::connect), and with the kind `NotLaidOut` while a process that uses the
/// earlier layout holds a lease or a gate (a lock on a resource). If the [outcome is
/// unknown](StoreError::is_unknown), the store may be fully or partly migrated, so call this function again.
pub async fn migrate(url: &str) -> Result<(), StoreError> {
    migrate_by_driver(url).await.map_err(|error| {
        // These errors can interrupt a migration halfway, so the caller must not assume that nothing has
        // changed.
        let may_be_partial = matches!(error.kind(), Unreachable | TimedOut(_) | Other);
        if may_be_partial { error.with_unknown(true) } else { error }
    })
}

async fn migrate_by_driver(url: &str) -> Result<(), StoreError> {
    // An invalid address falls through to `connect`, which reports what is wrong with it.
    let url = &normalize(url).unwrap_or_else(|_| url.to_owned());
    #[cfg(feature = "sqlite")]
    if url.starts_with("sqlite:")
        && let Ok(config) = leasehold_sqlite::Config::parse(url)
    {
        return leasehold_sqlite::migrate(&config).await;
    }
    #[cfg(feature = "redis")]
    if let Ok(config) = leasehold_redis::Config::parse(url) {
        return leasehold_redis::migrate(&config).await;
    }
    #[cfg(feature = "postgres")]
    if let Ok(config) = leasehold_postgres::Config::parse(url) {
        return leasehold_postgres::migrate(&config).await;
    }
    // The other stores have had only one layout, so opening them is enough.
    super::connect::connect(url).await.map(drop)
}
