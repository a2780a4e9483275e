//! Joins a group: checks its layout, enters its roster, and reads the initial state for its actor.
//!
//! The *layout* is the number of shards, on which all members must agree. The *roster* is the list of members
//! in the store. A group is *idle* if none of its shards is held, as at its first start.

use super::{
    Layout, ShardsError,
    group::{GroupArgs, NEXT_MEMBER_WITHIN, Report, START_DELAY, Settings},
    layout::Names,
    loads::{LoadExchange, PublishedLoads},
    local_shard::StartingElection,
    marker::Marker,
    membership::Membership,
    message::GroupMsg,
    requests::with_retries,
    seat::{self, GroupHoldSettings},
    sources::{Presence, leases_of},
    starts::CrashHistory,
    suspects::{SuspectExchange, Suspects},
    view::{MAX_SMALL_GROUP_SHARDS, View},
    view_sync::ViewSync,
};
use crate::{
    health::{FurtherSuccessors, Health, fitness::times::JOIN_GRACE_PERIOD, member::MemberHealth},
    leaders::election::{ElectionBuilder, Pacer, WarmUp, WarmUpObserver, WarmUpPool},
    locks::lease_options::LeaseOptions,
    node::{Node, presence::Share},
    support::reply::Callback,
    term::{Term, worker::BeforeWork},
};
use leasehold_core::{AttemptId, Candidacy, LeaseName, NameSet, Scope};
use ractor::ActorCell;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

/// The log target. Users filter by it, so it does not follow the path of this module.
const TARGET: &str = "leasehold::shards::builder";
/// A member's roster entry has the ttl of the leases, clamped to this range.
const MIN_MEMBER_TTL: Duration = Duration::from_secs(3);
const MAX_MEMBER_TTL: Duration = Duration::from_secs(60);
/// The longest that a new member of a large, idle group delays its claims while other members keep joining.
const MAX_START_DELAY: Duration = Duration::from_secs(10);

/// The settings of a `ShardsBuilder`. They have no type parameters, so that joining is compiled only once.
pub(super) struct GroupOptions {
    pub(super) node: Node,
    pub(super) group: String,
    pub(super) keys: Keys,
    pub(super) options: LeaseOptions,
    pub(super) weight: u16,
    pub(super) settle: Duration,
    pub(super) move_within: Duration,
    pub(super) warm_up: Option<Box<WarmUpFor>>,
    pub(super) keeps_warm: bool,
    pub(super) health: Option<Health>,
    pub(super) replaces_lease: bool,
    pub(super) balances_by_load: bool,
    pub(super) pauses_after_crashes: bool,
    pub(super) keeps_note: bool,
}

/// Creates the warm-up for the shard with this key.
pub(super) type WarmUpFor = dyn Fn(&str) -> WarmUp + Send + Sync;
/// Starts the election of the shard with this key, with the user's worker.
pub(super) type LeadShard = dyn Fn(&str, ElectionBuilder, TermSetup) -> StartingElection + Send + Sync;

/// What the group does with each term before its worker gets it.
#[derive(Clone)]
pub(super) struct TermSetup {
    keeps_note: bool,
    /// The count of shards, or `None` for named partitions.
    count: Option<usize>,
    /// Passes terms to the task that samples their loads. The channel is closed unless this replica balances
    /// by load.
    terms_tx: mpsc::UnboundedSender<Term>,
}

impl TermSetup {
    /// Registers `term` for load sampling, and applies `keep_note_on_failure` to it.
    pub(super) fn apply(&self, term: Term) -> Term {
        let _ = self.terms_tx.send(term.clone());
        if let Some(count) = self.count {
            let _ = term.work.shard_count.set(count);
        }
        term.keeping_note(self.keeps_note)
    }
}

/// The shards of a group: a fixed number, or a changing set of named partitions.
pub(super) enum Keys {
    Count(u32),
    Named(watch::Receiver<BTreeSet<String>>),
}

