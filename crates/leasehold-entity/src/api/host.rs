//! [`Host`], the builder that configures one kind of entity and starts serving it on this replica.
//!
//! A *kind* is all entities of one Rust type, and is served by one *group* of shards. Startup first checks
//! the settings, the database and the other replicas, then joins the group, and only then assigns the kind to
//! it. Replicas compare their configuration through *rosters*: lists in the lease store whose entries expire.

use super::{
    check::{Comparer, check_sample},
    entity::LONGEST_DELAY,
    mismatch::Mismatches,
    proxy::check_count,
    runner::{RunnerOf, Setup, TaskEntry},
};
use crate::{
    Entity, ServeError, Storage, StorageError, Task, check_name,
    database::CHECKPOINT,
    key::{Common, Keys, handler::Runner, receipt::KEEP_RECEIPT},
    shard::{Applicant, Kind, Services, Settings, lease_store::Scope},
};
use futures_util::future::BoxFuture;
use leasehold_core::{AttemptId, Candidacy};
use leasehold_runtime::{
    LeaseName, Node, ReplicaId, RosterEntry, Term,
    extension::{Instruments, Unfit},
    shards::{Layout, Shards, ShardsBuilder},
};
use leasehold_service::{Network, NetworkError, extension};
use std::{any::TypeId, fmt, sync::Arc, time::Duration};
use tokio::sync::watch;

/// The upper bound of [`Host::keep_receipts`]. Without one, the time at which a receipt expires could
/// overflow.
const MAX_RECEIPT_RETENTION: Duration = Duration::from_hours(10 * 365 * 24);
/// How long the roster entries that announce a replica's database and kind outlive a crash. A group that
/// moves to a new database must wait for this long.
const ROSTER_TTL: Duration = Duration::from_secs(15);

/// The settings for one kind of entity on this replica. Created by [`Storage::host`].
///
/// # Example
/// `Counter` is the entity of the [crate's example](crate).
///
/// ```
#[doc = include_str!("host/counter.txt")]
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), BoxError> {
/// let replica = Replica::in_memory().await?;
/// let host = replica.storage.host::<Counter>(()).max_cached(10_000);
/// let counters = replica.serve_entities(replica.node.shards("counters", 4), host).await?;
/// assert_eq!(call!(counters.key("ada"), Msg::Add, 5)?, 5);
/// # Ok(())
/// # }
/// ```
///
/// # What a slow part costs the others
/// A slow or failing key, kind, caller or replica costs the others only a bounded share. A *turn* is one run
/// of a handler, and the turns of many keys are committed together in a *batch*.
///
/// * **A key whose turns hang.** A shard takes up to 1,024 unanswered calls. One key gets at most half of
///   what the other keys leave free, and each key can always have 16.
/// * **A key whose row is locked, rejected or damaged.** Its batch is repeated in parts until that row is
///   isolated. If the row then fails slowly, its retries take a quarter of the time: by default, 5 s in every
///   20.
/// * **Alarms, messages or timers whose handlers hang.** They cost nothing until they fill half of the free
///   [memory](Self::max_cached_bytes). Then other work of the same sort waits, and calls go on.
/// * **A key with much work of one sort, such as messages.** A call to that key waits for one turn of that
///   work. The key's other sorts of work wait for a quarter of a second, and for the end of the running turn.
/// * **A key or a type of task whose tasks hang.** It takes at most half of the [capacity for
///   tasks](Self::max_running_tasks) that the others leave free. A quarter of the capacity is kept for the
///   first task of each key. Beyond that, the keys are served in rotation.
/// * **A backlog of messages.** It takes every second place in a batch. A message from SQL may wait behind
///   the backlog if its transaction sends more than eight messages, or stays open for long.
/// * **Work that ends its process.** The first such message, timer, task or alarm costs five crashes before
///   it becomes a dead letter, and each further one about four.
/// * **A kind or a shard that writes much.** It gets an equal share of each batch, and the others wait for up
///   to two batches. A batch takes about half a second more than its largest row, or two to three times as
///   long as that row. After a quiet period, the first batch can take as long as the database's timeout. If a
///   process has 16 MiB of uncommitted turns, new turns wait.
/// * **A caller that has gone, or whose timeout has passed.** Its call counts as unanswered for one more
///   second.
/// * **Long polls.** They take at most a third of the network's `max_buffered_bytes`.
/// * **A caller that reads no replies, or a stuck service or shard.** It takes at most half of the free part
///   of `max_buffered_bytes`.
/// * **A replica that cannot be called, or cannot use the database.** Only its own shards are affected, until
///   they have moved.
#[must_use = "nothing happens until `serve` is called"]
pub struct Host<E: Entity> {
    storage: Storage,
    shared: E::Shared,
    settings: Settings,
    tasks: Vec<TaskEntry<E>>,
    on_mismatch: OnMismatch,
}

/// What a replica does about a stored value that its types would drop.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OnMismatch {
    Warn,
    /// The default. The row is safe, and one damaged row cannot keep a whole service from restarting.
    FailTurn,
    /// Like `FailTurn`, and a mismatch in the sample also refuses the start.
    FailStart,
}

