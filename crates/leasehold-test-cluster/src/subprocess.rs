//! Runs a trial in a new process, where no counter or lazy value is left from another run.
//!
//! The child process runs the same test function, which may contain several seed searches (calls of `run`).
//! Earlier searches immediately return the findings that they had in the parent, and the current search runs
//! the trial.
//!
//! A *trial* is one run of the test with one seed. Parent and child communicate through files in a temporary
//! directory: the parent writes the request, and the child writes its log (the journal) and its outcome.

mod platform;

use crate::{
    faults::host_name,
    findings::Findings,
    journal::{Detail, Journal},
    panics, replay,
    report::Reporter,
    simulation::{self, Test},
    trial::{Outcome, Trial},
    watchdog::{self, CHECK_INTERVAL},
};
use leasehold::BoxError;
use serde::{Deserialize, Serialize};
use std::{
    cell::RefCell,
    collections::VecDeque,
    fs,
    io::{self, ErrorKind, Read},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{Arc, OnceLock},
    thread,
    time::Duration,
};

/// The environment variable that gives the child the directory of the three files below.
const TRIAL_DIR_VARIABLE: &str = "LEASEHOLD_TRIAL";
const REQUEST_FILE: &str = "request.json";
/// This file exists once the process has reached its trial.
const JOURNAL_FILE: &str = "journal.json";
const OUTCOME_FILE: &str = "outcome.json";
/// The limit on the retained tail of a child's output. A hung run may print indefinitely.
const MAX_OUTPUT_BYTES: usize = 1 << 20;

/// The parent's request. Set only in a child process.
static PARENT_REQUEST: OnceLock<Request> = OnceLock::new();

thread_local! {
    /// The findings of the seed searches that this test has completed.
    static EARLIER_FINDINGS: RefCell<Vec<Findings>> = RefCell::default();
}

/// What the parent asks a child to run.
#[derive(Serialize, Deserialize)]
struct Request {
    /// The findings of the test's earlier searches, which the child does not repeat.
    earlier: Vec<Findings>,
    trial: Trial,
    detail: Detail,
}

/// Launches the child processes for one seed search of the calling test.
pub(crate) struct Launcher {
    test_name: String,
    earlier: Vec<Findings>,
    reporter: Reporter,
}

/// How the process of a trial has ended.
enum ChildExit {
    /// The process has written its outcome.
    Reported(Outcome),
    /// The process has died, for example by a stack overflow, an abort or a signal.
    Died(Outcome),
}

impl Launcher {
    /// Creates a launcher. Must be called on the test's thread, whose name identifies the test.
    pub(crate) fn new() -> Self {
        Self {
            test_name: thread::current().name().unwrap_or_default().into(),
            earlier: EARLIER_FINDINGS.with_borrow(Clone::clone),
            reporter: Reporter::new(),
        }
    }

    /// Runs a trial in a child process. A child that cannot be launched counts as a failure of the trial.
    pub(crate) fn run(&self, trial: &Trial) -> Outcome {
        match self.launch(trial, Detail::Lines) {
            Ok(ChildExit::Reported(outcome)) => outcome,
            // Rerun with each time slice (turn) recorded, to find out which simulated host was running when
            // the process died. The rerun counts only if its digest shows that it logged the same lines.
            Ok(ChildExit::Died(first)) => match self.launch(trial, Detail::LinesAndTurns) {
                Ok(ChildExit::Died(second)) if second.digest == first.digest => second,
                _ => first,
            },
            Err(error) => Outcome { failure: Some(error.to_string()), ..Outcome::default() },
        }
    }

