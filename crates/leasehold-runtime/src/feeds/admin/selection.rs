//! Finds the rows that belong to a consumer, and changes them.
//!
//! The shards of a topic's consumer are those of its subscription, with or without a row. All other rows with the source
//! of a topic are *retired*, like those of a former name. Their workers may have left stalls there, which do not count.

use super::{
    error::{AdminError, AdminErrorKind},
    history::trimmed_up_to,
    status::{Change, position_of},
};
use crate::feeds::topic::validate_count;
use leasehold_core::internal::feed::{
    destination::{Key, Row, UNDECIDED},
    offsets::{Edit, Locked, Skip, StoredRow},
    topic::{Log, SPLIT, Shard},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::Instant;

/// A handler that hangs keeps its row locked for longer than one attempt waits.
const LOCK_ATTEMPTS: u32 = 3;
/// An attempt that fails sooner has not waited for a lock.
const MIN_LOCK_WAIT: Duration = Duration::from_secs(10);

/// What an operator has named.
#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) consumer: String,
    pub(super) topic: Option<String>,
    pub(super) source: Option<String>,
}

/// The partitions of a [`Target`], as they were read without a lock.
pub(super) struct Selection {
    pub(super) topic: Option<String>,
    /// Never empty.
    pub(super) partitions: Vec<StoredRow>,
}

/// Rows by their keys.
pub(super) struct Rows(BTreeMap<Key, StoredRow>);

/// The records of a topic that a change needs.
pub(super) struct Replay {
    pub(super) topic: String,
    /// The number before the first of them.
    pub(super) after: u64,
}

/// What a rule has made of the rows that it was given.
pub(super) struct Decision {
    pub(super) rows: Vec<Row>,
    pub(super) skip: Option<Skip>,
}

/// What a change has done.
pub(super) struct Outcome {
    pub(super) changes: Vec<Change>,
    pub(super) skip: Option<Skip>,
}

impl Rows {
    pub(super) async fn read(database: &impl Log, consumer: Option<&str>) -> Result<Self, AdminError> {
        let rows = database.rows(consumer).await.map_err(AdminError::of_read)?;
        Ok(Self(rows.into_iter().map(|stored| (stored.key.clone(), stored)).collect()))
    }

    pub(super) fn get(&self, key: Key) -> StoredRow {
        self.0.get(&key).cloned().unwrap_or_else(|| StoredRow {
            key,
            row: Row::at(UNDECIDED),
            written_at: None,
        })
    }

    /// Returns the topics that any row names.
    pub(super) fn topics(&self) -> BTreeSet<String> {
        self.0.keys().filter_map(Shard::of).map(|shard| shard.topic).collect()
    }

    /// Returns the partitions of all other sources, ordered by their keys.
    pub(super) fn plain(&self) -> Vec<StoredRow> {
        let is_plain =
            |stored: &&StoredRow| Shard::of(&stored.key).is_none() && stored.row.new_name().is_none();
        self.0.values().filter(is_plain).cloned().collect()
    }

    pub(super) fn shards(
        &self,
        topic: &str,
        consumer: &str,
        count: u32,
    ) -> Result<Vec<StoredRow>, AdminError> {
        // Anybody with the right to the table can store a count.
        validate_count(count)?;
        Ok(Shard::keys(topic, consumer, count).map(|key| self.get(key)).collect())
    }
}

impl Target {
    pub(super) async fn select(&self, database: &impl Log) -> Result<Selection, AdminError> {
        let Self { consumer, topic, source } = self;
        if [Some(consumer), topic.as_ref(), source.as_ref()]
            .into_iter()
            .flatten()
            .any(|name| name.contains('\0'))
        {
            return Err(AdminError::invalid("a name must not contain NUL"));
        }
        let rows = Rows::read(database, Some(consumer)).await?;
        let key = source.clone().map(|source| Key { consumer: consumer.clone(), source });
        let topic = topic.clone().or_else(|| Some(Shard::of(key.as_ref()?)?.topic));
        let mut selection = Selection { topic: None, partitions: rows.plain() };
        if topic.is_some() || selection.partitions.is_empty() {
            let mut topics = topic.map_or_else(|| rows.topics(), |topic| [topic].into());
            if topics.is_empty() {
                topics = self.topics_without_rows(database).await?;
            }
            selection = self.select_subscription(database, &rows, topics).await?;
        } else if source.is_none()
            && let Some((topic, _)) = self.subscriptions(database, rows.topics()).await?.first()
        {
            return Err(AdminError::invalid(format!(
                "the consumer {consumer} reads the topic {topic}, and has offsets in other sources; name the topic or a source"
            )));
        }
        if let Some(source) = source {
            selection.partitions.retain(|partition| partition.key.source == *source);
            if selection.partitions.is_empty() {
                let message = format!("the consumer {consumer} has no partition {source}; list its sources");
                return Err(AdminError::new(AdminErrorKind::NotFound, message));
            }
        }
        Ok(selection)
    }

