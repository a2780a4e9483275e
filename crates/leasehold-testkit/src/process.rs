//! Real processes that a test starts, reads and signals. They end with their test.
//!
//! ```no_run
//! # async fn test() -> std::io::Result<()> {
//! use leasehold_testkit::process::{Process, Signal};
//! use std::{process::Command, time::Duration};
//!
//! let within = Duration::from_secs(10);
//! let mut child = Process::spawn(Command::new("leasehold").args(["elect", "feed", "--", "worker"]))?;
//! child.line("leading", within).await;
//! child.pause(); // Also pauses all its descendants.
//! child.resume();
//! child.signal(Signal::TERM);
//! assert!(child.exit(within).await.success());
//! # Ok(())
//! # }
//! ```

mod family;
mod guard;
mod output;

pub use output::Lines;
pub use rustix::process::Signal;

use crate::steps::blocking_poll_within;
use guard::Guard;
use rustix::process::Pid;
use std::{
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

/// The environment variable in which [`Process::role`] names the test that the child is to run.
const ROLE_VARIABLE: &str = "LEASEHOLD_ROLE";
/// How often [`Process::wait`] checks whether the program has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A handle to a child process, which by default runs in its own process group.
///
/// The child and its descendants are killed when the handle is dropped, or when the test process is killed.
///
/// Its output is captured. When an expectation fails, the methods panic with that output, so that the cause
/// is visible. Only the `async` methods need a tokio runtime.
#[derive(Debug)]
pub struct Process {
    child: Child,
    pid: Pid,
    /// Set once the child is reaped. From then on, `pid` may belong to another process.
    status: Option<ExitStatus>,
    stdout: Lines,
    stderr: Lines,
    /// Kills the process group if the test process dies. It is declared last, so that it outlives the group.
    guard: Guard,
}

impl Process {
    /// Starts a program in a new process group, with stdin set to `/dev/null`, and captures stdout and
    /// stderr.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        Self::spawn_as_given(
            command.process_group(0).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()),
        )
    }

    /// Starts a program without changing the stdio or the process group of `command`. [Piped](Stdio::piped)
    /// outputs are captured, and a piped stdin can be written with [`write_line`](Self::write_line).
    ///
    /// # Errors
    /// If the program cannot be started.
    pub fn spawn_as_given(command: &mut Command) -> io::Result<Self> {
        let mut child = command.spawn()?;
        let pid = Pid::from_child(&child);
        let stdout = child.stdout.take();
        let stderr = child.stderr.take();
        let attach = || Ok((Guard::spawn(pid)?, Lines::capture(stdout)?, Lines::capture(stderr)?));
        match attach() {
            Ok((guard, stdout, stderr)) => Ok(Self { child, pid, status: None, stdout, stderr, guard }),
            Err(error) => {
                let _ = child.kill();
                let _ = child.wait();
                Err(error)
            }
        }
    }

    /// Returns a command that runs one test of this test binary as a separate process. The test must be
    /// marked `#[ignore]`, and do nothing unless [`is_role`] returns true.
    ///
    /// # Panics
    /// If the path of this binary is unknown.
    #[must_use]
    pub fn role(test: &str) -> Command {
        let mut command = Command::new(std::env::current_exe().expect("the path of this test binary"));
        // With `--quiet`, the harness prints nothing in front of the test's own first line.
        command.args([test, "--exact", "--include-ignored", "--nocapture", "--quiet", "--test-threads=1"]);
        command.env(ROLE_VARIABLE, test);
        command
    }

    /// Returns the process id, which is also the id of the process group if the program has its own.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.pid.as_raw_nonzero().get().cast_unsigned()
    }

    /// Waits for a line on standard output that contains `text`, and returns it. That line and all before it
    /// are consumed, so the next call continues after it.
    ///
    /// # Panics
    /// If no such line comes in time, or the output ends first.
    pub async fn line(&mut self, text: &str, within: Duration) -> String {
        match self.stdout.find(text, within).await {
            Some(line) => line,
            None => panic!("no line with {text:?} came within {within:?}; {}", self.report()),
        }
    }

    /// Like [`line`](Self::line), but for standard error.
    ///
    /// # Panics
    /// As [`Process::line`].
    pub async fn error_line(&mut self, text: &str, within: Duration) -> String {
        match self.stderr.find(text, within).await {
            Some(line) => line,
            None => panic!("no error line with {text:?} came within {within:?}; {}", self.report()),
        }
    }

    /// Waits up to `within` for the program to exit. A timeout is not an error.
    pub(crate) async fn wait_for_exit(&mut self, within: Duration) {
        let _ = tokio::time::timeout(within, self.wait()).await;
    }

    /// Waits for a line with `text` on standard output. Returns `false` on timeout, or if the output ends
    /// first.
    pub(crate) async fn wait_for_stdout(&mut self, text: &str, within: Duration) -> bool {
        self.stdout.find(text, within).await.is_some()
    }

    /// Like [`Self::wait_for_stdout`], but for standard error.
    pub(crate) async fn wait_for_stderr(&mut self, text: &str, within: Duration) -> bool {
        self.stderr.find(text, within).await.is_some()
    }

    /// Returns what the program has printed so far, on standard output and on standard error.
    #[must_use]
    pub fn printed(&self) -> (String, String) {
        (self.stdout.all().join("\n"), self.stderr.all().join("\n"))
    }

    /// Returns a reader of the program's standard output, from the first line on. It stays usable after the
    /// process is dropped.
    #[must_use]
    pub fn stdout(&self) -> Lines {
        self.stdout.clone_from_start()
    }

    /// Like [`stdout`](Self::stdout), but for standard error.
    #[must_use]
    pub fn stderr(&self) -> Lines {
        self.stderr.clone_from_start()
    }

    /// Writes a line to the program's standard input. Blocks while the pipe is full.
    ///
    /// # Errors
    /// If stdin is not piped, or has been closed.
    pub fn write_line(&mut self, line: &str) -> io::Result<()> {
        let input = self.child.stdin.as_mut().ok_or_else(|| io::Error::other("stdin is not an open pipe"))?;
        input.write_all(format!("{line}\n").as_bytes())
    }

    /// Closes the program's standard input.
    pub fn close_input(&mut self) {
        self.child.stdin = None;
    }

    /// Sends a signal to the program, but not to its children. Does nothing if it has ended.
    pub fn signal(&self, signal: Signal) {
        // A child keeps its pid until it is reaped, so the signal cannot hit another process.
        if self.status.is_none() {
            let _ = rustix::process::kill_process(self.pid, signal);
        }
    }

    /// Pauses the program and its descendants with SIGSTOP, and blocks until the signal has taken effect.
    pub fn pause(&self) {
        let mut paused = Vec::new();
        // A process may fork before it stops, so repeat until a scan finds no new descendant.
        loop {
            let tree = if self.status.is_none() { family::process_tree(self.pid) } else { Vec::new() };
            let running: Vec<_> = tree.into_iter().filter(|member| !paused.contains(member)).collect();
            if running.is_empty() {
                break;
            }
            for member in &running {
                let _ = rustix::process::kill_process(*member, Signal::STOP);
            }
            for member in &running {
                family::wait_until_stopped(*member);
            }
            paused.extend(running);
        }

        // Also stop the group, because the scan misses orphans, and finds no descendants without `/proc`.
        let _ = rustix::process::kill_process_group(self.pid, Signal::STOP);
        family::wait_until_stopped(self.pid);
    }

    /// Resumes the program and everything it started.
    pub fn resume(&self) {
        self.signal_tree(Signal::CONT);
    }

    /// Kills the program and everything it started, as a crash of the machine would.
    pub fn kill(&self) {
        self.signal_tree(Signal::KILL);
    }

    /// Returns whether the program has not exited yet. A paused program counts as running.
    #[must_use]
    pub fn is_running(&mut self) -> bool {
        self.try_wait().is_none()
    }

    /// Waits for the program to exit.
    ///
    /// # Panics
    /// If it does not end in time.
    pub async fn exit(&mut self, within: Duration) -> ExitStatus {
        let status = tokio::time::timeout(within, self.wait()).await;
        status.unwrap_or_else(|_| panic!("it did not end within {within:?}; {}", self.report()))
    }

    /// Like [`exit`](Self::exit), but blocks the thread, for a test without a runtime.
    ///
    /// # Panics
    /// If it does not end in time.
    #[track_caller]
    pub fn blocking_exit(&mut self, within: Duration) -> ExitStatus {
        match blocking_poll_within(within, || self.try_wait()) {
            Some(status) => status,
            None => panic!("it did not end within {within:?}; {}", self.report()),
        }
    }

    /// Waits for the program to exit, without a time limit. This method is cancel safe.
    pub async fn wait(&mut self) -> ExitStatus {
        loop {
            if let Some(status) = self.try_wait() {
                return status;
            }
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    }

    /// Reaps the child if it has exited, and records its status.
    fn try_wait(&mut self) -> Option<ExitStatus> {
        self.status = self.child.try_wait().expect("only this value waits for its child");
        self.status
    }

    /// Sends a signal to the program, its descendants and its process group.
    fn signal_tree(&self, signal: Signal) {
        if self.status.is_none() {
            // Signal each descendant, because some programs put their children into separate groups.
            for member in family::process_tree(self.pid) {
                let _ = rustix::process::kill_process(member, signal);
            }
        }
        let _ = rustix::process::kill_process_group(self.pid, signal);
    }

    /// Returns everything that the program has printed, for the message of a failed test.
    #[must_use]
    pub fn report(&self) -> String {
        let stdout = self.stdout.text();
        let stderr = self.stderr.text();
        format!("process {} printed\n--- stdout ---\n{stdout}\n--- stderr ---\n{stderr}", self.pid)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        // The child is reaped here, so that its directory can be removed afterwards.
        let _ = self.child.wait();
        self.guard.disarm();
    }
}

/// Creates a named pipe, by the program `mkfifo`, because rustix has no call for that on macOS.
///
/// # Panics
/// If it cannot be created.
#[doc(hidden)]
pub fn make_fifo(path: &std::path::Path) {
    let result = Command::new("mkfifo").args(["-m", "600"]).arg(path).status();
    assert!(result.is_ok_and(|status| status.success()), "cannot create the pipe {}", path.display());
}

/// Returns whether [`Process::role`] started this process to run that test.
#[must_use]
pub fn is_role(test: &str) -> bool {
    std::env::var(ROLE_VARIABLE).is_ok_and(|role| role == test)
}