    /// Starts one child process for `trial`, and waits for it. `detail` is how much its journal records.
    fn launch(&self, trial: &Trial, detail: Detail) -> Result<ChildExit, BoxError> {
        let dir = tempfile::tempdir()?;
        let request = Request { earlier: self.earlier.clone(), trial: trial.clone(), detail };
        fs::write(dir.path().join(REQUEST_FILE), serde_json::to_vec(&request)?)?;

        let (socket, [stdout, stderr]) = platform::output_socket()?;
        let child = Command::new(std::env::current_exe()?)
            .args(["--exact", &self.test_name, "--include-ignored", "--nocapture", "--quiet"])
            .env(TRIAL_DIR_VARIABLE, dir.path())
            .stdin(Stdio::piped())
            .stdout(stdout)
            .stderr(stderr)
            .spawn()?;

        let journal_path = dir.path().join(JOURNAL_FILE);
        let (status, output) = self.wait(child, socket, &journal_path)?;
        if let Ok(json) = fs::read(dir.path().join(OUTCOME_FILE)) {
            return Ok(ChildExit::Reported(Outcome { output, ..serde_json::from_slice(&json)? }));
        }

        self.outcome_from_journal(&journal_path, status, output).map(ChildExit::Died)
    }

    /// Reconstructs the outcome of a child that has written none. Fails if the child never reached its trial.
    fn outcome_from_journal(
        &self,
        journal_path: &Path,
        status: ExitStatus,
        output: String,
    ) -> Result<Outcome, BoxError> {
        let mut failure = format!("its process has ended with {status}");
        let Ok(journal) = Journal::read(journal_path) else {
            // The harness exits successfully if no test has the name of the calling thread.
            let message = if status.success() {
                format!(
                    "with `exact_replay!`, call `run` on the thread of a `#[test]`, and not on {:?}",
                    self.test_name
                )
            } else {
                format!("{failure}, before the call of `run`:\n{output}")
            };
            return Err(message.into());
        };
        if let Some(turn) = journal.turn() {
            failure += &format!(", in the turn of {}", host_name(turn.host));
        }
        Ok(Outcome { output, ..Outcome::from_journal(&journal, failure) })
    }

    /// Waits for the child to exit, and returns its status and output. Does not wait for EOF, because a
    /// grandchild may hold the socket open.
    fn wait(
        &self,
        mut child: Child,
        mut socket: platform::Socket,
        journal_path: &Path,
    ) -> io::Result<(ExitStatus, String)> {
        // The child exits when this pipe closes, so it cannot outlive this process.
        let _child_stdin = child.stdin.take();
        socket.set_read_timeout(Some(CHECK_INTERVAL))?;

        let time_limit = watchdog::hang_timeout();
        // The total time of the reads that have timed out.
        let mut silent_time = Duration::ZERO;
        let mut output = OutputTail::default();
        let status = loop {
            match output.read_from(&mut socket) {
                Ok(0) => break child.wait()?,
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    silent_time += CHECK_INTERVAL;
                    // The watchdog starts only with the trial. The test's setup may legitimately be slow, so
                    // only warn.
                    if silent_time == time_limit && !journal_path.exists() {
                        self.reporter.announce(&format!(
                            "the process of a seed has not reached the call of `run` after {time_limit:?}. \
                             It runs the test function again, so it may wait for a lock or a port that the \
                             test holds."
                        ));
                    }
                }
                Err(error) => return Err(error),
            }
            if let Some(status) = child.try_wait()? {
                break status;
            }
        };

        // Collect the output that is still buffered in the socket.
        socket.set_nonblocking(true)?;
        while let Ok(1..) = output.read_from(&mut socket) {}
        Ok((status, output.into_text()))
    }
}

/// The last bytes that a process has printed.
#[derive(Default)]
struct OutputTail {
    bytes: VecDeque<u8>,
    omitted_bytes: usize,
}

impl OutputTail {
    /// Reads once, and discards the oldest bytes beyond the limit. Returns the number of bytes read.
    fn read_from(&mut self, stream: &mut impl Read) -> io::Result<usize> {
        let mut buffer = [0; 8192];
        let length = stream.read(&mut buffer)?;
        self.bytes.extend(&buffer[..length]);
        let excess = self.bytes.len().saturating_sub(MAX_OUTPUT_BYTES);
        self.bytes.drain(..excess);
        self.omitted_bytes += excess;
        Ok(length)
    }