impl Storage {
    /// Sets up this replica to serve the entities of type `E`. Each turn can use `shared`.
    pub fn host<E: Entity>(&self, shared: E::Shared) -> Host<E> {
        let settings = Settings {
            kind: E::KIND,
            max_cached: 100_000,
            max_cached_bytes: 256 << 20,
            passivate_after: Duration::from_mins(2),
            turn_timeout: Duration::from_secs(10),
            keep_receipts: Duration::from_hours(24),
            keep_history: None,
            max_failures: 10,
            max_running_tasks: 256,
            task_types: 0,
            replacing: Vec::new(),
            has_keys_in_spans: false,
        };
        Host { storage: self.clone(), shared, settings, tasks: Vec::new(), on_mismatch: OnMismatch::FailTurn }
    }
}

impl<E: Entity> Host<E> {
    /// How many idle entities this process keeps in memory. The least recently used are evicted first, and
    /// are reloaded on their next call. Default: 100,000.
    ///
    /// # Example
    /// ```
    #[doc = include_str!("host/counter.txt")]
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let replica = Replica::in_memory().await?;
    /// let host = replica.storage.host::<Counter>(()).max_cached(1);
    /// let counters = replica.serve_entities(replica.node.shards("counters", 4), host).await?;
    /// call!(counters.key("ada"), Msg::Add, 5)?;
    /// call!(counters.key("bob"), Msg::Add, 1)?;
    ///
    /// // An eviction loses nothing, because the state is in the database.
    /// assert_eq!(call!(counters.key("ada"), Msg::Add, 2)?, 7);
    /// # Ok(())
    /// # }
    /// ```
    pub const fn max_cached(mut self, entities: usize) -> Self {
        self.settings.max_cached = entities;
        self
    }

    /// How much memory the entities of this kind may use in this process. Default: 256 MiB. Idle entities
    /// are evicted when active ones need the memory. If that is not enough, further work waits.
    ///
    /// Memory use is estimated from the size of the JSON:
    ///
    /// * An idle entity is charged for its key and its JSON. About 250 bytes of overhead are not counted.
    /// * An active entity is charged several times the size of its JSON.
    /// * While memory is available, large states are also cached in parsed form, which may be larger than
    ///   estimated.
    /// * Allocations by handlers and tasks are not counted.
    ///
    /// Active entities may exceed the limit by 16 MiB, so that they make progress even with a small limit.
    pub const fn max_cached_bytes(mut self, bytes: usize) -> Self {
        self.settings.max_cached_bytes = bytes;
        self
    }

    /// How long an idle entity stays in memory. Default: 2 minutes.
    pub const fn passivate_after(mut self, idle: Duration) -> Self {
        self.settings.passivate_after = idle;
        self
    }

    /// How long a *turn* (one run of a handler) may take before it is dropped and fails. This also ends a
    /// cycle of entities that call each other. A handler that blocks its thread cannot be dropped. Waits for
    /// the database or for memory do not count. Default: 10 s. It must not be zero.
    pub const fn turn_timeout(mut self, timeout: Duration) -> Self {
        self.settings.turn_timeout = timeout;
        self
    }

