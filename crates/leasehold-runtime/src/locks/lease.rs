//! [`Lease`], a distributed lock that is held while one future runs or one guard lives.
//!
//! One use of a lease is a *hold*. Each hold has a background task with two phases: it waits for the lease,
//! and then keeps the lease until the work has ended.
//!
//! | module | purpose |
//! |---|---|
//! | `erased` | type erasure for the caller's work |
//! | `handle` | the caller's handle to the task |
//! | `task`, `inbox` | the task of one hold, and what wakes it |
//! | `pending`, `admission` | a hold without a task yet, and its wait for a saturated store |
//! | `telemetry` | reports the beginning and the end of a hold |
//! | `wait` | the state machine that decides when a call gives up |
//! | `waiting`, `request` | the waiting phase, and its requests to the store |
//! | `wait_span`, `long_wait` | the span and the log messages of the waiting phase |
//! | `holding`, `scoped` | the holding phase, and work that runs in the caller's task |
//! | `guard` | a hold without a closure, which lasts as long as a value |
//! | `semaphore` | a hold of any one of several leases |
//! | `several` | work that needs several leases at once |
//! | `contention` | tells a contended join from a silent store |
//! | `nesting` | notices work that waits for itself |
//! | `shutdown` | when the shutdown of the node reaches a hold |
//!
//! # What a hold costs its process
//!
//! `cargo xtask bench --compare hold-cost` shows the processor time of an uncontended hold, and the memory of
//! a held lease. No single function dominates. What counts most is the memory that stays allocated during a
//! request, because it has left the processor's cache by the time of the response. So box rare futures, and
//! create on first use what few holds need. An `async fn` keeps two copies of an argument that it borrows, so
//! do not pass it large ones by value.
//!
//! These costs remain on purpose:
//!
//! * Each request passes through the store client, and runs in another task. A request must outlive its caller,
//!   and one owner must be able to undo it. Requests that are ready together share that task.
//! * Even the shortest hold has a task, a holder and a renewer, so that there is one path through the rules.
//! * Renewals are registered at once, because work that blocks its thread could hold up a later step.
//! * Ids come from the system's random number generator. A generator in the process would repeat attempt ids
//!   and versions after a fork, or in a restored virtual machine. Only the versions that one poll of a shared
//!   task needs are drawn together.

mod admission;
mod contention;
mod erased;
mod guard;
mod handle;
mod holding;
mod inbox;
mod long_wait;
mod nesting;
mod pending;
mod request;
mod scoped;
mod semaphore;
mod several;
mod shutdown;
mod task;
mod telemetry;
mod wait;
mod wait_span;
mod waiting;

pub use guard::LeaseGuard;
pub(crate) use inbox::StopHandle;
pub use semaphore::Semaphore;

use crate::{
    client::admission::Lane,
    locks::{
        acquisition::AcquireOptions,
        holding::holder::Settings,
        lease_options::{LeaseOptions, lease_option_setters},
    },
    node::{
        Node,
        error::{ConfigError, HoldError},
        queue::{Access, Demand, LeaseChoice},
    },
    term::{
        Term, WorkState,
        finished::Finished,
        worker::{ResultSlot, TaskFactory, WorkResult, once},
    },
};
use admission::StartFuture;
use erased::{ErasedHold, ErasedOutput, ErasedWork};
use holding::WorkSite;
use leasehold_core::{LeaseName, Moment, internal::campaign::Patience};
use nesting::Nesting;
use pending::PendingHold;
use several::{MultiHold, Outcome};
use shutdown::Owner;
use std::{sync::Arc, time::Duration};
use tokio::sync::oneshot;
use tracing::Span;
use wait::Wait;

