//! A shared term moves from the etcd lease of one sharer to that of the next.

use leasehold_core::{
    AcquireRequest, Claim, LeaseStore, Release, ReleaseOptions, Renew, Renewal, store::ShareMode,
};
use leasehold_etcd::EtcdStore;
use leasehold_testkit::{Proxy, conformance::won, etcd::Etcd, faults::Direction, steps::request};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(60);

async fn join(store: &EtcdStore, name: &str, ttl: Duration) -> Claim {
    let request = request(name, "sharer");
    let request = AcquireRequest { attempt: request.attempt.into_shared(), ttl, ..request };
    won(store.share(&request, ShareMode::JoinOrBegin).await).claim
}

#[tokio::test]
async fn a_renewal_succeeds_whenever_a_neighbour_revokes_its_long_etcd_lease() {
    let server = Etcd::new().start().await.unwrap();
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let near = EtcdStore::open(&server.url()).await.unwrap();
    let far = EtcdStore::open(&format!("etcd://{}", proxy.addr())).await.unwrap();
    proxy.latency(Direction::Down, Duration::from_millis(100));
    for delay_ms in [20, 130, 160, 250] {
        let name = format!("repo-{delay_ms}");
        let renewal = [Renewal { claim: join(&far, &name, TTL).await, ttl: TTL }];
        let neighbour = join(&near, &name, 2 * TTL).await;
        let (renewed, released) = tokio::join!(far.renew(&renewal), async {
            tokio::time::sleep(Duration::from_millis(delay_ms)).await;
            near.release(&neighbour, &ReleaseOptions::default()).await
        });
        assert_eq!(released, Release::Released);
        assert_eq!(renewed, [Renew::Renewed { remaining: TTL }]);
    }
}
