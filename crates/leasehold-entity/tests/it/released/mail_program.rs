//! A replica that serves inboxes, with messages, timers and tasks. It answers one order for each line of its input, and leaves when
//! the input ends.
//!
//! `cargo xtask release` also builds this file as an example of releases since 0.1.5, so it may use only what all of them have. The rows in
//! `tests/stored` contain its types, so keep their JSON.
//!
//! `REPLICA` is its name. `DATABASE` keeps both the entities and the leases. `MAX_FAILURES` is optional.

use leasehold::{BoxError, Node, Term};
use leasehold_entity::{Entities, Entity, Run, Storage, Task, Turn, Update};
use leasehold_service::{Network, Reply, Transport, call, protocol};
use serde::{Deserialize, Serialize};
use std::{env, time::Duration};
use tokio::{sync::mpsc, task::JoinHandle};

pub(crate) const SHARDS: u32 = 2;
/// Each busy key, and the one to which it sends. Both shards have some of them.
pub(crate) const RING: [(&str, &str); 4] = [("w", "x"), ("x", "y"), ("y", "z"), ("z", "w")];
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub(crate) enum Msg {
    Note(Note),
    /// Sends a text to a key.
    Send(String, String),
    /// Its text, which is also its name, and its delay in seconds.
    Timer(String, u64),
    /// Starts a task, whose text is also its name.
    Start(String),
    Cancel(String),
    /// Sends two messages to a key, sets a timer and starts a task. The text is in each of them.
    Round(String, String),
    Letters(Reply<Vec<Letter>>),
}

protocol!(Msg, name = "inbox", event = String);

/// Some texts get no further on the replica that has made them, and so wait for another. There, the handler fails for `refused…`,
/// and the task fails for `failing` and never ends for `hanging`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Note {
    text: String,
    /// The replica that has made it.
    by: String,
}

/// A note that was handled.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Letter {
    pub(crate) text: String,
    /// The sender's kind and key.
    pub(crate) from: String,
    pub(crate) by: String,
    /// The replica that has handled it.
    pub(crate) at: String,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Inbox {
    letters: Vec<Letter>,
}

impl Entity for Inbox {
    const KIND: &str = "inbox";
    type Protocol = Msg;
    /// The name of the replica.
    type Shared = String;

    async fn handle(&mut self, msg: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        let here = turn.shared().clone();
        let note = |text: &str| Note { text: text.into(), by: here.clone() };
        match msg {
            Msg::Note(Note { text, by }) if by == here && text.starts_with("refused") => {
                return Err("not \"here\" ä".into());
            }
            Msg::Note(Note { text, by }) => {
                let from = turn.sender().map(|(kind, key)| format!("{kind} {key}")).unwrap_or_default();
                turn.publish(&text);
                self.letters.push(Letter { text, from, by, at: here });
            }
            Msg::Send(text, to) => turn.send::<Self>(to, Msg::Note(note(&text))),
            Msg::Timer(text, seconds) => {
                turn.timer(&text, Duration::from_secs(seconds), Msg::Note(note(&text)));
            }
            Msg::Start(text) => turn.start(&text, Work(note(&text))),
            Msg::Cancel(name) => turn.cancel(name),
            Msg::Round(text, to) => {
                let [first, second, timer, task] =
                    ["first", "second", "timer", "task"].map(|sort| format!("{text} {sort}"));
                turn.send::<Self>(&to, Msg::Note(note(&first)));
                turn.send::<Self>(&to, Msg::Note(note(&second)));
                turn.timer(&timer, Duration::from_millis(300), Msg::Note(note(&timer)));
                turn.start(&task, Work(note(&task)));
            }
            Msg::Letters(reply) => reply.send(self.letters.clone()),
        }
        Ok(())
    }
}

#[derive(Serialize, Deserialize)]
struct Work(Note);

impl Task for Work {
    const KIND: &str = "work";
    type Entity = Inbox;

    async fn run(self, run: &Run<Inbox>) -> Result<Msg, BoxError> {
        let Self(mut note) = self;
        match (note.text.as_str(), note.by == *run.shared()) {
            ("hanging", true) => std::future::pending().await,
            ("failing", true) => return Err("not now".into()),
            ("hanging" | "failing", false) => note.text = format!("{} {}", note.text, run.id()),
            _ => {}
        }
        Ok(Msg::Note(note))
    }
}

