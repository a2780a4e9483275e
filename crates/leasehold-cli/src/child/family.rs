//! The *family* of a command: the command and all its descendants, except those that have left its session.
//!
//! Most of them are in the command's [`Group`], which one system call signals or finds empty. The others are
//! *strays*: GNU `timeout`, a shell with job control and many supervisors make new groups. Strays are searched
//! for among the processes of the session. A process belongs to the family if any of these holds:
//!
//! * The command has a session of its own. That is exact and cheap, and so is used for shards, the jobs of a
//!   crontab and health checks. Other commands stay in our session, for the terminal and for job control.
//! * It is in the group, or has the command's [`Mark`].
//! * Its parent belongs to the family, or did so at the previous search or just before a KILL. This covers most
//!   processes that have lost the mark, because `sudo` has reset both their limits and their environment.
//!
//! A command may run this program again. That one marks its own commands and passes signals on to them, so
//! they get only KILL from here. Its guard is waited for and never killed, because once the inner program is
//! dead, only that guard knows the inner family.
//!
//! Without `/proc`, as on macOS, the family is only the group.

use super::{
    group::Group,
    mark::Mark,
    processes::{self, Process, STOPPED, UNINTERRUPTIBLE_SLEEP},
};
use leasehold_core::internal::sync::lock;
use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process},
};
use std::{
    collections::HashSet,
    fmt, io,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

/// The program name of a guard process.
pub(super) const GUARD_NAME: &str = "leasehold-guard";

/// All that is needed to find a family, also from another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FamilyId {
    /// The command, which leads the group.
    pub(super) leader: Pid,
    session: i32,
    mark: Mark,
}

impl FamilyId {
    /// Describes a command that this process has started, or is about to become. Safe to call between fork
    /// and exec.
    pub(super) fn new(leader: Pid, has_own_session: bool, mark: Mark) -> Self {
        let session =
            if has_own_session { leader.as_raw_pid() } else { processes::session_of(None).unwrap_or(0) };
        Self { leader, session, mark }
    }

    /// Parses what `Display` writes.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let [leader, session, mark] = Vec::from_iter(text.split(' '))[..] else { return None };
        // Group 1 would mean all processes; see kill(2).
        let leader = Pid::from_raw(leader.parse().ok().filter(|leader| *leader > 1)?)?;
        Some(Self { leader, session: session.parse().ok()?, mark: Mark::parse(mark)? })
    }
}

impl fmt::Display for FamilyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.leader.as_raw_pid(), self.session, self.mark)
    }
}

/// The processes of a command. The methods that signal or inspect its members search `/proc`, and so block.
#[derive(Debug)]
pub(super) struct Family {
    id: FamilyId,
    group: Group,
    /// The ids and start times of the members that the previous search has found.
    known: Mutex<HashSet<(Pid, u64)>>,
    /// The descendants that the command had when its group was killed, until the next search.
    orphans: Mutex<HashSet<Pid>>,
    was_seen_gone: AtomicBool,
}

impl Family {
    pub(super) fn new(id: FamilyId) -> Self {
        Self {
            id,
            group: Group::new(id.leader),
            known: Mutex::default(),
            orphans: Mutex::default(),
            was_seen_gone: false.into(),
        }
    }

    pub(super) const fn id(&self) -> FamilyId {
        self.id
    }

    pub(super) const fn group(&self) -> &Group {
        &self.group
    }

    /// Returns whether an earlier search has found that no member is alive.
    pub(super) fn was_seen_gone(&self) -> bool {
        self.was_seen_gone.load(Ordering::Relaxed)
    }

    /// Returns the members that were zombies when the family was seen gone, once.
    pub(super) fn take_zombies(&self) -> Vec<Pid> {
        if !self.was_seen_gone() {
            return Vec::new();
        }
        lock(&self.known).drain().map(|(pid, _)| pid).collect()
    }

    /// Returns whether no member is alive. Zombies do no work, and their parents may never reap them.
    pub(super) fn is_gone(&self) -> bool {
        self.search().is_ok() && self.was_seen_gone()
    }

    /// Returns whether a member may be alive that is not about to end by itself.
    pub(super) fn has_leftovers(&self) -> bool {
        let is_ending = |member: &Process| {
            // The arguments of a process disappear as soon as it begins to exit.
            let arguments = processes::read_file(member.pid, "cmdline").unwrap_or_default();
            arguments.is_empty() || is_guard(&arguments)
        };
        !self.search().is_ok_and(|members| members.iter().all(is_ending))
    }

