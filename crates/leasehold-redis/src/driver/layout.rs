//! The layout version of the keys below a prefix, and the migration of layout 1 to layout 2.
//!
//! Layout 1 stored no version, so only a scan of all keys finds it, and a scan may be too slow or forbidden.
//! The two layouts are therefore kept apart by the scripts, which check the old key of each lease and mark
//! that they use.
//!
//! A *mark* is the highest fencing token that a resource has accepted, a *gate* is a lock on a resource, and
//! a *note* is the data that one holder of a lease leaves for the next.
//!
//! The keys below begin with `leasehold:{LEASE}`, and `R` is a resource. The suffixes `:fence` and `:gate`
//! mean different things in the two layouts.
//!
//! | Key in layout 1 | Content | Migrated to |
//! |---|---|---|
//! | `:fence` | the *record*: the last two terms, and a note | `:lease` and `:note` |
//! | `:gate:R` | a mark | `:fence:R` |
//! | `:claim` | the holder, or a successor | nothing: it is deleted |
//! | `:door:R` | a held gate | nothing: it blocks the migration until it is gone |
//!
//! Candidates and messages are left to expire. Each record is replaced with a *tombstone*, which locks
//! programs of layout 1 out of the lease.

use super::{MAX_ENTRIES_PER_SCRIPT, RedisDriver, swap::new_version};
use crate::{
    Config,
    entry::{self, NONE, StoredEntry},
    names::IndexKeys,
    script::MIGRATE,
};
use futures_util::future::try_join_all;
use leasehold_core::{
    Ended, Fence, Finding, Predecessor, ReplicaId, Severity, StoreError, StoreErrorKind, TraceContext, Verb,
    WorkEnd,
    driver::{Collection, Driver, DriverError, Key},
    internal::{
        format::{not_migrated, still_held},
        lease::Lease,
    },
};
use percent_encoding::percent_decode_str;
use std::{collections::BTreeSet, str::from_utf8};
use tokio::time::timeout;

/// The layout that this program writes.
const LAYOUT: i64 = 2;
/// The value of the version's key after a migration.
const MIGRATED: &str = "2 migrated";

/// Migrates the keys that an earlier version of leasehold wrote to the current layout.
///
/// Each lease keeps its fencing token, its predecessor (the previous holder), and the note left for the next
/// holder. Each resource keeps its mark, the highest token that it has accepted. If a lease or mark exists in
/// both layouts, the one with the higher token is kept.
///
/// Each lease and mark is moved atomically, so it is safe to interrupt the migration, to repeat it, and to
/// run it from several processes at once. It scans all keys of the database twice.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let config = leasehold_redis::Config::parse("redis://redis.example/0")?;
/// leasehold_redis::migrate(&config).await?;
/// # Ok(()) }
/// ```
///
/// # Errors
/// - `NotLaidOut` if an earlier version of leasehold still holds a lease or a gate (a lock on a resource).
/// - `Corrupt` if a stored record cannot be parsed.
/// - `Denied` if the user may not run `SCAN`.
/// - Any error that opening a [`RedisStore`](crate::RedisStore) can return.
pub async fn migrate(config: &Config) -> Result<(), StoreError> {
    let migration = async { RedisDriver::open(config).await?.migrate().await };
    migration.await.map_err(|error| error.into_store_error(Verb::Connect, &config.address(), None))
}

impl RedisDriver {
    /// Checks the store's layout, and returns whether it is known to have been migrated from layout 1. If no
    /// layout version is stored yet, scans for layout 1, and then tries to write the current version.
    ///
    /// Fails if another layout is found or, outside a Cluster, if the server does not answer.
    pub(super) async fn check_layout(&self) -> Result<bool, DriverError> {
        let limit = self.client.config().limits.connect(1);
        let layout = timeout(limit, self.read_layout_version()).await;
        match layout.unwrap_or_else(|_| Err(StoreErrorKind::TimedOut(limit).into())) {
            Ok(None) => {}
            Ok(Some(layout)) => return Ok(layout == MIGRATED),
            Err(error) => {
                return match error.kind() {
                    StoreErrorKind::NewerSchema { .. } => Err(error),
                    // While the server of this key is down, the leases on the other servers of a Cluster must
                    // be usable.
                    _ if self.client.is_cluster() => Ok(false),
                    // The layout may be a newer one, for example on a server that is still loading its data.
                    StoreErrorKind::Unreachable | StoreErrorKind::TimedOut(_) => {
                        Err(error.with_unknown(false))
                    }
                    // The read was refused, for example by an ACL. The keys of the leases may still be
                    // usable.
                    _ => Ok(false),
                };
            }
        }

        if let Some(refusal) = self.look_for_layout_1().await {
            return Err(refusal.into());
        }
        // A failure is ignored, so that a read-only user or server can still open the store.
        self.client
            .execute(redis::cmd("SET").arg(self.client.names().layout()).arg(LAYOUT).arg("NX"))
            .await
            .ok();
        Ok(false)
    }

