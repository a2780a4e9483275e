//! The subcommands, which this crate calls *verbs*, and their arguments.
//!
//! The doc comments of the variants and arguments are the text of `--help`. There, a *term* is the time for
//! which one replica holds a lease, a *note* is what one term leaves for the next, and a *slot* is one time
//! at which a schedule is due.
//!
//! Several subcommands share these groups of options:
//!
//! * [`Holding`]: the lease's name, ttl, grace period and health check.
//! * [`Waiting`]: how long to wait for the lease.
//! * [`Losing`]: the exit status if the lease is lost.
//! * [`Promised`]: a job's execution guarantee, retries and timeout.

use super::{
    Crontab, Database, Draining, Entity, Feed, Holding, Losing, Output, Promised, Schedule, Sharding,
    Sharing, Ui, Waiting, When, duration,
};
use crate::exit;
use clap::{Args, Subcommand};
use leasehold::{LeaseName, ReplicaId, schedule};
use leasehold_core::{ResourceName, internal::name::masked};
use std::{convert::Infallible, ffi::OsString, time::Duration};

/// The commands of the program.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Run a command while holding the lease, and exit with its status.
    ///
    /// The command runs in its own process group, with the standard streams and the terminal of leasehold. INT and TERM go
    /// to the command and all that it has started, and other signals to its group. When the command exits, the processes
    /// that it has left get TERM and, after the grace, KILL. The lease is released only after all of them have ended. If
    /// renewals fail, they get TERM early enough to use the grace, and KILL before another replica can get the lease. If
    /// leasehold is killed, they are killed too.
    ///
    /// leasehold cannot end processes outside of the command's session: a daemon, `setsid`, `docker run -d`, `systemctl
    /// start`. They keep running without the lease, so run them in the foreground.
    ///
    /// Processes in other groups, as under `timeout`, are recognised by a number in LEASEHOLD_MARK and in their soft limit
    /// of file locks (`ulimit -x`), which Linux does not enforce. One that has lost both, as under `sudo`, is found only
    /// while its parent lives. Outside of Linux, only the command's own group is ended.
    ///
    /// If a leasehold within the command asks for a lease, or a lock of `fence check`, that a command above
    /// it holds, it exits with 75 and does not wait for itself. Otherwise it replaces the variables below for
    /// its own command.
    ///
    /// The files for notes, which pass state to the next holder, are in a directory in TMPDIR. It is locked
    /// against clean-up jobs, and is removed afterwards, even if leasehold is killed.
    ///
    /// `run` and `slot` print the dangers that `doctor` would report, but not its other findings.
    #[command(after_help = exit::RUN_HELP)]
    #[command(after_long_help = format!("{ENV_HELP}\n{RUN_ENV_HELP}\n\n{}", exit::RUN_HELP))]
    Run(Run),
    /// Run a command whenever this replica is the leader, until a signal ends it.
    ///
    /// TERM and INT end the command (TERM, the grace, KILL; a second INT is KILL), release the lease and exit with 0. With
    /// `--drain`, the command may take longer. Other signals go to the command's process group. When the command exits,
    /// leasehold releases the lease and competes for it again, after a pause that grows if this happens often. leasehold
    /// cannot end processes that leave the session (a daemon, `docker run -d`).
    ///
    /// A replica that is waiting for the lease ignores HUP.
    #[command(after_help = exit::ELECT_HELP, after_long_help = long_help(exit::ELECT_HELP))]
    Elect(Elect),
    /// Run a command on a schedule, on one of several hosts each time, until a signal ends it.
    ///
    /// This replaces a line in the crontab of one host. Keep it running on all hosts:
    /// `leasehold cron backup --schedule '0 2 * * *' --tz Europe/Berlin -- backup.sh`. One of them runs each slot. TERM and
    /// INT end a running command (TERM, the grace, KILL), and another host runs its slot unless it exits with 0; with
    /// `--drain` they let it finish. Other signals go to the command. Processes that it leaves in the background are ended.
    ///
    /// A slot is one time at which the command is due.
    #[command(after_help = exit::CRON_HELP, after_long_help = long_help_for_slots(exit::CRON_HELP))]
    Cron(Box<Cron>),
    /// Run all jobs of a crontab, each on one of several hosts each time, until a signal ends it.
    ///
    /// Keep it running on all hosts, with the same file. A comment such as `# leasehold: backup --missed catch-up` names the
    /// job below it, and gives it options of `cron`. HUP or USR2 reads the files again. If anything in them is refused,
    /// nothing changes, and the metric `leasehold_crontab_reload_failed` and `/healthz` say so.
    ///
    /// A reload is refused if a line is bad, or if the store does not support an option. A crontab that came
    /// through a pipe cannot be reloaded. A reload retires the schedule of a line that is gone, so that the
    /// runs in between are not made up for if the line comes back. If the line was removed without a reload,
    /// its latest missed run starts as soon as it is back. A comment `# leasehold: …` above a job that is
    /// commented out is ignored.
    ///
    /// Jobs that are due together start one after another, so that leases are still renewed in time. A start
    /// that hangs delays the next by one second. leasehold raises its own limit of file descriptors to the
    /// hard limit, and jobs keep the original limit.
    ///
    /// When leasehold stops a job such as `a; b`, only the running command gets TERM. If `a` then exits with
    /// 0, `b` still starts, and has the rest of the grace. If `a` fails, the run stays due.
    #[command(after_help = exit::DEFAULT_HELP)]
    #[command(after_long_help = long_help_for_crontab())]
    Crontab(Crontab),
    /// List schedules, show the next slots or the history of one, run it by hand, or remove it.
    #[command(subcommand)]
    Schedule(Schedule),
    /// Run a command for one slot, unless another host has run it: for jobs that each host's own cron or timer starts.
    ///
    /// One of the hosts runs the command. The others wait until it has ended, because they may have to repeat it (not with
    /// at-most-once), and exit with 0.
    #[command(after_help = exit::SLOT_HELP, after_long_help = long_help_for_slots(exit::SLOT_HELP))]
    Slot(Slot),
    /// Pause a schedule on all hosts. A running command continues.
    #[command(after_help = exit::CHANGE_HELP)]
    Pause(Pause),
    /// Resume a paused schedule from the next slot on, or shards that are paused after crashes.
    #[command(after_help = exit::CHANGE_HELP)]
    Resume(Resume),
    /// Show leases with their holders, groups of shards, semaphores, schedules, and feeds.
    ///
    /// FENCE is the fencing token. BEFORE says how the previous term ended, and gives its token: released,
    /// handed-off, expired, crashed or forced, or none if the store knows of no earlier term. After `failed`, it
    /// has the replica of the last failure, and for a vacant lease when that term began, as far as its token tells.
    ///
    /// A lease that readers hold has the state `shared`, and lists their replicas, with "and more" if not all
    /// are recorded. A reader that has crashed stays in the list until the term ends. One that has not
    /// written within its ttl is marked `(overdue)`. That is only a guess, because clocks differ, and a
    /// renewal beside busy readers need not write. A waiting reader is marked `(shared)`. With --json, the
    /// `state` is `held`, the `replica` is `(shared)`, and `shared` has the recorded readers as `seats`, with
    /// `more` and perhaps `overdue`. A waiting reader has `"shared":true`.
    ///
    /// `status GROUP/shard/7` shows one shard. A partition counts as vacant only if its last term failed or
    /// was lost, because the store does not know the set of partitions. If a member balances by load, the
    /// column LOAD has each member's load, and a shard's load is in brackets behind it. Lines below the table
    /// name the members that lack --balance-by-load, the replicas that have lost the vacant shards, and the shards
    /// that are paused after crashes. A new replica of a service that no other has reached yet is `joining`.
    ///
    /// With --json, a group is one object with `group`, `count`, `vacant` and `replicas`, each of which has
    /// `replica`, `state`, `weight` and `shards`. Without a name, each shard also has its own line as a
    /// lease. Where they apply, a member has `load` or `"balance_by_load":false`, `loads` has the load of
    /// each shard, `paused` lists `shard`, `crashes` and the pause's whole length `pause_ms`, and `abandoned`
    /// lists `replica`, `fate` and its vacant `shards`.
    ///
    /// A large store is printed in pages of about 1,000 names. After the first page, a column may widen, and
    /// the order is not strictly by name. If a page cannot be read, the status is 69. With a name, the whole
    /// store is listed only for a group of partitions, or one with shards that were never led.
    ///
    /// Consumers and relays are read from --database, or else from the store, and shown as in `feed list`, with up to
    /// three stalls and parked keys each. A name selects those that have it, or whose topic's group has it. With --json,
    /// they are shown only without a name. If they cannot be read, a remark says so, and the status is still 0.
    #[command(after_help = exit::DEFAULT_HELP)]
    Status(Status),
    /// Print one line for each event, including vacancies, until interrupted.
    #[command(after_help = exit::DEFAULT_HELP)]
    Watch(List),
    /// Serve a read-only console for a browser on this host, until interrupted.
    ///
    /// It shows the leases, groups and schedules of the store, and the entities and feeds of the database. Either may be left out. It
    /// changes and creates nothing: for a repair, it shows the command to copy. Without a database, it looks for feeds in the store.
    ///
    /// It prints its URL on standard output. That URL has a key, which is new at each start, and a request without the key
    /// is refused. Through a port forward, change only the port.
    ///
    /// Long lists are cut, and keep what needs attention first. A page shows up to 200 leases, 200 schedules,
    /// 50 kinds, 100 keys, 50 turns of a history, 200 rows of shards, and 20 each of causes, stuck keys, dead
    /// letters, messages, tasks and timers. Causes are counted from 10,000 rows of each sort of work. A state
    /// is cut at 32 KiB, and a message or an error at 1,000 bytes. The overview draws up to 12 groups as
    /// grids, and no further one after 4,096 shards. It stops reading after a few thousand leases. While it
    /// is open, a larger store is searched in the background for groups, and for up to 10,000 each of failing,
    /// abandoned and held leases. The pause between two searches is ten times as long as a search, and at least 5 s.
    ///
    /// Of feeds, a page shows up to 200 consumers or partitions, and 20 each of stalls, parked keys and skips.
    ///
    /// A shared lease lists the replicas that have joined its term, even if they have died since. A replica
    /// that has crashed stays in the legend of a grid until its membership expires. A grid has no outlines on
    /// a store that cannot tell since when a lease is held, such as etcd. A command to copy includes the URL
    /// only for a SQLite file.
    ///
    /// Updates wait while the tab is hidden, while text is selected, and after you press Pause. If the store
    /// or the database fails, or does not respond within --timeout, its parts of the page say "Unavailable",
    /// and the HTTP status is 503. A missing SQLite file counts as such a failure. One request to them may
    /// take at most 60 s, or the URL's response_timeout. If the console itself does not respond, the page
    /// turns grey.
    ///
    /// The header Host must be localhost or a loopback address, so that another web site cannot read the
    /// console through your browser. A standby server of PostgreSQL is refused, because it may be behind, and
    /// would show a holder that uses --crash-witness as crashed.
    #[command(after_help = super::ui::EXIT_STATUS_HELP)]
    Ui(Ui),
    /// Ask the leader to hand over to another replica, and print each step.
    ///
    /// For leases of `elect`, and of services that use the library. The leader chooses a candidate, which gets ready. Then
    /// the leader's command is asked to end (TERM). When it has ended, the candidate gets the lease, with the note that the
    /// command left. To end a term by force, use `release`.
    ///
    /// A lease that readers share cannot be handed over, and gives the status 78. Stop the readers instead.
    ///
    /// Without --within, this command waits 75 times as long as a request to the store takes, and at least 30
    /// s. It prints only the steps that arrive in that time. After the status 69, `may_have_happened` in the
    /// output of --json says whether the request may still have arrived.
    #[command(after_help = exit::HANDOFF_HELP)]
    Handoff(Handoff),
    /// Take a lease from its holder by force. The next holder is told about it.
    ///
    /// If readers share the lease, all of them lose it, and each notices at its next renewal. The name of a group of
    /// shards, or of a semaphore that is in use, gives the status 64: name the lease of one shard or place.
    #[command(after_help = exit::CHANGE_HELP)]
    Release(Release),
    /// Remove leases that were not used for long, and print their names.
    ///
    /// Use it if lease names are created without end, such as one for each order. With --unused-for alone, a removed name
    /// may be used again: its fencing tokens are still higher than before, and its fence marks stay. SQLite and etcd take only
    /// --retired.
    ///
    /// Elsewhere you can combine --retired with --unused-for. --retired keeps a group that has members.
    /// Afterwards, the store rejects all tokens of a removed name, until that name is used again.
    ///
    /// Each name that is printed has been removed. Preview with --dry-run, and not with `| head`, because the
    /// command goes on when its output is closed. If it is interrupted, or exits with 69, run it again even
    /// if `status` shows nothing, because the highest tokens that `fence check` has seen are removed last.
    ///
    /// The lock GROUP/layout of a group may be removed too. That is harmless, because the number of shards is
    /// stored under another name.
    #[command(after_help = exit::CHANGE_HELP)]
    Prune(Prune),
    /// Check a fencing token before a script writes, or raise the tokens of a lease.
    #[command(subcommand)]
    Fence(Fence),
    /// Show entities and their histories, find and repair stuck work, send messages, erase entities, and reset checkpoints.
    ///
    /// These commands work on the database, whether or not replicas run. None of them creates or upgrades its tables.
    ///
    /// Remarks go to standard error, such as that a list is cut, or the progress of a long repair. Plain
    /// output quotes a key that has control characters. With --json, stored text that is not JSON appears in
    /// the field `damaged`, and after the status 69, `may_have_happened` says whether a change may have been
    /// made.
    ///
    /// If one of several ids is unknown, a repair still acts on the others, and exits with 64. A --group that
    /// has no work gives 64 too, except with `retry`, because the `revive` before it may have left nothing of
    /// the group. If work is set aside or dropped during its turn, the calls behind that turn are retried.
    #[command(after_help = super::entity::EXIT_STATUS_HELP)]
    Entity(Entity),
    /// Show consumers and relays, skip a bad record or a gap, rewind, pause, and manage the subscriptions of topics.
    ///
    /// These commands work on the database of the offsets, whether or not replicas run. That is --database, or else the
    /// store, if it is PostgreSQL or SQLite. For another schema than `leasehold`, add `schema=NAME` to the URL.
    ///
    /// A change prints one line for each offset that it moves. Remarks go to standard error, such as that there was
    /// nothing to do. With --json, after the status 69, `may_have_happened` says whether a change may have been made.
    #[command(after_help = super::feed::EXIT_STATUS_HELP)]
    Feed(Feed),
    /// Measure round trips, clock and runtime lag, report server settings that endanger leases, and recommend a ttl.
    ///
    /// With --database, it also checks, migrates or prints the tables of entities; without a store, only those.
    ///
    /// In that database, it reports work that has waited for ten minutes, a policy that hides rows, and a
    /// snapshot of PostgreSQL that is at least 5,000 transactions old.
    ///
    /// In that database, or else in the store, it also reports consumers that are stalled, paused or five minutes behind
    /// their topic, and relays with parked keys. A database with consumers need not have the tables of entities.
    ///
    /// In both, it reports what a move can leave, and --migrate mends in the store: functions that every role may
    /// call, as after a restore without privileges, and a sequence of topics that is behind, as after logical replication.
    #[command(after_help = DOCTOR_EXIT_HELP)]
    Doctor(Doctor),
    /// Print completions for a shell.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Print a manual page, in roff.
    Man {
        /// The command to describe [default: the program].
        verb: Option<String>,
    },
}

