//! Lists the processes of a session from `/proc`. Everything here blocks, apart from [`descendants`].

use super::mark::Mark;
use leasehold_core::internal::sync::lock;
use nix::unistd;
use rustix::{io::Errno, process::Pid};
use std::{
    collections::{HashMap, HashSet},
    fs, io,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

// The process states in `/proc/PID/stat`; see proc(5).
pub(super) const UNINTERRUPTIBLE_SLEEP: char = 'D';
pub(super) const STOPPED: char = 'T';
const ZOMBIE: char = 'Z';
const DEAD: char = 'X';

/// How often a listing is made at most. On a busy host, some process ends during each pass.
const MAX_PASSES: usize = 3;

/// [`descendants`] ends after this many, because a KILL waits for it.
const MAX_DESCENDANTS: usize = 256;

/// What `/proc` has shown about a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Process {
    pub(super) pid: Pid,
    pub(super) state: char,
    pub(super) parent: i32,
    pub(super) group: i32,
    threads: u32,
    /// In clock ticks since the boot. It tells apart two processes that have had the same id.
    pub(super) started_at: u64,
    pub(super) mark: Option<Mark>,
}

impl Process {
    /// Returns whether the process can still do anything. One whose first thread has ended is shown as a
    /// zombie while its other threads run.
    pub(super) const fn is_alive(&self) -> bool {
        !matches!(self.state, ZOMBIE | DEAD) || self.threads > 1
    }

    fn read(pid: Pid) -> io::Result<Self> {
        let mut process = Self::parse(pid, &read_file(pid, "stat")?).ok_or(io::ErrorKind::InvalidData)?;
        let read_if_allowed = |name| match read_file(pid, name) {
            Err(error) if !is_shortage(&error) => Ok(String::new()),
            result => result,
        };
        process.mark = Mark::in_limits(&read_if_allowed("limits")?);
        if process.mark.is_none() {
            process.mark = Mark::in_environment(&read_if_allowed("environ")?);
        }
        Ok(process)
    }

    /// Parses `/proc/PID/stat`: `pid (name) state parent group …`. The name may contain spaces and
    /// parentheses.
    fn parse(pid: Pid, stat: &str) -> Option<Self> {
        let fields: Vec<_> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
        Some(Self {
            pid,
            state: fields.first()?.chars().next()?,
            parent: fields.get(1)?.parse().ok()?,
            group: fields.get(2)?.parse().ok()?,
            threads: fields.get(17)?.parse().ok()?,
            started_at: fields.get(19)?.parse().ok()?,
            mark: None,
        })
    }
}