/// A distributed lock that expires unless its holder renews it. Created by [`Node::lease`].
///
/// This type is a builder. Nothing is acquired until you call [`hold`](Self::hold),
/// [`hold_scoped`](Self::hold_scoped) or [`acquire`](Self::acquire).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), leasehold::BoxError> {
/// # let node = leasehold::Node::connect("memory:").await?;
/// let guard = node.lease("report").acquire().await?;
/// let first_token = guard.term().fence();
/// guard.release().await?;
///
/// // The next holder gets a higher fencing token.
/// let guard = node.lease("report").acquire().await?;
/// assert!(guard.term().fence() > first_token);
/// # Ok(())
/// # }
/// ```
///
/// # Fairness
///
/// Callers that wait are served by [priority](Self::priority), and then in the order of their arrival, on
/// all replicas together. Within one node, that order is exact. Between nodes it is approximate: a slow or
/// overloaded node can be overtaken, and so can a caller in a very long queue. An exclusive
/// [`try_once`](Self::try_once) does not queue at all. The order affects only who is next, and never mutual
/// exclusion.
///
/// # Deadlocks
///
/// A lease is not reentrant: work that asks for its own lease waits for itself. Within [`hold`](Self::hold)
/// and [`hold_scoped`](Self::hold_scoped), this is logged as a warning at once. The inner call instead fails
/// with [`ConfigError::Nested`] if it uses [`and`](Self::and), if either hold is [`shared`](Self::shared), or if
/// one of the two is a [`Semaphore`] of that name. Code under a guard and tasks that the work has spawned count as separate callers, and simply wait.
///
/// Long waits are logged to help you find deadlocks:
///
/// * After 30 s, a wait is logged once, with the name of the holder. The level is warn if the holder is this
///   replica, and info otherwise.
/// * After 10 s, a warning is logged if work takes leases out of order, for example if it holds `b` and waits
///   for `a`. Such work can deadlock with a hold of both names, which acquires `a` first.
#[derive(Debug)]
#[must_use = "a lease is acquired only once `hold`, `hold_scoped` or `acquire` is called"]
pub struct Lease {
    node: Node,
    /// The lease to acquire, or the leases of a semaphore. An invalid name is kept as an error until the
    /// lease is used, so that the setters can be chained.
    choice: Result<LeaseChoice, ConfigError>,
    access: Access,
    /// The leases that were added by `and` and `and_shared`.
    others: Vec<(LeaseName, Access)>,
    options: LeaseOptions,
    wait: TimeLimit,
    /// The work on whose behalf the hold is made, which decides when a shutdown stops it.
    owner: Owner,
    /// Whether a shutdown of the node stops the hold. Otherwise the shutdown only waits for it.
    obeys_shutdown: bool,
    /// Whether the hold ends within its caller's span. A guard outlives that span, and must not keep it open.
    is_in_span: bool,
    /// Whether the hold waits for admission while the store is saturated. The holds of schedules skip that
    /// wait, and so does each lease of a hold after the first.
    needs_admission: bool,
}

/// The level at which the routine events of a hold are logged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Verbosity {
    Normal,
    /// Only lease problems are logged above debug level.
    Quiet,
}

/// How long a caller waits for the lease.
#[derive(Debug, Clone, Copy)]
enum TimeLimit {
    Forever,
    /// With zero, the caller asks once, and does not join the list of waiters.
    For(Duration),
}

impl TimeLimit {
    const fn limit(self) -> Duration {
        match self {
            Self::Forever => Duration::MAX,
            Self::For(limit) => limit,
        }
    }

    /// Converts the limit into a deadline for a wait that begins at `now`.
    fn patience(self, now: Moment) -> Patience {
        match self {
            Self::Forever => Patience::Forever,
            Self::For(Duration::ZERO) => Patience::Try,
            Self::For(limit) => Patience::Until(now.after(limit)),
        }
    }
}

impl Lease {
    lease_option_setters!(options);

    fn new(node: Node, choice: Result<LeaseChoice, ConfigError>) -> Self {
        Self {
            owner: Owner::current(node.context()),
            node,
            choice,
            access: Access::Exclusive,
            others: Vec::new(),
            options: LeaseOptions::default(),
            wait: TimeLimit::Forever,
            obeys_shutdown: true,
            is_in_span: true,
            needs_admission: true,
        }
    }

    /// Creates a lease for use within this crate. Its hold skips admission.
    pub(crate) fn with(node: Node, name: LeaseName, options: LeaseOptions) -> Self {
        let mut lease = Self::new(node, Ok(name.into()));
        // An internal hold serves no request, so it gets no extra time while the application's server drains.
        lease.owner.may_be_request = false;
        Self { options, needs_admission: false, ..lease }
    }