    /// How long the reply to a call with [`once`](crate::EntityRef::once) is kept, at least. After that, a
    /// call with the same id runs again. Default: 24 hours. From 5 minutes to 10 years.
    ///
    /// # Example
    /// ```
    #[doc = include_str!("host/counter.txt")]
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let replica = Replica::in_memory().await?;
    /// // Clients repeat a request for up to an hour.
    /// let host = replica.storage.host::<Counter>(()).keep_receipts(Duration::from_hours(2));
    /// let counters = replica.serve_entities(replica.node.shards("counters", 4), host).await?;
    ///
    /// let request = counters.key("ada").once("request-17");
    /// assert_eq!(call!(request, Msg::Add, 5)?, 5);
    /// assert_eq!(call!(request, Msg::Add, 5)?, 5); // the stored reply
    /// # Ok(())
    /// # }
    /// ```
    pub const fn keep_receipts(mut self, time: Duration) -> Self {
        self.settings.keep_receipts = time;
        self
    }

    /// Keeps a [history](crate::History) of each key, whose entries expire after this time. Default: none.
    /// From 1 s to 100 years. Set it on all replicas. An entry keeps the retention period with which it was
    /// written, and never expires before an earlier one of its key. `leasehold entity keep-history` corrects
    /// the stored entries.
    ///
    /// # Example
    /// ```
    #[doc = include_str!("host/counter.txt")]
    /// # use std::time::Duration;
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let replica = Replica::in_memory().await?;
    /// let host = replica.storage.host::<Counter>(()).keep_history(Duration::from_hours(90 * 24));
    /// let counters = replica.serve_entities(replica.node.shards("counters", 4), host).await?;
    /// call!(counters.key("ada"), Msg::Add, 5)?;
    ///
    /// let entries = replica.storage.history::<Counter>("ada").after::<()>(0, 100).await?;
    /// assert_eq!(entries[0].variant.as_deref(), Some("Add"));
    /// # Ok(())
    /// # }
    /// ```
    pub const fn keep_history(mut self, time: Duration) -> Self {
        self.settings.keep_history = Some(time);
        self
    }

    /// Whether the spans of turns and tasks have the attribute `key`. Default: they do not, because a key may
    /// be personal or secret.
    pub const fn keys_in_spans(mut self, has_keys: bool) -> Self {
        self.settings.has_keys_in_spans = has_keys;
        self
    }

    /// Changes what this replica does about stored values that its types would drop. Each such field or
    /// variant is logged once in any case.
    ///
    /// | setting | a turn that meets such a value | a start beside such a row |
    /// |---|---|---|
    /// | none | fails, and the row stays as it is | succeeds |
    /// | `strict(true)` | fails, and the row stays as it is | fails, so that a rolling deploy stops early |
    /// | `strict(false)` | goes on, and **erases the value** | succeeds |
    ///
    /// A turn fails if its state or message has a field that the type neither reads nor [declares as
    /// removed](Entity::REMOVED_FIELDS). Affected messages, timers and tasks stay queued until a program that
    /// can read them is deployed, and do not become dead letters. A turn also fails if it would store such a
    /// value itself. A field that is empty, zero or `false` is [kept, and not
    /// refused](crate::Check#blank-fields).
    ///
    /// With `strict(true)`, [`serve`](Self::serve) fails if a sample of the rows contains such a field, or a
    /// version, variant or task type that the program cannot read. Mismatches in messages inserted with SQL
    /// are only logged. The sample can miss rare rows, so use [`Storage::check`] to read them all.
    ///
    /// Except with `strict(false)`, `serve` also fails if the kind is new, and this group
    /// [replaces](Self::replacing), or is replaced by, a group that serves another kind.
    ///
    /// # Unknown blank fields
    /// With any setting, an unknown field that is empty, zero or `false` stays with the struct
    /// that contains it. Such a row is compared with its stored form in each turn, which costs time, so
    /// declare the field as removed if no program will use it again. Whether the field survives a turn
    /// depends on what the handler does with its struct:
    ///
    /// * If the handler changes the struct in its field or under its map key, or changes just one element of
    ///   a list, the field stays. It stays even if the handler has put another struct in that place.
    /// * If the handler adds, removes or reorders elements of a list or set, the field stays with each
    ///   unchanged element, unless an equal element was removed.
    /// * If the handler edits several elements of a list, or edits some and either adds or removes others,
    ///   the field stays if the elements keep their order, and a part such as an id tells them apart. If that
    ///   part only numbers the positions, the field stays with the number.
    /// * If the handler removes the struct, or moves it to another field, key or variant, the field is
    ///   dropped. It is also dropped if the handler edits the struct while its list changes in any other way,
    ///   as by sorting, or by an exchange of two amounts. This raises no alert.
    ///
    /// A field that was kept may no longer fit the newer program that knows it. It can stand beside its own
    /// `alias`, or in another variant of an enum with `#[serde(tag)]`. That program then reads the row
    /// without the kept fields that it cannot accept. It makes up to 64 attempts to find them, and then also
    /// leaves out those that are still in doubt. It recognizes a kept field by a tab before the field's name
    /// in the JSON, which a cast to `jsonb` removes.
    pub const fn strict(mut self, is_strict: bool) -> Self {
        self.on_mismatch = if is_strict { OnMismatch::FailStart } else { OnMismatch::Warn };
        self
    }

