//! The contract of a store, on a real server. Each case has its own prefix and two users.

use crate::deployments::ACL;
use leasehold_core::BoxFuture;
use leasehold_redis::RedisStore;
use leasehold_testkit::{
    conformance::{FastForward, Subject, real_expiry, run_all, run_each},
    redis::{Cluster, Flavour, Redis, RedisServer},
    steps::blocking_eventually,
};
use std::sync::Arc;

#[test]
fn every_case_holds() {
    run_on(Flavour::System);
}

#[test]
fn wake_ups_work_in_another_database_with_the_rights_of_the_manual() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = runtime.block_on(Redis::new().start()).unwrap();
    let line = format!("ACL SETUSER lh on >pw {ACL}");
    assert_eq!(server.cli(&line.split(' ').collect::<Vec<_>>()).text(), "OK");
    run_cases_of_wake_ups(&format!("redis://lh:pw@{}/3", server.addr()));
}

#[test]
fn wake_ups_work_in_a_cluster() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let cluster = runtime.block_on(Cluster::start()).unwrap();
    run_cases_of_wake_ups(&cluster.url());
}

fn run_cases_of_wake_ups(url: &str) {
    run_each(
        |case| case.name.contains("wake_ups"),
        async |case| {
            let url = format!("{url}?prefix=leasehold:{case}:");
            let store = crate::common::open(&url).await;
            let other = crate::common::open(&url).await;
            assert!(leasehold_core::Roster::can_wake(&store));
            let time = FastForward::of(&store, &other);
            Subject::new(Arc::new(store), Arc::new(other), time)
        },
    );
}

mod extended {
    use super::*;

    #[test]
    fn on_redis_6_2_every_case_holds() {
        run_on(Flavour::Redis62);
    }

    #[test]
    fn on_redis_8_2_every_case_holds() {
        run_on(Flavour::Redis82);
    }

    #[test]
    fn on_valkey_every_case_holds() {
        run_on(Flavour::Valkey);
    }
}

fn run_on(flavour: Flavour) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = Arc::new(runtime.block_on(Redis::new().flavour(flavour).start()).unwrap());
    run_all(|case| fresh(server.clone(), format!("case-{case}")));
    runtime.block_on(async {
        real_expiry(&open(&server, "real", "one").await, &open(&server, "real", "two").await).await;
    });
}

async fn open(server: &RedisServer, case: &str, user: &str) -> RedisStore {
    let user = format!("{case}-{user}");
    server.cli(&["ACL", "SETUSER", &user, "on", ">secret", "~*", "&*", "+@all"]);
    let address = format!("redis://{user}:secret@{}?prefix={case}:&response_timeout=30s", server.addr());
    RedisStore::open(&address).await.unwrap()
}

async fn fresh(server: Arc<RedisServer>, case: String) -> Subject {
    let (store, other) = (open(&server, &case, "one").await, open(&server, &case, "two").await);
    let time = FastForward::of(&store, &other);
    let damaged = (server.clone(), case.clone());
    Subject::new(Arc::new(store), Arc::new(other), time)
        .damaged_by(move |name| {
            let key = format!("{}:{{{name}}}:lease", damaged.1);
            assert_eq!(damaged.0.cli(&["SET", &key, "fence=-1", "XX"]).text(), "OK", "it was there");
            Box::pin(std::future::ready(()))
        })
        .crashed_by(move |_| crash(server.clone(), case.clone()))
}

/// Closes the subscription of the first user, as the end of its process would. It may not open another.
fn crash(server: Arc<RedisServer>, case: String) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let user = format!("{case}-one");
        let channels = || server.cli(&["PUBSUB", "CHANNELS", &format!("{case}:session:*")]).text();
        assert_ne!(channels(), "");
        server.cli(&["ACL", "SETUSER", &user, "resetchannels", &format!("&{case}:{{*")]);
        // Redis 6.2.6 leaves the subscription open.
        server.cli(&["CLIENT", "KILL", "USER", &user, "TYPE", "pubsub"]);
        blocking_eventually("the subscription is closed", || channels().is_empty());
    })
}