impl Verb {
    /// Returns the address of the database, if the subcommand was given one.
    #[must_use]
    pub fn database(&self) -> Option<&str> {
        match self {
            Self::Entity(Entity { at, .. })
            | Self::Feed(Feed { at, .. })
            | Self::Status(Status { at, .. })
            | Self::Doctor(Doctor { at, .. })
            | Self::Ui(Ui { at, .. }) => at.database.as_deref(),
            _ => None,
        }
    }

    /// Returns whether the subcommand receives messages from other replicas, and so needs its own replica id.
    #[must_use]
    pub const fn takes_messages(&self) -> bool {
        matches!(
            self,
            Self::Run(_)
                | Self::Elect(_)
                | Self::Cron(_)
                | Self::Slot(_)
                | Self::Crontab(_)
                | Self::Schedule(Schedule::Run(_))
        )
    }

    /// Returns whether the subcommand is expected to hold a lease long enough for unsafe settings of the
    /// store to matter. `run --try` is treated as short-lived.
    #[must_use]
    pub const fn holds_leases(&self) -> bool {
        match self {
            Self::Run(run) => !run.waiting.try_once,
            Self::Elect(_)
            | Self::Cron(_)
            | Self::Slot(_)
            | Self::Crontab(_)
            | Self::Schedule(Schedule::Run(_)) => true,
            _ => false,
        }
    }

