//! Lists entries.

use super::RedisDriver;
use crate::{
    client::Connection,
    error::failure,
    script::{LIST, Request},
};
use futures_util::future::join_all;
use leasehold_core::{
    BootClock, Clock, StoreErrorKind,
    driver::{Collection, Driver, DriverError, Found, Key, Listed, Selection},
};
use redis::{Cmd, FromRedisValue, RedisError, Value};
use std::collections::BTreeMap;

/// How many keys a server checks in one step of a scan.
const SCAN_COUNT: usize = 1_000;
/// How many slots an address must serve to count as all of its store.
const PROBES: usize = 16;

impl RedisDriver {
    pub(super) async fn entries(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> Result<Listed, DriverError> {
        let keys = match selection {
            Selection::Group(group) if collection != Collection::FenceMark => {
                vec![Key::new(collection, group, "")]
            }
            _ => self.keys(collection, selection).await?,
        };
        if collection.is_permanent() { Ok(self.strings(keys).await) } else { self.hashes(&keys).await }
    }

    pub(super) async fn strings(&self, keys: Vec<Key>) -> Listed {
        let found = self.get(&keys).await;
        keys.into_iter().zip(found).filter_map(|(key, found)| Some((key, found.transpose()?))).collect()
    }

    /// Most leases of a large store have no candidates. `false` also if the user or the server cannot ask for all at once.
    pub(super) async fn are_missing(&self, groups: &[Key]) -> bool {
        if groups.len() <= 1 || self.client.is_sharded() {
            return false;
        }
        let names: Vec<_> = groups.iter().map(|group| self.client.names().key(group)).collect();
        matches!(self.query(redis::cmd("EXISTS").arg(names)).await, Ok(0_u64))
    }

    pub(super) async fn hashes(&self, groups: &[Key]) -> Result<Listed, DriverError> {
        loop {
            let portion = self.entries_per_request();
            let read = join_all(groups.chunks(portion).map(|groups| self.fields(groups))).await;
            // Otherwise the server has just shown that it has slots.
            if portion == self.entries_per_request() {
                return Ok(read.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect());
            }
        }
    }

    /// The fields of hashes, in the order of their creation.
    async fn fields(&self, groups: &[Key]) -> Result<Listed, DriverError> {
        let asked = BootClock.now();
        let names: Vec<_> = groups.iter().map(|group| self.client.names().key(group)).collect();
        let answer = self.client.ask(LIST.call(&names)).await?;
        let (server_time, hashes) = self.split_time(answer.value, asked)?;
        let mut listed = Vec::new();
        for (group, fields) in groups.iter().zip(hashes) {
            let Value::Array(fields) = fields else { return Err(StoreErrorKind::Other.into()) };
            let mut fields = fields.into_iter();
            while let (Some(Value::BulkString(item)), Some(value)) = (fields.next(), fields.next()) {
                let key = Key { item: String::from_utf8_lossy(&item).into(), ..group.clone() };
                match self.parse_entry(&key, value, server_time) {
                    Ok(None) => {}
                    Ok(Some(stored)) => listed.push((stored.before, key, Ok(stored.entry))),
                    Err(error) => listed.push((String::new(), key, Err(error))),
                }
            }
        }
        listed.sort_by(|(a, ..), (b, ..)| a.cmp(b));
        Ok(listed.into_iter().map(|(_, key, entry)| (key, entry)).collect())
    }

    pub(super) async fn get_field(&self, key: &Key) -> Found {
        let fields =
            self.fields(std::slice::from_ref(key)).await.map_err(|error| error.with_unknown(false))?;
        fields.into_iter().find(|(found, _)| found == key).map(|(_, entry)| entry).transpose()
    }

    pub(super) async fn keys(
        &self,
        collection: Collection,
        selection: Selection<'_>,
    ) -> Result<Vec<Key>, DriverError> {
        let mut keys = self.all_keys(collection).await?;
        keys.retain(|key| selection.covers(&key.group));
        Ok(keys)
    }

    async fn all_keys(&self, collection: Collection) -> Result<Vec<Key>, DriverError> {
        let names = self.client.names();
        if let Some(index) = names.index(collection).filter(|_| !self.client.is_sharded()) {
            match self.keys_from_index(collection, &index).await {
                Err(error) if self.client.is_sharded() || *error.kind() == StoreErrorKind::Denied => {}
                keys => return keys,
            }
        }
        if self.client.is_sharded() {
            self.check_all_slots_served().await?;
        }
        Ok(self
            .scan(&names.every_key(collection))
            .await?
            .iter()
            .filter_map(|name| names.entry(name))
            .collect())
    }

    /// The entries that an index lists. A scan would take long if the server has millions of other keys.
    async fn keys_from_index(
        &self,
        collection: Collection,
        [set, hash]: &[String; 2],
    ) -> Result<Vec<Key>, DriverError> {
        // These keys do not exist, and are in different slots. So a server with shards, which has no index, refuses this.
        self.query::<()>(redis::cmd("SUNION").arg([set, ":0"].concat()).arg([set, ":1"].concat())).await?;
        let mut names = match self.scan_each(redis::cmd("SSCAN").arg(set), "*").await {
            // One answer with all names keeps the server busy for longer, but needs no further right.
            Err(error) if *error.kind() == StoreErrorKind::Denied => {
                self.query(redis::cmd("SUNION").arg(set)).await?
            }
            names => names?,
        };
        let more: BTreeMap<String, String> = self.query(redis::cmd("HGETALL").arg(hash)).await?;
        names.extend(more.into_keys());
        names.sort();
        names.dedup();
        Ok(names.iter().map(|name| Key::new(collection, name, "")).collect())
    }

    /// Refuses a single node of a Cluster, whose scan would find only a part. Unlike a proxy, it redirects some keys.
    pub(super) async fn check_all_slots_served(&self) -> Result<(), DriverError> {
        let probes = if self.client.is_to_a_cluster() { 0 } else { PROBES };
        let keys = (0..probes).map(|tag| self.client.names().tagged_name(&tag.to_string(), "probe"));
        let asking = keys.map(|key| self.client.ask(Request::from(redis::cmd("GET").arg(key))));
        join_all(asking).await.into_iter().try_for_each(|answer| answer.map(drop))
    }

    pub(super) async fn query<T: FromRedisValue>(
        &self,
        request: impl Into<Request>,
    ) -> Result<T, DriverError> {
        T::from_redis_value(self.client.ask(request).await?.value).map_err(|error| failure(&error.into()))
    }

    /// The keys that match a pattern, on every server in charge.
    pub(super) async fn scan(&self, pattern: &str) -> Result<Vec<String>, DriverError> {
        self.scan_each(&redis::cmd("SCAN"), pattern).await
    }

    async fn scan_each(&self, command: &Cmd, pattern: &str) -> Result<Vec<String>, DriverError> {
        let scanning = self.client.connect_to_each().await?.into_iter().map(async |(_, connection)| {
            scan(connection?, command, pattern).await.map_err(|error| failure(&error))
        });
        let mut keys = Vec::new();
        for found in join_all(scanning).await {
            keys.extend(found?);
        }
        // A scan may return a key twice.
        keys.sort();
        keys.dedup();
        Ok(keys)
    }
}

async fn scan(mut connection: Connection, command: &Cmd, pattern: &str) -> Result<Vec<String>, RedisError> {
    let (mut keys, mut cursor) = (Vec::new(), 0_u64);
    loop {
        let mut step = command.clone();
        step.arg(cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(SCAN_COUNT);
        let answer = connection.ask(&(&mut step).into()).await?;
        let (next, found) = <(u64, Vec<Vec<u8>>)>::from_redis_value(answer)?;
        keys.extend(found.into_iter().filter_map(|key| String::from_utf8(key).ok()));
        if next == 0 {
            return Ok(keys);
        }
        cursor = next;
    }
}