    /// Lets these entities [start](crate::Turn::start) tasks of the type `T`. Keep the type registered for as
    /// long as such tasks are stored. [`Task`] has an example.
    pub fn task<T: Task<Entity = E>>(mut self) -> Self {
        if self.tasks.iter().all(|task| task.type_id != TypeId::of::<T>()) {
            self.tasks.push(TaskEntry::of::<T>());
            self.settings.task_types += 1;
        }
        self
    }

    /// How many tasks of these entities run in this process at once. Default: 256. It must not be zero.
    /// Further tasks wait in the database, and their keys are served in rotation.
    ///
    /// With one task type, a single key may use half of the limit (128 by default). With several task types,
    /// each type may use half of the limit (128), and a single key half of that share (64).
    pub const fn max_running_tasks(mut self, tasks: usize) -> Self {
        self.settings.max_running_tasks = tasks;
        self
    }

    /// Sets how many times a message may fail before it becomes a dead letter, which unblocks the later
    /// messages for its key. The pause after a failure grows from 1 s to 5 minutes. Default: 10, which takes
    /// about nine minutes. It must not be zero.
    pub const fn max_failures(mut self, failures: u32) -> Self {
        self.settings.max_failures = failures;
        self
    }

    /// Takes this kind over from the group `former` at the start, to change the number of shards in a rolling
    /// deploy. No row is moved. Callers of the former group are redirected to this one, and their
    /// subscriptions report a gap.
    ///
    /// If the former group is *fit* (able to serve), [`serve`](Self::serve) waits up to 5 s until this one is
    /// fit too, and another process has reached this replica. Otherwise the replica starts without the kind,
    /// redirects its callers, and takes over as soon as both conditions hold.
    ///
    /// The former group can commit nothing while this one has the kind. If this group loses its last replica,
    /// running replicas of the former one take the kind back.
    ///
    /// Call this once for each former group that a caller may still name.
    ///
    /// # Which group has the kind
    /// The replicas of both groups check whether they can reach each other, so even a lone new replica learns
    /// of a firewall. That check usually delays its start by about 2 s. `leasehold status` shows a replica
    /// that is not fit as `quarantined`. A group without the kind still leads its shards, in order to
    /// redirect callers.
    ///
    /// * If the new group loses its last replica, as in a rollback, an old replica takes the kind back within
    ///   2 s, or within the ttl and 2 s after a crash. Calls wait meanwhile. An old replica that starts later
    ///   takes the kind back too.
    /// * If no new replica is fit, but an old one is, the old group takes the kind back about 6 s after the
    ///   new replicas have noticed their fault. Calls can fail until then.
    /// * If both groups are fit, or neither is, the kind stays where it is. But a new group that has lost the
    ///   kind by a fault takes it again once it has been fit for 30 s. That time doubles with each further
    ///   loss, up to 16 minutes. Until then, calls fail for the keys whose rows the old program cannot read.
    /// * If both groups have a fault that appears only when a call runs, such as a missing table, the idle
    ///   group seems fit, so the kind moves back and forth. The new group tries again within 40 s after the
    ///   old one has stopped being fit.
    /// * A group that loses the kind drops its running tasks within 2 s, and the other group runs them again.
    ///
    /// # Example
    /// ```
    #[doc = include_str!("host/counter.txt")]
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let replica = Replica::in_memory().await?;
    /// # let host = replica.storage.host::<Counter>(());
    /// # let former = replica.serve_entities(replica.node.shards("counters", 4), host).await?;
    /// # call!(former.key("ada"), Msg::Add, 5)?;
    /// // The last deploy served the group `counters`, with 4 shards, and counted 5 for Ada.
    /// let host = replica.storage.host::<Counter>(()).replacing("counters");
    /// let counters = replica.serve_entities(replica.node.shards("counters-16", 16), host).await?;
    /// assert_eq!(call!(counters.key("ada"), Msg::Add, 2)?, 7);
    /// # Ok(())
    /// # }
    /// ```
    pub fn replacing(mut self, former: impl Into<String>) -> Self {
        self.settings.replacing.push(former.into());
        self
    }

