//! A kube-rs controller that runs on one replica at a time. It annotates each ConfigMap that has the label
//! `example.com/counted` with the number of its keys. `controller.yaml` has its Role.
//!
//! `cargo run -p switching --bin controller`
//!
//! It uses the cluster and the namespace of your kubeconfig, or those of its pod.
//!
//! Needs `leasehold` with its feature `kubernetes`, `kube` with `runtime`, `k8s-openapi`, `anyhow`, `futures-util`,
//! `serde_json` and `tracing-subscriber`.

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, ResourceExt,
    api::{Patch, PatchParams},
    runtime::{Controller, controller::Action, watcher},
};
use leasehold::{Node, Term, shutdown};
use serde_json::json;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const LABEL: &str = "example.com/counted";
const ANNOTATION: &str = "example.com/keys";

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let client = Client::try_default().await?;
    let node = Node::connect(&format!("kubernetes:{}", client.default_namespace())).await?;
    let stopped = shutdown::on_signal(&node, Duration::from_secs(20));

    let maps = Api::default_namespaced(client);
    let election = node.election("key-counter").ttl(Duration::from_secs(15));
    let _election = election.lead(move |term| control(maps.clone(), term)).await?;
    println!("stopped: {:?}", stopped.await?);
    Ok(())
}

struct Context {
    maps: Api<ConfigMap>,
    term: Term,
}

/// In a handoff, the running reconciliations finish first. After a loss, they are dropped with this future.
async fn control(maps: Api<ConfigMap>, term: Term) {
    println!("leading under token {}", term.fence());
    let context = Arc::new(Context { maps: maps.clone(), term: term.clone() });
    Controller::new(maps, watcher::Config::default().labels(LABEL))
        .graceful_shutdown_on(async move { _ = term.quiescing().await })
        .run(reconcile, |_, _, _| Action::requeue(Duration::from_secs(5)), context)
        .for_each(|result| async move {
            if let Err(error) = result {
                eprintln!("not reconciled: {:#}", anyhow::Error::from(error));
            }
        })
        .await;
}

async fn reconcile(map: Arc<ConfigMap>, context: Arc<Context>) -> kube::Result<Action> {
    let keys = map.data.as_ref().map_or(0, BTreeMap::len).to_string();
    if map.annotations().get(ANNOTATION) != Some(&keys) && context.term.check().is_ok() {
        // The API server knows no fencing tokens. With the version, it refuses the outdated write of a paused leader.
        let metadata =
            json!({ "resourceVersion": map.resource_version(), "annotations": { ANNOTATION: keys } });
        let patch = Patch::Merge(json!({ "metadata": metadata }));
        context.maps.patch(&map.name_any(), &PatchParams::default(), &patch).await?;
        println!("{} has {keys} keys", map.name_any());
    }
    Ok(Action::await_change())
}
