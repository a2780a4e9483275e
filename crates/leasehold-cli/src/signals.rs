//! The signals that the program handles while it runs a command.

use crate::terminal::Terminal;
use nix::sys::signal::{SigSet, Signal as NixSignal};
use rustix::process::Signal;
use std::{
    fs,
    future::poll_fn,
    io,
    sync::LazyLock,
    task::{Context, Poll, Waker},
};
use tokio::signal::unix::{self, SignalKind};

/// The signals that can be passed on to the command's group.
const HANDLED: [Signal; 9] = [
    Signal::INT,
    Signal::TERM,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::WINCH,
    Signal::TSTP,
    Signal::CONT,
];

/// Blocks TTOU. It must be called on the main thread, before other threads exist.
///
/// TTOU stops a background process that writes to its terminal or changes the foreground group. This process
/// is in the background while the command has the terminal, and could not renew its lease if it were stopped.
pub fn prepare() {
    let mut ttou = SigSet::empty();
    ttou.add(NixSignal::SIGTTOU);
    // It cannot fail for a valid set. Commands start with an empty mask, see `child::parent_death`.
    ttou.thread_block().ok();
}

/// Calls `report` before INT, TERM or HUP ends the process. Like [`prepare`], it must be called before other
/// threads exist.
///
/// The process still dies of the signal, because a calling shell loop would otherwise continue. A dedicated
/// thread waits for the signal, since the main thread may be blocked on output.
pub(crate) fn on_termination(report: fn()) {
    let ignored = IgnoredSignals::read();
    let end_signals = [NixSignal::SIGINT, NixSignal::SIGTERM, NixSignal::SIGHUP];
    let end_signals: SigSet =
        end_signals.into_iter().filter(|signal| !ignored.contains(*signal as i32)).collect();
    end_signals.thread_block().ok();
    let waiter = std::thread::Builder::new().spawn(move || {
        let signal = end_signals.wait().expect("the signals are valid");
        report();
        end_signals.thread_unblock().ok();
        nix::sys::signal::raise(signal).ok();
        // The first process of a container does not die of its own signal, so exit with the status that a
        // shell would report for it.
        std::process::exit(128 + signal as i32);
    });
    // Without the thread, nothing would receive the blocked signals.
    if waiter.is_err() {
        end_signals.thread_unblock().ok();
    }
}

/// A listener for the handled signals. Each listener gets each signal, but two of one kind in quick
/// succession may be merged.
#[derive(Debug)]
pub struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// Whether the process had a controlling terminal at its start, so that HUP means a hangup.
    has_terminal: bool,
}

impl Signals {
    /// Installs the handlers. This permanently disables the default action of the handled signals.
    ///
    /// A signal that was ignored when the program started stays ignored, for the command too: that is what
    /// `nohup` and the background jobs of scripts rely on. Detecting such signals requires `/proc`.
    ///
    /// # Errors
    /// If a handler cannot be installed.
    pub fn listen() -> io::Result<Self> {
        // These are read only once, because each run of a scheduled job creates a new listener.
        static IGNORED_AT_START: LazyLock<IgnoredSignals> = LazyLock::new(IgnoredSignals::read);
        static HAS_TERMINAL: LazyLock<bool> = LazyLock::new(|| fs::File::open("/dev/tty").is_ok());
        let ignored = *IGNORED_AT_START;
        let has_terminal = *HAS_TERMINAL;
        let streams = HANDLED
            .into_iter()
            .filter(|signal| !ignored.contains(signal.as_raw()))
            .map(|signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?)))
            .collect::<io::Result<_>>()?;
        Ok(Self { streams, has_terminal })
    }

    /// Waits for the next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| self.poll(context)).await
    }

    /// Waits for the next [termination signal](Self::asks_to_end), and discards all others. Cancel safe.
    pub async fn next_end(&mut self) -> Signal {
        loop {
            let signal = self.next().await;
            if self.asks_to_end(signal) {
                return signal;
            }
        }
    }

    /// Waits for a termination signal, in a process that runs a command only part of the time. Cancel safe.
    ///
    /// - INT and TERM are always returned.
    /// - While `is_running` returns `true`, all other signals are discarded, because the command's supervisor
    ///   receives them on its own listener.
    /// - Between commands, this behaves like [`next_end`](Self::next_end), except that TSTP suspends the
    ///   process.
    pub async fn next_end_beside(&mut self, is_running: impl Fn() -> bool) -> Signal {
        loop {
            match self.next().await {
                signal @ (Signal::INT | Signal::TERM) => return signal,
                _ if is_running() => {}
                Signal::TSTP => pause(),
                signal if self.asks_to_end(signal) => return signal,
                _ => {}
            }
        }
    }

    /// Consumes all pending signals without waiting, and returns the first termination signal among them.
    pub fn pending_end(&mut self) -> Option<Signal> {
        let mut context = Context::from_waker(Waker::noop());
        let mut end = None;
        while let Poll::Ready(signal) = self.poll(&mut context) {
            if self.asks_to_end(signal) {
                end.get_or_insert(signal);
            }
        }
        end
    }

    /// Waits for `signal`, and leaves other signals queued. Returns immediately if the process ignores
    /// `signal`.
    pub(crate) async fn wait_for(&mut self, signal: Signal) {
        if let Some((_, stream)) = self.streams.iter_mut().find(|(kind, _)| *kind == signal) {
            stream.recv().await;
        }
    }

    /// Returns whether `signal` should terminate this process while no command is running.
    ///
    /// INT, TERM and QUIT always do. HUP does only if the process started with a controlling terminal,
    /// because for a daemon it conventionally means "reload".
    #[must_use]
    pub fn asks_to_end(&self, signal: Signal) -> bool {
        [Signal::INT, Signal::TERM, Signal::QUIT].contains(&signal)
            || (signal == Signal::HUP && self.has_terminal)
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Signal> {
        for (signal, stream) in &mut self.streams {
            if let Poll::Ready(Some(())) = stream.poll_recv(context) {
                return Poll::Ready(*signal);
            }
        }
        Poll::Pending
    }
}

/// Records which signal causes the coming shutdown, so that its traces can name it.
pub(crate) fn set_shutdown_trigger(node: &leasehold::Node, signal: Signal) {
    let name = NixSignal::try_from(signal.as_raw()).map_or("a signal", NixSignal::as_str);
    leasehold::extension::set_shutdown_trigger(node, name);
}

/// Suspends this process until it receives CONT, as TSTP does by default.
///
/// Does nothing on a terminal without job control, where no shell could resume the process.
pub fn pause() {
    if Terminal::of_this_process().is_none_or(|terminal| terminal.has_job_control()) {
        rustix::process::kill_process(rustix::process::getpid(), Signal::STOP).ok();
    }
}

/// The signals that this process ignores.
#[derive(Clone, Copy)]
struct IgnoredSignals {
    /// Bit n-1 is set if signal n is ignored.
    mask: u64,
}

impl IgnoredSignals {
    /// Reads the set from `/proc`. It is empty if that fails.
    fn read() -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let hex = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap_or_default();
        Self { mask: u64::from_str_radix(hex.trim(), 16).unwrap_or(0) }
    }

    const fn contains(self, signal: i32) -> bool {
        self.mask & (1 << (signal - 1)) != 0
    }
}