    /// Joins the group, and serves the entities of the shards that this replica leads. The number of shards
    /// must be a power of two. A kind belongs to the first group that serves it, and each kind needs a group
    /// of its own. A group that another has [replaced](Self::replacing) still starts, and redirects its
    /// callers.
    ///
    /// This overrides three options of `shards`: the warm-up becomes a check of the database, and `keep_warm`
    /// and `pause_after_crashes` are turned off.
    ///
    /// # Errors
    /// Returns a [`ServeError`] if:
    ///
    /// * A setting is invalid, the storage is read-only, or the network is not listening.
    /// * The stored entities [do not fit the program](Self::strict).
    /// * The kind already belongs to another group, which this one does not replace.
    /// * The kind belongs to another lease store, or is being renamed.
    /// * The group already serves another kind, or uses another database.
    /// * The database or the store does not respond.
    ///
    /// Taking over the kind is the last step, so an earlier failure does not affect the former group.
    ///
    /// # Example
    /// ```
    #[doc = include_str!("host/counter.txt")]
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), BoxError> {
    /// # let replica = Replica::in_memory().await?;
    /// let group = replica.node.shards("counters", 4);
    /// // Keep this handle for as long as the replica should serve.
    /// let _shards = replica.storage.host::<Counter>(()).serve(&replica.network, group).await?;
    ///
    /// let counters = replica.network.entities::<Msg>("counters", 4)?;
    /// assert_eq!(call!(counters.key("ada"), Msg::Add, 5)?, 5);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn serve(self, network: &Network, shards: ShardsBuilder) -> Result<Shards, ServeError> {
        let Self { storage, shared, settings, tasks, on_mismatch } = self;
        let comparer = Comparer::of(&tasks);
        let clock = storage.database().clock();
        let keep_history = settings.keep_history;
        let make_runner = Box::new(move |mismatches| {
            let setup = Setup { shared, clock, tasks: Some(tasks), keep_history, mismatches };
            Box::new(RunnerOf { setup: Arc::new(setup) }) as _
        });
        let join_group: JoinGroup = |network, shards, unfit, make_handler| {
            Box::pin(extension::serve::<E::Protocol>(network, shards, unfit, make_handler))
        };
        ErasedHost { storage, settings, on_mismatch, comparer, make_runner, join_group }
            .serve(network, shards)
            .await
    }
}

/// A host without the type of its entities, so that the startup code is compiled only once.
struct ErasedHost {
    storage: Storage,
    settings: Settings,
    on_mismatch: OnMismatch,
    comparer: Comparer,
    make_runner: Box<dyn FnOnce(Mismatches) -> Box<dyn Runner> + Send>,
    join_group: JoinGroup,
}

/// [`extension::serve`] for the protocol of the entities.
type JoinGroup = fn(
    &Network,
    ShardsBuilder,
    watch::Receiver<Option<Unfit>>,
    MakeHandler,
) -> BoxFuture<'_, Result<Shards, NetworkError>>;
/// Creates the handler of a shard, given its index, each time that this replica begins to lead it.
type MakeHandler =
    Box<dyn Fn(u32, Term, extension::Outlet) -> Arc<dyn extension::KeyedHandler> + Send + Sync>;

