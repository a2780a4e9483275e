//! Detects a run that hangs: a process never ends its time slice (its *turn*), so simulated time stops.
//!
//! The watchdog counts only the time in which the run's thread computes or sleeps. The time in which that
//! thread waits for a processor or a disk, or in which the whole process is stopped, says nothing about the
//! run. Without Linux's `/proc`, the thread's state is unknown, and it is treated as asleep.

use crate::{faults::host_name, journal::Journal, trial::Outcome};
use std::{
    fs,
    path::{Path, PathBuf},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

/// The environment variable that sets the time limit of a turn, in seconds.
const TIMEOUT_VARIABLE: &str = "LEASEHOLD_PATIENCE";
/// The default time limit of a turn. A turn takes milliseconds, but may wait for a real server on a busy
/// machine.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between two checks. A sleeping thread is charged this much per check, even for a late one.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The unit of processor time in `/proc`, which is `USER_HZ`.
const CLOCK_TICK: Duration = Duration::from_millis(10);
// The positions of `utime` and `stime` among the fields that follow the name: see `proc_pid_stat(5)`.
const USER_TIME_FIELD: usize = 11;
const SYSTEM_TIME_FIELD: usize = 12;

/// Returns how much real time a turn may take. Panics if [`TIMEOUT_VARIABLE`] has an invalid value.
pub(crate) fn hang_timeout() -> Duration {
    let text = std::env::var(TIMEOUT_VARIABLE).unwrap_or_default();
    if text.trim().is_empty() {
        return DEFAULT_TIMEOUT;
    }
    match text.trim().parse() {
        Ok(seconds @ 1..) => Duration::from_secs(seconds),
        _ => panic!("{TIMEOUT_VARIABLE} is {text:?}; expected a whole number of seconds above 0"),
    }
}

/// Calls `run` on this thread. If it hangs, another thread calls `on_hang`. That must exit the process,
/// because a hung thread cannot be killed.
pub(crate) fn watch<T>(
    journal: &Journal,
    on_hang: impl FnOnce(Outcome) + Send,
    run: impl FnOnce() -> T,
) -> T {
    let time_limit = hang_timeout();
    // Resolve the link here, because on the monitoring thread it would point to that thread.
    let stat_path = fs::read_link("/proc/thread-self")
        .ok()
        .map(|thread_dir| PathBuf::from("/proc").join(thread_dir).join("stat"));

    let (done_tx, done_rx) = mpsc::channel::<()>();
    let monitor = move || {
        let mut turn = journal.turn();
        let mut stall = Stall::default();
        while done_rx.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            if journal.turn() == turn {
                stall.add_sample(stat_path.as_deref().and_then(Activity::read));
            } else {
                turn = journal.turn();
                stall = Stall::default();
            }
            if stall.length >= time_limit {
                return on_hang(outcome_of_hang(journal, time_limit));
            }
        }
    };

    thread::scope(|scope| {
        // The sender is dropped when `run` returns or panics, which stops the monitor.
        let _done_tx = done_tx;
        scope.spawn(monitor);
        run()
    })
}

fn outcome_of_hang(journal: &Journal, time_limit: Duration) -> Outcome {
    let host = host_name(journal.turn().unwrap_or_default().host);
    let mut failure = format!(
        "{host} hangs: the simulated time has stood still for {time_limit:?} of real time. Look for a loop \
         that never sleeps, a deadlock, a call that blocks, or a timeout of std, which cannot expire \
         meanwhile. LEASEHOLD_DEBUG=1 lets a debugger show where. If the work needs that long, set \
         {TIMEOUT_VARIABLE} to more seconds"
    );
    if let Some(panic) = journal.panic.get() {
        failure += &format!(". Before that, {panic}");
    }
    Outcome { has_hung: true, ..Outcome::from_journal(journal, failure) }
}

/// The state and the processor time of a thread, as Linux reports them.
#[derive(Clone, Copy)]
struct Activity {
    is_asleep: bool,
    cpu_time: Duration,
}

impl Activity {
    /// Parses the `stat` file of a thread. Returns `None` if it is unreadable or malformed.
    fn read(stat: &Path) -> Option<Self> {
        let text = fs::read_to_string(stat).ok()?;
        let (_, after_name) = text.rsplit_once(')')?;
        let fields: Vec<_> = after_name.split_whitespace().collect();
        let ticks = |index: usize| fields.get(index)?.parse::<u32>().ok();
        let state = *fields.first()?;
        let cpu_ticks = ticks(USER_TIME_FIELD)? + ticks(SYSTEM_TIME_FIELD)?;
        Some(Self { is_asleep: state == "S", cpu_time: CLOCK_TICK * cpu_ticks })
    }
}

/// How long the current turn has spent computing or sleeping.
#[derive(Default)]
struct Stall {
    length: Duration,
    /// The processor time of the thread at the last check.
    cpu_time: Option<Duration>,
}

impl Stall {
    /// Adds the time since the last check. A thread that is awake is charged its CPU time. If it is asleep,
    /// or its state is unavailable, the whole interval counts.
    fn add_sample(&mut self, activity: Option<Activity>) {
        self.length += match activity {
            Some(Activity { is_asleep: false, cpu_time }) => {
                cpu_time.saturating_sub(self.cpu_time.unwrap_or(cpu_time))
            }
            _ => CHECK_INTERVAL,
        };
        self.cpu_time = activity.map(|activity| activity.cpu_time);
    }
}

#[test]
fn stall_excludes_time_waiting_for_cpu() {
    let mut stall = Stall::default();
    // A runnable thread that has already used 700 ticks, and gets one more every 100 samples.
    for sample in 0..=1000 {
        stall.add_sample(Some(Activity { is_asleep: false, cpu_time: CLOCK_TICK * (700 + sample / 100) }));
    }
    assert_eq!(stall.length, 10 * CLOCK_TICK);
}
