//! The play: a leader is killed, the next one is paused past its lease, and then leaders hand over to each other.

use super::{
    args::Args,
    checks::Evidence,
    chronicle::{Chronicle, Entry},
    client::Client,
    feed::Feed,
    gate::Gate,
    handoffs::Asker,
    report::Report,
    stage::{Player, Stage},
    timeline::{HANDED_OFF, Timeline},
    upstream,
};
use leasehold::{BoxError, Fence, SharedStore};
use leasehold_examples_common::{clock::Stamp, process::PATIENCE, store};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// Until a killed replica is started again, as by a supervisor.
const AWAY: Duration = Duration::from_millis(1_500);
const NO_PROCESS: &str = "the leader is no process of this run";

/// Plays it, and returns what was seen. What did not happen is in the evidence, too.
///
/// # Errors
/// When the play cannot even begin: no store, no port, no process.
pub async fn play(mut args: Args) -> Result<Evidence, BoxError> {
    let (dir, chronicle, feed) = (tempfile::tempdir()?, Chronicle::new(args.json), Feed::default());
    // Before any replica starts, so that an error is printed once.
    let store = store::open(args.store.get_or_insert_with(|| store::temporary(dir.path()))).await?;
    let upstream = upstream::serve(feed.clone(), Gate::new(chronicle.clone())).await?;
    let (ids, asked) = (args.ids(), args.handoffs);
    let stage = Stage { args, upstream, dir: dir.path().to_owned(), chronicle: chronicle.clone() };
    let mut run = Run { players: BTreeMap::new(), stage, store };
    for id in &ids {
        run.players.insert(id.clone(), run.stage.start(id)?);
    }
    let clients: Vec<_> = ids.iter().map(|id| Client::connect(id, chronicle.clone())).collect();

    let mut missed = Vec::new();
    tokio::select! {
        played = run.acts() => missed.extend(played.err().map(|error| error.to_string())),
        () = feed.run() => {}
    }
    let (emitted, deadline, mut received) = (feed.emitted(), Instant::now() + PATIENCE, Vec::new());
    for mut client in clients {
        // A client that is still behind then fails its check.
        let _ = timeout_at(deadline, client.received.wait_for(|got| got.len() >= emitted.len())).await;
        received.push((client.of.clone(), client.received.borrow().clone()));
    }
    missed.extend(run.shut_down().await);
    let timeline = Timeline::read(chronicle.entries(), chronicle.began, Stamp::now());
    Ok(Evidence { timeline, emitted, received, asked, missed })
}

/// The run as it stands.
struct Run {
    players: BTreeMap<String, Player>,
    stage: Stage,
    store: SharedStore,
}

impl Run {
    async fn acts(&mut self) -> Result<(), BoxError> {
        for id in self.players.keys() {
            self.until("all replicas to serve", |entry| serves(entry, id)).await?;
        }
        let (begin, length) = (Instant::now(), Duration::from_secs(self.stage.args.seconds.into()));
        sleep_until(begin + length / 3).await;
        self.kill_the_leader().await?;
        sleep_until(begin + length * 3 / 5).await;
        self.pause_the_leader().await?;
        self.hand_over().await?;
        sleep_until(begin + length).await;
        Ok(())
    }

    /// Act one: SIGKILL. Somebody takes over, and the killed one comes back as an ordinary replica.
    async fn kill_the_leader(&mut self) -> Result<(), BoxError> {
        let (leader, fence) = self.leader().await?;
        self.players.remove(&leader).ok_or(NO_PROCESS)?.kill().await;
        self.until("a successor of the killed leader", |entry| succeeds(entry, fence)).await?;
        sleep(AWAY.min(self.stage.args.ttl * 2)).await;
        let restart = Stamp::now();
        self.players.insert(leader.clone(), self.stage.start(&leader)?);
        self.until("the killed replica to serve again", |entry| entry.at > restart && serves(entry, &leader))
            .await
    }

    /// Act two: SIGSTOP between the check and the write, past the lease, and SIGCONT.
    async fn pause_the_leader(&mut self) -> Result<(), BoxError> {
        let (leader, fence) = self.catch_a_commit().await?;
        self.players.get_mut(&leader).ok_or(NO_PROCESS)?.pause(self.stage.store())?;
        let overslept = sleep(self.stage.args.ttl + Duration::from_millis(500));
        self.until("a successor of the paused leader", |entry| succeeds(entry, fence)).await?;
        overslept.await;
        self.players[&leader].resume();
        let is_refusal =
            |entry: &Entry| matches!(&entry.what, Report::Refused(it) if it.presented == fence.get());
        self.until("a refusal of the woken leader's commit", is_refusal).await
    }