impl ErasedHost {
    /// Boxes the future of [`start`](Self::start), so that its code stays out of the generic caller.
    #[inline(never)]
    fn serve(self, network: &Network, shards: ShardsBuilder) -> BoxFuture<'_, Result<Shards, ServeError>> {
        Box::pin(self.start(network, shards))
    }

    /// Runs the startup checks, joins the group, and assigns the kind to it. If the assignment fails, this
    /// replica leaves the group again.
    async fn start(self, network: &Network, shards: ShardsBuilder) -> Result<Shards, ServeError> {
        let Self { storage, settings, on_mismatch, comparer, make_runner, join_group } = self;
        let is_strict = on_mismatch != OnMismatch::Warn;
        // Entities isolate a message that crashes the process, so the shard need not pause, and its other
        // keys go on.
        let shards = shards.pause_after_crashes(false);
        // The warm-up of entities is a check, which must be repeated for each move.
        let shards = shards.keep_warm(false);

        let kind = settings.kind;
        storage.require_writable()?;
        extension::check(network, shards.node())?;
        let layout = check_settings(&settings, &shards)?;
        check_tasks(&comparer.task_kinds()).map_err(StorageError::Config)?;
        let has_run = layout.check(shards.node().store()).await?;
        if let Some(time) = settings.keep_history {
            check_history(time)?;
        }

        // Check that this lease store and this group may serve the kind.
        let lease_store = storage.lease_store(shards.node().store());
        lease_store.check(Scope::Kind(kind)).await?;
        let store = &shards.node().store_handle().clone();
        let applicant =
            Applicant::check(storage.backend.clone(), store, &settings, layout.clone(), has_run).await?;
        applicant.check_related_groups(store, is_strict).await?;

        // Check that the program can read what is stored.
        let mut mismatches = Mismatches::new(kind);
        mismatches.is_strict = is_strict;
        mismatches.metric = Some((Instruments::of(shards.node()), layout.name().clone()));
        check_sample(&**storage.database(), &comparer, &mismatches, on_mismatch == OnMismatch::FailStart)
            .await?;

        // Compare the configuration with the other replicas, and build the state that all shards share.
        let announced = announce(&storage, &settings, shards.node(), &layout).await?;
        let network_health = extension::successor::health(network, shards.node())?;
        let runner = make_runner(mismatches);
        let services = Services {
            node: shards.node(),
            hints: extension::Hints::of(network),
            rivals: extension::successor::ring(network, shards.node())?,
            network_health: network_health.clone(),
            is_new: applicant.is_new_kind,
            readiness: extension::Readiness::of(network),
            backend: storage.backend.clone(),
            screening: storage.screening.clone(),
            lease_store: lease_store.clone(),
        };
        let common = Common::new(Kind::new(services, settings, layout.clone(), announced), runner);

        let unfit = storage.backend.health.unfit.subscribe();
        let shards = with_database_check(shards, &storage);
        let handler_common = common.clone();
        let make_handler =
            move |index, term, outlet| Keys::new(handler_common.clone(), index, term, outlet) as _;
        let shards = join_group(network, shards, unfit, Box::new(make_handler)).await?;

        // The kind is assigned last, so that the former group is not retired for one that cannot be joined.
        let assignment = async {
            lease_store.bind(Scope::Kind(kind)).await?;
            applicant.assign(store, &network_health).await
        };
        match assignment.await {
            Ok(takeover) => common.start(takeover),
            Err(error) => {
                // Ignore a failure to stop, so that the caller sees why the assignment failed.
                let _ = shards.stop(Duration::ZERO).await;
                return Err(error.into());
            }
        }
        Ok(shards)
    }
}

/// Sets the group's warm-up to an empty read, which checks that this replica can reach the database.
fn with_database_check(shards: ShardsBuilder, storage: &Storage) -> ShardsBuilder {
    let database = storage.database().clone();
    shards.warm_up(move |_| {
        let database = database.clone();
        async move { database.read(Vec::new()).await.map(drop).map_err(StorageError::from) }
    })
}

/// Validates the settings, and returns the name and the shard count of the group.
fn check_settings(settings: &Settings, shards: &ShardsBuilder) -> Result<Layout, ServeError> {
    let kind = settings.kind;
    let refuse = |why: String| Err(StorageError::Config(why).into());
    let count = shards.count().unwrap_or_default();
    check_name("kind", kind).map_err(StorageError::Config)?;
    check_count(count).map_err(StorageError::Config)?;
    let layout = Layout::new(shards.group(), count)?;
    if kind == CHECKPOINT {
        return refuse(format!("the kind `{CHECKPOINT}` is reserved for checkpoints"));
    }
    if settings.turn_timeout.is_zero() {
        return refuse("`turn_timeout` must not be zero".into());
    }
    if settings.max_failures == 0 || settings.max_running_tasks == 0 {
        return refuse("`max_failures` and `max_running_tasks` must not be zero".into());
    }
    if !(KEEP_RECEIPT..=MAX_RECEIPT_RETENTION).contains(&settings.keep_receipts) {
        return refuse(format!(
            "`keep_receipts` is {:?}, but must be from 5 minutes to 10 years",
            settings.keep_receipts
        ));
    }
    if settings.replacing.iter().any(|former| former == layout.name().as_str()) {
        return refuse(format!(
            "the group {} cannot replace itself: give the new one another name",
            layout.name()
        ));
    }
    Ok(layout)
}

