//! The store over a server: its contract, other clients beside it, rights, and what it does when the server fails.
//!
//! `LEASEHOLD_TEST_KUBECONFIG` names the kubeconfig of somebody who may do everything in a real cluster: then the test in `conformance`
//! runs there, each case in a namespace of its own. Else it starts a kube-apiserver. The testkit's stand-in gives only the answers that a
//! real one cannot be made to give.
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod access;
mod alerts;
mod client_go;
mod conformance;
mod costs;
mod documents;
mod manifests;
mod others;
mod outages;
mod place;
mod rival;

use leasehold_kubernetes::KubernetesStore;
use leasehold_testkit::{kube_apiserver::KubeApiServer, run_cases};

/// The cases that count requests, change rights or disturb the server. A server takes seconds of processor time to start.
#[tokio::test]
async fn on_a_server_of_their_own_all_cases_hold() {
    let mut server = KubeApiServer::start().await.unwrap();
    run_cases!(
        // These count requests, so they come before any store that keeps a watch open.
        costs::a_renewal_and_a_release_are_one_request_each_and_a_claim_two(&server),
        manifests::the_role_has_the_rights_that_are_used_and_no_other(&server),
        manifests::the_manifests_pass_strict_validation(&server),
        access::whoever_is_not_known_is_told(&server),
        access::a_kubeconfig_that_cannot_be_used_is_told_and_not_shown(&server),
        access::a_server_that_cannot_be_reached_is_told(&server),
        access::one_tunnel_serves_all_requests_and_no_log_has_the_token(&server),
        rival::each_waits_for_the_other_and_takes_over_under_a_higher_fence(&server),
        outages::of_the_network_and_the_server(&server),
        outages::a_store_connects_again_although_the_blocking_pool_is_full(&server),
        outages::a_server_that_restarts_costs_no_lease_and_no_watch(&mut server),
        // Last, because these take rights away.
        access::whoever_may_only_read_reads_and_is_told_what_he_may_not(&server),
        access::a_missing_right_is_logged_before_it_is_needed(&server),
    );
}

/// With a timeout that no sound request meets.
fn patient(address: &str) -> String {
    format!("{address}&response_timeout=30s")
}

async fn open(address: &str) -> KubernetesStore {
    KubernetesStore::open(&patient(address)).await.unwrap_or_else(|error| panic!("{error}"))
}
