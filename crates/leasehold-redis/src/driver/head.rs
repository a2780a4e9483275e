//! Reads the head of a roster, and wakes the nodes in it. Both scripts read the whole hash, because 0.2.0
//! would maintain no index.

use super::{MAX_ENTRIES_PER_SCRIPT, RedisDriver, in_order_of_creation};
use crate::script::{HEAD, WAKE};
use futures_util::future::join_all;
use leasehold_core::{
    BootClock, Clock,
    driver::{Collection, DriverError, Key},
    internal::head::{Cut, Head},
};
use redis::Value;

impl RedisDriver {
    pub(super) async fn read_head(&self, group: &str, nodes: usize) -> Result<Head, DriverError> {
        let roster = Key::new(Collection::Candidate, group, "");
        let mut request = HEAD.call(&[self.client.names().key(&roster)]);
        request.arg(nodes);
        let sent_at = BootClock.now();
        let answer = self.client.execute(request).await?;
        let (server_time, values) = self.split_time(answer.value, sent_at)?;

        let mut values = values.into_iter();
        let fields = self.parse_fields(&roster, values.next().unwrap_or(Value::Nil), server_time)?;
        let cut = match (values.next(), values.next()) {
            (Some(Value::BulkString(rank)), Some(Value::Int(omitted))) => {
                Some(Cut { rank: String::from_utf8_lossy(&rank).into(), omitted: omitted as usize })
            }
            _ => None,
        };
        Ok(Head { entries: in_order_of_creation(fields), cut })
    }

    /// Removes candidates, with one script call for each run of the same roster.
    pub(super) async fn remove_leavers(&self, leavers: &[(Key, usize)]) -> Result<(), DriverError> {
        let runs = leavers.chunk_by(|(a, _), (b, _)| a.group == b.group);
        let calls =
            runs.flat_map(|run| run.chunks(MAX_ENTRIES_PER_SCRIPT)).map(|run| self.remove_from_roster(run));
        join_all(calls.collect::<Vec<_>>()).await.into_iter().collect()
    }

    async fn remove_from_roster(&self, leavers: &[(Key, usize)]) -> Result<(), DriverError> {
        let Some((key, nodes)) = leavers.iter().max_by_key(|(_, nodes)| nodes) else { return Ok(()) };
        let names = self.client.names();
        let [before_address, after_address] = names.around_wake_up_address();
        let mut request = WAKE.call(&[names.key(key)]);
        request.arg(nodes).arg(before_address).arg(after_address);
        for (key, _) in leavers {
            request.arg(&*key.item);
        }
        let sent_at = BootClock.now();
        let answer = self.client.execute(request).await?;
        self.split_time(answer.value, sent_at).map(drop)
    }
}