/// Validates the retention period of [`Host::keep_history`].
fn check_history(time: Duration) -> Result<(), StorageError> {
    if (Duration::from_secs(1)..=LONGEST_DELAY).contains(&time) {
        return Ok(());
    }
    Err(StorageError::Config(format!("`keep_history` is {time:?}, but must be from 1 s to 100 years")))
}

/// Checks that the kinds of the registered tasks are valid names, and distinct.
fn check_tasks(kinds: &[&str]) -> Result<(), String> {
    for (at, kind) in kinds.iter().enumerate() {
        check_name("kind of a task", kind)?;
        if kinds[..at].contains(kind) {
            return Err(format!("two types of tasks have the kind `{kind}`: give each its own"));
        }
    }
    Ok(())
}

/// Announces this replica's database and kind in rosters of the group, and fails if other replicas disagree.
/// A replica with another database or kind would serve its keys from the default state.
///
/// Also announces this group to those that it replaces. Returns all the roster entries.
async fn announce(
    storage: &Storage,
    settings: &Settings,
    node: &Node,
    layout: &Layout,
) -> Result<Vec<RosterEntry>, ServeError> {
    let kind = settings.kind;
    let database = storage.database();
    let group = layout.name();
    let id = database.id().await.map_err(StorageError::from)?;
    let database_entry = match announce_and_compare(node, format!("{group}/database"), &id).await? {
        Agreement::Reached(entry) => entry,
        Agreement::Conflict(_) => {
            let why = format!(
                "the other replicas of the group {group} keep their entities in another database than {}: \
                 give all the same one. To begin with a new database, stop them all, and wait for \
                 {ROSTER_TTL:?}. They compare their databases under the name {group}/database, which no lock \
                 may have",
                database.address()
            );
            return Err(StorageError::Config(why).into());
        }
    };
    let printable_kind = kind.replace(char::is_control, "?");
    let kind_entry = match announce_and_compare(node, format!("{group}/kind"), &printable_kind).await? {
        Agreement::Reached(entry) => entry,
        Agreement::Conflict(other) => {
            let why = format!(
                "the other replicas of the group {group} serve the kind `{other}`, not `{kind}`: give each \
                 kind a group of its own"
            );
            return Err(StorageError::Config(why).into());
        }
    };
    let mut entries = vec![database_entry, kind_entry];
    // Let the groups that this one replaces know that it competes for their kind.
    for former in settings.former_groups() {
        entries.push(extension::successor::announce_rival(node, &former, layout).await?);
    }
    Ok(entries)
}

/// Whether this replica has the same value as the first one in a roster.
enum Agreement {
    /// The values are equal. The entry keeps this replica's value in the roster.
    Reached(RosterEntry),
    /// The first replica has this other value.
    Conflict(ReplicaId),
}

/// Enters `value` into a roster, in the place of a replica id, and compares it with the first entry.
/// On a conflict, the new entry is withdrawn.
async fn announce_and_compare(node: &Node, roster: String, value: &str) -> Result<Agreement, NetworkError> {
    let name = LeaseName::new(roster)?;
    let value = ReplicaId::from_stored(value)?;
    let candidacy =
        Candidacy { name: name.clone(), replica: value.clone(), id: AttemptId::random(), priority: 0 };
    let entry = RosterEntry::announce(node, candidacy, ROSTER_TTL).await?;
    match node.store_handle().candidates(&name).await?.into_iter().next() {
        Some(first) if first.replica != value => {
            entry.withdraw().await;
            Ok(Agreement::Conflict(first.replica))
        }
        _ => Ok(Agreement::Reached(entry)),
    }
}

impl<E: Entity> fmt::Debug for Host<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Host({} in {:?}, {:?})", E::KIND, self.storage, self.settings)
    }
}
