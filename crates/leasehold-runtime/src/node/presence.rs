//! Roster entries by which replicas publish facts about themselves, and the task that refreshes such an
//! entry.
//!
//! A *roster* is a list in the store whose entries expire. Each entry is a [`Candidacy`], but the rosters
//! below give its fields other meanings. These are stored formats, and never change.
//!
//! An entry has a text (`replica`), a number (`priority`), and an `id` that identifies it within its roster.
//!
//! # Rosters of groups
//!
//! A *group* divides shards among its *members*, which are replicas. Shards may host *entities* (virtual
//! actors). A *member id* is the `id` of a member's entry in `GROUP/members`. `HASH` is the hash of the
//! group's name in 16 hexadecimal digits. For `starts`, it covers the replica id too.
//!
//! | roster | purpose | `replica` | `priority` |
//! |---|---|---|---|
//! | `GROUP/members` | lists the members | the member | its weight, negated in quarantine; `i32::MIN` signals a group that has just started (see [`Share`]) |
//! | `quarantine~MEMBER_ID` | explains a member's quarantine | the cause | 0 |
//! | `GROUP/database` | says where a member keeps its entities | the database's id | 0 |
//! | `GROUP/kind` | says which entities a member hosts | the entity kind | 0 |
//! | `GROUP/rivals` | names a group that is to replace this one | its shard count, a space and its name | 0 |
//! | `GROUP/successor` | names the group that has taken over the entities | its shard count, a space and its name | 0 |
//! | `holdings~HASH` | summarizes who holds what in a large group; `id` is the member id | the member | the digest of its shards |
//! | `loads~HASH` | balances shards by load | a member, a page of loads, or a notice of low traffic; see `shards/loads/published.rs` | 0, above 0, or below 0, respectively |
//! | `suspects~HASH` | tracks shards that may crash their holders | the shard, fencing token and member id; see `shards/suspects/stored.rs` | the number of suspected crashes; or the seconds that the shard stays vacant, negated |
//! | `starts~HASH` | counts crashes, with an entry per process that has not left cleanly | the member | 0 |
//!
//! # Rosters of schedules
//!
//! `HASH` is the hash of the schedule's name. For `definition`, it covers the definition too.
//!
//! | roster | purpose | `replica` | `priority` |
//! |---|---|---|---|
//! | `definition~HASH` | shows whether a definition is in use; `id` may begin with the job's version | a replica that has it | 0; or -1 for the marker that outlives the replicas |
//! | `versions~HASH` | ties definitions to job versions; `id` holds the hashes of both | a replica of the schedule | 0 |
//!
//! # Other rosters
//!
//! | roster | purpose | `replica` | `priority` |
//! |---|---|---|---|
//! | `leasehold/address/REPLICA` | says where a process takes calls; `id` identifies the process | its URL | 0 |
//! | `complaints~PROCESS` | reports that the process with that id is unreachable | the reporting replica | 1 if it can connect to another; else 0 |
//! | `leasehold/store-id` | identifies this store to databases of entities, by the entry's `id` | the word `store` | 0 |
//!
//! The entries of actual candidates for leases are refreshed elsewhere, by the node's messenger. There may be
//! thousands of them, and the entries above must not wait behind them.

use crate::{
    client::handle::StoreHandle,
    node::{Node, context::Context},
    observe::telemetry,
};
use leasehold_core::{
    AttemptId, Candidacy, LeaseName, NameError, ReplicaId, StoreError,
    internal::{name::MAX_NAME_BYTES, sync::spawn_on},
};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, task::JoinHandle, time::sleep};

/// The longest pause after an announcement that failed.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// How long a caller waits for a withdrawal. An entry that was not withdrawn expires.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);
/// How often an entry is usually announced within its ttl.
const REFRESHES_PER_TTL: u32 = 3;