    /// Reads the stored layout version, and fails if it is newer than this program's.
    async fn read_layout_version(&self) -> Result<Option<String>, DriverError> {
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

    /// Returns an error that names an unmigrated lease, if a scan finds one within the response timeout.
    async fn look_for_layout_1(&self) -> Option<StoreErrorKind> {
        let result = timeout(self.client.config().limits.response(), self.find_unmigrated_key()).await;
        let Ok(Ok(Some(key))) = result else { return None };
        Some(not_migrated(format_args!("lease {}", key.group)))
    }

    /// Returns `old`, a key of layout 1, if a script must list it in `KEYS`.
    ///
    /// Returns `None` in a Cluster, which refuses a script that lists a missing key while its slot is being
    /// moved. The script can still access the key, because it is in the same slot.
    pub(super) fn declared_old_key<'a>(&self, old: Option<&'a String>) -> Option<&'a String> {
        if self.client.is_cluster() { None } else { old }
    }

    async fn migrate(&self) -> Result<(), DriverError> {
        // This fails if the store already has a newer layout.
        self.read_layout_version().await?;
        self.client.probe_shards(None).await?;
        self.check_all_slots_served().await?;

        // Read everything first, so that a held lease or a corrupt record stops the migration before any
        // change.
        let keys = self.keys_to_migrate().await?;
        for keys in keys.chunks(MAX_ENTRIES_PER_SCRIPT) {
            try_join_all(keys.iter().map(|key| self.read_old(key))).await?;
        }

        self.convert_all(keys, Collection::Lease).await?;
        // Scan again, because an old program could add marks until its lease had a tombstone.
        self.convert_all(self.keys_to_migrate().await?, Collection::FenceMark).await?;
        self.query(redis::cmd("SET").arg(self.client.names().layout()).arg(MIGRATED)).await
    }

    async fn find_unmigrated_key(&self) -> Result<Option<Key>, DriverError> {
        let mut keys = self.keys_to_migrate().await?;
        keys.retain(|key| key.collection.is_permanent());
        let results = self.get(&keys).await;
        for (key, result) in keys.into_iter().zip(results) {
            if result.is_err_and(|error| matches!(error.kind(), StoreErrorKind::NotLaidOut(_))) {
                return Ok(Some(key));
            }
        }
        Ok(None)
    }

    /// Scans for the marks and gates of layout 1, and for leases. Leases that only layout 2 has are included,
    /// because they need a tombstone too.
    async fn keys_to_migrate(&self) -> Result<Vec<Key>, DriverError> {
        let names = self.client.names();
        let parse_key = |name: &String| {
            let (group, kind) = names.split_tag(name)?;
            let (collection, item) = match kind.split_once(':') {
                None if matches!(kind, "fence" | "claim" | "lease") => (Collection::Lease, ""),
                Some(("gate", item)) => (Collection::FenceMark, item),
                Some(("door", item)) => (Collection::Gate, item),
                _ => return None,
            };
            Some(Key::new(collection, &group, &percent_decode_str(item).decode_utf8().ok()?))
        };
        let keys: BTreeSet<_> =
            self.scan(&(names.escaped_prefix() + "{*")).await?.iter().filter_map(parse_key).collect();
        Ok(keys.into_iter().collect())
    }

    /// Reads a string key. A missing key yields no bytes.
    async fn get_bytes(&self, name: &str) -> Result<Vec<u8>, DriverError> {
        Ok(self.query::<Option<_>>(redis::cmd("GET").arg(name)).await?.unwrap_or_default())
    }

    /// Reads a lease or a mark of layout 1, and fails if a lease or gate is still held. Returns `None` if
    /// there is nothing to migrate.
    async fn read_old(&self, key: &Key) -> Result<Option<OldEntry>, DriverError> {
        // Of the scanned entries, only gates have no key to migrate. A gate exists only while it is held.
        let Some(name) = self.client.names().layout_1_key(key) else {
            return Err(still_held(format_args!("the gate of resource {:?}", key.item)).into());
        };
        // The record is read before the claim, because a later grant changes the record, which the script
        // compares.
        let stored = self.get_bytes(&name).await?;
        let old = OldEntry { name, stored, fence: None, value: String::new(), note: None };
        if key.collection == Collection::FenceMark {
            return old.parse_mark();
        }
        let has_crashed = self.has_holder_crashed(key).await?;
        old.parse_record(has_crashed)
    }

    /// Returns `true` if the holder of a lease has crashed, which shows in its `witness` channel having no
    /// subscriber, and `false` if there is no holder. Fails if the holder may be alive.
    async fn has_holder_crashed(&self, key: &Key) -> Result<bool, DriverError> {
        let claim = self.get_bytes(&self.client.names().tagged_name(&key.group, "claim")).await?;
        let claim = String::from_utf8_lossy(&claim);
        if !claim.starts_with("fence=") {
            return Ok(false);
        }
        // In a Cluster, each server counts only its own subscribers, so a count of 0 proves nothing.
        if !self.client.is_cluster()
            && let Some(witness) = field_value(&claim, "witness")
            && let (_, 0) =
                self.query::<(String, u64)>(redis::cmd("PUBSUB").arg("NUMSUB").arg(witness)).await?
        {
            return Ok(true);
        }
        Err(still_held(format_args!("lease {:?}", key.group)).into())
    }

    async fn convert_all(&self, mut keys: Vec<Key>, collection: Collection) -> Result<(), DriverError> {
        keys.retain(|key| key.collection == collection);
        for keys in keys.chunks(MAX_ENTRIES_PER_SCRIPT) {
            try_join_all(keys.iter().map(|key| self.convert(key))).await?;
        }
        Ok(())
    }

    /// Moves one lease or mark to layout 2. A lease is also indexed, and gets a tombstone. Repeats if the
    /// script finds that a value has changed since it was read.
    async fn convert(&self, key: &Key) -> Result<(), DriverError> {
        let names = self.client.names();
        // The index is written first, so that no interruption leaves a lease that is not listed.
        if let Some(IndexKeys { set, hash }) = names.index(key.collection)
            && !self.client.has_slots()
        {
            let set_result = self.client.execute(redis::cmd("SADD").arg(set).arg(&*key.group)).await;
            if set_result.is_err() {
                // The hash is the fallback for users who may not write sets.
                self.client.execute(redis::cmd("HSET").arg(hash).arg(&*key.group).arg("")).await?;
            }
        }

        while let Some(old) = self.read_old(key).await? {
            let current_value = self.get_bytes(&names.key(key)).await?;
            let entry = match old.fence {
                Some(fence) if self.should_replace(key, fence, &current_value)? => {
                    // Nobody holds a migrated entry, so it is written as already expired.
                    entry::encode(&new_version(), 0, NONE, &old.value)
                }
                // An empty entry tells the script to keep the current one.
                _ => String::new(),
            };

            let mut keys = vec![old.name, names.key(key)];
            if key.collection == Collection::Lease {
                keys.extend([names.tagged_name(&key.group, "claim"), names.attachment(key)]);
            }
            let mut request = MIGRATE.call(&keys);
            request.arg(old.stored).arg(current_value).arg(entry).arg(old.note);
            let is_moved: bool = self.query(request).await?;
            if is_moved {
                break;
            }
        }
        Ok(())
    }

    /// Whether layout 1 has a higher fencing token than the present entry. Fails if that would replace a held
    /// lease.
    fn should_replace(&self, key: &Key, old: Fence, current_value: &[u8]) -> Result<bool, DriverError> {
        if current_value.is_empty() {
            return Ok(true);
        }
        let corrupt = |problem: &str| DriverError::corrupt(self.name(key), problem);
        let stored = StoredEntry::read(current_value, self.time().unwrap_or(0));
        let entry = stored.ok_or_else(|| corrupt("leasehold did not write it"))?.entry;
        let current_fence = match key.collection {
            Collection::Lease => Lease::from_text(&entry.value).map_err(|problem| corrupt(&problem))?.fence,
            _ => parse_fence(&entry.value),
        };

        let is_higher = old > current_fence.ok_or_else(|| corrupt("it has no fence token"))?;
        if is_higher && entry.liveness.is_live() {
            return Err(still_held(format_args!("lease {:?}", key.group)).into());
        }
        Ok(is_higher)
    }
}