/// Reads a file in the folder of a process. Names and arguments need not be UTF-8.
pub(super) fn read_file(pid: Pid, name: &str) -> io::Result<String> {
    let bytes = fs::read(format!("/proc/{}/{name}", pid.as_raw_pid()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Returns the session of a process, or of this one. A session outside of our PID namespace is 0.
pub(super) fn session_of(pid: Option<Pid>) -> Option<i32> {
    let pid = pid.map(|pid| unistd::Pid::from_raw(pid.as_raw_pid()));
    unistd::getsid(pid).ok().map(unistd::Pid::as_raw)
}

/// Returns the group of a process. A group outside of our PID namespace is 0.
pub(super) fn group_of(pid: Pid) -> Option<i32> {
    unistd::getpgid(Some(unistd::Pid::from_raw(pid.as_raw_pid()))).ok().map(unistd::Pid::as_raw)
}

/// Returns the nearest descendants of a process. The files that this reads wait for no lock of that process. A kernel
/// without `CONFIG_PROC_CHILDREN` shows none.
pub(super) fn descendants(ancestor: Pid) -> Vec<Pid> {
    let mut found = vec![ancestor];
    let mut next = 0;
    while let Some(parent) = found.get(next)
        && found.len() <= MAX_DESCENDANTS
    {
        next += 1;
        let threads =
            fs::read_dir(format!("/proc/{}/task", parent.as_raw_pid())).into_iter().flatten().flatten();
        for thread in threads.take(MAX_DESCENDANTS) {
            let children = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            found
                .extend(children.split_ascii_whitespace().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)));
        }
    }
    found.split_off(1)
}

/// Returns the processes of a session. The list is empty without a `/proc` of our PID namespace.
///
/// A process that ends between the listing and its reading may have left a child that is not listed, so the
/// listing is then repeated.
///
/// # Errors
/// If descriptors or memory are short, so that the list would be incomplete.
pub(super) fn in_session(session: i32) -> io::Result<Vec<Process>> {
    let mut processes = Vec::new();
    let mut seen = HashSet::new();
    for _ in 0..MAX_PASSES {
        let mut has_any_ended = false;
        for &pid in shared_sessions()?.get(&session).into_iter().flatten() {
            if !seen.insert(pid) {
                continue;
            }
            match Process::read(pid) {
                Ok(process) => {
                    has_any_ended |= !process.is_alive();
                    processes.push(process);
                }
                Err(error) if is_shortage(&error) => return Err(error),
                Err(_) => has_any_ended = true,
            }
        }
        if !has_any_ended {
            break;
        }
    }
    Ok(processes)
}

/// The processes of each session.
type Sessions = HashMap<i32, Vec<Pid>>;

/// Returns a listing that began after this call. Threads that ask at the same time share one, or ending a
/// thousand shards would list each process a thousand times.
fn shared_sessions() -> io::Result<Arc<Sessions>> {
    struct Listing {
        number: u64,
        sessions: Arc<Sessions>,
    }
    static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);
    static LATEST: Mutex<Option<Listing>> = Mutex::new(None);

    let first_usable = NEXT_NUMBER.load(Ordering::SeqCst);
    let mut latest = lock(&LATEST);
    if let Some(latest) = &*latest
        && latest.number >= first_usable
    {
        return Ok(latest.sessions.clone());
    }
    let number = NEXT_NUMBER.fetch_add(1, Ordering::SeqCst);
    let sessions = Arc::new(list_sessions()?);
    *latest = Some(Listing { number, sessions: sessions.clone() });
    Ok(sessions)
}

/// Lists the sessions, and repeats that for the same reason as [`in_session`].
fn list_sessions() -> io::Result<Sessions> {
    let mut sessions = Sessions::new();
    for _ in 0..MAX_PASSES {
        sessions.clear();
        let mut has_any_ended = false;
        for pid in list()? {
            match session_of(Some(pid)) {
                Some(session) => sessions.entry(session).or_default().push(pid),
                None => has_any_ended = true,
            }
        }
        if !has_any_ended {
            break;
        }
    }
    Ok(sessions)
}

/// Returns the ids of all processes.
fn list() -> io::Result<Vec<Pid>> {
    let parse = |name: &std::ffi::OsStr| Pid::from_raw(name.to_str()?.parse().ok()?);
    // In the `/proc` of another PID namespace, the same ids belong to other processes.
    let own_pid = fs::read_link("/proc/self").ok().and_then(|link| parse(link.as_os_str()));
    if own_pid != Some(rustix::process::getpid()) {
        return Ok(Vec::new());
    }
    match fs::read_dir("/proc") {
        Ok(entries) => Ok(entries.flatten().filter_map(|entry| parse(&entry.file_name())).collect()),
        Err(error) if is_shortage(&error) => Err(error),
        Err(_) => Ok(Vec::new()),
    }
}

fn is_shortage(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_stat_with_parentheses_in_process_name() {
        let pid = Pid::from_raw(7).unwrap();
        let parse = |threads| {
            Process::parse(
                pid,
                &format!("7 (a) S 1 (b) c) Z 1 42 43 0 -1 4 0 0 0 0 0 0 0 0 20 0 {threads} 0 99 0"),
            )
        };
        let zombie =
            Process { pid, state: 'Z', parent: 1, group: 42, threads: 1, started_at: 99, mark: None };
        assert_eq!(parse(1), Some(zombie));
        assert!(!zombie.is_alive() && parse(2).unwrap().is_alive());
        assert_eq!(Process::parse(pid, ""), None);
    }
}
