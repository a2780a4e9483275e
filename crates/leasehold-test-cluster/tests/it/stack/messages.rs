//! Messages, timers and tasks. Turns note what they see in their state, so that only committed turns are judged.

use super::{
    history::{Client, Key},
    progress::eventually,
    service::{Entry, GROUPS, Log, SHARDS},
};
use crate::{MS, SECOND};
use leasehold::BoxError;
use leasehold_entity::{Run, Task, Turn};
use leasehold_service::call;
use leasehold_test_cluster::extension::reach;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

/// By kind. A poison message of the first kind holds up its mailbox for the whole run.
pub(super) const MAX_FAILURES: [u32; 2] = [10, 3];
pub(super) const DEAD_LETTER: &str = "a dead letter";
/// They send to each other.
const PEERS: [(usize, &str); 3] = [(0, "ada's post"), (1, "bob's post"), (1, "eve's post")];
/// The feed sends every third offset to the [`READER`].
pub(super) const RECORD_EVERY: u64 = 3;
pub(super) const READER: (usize, &str) = (0, "reader");
const ERASED: (usize, &str) = (0, "erased");
const STUCK: (usize, &str) = (0, "stuck");
/// The id of the message that holds up [`STUCK`].
const POISON: u64 = 1;

#[derive(Default, Clone, Serialize, Deserialize)]
pub(super) struct Post {
    /// Each with its receiver, and each with its sender.
    sent: Vec<(Key, u64)>,
    received: Vec<(Key, u64)>,
    /// The id of the timer or task that has the one name.
    awaited: Option<u64>,
    /// By shard of the feed: the last offset.
    records: [u64; SHARDS as usize],
    violations: Vec<String>,
}

#[derive(Serialize, Deserialize)]
pub(super) enum Letter {
    /// Goes on to the last key of its route, with the next id. The turn with the id `fails_at` fails after it has sent.
    Pass {
        id: u64,
        route: Vec<Key>,
        fails_at: u64,
    },
    Timer(u64, Duration),
    Start(Errand),
    Cancel,
    Erase,
    /// From a timer or a task, with the earliest time at which it may come.
    Done(u64, Duration),
    Record(usize, u64),
    /// The steps of a check of progress, each of which causes the next.
    ProbeByMessage,
    ProbeByTimer,
    ProbeByTask,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Errand<const KIND: usize = 0> {
    /// `None` for a probe.
    id: Option<u64>,
    takes: Duration,
    failures: u32,
}

impl<const KIND: usize> Task for Errand<KIND> {
    const KIND: &str = "errand";
    type Entity = Log<KIND>;

