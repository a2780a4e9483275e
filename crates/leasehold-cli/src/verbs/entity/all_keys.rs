//! `entity versions` and `entity keep-history`, which go through all keys of a kind.
//!
//! A *kind* is all entities of one type. An entity's *history* has an entry for each run of its handler,
//! which expires after a retention time.

use super::{EntityCommands, print, print_change};
use crate::{exit::Exit, say, verbs::status::table};
use leasehold_entity::extension::admin::{Retention, RetentionPreview, Shortening};
use serde_json::json;
use std::time::Duration;
use tokio::time::Instant;

/// How often `keep-history` reports its progress. A shorter run prints only its result.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

impl EntityCommands {
    /// Prints how many stored states there are of each version.
    pub(super) async fn versions(&self, kind: &str) -> Result<(), Exit> {
        let counts = self.admin.versions(kind).await?.into_iter();
        if self.json {
            let line = |(version, states)| format!("{}\n", json!({ "version": version, "states": states }));
            return print(&counts.map(line).collect::<String>());
        }
        let rows = counts.map(|(version, states)| [version.to_string(), states.to_string()]);
        print(&table::render(["VERSION", "STATES"], rows))
    }

    /// Applies the retention time `keep_for` to the existing history entries, and prints how many changed.
    /// `shortening` controls whether an entry's expiry may be brought forward.
    pub(super) async fn keep_history(
        &self,
        kind: &str,
        keep_for: Duration,
        shortening: Shortening,
    ) -> Result<(), Exit> {
        let mut reported_at = Instant::now();
        let report_progress = |so_far| {
            if reported_at.elapsed() >= PROGRESS_INTERVAL {
                say::note(format_args!("so far: {}", summary(so_far)));
                reported_at = Instant::now();
            }
        };
        let retention = self.admin.keep_history(kind, keep_for, shortening, report_progress).await?;
        let text = summary(retention) + &shorten_hint(retention.kept_longer);
        print_change(&self.line(&json!(retention), &text))
    }

    /// Prints what [`keep_history`](Self::keep_history) would change, for `--dry-run`.
    pub(super) async fn preview_retention(
        &self,
        kind: &str,
        keep_for: Duration,
        shortening: Shortening,
    ) -> Result<(), Exit> {
        let preview = self.admin.preview_retention(kind, keep_for, shortening).await?;
        let RetentionPreview { would_extend, would_shorten, would_delete, kept_longer } = preview;
        let text = format!(
            "would extend {would_extend} entries, and shorten {would_shorten}, which deletes {would_delete}{}",
            shorten_hint(kept_longer)
        );
        print(&self.line(&json!(preview), &text))
    }
}

/// Returns a suffix for the summary if some entries outlive the new retention time, or else an empty string.
fn shorten_hint(kept_longer: u64) -> String {
    if kept_longer == 0 {
        return String::new();
    }
    format!("; {kept_longer} expire later than that, which only --shorten changes")
}

fn summary(retention: Retention) -> String {
    format!("extended {} entries, and shortened {}", retention.extended, retention.shortened)
}