#[tokio::main(worker_threads = 2)]
pub(crate) async fn main() -> Result<(), BoxError> {
    let (url, name) = (env::var("DATABASE")?, env::var("REPLICA")?);
    let node = Node::builder(leasehold::connect(&url).await?).replica(name.as_str()).start().await?;
    // A task that hangs holds up a handoff for the whole drain.
    let network = Network::builder(&node, Transport::loopback()).drain(Duration::from_secs(1));
    let network = network.listen("127.0.0.1:0").start().await?;
    let storage = Storage::connect(&url).await?;
    let group = node.shards("inboxes", SHARDS).ttl(MINUTE).settle(Duration::ZERO).crash_witness(true);
    let max_failures = env::var("MAX_FAILURES").map_or(Ok(10), |most| most.parse())?;
    let host = storage.host::<Inbox>(name.clone()).task::<Work>().max_failures(max_failures);
    let shards = host.serve(&network, group).await?;
    let inboxes = Entities::<Msg>::new(&network, "inboxes", SHARDS)?;
    println!("ready");

    let (sender, mut orders) = mpsc::unbounded_channel();
    std::thread::spawn(move || std::io::stdin().lines().try_for_each(|line| sender.send(line).ok()));
    let tell = async |key: &str, msg| inboxes.key(key).tell(msg).await.map(|()| "ok".to_owned());
    let (mut watch, mut writer) = (None, None);
    while let Some(order) = orders.recv().await {
        let order = order?;
        let answer = match order.split(' ').collect::<Vec<_>>()[..] {
            ["send", key, text, to] => tell(key, Msg::Send(text.into(), to.into())).await?,
            ["timer", key, text, seconds] => tell(key, Msg::Timer(text.into(), seconds.parse()?)).await?,
            ["start", key, text] => tell(key, Msg::Start(text.into())).await?,
            ["cancel", key, text] => tell(key, Msg::Cancel(text.into())).await?,
            ["feed", checkpoint, to] => {
                feed(&node, storage.clone(), checkpoint.into(), to.into()).await?.to_string()
            }
            ["letters", key] => serde_json::to_string(&call!(inboxes.key(key), Msg::Letters)?)?,
            ["watch", key] => {
                watch = Some(inboxes.key(key).watch(Msg::Letters).await?);
                "ok".into()
            }
            ["update"] => match watch.as_mut().ok_or("no watch")?.recv().await? {
                Update::Reply(letters) => format!("{} letters", letters.len()),
                Update::Event(text) => text,
            },
            ["weight", weight] => {
                shards.set_weight(weight.parse()?);
                "ok".into()
            }
            ["leading"] => shards.leading().len().to_string(),
            ["write"] => {
                writer = Some(write(inboxes.clone(), name.clone()));
                "ok".into()
            }
            ["written"] => {
                let (running, task) = writer.take().ok_or("no writer")?;
                drop(running);
                task.await??.to_string()
            }
            _ => return Err(format!("unknown order: {order}").into()),
        };
        println!("answer: {answer}");
    }
    println!("stopped: {:?}", node.shutdown(MINUTE).await);
    Ok(())
}

/// Raises the number in a named checkpoint, in a term of its own, and sends it with the same commit.
async fn feed(node: &Node, storage: Storage, name: String, to: String) -> Result<u64, BoxError> {
    let by = node.replica().to_string();
    let work = move |term: Term| async move {
        let mut checkpoint = storage.named_checkpoint(&term, &name).await?;
        let count = checkpoint.load::<u64>(3)?.unwrap_or(0) + 1;
        checkpoint.send::<Inbox>(to, Msg::Note(Note { text: format!("{name}-{count}"), by }));
        checkpoint.save(3, &count).await?;
        Ok::<_, BoxError>(count)
    };
    Ok(node.lease("feeder").ttl(MINUTE).wait(MINUTE).hold(work).await?.output)
}

/// Gives each busy key the rounds `NAME 0`, `NAME 1` and so on, until the receiver is dropped. The task returns how many.
fn write(inboxes: Entities<Msg>, name: String) -> (mpsc::Receiver<()>, JoinHandle<Result<usize, BoxError>>) {
    let (wanted, running) = mpsc::channel(1);
    let task = tokio::spawn(async move {
        let mut rounds = 0;
        while rounds == 0 || !wanted.is_closed() {
            for (key, next) in RING {
                inboxes.key(key).tell(Msg::Round(format!("{name} {rounds}"), next.into())).await?;
            }
            rounds += 1;
            // The pauses grow, so that an inbox stays below the limit of its size in a slow run too.
            tokio::time::sleep(Duration::from_millis(50 + 5 * rounds as u64)).await;
        }
        Ok(rounds)
    });
    (running, task)
}
