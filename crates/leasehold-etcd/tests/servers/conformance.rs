//! The contract of a store, over a real server that is seen through two connections.

use leasehold_core::{BoxFuture, LeaseName};
use leasehold_etcd::EtcdStore;
use leasehold_testkit::{
    conformance::{RealTime, Subject},
    etcd::{Etcd, EtcdServer, Flavour},
};
use std::{sync::Arc, time::Duration};

/// The server counts whole seconds: a shorter one would leave little between what is renewed in time and what is not.
const TTL: Duration = Duration::from_secs(4);
/// So late it may end what has expired.
const LATE: Duration = Duration::from_millis(1_500);

mod etcd_3_4 {
    use super::*;

    leasehold_testkit::conformance!(fresh);

    async fn fresh() -> Subject {
        subject(Etcd::new().flavour(Flavour::Etcd34)).await
    }
}

mod etcd_3_5_with_a_password {
    use super::*;

    leasehold_testkit::conformance!(fresh);

    async fn fresh() -> Subject {
        subject(Etcd::new().password("secret")).await
    }
}

async fn subject(server: Etcd) -> Subject {
    let server = Arc::new(server.start().await.unwrap());
    let open =
        async || Arc::new(EtcdStore::open(&format!("{}?response_timeout=5s", server.url())).await.unwrap());
    let (store, other, damaged) = (open().await, open().await, server.clone());
    Subject::new(store, other, RealTime)
        .with_ttl(TTL)
        .expiring_late(LATE)
        .damaged_by(move |name| damage(damaged.clone(), name))
        .keeping(server)
}

/// What no program of ours would write.
fn damage(server: Arc<EtcdServer>, name: LeaseName) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let key = format!("leasehold/lease/{name}/value");
        assert!(server.ctl(&["get", &key]).contains("\"fence\":1"), "it was there");
        server.ctl(&["put", &key, "fence=-1"]);
    })
}
