//! The options that set when a scheduled command runs, and how it is retried.
//!
//! A *slot* is one time at which a schedule is due. The *promise* is the execution guarantee for each slot.
//!
//! [`When`] defines the slots, [`Promised`] the guarantee and retries, and [`Draining`] the graceful
//! shutdown. The doc comments of their fields are the text of `--help`.

use super::duration;
use leasehold::schedule::{AtLeastOnce, Missed, Overlap};
use std::time::Duration;

/// The default of `--catch-up-max`.
const DEFAULT_CATCH_UP_MAX: u32 = 100;
/// The default of `--catch-up-window`.
const DEFAULT_CATCH_UP_WINDOW: Duration = Duration::from_hours(7 * 24);

/// The execution guarantee for a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Promise {
    /// The command is never retried, even after a crash.
    AtMostOnce,
    /// The command is retried after a crash, and on request after a failure.
    AtLeastOnce,
}

/// Options of all verbs that run slots.
#[derive(Debug, clap::Args)]
pub struct Promised {
    /// How often the command runs for a slot: at-least-once (repeated after a crash or a failure) or at-most-once (never
    /// repeated) [default: at-least-once, but a command that ends by itself with a failure is not repeated].
    #[arg(long, value_name = "WORD", value_parser = parse_promise)]
    pub promise: Option<Promise>,

    /// Repeat a command that fails, with at most this many attempts for a slot [default: up to 5, but after an exit with a
    /// failure only with --retry-pause or --promise at-least-once].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub attempts: Option<u32>,

    /// Repeat a command that fails, with this pause after the first failure. It doubles each time, up to 5m [default: 1s,
    /// growing faster the further apart the slots are].
    #[arg(long, value_name = "DUR", value_parser = duration::of_job, allow_hyphen_values = true)]
    pub retry_pause: Option<Duration>,

    /// End a command that takes longer, with TERM and after the grace with KILL. This counts as a failure [default: no
    /// limit].
    #[arg(long, value_name = "DUR", value_parser = duration::of_job, allow_hyphen_values = true)]
    pub at_most_for: Option<Duration>,

    /// A shell command that runs on one host when a slot is given up, or the schedule becomes overdue.
    ///
    /// It gets LEASEHOLD_NAME, LEASEHOLD_SLOT, LEASEHOLD_FAILURE (failed, crashed, interrupted or overdue) and
    /// LEASEHOLD_REASON, and unless overdue also LEASEHOLD_ATTEMPT and LEASEHOLD_FAILED_REPLICA. Its standard input has the
    /// lines of --keep-stderr. It runs without the lease, is not repeated, and is killed after a minute. When
    /// leasehold stops, it has the grace and a few seconds more to finish. Give all hosts the same command.
    #[arg(long, value_name = "CMD", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub on_failure: Option<String>,
}

impl Promised {
    /// Returns the retry policy with the limit of `--attempts`, or `None` for at-most-once. It does not
    /// include `--retry-pause`.
    #[must_use]
    pub fn repeated(&self) -> Option<AtLeastOnce> {
        match self.promise {
            Some(Promise::AtLeastOnce) | None => {
                Some(self.attempts.map(AtLeastOnce::attempts).unwrap_or_default())
            }
            Some(Promise::AtMostOnce) => None,
        }
    }

    /// Returns whether the user has asked to repeat a command that ends by itself with a failure.
    #[must_use]
    pub fn repeats_failures(&self) -> bool {
        self.attempts.is_some() || self.retry_pause.is_some() || self.promise == Some(Promise::AtLeastOnce)
    }

    /// Returns the warning to print if retry options were given with `--promise at-most-once`, which ignores
    /// them.
    #[must_use]
    pub fn unused(&self) -> Option<&'static str> {
        let asks_for_retries =
            self.attempts.is_some_and(|attempts| attempts > 1) || self.retry_pause.is_some();
        if asks_for_retries && self.promise == Some(Promise::AtMostOnce) {
            Some("--attempts and --retry-pause have no effect with --promise at-most-once")
        } else {
            None
        }
    }
}

/// How a process with schedules ends.
#[derive(Debug, clap::Args)]
pub struct Draining {
    /// On TERM or INT, begin no more slots, and give running commands this long to finish before they get TERM. It may be
    /// longer than the ttl. A second signal ends the wait [default: no wait].
    #[arg(long, value_name = "DUR", value_parser = duration::of_job, allow_hyphen_values = true)]
    pub drain: Option<Duration>,
}

/// Options of `cron` alone.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Schedule")]
pub struct When {
    /// A cron expression: minute, hour, day of the month, month, day of the week; optionally with a field for seconds in
    /// front. Or a word such as @daily.
    ///
    /// A field has a value, a range (1-5), a step (*/15, 8-18/2), a list of these, or *. Months and weekdays may be names, and
    /// Sunday is 0 or 7. L is the last day of the month, 15W the working day nearest to the 15th, FRI#2 the second Friday,
    /// and FRIL the last. If both fields of days are restricted, either is enough; with +FRI both are needed. `leasehold
    /// schedule next EXPR` shows how an expression is read.
    ///
    /// Three forms mean something else in other crons, and are warned of at the start. `0 2 */2 * MON` is odd
    /// days and Mondays, while Vixie cron takes Mondays with an odd date, which is +MON here. `0 0 12 ? *
    /// 2-6` is Tuesday to Saturday, while Quartz takes Monday to Friday. `0 2 * * * *` is hourly, while
    /// supercronic runs it nightly.
    #[arg(long, value_name = "EXPR", required_unless_present = "every", conflicts_with = "every")]
    pub schedule: Option<String>,