    async fn run(self, run: &Run<Log<KIND>>) -> Result<Entry, BoxError> {
        let Some(id) = self.id else { return Ok(Entry::Post(Letter::ProbeByTask)) };
        let owner = *run.shared().record().tasks.entry(run.id().into()).or_insert(id);
        let keys = run.shared().record().tasks.values().filter(|other| **other == id).count();
        run.shared().require(owner == id && keys == 1, || format!("I25: the task {id} has no id of its own"));
        sleep(self.takes).await;
        if run.failures() < self.failures {
            return Err("planned".into());
        }
        Ok(Entry::Post(Letter::Done(id, Duration::ZERO)))
    }
}

impl Post {
    pub(super) fn handle<const KIND: usize>(
        &mut self,
        letter: Letter,
        turn: &mut Turn<Log<KIND>>,
    ) -> Result<(), BoxError> {
        let shared = turn.shared().clone();
        if let Letter::Pass { id, .. } | Letter::Done(id, _) = letter {
            *shared.record().runs.entry(id).or_default() += 1;
        }
        match letter {
            Letter::Pass { id, mut route, fails_at } => {
                let sender = turn.sender().map(|(kind, key)| (usize::from(kind == GROUPS[1]), key.into()));
                self.received.extend(sender.map(|sender| (sender, id)));
                if let Some(to) = route.pop() {
                    let next = Entry::Post(Letter::Pass { id: id + 1, route, fails_at });
                    match to.0 {
                        0 => turn.send::<Log<0>>(&to.1, next),
                        _ => turn.send::<Log<1>>(&to.1, next),
                    }
                    self.sent.push((to, id + 1));
                }
                if id == fails_at {
                    return Err("planned".into());
                }
            }
            Letter::Timer(id, delay) => {
                turn.timer("name", delay, Entry::Post(Letter::Done(id, shared.elapsed() + delay)));
                self.awaited = Some(id);
            }
            Letter::Start(Errand { id, takes, failures }) => {
                turn.start("name", Errand::<KIND> { id, takes, failures });
                self.awaited = id;
            }
            Letter::Cancel => {
                turn.cancel("name");
                self.awaited = None;
            }
            Letter::Erase if self.violations.is_empty() => turn.erase(),
            Letter::Erase => {}
            Letter::Done(id, due) => {
                // The clocks of two processes differ by up to a tick.
                let (early, awaited) = (due.saturating_sub(shared.elapsed()), self.awaited.take());
                if early >= 25 * MS || awaited != Some(id) {
                    self.violations.push(format!("I24, I25: {id} came for {awaited:?}, {early:?} early"));
                }
            }
            Letter::Record(shard, offset) => {
                // Far from the ids of the other letters.
                *shared.record().runs.entry(!(offset * u64::from(SHARDS) + shard as u64)).or_default() += 1;
                let last = std::mem::replace(&mut self.records[shard], offset);
                if offset != last + RECORD_EVERY {
                    self.violations.push(format!("I22, I23: the record {offset} came after {last}"));
                }
            }
            Letter::ProbeByMessage => turn.timer("probe", Duration::ZERO, Entry::Post(Letter::ProbeByTimer)),
            Letter::ProbeByTimer => {
                turn.start("probe", Errand::<KIND> { id: None, takes: Duration::ZERO, failures: 0 });
            }
            Letter::ProbeByTask => _ = shared.record().probed.insert(turn.key().into()),
        }
        Ok(())
    }
}

fn owned((kind, key): (usize, &str)) -> Key {
    (kind, key.into())
}

/// About a call in three seconds, with and without faults. It never ends.
pub(super) async fn background(client: &Client<'_>, rng: &mut StdRng) {
    // The states tell what has become of a call.
    let tell = async |(kind, key): (usize, &str), letter| {
        let _ = client.entities[kind].key(key).timeout(5 * SECOND).tell(Entry::Post(letter)).await;
    };
    tell(ERASED, Letter::Pass { id: POISON - 1, route: vec![owned(STUCK)], fails_at: POISON }).await;
    for id in (10..).step_by(10) {
        let (peer, time) = (*PEERS.choose(rng).unwrap(), [0, 300, 3000, 10_000][rng.random_range(0..4)] * MS);
        let named = *[PEERS[1], ERASED].choose(rng).unwrap();
        match rng.random_range(0..10) {
            0..4 => {
                let route: Vec<_> = (0..2).map(|_| owned(*PEERS.choose(rng).unwrap())).collect();
                // Nothing fails, or the call, or a message that soon becomes a dead letter.
                let fails_at = [0, 0, 0, 0, id, (id + 1) * route[1].0 as u64][rng.random_range(0..6)];
                let follower = Letter::Pass { id: id + 5, route: route[1..].into(), fails_at: 0 };
                tokio::join!(tell(peer, Letter::Pass { id, route, fails_at }), tell(peer, follower));
            }
            4..7 => tell(named, Letter::Timer(id, time)).await,
            7..9 => {
                let errand = Errand { id: Some(id), takes: time, failures: rng.random_range(0..2) };
                tell(named, Letter::Start(errand)).await;
            }
            _ => tell(named, if named == ERASED { Letter::Erase } else { Letter::Cancel }).await,
        }
        sleep(rng.random_range(0..6000) * MS).await;
    }
}

/// The faults and the [`background`] must have ended.
pub(super) async fn check(client: &Client<'_>) -> Result<(), String> {
    let offsets = client.shared.record().offsets;
    let settled = async || {
        let mut posts = BTreeMap::new();
        for (kind, key) in PEERS.into_iter().chain([ERASED, READER]) {
            let post = call!(client.entities[kind].key(key), Entry::ReadPost);
            posts.insert(owned((kind, key)), post.map_err(|error| error.to_string())?);
        }
        if let Some((key, post)) = posts.iter().find(|(_, post)| post.awaited.is_some()) {
            return Err(format!("I24, I25: {key:?} waits for {:?}", post.awaited));
        }
        let records = posts[&owned(READER)].records;
        if records.iter().zip(offsets).any(|(record, offset)| record + RECORD_EVERY <= offset) {
            return Err(format!("I22: the reader has {records:?} of {offsets:?}"));
        }
        // The keys are read one after the other, so they agree only once all has arrived. A real difference stays.
        compare(&posts, &client.shared.record().runs).map(|()| posts)
    };
    // What has failed many times, because its row was bad, waits out its pause first.
    let runs = client.shared.record().runs.range(POISON + 1..).map(|(_, runs)| *runs).max();
    let pause_ends =
        Instant::now() + runs.filter(|runs| *runs > 5).map_or(0, |runs| 1 << runs.min(9)) * SECOND;
    while Instant::now() < pause_ends && settled().await.is_err() {
        sleep(5 * SECOND).await;
    }
    let posts = eventually(client, "I20: the post", settled).await?;
    posts.into_values().flat_map(|post| post.violations).next().map_or(Ok(()), Err)
}

/// Each peer must have received what each other has sent to it, in that order, apart from dead letters.
fn compare(posts: &BTreeMap<Key, Post>, runs: &BTreeMap<u64, u32>) -> Result<(), String> {
    let with = |peer: &Key, letters: &[(Key, u64)]| -> Vec<u64> {
        letters.iter().filter(|(key, _)| key == peer).map(|(_, id)| *id).collect()
    };
    for (from, to) in PEERS.into_iter().flat_map(|from| PEERS.map(|to| (owned(from), owned(to)))) {
        let (mut sent, received) = (with(&to, &posts[&from].sent), with(&from, &posts[&to].received));
        let is_dead = |id: &mut u64| {
            !received.contains(id) && runs.get(id).is_some_and(|runs| *runs >= MAX_FAILURES[to.0])
        };
        sent.extract_if(.., is_dead).for_each(|_| reach(DEAD_LETTER));
        if sent != received {
            return Err(format!(
                "I22, I23: {from:?} has sent {sent:?}, and {to:?} has received {received:?}"
            ));
        }
    }
    Ok(())
}
