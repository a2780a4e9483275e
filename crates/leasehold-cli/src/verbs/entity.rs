//! `entity`: reads and changes entities and checkpoints in their database.
//!
//! An *entity* is a virtual actor whose state is a database row, addressed by its *kind* (its type) and a
//! key. A *checkpoint* is a value that the holder of a lease has saved, such as its offset in a log.

mod all_keys;
mod failures;
mod inspect;
mod render;
mod repair;
mod selection;

use super::status::table;
use crate::{
    cli::{Checkpoint, Common, Entity, EntityVerb},
    escape,
    exit::Exit,
    say::{self, Unwritten},
    session::{self, Session},
};
use leasehold::LeaseName;
use leasehold_core::{LeaseState, internal::text};
use leasehold_entity::extension::admin::{self, Action, Admin, Error, Options, Shortening, Stored};
use serde_json::{Value, json};
use std::io::Read;

/// How many keys or history entries one request reads, and how many keys one request erases.
const KEYS_PER_PAGE: usize = 1000;
/// The page size for rows with a payload, which can be up to 256 KiB each.
const ROWS_PER_PAGE: usize = 100;
/// How many bytes of input are read at most. This exceeds the size of any valid message or checkpoint.
const MAX_INPUT_BYTES: u64 = 1 << 20;

/// The conversion also prints the error, so that `?` reports it.
impl From<Error> for Exit {
    fn from(error: Error) -> Self {
        say::note(&error);
        match error {
            Error::Usage(_) => Self::Usage,
            Error::Unavailable(_) => Self::Unreachable,
            Error::Unknown(_) => {
                say::note("it is unknown whether the change was made; check before you repeat it");
                Self::Unknown
            }
        }
    }
}

/// Runs a subcommand of `entity`. With `--json`, a write that fails in the database also prints whether it
/// may have taken effect.
pub(super) async fn entity(Entity { verb, at, json }: Entity, common: Common) -> Result<Exit, Exit> {
    let is_write = may_write(&verb);
    let missing = || usage_error("name the database of the entities with --database or LEASEHOLD_DATABASE");
    let url = at.database.filter(|url| !url.is_empty()).ok_or_else(missing)?;
    let url = if is_write { url } else { session::allow_read_only(&url) };
    let command = async {
        let installs_tables = false;
        EntityCommands { admin: Admin::open(&url, installs_tables).await?, json }.perform(verb, common).await
    };
    Box::pin(command).await.map(|()| Exit::Done).map_err(|exit| match exit.may_have_happened() {
        Some(may_have_happened) if is_write && json => {
            say::answer(&format!("{}\n", json!({ "may_have_happened": may_have_happened })), exit)
        }
        _ => exit,
    })
}

/// Returns whether a command may write to the database.
const fn may_write(verb: &EntityVerb) -> bool {
    match verb {
        EntityVerb::Retry(args) | EntityVerb::Revive(args) => !args.repair.dry_run,
        EntityVerb::SetAside { repair, .. } | EntityVerb::Drop(repair) => !repair.dry_run,
        EntityVerb::Rename { .. }
        | EntityVerb::Send { .. }
        | EntityVerb::Erase { .. }
        | EntityVerb::Reset { .. } => true,
        EntityVerb::KeepHistory { dry_run, .. } => !*dry_run,
        _ => false,
    }
}

/// Returns whether a command writes in several steps, so that a signal can leave it half done.
pub(super) const fn writes_in_steps(verb: &EntityVerb) -> bool {
    may_write(verb) && !matches!(verb, EntityVerb::Send { .. } | EntityVerb::Reset { .. })
}

/// The open database and the output format, which all subcommands of `entity` use.
struct EntityCommands {
    admin: Admin,
    json: bool,
}

