//! An asynchronous connection to PostgreSQL through `psql`. A test can poll with it without blocking the
//! tasks that it waits for.

use std::process::{Command, Stdio};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout},
};

/// The line that `psql` is told to echo after each result, so that the reader knows where the result ends.
const END_MARKER: &str = "leasehold-testkit-end-of-answer";

/// One connection as the superuser: see [`PostgresServer::session`](super::PostgresServer::session). It is
/// closed on drop.
#[derive(Debug)]
pub struct Session {
    /// `None` after a statement has failed, which makes `psql` exit.
    psql: Option<Child>,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Session {
    pub(super) fn start(command: Command) -> Self {
        let mut command = tokio::process::Command::from(command);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        // Notices are turned off, because standard error is read only at the end, and its pipe could fill up.
        command.env("PGOPTIONS", "-c client_min_messages=error");
        let mut psql = command.spawn().expect("psql starts");
        let input = psql.stdin.take().expect("a pipe");
        let output = BufReader::new(psql.stdout.take().expect("a pipe")).lines();
        Self { psql: Some(psql), input, output }
    }

    /// Runs statements, each in its own transaction. Returns one line for each row, with `|` between columns.
    ///
    /// This method is not cancel safe. After cancelling it, drop the session, or the next call would read the
    /// stale result.
    ///
    /// # Panics
    /// If a statement fails, or the connection ends.
    pub async fn sql(&mut self, statements: &str) -> String {
        // A write error means that `psql` has exited. Ignore it, and report the message of `psql` below.
        let _ = self.input.write_all(format!("{statements}\n;\n\\echo {END_MARKER}\n").as_bytes()).await;
        let mut rows = Vec::new();
        while let Some(line) = self.output.next_line().await.expect("an answer in UTF-8") {
            if line == END_MARKER {
                return rows.join("\n").trim_end().to_owned();
            }
            rows.push(line);
        }
        let psql = self.psql.take().expect("no statement has failed before");
        let output = psql.wait_with_output().await.expect("psql ends");
        panic!("{statements}\n{}", String::from_utf8_lossy(&output.stderr).trim());
    }

    /// Closes the connection, and waits until `psql` has exited.
    pub async fn close(self) {
        drop(self.input);
        if let Some(mut psql) = self.psql {
            let _ = psql.wait().await;
        }
    }
}
