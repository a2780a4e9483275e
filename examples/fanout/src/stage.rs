//! Replicas as processes: this program started again, in another part.

use super::{
    args::Args,
    chronicle::{Chronicle, Entry},
    report::Report,
};
use leasehold_examples_common::{
    clock::Stamp,
    hold,
    process::{self, Signal},
};
use std::{
    io::{self, PipeWriter, Write},
    net::SocketAddr,
    path::PathBuf,
    process::ExitStatus,
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    task::JoinHandle,
};

/// What all replicas of a run share.
#[derive(Debug, Clone)]
pub struct Stage {
    /// The arguments of the run, with the store filled in.
    pub args: Args,
    /// Where the parent serves the feed.
    pub upstream: SocketAddr,
    /// Where journals are.
    pub dir: PathBuf,
    /// Where everything is written down.
    pub chronicle: Chronicle,
}

/// A running replica. Dropping it kills its process.
#[derive(Debug)]
pub struct Player {
    id: String,
    process: Child,
    pid: u32,
    input: PipeWriter,
    /// Copies its reports into the chronicle, until its output ends.
    reports: JoinHandle<()>,
    chronicle: Chronicle,
}

impl Stage {
    /// Starts the replica `id`.
    ///
    /// # Errors
    /// When the process cannot be started.
    pub fn start(&self, id: &str) -> io::Result<Player> {
        let (stdin, input) = io::pipe()?;
        let mut process = Command::from(process::command()?)
            .args(["--replica", id, "--upstream", &self.upstream.to_string(), "--store", self.store()])
            .args(["--ttl", &format!("{}ms", self.args.ttl.as_millis()), "--journal"])
            .arg(self.dir.join(format!("{id}.journal")))
            .stdin(stdin)
            .kill_on_drop(true)
            .spawn()?;
        let pid = process.id().expect("nobody has waited for it");
        let mut lines = BufReader::new(process.stdout.take().expect("it is piped")).lines();
        let stage = self.clone();
        let who = id.to_owned();
        let reports = tokio::spawn(async move {
            while let Ok(Some(line)) = lines.next_line().await {
                stage.listen(&who, &line);
            }
        });
        Ok(Player { id: id.to_owned(), process, pid, input, reports, chronicle: self.chronicle.clone() })
    }

    /// The URL of the store.
    #[must_use]
    pub fn store(&self) -> &str {
        self.args.store.as_deref().unwrap_or_default()
    }

    fn listen(&self, who: &str, text: &str) {
        let (at, what) = serde_json::from_str(text).unwrap_or_else(|_| {
            (Stamp::now(), Report::Trouble { what: format!("said something else than a report: {text}") })
        });
        self.chronicle.enter(Entry { at, who: who.to_owned(), what });
    }
}

impl Player {
    /// Asks a leader to stop between its next check and its commit, and to report that.
    ///
    /// # Errors
    /// If the process is gone.
    pub fn hold_next_commit(&mut self) -> io::Result<()> {
        writeln!(self.input, "{}", hold::ARM)
    }

    /// Lets it go on from there.
    ///
    /// # Errors
    /// If the process is gone.
    pub fn release(&mut self) -> io::Result<()> {
        writeln!(self.input, "{}", hold::GO)
    }

    /// Sends SIGSTOP. A commit that it has held back is sent as soon as the process runs again.
    ///
    /// # Errors
    /// If the process is gone.
    pub fn pause(&mut self, store: &str) -> io::Result<()> {
        process::pause(self.pid, store)?;
        self.chronicle.note(&self.id, Report::Stopped);
        self.release()
    }

    /// Sends SIGCONT.
    pub fn resume(&self) {
        self.chronicle.note(&self.id, Report::Continued);
        self.signal(Signal::CONT);
    }

    /// Sends SIGKILL, and waits for the exit.
    pub async fn kill(self) {
        // Noted first, because a successor may lead before this process is scheduled again.
        self.chronicle.note(&self.id, Report::Killed);
        self.signal(Signal::KILL);
        self.exit().await;
    }

    /// Sends SIGTERM, and waits for the exit without a time limit. Dropping the future kills the process.
    pub async fn terminate(self) -> ExitStatus {
        self.signal(Signal::TERM);
        // It is still paused if the run was cut short.
        self.signal(Signal::CONT);
        self.exit().await
    }

    fn signal(&self, signal: Signal) {
        // It keeps its id until `exit`, even if it has ended.
        let _ = process::signal(self.pid, signal);
    }

    async fn exit(mut self) -> ExitStatus {
        let status = self.process.wait().await.expect("only this value waits for its child");
        let _ = self.reports.await;
        status
    }
}
