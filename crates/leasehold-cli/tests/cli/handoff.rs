//! `handoff`, and what a leader does when it is asked to go.

use crate::launch::{JOB, Running, Store, eventually, json_lines, nth_token, output, with_tokens};
use leasehold::{
    BoxError, Node, Notice, Worker,
    ractor::{Actor, ActorRef},
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::time::Duration;

/// A command that prints its fence, predecessor and note. After TERM, it leaves its replica as a note, and exits.
const LEADS: &str = "trap 'echo bye; echo from $LEASEHOLD_REPLICA >$LEASEHOLD_NOTE_OUT; exit 0' TERM
    echo leads $LEASEHOLD_FENCE after $LEASEHOLD_PREDECESSOR $(cat ${LEASEHOLD_NOTE_IN-/dev/null})
    while :; do sleep 1 & wait; done";

const STEPS: [&str; 7] = ["asked", "proposed", "ready", "quiescing", "joined", "released", "done"];

fn replica(store: &Store, id: &str) -> Running {
    Running::start(store.elect(&["--replica", id, "--grace=20s", "--events", id], LEADS))
}

/// Replica `one`, once it leads.
fn leader(store: &Store) -> Running {
    let one = replica(store, "one");
    one.expect_line(&with_tokens("leads #1 after none"));
    one
}

fn in_line(store: &Store, replicas: &[&str]) {
    let waiting: Vec<_> = replicas.iter().map(|id| json!({ "replica": id, "priority": 0 })).collect();
    eventually("all are in line", || store.status()["candidates"] == json!(waiting));
}

#[test]
fn a_leader_hands_over_on_request_and_each_step_is_printed() {
    let store = Store::counting();
    let mut one = leader(&store);
    // The watch subscribes to the leader's steps by a message, which must be sent before the handoff.
    store.pause(&one);
    let watch = Running::start(store.leasehold(["watch", JOB, "--json"]));
    assert_eq!(json_lines(&watch.line())[0]["event"], "acquired");
    store.wait_for_message_to("one");
    one.signal(Signal::CONT);
    let mut two = replica(&store, "two");
    in_line(&store, &["two"]);
    let (status, told, said) = output(&mut store.leasehold(["handoff", JOB, "--json", "--reason=a deploy"]));
    assert_eq!((status, said.as_str()), (0, ""), "{told}");
    let told = json_lines(&told);
    assert_eq!(Vec::from_iter(told.iter().map(|news| &news["step"])), STEPS);
    let done = told.last().unwrap();
    assert_eq!((&done["to"], &done["fence"]), (&json!("two"), &json!(nth_token(2))));
    assert_eq!(done["outcome"], "handed-over");
    assert!(done["gap_us"].is_u64(), "{done}");
    one.expect_line("bye");
    two.expect_line(&with_tokens("leads #2 after handed-off from one"));
    shows_the_handoff(&watch);
    let events =
        |id| Vec::from_iter(store.events(id).into_iter().filter(|event| event["event"] == "handoff"));
    eventually("both have told the end", || {
        events("one").iter().any(|event| event["step"] == "done") && events("two").len() > 2
    });
    assert_eq!([&events("one")[1]["step"], &events("one")[1]["to"]], ["proposed", "two"]);
    assert_eq!(
        Vec::from_iter(events("two").iter().map(|event| &event["step"])),
        ["warming-up", "warmed-up", "assumed"]
    );
    // Hand back by name, with text output. The first replica is a candidate again.
    in_line(&store, &["one"]);
    let (status, told, _) = output(&mut store.leasehold(["handoff", JOB, "--to=one"]));
    assert_eq!(status, 0, "{told}");
    assert!(told.contains("two was asked to hand over job") && told.contains("one is ready"), "{told}");
    assert!(told.contains(&with_tokens("one leads under fence #3; no replica led for ")), "{told}");
    one.expect_line(&with_tokens("leads #3 after handed-off from two"));
    // A leader that is told to end hands over first.
    in_line(&store, &["two"]);
    one.stop();
    two.expect_line("bye");
    two.expect_line(&with_tokens("leads #4 after handed-off from one"));
    two.stop();
    assert_eq!(store.status()["state"], "vacant");
}

/// A watch shows the new holder, and the steps in between, which are in no record.
fn shows_the_handoff(watch: &Running) {
    let (mut steps, mut terms) = (Vec::new(), Vec::new());
    while steps.last().is_none_or(|step: &Value| step["step"] != "done") || terms.is_empty() {
        let event = json_lines(&watch.line()).remove(0);
        match event["event"].as_str() {
            Some("handoff") => steps.push(event),
            Some("acquired") => terms.push(event),
            _ => {}
        }
    }
    assert_eq!(Vec::from_iter(steps.iter().map(|step| &step["step"])), STEPS);
    for step in &steps {
        assert!(
            step["replica"] == "one" && step["fence"] == nth_token(1) && step["id"] == steps[0]["id"],
            "{step}"
        );
    }
    assert_eq!([&steps[1]["to"], &terms[0]["replica"]], ["two"; 2]);
    assert!(steps[6]["gap_us"].is_u64(), "{steps:?}");
}

#[test]
fn an_impossible_handoff_is_reported_and_the_leader_stays() {
    let store = Store::counting();
    let handoff = |args: &[&str]| output(&mut store.leasehold([&["handoff", JOB], args].concat()));
    let (status, told, said) = handoff(&[]);
    assert_eq!((status, told.as_str()), (79, ""));
    assert!(said.contains("no replica holds the lease; there is nothing to hand over"), "{said}");
    let outcome = |args: &[&str]| json_lines(&handoff(args).1).pop().unwrap()["outcome"].clone();
    assert_eq!(outcome(&["--json"]), "vacated");
    assert_eq!(outcome(&["--json", "--store=sqlite:/dev/null/leases.db"]), "unknown");
    let _one = leader(&store);
    for (args, why) in [
        (&[][..], "there is no other candidate"),
        (&["--to=one"], "is already the leader"),
        (&["--to=nobody"], "is not a candidate for this lease"),
    ] {
        let (status, told, said) = handoff(args);
        assert_eq!((status, said.as_str()), (78, ""), "{args:?}: {told}");
        assert!(told.contains("one still leads: ") && told.contains(why), "{args:?}: {told}");
    }
    assert_eq!(store.status()["fence"], nth_token(1));
    assert_eq!(outcome(&["--json"]), "kept");
    // A lease of `run` cannot be handed over.
    let _once = Running::until(store.with_script(&["run", "once"], &[], "echo up; exec sleep 100"), "up");
    let (status, told, _) = output(&mut store.leasehold(["handoff", "once"]));
    assert_eq!(status, 78, "{told}");
    assert!(told.contains("work that runs once is not handed over"), "{told}");
}

/// If the leader does not answer, here because it is stopped, the record decides.
#[test]
fn a_leader_that_does_not_answer_is_not_waited_for_longer_than_it_could_take() {
    let store = Store::counting();
    let (one, _two) = (leader(&store), replica(&store, "two"));
    in_line(&store, &["two"]);
    store.pause(&one);
    let (status, _, said) = output(&mut store.leasehold(["handoff", JOB, "--within=1s"]));
    assert_eq!(status, 78, "{said}");
    assert!(
        said.contains(&with_tokens("according to the store, one leads under fence #1; it did not answer")),
        "{said}"
    );
    one.signal(Signal::CONT);
}

#[test]
fn a_takeover_is_not_reported_as_a_handoff() {
    let store = Store::counting();
    let stubborn = "trap '' TERM; echo leads; exec sleep 100";
    let one =
        Running::until(store.elect(&["--replica=one", "--grace=20s", "--crash-witness"], stubborn), "leads");
    let two = replica(&store, "two");
    in_line(&store, &["two"]);
    let mut handoff = Running::start(store.command("handoff job --json --within=60s"));
    let mut told = std::iter::repeat_with(|| json_lines(&handoff.line()).remove(0));
    told.find(|news| news["step"] == "quiescing");
    one.signal(Signal::KILL);
    two.expect_line(&with_tokens("leads #2 after crashed"));
    let last = told.find(|news| news["outcome"].is_string()).unwrap();
    assert!(
        last["outcome"] == "taken-over" && last["to"] == "two" && last["fence"] == nth_token(2),
        "{last}"
    );
    assert_eq!(handoff.code(), 79);
}

/// The actor of a service whose database refuses it after this time.
struct Refused(Duration);

impl Actor for Refused {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Result<(), BoxError> {
        tokio::time::sleep(self.0).await;
        Err("the database refuses".into())
    }
}

impl Worker for Refused {
    fn notice(_: Notice) {}
}

/// The status and the output of a handoff to such an actor.
async fn hand_off_to_refused(after: Duration, options: &'static [&str]) -> (i32, String) {
    let store = tokio::task::spawn_blocking(Store::counting).await.unwrap();
    let _one = leader(&store);
    let node = Node::builder(leasehold::connect(&store.url()).await.unwrap()).replica("two");
    let _two =
        node.start().await.unwrap().election(JOB).lead_actor(move |_| (Refused(after), ())).await.unwrap();
    let asked = tokio::task::spawn_blocking(move || {
        in_line(&store, &["two"]);
        (output(store.leasehold(["handoff", JOB]).args(options)), store)
    });
    let ((status, told, _), _store) = asked.await.unwrap();
    (status, told)
}

#[tokio::test]
async fn extended_a_start_that_outlasts_the_handoff_is_not_confirmed() {
    let hour = Duration::from_secs(3600);
    let (json, text) = tokio::join!(
        hand_off_to_refused(hour, &["--within", "10s", "--json"]),
        hand_off_to_refused(hour, &["--within", "10s"])
    );
    assert!(json.0 == 79 && json_lines(&json.1).last().unwrap()["outcome"] == "unconfirmed", "{json:?}");
    assert!(
        text.0 == 79 && text.1.contains("two holds the lease, but its start is not confirmed"),
        "{text:?}"
    );
}

#[tokio::test]
async fn a_handoff_to_an_actor_that_does_not_start_is_not_done() {
    // The program reads the record several times meanwhile.
    let (status, told) = hand_off_to_refused(Duration::from_secs(3), &["--json"]).await;
    assert_eq!((status, &json_lines(&told).last().unwrap()["outcome"]), (79, &json!("vacated")), "{told}");
    assert!(told.contains("its worker did not start"), "{told}");
}
