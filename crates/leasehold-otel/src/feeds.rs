//! The last reported progress of each partition that a consumer reads, from which the gauges of feeds are computed.
//!
//! A step of a consumer can wait for ever, so the gauges add the time since the last measurement.
//!
//! A process may read thousands of partitions. So only one that is stalled or late has a series of its own, with
//! the label `source`. The others share a series, which has their maximum. No limit can thus hide a stall.

use leasehold_core::{Clock, Moment, internal::sync::lock};
use leasehold_runtime::{LeaseName, ReplicaId};
use opentelemetry::{
    KeyValue,
    metrics::{AsyncInstrument, Meter},
};
use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    sync::{Arc, Mutex},
    time::{Duration, SystemTime},
};

/// A partition is named from this value of a gauge on, even if it has not failed.
const LATE_AFTER: Duration = Duration::from_mins(1);
/// The most partitions that a gauge names. The SDK has room for 2,000 series, and counts those of the previous
/// collection too. Beyond that, it drops all labels, and keeps only the last value.
const MAX_NAMED_SERIES: usize = 500;

/// One consumer on one replica, with all its partitions.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Owner {
    /// The group, or the lease if that is no shard.
    lease: LeaseName,
    replica: ReplicaId,
    consumer: String,
}

impl Owner {
    pub(crate) fn new(lease: LeaseName, replica: &ReplicaId, consumer: &str) -> Self {
        Self { lease, replica: replica.clone(), consumer: consumer.to_owned() }
    }
}

/// One measurement of a partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Progress {
    /// The time since the last commit or empty read.
    pub(crate) idle: Duration,
    pub(crate) stall: Option<&'static str>,
    /// When the oldest waiting record was produced.
    pub(crate) oldest: Option<SystemTime>,
}

/// The labels of a partition.
#[derive(Debug)]
struct Names {
    /// `lease`, `consumer` and `replica`, with a limited number of values.
    shared: [KeyValue; 3],
    /// The same with the consumer's real name, and `source`.
    own: [KeyValue; 4],
}

#[derive(Debug)]
struct Partition {
    owner: Owner,
    names: Arc<Names>,
    progress: Progress,
    measured_at: Moment,
}

/// The present value of one gauge for one partition.
struct Reading {
    names: Arc<Names>,
    value: Duration,
    is_stalled: bool,
    extra_label: Option<KeyValue>,
}

#[derive(Debug, Default)]
struct State {
    /// By the ids of their measurements.
    partitions: HashMap<u64, Partition>,
    without_database: HashSet<Owner>,
}

/// The partitions that the consumers of this process read.
#[derive(Debug)]
pub(crate) struct Feeds {
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

impl Feeds {
    /// Registers the gauges with `meter`, and returns the state that they read.
    pub(crate) fn register(meter: &Meter, clock: Arc<dyn Clock>) -> Arc<Self> {
        let feeds = Arc::new(Self { clock, state: Mutex::default() });
        let register = |name, description, read: fn(&Self) -> Vec<Reading>| {
            let feeds = feeds.clone();
            let builder = meter.f64_observable_gauge(name).with_unit("s").with_description(description);
            builder.with_callback(move |gauge| observe(gauge, read(&feeds))).build();
        };
        register("leasehold.feed.stalled", "Since a consumer's last commit or empty read.", Self::stalls);
        register("leasehold.feed.lag", "The age of the oldest record that waits for a consumer.", Self::lags);
        feeds
    }

    /// Adds a partition. `labels` are `lease` and `consumer`.
    pub(crate) fn insert(
        &self,
        id: u64,
        owner: Owner,
        labels: [KeyValue; 2],
        source: &str,
        progress: Progress,
    ) {
        let [lease, consumer] = labels;
        let replica = KeyValue::new("replica", owner.replica.to_string());
        let names = Arc::new(Names {
            shared: [lease.clone(), consumer, replica.clone()],
            own: [
                lease,
                KeyValue::new("consumer", owner.consumer.clone()),
                replica,
                KeyValue::new("source", source.to_owned()),
            ],
        });
        let partition = Partition { owner, names, progress, measured_at: self.clock.now() };
        lock(&self.state).partitions.insert(id, partition);
    }

    /// Returns `false` if the partition is unknown.
    pub(crate) fn update(&self, id: u64, progress: Progress) -> bool {
        let now = self.clock.now();
        let mut state = lock(&self.state);
        let Some(partition) = state.partitions.get_mut(&id) else { return false };
        partition.progress = progress;
        partition.measured_at = now;
        true
    }

    pub(crate) fn remove(&self, id: u64) {
        lock(&self.state).partitions.remove(&id);
    }

    /// A consumer waits out an outage of its database within one step, and so cannot report that cause itself.
    pub(crate) fn set_database_health(&self, owner: Owner, is_usable: bool) {
        let mut state = lock(&self.state);
        if is_usable {
            state.without_database.remove(&owner);
        } else {
            state.without_database.insert(owner);
        }
    }

    fn stalls(&self) -> Vec<Reading> {
        let now = self.clock.now();
        let state = lock(&self.state);
        let read = |partition: &Partition| {
            let lacks_database = state.without_database.contains(&partition.owner);
            let stall = if lacks_database { Some("database") } else { partition.progress.stall };
            Reading {
                names: partition.names.clone(),
                value: partition.progress.idle + now.since(partition.measured_at),
                is_stalled: stall.is_some(),
                extra_label: Some(KeyValue::new("stall", stall.unwrap_or("none"))),
            }
        };
        state.partitions.values().map(read).collect()
    }

    fn lags(&self) -> Vec<Reading> {
        #[expect(
            clippy::disallowed_methods,
            reason = "records have wall-clock times, and only people read the lag"
        )]
        let now = SystemTime::now();
        let read = |partition: &Partition| Reading {
            names: partition.names.clone(),
            value: partition.progress.oldest.and_then(|at| now.duration_since(at).ok()).unwrap_or_default(),
            is_stalled: partition.progress.stall.is_some(),
            extra_label: None,
        };
        lock(&self.state).partitions.values().map(read).collect()
    }
}

/// Reports the highest reading of each series. The highest come first, so that a limit of the SDK hits them last.
fn observe(gauge: &dyn AsyncInstrument<f64>, mut readings: Vec<Reading>) {
    readings.sort_unstable_by_key(|reading| Reverse(reading.value));
    let mut named = 0;
    let mut observed = HashSet::new();
    for Reading { names, value, is_stalled, extra_label } in readings {
        let is_named = (is_stalled || value >= LATE_AFTER) && named < MAX_NAMED_SERIES;
        named += usize::from(is_named);
        let mut labels = if is_named { names.own.to_vec() } else { names.shared.to_vec() };
        labels.extend(extra_label);
        if !observed.contains(&labels) {
            gauge.observe(value.as_secs_f64(), &labels);
            observed.insert(labels);
        }
    }
}
