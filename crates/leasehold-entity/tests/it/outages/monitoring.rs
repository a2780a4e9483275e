//! What our rules and our dashboard make of real metrics, by Prometheus's own tool.

use serde_json::{Value, json};
use std::{collections::HashMap, fmt::Write, fs, path::PathBuf, process::Command};

/// The scrapes of ten minutes, which is enough for each rule.
const SCRAPES: usize = 20;

fn path(file: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), "../..", file].iter().collect()
}

fn samples(page: &str) -> HashMap<&str, f64> {
    let lines = page.lines().filter(|line| line.starts_with("leasehold_") && !line.contains("_bucket{"));
    lines
        .map(|line| line.rsplit_once(' ').unwrap())
        .map(|(series, value)| (series, value.parse().unwrap()))
        .collect()
}

/// A state of a service that lasts, and what is expected of it.
pub(super) struct Monitoring {
    series: Vec<Value>,
    /// Queries that must find nothing.
    empty: Vec<String>,
    panels: Vec<Value>,
}

impl Monitoring {
    /// Continues two scrapes of each replica: counters keep growing as they did, and gauges alternate.
    pub(super) fn of(before: &[String], after: &[String]) -> Self {
        Self::continuing(before, after, &["_total", "_sum", "_count"])
    }

    /// As [`Self::of`], but only the work goes on. A single event between the scrapes does not become one in each interval.
    pub(super) fn without_further_events(before: &[String], after: &[String]) -> Self {
        Self::continuing(before, after, &["_sum", "_count"])
    }

    /// Counters grow if their names have one of these ends.
    fn continuing(before: &[String], after: &[String], growing: &[&str]) -> Self {
        let mut series = Vec::new();
        for (instance, (before, after)) in before.iter().zip(after).enumerate() {
            let (before, target) = (samples(before), format!(r#"{{job="shop",instance="{instance}""#));
            series.push(json!({ "series": format!("up{target}}}"), "values": format!("1x{SCRAPES}") }));
            for (id, last) in samples(after) {
                let (name, labels) = id.split_once('{').unwrap_or((id, "}"));
                let values = if growing.iter().any(|end| name.ends_with(end)) {
                    format!("{last}+{}x{SCRAPES}", last - before.get(id).unwrap_or(&0.0))
                } else if name.ends_with("_total") {
                    format!("{last}+0x{SCRAPES}")
                } else {
                    format!("{last} {} ", before.get(id).unwrap_or(&last)).repeat(SCRAPES / 2)
                        + &last.to_string()
                };
                series.push(json!({ "series": format!("{name}{target},{labels}"), "values": values }));
            }
        }
        let dashboard: Value =
            serde_json::from_slice(&fs::read(path("ops/grafana/leasehold.json")).unwrap()).unwrap();
        Self { series, empty: Vec::new(), panels: dashboard["panels"].as_array().unwrap().clone() }
    }

    /// An alert with these labels fires, and its section of the runbook has the `remedy`.
    pub(super) fn fires(mut self, alert: &str, labels: &str, remedy: &str) -> Self {
        let runbook = fs::read_to_string(path("docs/runbook.md")).unwrap();
        let section = runbook.split("\n## ").find(|section| section.starts_with(&format!("{alert}\n")));
        assert!(
            section.is_some_and(|section| section.contains(remedy)),
            "the runbook lacks `{remedy}` for {alert}"
        );
        self.empty.push(format!(r#"absent(ALERTS{{alertname="{alert}",alertstate="firing",{labels}}})"#));
        self
    }

    /// No alert is even pending, and each panel that can be green is.
    pub(super) fn assert_healthy(mut self) -> Self {
        let green: Vec<_> =
            self.panels.iter().filter_map(green).map(|query| format!("absent({query})")).collect();
        assert!(green.len() >= 8);
        self.empty.extend(green.into_iter().chain(["ALERTS".into()]));
        self
    }

    pub(super) fn has_no_green(mut self) -> Self {
        self.empty.extend(self.panels.iter().filter_map(green));
        self
    }

    /// The panel has a value, which is not green.
    pub(super) fn warns(mut self, title: &str) -> Self {
        let panel = self.panel(title);
        self.empty.extend([green(&panel).unwrap(), format!("absent({})", query(&panel))]);
        self
    }

    /// The panel has a value above 0.
    pub(super) fn shows(mut self, title: &str) -> Self {
        self.empty.push(format!("absent(({}) > 0)", query(&self.panel(title))));
        self
    }

    fn panel(&self, title: &str) -> Value {
        self.panels.iter().find(|panel| panel["title"] == title).expect(title).clone()
    }

    pub(super) fn check(self) {
        let queries = self.empty.iter().map(|query| json!({ "expr": query, "eval_time": "10m" }));
        let test = json!({ "interval": "30s", "input_series": self.series, "promql_expr_test": queries.collect::<Vec<_>>() });
        let file = tempfile::NamedTempFile::new().unwrap();
        // JSON is YAML.
        fs::write(
            &file,
            json!({ "rule_files": [path("ops/prometheus/rules.yml")], "tests": [test] }).to_string(),
        )
        .unwrap();
        let mut promtool = Command::new(leasehold_testkit::needs::program("promtool", "promtool"));
        let told = promtool.args(["test", "rules"]).arg(file.path()).output().unwrap();
        assert!(told.status.success(), "{}", String::from_utf8_lossy(&[told.stdout, told.stderr].concat()));
    }
}

/// With what Grafana puts in for its variables.
fn query(panel: &Value) -> String {
    let query = panel["targets"][0]["expr"].as_str().unwrap();
    let query = query.replace("$__rate_interval", "2m");
    query.replace("$namespace", ".*").replace("$job", ".*").replace("$lease", ".*")
}

/// A query that finds the value of a coloured number only if it is green.
fn green(panel: &Value) -> Option<String> {
    let steps = panel["fieldConfig"]["defaults"]["thresholds"]["steps"]
        .as_array()
        .filter(|_| panel["type"] == "stat")?;
    let at = steps.iter().position(|step| step["color"] == "green")?;
    assert!(at > 0, "Grafana shows missing data in the first colour: {}", panel["title"]);
    let mut green = format!("({}) >= {}", query(panel), steps[at]["value"]);
    if let Some(next) = steps.get(at + 1) {
        write!(green, " < {}", next["value"]).unwrap();
    }
    Some(green)
}
