//! The *revision* of the tables says which release has last migrated them. Code checks this one number, and
//! does not probe for individual tables or functions.
//!
//! A program works with the tables of its own release and of the release before it, and its tables serve the
//! replicas of that release. So a function or an argument goes one release after its last use.

use super::Install;
use crate::StorageError;

/// The version for incompatible changes. A release accepts tables of a later revision, but not of another
/// layout.
pub(super) const LAYOUT: i64 = 1;

/// What an operator must do about the tables of an earlier release.
pub(super) const MIGRATE: &str = "run `leasehold doctor --migrate --database URL` as the owner of the tables";

/// The revision of the tables. A migration raises it, and the restore of a backup can lower it at any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Revision(pub(super) u32);

impl Revision {
    /// The oldest tables with which this program works, which release 0.2.0 installs.
    pub(crate) const OLDEST_SUPPORTED: Self = Self(3);
    /// The tables that this program installs. Raise it once in each release that changes the `.sql` files of
    /// either driver, or that change does not reach existing tables.
    pub(crate) const CURRENT: Self = Self(4);

    /// Whether the tables are at [`Self::CURRENT`] or a later revision.
    pub(crate) fn is_current(self) -> bool {
        self >= Self::CURRENT
    }

    /// Fails with the reason if this program cannot use such tables at all.
    pub(crate) fn check_supported(self, address: &str) -> Result<(), String> {
        if self >= Self::OLDEST_SUPPORTED {
            return Ok(());
        }
        Err(format!(
            "{address} has the tables of an earlier release than 0.2.0, which this program cannot use: {MIGRATE}"
        ))
    }
}

/// Refuses to open tables that are too old.
pub(super) fn check_revision(address: &str, found: Revision, install: Install) -> Result<(), StorageError> {
    found.check_supported(address).map_err(|why| match install {
        // Only the command line uses `Never`, and it would report a `Config` error as a mistake in its
        // arguments.
        Install::Never => StorageError::Database(why),
        Install::Always | Install::ByAddress => StorageError::Config(why),
    })
}

/// Refuses to open tables with an incompatible layout.
pub(super) fn check_layout(address: &str, found: i64) -> Result<(), StorageError> {
    if found == LAYOUT {
        return Ok(());
    }
    Err(StorageError::Config(format!(
        "the tables of entities in {address} have layout {found}, but this program supports only {LAYOUT}: upgrade this program"
    )))
}

/// Adds the likely cause to the database's message about a missing table, column or function. The cause
/// comes first, because the message can list all arguments of a function, and callers get only the
/// beginning of a long error.
pub(super) fn explain_missing_object(why: &str) -> String {
    format!(
        "a part of the schema is missing; if a backup of an earlier release was restored, {MIGRATE}. {why}"
    )
}

/// Fails if a driver's `script` has changed, and the revision has not. `recorded` is a revision and the hash
/// of its script.
#[cfg(test)]
pub(super) fn assert_describes(script: &str, recorded: (u32, u32)) {
    let lines = script.lines().filter(|line| !line.is_empty() && !line.starts_with("--"));
    let hash = leasehold_core::internal::format::checksum(&lines.collect::<Vec<_>>().join("\n"));
    assert_eq!(
        (Revision::CURRENT.0, hash),
        recorded,
        "the SQL has changed: raise the revision, unless no release has it yet, and record both numbers"
    );
}
