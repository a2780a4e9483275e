//! The contract of a store, over a real server that is seen through two connections.

use leasehold_consul::{Config, ConsulDocuments, ConsulStore};
use leasehold_core::{
    BoxFuture, DriverStore, LeaseName, ManualClock,
    driver::{Connect, ObservedDriver},
};
use leasehold_testkit::{
    conformance::{Observing, Subject},
    consul::{Consul, ConsulServer},
};
use std::sync::Arc;

leasehold_testkit::conformance!(fresh);

async fn fresh() -> Subject {
    let server = Arc::new(Consul::new().in_memory().start().await.unwrap());
    let clock = ManualClock::default();
    let (one, other) = (open(&server, &clock).await, open(&server, &clock).await);
    let time = Observing::by(clock, [one.clone(), other.clone()]);
    let damaged = server.clone();
    Subject::new(Arc::new(one), Arc::new(other), time)
        .damaged_by(move |name| damage(damaged.clone(), name))
        .keeping(server)
}

async fn open(server: &ConsulServer, clock: &ManualClock) -> ConsulStore {
    let documents =
        ConsulDocuments::connect(&Config::parse(&format!("{}?response_timeout=5s", server.url())).unwrap())
            .await
            .unwrap();
    DriverStore::on(ObservedDriver::with_clock(documents, Arc::new(clock.clone())))
}

/// What no program of ours would write.
fn damage(server: Arc<ConsulServer>, name: LeaseName) -> BoxFuture<'static, ()> {
    server.ctl(&["kv", "put", &format!("leasehold/lease/{name}"), "fence=-1"]);
    Box::pin(std::future::ready(()))
}
