//! Gauges for the waiting messages and tasks of entities. Each reports its last sample for a limited time.
//!
//! An entity is a virtual actor whose messages and tasks are queued in a database. The queued work is counted
//! for each group of shards.

use leasehold_core::{Clock, Moment, internal::sync::lock};
use leasehold_runtime::LeaseName;
use opentelemetry::{
    KeyValue,
    metrics::{AsyncInstrument, Meter},
};
use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::Duration,
};

/// How long a sample is reported. Metric queries take the maximum over all replicas, so the stale sample of a
/// replica that has lost its database must expire, or it would hide the current ones.
const SAMPLE_LIFETIME: Duration = Duration::from_mins(5);

/// The definition of a gauge.
pub(crate) struct Gauge {
    name: &'static str,
    unit: &'static str,
    description: &'static str,
}

/// The last sample of one group.
#[derive(Debug)]
struct Sample<const N: usize> {
    expires_at: Moment,
    label: KeyValue,
    /// One value for each gauge, in the order of their registration.
    values: [f64; N],
}

/// The latest sample of `N` related gauges, for each shard group.
#[derive(Debug)]
pub(crate) struct Backlogs<const N: usize> {
    clock: Arc<dyn Clock>,
    samples: Mutex<HashMap<LeaseName, Sample<N>>>,
}

impl<const N: usize> Backlogs<N> {
    /// Registers `gauges` with `meter`, and returns the samples that they report.
    pub(crate) fn register(meter: &Meter, clock: Arc<dyn Clock>, gauges: [Gauge; N]) -> Arc<Self> {
        let backlogs = Arc::new(Self { clock, samples: Mutex::default() });
        for (index, Gauge { name, unit, description }) in gauges.into_iter().enumerate() {
            let backlogs = backlogs.clone();
            meter
                .f64_observable_gauge(name)
                .with_unit(unit)
                .with_description(description)
                .with_callback(move |gauge| backlogs.observe(index, gauge))
                .build();
        }
        backlogs
    }

    /// Reports the unexpired values of the gauge that was registered at `index`.
    fn observe(&self, index: usize, gauge: &dyn AsyncInstrument<f64>) {
        let now = self.clock.now();
        for sample in lock(&self.samples).values() {
            if sample.expires_at > now {
                gauge.observe(sample.values[index], std::slice::from_ref(&sample.label));
            }
        }
    }

    /// Replaces the sample of a group. `values` are in the order in which the gauges were registered.
    pub(crate) fn set(&self, group: &LeaseName, label: KeyValue, values: [f64; N]) {
        let expires_at = self.clock.now().after(SAMPLE_LIFETIME);
        lock(&self.samples).insert(group.clone(), Sample { expires_at, label, values });
    }
}

/// The gauges for the queued messages of a whole group.
pub(crate) const MESSAGES: [Gauge; 3] = [
    Gauge { name: "leasehold.entity.backlog", unit: "", description: "The waiting messages of all shards." },
    Gauge { name: "leasehold.entity.dead_letters", unit: "", description: "The dead letters of all shards." },
    Gauge {
        name: "leasehold.entity.backlog.age",
        unit: "s",
        description: "The wait of the oldest message, due timer or result.",
    },
];

/// The gauges for the tasks of the shards that this replica leads.
pub(crate) const TASKS: [Gauge; 4] = [
    Gauge {
        name: "leasehold.entity.tasks.running",
        unit: "",
        description: "The tasks that run on this replica.",
    },
    Gauge {
        name: "leasehold.entity.tasks.slow",
        unit: "",
        description: "The running tasks that have used more than half of their timeout.",
    },
    Gauge {
        name: "leasehold.entity.tasks.waiting",
        unit: "",
        description: "The due tasks of this replica's shards that do not run.",
    },
    Gauge {
        name: "leasehold.entity.tasks.waiting.age",
        unit: "s",
        description: "The wait of the oldest of these.",
    },
];

/// The gauge for work addressed to entity kinds that this replica does not serve.
pub(crate) const UNSERVED: [Gauge; 1] = [Gauge {
    name: "leasehold.entity.unserved.age",
    unit: "s",
    description: "The wait of due work of a kind that this replica does not serve.",
}];