    /// Act three: asks each leader in turn to hand over. A handoff is given up if either side stalls, so the request is
    /// repeated then.
    async fn hand_over(&self) -> Result<(), BoxError> {
        let wanted = self.stage.args.handoffs;
        if wanted == 0 {
            return Ok(());
        }
        let mut asker = Asker::open(self.store.clone()).await?;
        let mut last_success = Instant::now();
        loop {
            let (leader, fence) = self.leader().await?;
            if self.stage.chronicle.entries().iter().filter(|entry| follows_a_handoff(entry)).count()
                >= wanted
            {
                return Ok(());
            }
            match asker.ask(&leader).await {
                Ok(()) => {
                    self.until("the successor of a handoff", |entry| succeeds(entry, fence)).await?;
                    last_success = Instant::now();
                }
                Err(error) if last_success.elapsed() > PATIENCE * 2 => {
                    return Err(format!("no leader handed over; the last answer was {error}").into());
                }
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// A leader that stands still with a commit in hand, and its fence.
    async fn catch_a_commit(&mut self) -> Result<(String, Fence), BoxError> {
        loop {
            let (leader, fence) = self.leader().await?;
            self.players.get_mut(&leader).ok_or(NO_PROCESS)?.hold_next_commit()?;
            let is_caught =
                |entry: &Entry| matches!(entry.what, Report::InHand { fence: of, .. } if of == fence);
            // On a busy machine the leadership may just then go elsewhere. Then another one is to be caught.
            self.until("a commit in the leader's hand", |entry| is_caught(entry) || succeeds(entry, fence))
                .await?;
            if self.stage.chronicle.entries().iter().any(is_caught) {
                return Ok((leader, fence));
            }
            self.players.get_mut(&leader).ok_or(NO_PROCESS)?.release()?;
        }
    }

    /// Who leads, once it is at work.
    async fn leader(&self) -> Result<(String, Fence), BoxError> {
        Ok(self.stage.chronicle.wait_for("a leader at work", self.patience(), at_work).await?)
    }

    /// Waits until the chronicle has an entry that fits.
    async fn until(&self, what: &str, fits: impl Fn(&Entry) -> bool) -> Result<(), BoxError> {
        let find = |entries: &[Entry]| entries.iter().any(&fits).then_some(());
        Ok(self.stage.chronicle.wait_for(what, self.patience(), find).await?)
    }

    fn patience(&self) -> Duration {
        PATIENCE + self.stage.args.ttl * 3
    }

    /// Asks all replicas to leave, the leader last, so that nobody is elected on the way out. Returns what went wrong.
    async fn shut_down(mut self) -> Vec<String> {
        let leader =
            at_work(&self.stage.chronicle.entries()).and_then(|(id, _)| self.players.remove_entry(&id));
        let mut missed = Vec::new();
        for (id, player) in self.players.into_iter().chain(leader) {
            match timeout(PATIENCE, player.terminate()).await {
                Ok(status) if status.success() => {}
                Ok(status) => missed.push(format!("{id} did not end well after SIGTERM: {status}")),
                Err(_) => missed.push(format!("{id} did not end within {PATIENCE:?} of SIGTERM")),
            }
        }
        missed
    }
}

fn serves(entry: &Entry, id: &str) -> bool {
    entry.who == id && matches!(entry.what, Report::Listening { .. })
}

/// Whether a later term than that of `fence` has reached the gate.
fn succeeds(entry: &Entry, fence: Fence) -> bool {
    matches!(entry.what, Report::Resumed { fence: later, .. } if later > fence)
}

fn follows_a_handoff(entry: &Entry) -> bool {
    matches!(&entry.what, Report::Leading { predecessor, .. } if predecessor == HANDED_OFF)
}

/// The leader of the latest term, if it has resumed the feed and has not ended.
fn at_work(entries: &[Entry]) -> Option<(String, Fence)> {
    let step = |entry: &Entry| match entry.what {
        Report::Leading { fence, .. } => Some((fence, 0)),
        Report::Resumed { fence, .. } => Some((fence, 1)),
        Report::Ended { fence, .. } => Some((fence, 2)),
        _ => None,
    };
    let latest = entries.iter().max_by_key(|entry| step(entry))?;
    match latest.what {
        Report::Resumed { fence, .. } => Some((latest.who.clone(), fence)),
        _ => None,
    }
}