    /// Returns the output without the banner of the test harness.
    fn into_text(mut self) -> String {
        let text =
            String::from_utf8_lossy(self.bytes.make_contiguous()).replacen("\nrunning 1 test\n", "", 1);
        if self.omitted_bytes == 0 {
            text
        } else {
            format!("({} bytes are left out)\n{text}", self.omitted_bytes)
        }
    }
}

/// Records the findings of a completed search, for the child processes of later searches.
pub(crate) fn remember(findings: &Findings) {
    EARLIER_FINDINGS.with_borrow_mut(|earlier| earlier.push(findings.clone()));
}

/// Handles a seed search in a child process: returns the recorded findings of an earlier search, or runs the
/// requested trial and exits. Returns `None` in the parent.
pub(crate) fn serve(test: &Test<'_>) -> Option<Findings> {
    let dir = PathBuf::from(std::env::var_os(TRIAL_DIR_VARIABLE)?);
    // Parse the request only once, because it holds the findings of all earlier searches and can be large.
    let Request { earlier, trial, detail } = PARENT_REQUEST.get_or_init(|| {
        let request = fs::read(dir.join(REQUEST_FILE)).expect("the parent has written the request");
        exit_with_parent(dir.clone());
        serde_json::from_slice(&request).expect("the parent is this program")
    });
    let search_index = EARLIER_FINDINGS.with_borrow(Vec::len);
    if let Some(findings) = earlier.get(search_index) {
        return Some(findings.clone());
    }

    let journal =
        Arc::new(Journal::create(&dir.join(JOURNAL_FILE), *detail).expect("the parent keeps the folder"));
    let report_and_exit = |outcome: Outcome| {
        let json = serde_json::to_vec(&outcome).expect("texts and numbers can be written");
        // Exit even if the write fails, because nothing else would end a run that hangs.
        let result = fs::write(dir.join(OUTCOME_FILE), json);
        std::process::exit(i32::from(result.is_err()))
    };
    // If the trial hangs, the watchdog reports that from its own thread.
    let outcome = on_new_thread(|| {
        watchdog::watch(&journal, report_and_exit, || run_deterministically(trial, &journal, test))
    });
    report_and_exit(outcome);
    unreachable!("the process has ended")
}

/// Runs a trial in the current process, with the deterministic setup of a child but no watchdog.
pub(crate) fn run_here(trial: &Trial, test: &Test<'_>) -> Outcome {
    on_new_thread(|| run_deterministically(trial, &Arc::default(), test))
}

/// Calls the closure on a new thread, and waits for it. A trial cannot use the test's own thread, which has
/// already seeded its hash maps and may be inside a runtime.
pub(crate) fn on_new_thread(run: impl FnOnce() -> Outcome + Send) -> Outcome {
    thread::scope(|scope| scope.spawn(run).join()).expect("a trial catches its panics")
}

/// Runs a trial under exact replay of its seed, and records the panics of all threads in `journal`.
fn run_deterministically(trial: &Trial, journal: &Arc<Journal>, test: &Test<'_>) -> Outcome {
    panics::record_all_threads(journal);
    replay::begin(trial.seed);
    simulation::run(trial, journal, test)
}

/// Spawns a thread that exits this process when the parent dies, which closes standard input. The thread
/// first removes `dir`, because a killed parent cannot.
fn exit_with_parent(dir: PathBuf) {
    thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        for file in [REQUEST_FILE, JOURNAL_FILE, OUTCOME_FILE] {
            let _ = fs::remove_file(dir.join(file));
        }
        let _ = fs::remove_dir(dir);
        std::process::exit(1)
    });
}

#[test]
fn long_output_keeps_only_its_tail() {
    let mut stream = io::repeat(b'x').take(3 * MAX_OUTPUT_BYTES as u64).chain(&b"the end"[..]);
    let mut output = OutputTail::default();
    while output.read_from(&mut stream).unwrap() > 0 {}
    let text = output.into_text();
    assert!(text.len() < 2 * MAX_OUTPUT_BYTES && text.contains("left out") && text.ends_with("the end"));
}
