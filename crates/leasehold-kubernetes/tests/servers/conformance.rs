//! The contract of a store.

use crate::place::{Place, cluster};
use kube::api::PostParams;
use leasehold_core::{
    BoxFuture, DriverStore, LeaseName, ManualClock,
    driver::{Connect, ObservedDriver},
};
use leasehold_kubernetes::{KubernetesDocuments, KubernetesStore};
use leasehold_testkit::conformance::{Observing, Subject, run_each};
use std::sync::Arc;

/// In one test, because a server takes seconds to start. Each case has a namespace of its own.
#[test]
fn every_case_holds() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (kubeconfig, _server) = runtime.block_on(cluster());
    run_each(|_| true, |_| fresh(&kubeconfig));
}

async fn fresh(kubeconfig: &str) -> Subject {
    let place = Arc::new(Place::in_cluster(kubeconfig.to_owned()).await);
    let clock = ManualClock::default();
    let (one, other) = (open(&place.address, &clock).await, open(&place.address, &clock).await);
    let time = Observing::by(clock, [one.clone(), other.clone()]);
    let damaged = place.clone();
    Subject::new(Arc::new(one), Arc::new(other), time)
        .damaged_by(move |name| damage(damaged.clone(), name))
        .keeping(place)
}

pub(crate) async fn open(address: &str, clock: &ManualClock) -> KubernetesStore {
    let config = KubernetesDocuments::parse(address).unwrap();
    let documents = KubernetesDocuments::connect(&config).await.unwrap();
    DriverStore::on(ObservedDriver::with_clock(documents, Arc::new(clock.clone())))
}

/// What no program of ours would write.
fn damage(place: Arc<Place>, name: LeaseName) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let leases = place.leases().await;
        let mut object = leases.get(name.as_str()).await.unwrap();
        object.metadata.annotations.as_mut().unwrap().insert("leasehold/value".into(), "fence=-1".into());
        leases.replace(name.as_str(), &PostParams::default(), &object).await.unwrap();
    })
}