    /// Holds the lease together with other *sharers*, like the readers of a read-write lock. An exclusive
    /// hold of the same name never overlaps with any of them. This setting applies only to the name that was
    /// given to [`Node::lease`].
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let first = node.lease("catalog").shared().acquire().await?;
    /// let second = node.lease("catalog").shared().acquire().await?;
    /// assert_eq!(first.term().fence(), second.term().fence());
    ///
    /// let writer = node.lease("catalog").try_once().acquire().await;
    /// assert!(writer.is_err_and(|error| error.is_busy()));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Fairness
    ///
    /// Shared and exclusive callers wait in one queue, so sharers cannot starve an exclusive caller. While an
    /// exclusive caller waits, later sharers do not join, not even by [`try_once`](Self::try_once).
    ///
    /// # Shared terms
    ///
    /// All sharers of a term have the same fencing token. That token is higher than those of earlier
    /// exclusive holders, and lower than those of later ones. Sharers cannot read or write the *note*, the
    /// data that one holder leaves for the next.
    ///
    /// The store records sharers in entries called *seats*. Overlapping holds on one node use the same seat
    /// if they have the same ttl, margin, grace and renewal interval, so most of them need no write. When a
    /// hold reuses a seat, its initial [`Term::remaining`] may be shorter by up to one renewal interval.
    ///
    /// In two cases, a shared lease is not released, but expires one ttl after the last sharer has left:
    ///
    /// * One of the sharers crashed.
    /// * The term had more than about 60 seats at once.
    ///
    /// As with any expiry, the note of the last exclusive holder is then lost.
    ///
    /// A sharer cannot use a [`crash_witness`](Self::crash_witness).
    ///
    /// # If a sharer crashes
    ///
    /// Each join, renewal and release of another sharer restarts the ttl of the shared lease. So an exclusive
    /// caller waits until the living sharers have left, and then for one more ttl, even if the crash was long
    /// ago.
    ///
    /// An exclusive caller that repeats `try_once` or a short wait, while sharers keep coming, fails for
    /// about two ttls. After the first, a failed try that finds no living sharer holds new sharers back, so
    /// that the lease expires during the second. That does not happen if the ttl is above a minute. The tries
    /// then fail for as long as sharers keep coming, and a warning names the seats. Let the caller wait for
    /// longer than the ttl, or force a release.
    ///
    /// # Limits
    ///
    /// * All seats are in one entry of the store, so only one process can join in two round trips. A hundred
    ///   processes that start together can take seconds to join, and a distant one among 60 can take minutes.
    /// * Far from the store, a sharer's `try_once` or short wait can take seconds, because it waits for a
    ///   join that its node has already begun.
    /// * Each renewal rewrites that entry, so the renewals of different processes conflict, and one can take
    ///   three writes. With the default ttl, responses that take 1.5 s can already cost a sharer its lease.
    /// * On etcd, those writes fill the history, so keep its compaction on. On a slow etcd, a shared lease
    ///   can expire half a ttl late.
    /// * With the default ttl, a node that keeps beginning holds of 30 s uses about ten seats, because it
    ///   takes a new one in each renewal interval. Give such holds a longer ttl.
    /// * A stream of exclusive callers with `try_once` can starve a waiter that is far from the store.
    /// * If an exclusive caller crashes while it waits, the sharers behind it run one at a time for about 10
    ///   s. On a store that does not expire entries by its own clock, some process must live that long to
    ///   notice the crash. If all processes are shorter, this can last for minutes.
    /// * A failover that loses writes can revive a shared term whose token a fenced resource already rejects.
    ///   That term ends once an exclusive caller comes, or a rejected sharer asks again.
    pub const fn shared(mut self) -> Self {
        self.access = Access::Shared;
        self
    }

    /// Like [`shared`](Self::shared), but joins a live shared term even if exclusive callers are waiting.
    pub(crate) const fn shared_at_once(mut self) -> Self {
        self.access = Access::SharedAtOnce;
        self
    }