/// How many shards a member of a group takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// The member takes shards in proportion to this weight, which is above zero.
    Active(u16),
    /// The member takes no shards, and hands over those that it has.
    Draining,
    /// The member keeps its shards, but takes further ones, by this weight, only if no member is active.
    Quarantined(u16),
}

impl Share {
    /// The priority of an entry that does not stand for a member, but signals that the group has just
    /// started.
    pub(crate) const STARTING: i32 = i32::MIN;

    /// Creates a share. A weight of zero means `Draining`, even in quarantine.
    pub(crate) const fn new(weight: u16, is_quarantined: bool) -> Self {
        match weight {
            0 => Self::Draining,
            _ if is_quarantined => Self::Quarantined(weight),
            _ => Self::Active(weight),
        }
    }

    /// Decodes an entry of a group's roster. Returns `None` if the entry is not a member's.
    #[must_use]
    pub fn of(entry: &Candidacy) -> Option<Self> {
        // `STARTING` is out of the range of weights, so it fails this conversion.
        let weight = u16::try_from(entry.priority.unsigned_abs()).ok()?;
        let is_quarantined = entry.priority < 0;
        Some(Self::new(weight, is_quarantined))
    }

    /// Returns whether the entry signals that the group has just started.
    pub(crate) const fn is_starting(entry: &Candidacy) -> bool {
        entry.priority == Self::STARTING
    }

    /// Encodes the share as the priority of a roster entry.
    pub(crate) fn priority(self) -> i32 {
        match self {
            Self::Active(weight) => weight.into(),
            Self::Draining => 0,
            Self::Quarantined(weight) => -i32::from(weight),
        }
    }
}

/// The address at which a process of a replica takes calls. It is published in a roster, and not in the lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    /// Distinguishes the processes that have used one replica id.
    pub process: AttemptId,
    /// The URL to which callers connect.
    pub url: String,
}

impl Address {
    /// Returns the roster of a replica's addresses. Long ids are truncated and may share a roster, which is
    /// harmless because callers probe each address.
    fn roster(replica: &ReplicaId) -> LeaseName {
        let name = format!("leasehold/address/{}", replica.as_str());
        LeaseName::from_stored(&name[..name.floor_char_boundary(MAX_NAME_BYTES)])
            .expect("a replica id is a valid name")
    }

    /// Returns the entry for [`RosterEntry::announce`].
    ///
    /// # Errors
    /// If the URL is longer than 200 bytes.
    pub fn entry(&self, replica: &ReplicaId) -> Result<Candidacy, NameError> {
        let name = Self::roster(replica);
        // The entry's `replica` field carries the URL; see the table in the module docs.
        let replica = ReplicaId::new(self.url.as_str())?;
        Ok(Candidacy { name, replica, id: self.process, priority: 0 })
    }

    /// Reads the addresses of a replica, the newest first. The address of a crashed process stays until it
    /// expires.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn read(store: &StoreHandle, replica: &ReplicaId) -> Result<Vec<Self>, StoreError> {
        let entries = store.candidates(&Self::roster(replica)).await?;
        Ok(entries
            .iter()
            .rev()
            .map(|entry| Self { process: entry.id, url: entry.replica.to_string() })
            .collect())
    }
}

/// A replica's report that it cannot connect to a process.
pub(crate) struct Complaint {
    pub(crate) by: ReplicaId,
    /// Whether the reporting replica can connect to another process, which shows that its own network works.
    pub(crate) reaches_others: bool,
}

impl Complaint {
    pub(crate) const TTL: Duration = Duration::from_secs(15);

    fn roster(process: AttemptId) -> LeaseName {
        LeaseName::new(format!("complaints~{}", String::from(process))).expect("a short name")
    }

