//! Refuses a job if another crontab runs the same line, under the same name, with other variables.
//!
//! The two would be one schedule, so one of them would never run. The variables cannot be part of the name,
//! because a deploy that changes one would then run each slot under both names. So such a *rival* has to be told
//! from a deploy.
//!
//! Each line has a *roster*, a list in the store whose entries expire. A process keeps an entry there, with
//! short hashes of its host and file, and of the job with its variables. What it has had before stays for a day. A
//! job may start beside other variables if one of these holds:
//!
//! * One host has had both sets of variables in one file. So they are two versions of that file.
//! * Another process runs the same variables. So this is one more host of its crontab.
//! * Its revision is higher, which says that it is meant to replace the others.
//!
//! A process writes its entry before it reads the others, so of two that start together at least one is refused.

use super::{file::Job, problem::Problem};
use crate::verbs::scheduled::{CONCURRENT_REQUESTS, ask_patiently};
use futures_util::{StreamExt, stream};
use leasehold::{LeaseName, ReplicaId, StoreHandle};
use leasehold_core::{AttemptId, Candidacy, Verb};
use sha2::{Digest, Sha256};
use std::{collections::HashSet, fmt, os::unix::ffi::OsStrExt, path, time::Duration};
use tokio::{sync::watch, task::JoinHandle, time::timeout};

/// The pause after the entries could not be written.
const RETRY_PAUSE: Duration = Duration::from_secs(10);
/// How long a process that ends or is refused waits for the store to note that.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The most entries in one request.
const BATCH: usize = 100;

/// What a process does with a line. It is stored as the priority of its entry.
#[derive(Clone, Copy)]
enum Stage {
    Applying = 0,
    Running = 1,
    Left = 2,
}

impl Stage {
    const fn ttl(self) -> Duration {
        match self {
            Self::Applying => Duration::from_mins(1),
            Self::Running => Duration::from_hours(1),
            Self::Left => Duration::from_hours(24),
        }
    }

    const fn is_of(self, entry: &Candidacy) -> bool {
        entry.priority == self as i32
    }

    /// Returns `entry` at this stage, with its ttl.
    fn apply(self, entry: &Candidacy) -> (Candidacy, Duration) {
        (Candidacy { priority: self as i32, ..entry.clone() }, self.ttl())
    }
}

/// What an entry says of a job. It is stored in place of the entry's replica id.
struct Claim {
    /// The hash of the host's name and the file's path.
    source: u32,
    /// The hash of the command with all of its variables.
    command: u32,
    revision: u32,
}

impl Claim {
    fn of(job: &Job) -> Self {
        let host = rustix::system::uname();
        let file = path::absolute(&*job.file).unwrap_or_else(|_| (*job.file).into());
        Self {
            source: hash(&[host.nodename().to_bytes(), file.as_os_str().as_bytes()]) as u32,
            command: hash(&[job.spec().digest().as_bytes()]) as u32,
            revision: job.cron.when.revision,
        }
    }

    fn parse(entry: &Candidacy) -> Option<Self> {
        let mut numbers = entry.replica.as_str().split(' ').map(|word| word.parse().ok());
        Some(Self { source: numbers.next()??, command: numbers.next()??, revision: numbers.next()?? })
    }

    /// Returns whether the other entries of its roster keep this job from starting.
    fn has_rival(&self, others: &[Candidacy]) -> bool {
        let claims = |is_wanted: fn(&Candidacy) -> bool| -> Vec<Self> {
            others.iter().filter(|entry| is_wanted(entry)).filter_map(Self::parse).collect()
        };
        if claims(|entry| Stage::Running.is_of(entry)).iter().any(|other| other.command == self.command) {
            return false;
        }

        let admitted = claims(|entry| !Stage::Applying.is_of(entry));
        let has_had = |source: u32, command: u32| {
            admitted.iter().any(|claim| claim.source == source && claim.command == command)
        };
        let is_version_of_ours = |other: &Self| {
            other.source == self.source
                || other.command == self.command
                || has_had(self.source, other.command)
                || admitted
                    .iter()
                    .any(|claim| claim.command == self.command && has_had(claim.source, other.command))
        };
        let present = claims(|entry| !Stage::Left.is_of(entry));
        present.iter().any(|other| other.revision >= self.revision && !is_version_of_ours(other))
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.source, self.command, self.revision)
    }
}

fn hash(parts: &[&[u8]]) -> u64 {
    let digest = Sha256::digest(parts.join(&0_u8));
    digest.iter().take(8).fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
}

/// Returns the entry of the process `id` for a job, at its first stage.
fn entry_of(job: &Job, id: AttemptId) -> Candidacy {
    let line = hash(&[job.cron.holding.name.as_str().as_bytes(), job.default_name.as_bytes()]);
    Candidacy {
        name: LeaseName::new(format!("crontab~{line:016x}")).expect("it is a valid name"),
        replica: ReplicaId::new(Claim::of(job).to_string()).expect("it is a valid id"),
        id,
        priority: Stage::Applying as i32,
    }
}

/// Keeps this process on the rosters of the lines that it runs.
pub(super) struct Lines {
    store: StoreHandle,
    id: AttemptId,
    entries: watch::Sender<Vec<Candidacy>>,
    task: JoinHandle<()>,
}