    /// Sends `signal` to the family, and CONT so that a stopped member can handle it.
    pub(super) fn ask_to_end(&self, signal: Signal) {
        // The search comes first, while the parents of unmarked members still live.
        let members = self.search().unwrap_or_default();
        self.group.signal(signal);
        self.group.signal(Signal::CONT);
        for member in members {
            if member.mark.is_none_or(|mark| mark == self.id.mark) {
                self.signal_stray(member.pid, signal);
            }
        }
    }

    /// Sends KILL to the group, without waiting for a search.
    ///
    /// A stray without a mark can be found only through its parent, which this may kill. So the command's
    /// descendants are noted first.
    pub(super) fn kill_group(&self) {
        // The id of a group that is gone may belong to another process.
        if self.id.session != self.id.leader.as_raw_pid() && !self.group.is_gone() {
            lock(&self.orphans).extend(processes::descendants(self.id.leader));
        }
        self.group.signal(Signal::KILL);
    }

    /// Sends KILL to the family. One call may not be enough, because a member may fork in the meantime.
    pub(super) fn kill(&self) {
        // The group comes first, because a search can take long on a crowded host.
        self.kill_group();
        for member in self.search().unwrap_or_default() {
            self.signal_stray(member.pid, Signal::KILL);
        }
    }

    /// Returns whether the command seems to wait for a child that was stopped between vfork and exec: it is
    /// in uninterruptible sleep, and another member of its group is stopped.
    pub(super) fn waits_in_vfork(&self) -> bool {
        let members = self.search().unwrap_or_default();
        let leader = self.id.leader;
        members.iter().any(|member| member.pid == leader && member.state == UNINTERRUPTIBLE_SLEEP)
            && members.iter().any(|member| member.group == leader.as_raw_pid() && member.state == STOPPED)
    }

    /// Sends `signal` and CONT to a member that is outside of the group. A guard gets only CONT.
    fn signal_stray(&self, pid: Pid, signal: Signal) {
        // The member may have changed its group or its session since the search.
        if processes::group_of(pid) == Some(self.id.leader.as_raw_pid())
            || processes::session_of(Some(pid)) != Some(self.id.session)
        {
            return;
        }
        if !processes::read_file(pid, "cmdline").is_ok_and(|arguments| is_guard(&arguments))
            && kill_process(pid, signal) == Err(Errno::PERM)
        {
            self.group.warn_of_other_user(Errno::PERM);
        }
        kill_process(pid, Signal::CONT).ok();
    }

    /// Returns the members that are alive, and records if the family is gone.
    fn search(&self) -> io::Result<Vec<Process>> {
        if self.was_seen_gone() {
            return Ok(Vec::new());
        }
        // The group is checked first, so that a process that leaves it meanwhile is found as a stray.
        let is_group_gone = self.group.is_gone();
        let orphans = lock(&self.orphans).clone();
        let mut others = processes::in_session(self.id.session)?;
        // An id may soon belong to another process. `known` has the start times too.
        lock(&self.orphans).retain(|pid| !orphans.contains(pid));

        let leader = self.id.leader.as_raw_pid();
        let mut known = lock(&self.known);
        let is_member = |process: &mut Process| {
            self.id.session == leader
                || process.mark == Some(self.id.mark)
                || (process.group == leader && !is_group_gone)
                || orphans.contains(&process.pid)
                || known.contains(&(process.pid, process.started_at))
        };
        let mut generation: Vec<_> = others.extract_if(.., is_member).collect();
        let mut members = Vec::new();
        while !generation.is_empty() {
            let parents: HashSet<_> = generation.iter().map(|member| member.pid.as_raw_pid()).collect();
            members.append(&mut generation);
            generation.extend(others.extract_if(.., |process| parents.contains(&process.parent)));
        }
        *known = members.iter().map(|member| (member.pid, member.started_at)).collect();

        // A group that exists and is not listed may be alive, because `/proc` can be missing or restricted.
        let is_group_accounted_for = is_group_gone || members.iter().any(|member| member.group == leader);
        members.retain(Process::is_alive);
        if members.is_empty() && is_group_accounted_for {
            self.was_seen_gone.store(true, Ordering::Relaxed);
        }
        Ok(members)
    }
}

/// Returns whether the text of `/proc/PID/cmdline` is that of a guard.
fn is_guard(arguments: &str) -> bool {
    arguments.split('\0').next() == Some(GUARD_NAME)
}
