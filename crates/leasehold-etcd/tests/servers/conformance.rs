//! The contract of a store, over a real server that is seen through two connections.

use leasehold_core::{BoxFuture, LeaseName};
use leasehold_etcd::EtcdStore;
use leasehold_testkit::{
    conformance::{Case, RealTime, Subject, run_each},
    etcd::{Etcd, EtcdServer, Flavour},
};
use std::{sync::Arc, time::Duration};

/// The server counts whole seconds: a shorter one would leave little between what is renewed in time and what is not.
const TTL: Duration = Duration::from_secs(4);
/// So late it may end what has expired.
const LATE: Duration = Duration::from_millis(1_500);

mod etcd_3_4 {
    use super::*;

    #[test]
    fn timed_cases_hold() {
        run_on(Etcd::new().flavour(Flavour::Etcd34), Case::is_timed);
    }

    #[test]
    fn other_cases_hold() {
        run_on(Etcd::new().flavour(Flavour::Etcd34), |case| !case.is_timed());
    }
}

mod etcd_3_5_with_a_password {
    use super::*;

    #[test]
    fn timed_cases_hold() {
        run_on(Etcd::new().password("secret"), Case::is_timed);
    }

    #[test]
    fn other_cases_hold() {
        run_on(Etcd::new().password("secret"), |case| !case.is_timed());
    }
}

fn run_on(server: Etcd, chosen: fn(&Case) -> bool) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = Arc::new(runtime.block_on(server.start()).unwrap());
    run_each(chosen, |case| fresh(server.clone(), case));
}

async fn fresh(server: Arc<EtcdServer>, case: usize) -> Subject {
    let open = async || {
        Arc::new(
            EtcdStore::open(&format!("{}?prefix=leasehold/{case}/&response_timeout=5s", server.url()))
                .await
                .unwrap(),
        )
    };
    let (store, other, damaged) = (open().await, open().await, server.clone());
    Subject::new(store, other, RealTime)
        .with_ttl(TTL)
        .expiring_late(LATE)
        .damaged_by(move |name| damage(damaged.clone(), case, name))
        .keeping(server)
}

/// What no program of ours would write.
fn damage(server: Arc<EtcdServer>, case: usize, name: LeaseName) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let key = format!("leasehold/{case}/lease/{name}/value");
        assert!(server.ctl(&["get", &key]).contains("\"fence\":1"), "it was there");
        server.ctl(&["put", &key, "fence=-1"]);
    })
}
