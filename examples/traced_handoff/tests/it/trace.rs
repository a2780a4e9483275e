//! The traces of the example, as Jaeger reads them.

use crate::stage::Stage;
use serde_json::Value;
use std::collections::BTreeSet;

struct Trace(Value);

impl Trace {
    fn read(stage: &Stage, id: &str) -> Self {
        Self(stage.seen.data.iter().find(|trace| trace["traceID"] == id).unwrap().clone())
    }

    fn spans(&self) -> &[Value] {
        self.0["spans"].as_array().unwrap_or_else(|| panic!("no trace: {}", self.0))
    }

    fn find(&self, key: &str, value: &str) -> &Value {
        let found = self.spans().iter().find(|span| span[key] == value);
        found.unwrap_or_else(|| panic!("no span whose {key} is {value}: {}", self.0))
    }

    /// `process: name < parent`, for each span.
    fn tree(&self) -> BTreeSet<String> {
        let row = |span: &Value| {
            let parent =
                reference(span, "CHILD_OF").map_or("", |id| text(&self.find("spanID", id)["operationName"]));
            format!("{}: {} < {parent}", text(&span["processID"]), text(&span["operationName"]))
        };
        self.spans().iter().map(row).collect()
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn tag<'a>(span: &'a Value, key: &str) -> Option<&'a str> {
    span["tags"].as_array()?.iter().find(|tag| tag["key"] == key)?["value"].as_str()
}

fn reference<'a>(span: &'a Value, kind: &str) -> Option<&'a str> {
    let all = span["references"].as_array().unwrap();
    all.iter().find(|reference| reference["refType"] == kind).map(|reference| text(&reference["spanID"]))
}

#[tokio::test]
async fn a_handoff_is_one_trace_over_two_processes_and_a_takeover_links_to_the_term_that_crashed() {
    let stage = Stage::set().await;
    let handoff = Trace::read(&stage, &stage.seen.handoff);
    let expected = [
        "FROM: roll out < ",
        "FROM: handoff < roll out",
        "FROM: handoff.propose < handoff",
        "TO: handoff.warm_up < handoff",
        "FROM: handoff.quiesce < handoff",
        "FROM: handoff.commit < handoff",
        "FROM: lease.release < handoff.commit",
        "TO: handoff.assume < handoff",
        "TO: lease.acquire < handoff.assume",
        "TO: first write < lease.acquire",
        "FROM: handoff.confirm < handoff",
    ];
    let process = |span| text(&handoff.find("operationName", span)["processID"]);
    let (from, to) = (process("roll out"), process("first write"));
    assert_ne!(from, to);
    assert_eq!(handoff.tree(), expected.map(|row| row.replace("FROM", from).replace("TO", to)).into());

    let crash = Trace::read(&stage, &stage.seen.crash);
    let taken_over = crash.find("operationName", "lease.acquire");
    let crashed = handoff.find("operationName", "lease.acquire");
    assert_eq!(reference(taken_over, "FOLLOWS_FROM"), crashed["spanID"].as_str());
    assert_eq!(tag(crash.find("operationName", "lease.takeover"), "error.type"), Some("crashed"));
}

#[tokio::test]
async fn a_failed_warm_up_is_an_error_in_both_processes_with_its_message_in_the_successor() {
    let stage = Stage::with(&["--fail"]).await;
    let is_unfit = |span: &Value| tag(span, "error.type") == Some("unfit");
    let mut traces = stage.seen.data.iter().cloned().map(Trace);
    let failed = traces.find(|trace| trace.spans().iter().any(is_unfit)).unwrap();
    for (name, text) in
        [("handoff", "its warm-up has failed"), ("handoff.warm_up", "the price list is missing")]
    {
        let message = tag(failed.find("operationName", name), "otel.status_description");
        assert!(message.unwrap().contains(text), "{}", failed.0);
    }
}
