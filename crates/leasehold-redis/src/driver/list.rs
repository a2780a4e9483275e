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
use redis::{FromRedisValue, RedisError, Value};
use std::collections::{BTreeMap, BTreeSet};

/// How many keys a server checks in one step of a scan.
const STEP: usize = 1_000;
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
            _ => self.keys(collection).await?,
        };
        let keys: Vec<_> = keys.into_iter().filter(|key| selection.covers(&key.group)).collect();
        if !collection.is_permanent() {
            let mut listed = Vec::new();
            for fields in join_all(keys.iter().map(|key| self.fields(key))).await {
                listed.extend(fields?);
            }
            return Ok(listed);
        }
        let found = self.get(&keys).await;
        Ok(keys.into_iter().zip(found).filter_map(|(key, found)| Some((key, found.transpose()?))).collect())
    }

    /// The fields of a hash, in the order of their creation.
    async fn fields(&self, group: &Key) -> Result<Listed, DriverError> {
        let asked = BootClock.now();
        let answer = self.client.ask(LIST.call(&[self.client.names().key(group)])).await?;
        let (server_time, mut fields) = self.split_time(answer.value, asked)?;
        let Some(Value::Array(fields)) = fields.pop() else { return Err(StoreErrorKind::Other.into()) };
        let mut listed = Vec::with_capacity(fields.len() / 2);
        let mut fields = fields.into_iter();
        while let (Some(Value::BulkString(item)), Some(value)) = (fields.next(), fields.next()) {
            let key = Key { item: String::from_utf8_lossy(&item).into(), ..group.clone() };
            match self.shown(&key, value, server_time) {
                Ok(None) => {}
                Ok(Some(stored)) => listed.push((stored.before, key, Ok(stored.entry))),
                Err(error) => listed.push((String::new(), key, Err(error))),
            }
        }
        listed.sort_by(|(a, ..), (b, ..)| a.cmp(b));
        Ok(listed.into_iter().map(|(_, key, entry)| (key, entry)).collect())
    }

    pub(super) async fn get_field(&self, key: &Key) -> Found {
        let fields = self.fields(key).await.map_err(|error| error.with_unknown(false))?;
        fields.into_iter().find(|(found, _)| found == key).map(|(_, entry)| entry).transpose()
    }

    async fn keys(&self, collection: Collection) -> Result<Vec<Key>, DriverError> {
        let names = self.client.names();
        if let Some(index) = names.index(collection).filter(|_| !self.client.is_sharded()) {
            match self.indexed(collection, &index).await {
                Err(error) if self.client.is_sharded() || *error.kind() == StoreErrorKind::Denied => {}
                keys => return keys,
            }
        }
        if self.client.is_sharded() {
            self.check_whole().await?;
        }
        Ok(self
            .scan(&names.every_key(collection))
            .await?
            .iter()
            .filter_map(|name| names.entry(name))
            .collect())
    }

    /// The entries that an index lists. A scan would take long if the server has millions of other keys.
    async fn indexed(
        &self,
        collection: Collection,
        [set, hash]: &[String; 2],
    ) -> Result<Vec<Key>, DriverError> {
        // The second key does not exist, and is in another slot. So a server with shards, which has no index, refuses this.
        let mut names: BTreeSet<String> =
            self.query(redis::cmd("SUNION").arg(set).arg([set, ":"].concat())).await?;
        let more: BTreeMap<String, String> = self.query(redis::cmd("HGETALL").arg(hash)).await?;
        names.extend(more.into_keys());
        Ok(names.iter().map(|name| Key::new(collection, name, "")).collect())
    }

    /// Refuses a single node of a Cluster, whose scan would find only a part. Unlike a proxy, it redirects some keys.
    pub(super) async fn check_whole(&self) -> Result<(), DriverError> {
        let probes = if self.client.is_to_a_cluster() { 0 } else { PROBES };
        let keys = (0..probes).map(|tag| self.client.names().tagged(&tag.to_string(), "probe"));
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
        let scanning =
            self.client.each().await?.into_iter().map(async |(_, connection)| {
                scan(connection?, pattern).await.map_err(|error| failure(&error))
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

async fn scan(mut connection: Connection, pattern: &str) -> Result<Vec<String>, RedisError> {
    let (mut keys, mut cursor) = (Vec::new(), 0_u64);
    loop {
        let mut step = redis::cmd("SCAN");
        step.arg(cursor).arg("MATCH").arg(pattern).arg("COUNT").arg(STEP);
        let answer = connection.ask(&(&mut step).into()).await?;
        let (next, found) = <(u64, Vec<Vec<u8>>)>::from_redis_value(answer)?;
        keys.extend(found.into_iter().filter_map(|key| String::from_utf8(key).ok()));
        if next == 0 {
            return Ok(keys);
        }
        cursor = next;
    }
}
