//! Random adds, trims, deletions of read entries and reads, beside a model that knows each entry.
//!
//! The model counts nothing: there is a gap if an entry that follows the reader is gone. `LEASEHOLD_SEED` selects
//! other histories.

use super::{KEY, stream_at};
use crate::redis::connect;
use leasehold_core::feed::{Gap, Source};
use leasehold_fence::redis::Stream;
use leasehold_testkit::redis::{Flavour, Redis};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use redis::aio::MultiplexedConnection;
use std::{collections::BTreeSet, fmt::Write};

const HISTORIES: u64 = 60;
const STEPS: usize = 60;

/// How often each outcome of a read has occurred.
#[derive(Debug, Default)]
struct Outcomes {
    batches: u32,
    /// Those for which the reader's own entry was gone.
    batches_without_own_entry: u32,
    gaps: u32,
}

struct History<'a> {
    rng: StdRng,
    admin: &'a mut MultiplexedConnection,
    stream: &'a Stream,
    /// Entries are numbered from 1, and have the id `NUMBER-0`.
    newest: u64,
    present: BTreeSet<u64>,
    position: String,
    /// The last entry that was read or passed over.
    done: u64,
    /// Whether an operator has chosen the position, and nothing was read since.
    is_chosen: bool,
    log: String,
}

impl History<'_> {
    async fn send(&mut self, name: &str, arguments: &str) -> redis::Value {
        writeln!(self.log, "{name} {arguments}").unwrap();
        let arguments: Vec<_> = arguments.split_whitespace().collect();
        redis::cmd(name).arg(KEY).arg(arguments).query_async(self.admin).await.unwrap()
    }

    async fn add(&mut self) {
        for _ in 0..self.rng.random_range(1..=3) {
            self.newest += 1;
            self.present.insert(self.newest);
            self.send("XADD", &format!("{0}-0 n {0}", self.newest)).await;
        }
    }

    /// Most trims end close to the reader, where a mistake by one shows.
    async fn trim(&mut self) {
        let limit = match self.rng.random_range(0..4) {
            0 => format!("MAXLEN {}", self.rng.random_range(0..8)),
            1 => format!("MAXLEN ~ {}", self.rng.random_range(0..8)),
            _ => format!("MINID {}", self.done + self.rng.random_range(0..3)),
        };
        let removed: usize = redis::from_redis_value(self.send("XTRIM", &limit).await).unwrap();
        self.present = self.present.iter().copied().skip(removed).collect();
    }

    async fn delete_a_read_entry(&mut self) {
        let number = self.done.saturating_sub(self.rng.random_range(0..3));
        if self.present.remove(&number) {
            self.send("XDEL", &format!("{number}-0")).await;
        }
    }

    fn choose_a_position(&mut self) {
        self.done = self.rng.random_range(self.done..=self.newest);
        self.position = format!("{}-0", self.done);
        self.is_chosen = true;
    }

    async fn read(&mut self, outcomes: &mut Outcomes) {
        let limit = self.rng.random_range(1..=4);
        writeln!(self.log, "read {limit} after {}", self.position).unwrap();
        let has_lost = (self.done + 1..=self.newest).any(|number| !self.present.contains(&number));
        let is_gap = has_lost && !self.is_chosen;

        let records = match self.stream.read(Some(&self.position), limit).await {
            Ok(records) => records,
            Err(error) => {
                // Without a count, a trim up to the offset looks like one beyond it.
                let is_undecidable =
                    self.position.ends_with("#?") && self.present.range(..=self.done).next().is_none();
                assert!(is_gap || is_undecidable, "a false gap: {error}\n{}", self.log);
                self.position = error.downcast_ref::<Gap>().unwrap().skip_to().unwrap().to_owned();
                self.is_chosen = true;
                outcomes.gaps += 1;
                return;
            }
        };
        assert!(!is_gap, "a silent skip:\n{}", self.log);
        let numbers: Vec<u64> =
            records.iter().map(|record| record.value.text("n").unwrap().parse().unwrap()).collect();
        let expected: Vec<u64> = self.present.range(self.done + 1..).copied().take(limit).collect();
        assert_eq!(numbers, expected, "{}", self.log);

        if let Some(last) = records.last() {
            outcomes.batches += 1;
            outcomes.batches_without_own_entry += u32::from(!self.present.contains(&self.done));
            self.position.clone_from(&last.offset);
            self.done = numbers[numbers.len() - 1];
            self.is_chosen = false;
        }
    }
}

async fn assert_reads_agree_with_the_model(flavour: Flavour, first_seed: u64) {
    let first_seed = std::env::var("LEASEHOLD_SEED").map_or(first_seed, |seed| seed.parse().unwrap());
    let server = Redis::new().flavour(flavour).config("stream-node-max-entries", "3").start().await.unwrap();
    let stream = stream_at(&server.url());
    let mut admin = connect(&server.url()).await;
    let mut outcomes = Outcomes::default();
    for seed in first_seed..first_seed + HISTORIES {
        server.cli(&["DEL", KEY]);
        let mut history = History {
            rng: StdRng::seed_from_u64(seed),
            admin: &mut admin,
            stream: &stream,
            newest: 0,
            present: BTreeSet::new(),
            position: stream.end_offset().await.unwrap().unwrap(),
            done: 0,
            is_chosen: false,
            log: format!("seed {seed}\n"),
        };
        for _ in 0..STEPS {
            match history.rng.random_range(0..20) {
                0..6 => history.add().await,
                6..9 => history.trim().await,
                // An XDEL is remembered for ever, so half of the histories have none.
                9..11 if seed % 2 == 0 => history.delete_a_read_entry().await,
                11 => history.choose_a_position(),
                _ => history.read(&mut outcomes).await,
            }
        }
    }
    assert!(outcomes.batches > 300 && outcomes.batches_without_own_entry > 50, "{outcomes:?}");
    assert!(outcomes.gaps > 30, "{outcomes:?}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn on_redis() {
    assert_reads_agree_with_the_model(Flavour::System, 0).await;
}

#[tokio::test]
#[ignore = "needs Valkey"]
async fn on_valkey() {
    assert_reads_agree_with_the_model(Flavour::Valkey, HISTORIES).await;
}
