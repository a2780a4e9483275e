//! A progress line on the terminal for long listings.

use futures_util::{Stream, StreamExt};
use std::{
    io::{IsTerminal, Write, stderr},
    time::Duration,
};
use tokio::time::{Instant, sleep_until};

/// The delay before the line first appears, so that a quick listing shows none.
const SHOW_AFTER: Duration = Duration::from_millis(300);

/// Shows a temporary line on standard error while the caller waits for a page of results.
pub(super) struct Progress {
    /// When the line first appears, or `None` if standard error is not a terminal.
    show_at: Option<Instant>,
}

impl Progress {
    pub(super) fn new() -> Self {
        Self { show_at: stderr().is_terminal().then(|| Instant::now() + SHOW_AFTER) }
    }

    /// Waits for the next page, showing `text` in the meantime. The line is erased before this returns, so
    /// that it does not mix with the caller's output.
    pub(super) async fn next<S: Stream + Unpin>(&self, pages: &mut S, text: &str) -> Option<S::Item> {
        let Some(show_at) = self.show_at else { return pages.next().await };
        tokio::select! {
            biased;
            () = sleep_until(show_at) => {}
            page = pages.next() => return page,
        }
        // The line is only cosmetic, so write errors are ignored.
        let line = format!("leasehold: {text}");
        let _ = stderr().write_all(format!("{line}\r").as_bytes());
        let page = pages.next().await;
        let _ = stderr().write_all(format!("{}\r", " ".repeat(line.len())).as_bytes());
        page
    }
}