    /// Keeps the complaint about `process` in the store until the returned entry is dropped.
    ///
    /// If `previous_entry`, the result of an earlier call, is given, it is updated with `reaches_others` and
    /// returned, and no entry is added.
    pub(crate) fn file(
        &self,
        ctx: &Context,
        process: AttemptId,
        previous_entry: Option<RosterEntry>,
    ) -> RosterEntry {
        let priority = self.reaches_others.into();
        if let Some(previous_entry) = previous_entry {
            previous_entry
                .candidacy
                .send_if_modified(|entry| std::mem::replace(&mut entry.priority, priority) != priority);
            return previous_entry;
        }

        let name = Self::roster(process);
        let ttl = Self::TTL.max(ctx.store.capabilities().min_ttl);
        let entry = Candidacy { name, replica: self.by.clone(), id: AttemptId::random(), priority };
        RosterEntry::keep(ctx, entry, Duration::ZERO, Refresh::with_fixed_ttl(ttl))
    }

    /// Reads the complaints about `process`.
    pub(crate) async fn read(store: &StoreHandle, process: AttemptId) -> Result<Vec<Self>, StoreError> {
        let entries = store.candidates(&Self::roster(process)).await?.into_iter();
        Ok(entries.map(|entry| Self { by: entry.replica, reaches_others: entry.priority > 0 }).collect())
    }
}

/// Tells operators why a member is in quarantine, in which it gets no new shards. Dropping it withdraws the
/// text.
#[derive(Debug)]
pub struct QuarantineCause {
    pub(crate) text: Arc<str>,
    _entry: Option<RosterEntry>,
}

impl QuarantineCause {
    const TTL: Duration = Duration::from_mins(1);

    fn roster(member: AttemptId) -> LeaseName {
        LeaseName::new(format!("quarantine~{}", String::from(member))).expect("a short name")
    }

    /// Publishes `text` as one truncated line. Nothing is stored if that line is not valid in an entry.
    pub(crate) fn announce(ctx: &Context, member: AttemptId, text: Arc<str>) -> Self {
        let line = text.replace(char::is_control, " ");
        let line = line[..line.floor_char_boundary(MAX_NAME_BYTES)].trim();
        let Ok(replica) = ReplicaId::from_stored(line) else { return Self { text, _entry: None } };
        let entry = Candidacy { name: Self::roster(member), replica, id: AttemptId::random(), priority: 0 };
        let ttl = Self::TTL.max(ctx.store.capabilities().min_ttl);
        let refresh = Refresh::with_fixed_ttl(ttl);
        Self { text, _entry: Some(RosterEntry::keep(ctx, entry, Duration::ZERO, refresh)) }
    }

    /// Reads why a member is in quarantine, truncated to 200 bytes. Returns `None` if the member has only
    /// just started, or has published no cause.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn read(store: &StoreHandle, member: AttemptId) -> Result<Option<String>, StoreError> {
        Ok(store.candidates(&Self::roster(member)).await?.pop().map(|entry| entry.replica.to_string()))
    }
}

/// An entry that remains after its replica has withdrawn. A roster that contains only the marker proves that
/// all replicas are gone. An empty roster does not prove that, because the store may have lost its entries.
pub(crate) struct Marker;

impl Marker {
    const PRIORITY: i32 = -1;
    const TTL: Duration = Duration::from_hours(24);

    /// Returns the marker for the roster of `entry`, and its ttl.
    fn entry_for(entry: &Candidacy) -> (Candidacy, Duration) {
        // All replicas use the same id, so that a roster has only one marker.
        let id = AttemptId::from_bytes([0xff; 16]);
        (Candidacy { id, priority: Self::PRIORITY, ..entry.clone() }, Self::TTL)
    }

    /// Returns whether `entry` is the marker.
    pub(crate) const fn is(entry: &Candidacy) -> bool {
        entry.priority == Self::PRIORITY
    }
}

/// How a [`RosterEntry`] is refreshed.
pub(crate) struct Refresh {
    /// The initial ttl of the entry. It doubles after each successful announcement, up to `max_ttl`.
    pub(crate) ttl: Duration,
    pub(crate) max_ttl: Duration,
    /// How often the entry is announced within its ttl.
    pub(crate) refreshes_per_ttl: u32,
    /// A marker to announce along with the entry.
    pub(crate) marker: Option<Marker>,
}

