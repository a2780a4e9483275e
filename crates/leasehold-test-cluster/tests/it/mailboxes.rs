//! An operator sets aside, revives, drops and retries several pages of rows, while their owner works them off.

use crate::{
    MS, SECOND,
    support::{
        keys::{Address, KINDS},
        tables::{count, time},
        time::{HOUR, millis, now},
        waits::{PATIENCE, TTL, until_count, until_ok, with_faults},
    },
};
use leasehold_entity::{
    extension::admin::{Action, Admin, Error, Message, Page, Selection},
    prelude::*,
};
use leasehold_test_cluster::{Cluster, extension::keep_commits_open};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use std::{cell::Cell, collections::BTreeSet, ops::Range, time::Duration};
use tokio::time::{Instant, sleep};

const WORKS_FOR: Duration = Duration::from_secs(25);
/// The messages of one round. They fill several of the operator's pages.
const FLOOD: u32 = 60;
/// How many tasks of each entity pause, and how many dead letters each bystander has.
const FEW: u32 = 9;

#[test]
#[ignore = "takes long"]
fn a_repair_beside_the_owner_leaves_nothing_of_its_selection_and_touches_nothing_else() {
    crate::databases::run(crate::seeds(9), simulate);
}

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Sends these items to its own key.
    Flood(Range<u32>),
    /// Starts a task for each item.
    Start(Range<u32>),
    Item(u32),
    /// Hands out the items that were handled, and forgets them.
    Take(Reply<Vec<u32>>),
}
protocol!(Msg, name = "clerk");

#[derive(Default, Serialize, Deserialize)]
struct Clerk<const SIDE: usize>(Vec<u32>);

impl<const SIDE: usize> Entity for Clerk<SIDE> {
    const KIND: &str = KINDS[SIDE];
    type Protocol = Msg;
    /// How long an item takes.
    type Shared = Duration;

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Flood(items) => {
                let key = turn.key().to_owned();
                let room = turn.room_for(&Msg::Item(0));
                items.clone().for_each(|item| turn.send::<Self>(&key, Msg::Item(item)));
                assert_eq!(turn.room_for(&Msg::Item(0)), room - items.len());
            }
            Msg::Start(items) => items.for_each(|item| turn.start(item.to_string(), Stubborn::<SIDE>(item))),
            Msg::Item(item) => {
                sleep(*turn.shared()).await;
                self.0.push(item);
            }
            Msg::Take(reply) => reply.send(std::mem::take(&mut self.0)),
        }
        Ok(())
    }
}

/// Its first run fails or hangs, and only an operator ends its pause.
#[derive(Serialize, Deserialize)]
struct Stubborn<const SIDE: usize>(#[serde(deserialize_with = "read_after_deploy")] u32);

/// The first tasks of a run are unreadable, as for the former program during a deploy. That must not use up their first run.
fn read_after_deploy<'de, D: Deserializer<'de>>(json: D) -> Result<u32, D::Error> {
    thread_local! {
        static READS: Cell<u32> = const { Cell::new(0) };
    }
    READS.set(READS.get() + 1);
    if READS.get() <= FEW { Err(D::Error::custom("a later program")) } else { u32::deserialize(json) }
}

impl<const SIDE: usize> Task for Stubborn<SIDE> {
    const KIND: &str = "stubborn";
    const TIMEOUT: Duration = SECOND;
    type Entity = Clerk<SIDE>;

    async fn run(self, run: &Run<Clerk<SIDE>>) -> Result<Msg, BoxError> {
        run.retry_in(HOUR);
        if run.failures() > 0 {
            return Ok(Msg::Item(self.0));
        }
        if self.0.is_multiple_of(2) {
            sleep(HOUR).await;
        }
        Err("planned".into())
    }
}

async fn serve<const SIDE: usize>(replica: &Replica, takes: Duration) -> Result<Entities<Msg>, BoxError> {
    let host = replica.storage.host::<Clerk<SIDE>>(takes).task::<Stubborn<SIDE>>().max_failures(u32::MAX);
    Ok(replica.serve_entities(replica.node.shards(KINDS[SIDE], 1).ttl(TTL), host).await?)
}

struct Operator {
    admin: Admin,
    clerks: [Entities<Msg>; 2],
    page: usize,
    has_faults: bool,
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 8);
    let takes = *[2, 4, 8].choose(rng).unwrap() * MS;
    let main = async move |replica: Replica| {
        Ok((serve::<0>(&replica, takes).await?, serve::<1>(&replica, takes).await?))
    };
    cluster.start(2, main).await;
    let mut operator = Operator {
        admin: Admin::beside(&cluster.storage).await?,
        clerks: KINDS.map(|kind| cluster.network.entities(kind, 1).unwrap()),
        page: rng.random_range(2..=8),
        has_faults: false,
    };
    // One bystander has the same slot, and the other one the same key.
    let all = Address::all();
    let place = rng.random_range(0..2);
    let target = all[place];
    let bystanders = [all[1 - place], Address { side: 1, ..target }];
    for entity in [target, bystanders[0], bystanders[1]] {
        operator.tell(entity, "start", || Msg::Start(0..FEW)).await;
    }
    until_count(PATIENCE, "I25", &paused("@message WHERE 1 = 1"), 3 * FEW as usize).await;
    for bystander in bystanders {
        for _ in 0..FEW {
            // No handler can read this, so it waits.
            operator.admin.send(bystander.kind(), bystander.key, "\"Unknown\"").await?;
        }
        assert_eq!(operator.act(bystander, Action::SetAside).await?.len(), FEW as usize);
        operator.admin.send(bystander.kind(), bystander.key, "\"Unknown\"").await?;
    }

    // No other fault keeps the owner from working beside this repair.
    keep_commits_open(cluster);
    operator.repair_flood(target, FEW..FEW + FLOOD, takes, rng).await;
    operator.has_faults = true;
    let rounds = async {
        let began = Instant::now();
        let mut first = FEW + FLOOD;
        while began.elapsed() < WORKS_FOR {
            operator.repair_flood(target, first..first + FLOOD, takes, rng).await;
            first += FLOOD;
            sleep(rng.random_range(0..3000) * MS).await;
        }
        operator.retry_tasks(target).await;
    };
    with_faults(cluster, WORKS_FOR + 5 * SECOND, rounds).await;

    for bystander in bystanders {
        let rows = bystander.rows("message");
        let counts =
            [paused(&rows), format!("{rows} AND due_at IS NULL"), rows].map(|rows| count(&rows) as u32);
        assert_eq!(counts, [FEW, FEW, 2 * FEW + 1], "I22: the repairs have changed {bystander:?}");
    }
    Ok(())
}

