//! The alerts in `ops/prometheus`, with the labels that the pods of `ops/kubernetes` get.

use crate::manifests::{SCHEDULER, SERVICE, of_kind};
use leasehold_testkit::needs;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io::Write,
    process::{Command, Stdio},
};

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../ops/prometheus/rules.yml");
/// The values of a series over 20 minutes. `EVICTED` ends after five.
const STAYS: &str = "x20";
const EVICTED: &str = "x5 stale";

/// The series that Prometheus has of a cluster.
#[derive(Default)]
struct Cluster {
    series: Vec<Value>,
    pods: usize,
}

impl Cluster {
    /// Adds a pod with these metrics. Each is a name, its own labels, and its first value.
    ///
    /// The job `kubernetes-pods` of Prometheus's community chart scrapes all annotated pods. It copies their labels over its own, and
    /// then adds `namespace` and `pod`.
    fn add_pod(&mut self, template: &Value, namespace: &str, metrics: &[(&str, &str, &str)], life: &str) {
        self.pods += 1;
        let metadata = &template["metadata"];
        assert_eq!(metadata["annotations"]["prometheus.io/scrape"], "true");
        let port = metadata["annotations"]["prometheus.io/port"].as_str().unwrap();
        let mut labels = BTreeMap::from([("job", json!("kubernetes-pods"))]);
        for (name, value) in metadata["labels"].as_object().unwrap() {
            labels.insert(name, value.clone());
        }
        labels.insert("instance", json!(format!("10.0.0.{}:{port}", self.pods)));
        labels.insert("namespace", json!(namespace));
        labels.insert("pod", json!(format!("pod-{}", self.pods)));
        let labels: Vec<_> = labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let labels = labels.join(",");
        for (name, own, first) in metrics.iter().chain(&[("up", "", "1")]) {
            let series = format!("{name}{{{labels},{own}}}");
            self.series.push(json!({ "series": series, "values": format!("{first}{life}") }));
        }
    }

    fn deploy(&mut self, manifest: &str, namespace: &str, metrics: &[(&str, &str, &str)], life: &str) {
        self.add_pod(&of_kind(manifest, "Deployment")["spec"]["template"], namespace, metrics, life);
    }

    /// Both manifests run in two namespaces, each beside a pod that has nothing to do with them. `life` is that of ours in `prod`.
    fn with_both_manifests(scheduler_life: &str, shop_life: &str) -> Self {
        let leader = [
            ("leasehold_leader", r#"lease="scheduler""#, "1"),
            ("leasehold_trust_remaining_seconds", r#"lease="scheduler""#, "9+0.01"),
        ];
        let member = [("leasehold_shards", r#"lease="orders""#, "8")];
        let annotations = json!({ "prometheus.io/scrape": "true", "prometheus.io/port": "9113" });
        let unrelated = json!({ "metadata": { "labels": { "app": "web" }, "annotations": annotations } });
        let mut cluster = Self::default();
        cluster.deploy(SCHEDULER, "prod", &leader, scheduler_life);
        cluster.deploy(SERVICE, "prod", &member, shop_life);
        cluster.add_pod(&unrelated, "prod", &[], STAYS);
        cluster.deploy(SCHEDULER, "staging", &leader, STAYS);
        cluster.deploy(SERVICE, "staging", &member, STAYS);
        cluster.add_pod(&unrelated, "staging", &[], STAYS);
        cluster
    }

    /// Exactly these alerts fire at the end, all of them for `prod`.
    fn assert_fires(self, alerts: &[&str]) {
        let sample =
            |alert| json!({ "labels": format!(r#"{{alertname="{alert}",namespace="prod"}}"#), "value": 1 });
        let query = json!({
            "expr": r#"count by (alertname, namespace) (ALERTS{alertstate="firing"})"#,
            "eval_time": "20m",
            "exp_samples": alerts.iter().map(sample).collect::<Vec<_>>(),
        });
        let test = json!({ "interval": "1m", "input_series": self.series, "promql_expr_test": [query] });
        let mut promtool = Command::new(needs::program("promtool", "promtool"));
        promtool.args(["test", "rules", "/dev/stdin"]);
        let mut promtool =
            promtool.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        // JSON is YAML.
        let file = json!({ "rule_files": [RULES], "tests": [test] }).to_string();
        promtool.stdin.take().unwrap().write_all(file.as_bytes()).unwrap();
        let told = promtool.wait_with_output().unwrap();
        assert!(told.status.success(), "{}", String::from_utf8_lossy(&[told.stdout, told.stderr].concat()));
    }
}

#[test]
fn the_same_manifests_in_two_namespaces_wake_nobody() {
    Cluster::with_both_manifests(STAYS, STAYS).assert_fires(&[]);
}

#[test]
fn an_evicted_scheduler_is_noticed_beside_pods_that_are_up() {
    Cluster::with_both_manifests(EVICTED, STAYS).assert_fires(&["LeaseholdNoLeader"]);
}

#[test]
fn an_evicted_service_is_noticed_beside_pods_that_are_up() {
    Cluster::with_both_manifests(STAYS, EVICTED).assert_fires(&["LeaseholdShardsVacant"]);
}

#[test]
fn a_kind_that_only_another_namespace_serves_is_unserved() {
    let mut cluster = Cluster::default();
    cluster.deploy(
        SERVICE,
        "prod",
        &[("leasehold_entity_unserved_age_seconds", r#"lease="mail""#, "0+60")],
        STAYS,
    );
    cluster.deploy(SERVICE, "staging", &[("leasehold_entity_backlog", r#"lease="mail""#, "0")], STAYS);
    cluster.assert_fires(&["LeaseholdEntityKindUnserved"]);
}

#[test]
fn no_rule_mixes_namespaces() {
    let rules: Value = serde_saphyr::from_str(&std::fs::read_to_string(RULES).unwrap()).unwrap();
    for rule in rules["groups"][0]["rules"].as_array().unwrap() {
        let expr = rule["expr"].as_str().unwrap();
        for labels in expr.split(" by (").skip(1).chain(expr.split(" on (").skip(1)) {
            assert!(
                labels.starts_with("namespace, "),
                "each `by` and `on` must begin with `namespace`: {expr}"
            );
        }
    }
}
