//! Stores in temporary directories, short words for requests, and parts played by processes of their own.

use leasehold_core::{Acquire, AcquireRequest, Fence, StoreError, StoreErrorKind};
use leasehold_sqlite::{Config, MAX_PATIENCE, SqliteStore};
use leasehold_testkit::steps;
pub(crate) use leasehold_testkit::{
    conformance::{lease, replica, won},
    steps::{PATIENCE, eventually, release, renew, until},
};
use std::{
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};
use tempfile::TempDir;
#[cfg(unix)]
use {
    leasehold_testkit::process::{Process, Signal},
    std::os::unix::process::CommandExt,
};

/// This ttl is so long that nothing expires in a test by accident.
pub(crate) const LONG: Duration = Duration::from_secs(3600);

/// A directory of its own, and the path of a store in it.
pub(crate) fn home() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("leases.db");
    (dir, path)
}

/// Settings with which a request outlasts the lock of a process that has stalled.
pub(crate) fn config(path: &Path) -> Config {
    Config::new(path).with_busy_timeout(MAX_PATIENCE).unwrap()
}

pub(crate) async fn open(path: &Path) -> SqliteStore {
    SqliteStore::with(&config(path)).await.unwrap()
}

/// A new store in a directory of its own.
pub(crate) async fn fresh() -> (TempDir, PathBuf, SqliteStore) {
    let (dir, path) = home();
    let store = open(&path).await;
    (dir, path, store)
}

/// A store that looks for changes this often, if no event tells it of them.
pub(crate) async fn polling(path: &Path, every: Duration) -> SqliteStore {
    SqliteStore::with(&config(path).with_safety_poll(every).unwrap()).await.unwrap()
}

/// A connection that knows nothing of leases, as an operator's shell has.
pub(crate) fn raw(path: &Path) -> rusqlite::Connection {
    let conn = rusqlite::Connection::open(path).unwrap();
    conn.busy_timeout(PATIENCE).unwrap();
    conn
}

pub(crate) fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

pub(crate) fn request(name: &str, by: &str) -> AcquireRequest {
    AcquireRequest { ttl: LONG, ..steps::request(name, by) }
}

/// A floor that no clock reaches, so that the tokens above it are counted.
pub(crate) const AHEAD: u64 = 5_000_000_000_000;

pub(crate) fn counted_request(name: &str, by: &str) -> AcquireRequest {
    AcquireRequest { floor: Fence::new(AHEAD).ok(), ..request(name, by) }
}

pub(crate) fn with_session(name: &str, by: &str) -> AcquireRequest {
    AcquireRequest { crash_witness: true, ..counted_request(name, by) }
}

#[track_caller]
pub(crate) fn refused(answer: Acquire) -> StoreError {
    match answer {
        Acquire::Refused(error) => error,
        other => panic!("it was to be refused: {other:?}"),
    }
}

/// The key and the problem of damage.
#[track_caller]
pub(crate) fn corrupt(error: &StoreError) -> (String, String) {
    match error.kind() {
        StoreErrorKind::Corrupt { key, problem } => (key.to_string(), problem.to_string()),
        other => panic!("it was to be called corrupt: {other:?}"),
    }
}

/// A part played in a process of its own. It ends with the test.
#[cfg(unix)]
pub(crate) struct Part(Process);

#[cfg(unix)]
impl Part {
    pub(crate) fn start(role: &str, path: &Path, words: &str) -> Self {
        Self::of(Command::new(std::env::current_exe().unwrap()), role, path, words)
    }

    /// A part that keeps the file locked until it ends.
    pub(crate) async fn locking(path: &Path) -> Self {
        let mut part = Self::start("lock", path, "");
        assert_eq!(part.says().await, "locked");
        part
    }

    /// A part in a mount namespace of its own, where `dir` is a small empty disk in memory.
    pub(crate) fn start_on_small_disk(role: &str, dir: &Path, kib: u32, words: &str) -> Self {
        leasehold_testkit::needs::namespaces(&["--mount"]);
        let mut command = Command::new("unshare");
        command.arg("--mount");
        if !rustix::process::geteuid().is_root() {
            command.args(["--user", "--map-root-user"]);
        }
        let script = format!("mount -t tmpfs -o size={kib}k none \"$0\" && exec \"$@\"");
        command.args(["sh", "-c", &script]).arg(dir).arg(std::env::current_exe().unwrap());
        Self::of(command, role, &dir.join("leases.db"), words)
    }

    /// `command` starts this test binary, and lacks only its arguments.
    pub(crate) fn of(mut command: Command, role: &str, path: &Path, words: &str) -> Self {
        let test = Process::role(crate::parts::ROLE);
        command.args(test.get_args()).envs(test.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command
            .env("LEASEHOLD_PART", role)
            .env("LEASEHOLD_PART_FILE", path)
            .env("LEASEHOLD_PART_WORDS", words);
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Self(Process::spawn_as_given(&mut command).unwrap())
    }

    /// The next thing the part says.
    pub(crate) async fn says(&mut self) -> String {
        self.0.line("@", PATIENCE).await.trim_start_matches('@').to_owned()
    }

    /// Sends SIGKILL to the part, and not to its children.
    pub(crate) fn kill(&mut self) {
        self.0.signal(Signal::KILL);
    }

    /// Tells the part to end, and waits until it has.
    pub(crate) async fn end(mut self) {
        self.0.close_input();
        assert!(self.0.exit(PATIENCE).await.success(), "{}", self.0.report());
    }

    /// Waits until a killed part is gone, its locks included.
    pub(crate) async fn end_killed(&mut self) {
        assert!(!self.0.exit(PATIENCE).await.success(), "it was to be killed: {}", self.0.report());
    }
}
