//! What is logged when much work fails.

use crate::{
    agent::{Agents, Job, JobOf, Step, World, send, timer},
    cluster::{Cluster, MINUTE, SECOND},
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};
use tokio::time::sleep;
use tracing::{Dispatch, Level, field::Field, subscriber::DefaultGuard};
use tracing_subscriber::{Layer, layer::Context, prelude::*};

/// The fields of the warnings and errors.
#[derive(Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<Vec<BTreeMap<&'static str, String>>>>);

impl<S: tracing::Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() <= Level::WARN {
            let mut fields = BTreeMap::new();
            event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
                fields.insert(field.name(), format!("{value:?}"));
            });
            self.0.lock().unwrap().push(fields);
        }
    }
}

impl Warnings {
    /// With only one subscriber in the process, another test's thread could disable a message for all. So the guard has a second.
    pub(crate) fn capture() -> (Self, (Dispatch, DefaultGuard)) {
        let warnings = Self::default();
        let second = Dispatch::new(tracing_subscriber::registry());
        let guard = tracing_subscriber::registry().with(warnings.clone()).set_default();
        (warnings, (second, guard))
    }

    /// The values of one field so far.
    pub(crate) fn values(&self, field: &str) -> Vec<String> {
        self.0.lock().unwrap().iter().filter_map(|fields| fields.get(field).cloned()).collect()
    }

    /// Their messages in alphabetical order, each with its count if it has one.
    fn take(&self) -> Vec<String> {
        let text = |fields: BTreeMap<_, String>| match fields.get("count") {
            Some(count) => format!("{} ({count})", fields["message"]),
            None => fields["message"].clone(),
        };
        let mut messages: Vec<_> = self.0.lock().unwrap().drain(..).map(text).collect();
        messages.sort();
        messages
    }
}

#[tokio::test(start_paused = true)]
async fn two_hundred_failing_messages_are_logged_once_and_then_counted() {
    let cluster = Cluster::memory().await;
    let agents = Agents::with::<false>(&cluster, "a", &World::new(0), |host| host.max_failures(3)).await;
    let (warnings, _captured) = Warnings::capture();
    let messages: Vec<_> = (0..200).map(|key| send(&key.to_string(), [Step::Fail])).collect();
    agents.tell("x", messages).await.unwrap();
    sleep(2 * MINUTE).await;
    let logged = warnings.take();
    let expected = [
        "a message has become a dead letter",
        "a message has failed, and will come again",
        "repeated: a message has become a dead letter (199)",
        "repeated: a message has failed, and will come again (399)",
    ];
    assert_eq!(logged, expected);
}

#[tokio::test(start_paused = true)]
async fn each_sort_of_work_has_its_own_warning_and_a_stop_logs_the_counts() {
    let cluster = Cluster::memory().await;
    let agents =
        Agents::with::<false>(&cluster, "a", &World::new(10), |host| host.task::<JobOf<false>>()).await;
    let (warnings, _captured) = Warnings::capture();
    for key in ["x", "y", "z"] {
        let timer = timer("timer", SECOND, [Step::Fail]);
        let task = Step::Start("job".into(), Job(1, vec![Step::Fail]));
        agents.tell(key, [Step::Alarm, timer, task, send(&format!("to {key}"), [Step::Fail])]).await.unwrap();
    }
    sleep(30 * SECOND).await;
    // Messages, timers and results are all delivered as messages.
    let mut expected = vec!["a message has failed, and will come again"; 3];
    expected.extend(["a task has failed, and will run again", "an alarm has failed, and will come again"]);
    assert_eq!(warnings.take(), expected);

    let _ = agents.node.shutdown(MINUTE).await;
    let counts = warnings.take();
    assert!(counts.len() == 5 && counts.iter().all(|line| line.starts_with("repeated: ")), "{counts:#?}");
    assert_eq!(counts[3], "repeated: a task has failed, and will run again (2)");
}