impl Lines {
    pub(super) fn new(store: StoreHandle) -> Self {
        let (entries, entries_rx) = watch::channel(Vec::new());
        let task = tokio::spawn(publish(store.clone(), entries_rx));
        Self { store, id: AttemptId::random(), entries, task }
    }

    /// Returns what checks further jobs, beside those that run now.
    pub(super) fn applicant(&self) -> Applicant {
        let running = self.entries.borrow().iter().map(|entry| entry.name.clone()).collect();
        Applicant { store: self.store.clone(), id: self.id, running }
    }

    /// Says in the background that this process runs these jobs, and no others.
    pub(super) fn set<'a>(&self, jobs: impl Iterator<Item = &'a Job>) {
        self.entries.send_replace(jobs.map(|job| entry_of(job, self.id)).collect());
    }

    /// Says that this process runs no job any more. If that fails, its entries expire.
    pub(super) async fn leave(self) {
        self.entries.send_replace(Vec::new());
        drop(self.entries);
        let _ = timeout(LEAVE_TIMEOUT, self.task).await;
    }
}

/// Writes the entries whenever they change or need a refresh, until their sender is dropped.
async fn publish(store: StoreHandle, mut entries_rx: watch::Receiver<Vec<Candidacy>>) {
    let mut published: Vec<Candidacy> = Vec::new();
    loop {
        let running = entries_rx.borrow_and_update().clone();
        let claims: HashSet<_> = running.iter().map(|entry| (&entry.name, &entry.replica)).collect();
        let lines: HashSet<_> = running.iter().map(|entry| &entry.name).collect();
        let mut entries = Vec::new();
        for entry in published.iter().filter(|entry| !claims.contains(&(&entry.name, &entry.replica))) {
            // If only its variables have changed, the new entry has this id.
            let id = if lines.contains(&entry.name) { AttemptId::random() } else { entry.id };
            entries.push(Stage::Left.apply(&Candidacy { id, ..entry.clone() }));
        }
        entries.extend(running.iter().map(|entry| Stage::Running.apply(entry)));

        let mut result = Ok(());
        for batch in entries.chunks(BATCH) {
            result = store.ask(Verb::Announce, || store.shared().announce_all(batch)).await;
            if result.is_err() {
                break;
            }
        }
        let pause = match result {
            Ok(()) => {
                published = running;
                Stage::Running.ttl() / 3
            }
            Err(error) => {
                tracing::debug!(%error, "the lines of the crontab were not announced; retrying");
                RETRY_PAUSE
            }
        };
        if let Ok(Err(_)) = timeout(pause, entries_rx.changed()).await {
            return;
        }
    }
}

/// Asks whether this process may run further lines.
pub(super) struct Applicant {
    store: StoreHandle,
    id: AttemptId,
    /// The rosters of the lines that it runs already.
    running: HashSet<LeaseName>,
}

impl Applicant {
    /// Returns an error for each job that has a rival. Waits for a store that is down.
    pub(super) async fn find_rivals(&self, jobs: &[Job]) -> Vec<Problem> {
        let store = &self.store;
        let (jobs, entries): (Vec<_>, Vec<_>) = jobs
            .iter()
            .map(|job| (job, entry_of(job, self.id)))
            .filter(|(_, entry)| !self.running.contains(&entry.name))
            .unzip();
        for batch in entries.chunks(BATCH) {
            let batch: Vec<_> = batch.iter().map(|entry| Stage::Applying.apply(entry)).collect();
            ask_patiently(store, Verb::Announce, || store.shared().announce_all(&batch)).await;
        }

        let checks = stream::iter(jobs.into_iter().zip(&entries)).map(|(job, entry)| self.check(job, entry));
        let problems: Vec<_> =
            checks.buffered(CONCURRENT_REQUESTS).filter_map(std::future::ready).collect().await;
        if !problems.is_empty() {
            // Entries that stay would refuse others until they expire.
            let _ = timeout(LEAVE_TIMEOUT, store.shared().withdraw_all(&entries)).await;
        }
        problems
    }

    /// Returns whether this host is known to have run the job's line from the same file. Waits for a store that is
    /// down.
    pub(super) async fn has_run(&self, job: &Job) -> bool {
        let roster = entry_of(job, self.id).name;
        let read = || self.store.shared().candidates(&roster);
        let entries = ask_patiently(&self.store, Verb::Candidates, read).await.unwrap_or_default();
        let source = Claim::of(job).source;
        let admitted = entries.iter().filter(|entry| !Stage::Applying.is_of(entry));
        admitted.filter_map(Claim::parse).any(|claim| claim.source == source)
    }

    async fn check(&self, job: &Job, entry: &Candidacy) -> Option<Problem> {
        let read = || self.store.shared().candidates(&entry.name);
        let mut others = ask_patiently(&self.store, Verb::Candidates, read).await?;
        others.retain(|other| other.id != self.id);
        if !Claim::of(job).has_rival(&others) {
            return None;
        }
        let highest = others.iter().filter_map(Claim::parse).map(|other| other.revision).max().unwrap_or(0);
        Some(job.error(format_args!(
            "job {} already runs from another file or host, with other variables. To run both, add --prefix \
             NAME/ here, or name this job with `# leasehold: NAME`. To replace the other, write \
             `# leasehold: --defaults --revision {}` above the job, in place of any other revision. If this file \
             is outdated, update it",
            job.cron.holding.name,
            highest.saturating_add(1)
        )))
    }
}