    /// Returns whether the subcommand is a long-running service. `watch` does not count as one.
    pub(crate) const fn is_daemon(&self) -> bool {
        matches!(self, Self::Elect(_) | Self::Cron(_) | Self::Crontab(_) | Self::Ui(_))
    }

    /// Returns the name of the tracing span that covers the whole invocation. Only some one-shot subcommands
    /// have one.
    #[must_use]
    pub const fn span(&self) -> Option<&'static str> {
        match self {
            Self::Run(_) => Some("leasehold run"),
            Self::Slot(_) => Some("leasehold slot"),
            Self::Handoff(_) => Some("leasehold handoff"),
            Self::Release(_) => Some("leasehold release"),
            Self::Fence(Fence::Check(_)) => Some("leasehold fence check"),
            Self::Fence(Fence::Raise(_)) => Some("leasehold fence raise"),
            _ => None,
        }
    }
}

/// `run`
#[derive(Debug, Args)]
pub struct Run {
    /// Let up to N commands of this name run at once, 1 to 256.
    ///
    /// Each holds one of the leases NAME/place/0, NAME/place/1, …, and finds its number in LEASEHOLD_PLACE. A run without
    /// --limit holds the lease NAME itself, so the two kinds wait for each other.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(leasehold::Semaphore::MAX_LIMIT)))]
    pub limit: Option<u32>,
    /// Its mode, and further leases.
    #[command(flatten)]
    pub sharing: Sharing,
    /// How the lease is held.
    #[command(flatten)]
    pub holding: Holding,
    /// Waiting for it.
    #[command(flatten)]
    pub waiting: Waiting,
    /// The exit status if it is lost.
    #[command(flatten)]
    pub lost: Losing,
    /// The command and its arguments, after `--`.
    #[arg(last = true, required = true, value_name = "CMD")]
    pub command: Vec<OsString>,
}

