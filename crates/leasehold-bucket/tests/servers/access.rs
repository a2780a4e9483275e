//! Buckets that are not there, servers that cannot keep a lease, and rights.

use crate::{open, skip_races};
use leasehold_bucket::BucketStore;
use leasehold_core::{LeaseStore, StoreError, StoreErrorKind};
use leasehold_testkit::{
    process::{Process, is_role},
    s3::S3,
    server::free_port,
    steps::{PATIENCE, blocking_eventually, refused, request, round, win},
};

async fn closed(address: &str) -> StoreError {
    BucketStore::open(&format!("{address}&response_timeout=30s"))
        .await
        .expect_err("nothing can be kept there")
}

async fn codes(store: &BucketStore) -> Vec<&'static str> {
    store.diagnose().await.unwrap().iter().map(|finding| finding.code).collect()
}

/// It would grant a lease to everybody who asks.
#[tokio::test]
async fn a_server_that_ignores_a_condition_is_refused_with_the_reason() {
    for condition in ["If-Match", "If-None-Match"] {
        let server = S3::ignoring(condition).await.unwrap();
        for _ in 0..2 {
            let error = closed(&server.address()).await;
            assert!(matches!(error.kind(), StoreErrorKind::Config(_)), "{error}");
            assert!(error.to_string().contains(&format!("({condition})")), "{error}");
        }
    }
}

/// The record of a monthly job would be gone before its next run.
#[tokio::test]
async fn a_bucket_that_expires_our_objects_is_refused_and_one_that_expires_others_is_not() {
    let server = S3::start().await.unwrap();
    let expire = |prefix: &str| {
        let rule = format!(
            "<LifecycleConfiguration><Rule><ID>old</ID><Status>Enabled</Status><Filter><Prefix>{prefix}</Prefix>\
             </Filter><Expiration><Days>7</Days></Expiration></Rule></LifecycleConfiguration>"
        );
        server.ask("PUT", "?lifecycle", &rule).unwrap();
    };
    expire("logs/");
    let store = BucketStore::open(&format!("{}&response_timeout=30s", server.address())).await.unwrap();
    round(&store, "job").await;

    expire("");
    let error = closed(&server.address()).await;
    assert!(matches!(error.kind(), StoreErrorKind::Config(_)), "{error}");
    assert!(error.to_string().contains("lifecycle rule"), "{error}");
    // A service that runs is not stopped.
    round(&store, "job").await;
    assert!(codes(&store).await.contains(&"expiring-objects"));
}

pub(crate) async fn what_is_not_there_is_told_as_what_it_is(server: &S3) {
    let nobody = free_port().unwrap();
    let error = closed(&format!("s3://leasehold?sign=no&endpoint=http://127.0.0.1:{nobody}")).await;
    assert_eq!(*error.kind(), StoreErrorKind::Unreachable, "{error}");
    assert!(error.to_string().contains("connection refused"), "{error}");

    let error = closed(&format!("s3://leasehold?sign=no&endpoint=https://{}", server.addr())).await;
    assert!(error.to_string().contains("does not support TLS"), "{error}");
}

const USER: &str = "access::role_of_a_user_with_keys";

/// MinIO tells that only to a user who signs, and keys come from the environment of a process.
#[test]
fn a_bucket_that_is_missing_or_is_removed_later_is_told() {
    let mut user = Process::role(USER);
    user.env("AWS_ACCESS_KEY_ID", S3::KEY_ID).env("AWS_SECRET_ACCESS_KEY", S3::SECRET);
    let mut user = Process::spawn(user.env_remove("AWS_SESSION_TOKEN")).unwrap();
    // It starts a server first.
    assert!(user.blocking_exit(4 * PATIENCE).success(), "{}", user.report());
    blocking_eventually("the role has run", || user.printed().0.contains("1 passed"));
}

#[tokio::test]
#[ignore = "a role that another test runs as a process"]
async fn role_of_a_user_with_keys() {
    if !is_role(USER) {
        return;
    }
    let server = S3::start().await.unwrap();
    let address = server.address().replace("&sign=no", "");
    let error = closed(&address.replace("//leasehold/", "//nosuch/")).await;
    assert!(matches!(error.kind(), StoreErrorKind::NotLaidOut(why) if why.contains("create it")), "{error}");

    skip_races(&server, "leasehold");
    let store = BucketStore::open(&(address + "&response_timeout=30s")).await.unwrap();
    server.ask("DELETE", "/leasehold/conditions", "").unwrap();
    server.ask("DELETE", "", "").unwrap();
    let refused = refused(store.acquire(&request("feed", "a")).await);
    assert!(matches!(refused, StoreErrorKind::NotLaidOut(_)), "{refused:?}");
}

pub(crate) async fn who_may_only_read_sees_everything_and_changes_nothing(server: &S3) {
    let claim = win(&open("read", server.addr()).await, "feed").await.claim;
    server.ask("PUT", "?policy", READERS).unwrap();
    let reader = open("read", server.addr()).await;
    assert_eq!(reader.inspect(&claim.name).await.unwrap().claim(), Some(&claim));
    assert_eq!(refused(reader.acquire(&request("other", "a")).await), StoreErrorKind::Denied);
}

const READERS: &str = r#"{"Version": "2012-10-17", "Statement": [
    {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::leasehold/*"},
    {"Effect": "Deny", "Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::leasehold/*"}]}"#;

pub(crate) async fn stores_with_different_prefixes_share_nothing_and_old_versions_are_found(server: &S3) {
    let store = open("app", server.addr()).await;
    win(&store, "feed").await;
    assert_eq!(codes(&store).await, [""; 0]);
    let versions = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    server.ask("PUT", "?versioning", versions).unwrap();
    let other = open("app/leases", server.addr()).await;
    round(&other, "feed").await;
    assert_eq!(codes(&other).await, ["versioned"]);
}