/// The names in the store that follow from a group's [`Keys`].
struct ResolvedKeys {
    names: Names,
    /// The leases of the current shards.
    leases: BTreeSet<LeaseName>,
    /// Reports later changes of the partitions; `None` for a fixed number of shards.
    partitions: Option<watch::Receiver<BTreeSet<String>>>,
}

impl Keys {
    /// Validates the group's name and size, and derives the names of its leases.
    fn resolve(self, group: &str) -> Result<ResolvedKeys, ShardsError> {
        match self {
            Self::Count(count) => {
                let layout = Layout::new(group, count)?;
                let leases = (0..count).map(|shard| layout.lease(shard)).collect();
                Ok(ResolvedKeys { names: layout.names, leases, partitions: None })
            }
            Self::Named(mut partitions) => {
                let names = Names::of_partitions(group)?;
                let leases = leases_of(&names, &partitions.borrow_and_update())?;
                Ok(ResolvedKeys { names, leases, partitions: Some(partitions) })
            }
        }
    }
}

/// Starts the elections of a group's shards, all with the same settings.
struct ElectionFactory {
    names: Names,
    warm_up: Option<Box<WarmUpFor>>,
    move_within: Duration,
    lead: Box<LeadShard>,
    node: Node,
    health: Health,
    warm_up_pool: Option<WarmUpPool>,
    before_work: BeforeWork,
    pacer: Pacer,
    options: LeaseOptions,
    setup: TermSetup,
}

impl ElectionFactory {
    /// Starts the election for `lease` as a child of `group`. If the group replaces a plain lease,
    /// `group_hold` is this replica's shared term of that lease, and the shard's terms depend on it.
    fn start(&self, lease: &LeaseName, group: ActorCell, group_hold: Option<Term>) -> StartingElection {
        let warm_up = self.observed_warm_up(lease, &group);
        let successors = self.further_successors(lease, &group);
        let election = self
            .node
            .election(lease)
            .health(self.health.clone())
            .depending_on(group_hold)
            .with_warm_up_pool(self.warm_up_pool.clone())
            .before_work(self.before_work.clone())
            .in_shard_group(group, self.pacer.clone(), successors, self.options.clone(), warm_up);
        (self.lead)(self.names.key(lease), election, self.setup.clone())
    }

    fn further_successors(&self, lease: &LeaseName, group: &ActorCell) -> FurtherSuccessors {
        let group = group.clone();
        let lease = lease.clone();
        let invite = move |request| drop(group.send_message(GroupMsg::InviteNext(lease.clone(), request)));
        FurtherSuccessors {
            invite: Callback::new(invite),
            delivery_time: self.node.store_handle().capabilities().wake_up,
            keeps_warm: self.warm_up_pool.is_some(),
        }
    }

    /// Creates the user's warm-up for a shard, if there is one, and makes it report its progress to `group`.
    fn observed_warm_up(&self, lease: &LeaseName, group: &ActorCell) -> Option<WarmUp> {
        let create_warm_up = self.warm_up.as_ref()?;
        let mut warm_up = create_warm_up(self.names.key(lease));
        let group = group.clone();
        let lease = lease.clone();
        let report = move |progress| drop(group.send_message(GroupMsg::WarmUp(lease.clone(), progress)));
        warm_up.observer = Some(WarmUpObserver::new(self.move_within, Callback::new(report)));
        Some(warm_up)
    }
}

/// The entries that make this replica a member, and the roster as it was read after storing them.
struct Registration {
    loads: Option<LoadExchange>,
    presence: Presence,
    roster: Vec<Candidacy>,
}

