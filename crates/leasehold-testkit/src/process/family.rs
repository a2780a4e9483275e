//! Finds the descendants of a process in `/proc`. On other systems, only the process group is available.

use crate::steps::{PATIENCE, blocking_poll_within};
use rustix::process::Pid;
use std::{collections::HashMap, fs};

/// The fields of `/proc/ID/stat` that this module needs.
struct Stat {
    /// The one-letter state, as listed in proc(5).
    state: char,
    parent: i32,
}

/// Returns a process and its descendants. Parents come first, so that they can be stopped before they start
/// more children.
pub(super) fn process_tree(root: Pid) -> Vec<Pid> {
    let mut children: HashMap<i32, Vec<i32>> = HashMap::new();
    for id in ids_in("/proc") {
        if let Some(Stat { parent, .. }) = read_stat(id) {
            children.entry(parent).or_default().push(id);
        }
    }
    let mut tree = vec![root.as_raw_nonzero().get()];
    let mut next = 0;
    while let Some(member) = tree.get(next) {
        tree.extend(children.remove(member).unwrap_or_default());
        next += 1;
    }
    tree.into_iter().filter_map(Pid::from_raw).collect()
}

/// Waits until every thread of the process is stopped or gone, because a stop signal takes effect with a
/// delay.
pub(super) fn wait_until_stopped(pid: Pid) {
    let task_dir = format!("/proc/{pid}/task");
    blocking_poll_within(PATIENCE, || ids_in(&task_dir).all(is_stopped).then_some(()));
}

/// Returns whether a thread is stopped (`T`, `t`), dead (`Z`, `X`), gone, or in uninterruptible sleep (`D`).
///
/// `D` counts because such a thread runs none of its own code, and stops when it leaves the kernel. Waiting
/// for that could hang: a shell stays in `D` while its child is frozen between fork and exec.
fn is_stopped(thread_id: i32) -> bool {
    read_stat(thread_id).is_none_or(|stat| matches!(stat.state, 'T' | 't' | 'D' | 'Z' | 'X'))
}

/// Lists the process or thread ids in a directory of `/proc`. An unreadable directory counts as empty.
fn ids_in(dir: &str) -> impl Iterator<Item = i32> + use<> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Reads the status of a process or thread. Returns `None` if it is gone.
fn read_stat(id: i32) -> Option<Stat> {
    let line = fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
    // The line begins with `ID (NAME) STATE PARENT`. The name may contain parentheses, so split at the last.
    let (_, after_name) = line.rsplit_once(')')?;
    let mut fields = after_name.split_ascii_whitespace();
    let state = fields.next()?.chars().next()?;
    let parent = fields.next()?.parse().ok()?;
    Some(Stat { state, parent })
}
