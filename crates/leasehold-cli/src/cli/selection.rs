//! The options that select the work on which an `entity` subcommand acts.
//!
//! An *entity* is a persistent virtual actor, identified by a key. Its *work* is what it has yet to handle:
//! its messages, timers, tasks and alarm. A *kind* is all entities of one type.

use super::duration;
use clap::Args;
use std::time::Duration;

/// The clap ids of all fields of [`Filter`], for the rules on conflicting arguments in [`Repair`].
const FILTER_ARG_IDS: [&str; 9] =
    ["key", "prefix", "trigger", "variant", "name", "error", "older_than", "newer_than", "group"];

/// The number of hexadecimal digits in the id of a group of failures.
const GROUP_ID_LEN: usize = 8;

/// Work is selected if all given options hold for it.
#[derive(Debug, Args)]
pub struct Filter {
    /// Only the work of this key.
    #[arg(long, allow_hyphen_values = true)]
    pub key: Option<String>,
    /// Only the work of keys that begin with this text.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_non_empty)]
    pub prefix: Option<String>,
    /// Only work of this sort. A result is that of a task.
    #[arg(long, value_parser = ["message", "timer", "task", "result", "alarm"])]
    pub trigger: Option<String>,
    /// Only work with this variant of the protocol, or tasks of this kind.
    #[arg(long, value_parser = parse_non_empty)]
    pub variant: Option<String>,
    /// Only timers, tasks and results with this name.
    #[arg(long, allow_hyphen_values = true, value_parser = parse_non_empty)]
    pub name: Option<String>,
    /// Only work whose latest error contains this text.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, value_parser = parse_non_empty)]
    pub error: Option<String>,
    /// Only work that first failed at least so long ago. A message or task without a failure counts from when it was sent.
    ///
    /// Other work without a recorded failure has no age, so this option and --newer-than leave it out.
    #[arg(long, value_name = "DUR", value_parser = duration::age, allow_hyphen_values = true)]
    pub older_than: Option<Duration>,
    /// Only work that first failed less than so long ago.
    #[arg(long, value_name = "DUR", value_parser = duration::span, allow_hyphen_values = true)]
    pub newer_than: Option<Duration>,
    /// Only the work of this group, as `failures` prints it.
    #[arg(long, value_name = "ID", value_parser = parse_group_id)]
    pub group: Option<String>,
}

/// What `retry`, `set-aside`, `revive` and `drop` act on.
#[derive(Debug, Args)]
pub struct Repair {
    /// The kind.
    pub kind: String,
    /// The ids, as `dead-letters` and `show` print them.
    #[arg(value_name = "ID", conflicts_with = "all", conflicts_with_all = FILTER_ARG_IDS)]
    #[arg(required_unless_present = "all", required_unless_present_any = FILTER_ARG_IDS)]
    pub ids: Vec<i64>,
    /// All work of the kind to which this command applies.
    #[arg(long, conflicts_with_all = FILTER_ARG_IDS)]
    pub all: bool,
    /// A part of that work.
    #[command(flatten)]
    pub filter: Filter,
    /// Only count what would change.
    #[arg(long)]
    pub dry_run: bool,
}

/// Refuses an empty value, so that an unset shell variable does not select everything.
fn parse_non_empty(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("it must not be empty") } else { Ok(text.to_owned()) }
}

fn parse_group_id(text: &str) -> Result<String, &'static str> {
    if text.len() == GROUP_ID_LEN && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        Ok(text.to_ascii_lowercase())
    } else {
        Err("a group has the eight hexadecimal digits that `leasehold entity failures` prints")
    }
}
