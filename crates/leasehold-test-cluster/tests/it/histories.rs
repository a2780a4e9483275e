//! Histories grow, expire and are erased, while their callers read them in both directions.

use crate::{
    MS, SECOND,
    support::{
        keys::{Address, KINDS},
        tables::{count, execute, number, time, with_numbers},
        time::{HOUR, SLACK, millis, now, since_1970},
        waits::{TTL, until_count, until_ok, with_faults},
    },
};
use futures_util::future::join_all;
use leasehold_entity::{
    History, HistoryEntry,
    extension::admin::{Admin, Cursor},
    prelude::*,
};
use leasehold_test_cluster::Cluster;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize, de::IgnoredAny};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const WORKS_FOR: Duration = Duration::from_secs(25);
/// By side: how long entries are kept.
const KEEP: [Duration; 2] = [Duration::from_secs(3), HOUR];
/// More entries than the commit of an erasure deletes.
const LONG: usize = 5100;
/// A sweep that has failed pauses for 15 s.
const SWEPT_WITHIN: Duration = Duration::from_secs(25);

#[test]
#[ignore = "takes long"]
fn a_history_has_its_turns_until_they_expire_or_are_erased() {
    crate::databases::run(crate::seeds(9), simulate);
}

#[derive(Serialize, Deserialize)]
enum Msg {
    /// Records the number, with a padding of this size.
    Write(u32, usize),
    Erase,
}
protocol!(Msg, name = "diary");

type Value = (u32, String);

/// Its entries are all that it has.
#[derive(Default, Serialize, Deserialize)]
struct Diary<const SIDE: usize> {}

impl<const SIDE: usize> Entity for Diary<SIDE> {
    const KIND: &str = KINDS[SIDE];
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, message: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match message {
            Msg::Write(number, bytes) => turn.record(&(number, "x".repeat(bytes))),
            Msg::Erase => turn.erase(),
        }
        Ok(())
    }
}

async fn serve<const SIDE: usize>(replica: &Replica) -> Result<Entities<Msg>, BoxError> {
    let host = replica.storage.host::<Diary<SIDE>>(()).keep_history(KEEP[SIDE]);
    Ok(replica.serve_entities(replica.node.shards(KINDS[SIDE], 1).ttl(TTL), host).await?)
}

/// The only caller of one entity. It repeats each call until it is answered.
struct Author {
    entity: Address,
    diary: EntityRef<Msg>,
    history: History,
    rng: StdRng,
    /// Since the latest erasure.
    written: Vec<Written>,
    /// No entry may expire before this one, which an earlier program with a longer time has written.
    earlier_entry: Option<Written>,
    steps: u32,
}

#[derive(Debug, Clone, Copy)]
struct Written {
    number: u32,
    /// The earliest and the latest time of its commit.
    committed: [i64; 2],
    /// Once it was read.
    sequence: Option<u64>,
}

async fn simulate(cluster: &Cluster) -> Result<(), BoxError> {
    let rng = &mut StdRng::seed_from_u64(cluster.seed().reverse_bits() ^ 11);
    cluster
        .start(2, async |replica: Replica| Ok((serve::<0>(&replica).await?, serve::<1>(&replica).await?)))
        .await;
    let diaries = KINDS.map(|kind| cluster.network.entities::<Msg>(kind, 1).unwrap());
    let author = |entity: Address| Author {
        entity,
        diary: diaries[entity.side].key(entity.key).timeout(5 * SECOND),
        history: match entity.side {
            0 => cluster.storage.history::<Diary<0>>(entity.key),
            _ => cluster.storage.history::<Diary<1>>(entity.key),
        },
        rng: StdRng::seed_from_u64(rng.random()),
        written: Vec::new(),
        earlier_entry: None,
        steps: 0,
    };
    let mut authors: Vec<_> = Address::all().into_iter().take(5).map(author).collect();
    authors[0].inherit_entry();
    // These have the keys of the first two, so a tombstone or a sweep of one kind must spare the other.
    authors[3].erase_long_history().await?;
    if cluster.seed() % 4 < 2 {
        authors[4].write_large_entries(&Admin::beside(&cluster.storage).await?).await?;
    }
    with_faults(cluster, WORKS_FOR, join_all(authors.iter_mut().map(Author::work))).await;

    // The last entries of these are certain to be swept, and not erased.
    for author in &mut authors[1..3] {
        author.write(0).await;
        author.read().await;
    }
    for author in &authors {
        let lasting = if author.keep() == HOUR { author.written.len() } else { 0 };
        until_count(SWEPT_WITHIN, "I28: the sweep", &author.entity.rows("history"), lasting).await;
    }
    let floor = number("SELECT sequence FROM @history_floor").unwrap_or(0) as u64;
    for author in &mut authors {
        let last = author.written.last().and_then(|written| written.sequence);
        assert!(
            author.keep() == HOUR || last.unwrap_or(0) <= floor,
            "I28: {last:?} is swept, and the floor is {floor}"
        );
        author.write(0).await;
        author.read().await;
    }
    Ok(())
}

impl Author {
    const fn keep(&self) -> Duration {
        if self.earlier_entry.is_some() { HOUR } else { KEEP[self.entity.side] }
    }