/// `elect`
#[derive(Debug, Args)]
pub struct Elect {
    /// How the lease is held.
    #[command(flatten)]
    pub holding: Holding,
    /// Waiting for it.
    #[command(flatten)]
    pub waiting: Waiting,
    /// The exit status if it is lost.
    #[command(flatten)]
    pub lost: Losing,
    /// On TERM, INT or a handoff, send TERM to the command, and give it this long to finish, at most 12h. The lease is renewed
    /// meanwhile, so it may be longer than the ttl [default: no wait].
    ///
    /// Then the command is ended as usual: it gets TERM again and, after the grace, KILL. A second signal ends the wait, and so
    /// does a lease that is about to be lost. A command whose health check has failed gets only the grace.
    #[arg(long, value_name = "DUR", value_parser = duration::drain, allow_hyphen_values = true)]
    pub drain: Option<Duration>,
    /// Its shards.
    #[command(flatten)]
    pub sharding: Sharding,
    /// The command and its arguments, after `--`.
    #[arg(last = true, required = true, value_name = "CMD")]
    pub command: Vec<OsString>,
}

/// `cron`
#[derive(Debug, Args)]
pub struct Cron {
    /// The lease of a running slot. It has the name of the schedule.
    #[command(flatten)]
    pub holding: Holding,
    /// How often a slot is run.
    #[command(flatten)]
    pub promised: Promised,
    /// What happens to the command's output.
    #[command(flatten)]
    pub output: Output,
    /// The command and its arguments, after `--`.
    #[arg(last = true, required = true, value_name = "CMD")]
    pub command: Vec<OsString>,
    /// How it ends.
    #[command(flatten)]
    pub draining: Draining,
    // Last, because its heading applies to all fields after it.
    /// When it is due.
    #[command(flatten)]
    pub when: When,
}