/// A key of layout 1 with its raw value, and the converted value for layout 2.
struct OldEntry {
    name: String,
    /// The raw value in layout 1, by which the script detects a concurrent change.
    stored: Vec<u8>,
    /// The fencing token; `None` for a lease that only layout 2 has.
    fence: Option<Fence>,
    /// The value for layout 2.
    value: String,
    note: Option<Vec<u8>>,
}

impl OldEntry {
    /// Fills in the converted fields from a stored mark. Returns `None` if the mark no longer exists.
    fn parse_mark(self) -> Result<Option<Self>, DriverError> {
        if self.stored.is_empty() {
            return Ok(None);
        }
        let value = String::from_utf8_lossy(&self.stored).into_owned();
        let fence = parse_fence(&value).ok_or_else(|| self.corrupt_error())?;
        Ok(Some(Self { fence: Some(fence), value, ..self }))
    }

    /// Fills in the converted fields from a lease's record. Returns `None` if the key must stay as it is.
    fn parse_record(mut self, has_crashed: bool) -> Result<Option<Self>, DriverError> {
        if self.stored.is_empty() {
            // There is no record to convert, but the script must still write the tombstone.
            return Ok(Some(self));
        }
        // A record has a line for the last term and one for the term before it, and then the note.
        let mut lines = self.stored.splitn(3, |byte| *byte == b'\n');
        let (Some(last), Some(_), note) = (lines.next(), lines.next(), lines.next()) else {
            // A value of one line is a tombstone, or was not written by leasehold.
            return Ok(None);
        };
        let lease = from_utf8(last)
            .ok()
            .and_then(|last| parse_old_lease(last, has_crashed))
            .ok_or_else(|| self.corrupt_error())?;
        if lease.note.is_some() {
            self.note = Some(note.ok_or_else(|| self.corrupt_error())?.to_vec());
        }
        Ok(Some(Self { fence: lease.fence, value: lease.to_text().to_string(), ..self }))
    }