impl EntityCommands {
    async fn perform(&self, verb: EntityVerb, common: Common) -> Result<(), Exit> {
        match verb {
            EntityVerb::Kinds => self.kinds().await,
            EntityVerb::List { kind, prefix, after, limit } => {
                self.require_kind(&kind).await?;
                let line = |key: &str| self.line(&json!({ "kind": kind, "key": key }), &render::key(key));
                self.list(&kind, prefix, after, limit, line).await
            }
            EntityVerb::Backlog { kind } => self.backlog(&kind).await,
            EntityVerb::Stuck { kind, by, limit } => self.stuck(&kind, by, limit.into()).await,
            EntityVerb::History { kind, key, before, after, limit } => {
                self.history(&kind, &key, before, after, limit).await
            }
            EntityVerb::Show { kind, key, limit } => self.show(&kind, &key, limit.into(), common).await,
            EntityVerb::Send { kind, key, value } => {
                let id = self.admin.send(&kind, &key, &read_input(value)?).await?;
                print_change(&self.line(&json!({ "id": id }), &format!("sent message {id}")))
            }
            EntityVerb::Failures { kind, filter, limit } => self.failures(&kind, &filter, limit).await,
            EntityVerb::DeadLetters { kind, filter, limit } => self.dead_letters(&kind, &filter, limit).await,
            EntityVerb::Retry(args) => self.repair_in_order(Action::Retry, &args).await,
            EntityVerb::Revive(args) => self.repair_in_order(Action::Revive, &args).await,
            EntityVerb::SetAside { repair, waiting } => self.set_aside(&repair, waiting).await,
            EntityVerb::Drop(repair) => self.repair(Action::Drop, &repair, Options::default()).await,
            EntityVerb::Erase { kind, key: keys } => self.erase(&kind, keys).await,
            EntityVerb::Versions { kind } => self.versions(&kind).await,
            EntityVerb::KeepHistory { kind, time, shorten, dry_run } => {
                let shortening = if shorten { Shortening::Allowed } else { Shortening::Forbidden };
                if dry_run {
                    return self.preview_retention(&kind, time, shortening).await;
                }
                self.keep_history(&kind, time, shortening).await
            }
            EntityVerb::Rename { old, new, force } => {
                if !force {
                    ensure_not_served(&self.admin, &old, common).await?;
                }
                self.rename(&old, &new).await
            }
            EntityVerb::Checkpoints { prefix } => self.list_checkpoints(prefix).await,
            EntityVerb::Checkpoint(args) => self.show_checkpoint(&args).await,
            EntityVerb::Reset { of, value, value_version } => {
                self.reset_checkpoint(&of, value, value_version).await
            }
        }
    }

    /// Fails with a usage error if the database has never had this kind.
    async fn require_kind(&self, kind: &str) -> Result<(), Exit> {
        self.admin.layout(kind).await?;
        Ok(())
    }

    async fn kinds(&self) -> Result<(), Exit> {
        let kinds = self.admin.kinds().await?;
        if self.json {
            return print(&kinds.iter().map(|kind| format!("{}\n", json!(kind))).collect::<String>());
        }
        let rows = kinds.into_iter().map(|row| [row.kind, row.group, row.shards.to_string()]);
        print(&table::render(["KIND", "GROUP", "SHARDS"], rows))
    }

    /// Prints one entity, with at most `limit` each of its timers, tasks, messages and dead letters.
    async fn show(&self, kind: &str, key: &str, limit: usize, common: Common) -> Result<(), Exit> {
        // Read one extra row, to learn whether a list is truncated.
        let entity = self.admin.entity(kind, key, limit + 1).await?;
        let causes = self.causes_if_truncated(&entity, limit).await?;
        let has_store = common.store.is_some();
        let owner_result = read_owner(&entity.lease, common).await;
        let owner = match &owner_result {
            Ok(Some(replica)) => Some(replica.as_str()),
            _ if !has_store && !self.json => Some("unknown without --store"),
            _ => None,
        };
        let render_entity = if self.json { render::entity_json } else { render::entity_text };
        print(&render_entity(&entity, &causes, owner, limit))?;
        // The entity is printed even if the store has failed, but the exit status reports that failure.
        owner_result.map(drop)
    }

    /// Erases entities in batches, each within one shard, and prints a line for each key.
    async fn erase(&self, kind: &str, keys: Vec<String>) -> Result<(), Exit> {
        for (lease, shard_keys) in &self.admin.by_shard(kind, keys).await? {
            for batch in shard_keys.chunks(KEYS_PER_PAGE) {
                let results = self.admin.erase(kind, lease, batch).await?;
                let mut lines = String::new();
                for (key, had_state) in batch.iter().zip(results) {
                    let remark = if had_state { "" } else { ", which had no state" };
                    let text = format!("erased {}{remark}", render::key(key));
                    lines += &self.line(&json!({ "kind": kind, "key": key, "had_state": had_state }), &text);
                }
                print_change(&lines)?;
            }
        }
        Ok(())
    }

    async fn rename(&self, old: &str, new: &str) -> Result<(), Exit> {
        let moved = self.admin.rename(old, new).await?;
        let text = format!(
            "moved {} states, and {} messages, timers and tasks, from `{old}` to `{new}`",
            moved.states, moved.messages
        );
        print_change(&self.line(&json!(moved), &text))
    }

    async fn list_checkpoints(&self, prefix: Option<String>) -> Result<(), Exit> {
        let line = |key: &str| {
            let (lease, name) = admin::lease_and_name(key);
            let text = name.map_or_else(|| lease.to_owned(), |name| format!("{lease} --name {name}"));
            self.line(&json!({ "lease": lease, "name": name }), &text)
        };
        self.list(admin::CHECKPOINTS, prefix, None, None, line).await
    }

    async fn show_checkpoint(&self, args: &Checkpoint) -> Result<(), Exit> {
        let stored = self.admin.checkpoint(&args.lease, args.name.as_deref()).await?;
        let stored = stored.ok_or_else(|| usage_error("this checkpoint has no value"))?;
        print(&self.format_checkpoint(args, &stored))
    }