/// `slot`
#[derive(Debug, Args)]
pub struct Slot {
    /// The lease of the slot. It has the name of the schedule.
    #[command(flatten)]
    pub holding: Holding,
    /// The slot: the time for which the job is started, the same on all hosts, such as 2026-03-01T02:00Z.
    #[arg(long, value_name = "INSTANT")]
    pub at: schedule::Slot,
    /// Exit with 75 if another run holds the lease for longer than this [default: no limit].
    #[arg(long, value_name = "DUR", value_parser = duration::of_job, allow_hyphen_values = true)]
    pub wait: Option<Duration>,
    /// How often it is run.
    #[command(flatten)]
    pub promised: Promised,
    /// What happens to the command's output.
    #[command(flatten)]
    pub output: Output,
    /// The exit status if the lease is lost.
    #[command(flatten)]
    pub lost: Losing,
    /// The command and its arguments, after `--`.
    #[arg(last = true, required = true, value_name = "CMD")]
    pub command: Vec<OsString>,
}

/// `pause`
#[derive(Debug, Args)]
pub struct Pause {
    /// The schedule.
    #[arg(value_name = "NAME", value_parser = |name: &str| LeaseName::from_stored(name))]
    pub name: LeaseName,
    /// The reason, which the store keeps and `status` shows. At most 160 bytes are kept.
    #[arg(long, value_name = "TEXT", required = true, value_parser = parse_reason)]
    pub reason: String,
}

