//! Finds the due alarms of this process's shards, and queues a turn for each. That turn checks the alarm again.

use super::Kind;
use crate::{database::AlarmSearch, health::Check, limit::Limit};
use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};

const POLL_EVERY: Duration = Duration::from_secs(1);
/// How many alarms one request finds at most. If it is full, the next follows as soon as there is room.
const PAGE: usize = 256;
/// How many alarms of one kind are handled at once. One that hangs keeps its place until the timeout of its turn.
const MAX_RUNNING: usize = 1024;

/// An alarm that is not searched for, because its turn is queued, running or uncommitted.
pub(super) struct RunningAlarm {
    pub(super) key: Arc<str>,
    all: watch::Sender<HashSet<Arc<str>>>,
}

impl Drop for RunningAlarm {
    fn drop(&mut self) {
        self.all.send_modify(|all| _ = all.remove(&self.key));
    }
}

pub(super) async fn poll(kind: Weak<Kind>, check: Check) {
    let mut limit = Limit::new(PAGE);
    let (all, mut running) = watch::channel(HashSet::new());
    while let Some(kind) = kind.upgrade() {
        let next = Instant::now() + POLL_EVERY;
        let has_room = |running: &HashSet<_>| running.len() + PAGE <= MAX_RUNNING;
        while timeout_at(next, running.wait_for(has_room)).await.is_ok_and(|room| room.is_ok()) {
            if !queue_due(&kind, &all, &mut limit, &check).await {
                break;
            }
        }
        drop(kind);
        sleep_until(next).await;
    }
}

/// Returns whether more may be due.
async fn queue_due(
    kind: &Kind,
    all: &watch::Sender<HashSet<Arc<str>>>,
    limit: &mut Limit,
    check: &Check,
) -> bool {
    let open: HashMap<_, _> = kind.open_shards().map(|shard| (shard.index, shard)).collect();
    // A search that fails goes on without shards, so that the replica gets none back until it works.
    if open.is_empty() && !limit.has_failed() {
        return false;
    }
    let search = |limit| AlarmSearch {
        kind: kind.name.clone(),
        count: kind.layout.count(),
        shards: open.keys().copied().map(i64::from).collect(),
        except: all.borrow().iter().map(ToString::to_string).collect(),
        limit,
    };
    let ask = |most| kind.storage.0.database.due(search(most));
    let Some((due, is_full)) = limit.page(check, ask, Vec::len).await else { return false };
    let queue = |(key, slot): (String, u32)| {
        let (shard, key) = (open.get(&(slot % kind.layout.count()))?, Arc::<str>::from(key));
        all.send_modify(|all| _ = all.insert(key.clone()));
        shard.queue_alarm(RunningAlarm { key, all: all.clone() });
        Some(())
    };
    due.into_iter().filter_map(queue).count() > 0 && is_full
}
