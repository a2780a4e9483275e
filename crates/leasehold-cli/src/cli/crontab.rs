//! The arguments of `leasehold crontab`, and the help text for its file format.
//!
//! A *slot* is a time at which a job is due. A *promise* is its execution guarantee, such as at most once.

use super::Draining;
use leasehold::schedule::Slot;
use std::path::PathBuf;

/// `crontab`
#[derive(Debug, clap::Args)]
pub struct Crontab {
    /// The crontabs, or directories of them, in UTF-8: at most 1000 files with 1 MiB in all.
    ///
    /// In a directory, the files are read whose names have only letters, digits, - and _, perhaps followed by .cron or
    /// .crontab. Each file has its own variables.
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    /// The files have a column of users after the time, as /etc/crontab and those in /etc/cron.d.
    ///
    /// A job runs as its user, in HOME. Only root can run the jobs of other users. Those get the groups of their user, the
    /// variables of the file, and of leasehold's environment only PATH, LANG and TZ. They get neither LEASEHOLD_STORE nor
    /// handoff state, and none of leasehold's descriptors or its terminal. Root refuses files, links and directories that another user
    /// owns or may write to.
    ///
    /// That check covers every part of the path, but accepts sticky directories such as /tmp. It accepts a
    /// Kubernetes ConfigMap, unless its defaultMode lets the group or others write.
    ///
    /// The job of another user also gets HOME, USER, LOGNAME and SHELL, and the groups that the user had when
    /// the file was loaded. It starts in / if the user may not enter HOME. It has a new session, without
    /// root's session keyring, capabilities, blocked signals or ignored standard signals. Its umask is 022,
    /// or that of leasehold where that is stricter. It writes to two pipes, whose output leasehold passes on,
    /// and drops if nobody reads it for 5 s.
    #[arg(long)]
    pub system: bool,
    /// Options of `cron` for all jobs, as one argument: '--promise at-most-once --missed skip'. Comments in the file
    /// override them.
    #[arg(long, value_name = "OPTIONS", allow_hyphen_values = true)]
    pub defaults: Option<String>,
    /// Run nothing: list the jobs with their promises and options, or name each bad line.
    ///
    /// This needs no store. If one is given, and a job has --ttl or --crash-witness, the store is asked whether it supports
    /// them. Users and programs are looked up on this host.
    #[arg(long)]
    pub check: bool,
    /// With `--check`: print JSON, one object for each job or bad line.
    #[arg(long, requires = "check")]
    pub json: bool,
    /// Run this job once, on this host, with its variables, shell and input, and exit with its status.
    ///
    /// This is `schedule run` with the command of the file: it waits until no other run of the job is in progress, and the
    /// history shows it once it has ended. A host must have loaded the job before: give the same --prefix as there.
    #[arg(long, value_name = "JOB", conflicts_with_all = ["check", "drain"])]
    pub run: Option<String>,
    /// With `--run`: the slot to run, such as 2026-03-01T02:00Z [default: none; the job runs for the present time].
    #[arg(long, value_name = "INSTANT", requires = "run")]
    pub at: Option<Slot>,
    /// The time zone of the lines before the first `CRON_TZ` [default: UTC; a host in another zone refuses a new job
    /// without it].
    #[arg(long, value_name = "ZONE")]
    pub tz: Option<String>,
    /// Put this in front of each job's name, to keep apart the crontabs of one store.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub prefix: String,
    /// How it ends.
    #[command(flatten)]
    pub draining: Draining,
}

/// The description of the file format, shown by `--help`.
pub(super) const FILE_FORMAT: &str = r"Lines of a file (at most 64 KiB each, and 256 variables):
  M H DOM MON DOW COMMAND  a job. For seconds, write seven fields: the second first, and * for
                           the year last. The time may also be @daily and the like, or
                           @every 90s
  A~B in a field           one value from A to B, chosen by a hash of the job's name, or of its
                           line if it has no name. Either end may be left out; days of the month
                           then end at 28. A~B/N is every Nth value, from such a start
  % in a command           ends it. The rest is its standard input, with a new line for each
                           further %. \% is a plain %
  NAME=VALUE               a variable for the jobs below. Quotes around the value are removed,
                           and nothing is expanded. SHELL runs the commands, with -c [default:
                           /bin/sh], and is set for them. CRON_TZ is the zone of the times
  # leasehold: NAME OPTIONS
                           the name of the job directly below, its options of `cron`, or both
  # leasehold: --defaults OPTIONS
                           options for all jobs below. Such comments add up, to at most 256
                           words, and the later one wins. One without options clears them
  @reboot COMMAND          skipped with a warning, as is a date that never comes
  A - before the time and a -n before the command, which cronie has for its log and mail, are
  ignored. A byte order mark, CRLF, tabs and a missing final newline change nothing.";