    /// Returns the topics of a consumer that has lost all its offsets.
    async fn topics_without_rows(&self, database: &impl Log) -> Result<BTreeSet<String>, AdminError> {
        if !database.may_list_topics().await.map_err(AdminError::of_read)? {
            return Ok(BTreeSet::new());
        }
        let lags = database.lags().await.map_err(AdminError::of_read)?.into_iter();
        Ok(lags.filter(|lag| lag.consumer.as_ref() == Some(&self.consumer)).map(|lag| lag.topic).collect())
    }

    /// Returns those of the topics to which the consumer is subscribed, with its count of shards.
    async fn subscriptions(
        &self,
        database: &impl Log,
        topics: BTreeSet<String>,
    ) -> Result<Vec<(String, u32)>, AdminError> {
        let mut found = Vec::new();
        for topic in topics {
            if let Some(count) = database.count(&topic, &self.consumer).await.map_err(AdminError::of_read)? {
                found.push((topic, count));
            }
        }
        Ok(found)
    }

    async fn select_subscription(
        &self,
        database: &impl Log,
        rows: &Rows,
        topics: BTreeSet<String>,
    ) -> Result<Selection, AdminError> {
        let consumer = &self.consumer;
        let found = self.subscriptions(database, topics).await?;
        match found.as_slice() {
            [(topic, count)] => Ok(Selection {
                topic: Some(topic.clone()),
                partitions: rows.shards(topic, consumer, *count)?,
            }),
            [] => {
                let of_topic =
                    self.topic.as_ref().map(|topic| format!(" of the topic {topic}")).unwrap_or_default();
                let message = format!(
                    "this database has no consumer {consumer}{of_topic}; check the name, the database and the schema"
                );
                Err(AdminError::new(AdminErrorKind::NotFound, message))
            }
            _ => {
                let topics: Vec<_> = found.iter().map(|(topic, _)| topic.as_str()).collect();
                let topics = topics.join(", ");
                Err(AdminError::invalid(format!(
                    "the consumer {consumer} reads the topics {topics}; name one"
                )))
            }
        }
    }
}

/// Applies `rule` to these rows under their locks, or only to what was read in a dry run. It fails if a record of the
/// `replay` was trimmed before those locks.
pub(super) async fn change(
    database: &impl Log,
    is_dry_run: bool,
    seen: Vec<StoredRow>,
    replay: Option<Replay>,
    rule: impl Fn(&[StoredRow]) -> Result<Decision, AdminError> + Send + Sync + 'static,
) -> Result<Outcome, AdminError> {
    let keys: Vec<_> = seen.iter().map(|stored| stored.key.clone()).collect();
    if is_dry_run {
        return Ok(compare(&seen, rule(&seen)?).1);
    }
    let topic = replay.as_ref().map(|replay| replay.topic.clone());
    let decide = Arc::new(move |Locked { rows, trimmed }| match &replay {
        Some(replay) if trimmed > replay.after => Err(trimmed_up_to(&replay.topic, trimmed)),
        _ => compare_locked(&seen, rows, &rule),
    });
    let mut attempts = 1;
    loop {
        let started_at = Instant::now();
        let has_locks = Arc::new(AtomicBool::new(false));
        let edit = database.edit(keys.clone(), topic.clone(), {
            let decide = decide.clone();
            let has_locks = has_locks.clone();
            move |locked| {
                has_locks.store(true, Relaxed);
                match decide(locked) {
                    Ok((edit, outcome)) => (edit, Ok(outcome)),
                    Err(error) => (Edit::default(), Err(error)),
                }
            }
        });
        let error = match edit.await {
            Ok(result) => return result,
            Err(error) => error,
        };
        let has_waited =
            error.is_unknown() && !has_locks.load(Relaxed) && started_at.elapsed() >= MIN_LOCK_WAIT;
        if !has_waited || attempts == LOCK_ATTEMPTS {
            return Err(AdminError::of_write(error));
        }
        attempts += 1;
    }
}

/// Fails if the rows are no longer the consumer's, because a pause would then miss its new ones.
fn compare_locked(
    seen: &[StoredRow],
    locked: Vec<Row>,
    rule: &dyn Fn(&[StoredRow]) -> Result<Decision, AdminError>,
) -> Result<(Edit, Outcome), AdminError> {
    let mut current = Vec::new();
    for (seen, row) in seen.iter().zip(locked) {
        let has_lost_offset = position_of(&seen.row).is_some() && position_of(&row).is_none();
        let is_replaced = row.position == SPLIT || row.new_name().is_some();
        if has_lost_offset || is_replaced && row.position != seen.row.position {
            return Err(AdminError::refused(format!(
                "the consumer {} was split, renamed or unsubscribed meanwhile; try again",
                seen.key.consumer
            )));
        }
        current.push(StoredRow { row, ..seen.clone() });
    }
    Ok(compare(&current, rule(&current)?))
}

fn compare(before: &[StoredRow], Decision { rows, skip }: Decision) -> (Edit, Outcome) {
    let mut edit = Edit { rows: Vec::new(), skip: skip.clone() };
    let mut changes = Vec::new();
    for (StoredRow { key, row: old, .. }, new) in before.iter().zip(rows) {
        if new != *old {
            changes.push(Change::new(key, position_of(old), position_of(&new)));
            edit.rows.push((key.clone(), new));
        }
    }
    (edit, Outcome { changes, skip })
}
