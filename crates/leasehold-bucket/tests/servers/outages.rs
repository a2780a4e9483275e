//! Answers that are lost, connections that are cut or forgotten, and a server that stands still.

use crate::{
    address,
    front::{Then, failing},
    open, skip_races,
};
use leasehold_bucket::BucketStore;
use leasehold_core::{Acquire, LeaseStore};
use leasehold_testkit::{
    Proxy,
    conformance::lease,
    holders::slow_answers,
    outages::{lost_answers, lost_connections, retry, standstill},
    run_cases,
    s3::S3,
    steps::{request, win},
};

pub(crate) async fn of_the_network_and_the_server(server: &S3) {
    skip_races(server, "outages");
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let impatient = async |addr| {
        let address = address("outages", addr) + "&response_timeout=1s";
        retry(async || BucketStore::open(&address).await).await
    };
    let (store, other) = (impatient(server.addr()).await, impatient(server.addr()).await);
    run_cases!(
        lost_answers(&proxy, &open("outages", proxy.addr()).await, ["PUT /leasehold/outages/lease/feed"; 3]),
        lost_connections(&proxy, &impatient(proxy.addr()).await, &other),
        standstill(&store, &other, || server.pause(), || server.resume()),
    );
}

/// The server has made the change, and only then it fails: that nobody takes the next connection says nothing of the first request.
pub(crate) async fn a_change_that_was_answered_with_an_error_is_never_told_as_refused(server: &S3) {
    skip_races(server, "ends");
    let front = failing(server.addr(), "PUT /leasehold/ends/lease/feed", Then::Ends).await;
    let acquired = open("ends", front).await.acquire(&request("feed", "a")).await;
    assert!(matches!(acquired, Acquire::Unknown(_)), "{acquired:?}");
    let seen = open("ends", server.addr()).await.inspect(&lease("feed")).await.unwrap();
    assert!(seen.claim().is_some(), "it was made");
}

pub(crate) async fn a_single_error_of_the_server_costs_nothing(server: &S3) {
    for (prefix, asked) in
        [("get", "GET /leasehold/get/lease/feed"), ("put", "PUT /leasehold/put/lease/feed")]
    {
        skip_races(server, prefix);
        let store = open(prefix, failing(server.addr(), asked, Then::Recovers).await).await;
        let claim = win(&store, "feed").await.claim;
        assert_eq!(store.inspect(&claim.name).await.unwrap().claim(), Some(&claim));
    }
}

#[tokio::test]
async fn extended_slow_answers_cost_no_lease_before_its_real_deadline() {
    let server = S3::start().await.unwrap();
    skip_races(&server, "slow");
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let address = address("slow", proxy.addr());
    let store = retry(async || BucketStore::open(&address).await).await;
    slow_answers(&proxy, &store, false).await;
}