    /// Allows this hold during a [shutdown](Node::shutdown), because the work of `term` needs it to finish.
    /// This has no effect outside of a shutdown.
    ///
    /// The shutdown neither refuses nor stops the hold until one of the following happens:
    ///
    /// * `term` is no longer trusted.
    /// * 90% of the time for stopping workers has elapsed. A shutdown of 10 s allows 8 s for stopping
    ///   workers, so this happens after 7.2 s.
    ///
    /// Use it in a linked child of a worker, for a last flush, or in a scheduled job. A loop of such holds
    /// should exit on [`Term::is_quiescing`], because [`HoldError::Stopped`] is only returned late in the
    /// shutdown.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let import = node.lease("import").acquire().await?;
    ///
    /// // The import can take this lock for its last flush even if a shutdown has begun.
    /// let index = node.lease("index").for_term(import.term()).acquire().await?;
    /// assert!(index.term().check().is_ok());
    /// index.release().await?;
    /// import.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn for_term(mut self, term: &Term) -> Self {
        self.owner.term = Some(term.grant().clone());
        self
    }

    /// Makes the node's shutdown wait for this hold without stopping it. The caller must end the hold.
    pub(crate) const fn ignoring_shutdown(mut self) -> Self {
        self.obeys_shutdown = false;
        self
    }

    /// Also holds the lease `name`, exclusively. The work runs only while all its leases are trusted, and
    /// gets the term of the name that was given to [`Node::lease`]. [`Term::of`] returns the other terms.
    ///
    /// A hold has at most 64 names. They are acquired in bytewise order, so such holds never
    /// deadlock among themselves. A repeated name counts once. All settings apply to each lease, but one
    /// [`wait`](Self::wait) covers them all. If any lease cannot be acquired, the others are released with
    /// their notes unchanged.
    ///
    /// The leases that are already acquired are renewed while the call waits for the others. If one is lost
    /// before the work begins, all are released, and the wait begins again with the time that is left.
    ///
    /// A resource that you [open](Term::open) under such a hold is fenced by each of its names. The next
    /// holder of any of them waits for a late write, or that write is refused.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let transfer = node.lease("account/bob").and("account/ada").and_shared("account");
    /// let fence = transfer.hold_scoped(async |term| {
    ///     term.of("account/ada").map(|ada| ada.fence()).ok_or("no such lease")
    /// });
    /// assert_eq!(fence.await?.output?.get(), 1);
    /// # Ok(())
    /// # }
    /// ```
    pub fn and(self, name: impl AsRef<str>) -> Self {
        self.add_name(name.as_ref(), Access::Exclusive)
    }

    /// Like [`and`](Self::and), for a lease that is [`shared`](Self::shared). If its name is also given as
    /// exclusive, the lease is held exclusively.
    pub fn and_shared(self, name: impl AsRef<str>) -> Self {
        self.add_name(name.as_ref(), Access::Shared)
    }

    fn add_name(mut self, name: &str, access: Access) -> Self {
        match LeaseName::new(name) {
            Ok(name) => self.others.push((name, access)),
            Err(error) => self.choice = Err(error.into()),
        }
        self
    }

    /// Lets the store forget the name once it has been unused for `time`, also if its holder has crashed. Use
    /// this if you lock a new name for each order or request. By default, a name stays for ever.
    ///
    /// `time` must be at least 30 s and at least twice the ttl, or the hold fails with
    /// [`ConfigError::ForgetTooSoon`]. The nodes that use this setting remove such names in the background,
    /// so you need no job of your own. A node that has created 10,000 names without the setting warns once,
    /// and `leasehold doctor` warns of as many unused names in the store.
    ///
    /// If the name is used again, its fencing token is still higher than all before it, but the term has no
    /// predecessor. The tokens that your own database has recorded for the name are not removed. Retire those
    /// with the module `leasehold::fence`.
    ///
    /// A store that is not built on a [`Driver`](crate::store::driver::Driver) ignores the setting.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// use std::time::Duration;
    ///
    /// let guard = node.lease("order/4711").forget_after(Duration::from_mins(1)).acquire().await?;
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # When a name is removed
    ///
    /// The processes that have used this setting take turns to *sweep* the store: to list all leases, and
    /// remove those whose time has passed. They sweep twice within the shortest `time` among them. So a name
    /// usually goes after one to one and a half times its `time`, together with the tokens that fence checks
    /// have recorded for it in the store. After a crash, add the ttl and half of `time`.
    ///
    /// * Where the store's clock is only estimated, a sweep also allows for the error of that estimate.
    ///   However short `time` is, a name then stays for over five minutes on Consul, and for over 45 s on
    ///   Kubernetes and S3.
    /// * The hold that began the last term decides. After a term without this setting, the name stays.
    /// * A lease with a *note*, the state that a holder leaves for the next, stays until a term has taken
    ///   that note and leaves none.
    /// * While no process uses the setting, nothing is removed.
    /// * So that short-lived processes sweep too, the first such hold of a process waits for a sweep that is
    ///   due, for at most a second or a quarter of its ttl. If a listing takes longer, and no process lives
    ///   that long, run `leasehold prune`.
    /// * Sweeps pause for ten times as long as they spend on anything but names that are about to go, and
    ///   names then go later. That includes names without the setting, which you can prune once, and names
    ///   that are not due within 30 s. On Redis, it includes the scan of all other keys that is needed in a
    ///   Cluster, or once a name with the setting has passed a fence check in the store.
    ///
    /// Some stores keep a remainder, which only `leasehold prune --retired` removes. **A bucket keeps a
    /// tombstone of 40 bytes for each name**, and each sweep lists those. ZooKeeper keeps the nodes of the
    /// locks that `leasehold fence check` has taken for the name, and Redis keeps such a lock if its holder
    /// has crashed.
    ///
    /// # Fencing tokens
    ///
    /// Tokens keep rising after a name was forgotten, also for holds without this setting. On the memory,
    /// SQLite and etcd stores, all new names then start above a common minimum token, and no longer at 1.
    /// That minimum is stored under the name `leasehold`, and must never be removed. On the other stores,
    /// tokens follow the clock, which must not be set back by more than 15 s.
    ///
    /// * A request that arrives so late that its name was used and forgotten meanwhile fails. It may keep the
    ///   name busy for one ttl.
    /// * A fence check in the store refuses a token that is as old as the forgotten ones, as soon as its
    ///   lease has issued a higher one, or its first term is over. But while such a late request keeps a name
    ///   busy, the check accepts that request's token, which a former term may also have had. A check in your
    ///   own database does not have this gap.
    /// * On the memory, SQLite, etcd and Consul stores, a new name can refuse further [sharers](Self::shared)
    ///   until its first renewal, if two sweeps pass before that. This needs a ttl of over 36 s, or 45 s on
    ///   Consul, and also affects names without the setting. Expect the same on Kubernetes and S3, which
    ///   expire leases as Consul does.
    ///
    /// # Cost and permissions
    ///
    /// Sweeps read each name several times before they remove it. On Redis, callers that take locks without a
    /// pause can lose nearly half of their rate. The benchmark `forgetting` measures that.
    ///
    /// Processes with this setting must be allowed to list and delete leases, and to write the fence entries
    /// of the name `leasehold`. On SQLite and etcd, all processes that use the names must be able to read
    /// those entries. On Redis, sweeps need `+scan` in a Cluster or behind a sharding proxy, and if the names
    /// have passed fence checks in the store. A sweep that fails is logged as a warning.
    pub const fn forget_after(mut self, time: Duration) -> Self {
        self.options.forget_after = Some(time);
        self
    }

    /// Waits at most this long for the lease. Default: no limit. A zero duration is equivalent to
    /// [`try_once`](Self::try_once).
    ///
    /// In a request handler, set this even if the request has a timeout. Under overload, each caller would
    /// otherwise get the lease just before that timeout, which then cancels its work. A hold in a spawned
    /// task needs a limit too, or it stays in the queue after its request has ended.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// use std::time::Duration;
    ///
    /// let _holder = node.lease("report").acquire().await?;
    /// let second = node.lease("report").wait(Duration::from_millis(10)).acquire().await;
    /// assert!(matches!(second, Err(leasehold::HoldError::NotAcquired { .. })));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # When the call takes longer
    ///
    /// A store counts as silent after the *progress timeout* without an answer. That is 2 s, but can grow to
    /// half the ttl if the store is a server. The call can take longer than `at_most` in these cases:
    ///
    /// * The store is silent. The call fails at the latest after the progress timeout or `at_most`, whichever
    ///   is longer. A short wait can fail sooner, if its request times out first.
    /// * The store is slow, and `at_most` is shorter than the progress timeout. The call still acquires a
    ///   free lease, provided that the store answers each request within that timeout.
    /// * The wait of a [sharer](Self::shared) ends during a shared term that it may join. The sharer still
    ///   joins, which can take up to 45 s if many nodes join at once.
    /// * The holder seems to have [missed its renewal](crate::store::LeaseStore::is_overdue) when the wait
    ///   ends. The call waits up to the lease's ttl for the lease to expire.
    /// * An exclusive caller gives up while sharers hold the lease. It waits up to a second more, to name
    ///   them in its error.
    /// * A peak of load begins, and calls queue in this node before they reach the store. A short wait can
    ///   then last for the progress timeout. If it ends in that queue, the error reports a timeout of the
    ///   store, and [`HoldError::is_busy`] is false.
    pub const fn wait(mut self, at_most: Duration) -> Self {
        self.wait = TimeLimit::For(at_most);
        self
    }

    /// Asks for the lease without waiting for its release. If another caller holds it, the call fails with
    /// [`HoldError::NotAcquired`], normally at once. An exclusive caller does not queue, so it can overtake
    /// waiters if the lease was just released.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let _holder = node.lease("report").try_once().acquire().await?;
    /// let second = node.lease("report").try_once().acquire().await;
    /// assert!(second.is_err_and(|error| error.is_busy()));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # When the call takes longer
    ///
    /// * If the lease is free and an exclusive caller is waiting, a [sharer](Self::shared) pauses to let that
    ///   caller go first. The pause is usually 100 ms, and at most the [progress timeout](Self::wait).
    /// * If the holder seems to have [missed its renewal](crate::store::LeaseStore::is_overdue), the call
    ///   waits up to the lease's ttl for the lease to expire.
    /// * If the store's response is lost, the call retries for up to 5 s to learn whether it got the lease.
    /// * If the store stands still, the node may hold the call back for the progress timeout before it
    ///   sends the request, and an exclusive call for 5 s more.
    pub const fn try_once(self) -> Self {
        self.wait(Duration::ZERO)
    }

    /// Acquires the lease, runs `work`, and releases the lease after the work has ended. Tasks that the work
    /// started with [`Term::spawn`] and did not wait for are aborted; the lease is released after they have
    /// ended.
    ///
    /// The work runs as a task of its own, in the caller's span. If the lease is lost, the work is dropped at
    /// its next `.await`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let hold = node.lease("report").hold(|term| async move {
    ///     let permit = term.check()?;
    ///     Ok::<_, leasehold::Lost>(format!("written under token {}", permit.fence()))
    /// });
    /// assert_eq!(hold.await?.output, "written under token 1");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancellation
    ///
    /// If you drop the returned future, the work is dropped, and then the lease is released in the
    /// background. If the lease was still being acquired, it is released in case the store has granted it.
    ///
    /// Because the work has its own task, it can still begin just after the drop, and run until its first
    /// `.await`.
    ///
    /// # If the store does not respond
    ///
    /// If the response to the request for the lease is lost, the request is repeated until the wait ends. If
    /// its outcome stays unknown, the work does not run, and the error is [`HoldError::NotAcquired`]. The
    /// lease may then stay busy until its ttl ends.
    ///
    /// If the release cannot be delivered, the call still returns the result of the work, usually after 5 s.
    /// If the store's request timeout is longer, the call waits that long, but no longer than the ttl. The
    /// node keeps repeating the release in the background, so [shut it down](Node::shutdown) before the
    /// process ends. Callers that are still waiting then get [`HoldError::Stopped`], and so do callers whose
    /// work does not stop in time.
    ///
    /// # Errors
    /// [`HoldError`]: a setting was refused; the lease was not acquired, or was lost; the node was stopped;
    /// or the work panicked or returned an error. The error of the work is in [`HoldError::Failed`].
    // Declared `Send`: the compiler cannot prove it for work that fails with a `BoxError` inside a spawned
    // task.
    pub fn hold<R, F, Fut>(
        self,
        work: F,
    ) -> impl Future<Output = Result<Finished<R::Output>, HoldError>> + Send
    where
        R: WorkResult<Output: Send + 'static>,
        F: FnOnce(Term) -> Fut + Send + 'static,
        Fut: Future<Output = R> + Send + 'static,
    {
        erased::downcast(self.hold_erased(ErasedWork::new(work)))
    }

    /// The non-generic part of [`Self::hold`]. It is never inlined, so that it is compiled only once.
    #[inline(never)]
    fn hold_erased(self, work: ErasedWork) -> ErasedHold<'static> {
        let node = self.node.clone();
        Box::pin(async move {
            let work = work.in_current_span(&node.context().traces);
            if !self.others.is_empty() {
                return MultiHold::new(self, Verbosity::Normal)?.spawn(work).await;
            }
            let hold = self.hold_one(work, |_| ())?;
            let result = hold.await;
            // Keep the node alive until here, because dropping its last handle ends its leases.
            drop(node);
            result
        })
    }

    /// Like [`hold`](Self::hold), for request handlers: the work runs in the caller's task, so it may borrow,
    /// and need not be `Send`. The work's `Result` is returned unchanged in [`Finished::output`]. Only lease
    /// problems are logged above debug level.
    ///
    /// If the lease is lost, the work is dropped at its next `.await`. It has always ended before the lease
    /// is released. If the work panics, the panic resumes in the caller after the release.
    ///
    /// Poll the future to its end, or drop it. Work that has begun keeps its lease even if it is no longer
    /// polled.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let mut stock = vec!["lamp"];
    /// let sale = node.lease("stock").hold_scoped(async |_term| stock.pop().ok_or(404)).await?;
    /// assert_eq!(sale.output, Ok("lamp"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`HoldError`]: a setting was refused; the lease was not acquired, or was lost; the node was stopped;
    /// or a task or actor of the term failed.
    pub async fn hold_scoped<T, E, F, Fut>(self, work: F) -> Result<Finished<Result<T, E>>, HoldError>
    where
        F: FnOnce(Term) -> Fut,
        Fut: Future<Output = Result<T, E>>,
    {
        let _keep_node_alive = self.node.clone();
        let describe_error = |_: &E| "the work returned an error".into();
        let Outcome { work_result, hold_result, has_begun } = if self.others.is_empty() {
            let (term_tx, term_rx) = oneshot::channel();
            let nesting = self.check_nesting()?;
            let start = self.begin(WorkSite::Caller(term_tx), &nesting, None, Verbosity::Quiet)?;
            let mut hold = start.await?;
            let mut has_begun = false;
            let run_work = |term| {
                has_begun = true;
                nesting.enclose(term, work)
            };
            let work_result = match term_rx.await {
                Ok(term) => term.run(run_work, describe_error).await,
                // The hold ended without a term. Joining it yields the reason.
                Err(_) => None,
            };
            Outcome { work_result, hold_result: hold.join().await, has_begun }
        } else {
            // Boxed, so that this branch does not enlarge the future of a hold with one name.
            Box::pin(MultiHold::new(self, Verbosity::Quiet)?.run(work, describe_error)).await
        };

        let work_result = work_result.transpose().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        hold_result
            .and_then(|report| report.into_result(work_result.map(Ok)))
            .map_err(|error| error.with_begun(has_begun))
    }

    /// Acquires the lease, and returns a guard that keeps it. Use this where a closure does not fit, as in a
    /// struct or behind a trait. Otherwise prefer [`hold`](Self::hold) or [`hold_scoped`](Self::hold_scoped),
    /// because only they end your work when the lease is lost.
    ///
    /// If you drop the future, the caller leaves the queue, and any lease that was already granted is
    /// released. Only lease problems are logged above debug level.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let guard = node.lease("stock").acquire().await?;
    /// assert!(node.lease("stock").try_once().acquire().await.is_err_and(|error| error.is_busy()));
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// leasehold cannot see the code under a guard. So it does not notice if that code blocks its thread, or
    /// asks for its own lease and so waits for itself.
    ///
    /// # Errors
    /// [`HoldError`]: a setting was refused; the lease was not acquired, or was lost at once; or the node was
    /// stopped.
    pub async fn acquire(self) -> Result<LeaseGuard, HoldError> {
        LeaseGuard::acquire(Self { is_in_span: false, ..self }).await.map_err(|error| error.with_begun(false))
    }

    /// Like [`hold`](Self::hold), but passes a [`StopHandle`] to `on_start`, and does not keep the node
    /// alive.
    pub(crate) async fn hold_with_stop_handle<R, F, Fut>(
        self,
        work: F,
        on_start: impl FnOnce(&StopHandle) + Send,
    ) -> Result<Finished<R::Output>, HoldError>
    where
        R: WorkResult<Output: Send + 'static>,
        F: FnOnce(Term) -> Fut + Send + 'static,
        Fut: Future<Output = R> + Send + 'static,
    {
        erased::downcast(Box::pin(self.hold_one(ErasedWork::new(work), on_start)?)).await
    }

    /// Begins the hold of a single lease, whose work runs in a worker actor. Returns the wait for its result,
    /// which does not keep the large `self`.
    fn hold_one(
        self,
        work: ErasedWork,
        on_start: impl FnOnce(&StopHandle),
    ) -> Result<impl Future<Output = Result<Finished<ErasedOutput>, HoldError>>, HoldError> {
        let result_slot = ResultSlot::new();
        let nesting = self.check_nesting()?;
        let enclosing = nesting.clone();
        let run_once = once(move |term| enclosing.enclose(term, |term| work.run(term)), &result_slot);
        let site = WorkSite::Worker(Arc::new(TaskFactory::new(run_once)));
        let start = self.begin(site, &nesting, None, Verbosity::Normal)?;
        Ok(async move {
            let mut hold = start.await?;
            on_start(&hold.stop);
            let hold_result = hold.join().await;
            // If the node was killed, the worker may still be about to start. Taking its right to start prevents
            // that, so `has_begun` cannot become outdated.
            let has_begun = !result_slot.take_start();
            hold_result
                .and_then(|report| report.into_result(result_slot.take()))
                .map_err(|error| error.with_begun(has_begun))
        })
    }

    /// Returns the terms that the calling work already holds. If this hold would wait for one of them,
    /// returns an error or logs a warning.
    fn check_nesting(&self) -> Result<Nesting, ConfigError> {
        let choice = self.choice.as_ref().map_err(Clone::clone)?;
        let nesting = Nesting::here(self.node.context());
        if choice.is_semaphore() {
            nesting.refuse_lease(&choice.name)?;
        } else {
            nesting.refuse_sharing(&choice.name, self.access)?;
        }
        if !self.wait.limit().is_zero() {
            nesting.warn_if_self_deadlock(choice);
        }
        Ok(nesting)
    }

    /// Checks the settings, and starts the hold once it is admitted. `shared_work` is set if the work needs
    /// other leases too.
    fn begin(
        self,
        site: WorkSite,
        nesting: &Nesting,
        shared_work: Option<Arc<WorkState>>,
        verbosity: Verbosity,
    ) -> Result<StartFuture, HoldError> {
        let choice = self.choice?;
        self.options.check_access(&choice.name, self.access)?;
        let ctx = self.node.context();
        let is_quiet = verbosity == Verbosity::Quiet;
        let settings = Settings { is_quiet, ..self.options.settings(ctx)? };

        let begun = ctx.now();
        let options = AcquireOptions {
            name: choice.name.clone(),
            timing: settings.timing,
            patience: self.wait.patience(begun),
            crash_witness: self.options.crash_witness,
            forget_after: self.options.forget_after,
            limit: choice.limit(),
            trace: ctx.traces.here(),
            begun,
            lane: Lane::of_hold(self.options.priority, self.wait.limit()),
            is_quiet,
        };
        let progress_timeout = wait::progress_timeout(ctx.store.time_limit(), settings.timing.ttl());
        let wait = Wait::new(begun, options.patience, self.access, progress_timeout);
        let demand = Demand {
            access: self.access,
            priority: self.options.priority,
            timing: settings.timing,
            crash_witness: self.options.crash_witness,
            forget_after: self.options.forget_after,
            progress_timeout,
            wait: self.wait.limit(),
        };

        let hold = PendingHold {
            node: self.node,
            outer_lease: nesting.lease_after(&choice).map(Box::new),
            choice,
            demand,
            wait,
            options,
            settings,
            shared_work,
            site,
            owner: self.owner,
            obeys_shutdown: self.obeys_shutdown,
            span: if self.is_in_span { Span::current() } else { Span::none() },
            telemetry: None,
        };
        // A nested hold skips admission, because waiting would tie up the leases that its caller holds.
        admission::start(hold, self.needs_admission && !nesting.is_nested())
    }
}

impl Node {
    /// Returns a builder for one hold of the lease `name`. An invalid name is reported when the lease is
    /// used.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), leasehold::BoxError> {
    /// # let node = leasehold::Node::connect("memory:").await?;
    /// let guard = node.lease("report").acquire().await?;
    /// assert!(guard.term().check().is_ok());
    /// guard.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn lease(&self, name: impl AsRef<str>) -> Lease {
        let choice = LeaseName::new(name.as_ref()).map(LeaseChoice::from).map_err(ConfigError::from);
        Lease::new(self.clone(), choice)
    }
}
