//! The contract of a store, over a real server that is seen through two sessions.

use leasehold_core::{BoxFuture, LeaseName};
use leasehold_testkit::{
    conformance::{Case, RealTime, Subject, run_each},
    zookeeper::{ZooKeeper, ZooKeeperServer},
};
use leasehold_zookeeper::ZooKeeperStore;
use std::{sync::Arc, time::Duration};
use zookeeper_client::Client;

/// Its clock is known to be no earlier than so much before what it is: the time of an answer. Claims live longer by that.
const LATE: Duration = Duration::from_millis(200);

#[test]
fn timed_cases_hold() {
    run_on(ZooKeeper::new().password("secret"), Case::is_timed);
}

#[test]
fn other_cases_hold() {
    run_on(ZooKeeper::new().password("secret"), |case| !case.is_timed());
}

fn run_on(server: ZooKeeper, chosen: fn(&Case) -> bool) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = Arc::new(runtime.block_on(server.start()).unwrap());
    run_each(chosen, |case| fresh(server.clone(), case));
}

async fn fresh(server: Arc<ZooKeeperServer>, case: usize) -> Subject {
    let open = async || {
        Arc::new(
            ZooKeeperStore::open(&format!("{}/case-{case}?response_timeout=3s", server.url())).await.unwrap(),
        )
    };
    let (store, other, damaged) = (open().await, open().await, server.clone());
    Subject::new(store, other, RealTime)
        .expiring_late(LATE)
        .damaged_by(move |name| damage(damaged.clone(), case, name))
        .keeping(server)
}

/// What no program of ours would write.
fn damage(server: Arc<ZooKeeperServer>, case: usize, name: LeaseName) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let login = format!("{}:secret", ZooKeeperServer::USER);
        let client = Client::connector().with_auth("digest", login.as_bytes());
        let client = client.connect(&server.addr().to_string()).await.unwrap();
        client.set_data(&format!("/case-{case}/lease/{name}"), b"fence=-1", None).await.unwrap();
    })
}