    fn corrupt_error(&self) -> DriverError {
        DriverError::corrupt(&*self.name, "it is not a valid value of layout 1")
    }
}

/// Parses the first line of a record:
///
/// ```text
/// [END [note=12] [issued=14]] fence=12 attempt=5f… replica=web-1 [note=11] [trace=…]
/// ```
///
/// `END` says how the last term ended. If the line starts with `fence` instead, no end was recorded, so the
/// holder has crashed or its lease has expired.
fn parse_old_lease(line: &str, has_crashed: bool) -> Option<Lease> {
    let text = |name| percent_decode_str(field_value(line, name)?).decode_utf8().ok();
    let replica = |name| ReplicaId::from_stored(&*text(name)?).ok();
    let ended = |work| {
        let mut ended = Ended::new(parse_fence(field_value(line, "fence")?)?, replica("replica")?, work);
        ended.trace = field_value(line, "trace").map_or(TraceContext::NONE, TraceContext::parse);
        Some(ended)
    };

    let mut lease = Lease::default();
    lease.fence = Some(parse_fence(field_value(line, "issued").or_else(|| field_value(line, "fence"))?)?);
    // A `note=` after `fence=` was already delivered to that term, and is ignored.
    lease.note = field_value(line.split("fence=").next()?, "note").and_then(parse_fence);
    lease.predecessor = match (line.split([' ', '=']).next()?, has_crashed) {
        ("none", _) => Predecessor::None,
        ("released", _) => Predecessor::Released(ended(WorkEnd::Finished)?),
        ("handed-off", _) => Predecessor::HandedOff(ended(WorkEnd::Finished)?),
        ("crashed", _) | ("fence", true) => Predecessor::Crashed(ended(WorkEnd::Unknown)?),
        ("expired" | "fence", _) => Predecessor::Expired(ended(WorkEnd::Unknown)?),
        ("forced", _) => Predecessor::Forced {
            ended: ended(WorkEnd::Unknown)?,
            by: replica("by")?,
            reason: text("why")?.into(),
        },
        _ => return None,
    };
    Some(lease)
}

fn field_value<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

fn parse_fence(text: &str) -> Option<Fence> {
    Fence::new(text.parse().ok()?).ok()
}