impl Refresh {
    /// Returns the usual policy: a ttl that does not grow, and no marker.
    pub(crate) const fn with_fixed_ttl(ttl: Duration) -> Self {
        Self { ttl, max_ttl: ttl, refreshes_per_ttl: REFRESHES_PER_TTL, marker: None }
    }
}

/// Keeps an entry in a roster until it is dropped or its node ends, and then withdraws it in the background.
/// It does not keep the node alive.
#[derive(Debug)]
#[must_use = "dropping it withdraws the entry"]
pub struct RosterEntry {
    /// Sending makes the task announce the entry. Dropping the sender makes the task withdraw it.
    candidacy: watch::Sender<Candidacy>,
    task: JoinHandle<()>,
}

impl RosterEntry {
    /// Announces `candidacy` for `ttl`, and refreshes it every `ttl / 3`.
    ///
    /// # Errors
    /// If the first announcement fails. Later failures are logged.
    pub async fn announce(node: &Node, candidacy: Candidacy, ttl: Duration) -> Result<Self, StoreError> {
        node.store_handle().announce(&[(candidacy.clone(), ttl)]).await?;
        let refresh = Refresh::with_fixed_ttl(ttl);
        Ok(Self::keep(node.context(), candidacy, ttl / REFRESHES_PER_TTL, refresh))
    }

    /// Spawns a task that announces `candidacy` after `delay`, and then refreshes it according to `refresh`.
    ///
    /// The task logs and retries failed announcements. It withdraws the entry when the returned value is
    /// dropped or the node ends.
    pub(crate) fn keep(ctx: &Context, candidacy: Candidacy, mut delay: Duration, refresh: Refresh) -> Self {
        let Refresh { mut ttl, max_ttl, refreshes_per_ttl, marker } = refresh;
        let (candidacy_tx, mut candidacy_rx) = watch::channel(candidacy);
        let store = ctx.store.clone();
        let node_supervisor = ctx.root.clone();

        let task = spawn_on(&ctx.internal_runtime, async move {
            loop {
                tokio::select! {
                    biased;
                    _ = node_supervisor.wait(None) => break,
                    changed = candidacy_rx.changed() => if changed.is_err() { break },
                    () = sleep(delay) => {}
                }

                let entry = candidacy_rx.borrow_and_update().clone();
                let mut entries = vec![(entry.clone(), ttl)];
                if marker.is_some() {
                    entries.push(Marker::entry_for(&entry));
                }
                // The request is never cancelled, because it could then arrive after the withdrawal.
                match store.announce(&entries).await {
                    Ok(()) => {
                        delay = ttl / refreshes_per_ttl;
                        ttl = max_ttl.min(ttl * 2);
                    }
                    Err(error) => {
                        telemetry::roster_request_failed(&entry.name, &error);
                        delay = MAX_RETRY_DELAY.min(ttl / refreshes_per_ttl);
                    }
                }
            }

            let entry = candidacy_rx.borrow().clone();
            // A failure is ignored, because the entry then expires after its ttl.
            let _ = store.with_min_limit(WITHDRAW_TIMEOUT).withdraw(&entry).await;
        });
        Self { candidacy: candidacy_tx, task }
    }

    /// Announces the entry again now, in the background, for example after the store has lost it.
    pub fn refresh(&self) {
        self.candidacy.send_modify(|_| ());
    }

    /// Changes the priority, and announces that in the background.
    pub fn set_priority(&self, priority: i32) {
        self.candidacy.send_modify(|candidacy| candidacy.priority = priority);
    }

    /// Withdraws the entry, and waits up to 2 s for the store to answer.
    pub async fn withdraw(self) {
        drop(self.candidacy);
        let _ = tokio::time::timeout(WITHDRAW_TIMEOUT, self.task).await;
    }
}