    /// Overwrites a checkpoint. It keeps its version, unless `value_version` is given.
    async fn reset_checkpoint(
        &self,
        args: &Checkpoint,
        value: Option<String>,
        value_version: Option<u32>,
    ) -> Result<(), Exit> {
        let json = read_input(value)?;
        let name = args.name.as_deref();
        let old_version = self.admin.checkpoint(&args.lease, name).await?.map(|old| old.version);
        let missing = || usage_error("this checkpoint has no value: check it, or give --value-version");
        let stored = Stored { version: value_version.or(old_version).ok_or_else(missing)?, json };
        self.admin.reset(&args.lease, name, &stored).await?;
        print_change(&self.format_checkpoint(args, &stored))
    }

    /// Formats one line of output: `object` with `--json`, and otherwise `text`.
    fn line(&self, object: &Value, text: &str) -> String {
        if self.json { format!("{object}\n") } else { escape::line(text) + "\n" }
    }

    fn format_checkpoint(&self, args: &Checkpoint, Stored { version, json }: &Stored) -> String {
        let fields = json!({ "lease": args.lease, "name": args.name, "version": version });
        if self.json {
            render::object(&fields, [render::raw_json_field("value", json)]) + "\n"
        } else {
            format!("version  {version}\nvalue    {}\n", escape::line(json))
        }
    }

    /// Prints up to `limit` keys, each formatted by `line`, and a note if there are more.
    async fn list(
        &self,
        kind: &str,
        prefix: Option<String>,
        after: Option<String>,
        limit: Option<usize>,
        line: impl Fn(&str) -> String,
    ) -> Result<(), Exit> {
        let prefix = prefix.unwrap_or_default();
        let mut after = after.unwrap_or_default();
        let mut remaining = limit.unwrap_or(usize::MAX);
        while remaining > 0 {
            let mut keys = self.admin.keys(kind, &prefix, &after, remaining.min(KEYS_PER_PAGE)).await?;
            print(&keys.iter().map(|key| line(key)).collect::<String>())?;
            remaining -= keys.len();
            let Some(last) = keys.pop() else { return Ok(()) };
            after = last;
        }
        if !self.admin.keys(kind, &prefix, &after, 1).await?.is_empty() {
            say::note("there are more keys: go on with --after and the last one, or raise --limit");
        }
        Ok(())
    }
}

/// Returns the replica that holds the lease, or `None` if it is not held or no store was given.
async fn read_owner(lease: &LeaseName, common: Common) -> Result<Option<String>, Exit> {
    let Some(session) = open_store(common).await? else { return Ok(None) };
    let record = session.handle.inspect(lease).await.map_err(|error| session::report_store_error(&error))?;
    Ok(if let LeaseState::Held { claim, .. } = record.state { Some(claim.replica.to_string()) } else { None })
}

/// Fails if replicas still serve the kind. The check needs the lease store, so without `--store` it is
/// skipped with a warning.
async fn ensure_not_served(admin: &Admin, kind: &str, common: Common) -> Result<(), Exit> {
    if let Some(session) = open_store(common).await? {
        admin.need_unserved(kind, &session.handle).await?;
    } else {
        say::note("without --store, it is not checked whether replicas still serve the kind");
    }
    Ok(())
}

/// Opens the store for reading, without migrating it. Returns `None` if no store was given.
async fn open_store(mut common: Common) -> Result<Option<Session>, Exit> {
    let Some(url) = common.store.take() else { return Ok(None) };
    common.store = Some(session::without_migration(&url).unwrap_or(url));
    Session::open_to_read(common).await.map(Some)
}

/// Returns the trimmed argument. Reads standard input instead if the argument is missing or `-`.
fn read_input(argument: Option<String>) -> Result<String, Exit> {
    let mut bytes = Vec::new();
    match argument.filter(|text| text != "-") {
        Some(text) => bytes = text.into(),
        None => {
            let read = std::io::stdin().take(MAX_INPUT_BYTES).read_to_end(&mut bytes);
            read.map_err(|error| usage_error(&format!("cannot read standard input: {error}")))?;
        }
    }

    // The message names the limit of a stored value. `MAX_INPUT_BYTES` is higher, and only bounds the read.
    if bytes.len() as u64 >= MAX_INPUT_BYTES {
        return Err(usage_error("the JSON has more than 256 KiB"));
    }
    match text::decode(&bytes) {
        (json, false) => Ok(json.trim_ascii().to_owned()),
        (_, true) => Err(usage_error(&format!("the JSON {}", text::Malformed))),
    }
}

/// Prints `why`, and returns the exit status for a usage error.
fn usage_error(why: &str) -> Exit {
    say::note(why);
    Exit::Usage
}

/// Prints to standard output. A closed pipe ends the command early with `Err(Exit::Done)`.
fn print(text: &str) -> Result<(), Exit> {
    say::out(text).map_err(Unwritten::exit)
}

/// Prints what was changed. A closed pipe is not an error, so that the remaining changes are still made.
fn print_change(text: &str) -> Result<(), Exit> {
    print(text).or_else(|exit| if exit == Exit::Done { Ok(()) } else { Err(exit) })
}