/// Makes one attempt to enter the roster. If `start_period` is set, the group is marked as just started for
/// that long. With `balances_by_load`, that setting is announced first.
async fn register(
    node: &Node,
    names: &Names,
    share: Share,
    member_ttl: Duration,
    start_period: Option<Duration>,
    balances_by_load: bool,
) -> Result<Registration, ShardsError> {
    // Each attempt has its own id, because the entries of a failed one are withdrawn in the background.
    let member = AttemptId::random();
    let mut loads = None;
    if balances_by_load {
        loads = Some(LoadExchange::announce(node, &names.group, member, member_ttl).await?);
    }
    let (presence, roster) = Presence::enter(node, names, member, share, member_ttl, start_period).await?;
    Ok(Registration { loads, presence, roster })
}

/// How long a new member waits before it claims shards, so that replicas that start together see each other.
struct ClaimDelay {
    initial: Duration,
    /// The limit up to which further joins extend the wait.
    max: Duration,
}

impl ClaimDelay {
    const fn new(is_idle: bool, is_small: bool) -> Self {
        if !is_idle {
            Self { initial: Duration::ZERO, max: Duration::ZERO }
        } else if is_small {
            Self { initial: START_DELAY, max: START_DELAY }
        } else {
            Self { initial: NEXT_MEMBER_WITHIN, max: MAX_START_DELAY }
        }
    }
}