/// Those of these rows that only an operator can make due within a run.
fn paused(rows: &str) -> String {
    format!("{rows} AND due_at > {}", time(now() + millis(HOUR / 2)))
}

fn item_of(row: &Message) -> u32 {
    row.body.trim_matches(|letter: char| !letter.is_ascii_digit()).parse().unwrap()
}

impl Operator {
    async fn tell(&self, entity: Address, id: &str, message: impl Fn() -> Msg) {
        let clerk = self.clerks[entity.side].key(entity.key).once(id);
        until_ok("I19", async || clerk.tell(message()).await).await;
    }

    async fn take(&self, entity: Address, id: &str) -> Vec<u32> {
        let clerk = self.clerks[entity.side].key(entity.key).once(id);
        until_ok("I19", async || call!(clerk, Msg::Take)).await
    }

    /// One command of the program.
    async fn act(&self, entity: Address, action: Action) -> Result<Vec<Message>, Error> {
        let which = Selection { kind: entity.kind(), key: Some(entity.key), id: None };
        let mut pages = self.admin.pages(&which, action, self.page);
        let mut rows = Vec::new();
        while let Some(Page { rows: mut page, .. }) = pages.next().await? {
            assert!(page.len() <= self.page, "a page has {} rows", page.len());
            rows.append(&mut page);
        }
        assert!(rows.is_sorted_by(|a, b| a.id < b.id), "{action:?} has reported {rows:?}");
        Ok(rows)
    }

    /// Repeats a command until it succeeds. Returns its items, unless an earlier attempt may have taken some of them.
    async fn complete(&self, entity: Address, action: Action) -> Option<Vec<u32>> {
        let mut attempts = 0;
        let rows = until_ok("I19", async || {
            attempts += 1;
            self.act(entity, action).await
        })
        .await;
        (attempts == 1).then(|| rows.iter().map(item_of).collect())
    }

    async fn repair_flood(&self, entity: Address, items: Range<u32>, takes: Duration, rng: &mut StdRng) {
        let waiting = entity.rows("message") + " AND name IS NULL AND due_at IS NOT NULL";
        let dead = entity.rows("message") + " AND due_at IS NULL";
        self.tell(entity, &format!("flood {items:?}"), || Msg::Flood(items.clone())).await;
        sleep((takes * FLOOD).mul_f64(rng.random_range(0.0..0.5))).await;

        let reported = self.complete(entity, Action::SetAside).await;
        assert_eq!(count(&waiting), 0, "I22: the mailbox was set aside, and messages still wait");
        let listed = until_ok("I19", async || self.act(entity, Action::List).await).await;
        let aside: Vec<_> = listed.iter().map(item_of).collect();
        assert!(reported.as_ref().is_none_or(|items| *items == aside), "I22: {reported:?} became {aside:?}");
        assert_eq!(count(&dead), aside.len(), "I22: the list of dead letters");

        let action = *[Action::Revive, Action::Drop].choose(rng).unwrap();
        let reported = self.complete(entity, action).await;
        assert!(
            reported.as_ref().is_none_or(|items| *items == aside),
            "I22: {action:?} of {aside:?}: {reported:?}"
        );
        assert_eq!(count(&dead), 0, "I22: {action:?} has left dead letters");

        until_count(PATIENCE, "I20", &waiting, 0).await;
        let mut expected: Vec<_> = items.clone().filter(|item| !aside.contains(item)).collect();
        let mut handled = self.take(entity, &format!("take {items:?}")).await;
        if action == Action::Revive {
            // A stalled owner may commit turns only now that it began when the earlier messages were dead letters.
            if self.has_faults
                && let Some(revived) = handled.get_mut(expected.len()..)
                && revived.chunk_by(|a, b| a < b).count() == 2
            {
                revived.sort_unstable();
            }
            expected.extend(aside);
        }
        assert_eq!(handled, expected, "I22, I23: after {action:?}");
    }

    async fn retry_tasks(&self, entity: Address) {
        let expected = BTreeSet::from_iter(0..FEW);
        let reported = self.complete(entity, Action::Retry).await;
        assert!(
            reported.as_ref().is_none_or(|items| items.iter().eq(&expected)),
            "I25: {reported:?} were retried"
        );
        assert_eq!(count(&paused(&entity.rows("message"))), 0, "I25: tasks still pause after a retry");
        until_count(PATIENCE, "I25", &entity.rows("message"), 0).await;
        let mut results = self.take(entity, "results").await;
        results.sort_unstable();
        assert!(results.iter().eq(&expected), "I25: the results are {results:?}");
    }
}
