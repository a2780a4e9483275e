//! Follows a consumer to the end that its topic had when the wait began.
//!
//! A quiet shard stores its offset only every 10 s. So this reads as the shard would, and takes it to have caught up if
//! it has no record between its offset and that end.

use super::{
    error::{AdminError, AdminErrorKind},
    selection::Target,
    status::PartitionStatus,
};
use crate::feeds::topic::find_end;
use leasehold_core::{
    backoff::doubled,
    internal::feed::{
        destination::{Cause, Key},
        offsets::StoredRow,
        topic::{Log, Offset, Read, Shard},
    },
};
use std::{collections::HashMap, time::Duration};
use tokio::time::{sleep, timeout};

const MIN_POLL: Duration = Duration::from_millis(20);
const MAX_POLL: Duration = Duration::from_millis(250);

struct Wait<'a, D> {
    database: &'a D,
    target: Target,
    /// The last record that had committed when the wait began.
    end: Option<Offset>,
    /// What was found out about each shard, so that it is read only after it has moved.
    findings: HashMap<Key, Finding>,
}

struct Finding {
    offset: Offset,
    has_caught_up: bool,
}

pub(super) async fn until_caught_up(
    database: &impl Log,
    target: &Target,
    limit: Duration,
) -> Result<(), AdminError> {
    let mut wait = Wait { database, target: target.clone(), end: None, findings: HashMap::new() };
    let mut obstacle = "the database has not answered".to_owned();
    let polls = async {
        let mut count = 0;
        loop {
            obstacle = match wait.find_obstacle().await {
                Ok(None) => return Ok(()),
                Ok(Some(obstacle)) => obstacle,
                Err(error) if error.is_unknown() => error.to_string(),
                Err(error) => return Err(error),
            };
            sleep(doubled(MIN_POLL, count, MAX_POLL)).await;
            count = count.saturating_add(1);
        }
    };
    let result = timeout(limit, polls).await;
    result.unwrap_or_else(|_| {
        let message =
            format!("the consumer {} has not caught up within {limit:?}: {obstacle}", target.consumer);
        Err(AdminError::new(AdminErrorKind::TimedOut, message))
    })
}

impl<D: Log> Wait<'_, D> {
    /// Returns why the wait goes on.
    async fn find_obstacle(&mut self) -> Result<Option<String>, AdminError> {
        let selection = self.target.select(self.database).await?;
        let Some(topic) = selection.topic else {
            return Err(AdminError::refused(format!(
                "the consumer {} reads no topic, so only it knows where its source ends",
                self.target.consumer
            )));
        };
        self.target.topic = Some(topic.clone());
        let whole = Shard::whole(&topic);
        let end = match self.end {
            Some(end) => end,
            None => find_end(self.database, &topic).await.map_err(AdminError::of_read)?,
        };
        self.end = Some(end);

        let mut behind = Vec::new();
        for partition in &selection.partitions {
            if !self.has_caught_up(partition, end.number).await? {
                behind.push(partition);
            }
        }
        if matches!(self.read(&whole, end).await?, Read::Diverged) {
            // Other records may have got the lost numbers.
            self.end = None;
            self.findings.clear();
            return Ok(Some("the database has lost commits".to_owned()));
        }
        self.explain(&behind)
    }

    async fn read(&self, shard: &Shard, after: Offset) -> Result<Read, AdminError> {
        self.database.read(shard, after, 1).await.map_err(AdminError::of_read)
    }

    async fn has_caught_up(&mut self, partition: &StoredRow, end: u64) -> Result<bool, AdminError> {
        let Some(offset) = partition.row.topic_offset() else { return Ok(false) };
        let Some(shard) = Shard::of(&partition.key) else { return Ok(false) };
        if let Some(finding) = self.findings.get(&partition.key).filter(|finding| finding.offset == offset) {
            return Ok(finding.has_caught_up);
        }
        let mut after = offset;
        let has_caught_up = loop {
            // A trim may have followed the shard since its row was read.
            let Read::Records { records, passed, .. } = self.read(&shard, after).await? else {
                return Ok(false);
            };
            match (records.first(), passed) {
                (Some(next), _) => break next.offset.number > end,
                (None, Some(passed)) if passed.number < end => after = passed,
                (None, _) => break true,
            }
        };
        self.findings.insert(partition.key.clone(), Finding { offset, has_caught_up });
        Ok(has_caught_up)
    }

    /// Fails if one of these shards is stalled by anything but an outage.
    fn explain(&self, behind: &[&StoredRow]) -> Result<Option<String>, AdminError> {
        let mut obstacle = None;
        for partition in behind {
            let PartitionStatus { source, is_paused, stall, .. } = PartitionStatus::of(partition);
            if is_paused {
                obstacle = Some(format!("{source} is paused"));
            } else if let Some(stall) = stall {
                let text = format!("{source} is stalled: {}", stall.error);
                if !partition.row.known_cause().is_some_and(Cause::is_outage) {
                    let message = format!("the consumer {} cannot catch up: {text}", self.target.consumer);
                    return Err(AdminError::new(AdminErrorKind::Stalled, message));
                }
                obstacle = Some(text);
            } else if obstacle.is_none() {
                obstacle = Some(format!("{source} has records left; check that a replica runs it"));
            }
        }
        Ok(obstacle)
    }
}
