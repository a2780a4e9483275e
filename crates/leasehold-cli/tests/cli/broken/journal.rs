//! What a case has observed: confirmed records, terms, and the log.

use super::case::Case;
use leasehold::Fence;
use leasehold_testkit::steps::PATIENCE;
use std::{
    collections::BTreeSet,
    io,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tracing::subscriber::DefaultGuard;

/// Longer than that of `steps`, because a hundred cases poll at once.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A record whose commit was confirmed.
#[derive(Clone)]
pub struct Record {
    pub lane: u32,
    /// Counts from 1 in each lane.
    pub number: i64,
    pub replica: String,
    pub slot: Option<String>,
    at: Instant,
}

/// The lane and the token of each of some terms.
pub type Tokens = BTreeSet<(usize, Fence)>;

#[derive(Clone)]
pub struct Journal {
    case: Case,
    entries: Arc<Mutex<Entries>>,
}

#[derive(Default)]
struct Entries {
    records: Vec<Record>,
    tokens: Tokens,
    log: Vec<String>,
}

/// Collects the log of this thread, and prints it if the case fails.
pub struct LogGuard {
    journal: Journal,
    _subscriber: DefaultGuard,
}

impl Journal {
    pub fn new(case: Case) -> Self {
        Self { case, entries: Arc::default() }
    }

    pub fn capture_log(&self) -> LogGuard {
        let journal = self.clone();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || journal.clone());
        LogGuard { journal: self.clone(), _subscriber: tracing::subscriber::set_default(subscriber.finish()) }
    }

    pub fn log(&self, line: String) {
        self.entries.lock().unwrap().log.push(line);
    }

    pub fn on_record(&self, replica: &str, lane: u32, number: i64, slot: Option<String>) {
        let record = Record { lane, number, replica: replica.to_owned(), slot, at: Instant::now() };
        self.entries.lock().unwrap().records.push(record);
    }

    pub fn on_term(&self, lane: usize, token: Fence) {
        self.entries.lock().unwrap().tokens.insert((lane, token));
    }

    pub fn records(&self) -> Vec<Record> {
        self.entries.lock().unwrap().records.clone()
    }

    /// Counts the terms that have followed `earlier`.
    pub fn new_terms(&self, earlier: &Tokens) -> usize {
        let follows = |new: &&(usize, Fence)| earlier.iter().any(|old| old.0 == new.0 && old.1 < new.1);
        self.entries.lock().unwrap().tokens.iter().filter(follows).count()
    }

    pub fn has_warning(&self, texts: &[&str]) -> bool {
        let entries = self.entries.lock().unwrap();
        let warnings = entries.log.iter().filter(|line| line.contains("WARN") || line.contains("ERROR"));
        warnings.map(|line| line.to_lowercase()).any(|line| texts.iter().any(|text| line.contains(text)))
    }

    pub async fn until(&self, what: &str, holds: impl Fn() -> bool) {
        let deadline = Instant::now() + PATIENCE;
        while !holds() {
            assert!(Instant::now() < deadline, "never: {what}");
            sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn until_cause_is_named(&self) {
        self.until("a warning names the cause", || self.has_warning(self.case.causes())).await;
    }

    pub async fn until_all_lanes_work_at(&self, replica: &str) {
        self.until_each_lane_has(1, Instant::now(), |record| record.replica == replica).await;
    }

    pub async fn until_each_lane_has(&self, count: usize, since: Instant, fits: impl Fn(&Record) -> bool) {
        let has_enough = |lane| {
            let records = &self.entries.lock().unwrap().records;
            let recent = records.iter().filter(|record| record.lane == lane && record.at >= since);
            recent.filter(|record| fits(record)).count() >= count
        };
        let what = format!("each lane has {count} further records");
        self.until(&what, || (0..self.case.work.lanes()).all(has_enough)).await;
    }

    /// Returns the longest time without a record in one lane. That includes the pause between two records.
    pub fn longest_standstill(&self, since: Instant) -> Duration {
        self.gaps(since).into_iter().flatten().max().unwrap()
    }

    /// Returns how long it took until each lane had a record.
    pub fn time_to_resume(&self, since: Instant) -> Duration {
        self.gaps(since).iter().map(|gaps| gaps[0]).max().unwrap()
    }

    /// Returns the waits for each record of each lane.
    fn gaps(&self, since: Instant) -> Vec<Vec<Duration>> {
        let records = self.records();
        let gaps_of = |lane| {
            let mut previous = since;
            let recent = records.iter().filter(|record| record.lane == lane && record.at >= since);
            recent.map(|record| record.at - std::mem::replace(&mut previous, record.at)).collect()
        };
        (0..self.case.work.lanes()).map(gaps_of).collect()
    }
}

impl io::Write for Journal {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.log(String::from_utf8_lossy(line).trim_end().to_owned());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for LogGuard {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(entries) = self.journal.entries.lock()
        {
            eprintln!("the log of {}:\n{}", self.journal.case, entries.log.join("\n"));
        }
    }
}