/// `resume`
#[derive(Debug, Args)]
pub struct Resume {
    /// The schedule, the group, or the lease of one shard.
    #[arg(value_name = "NAME", value_parser = |name: &str| LeaseName::from_stored(name))]
    pub name: LeaseName,
}

/// `status`
#[derive(Debug, Args)]
pub struct Status {
    /// What is shown, and how.
    #[command(flatten)]
    pub list: List,
    /// The database of feeds.
    #[command(flatten)]
    pub at: Database,
}

/// `status` and `watch`
#[derive(Debug, Args)]
pub struct List {
    /// The leases, groups, semaphores or schedules [default: all].
    #[arg(value_name = "NAME", value_parser = |name: &str| LeaseName::from_stored(name))]
    pub names: Vec<LeaseName>,
    /// Print JSON, one object a line.
    #[arg(long)]
    pub json: bool,
}

/// `handoff`
#[derive(Debug, Args)]
pub struct Handoff {
    /// The lease.
    #[arg(value_name = "NAME", value_parser = |name: &str| LeaseName::from_stored(name))]
    pub name: LeaseName,
    /// The replica that takes over [default: the first candidate that is ready].
    #[arg(long, value_name = "REPLICA", value_parser = |id: &str| ReplicaId::new(id))]
    pub to: Option<ReplicaId>,
    /// The time limit for finding a successor and for the work to finish. The later steps have limits of their own
    /// [default: 30s, more on a slow store, and the leader's --drain on top].
    #[arg(long, value_name = "DUR", value_parser = duration::span, allow_hyphen_values = true)]
    pub within: Option<Duration>,
    /// The reason, which the leader's events show. At most 500 bytes are sent.
    #[arg(long, value_name = "TEXT", default_value = "asked by an operator")]
    #[arg(value_parser = |text: &str| Ok::<_, Infallible>(masked(text).into_owned()))]
    pub reason: String,
    /// Print JSON, one object a step.
    #[arg(long)]
    pub json: bool,
}

/// `release`
#[derive(Debug, Args)]
pub struct Release {
    /// The lease.
    #[arg(value_name = "NAME", value_parser = |name: &str| LeaseName::from_stored(name))]
    pub name: LeaseName,
    /// Confirm that the holder may still be working, and that only fence checks refuse its writes.
    #[arg(long, required = true)]
    pub force: bool,
    /// The reason, which the store keeps and the next holder is told. At most 1000 bytes.
    #[arg(long, value_name = "TEXT", required = true, value_parser = parse_reason)]
    pub reason: String,
}

/// `prune`
#[derive(Debug, Args)]
pub struct Prune {
    /// Remove leases whose last term ended longer ago than this. Leases that are held or reserved, or have a note for the
    /// next holder, are kept. Because their clocks are inexact, Kubernetes and S3 add about 30 s, and Consul 5 min.
    #[arg(long, value_name = "DUR", value_parser = duration::age, allow_hyphen_values = true)]
    #[arg(required_unless_present = "retired")]
    pub unused_for: Option<Duration>,
    /// Remove only vacant leases whose names begin with this text, with their notes and fence marks. They must NEVER be used
    /// again: their tokens could repeat, and stale ones be accepted. Names with candidates or a schedule are kept.
    #[arg(long, value_name = "PREFIX", value_parser = |prefix: &str| LeaseName::from_stored(prefix))]
    pub retired: Option<LeaseName>,
    /// Remove nothing: print the names that would be removed now.
    #[arg(long)]
    pub dry_run: bool,
}