    /// The time zone of the expression, such as Europe/Berlin [default: UTC; a host in another zone refuses a new schedule
    /// without it].
    #[arg(long, value_name = "ZONE", conflicts_with = "every")]
    pub tz: Option<String>,

    /// Instead of a cron expression: the interval between slots, counted from the beginning of 1970 in UTC.
    #[arg(long, value_name = "DUR", value_parser = duration::of_job, allow_hyphen_values = true)]
    pub every: Option<Duration>,

    /// What to do with slots that were missed because no replica was running: skip, run-latest (however late), or catch-up
    /// (all, the oldest first).
    #[arg(long, value_name = "WORD", default_value = "run-latest", value_enum)]
    pub missed: MissedWord,

    /// With catch-up: run at most this many slots, the latest ones [default: 100].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub catch_up_max: Option<u32>,

    /// With catch-up: skip slots that are older than this [default: 7days].
    #[arg(long, value_name = "DUR", value_parser = duration::age, allow_hyphen_values = true)]
    pub catch_up_window: Option<Duration>,

    /// What to do with slots that fall due while the command of an earlier slot runs: skip, queue (up to 100), or allow (up
    /// to 16 at once).
    #[arg(long, value_name = "WORD", default_value = "skip", value_enum)]
    pub overlap: OverlapWord,

    /// Keep the lease for at least this long from the beginning of a run.
    #[arg(long, value_name = "DUR", value_parser = duration::of_job, allow_hyphen_values = true)]
    pub at_least_for: Option<Duration>,

    /// The longest random pause before this host tries to run a slot. It spreads the runs over hosts and time [default: 10ms].
    #[arg(long, value_name = "DUR", value_parser = duration::of_job, allow_hyphen_values = true)]
    pub jitter: Option<Duration>,

    /// Pause the schedule on all hosts after this many failed slots in a row [default: never].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub pause_after: Option<u32>,

    /// If hosts differ in the schedule or the command, those with the highest revision win. If revisions are equal, the
    /// version that was deployed last wins. Hosts with another command stand by meanwhile. When all hosts of that version are
    /// gone, the others go back to their own.
    ///
    /// To stand by is to run nothing. The others go back within about 20 s if the hosts of that version
    /// were stopped. If one was killed, hosts that stand by with the same revision take over once a run is
    /// about two minutes late. Otherwise that takes up to four hours. To go on sooner, restart a host with a
    /// revision above the one that `status` shows. If all remaining hosts stand by, the schedule becomes
    /// overdue, and they run --on-failure.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub revision: u32,
}

/// What to do with missed slots.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
#[expect(
    missing_docs,
    reason = "the options explain the words, and a text here would repeat that in the help"
)]
pub enum MissedWord {
    Skip,
    RunLatest,
    CatchUp,
}

/// What to do with slots that fall due during a run.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
#[expect(
    missing_docs,
    reason = "the options explain the words, and a text here would repeat that in the help"
)]
pub enum OverlapWord {
    Skip,
    Queue,
    Allow,
}

impl When {
    /// Returns the warning to print if catch-up limits were given without `--missed catch-up`, and so are
    /// ignored.
    #[must_use]
    pub fn unused(&self) -> Option<&'static str> {
        let has_limits = self.catch_up_max.is_some() || self.catch_up_window.is_some();
        if has_limits && !matches!(self.missed, MissedWord::CatchUp) {
            Some("--catch-up-max and --catch-up-window have no effect without --missed catch-up")
        } else {
            None
        }
    }

    /// Returns the time zone of the expression.
    #[must_use]
    pub fn zone(&self) -> &str {
        self.tz.as_deref().unwrap_or("UTC")
    }

    /// Returns the policy for missed slots, applying the default catch-up limits.
    #[must_use]
    pub fn missed(&self) -> Missed {
        match self.missed {
            MissedWord::Skip => Missed::Skip,
            MissedWord::RunLatest => Missed::RunLatest,
            MissedWord::CatchUp => Missed::CatchUp {
                max: self.catch_up_max.unwrap_or(DEFAULT_CATCH_UP_MAX),
                window: self.catch_up_window.unwrap_or(DEFAULT_CATCH_UP_WINDOW),
            },
        }
    }

    /// Returns what to do with slots that fall due during a run.
    #[must_use]
    pub const fn overlap(&self) -> Overlap {
        match self.overlap {
            OverlapWord::Skip => Overlap::Skip,
            OverlapWord::Queue => Overlap::Queue,
            OverlapWord::Allow => Overlap::Allow,
        }
    }
}

/// Parses `--promise`. Unlike a `ValueEnum`, this can explain why `exactly-once` is not offered.
fn parse_promise(text: &str) -> Result<Promise, String> {
    match text {
        "at-least-once" => Ok(Promise::AtLeastOnce),
        "at-most-once" => Ok(Promise::AtMostOnce),
        "exactly-once" => Err("leasehold cannot promise that for a command, because it does not see the \
            effects. Use at-least-once, and let the command mark $LEASEHOLD_SLOT in the transaction of its \
            effect (docs/guide/exactly-once.md)"
            .into()),
        _ => Err("use at-least-once or at-most-once".into()),
    }
}
