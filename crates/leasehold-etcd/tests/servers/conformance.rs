//! The contract of a store, on a real server. Each case has its own prefix.

use crate::common::open_at;
use leasehold_testkit::{
    conformance::{FastForward, Subject, real_expiry, run_all},
    etcd::{Etcd, EtcdServer, Flavour},
};
use std::sync::Arc;

#[test]
fn every_case_holds() {
    run_on(Etcd::new().password("secret"));
}

#[test]
fn extended_on_etcd_3_4_every_case_holds() {
    run_on(Etcd::new().flavour(Flavour::Etcd34));
}

fn run_on(server: Etcd) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let server = Arc::new(runtime.block_on(server.start()).unwrap());
    run_all(|case| fresh(server.clone(), case.to_string()));
    runtime.block_on(async {
        real_expiry(&open_at(&server, "real").await, &open_at(&server, "real").await).await;
    });
}

async fn fresh(server: Arc<EtcdServer>, case: String) -> Subject {
    let (store, other) = (open_at(&server, &case).await, open_at(&server, &case).await);
    let time = FastForward::of(&store, &other);
    Subject::new(Arc::new(store), Arc::new(other), time).damaged_by(move |name| {
        let key = format!("leasehold/{case}/lease/{name}/value");
        assert!(server.ctl(&["get", &key]).contains("\"fence\":"), "it was there");
        server.ctl(&["put", &key, "fence=-1"]);
        Box::pin(std::future::ready(()))
    })
}