    fn insert_entries(&self, entries: usize) {
        let (kind, key) = (self.entity.kind(), self.entity.key);
        execute(&format!(
            "{} INSERT INTO @history (sequence, committed_at, expires_at, bytes, kind, key, trigger, variant, recorded)
            SELECT n, {}, {}, 8, '{kind}', '{key}', 'call', 'Write', '[[0,\"\"]]' FROM numbers",
            with_numbers(entries),
            time(now()),
            time(now() + millis(HOUR)),
        ));
    }

    fn inherit_entry(&mut self) {
        self.insert_entries(1);
        self.earlier_entry =
            Some(Written { number: 0, committed: [now() - SLACK, now() + SLACK], sequence: Some(1) });
        self.written.extend(self.earlier_entry);
    }

    /// What follows at once must outlive the sweep of the erased entries.
    async fn erase_long_history(&mut self) -> Result<(), BoxError> {
        self.insert_entries(LONG);
        let page = self.history.before::<IgnoredAny>(u64::MAX, LONG).await?;
        assert!(
            page.iter().map(|entry| entry.sequence).eq((1..=LONG as u64).rev().take(1000)),
            "I28: a full page"
        );
        self.erase().await;
        self.read().await;
        self.write(0).await;
        self.read().await;
        Ok(())
    }

    /// A page ends with the first entry beyond 1 MiB, which is the fifth of these.
    async fn write_large_entries(&mut self, admin: &Admin) -> Result<(), BoxError> {
        for _ in 0..6 {
            self.write(220_000).await;
        }
        for cursor in [Cursor::After(0), Cursor::Before(i64::MAX)] {
            let page = admin.history(self.entity.kind(), self.entity.key, cursor, 100).await?;
            assert_eq!(page.len(), 5, "I28: a page of large entries");
        }
        self.erase().await;
        Ok(())
    }

    async fn work(&mut self) {
        let began = Instant::now();
        while began.elapsed() < WORKS_FOR {
            match self.rng.random_range(0..12) {
                0 if self.earlier_entry.is_none() => self.erase().await,
                // So long that all entries of the first kind expire, and are swept.
                1 => sleep(KEEP[0] + 3 * SECOND).await,
                _ => self.write(0).await,
            }
            self.read().await;
            sleep(*[0, 500, 2000].choose(&mut self.rng).unwrap() * MS).await;
        }
    }

    async fn tell(&mut self, message: impl Fn(u32) -> Msg) {
        self.steps += 1;
        let diary = self.diary.once(self.steps.to_string());
        until_ok("I19", async || diary.tell(message(self.steps)).await).await;
    }

    async fn write(&mut self, bytes: usize) {
        let began = now();
        self.tell(|number| Msg::Write(number, bytes)).await;
        self.written.push(Written {
            number: self.steps,
            committed: [began - SLACK, now() + SLACK],
            sequence: None,
        });
    }

    async fn erase(&mut self) {
        self.tell(|_| Msg::Erase).await;
        self.written.clear();
    }

    /// Reads a page at some place, and the whole history.
    async fn read(&mut self) {
        let began = now();
        let entries = until_ok("I19", async || self.history.after::<Value>(0, 1000).await).await;
        self.compare(&entries, began);
        let Some(middle) = entries.choose(&mut self.rng).filter(|_| self.keep() == HOUR) else { return };
        let (page, expected): (_, Vec<_>) = if self.rng.random() {
            let later = entries.iter().filter(|entry| entry.sequence > middle.sequence);
            (self.history.after::<Value>(middle.sequence, 2).await, later.take(2).collect())
        } else {
            let earlier = entries.iter().rev().filter(|entry| entry.sequence < middle.sequence);
            (self.history.before::<Value>(middle.sequence, 2).await, earlier.take(2).collect())
        };
        assert!(
            page.iter().all(|page| page.iter().eq(expected.clone())),
            "I28: {page:?} is not {expected:?}"
        );
    }

    /// `began` is when the entries were asked for.
    fn compare(&mut self, entries: &[HistoryEntry<Value>], began: i64) {
        let keep = millis(self.keep());
        let context = format!("{:?} has {entries:?} for {:?} at {began}", self.entity, self.written);
        let expired =
            self.written.len().checked_sub(entries.len()).unwrap_or_else(|| panic!("I28: {context}"));
        let (gone, kept) = self.written.split_at_mut(expired);
        let may_be_gone = |written: &Written| written.committed[0] + keep <= now() + SLACK;
        assert!(gone.iter().all(may_be_gone), "I28: an entry is missing: {context}");
        for (written, entry) in kept.iter_mut().zip(entries) {
            let time = since_1970(entry.time);
            let is_in_time = (written.committed[0]..=written.committed[1]).contains(&time);
            assert!(is_in_time && entry.values == [(written.number, String::new())], "I28: {context}");
            assert!(time + keep > began - SLACK, "I28: an entry has not expired: {context}");
            assert_eq!(*written.sequence.get_or_insert(entry.sequence), entry.sequence, "I28: {context}");
            written.committed = [time; 2];
        }
        assert!(entries.is_sorted_by(|a, b| a.sequence + 1 == b.sequence), "I28: a gap: {context}");
        let sequences = self.written.iter().filter_map(|written| written.sequence);
        assert!(sequences.is_sorted_by(|a, b| a < b), "I28: a number has returned: {context}");
        assert_eq!(count(&self.entity.rows("state")), 0, "a state that has not changed is stored");
    }
}
