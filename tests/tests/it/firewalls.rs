//! A firewall forgets all connections, and lets new ones through. A sharer renews by other requests than an exclusive holder, and
//! must notice the silence as early.

use leasehold::Node;
use leasehold_tests::{Backend, Site, with_long_timeouts};
use std::{convert::Infallible, time::Duration};

const TTL: Duration = Duration::from_secs(3);

fn a_sharer_keeps_its_lease(backend: Backend) {
    let site = Site::new(backend, crate::REPLICA);
    let proxy = site.proxy();
    // The timeout of a request then comes too late, as it does beside a lease with a much longer ttl.
    let address = with_long_timeouts(&site.address_via(&proxy));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let node = Node::connect(&address).await.unwrap();
        let held = node.lease("repo").shared().ttl(TTL).hold_scoped(async |_| {
            proxy.forget();
            tokio::time::sleep(TTL).await;
            Ok::<_, Infallible>(())
        });
        assert_eq!(held.await.unwrap().lost, None);
    });
}

#[test]
fn extended_real_deadline_a_silent_connection_costs_a_sharer_no_lease() {
    use Backend::{Consul, Etcd, Postgres, Redis};
    crate::run_each(named![Backend: Redis, Postgres, Etcd, Consul], a_sharer_keeps_its_lease);
}
