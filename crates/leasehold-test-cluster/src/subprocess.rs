//! Runs a trial in a new process, where no counter or lazy value is left from another run.
//!
//! That process runs the same test function. Its earlier searches return at once what they have returned here, and the present one
//! runs the trial.

use crate::{
    Cluster, replay,
    search::Findings,
    trial::{Outcome, Trial},
};
use leasehold::BoxError;
use serde::{Deserialize, Serialize};
use std::{
    cell::RefCell,
    fs,
    io::Write,
    path::PathBuf,
    process::{Command, Stdio},
    sync::OnceLock,
    thread,
};

/// Names the folder of the two files.
const VARIABLE: &str = "LEASEHOLD_TRIAL";
const REQUEST: &str = "request.json";
const OUTCOME: &str = "outcome.json";

/// In the process of a trial, what its parent has asked for.
static REQUESTED: OnceLock<Request> = OnceLock::new();

thread_local! {
    /// What the searches of this test have returned.
    static EARLIER: RefCell<Vec<Findings>> = RefCell::default();
}

#[derive(Serialize, Deserialize)]
struct Request {
    earlier: Vec<Findings>,
    trial: Trial,
    shows_all: bool,
}

/// The present search of the calling test.
pub(crate) struct Launcher {
    test: String,
    earlier: Vec<Findings>,
}

impl Launcher {
    /// The test harness names a test's thread after it.
    pub(crate) fn new() -> Self {
        Self {
            test: thread::current().name().unwrap_or_default().into(),
            earlier: EARLIER.with_borrow(Clone::clone),
        }
    }

    pub(crate) fn run(&self, trial: &Trial, shows_all: bool) -> Outcome {
        let request = Request { earlier: self.earlier.clone(), trial: trial.clone(), shows_all };
        self.launch(&request).unwrap_or_else(|error| Outcome {
            failure: Some(error.to_string()),
            log: format!("{error}\n"),
            ..Outcome::default()
        })
    }

    fn launch(&self, request: &Request) -> Result<Outcome, BoxError> {
        let folder = tempfile::tempdir()?;
        fs::write(folder.path().join(REQUEST), serde_json::to_vec(request)?)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["--exact", &self.test, "--include-ignored", "--nocapture", "--quiet"]);
        let ended = command.env(VARIABLE, folder.path()).stdin(Stdio::null()).output()?;
        let output = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).replacen(
            "\nrunning 1 test\n",
            "",
            1,
        );
        match fs::read(folder.path().join(OUTCOME)) {
            Ok(json) => Ok(Outcome { output, ..serde_json::from_slice(&json)? }),
            Err(_) if ended.status.success() => Err(format!(
                "with `exact_replay!`, call `run` on the thread of a `#[test]`, and not on {:?}",
                self.test
            )
            .into()),
            Err(_) => Err(format!("its process has ended with {}:\n{output}", ended.status).into()),
        }
    }
}

pub(crate) fn remember(findings: &Findings) {
    EARLIER.with_borrow_mut(|earlier| earlier.push(findings.clone()));
}

/// `None` unless this is the process of a trial. There, it returns only from the earlier searches.
pub(crate) fn serve(test: &(impl AsyncFn(&Cluster) -> Result<(), BoxError> + Sync)) -> Option<Findings> {
    let folder = PathBuf::from(std::env::var_os(VARIABLE)?);
    // The request grows with each search, so a long test must not parse it for each.
    let Request { earlier, trial, shows_all } = REQUESTED.get_or_init(|| {
        let request = fs::read(folder.join(REQUEST)).expect("the parent has written the request");
        serde_json::from_slice(&request).expect("the parent is this program")
    });
    if let Some(findings) = earlier.get(EARLIER.with_borrow(Vec::len)) {
        return Some(findings.clone());
    }
    // A new thread, because this one has drawn the keys of its hash maps.
    let run = || {
        replay::begin(trial.seed);
        trial.run(*shows_all, test)
    };
    let outcome = thread::scope(|scope| scope.spawn(run).join()).expect("a trial catches its panics");
    let json = serde_json::to_vec(&outcome).expect("texts and numbers can be written");
    fs::write(folder.join(OUTCOME), json).expect("the parent keeps the folder");
    let _ = std::io::stdout().flush();
    std::process::exit(0)
}