/// `fence`
#[derive(Debug, Subcommand)]
pub enum Fence {
    /// Accept a fencing token for a resource, or refuse it if a higher one was accepted before.
    ///
    /// With a command, other writers are kept out while it runs. The sharers of one term pass together.
    ///
    /// The resource itself does not check the token. A command that is paused after the check can still write late.
    ///
    /// While the command runs, leasehold holds a lock on the resource, the gate, and checks it every 2 s. It
    /// ends the command if the store has lost that lock, or has not responded for 8 s, or longer on a slow
    /// store.
    #[command(after_help = exit::FENCE_CHECK_HELP)]
    Check(FenceCheck),
    /// Make all later tokens of a lease higher than TOKEN, as after a move to another store.
    ///
    /// A free lease keeps its note, and the record of how its last term ended. A token is never lowered, so you can repeat
    /// the command, but cannot undo it. A jump of 2^43 or more is refused. A missing SQLite file is created.
    ///
    /// Run the command as the user of your service, so that the service can use such a file. A refused jump
    /// gives the status 64, because such a token is mistyped or corrupt. A reservation for a successor stays.
    /// If the lease is held under a lower token, the status is 75 unless you add --force, because a term
    /// cannot change its token.
    ///
    /// Without --shards, the name of a group or a semaphore stands for those of its leases that the store
    /// knows. Raise a partition or a place that was never held in this store by its full name, such as
    /// feeds/partition/eu.
    #[command(after_help = exit::FENCE_RAISE_HELP)]
    Raise(FenceRaise),
}

/// `fence raise`
#[derive(Debug, Args)]
pub struct FenceRaise {
    /// The lease, or a group or semaphore that the store knows.
    #[arg(value_name = "NAME", value_parser = |name: &str| LeaseName::from_stored(name))]
    pub name: LeaseName,
    /// The highest token that the old store has issued, or that a resource has accepted.
    #[arg(value_name = "TOKEN", value_parser = parse_token)]
    pub token: leasehold::Fence,
    /// Raise the N shards of the group NAME, even if it has never run on this store.
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(leasehold::shards::MAX_SHARDS)))]
    pub shards: Option<u32>,
    /// End a term that has a lower token, as `release --force` does. Its holder may still be working, and leaves no note.
    #[arg(long)]
    pub force: bool,
}

/// `fence check`
#[derive(Debug, Args)]
pub struct FenceCheck {
    /// The resource that the script writes to.
    #[arg(value_name = "RESOURCE", value_parser = |name: &str| ResourceName::new(name))]
    pub resource: ResourceName,
    /// The token, as in `$LEASEHOLD_FENCE`.
    #[arg(value_name = "TOKEN", value_parser = parse_token)]
    pub token: leasehold::Fence,
    /// The lease that issued the token.
    #[arg(long, value_name = "NAME", env = "LEASEHOLD_NAME", hide_env_values = true)]
    #[arg(value_parser = |name: &str| LeaseName::new(name))]
    pub lease: LeaseName,
    /// How long to wait while another command holds the gate [default: no limit].
    #[arg(long, value_name = "DUR", requires = "command")]
    #[arg(value_parser = duration::span, allow_hyphen_values = true)]
    pub wait: Option<Duration>,
    /// Do not wait: exit with 75 if another command holds the gate.
    #[arg(long = "try", requires = "command", conflicts_with = "wait")]
    pub try_once: bool,
    /// The exit status if another command held the gate for too long.
    #[arg(long, value_name = "N", requires = "command", default_value_t = exit::Exit::NOT_ACQUIRED)]
    pub conflict_exit_code: u8,
    /// A command to run while holding the gate of the resource, after `--`.
    #[arg(last = true, value_name = "CMD")]
    pub command: Vec<OsString>,
}

