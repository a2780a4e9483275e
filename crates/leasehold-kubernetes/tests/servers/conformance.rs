//! The contract of a store.

use crate::{
    access, documents, others, patient,
    place::{Place, cluster},
};
use kube::api::PostParams;
use leasehold_core::{
    BoxFuture, DriverStore, LeaseName, ManualClock,
    driver::{Connect, ObservedDriver},
};
use leasehold_kubernetes::{KubernetesDocuments, KubernetesStore};
use leasehold_testkit::{
    conformance::{Observing, Subject, real_expiry, run_all},
    run_cases,
};
use std::sync::Arc;

/// With the other cases that need only a namespace, because a server takes seconds of processor time to start.
#[test]
fn every_case_holds() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (kubeconfig, _server) = runtime.block_on(cluster());
    run_all(|_| fresh(&kubeconfig));
    let place = || Place::in_cluster(kubeconfig.clone());
    runtime.block_on(async {
        run_cases!(
            a_claim_expires_by_the_real_clock(place().await),
            access::a_namespace_that_does_not_exist_is_told(place().await),
            access::what_is_kept_can_be_read_by_kubectl(place().await),
            documents::only_one_removes_a_document(place().await),
            documents::a_write_whose_outcome_cannot_be_read_is_not_told_as_refused(place().await),
            others::a_lease_of_client_go_is_respected_until_nobody_has_renewed_it_for_its_duration(
                place().await
            ),
            others::client_go_respects_a_lease_of_ours_until_it_is_released(place().await),
            others::who_was_overtaken_by_client_go_is_told_so_and_fences_go_on(place().await),
            others::a_person_can_take_a_lease_from_its_holder(place().await),
            others::labels_and_annotations_of_others_stay(place().await),
        );
    });
}

async fn a_claim_expires_by_the_real_clock(place: Place) {
    real_expiry(&crate::open(&place.address).await, &crate::open(&place.address).await).await;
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
    let config = KubernetesDocuments::parse(&patient(address)).unwrap();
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
