//! The manifests in `ops/kubernetes`.

use crate::open;
use leasehold_core::{FenceChecks, LeaseStore, ReleaseOptions, ResourceName, Scope};
use leasehold_testkit::{
    conformance::replica,
    kube_apiserver::KubeApiServer,
    steps::{eventually, round, win},
};
use serde_json::{Value, json};
use std::time::Duration;

const RIGHTS: &str = include_str!("../../../../ops/kubernetes/rights.yaml");
pub(crate) const SCHEDULER: &str = include_str!("../../../../ops/kubernetes/scheduler.yaml");
pub(crate) const SERVICE: &str = include_str!("../../../../ops/kubernetes/service.yaml");

fn objects(text: &str) -> Vec<Value> {
    serde_saphyr::from_multiple(text).unwrap()
}

pub(crate) fn of_kind(text: &str, kind: &str) -> Value {
    objects(text).into_iter().find(|object| object["kind"] == kind).unwrap()
}

pub(crate) async fn the_role_has_the_rights_that_are_used_and_no_other(server: &KubeApiServer) {
    let rules = &of_kind(RIGHTS, "Role")["rules"];
    assert_eq!(rules.as_array().unwrap().len(), 1);
    assert_eq!(
        (&rules[0]["apiGroups"][0], &rules[0]["resources"][0]),
        (&"coordination.k8s.io".into(), &"leases".into())
    );
    let mut verbs: Vec<_> =
        rules[0]["verbs"].as_array().unwrap().iter().map(|verb| verb.as_str().unwrap()).collect();
    server.allow(&verbs).await.unwrap();
    let before = server.asked();
    let used = || {
        server
            .asked()
            .into_iter()
            .filter(|(verb, count)| before.get(verb) != Some(count))
            .map(|(verb, _)| verb)
    };
    let store = open(&server.url()).await;
    assert_eq!(store.diagnose().await.unwrap(), []);
    let _watch = store.watch(Scope::All).await.unwrap();
    round(&store, "role").await;
    let claim = win(&store, "role").await.claim;
    let successor = Some((replica("next"), Duration::from_millis(50)));
    let _ = store.release(&claim, &ReleaseOptions { successor, ..ReleaseOptions::default() }).await;
    let other = win(&store, "other").await.claim;
    let resource = ResourceName::new("ledger").unwrap();
    drop(store.hold_gate(&resource, &other.name, other.fence).await.unwrap());
    eventually("the open gate is deleted", async || used().any(|verb| verb == "delete")).await;
    verbs.sort_unstable();
    assert_eq!(used().collect::<Vec<_>>(), verbs);
}

#[test]
fn the_deployment_belongs_to_the_rights_and_names_its_pods() {
    let account = of_kind(RIGHTS, "ServiceAccount")["metadata"]["name"].clone();
    assert_eq!(of_kind(RIGHTS, "RoleBinding")["subjects"][0]["name"], account);
    assert_eq!(
        of_kind(RIGHTS, "RoleBinding")["roleRef"]["name"],
        of_kind(RIGHTS, "Role")["metadata"]["name"]
    );
    let pod = &of_kind(SCHEDULER, "Deployment")["spec"]["template"];
    assert_eq!(pod["spec"]["serviceAccountName"], account);
    let container = &pod["spec"]["containers"][0];
    let env = container["env"].as_array().unwrap();
    let replica = env.iter().find(|one| one["name"] == "LEASEHOLD_REPLICA").unwrap();
    assert_eq!(replica["valueFrom"]["fieldRef"]["fieldPath"], "metadata.name");
    let service = of_kind(SCHEDULER, "Service");
    assert_eq!(service["spec"]["selector"], json!({ "app": pod["metadata"]["labels"]["app"] }));
}

#[test]
fn each_pod_requests_resources_and_is_scraped_at_its_port_of_metrics() {
    for manifest in [SCHEDULER, SERVICE] {
        let pod = &of_kind(manifest, "Deployment")["spec"]["template"];
        let (container, annotations) = (&pod["spec"]["containers"][0], &pod["metadata"]["annotations"]);
        let port = container["ports"].as_array().unwrap().iter().find(|port| port["name"] == "metrics");
        assert_eq!(annotations["prometheus.io/scrape"], "true");
        assert_eq!(annotations["prometheus.io/port"], port.unwrap()["containerPort"].to_string());
        assert!(["cpu", "memory"].iter().all(|name| container["resources"]["requests"][name].is_string()));
    }
}

pub(crate) async fn the_manifests_pass_strict_validation(server: &KubeApiServer) {
    let all = [RIGHTS, SCHEDULER, SERVICE].join("\n---\n");
    std::fs::write(server.dir().join("all.yaml"), &all).unwrap();
    let made =
        server.kubectl(&["create", "--validate=strict", "--output=name", "--filename=all.yaml"]).unwrap();
    assert_eq!(made.lines().count(), objects(&all).len(), "{made}");
}