impl GroupOptions {
    /// Joins the group, and returns the arguments for its actor.
    pub(super) async fn join(self, lead: Box<LeadShard>) -> Result<GroupArgs, ShardsError> {
        let Self {
            node,
            group,
            keys,
            options,
            weight,
            settle,
            move_within,
            warm_up,
            keeps_warm,
            health,
            replaces_lease,
            balances_by_load,
            pauses_after_crashes,
            keeps_note,
        } = self;

        // Validate the settings, and check or store the layout.
        let health = health.unwrap_or_default().fork();
        let ResolvedKeys { names, leases, partitions } = keys.resolve(&group)?;
        let limits = options.settings(node.context())?;
        let group_hold = GroupHoldSettings::new(&options, limits.join_within + limits.release_within);
        let marker = Marker::new(&node, &names, options.ttl);
        with_retries(|| marker.establish()).await?;

        // Watch the leases, and read their current state. The watch uses `Scope::Live`, because with fixed
        // names each replica would read each lease once per ttl.
        let store = node.store_handle();
        let watched = NameSet::default();
        let is_small = leases.len() <= MAX_SMALL_GROUP_SHARDS;
        if is_small {
            for lease in &leases {
                let _ = watched.insert(lease.clone());
            }
        }
        let watch = with_retries(|| store.watch(Scope::Live(watched.clone()))).await?;
        let records = with_retries(|| store.list(&names.prefix)).await?;
        let is_idle = records.iter().flatten().all(|record| record.claim().is_none());
        let min_ttl = store.capabilities().min_ttl;
        let member_ttl = options.ttl.clamp(MIN_MEMBER_TTL, MAX_MEMBER_TTL).max(min_ttl);
        let start_period = is_idle.then(|| settle.max(min_ttl));

        // A name that has ever been a lease may still be one for another version of the program.
        let former_lease = with_retries(|| seat::read_lease(store, &names.group)).await?;
        if let Some(record) = &former_lease {
            seat::warn_of_holder(record);
        }
        let replaces_lease = replaces_lease || former_lease.is_some();

        // Record this start. A replica that keeps crashing begins in quarantine.
        let process = AttemptId::random();
        let crash_history = with_retries(|| CrashHistory::record(&node, &names.group, process)).await?;
        let mut member_health = MemberHealth::new(
            node.replica().clone(),
            member_ttl,
            move_within,
            crash_history.crashes(),
            Instant::now(),
        );
        let as_member = member_health.verdict(Instant::now());
        if as_member.is_quarantined() {
            tracing::warn!(
                target: TARGET, group = %names.group, crashes = crash_history.crashes(),
                "this replica keeps crashing; it takes no shards for a while"
            );
        }

        // Enter the roster. The replica takes no shards yet in these cases:
        // - It is unfit, or quarantined after crashes.
        // - The group is already running, and the replica's health still awaits a first incoming connection.
        // - The group replaces a plain lease, which the replica must hold first.
        let needs_connection_until =
            Instant::now() + if is_idle { Duration::ZERO } else { JOIN_GRACE_PERIOD };
        let first_weight = if replaces_lease { 0 } else { weight };
        health.set_member_verdict(as_member);
        let share = Share::new(first_weight, health.verdict_of_newcomer(!is_idle).declines_shards());
        let Registration { loads, presence, roster } =
            with_retries(|| register(&node, &names, share, member_ttl, start_period, balances_by_load))
                .await?;
        let mut published_loads = PublishedLoads::default();
        if balances_by_load {
            published_loads = with_retries(|| PublishedLoads::read(store, &names.group)).await?;
        }

        // Build the initial view from the roster, the loads and the leases.
        let me = node.replica();
        let now = Instant::now();
        // Further members campaign for a shard once it has been vacant for this long.
        let step_in_after = member_ttl / 2;
        let mut view = View::new(
            names.group.clone(),
            me.clone(),
            Membership::new(member_ttl, settle, now),
            step_in_after,
        );
        if balances_by_load {
            view.balance_by_load();
        }
        view.on_roster(&roster, now);
        view.on_loads(&published_loads, now);
        let count = partitions.is_none().then_some(leases.len());
        view.set_leases(leases, now);
        for change in records.iter().flatten().filter_map(|record| view.on_read(record, now)) {
            member_health.on_change(&change, now);
        }
        let mut suspects = None;
        if pauses_after_crashes {
            let stored_suspects = with_retries(|| Suspects::read(store, &names.group)).await?;
            view.on_suspects(Some(Arc::new(stored_suspects)), now);
            suspects = Some(SuspectExchange::new(
                store,
                &names.group,
                presence.id(),
                member_ttl,
                options.ttl,
                health.clone(),
            ));
        }

        // Prepare the function that starts the election of a shard.
        let before_work = suspects.clone().map(SuspectExchange::before_work).unwrap_or_default();
        let (terms_tx, terms) = mpsc::unbounded_channel();
        let setup = TermSetup { keeps_note, count, terms_tx };
        let warms_up = warm_up.is_some();
        let (warm_up_pool, unready_guard) = (keeps_warm && warms_up)
            .then(|| WarmUpPool::start(node.context(), &names.group, move_within))
            .unzip();
        if warm_up_pool.is_some() {
            view.keep_warm();
        } else if keeps_warm {
            tracing::warn!(
                target: TARGET, group = %names.group,
                "`keep_warm` does nothing without `warm_up`, so each term starts cold"
            );
        }
        let factory = ElectionFactory {
            names: names.clone(),
            warm_up,
            move_within,
            lead,
            node: node.clone(),
            health: health.clone(),
            warm_up_pool: warm_up_pool.clone(),
            before_work,
            pacer: Pacer::new(node.context().store_client.clone()),
            options,
            setup,
        };
        let start_election =
            Box::new(move |lease: &LeaseName, supervisor: ActorCell, group_hold: Option<Term>| {
                factory.start(lease, supervisor, group_hold)
            });

        let claim_delay = ClaimDelay::new(is_idle, is_small);
        let view_sync = ViewSync::new(&node, &names.group, presence.id(), member_ttl);
        let report = watch::Sender::new(Report::default());
        let settings = Settings {
            node,
            names,
            start_election,
            warms_up,
            warm_up_pool,
            unready_guard,
            weight,
            health,
            needs_connection_until,
            move_within,
            first_claims_at: now + claim_delay.initial,
            first_claims_deadline: now + claim_delay.max,
            replaces_lease,
            group_hold,
            watched,
            suspects,
            report,
        };
        Ok(GroupArgs {
            settings,
            view,
            view_sync,
            presence,
            marker,
            crash_history,
            member_health,
            watch,
            loads,
            terms,
            partitions,
        })
    }
}
