//! How many requests a lease takes: a cluster has other things to do.

use leasehold_core::Renew;
use leasehold_kubernetes::KubernetesStore;
use leasehold_testkit::{
    kube_apiserver::KubeApiServer,
    steps::{release, renew, win},
};

#[tokio::test]
async fn a_renewal_and_a_release_are_one_request_each_and_a_claim_two() {
    let server = KubeApiServer::start().await.unwrap();
    let store = KubernetesStore::open(&server.url()).await.unwrap();
    // The first one makes the object.
    release(&store, &win(&store, "feed").await.claim).await;
    let asked = || server.asked().values().sum::<u64>();
    let before = asked();
    let claim = win(&store, "feed").await.claim;
    let acquired = asked();
    assert!(matches!(renew(&store, &claim).await, Renew::Renewed { .. }));
    let renewed = asked();
    release(&store, &claim).await;
    assert_eq!([acquired - before, renewed - acquired, asked() - renewed], [2, 1, 1]);
}