/// `doctor`
#[derive(Debug, Args)]
pub struct Doctor {
    /// How long to measure.
    #[arg(long = "for", value_name = "DUR", default_value = "5s")]
    #[arg(value_parser = duration::span, allow_hyphen_values = true)]
    pub length: Duration,
    /// Print one JSON object.
    #[arg(long)]
    pub json: bool,
    /// Convert the data of an earlier version, or create the schema in PostgreSQL, and measure nothing. Several hosts may do
    /// this at once, and repeating it is harmless.
    #[arg(long, conflicts_with_all = ["length", "json", "print_sql"])]
    pub migrate: bool,
    /// Print the SQL that `--migrate` would run on an empty PostgreSQL database.
    #[arg(long, conflicts_with_all = ["length", "json"])]
    pub print_sql: bool,
    /// With `--print-sql`: also print the SQL that gives this role its rights. Those for the store cover leases, fenced
    /// writes and slot marks. Only with --database does it get consumers, all topics and relays, and entities.
    #[arg(long, value_name = "ROLE", requires = "print_sql")]
    pub role: Option<String>,
    /// The database of entities and feeds.
    #[command(flatten)]
    pub at: Database,
}

/// The "Exit status" section of `doctor --help`.
const DOCTOR_EXIT_HELP: &str = "\
Exit status:
    0  done, with or without other findings
    1  functions are open to every role, or the sequence of the topics is behind
   64  wrong usage
   69  the store or the database could not be reached or used
   70  internal error";

/// The section of `--help` that lists the child process's environment variables.
const ENV_HELP: &str = "\
Environment of the command:
  LEASEHOLD_NAME         the lease
  LEASEHOLD_FENCE        the fencing token of this term: send it with every write
  LEASEHOLD_REPLICA      this replica
  LEASEHOLD_STORE        the store's URL
  LEASEHOLD_PREDECESSOR  how the previous term ended: none, released, handed-off, expired,
                         crashed, forced
  LEASEHOLD_PREDECESSOR_WORK
                         how its command ended: finished, failed, killed, unknown
  LEASEHOLD_NOTE_IN      a file with the note of the previous term, if there is one
  LEASEHOLD_NOTE_OUT     a file for a note to the next term, of at most 256 KiB (184 KiB on
                         Kubernetes)
  LEASEHOLD_MARK         a number by which leasehold finds the processes of this command
  LEASEHOLD_OUTER        under nested leases: the outer ones, for leasehold itself
  TRACEPARENT            with --otlp: the trace in which the lease was acquired
  TRACESTATE             the vendors' data of that trace";

/// The additional variables that `run` sets.
const RUN_ENV_HELP: &str =
    "  LEASEHOLD_SHARED       1 if the lease in LEASEHOLD_NAME is shared; otherwise not set
  LEASEHOLD_FENCES       with --and or --and-shared: a JSON object with the token of each lease";

/// The additional variables for scheduled jobs.
const SLOT_ENV_HELP: &str = "  LEASEHOLD_SLOT         the slot, as 2026-03-01T02:00:00Z, even if it runs late
  LEASEHOLD_SLOT_SINCE   the last slot that succeeded (at-most-once: that began), or the start
                         of the schedule
  LEASEHOLD_ATTEMPT      the number of this attempt to run the slot, from 1";

/// Returns the end of `--help`: the command's environment, followed by the exit `statuses`.
fn long_help(statuses: &str) -> String {
    format!("{ENV_HELP}\n\n{statuses}")
}

fn long_help_for_slots(statuses: &str) -> String {
    format!("{ENV_HELP}\n{SLOT_ENV_HELP}\n\n{statuses}")
}

fn long_help_for_crontab() -> String {
    format!("{}\n\n{}", super::crontab::FILE_FORMAT, long_help_for_slots(exit::DEFAULT_HELP))
}

/// The longest `--reason` of `pause` and `release`.
const MAX_REASON_BYTES: usize = 1000;

/// Checks the length of a reason, and masks any password in it, because the reason is stored.
fn parse_reason(text: &str) -> Result<String, String> {
    match text.len() {
        0 => Err("give a reason: the next holder is told".into()),
        1..=MAX_REASON_BYTES => Ok(masked(text).into()),
        bytes => Err(format!("it has {bytes} bytes; at most {MAX_REASON_BYTES} are allowed")),
    }
}

fn parse_token(text: &str) -> Result<leasehold::Fence, String> {
    let number: u64 = text.parse().map_err(|e| format!("a fence token must be a whole number: {e}"))?;
    leasehold::Fence::new(number).map_err(|e| e.to_string())
}
