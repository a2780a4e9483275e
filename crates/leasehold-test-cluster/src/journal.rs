//! Records a run where other threads and processes can read it, so that a run that hangs or dies still gets a
//! report.

use crate::{faults::Host, lock};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
    sync::{Mutex, OnceLock},
    time::Duration,
};

/// How many lines of one turn are kept. An endless loop that logs would fill the memory before the watchdog
/// ends it.
const MAX_LINES_PER_TURN: usize = 10_000;

/// One time slice of a simulated process: its start in simulated time, and its host. It is unrelated to the
/// turns of entities.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Turn {
    pub(crate) at: Duration,
    pub(crate) host: Host,
}

/// Where a line comes from. A report selects its lines by this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Source {
    /// A fault begins. It has a number if the seed has planned it.
    Fault(Option<u32>),
    /// The test cluster, or the user's code.
    Test,
    /// A warning or error from a library, or the acquisition of a lease. Such messages explain most failures.
    Notable,
    /// Any other message of a library.
    Library,
}

/// One line of the log, with its simulated time.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Line {
    pub(crate) at: Duration,
    pub(crate) source: Source,
    pub(crate) text: String,
}

/// Which entries a journal writes to its file.
#[derive(Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Detail {
    #[default]
    Lines,
    /// Also records the turns. That shows which host was running when the real process died, but costs a
    /// system call for each turn.
    LinesAndTurns,
}

/// One JSON line of the journal's file.
#[derive(Serialize, Deserialize)]
enum Entry {
    Turn(Turn),
    Line(Line),
}

/// The log of one run, and the turn that it has reached.
#[derive(Default)]
pub(crate) struct Journal {
    /// The first panic of any task or thread.
    pub(crate) panic: OnceLock<String>,
    state: Mutex<State>,
    /// A copy for the parent process, which reads it if this process dies.
    file: Option<File>,
    detail: Detail,
}

/// The contents of a [`Journal`] in memory.
#[derive(Default)]
struct State {
    turn: Option<Turn>,
    lines: Vec<Line>,
    /// How many lines the current turn has logged, including the discarded ones.
    lines_in_turn: usize,
}

impl Journal {
    /// Creates a journal that is also written to a file.
    pub(crate) fn create(path: &Path, detail: Detail) -> io::Result<Self> {
        Ok(Self { file: Some(File::create(path)?), detail, ..Self::default() })
    }

    /// Reads the journal of another process, up to the first entry that cannot be parsed. The death of that
    /// process may have truncated the last one.
    pub(crate) fn read(path: &Path) -> io::Result<Self> {
        let mut state = State::default();
        let json = fs::read(path)?;
        let entries = serde_json::Deserializer::from_slice(&json).into_iter::<Entry>();
        for entry in entries.map_while(Result::ok) {
            match entry {
                Entry::Turn(turn) => state.turn = Some(turn),
                Entry::Line(line) => state.lines.push(line),
            }
        }
        Ok(Self { state: state.into(), ..Self::default() })
    }

    /// Records the start of a turn, and resets the count of its lines.
    pub(crate) fn begin_turn(&self, turn: Turn) {
        let mut state = lock(&self.state);
        state.turn = Some(turn);
        state.lines_in_turn = 0;
        if self.detail == Detail::LinesAndTurns {
            self.write(|| Entry::Turn(turn));
        }
    }

    /// Appends a line. Beyond the limit of a turn, only faults are kept, because the outcome of a run that
    /// hangs or dies is reconstructed from them.
    pub(crate) fn push(&self, mut line: Line) {
        let mut state = lock(&self.state);
        state.lines_in_turn += 1;
        if state.lines_in_turn > MAX_LINES_PER_TURN && !matches!(line.source, Source::Fault(_)) {
            return;
        }
        if state.lines_in_turn == MAX_LINES_PER_TURN {
            line.text += " (further messages of this turn are left out)";
        }
        self.write(|| Entry::Line(line.clone()));
        state.lines.push(line);
    }

    /// Returns the most recent turn.
    pub(crate) fn turn(&self) -> Option<Turn> {
        lock(&self.state).turn
    }

    pub(crate) fn lines(&self) -> Vec<Line> {
        lock(&self.state).lines.clone()
    }

    /// Appends an entry to the journal's file, if it has one.
    fn write(&self, entry: impl FnOnce() -> Entry) {
        if let Some(mut file) = self.file.as_ref()
            && let Ok(mut json) = serde_json::to_vec(&entry())
        {
            json.push(b'\n');
            // Only the report about a dead process needs the file, so a full disk must not fail the run.
            let _ = file.write_all(&json);
        }
    }
}

#[test]
fn limits_lines_per_turn() {
    let journal = Journal::default();
    let line = Line { at: Duration::ZERO, source: Source::Test, text: "again".into() };
    for _ in 0..2 * MAX_LINES_PER_TURN {
        journal.push(line.clone());
    }
    assert!(journal.lines().last().unwrap().text.ends_with("are left out)"));
    journal.begin_turn(Turn::default());
    journal.push(line);
    assert_eq!(journal.lines().len(), MAX_LINES_PER_TURN + 1);
}
