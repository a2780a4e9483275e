//! Joins a group: checks its layout, enters its roster, and reads what its actor begins with.

use super::{
    Layout, ShardsError,
    group::{GroupArgs, NEXT_MEMBER_WITHIN, Report, START_DELAY, Settings},
    layout::Names,
    loads::{LoadExchange, PublishedLoads},
    local_shard::Starting,
    marker::Marker,
    member_health::MemberHealth,
    membership::Membership,
    message::GroupMsg,
    reconciler::Reconciler,
    requests::with_retries,
    seat::SeatSettings,
    sources::{Presence, leases_of},
    starts::Start,
    suspects::{SuspectExchange, Suspects},
    view::{SMALL, View},
};
use crate::{
    election::{ElectionBuilder, Pacer, WarmUp, WarmUpObserver, WarmUpPool},
    health::{Health, NEW_FOR},
    lease_options::LeaseOptions,
    node::Node,
    presence::Share,
    support::reply::Callback,
    term::Term,
};
use leasehold_core::{AttemptId, LeaseName, NameSet, Scope};
use ractor::ActorCell;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::Instant,
};

/// Users filter logs by it, so it does not follow the path of this module.
const TARGET: &str = "leasehold::shards::builder";
/// The range of the ttl of a member's entry. Within it, it is that of the leases.
const MEMBER_TTL: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(60));
/// How long the replicas of a large, idle group wait for each other at most, while more of them arrive.
const LONGEST_START_DELAY: Duration = Duration::from_secs(10);

/// The settings of a group. This part is compiled once, whatever the types of keys and workers.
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
    pub(super) pauses: bool,
    pub(super) keeps_note: bool,
}

pub(super) type WarmUpFor = dyn Fn(&str) -> WarmUp + Send + Sync;
pub(super) type Lead = dyn Fn(&str, ElectionBuilder, TermSetup) -> Starting + Send + Sync;

/// What the group does with each term before its worker gets it.
#[derive(Clone)]
pub(super) struct TermSetup {
    keeps_note: bool,
    /// It is closed unless this replica balances by load.
    sampled: mpsc::UnboundedSender<Term>,
}

impl TermSetup {
    pub(super) fn apply(&self, term: Term) -> Term {
        let _ = self.sampled.send(term.clone());
        term.keeping_note(self.keeps_note)
    }
}

pub(super) enum Keys {
    Count(u32),
    Named(watch::Receiver<BTreeSet<String>>),
}

impl GroupOptions {
    pub(super) async fn join(self, lead: Box<Lead>) -> Result<GroupArgs, ShardsError> {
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
            pauses,
            keeps_note,
        } = self;
        let health = health.unwrap_or_default().fork();
        let (names, leases, partitions) = match keys {
            Keys::Count(count) => {
                let layout = Layout::new(group, count)?;
                let leases = (0..count).map(|shard| layout.lease(shard)).collect();
                (layout.names, leases, None)
            }
            Keys::Named(mut partitions) => {
                let names = Names::of_partitions(&group)?;
                let leases = leases_of(&names, &partitions.borrow_and_update())?;
                (names, leases, Some(partitions))
            }
        };
        let limits = options.settings(node.context())?;
        let seat =
            replaces_lease.then(|| SeatSettings::new(&options, limits.join_within + limits.release_within));
        let marker = Marker::new(&node, &names, options.ttl);
        with_retries(|| marker.establish()).await?;

        // A live scope, because one of fixed names would read each lease in each ttl, on each replica (G15).
        let store = node.store_handle();
        let watched = NameSet::default();
        let is_small = leases.len() <= SMALL;
        if is_small {
            leases.iter().for_each(|lease| _ = watched.insert(lease.clone()));
        }
        let watch = with_retries(|| store.watch(Scope::Live(watched.clone()))).await?;
        let records = with_retries(|| store.list(&names.prefix)).await?;
        let is_idle = records.iter().flatten().all(|record| record.claim().is_none());
        let shortest = store.capabilities().min_ttl;
        let ttl = options.ttl.clamp(MEMBER_TTL.0, MEMBER_TTL.1).max(shortest);
        let starting = is_idle.then(|| settle.max(shortest));
        let process = AttemptId::random();
        let start = with_retries(|| Start::record(&node, &names.group, process)).await?;
        let mut member_health =
            MemberHealth::new(node.replica().clone(), ttl, move_within, start.crashes(), Instant::now());
        let is_quarantined = member_health.is_quarantined(Instant::now());
        if is_quarantined {
            tracing::warn!(target: TARGET, group = %names.group, crashes = start.crashes(), "this replica keeps crashing; it takes no shards for a while");
        }
        let new_until = Instant::now() + if is_idle { Duration::ZERO } else { NEW_FOR };
        let first_weight = if replaces_lease { 0 } else { weight };
        let share = Share::new(first_weight, is_quarantined || !is_idle && health.is_unproven());
        let enter = || async {
            // Each try has its own id, because the entries of a failed one are withdrawn in the background.
            let member = AttemptId::random();
            let mut loads = None;
            if balances_by_load {
                loads = Some(LoadExchange::announce(&node, &names.group, member, ttl).await?);
            }
            let (presence, roster) = Presence::enter(&node, &names, member, share, ttl, starting).await?;
            Ok::<_, ShardsError>((loads, presence, roster))
        };
        let (loads, presence, roster) = with_retries(enter).await?;
        let mut published = PublishedLoads::default();
        if balances_by_load {
            published = with_retries(|| PublishedLoads::read(store, &names.group)).await?;
        }

        let me = node.replica();
        let now = Instant::now();
        let mut view = View::new(names.group.clone(), me.clone(), Membership::new(ttl, settle, now), ttl / 2);
        if balances_by_load {
            view.balance_by_load();
        }
        view.on_roster(&roster, now);
        view.on_loads(&published, now);
        view.set_leases(leases, now);
        for change in records.iter().flatten().filter_map(|record| view.on_read(record, now)) {
            member_health.on_change(&change, now);
        }
        let mut suspects = None;
        if pauses {
            let read = with_retries(|| Suspects::read(store, &names.group)).await?;
            view.on_suspects(Some(Arc::new(read)), now);
            suspects = Some(SuspectExchange::new(
                store,
                &names.group,
                presence.id(),
                ttl,
                options.ttl,
                health.clone(),
            ));
        }
        let before_work = suspects.clone().map(SuspectExchange::before_work).unwrap_or_default();
        let (sampled, terms) = mpsc::unbounded_channel();
        let setup = TermSetup { keeps_note, sampled };
        let warms_up = warm_up.is_some();
        let warm_up_pool = (keeps_warm && warms_up).then(|| WarmUpPool::new(move_within));
        if warm_up_pool.is_some() {
            view.keep_warm();
        } else if keeps_warm {
            tracing::warn!(target: TARGET, group = %names.group, "`keep_warm` does nothing without `warm_up`, so each term starts cold");
        }
        let elect = {
            let warm_up_pool = warm_up_pool.clone();
            let node = node.clone();
            let names = names.clone();
            let health = health.clone();
            let pacer = Pacer::new(node.context().store_client.clone());
            Box::new(move |lease: &LeaseName, group: ActorCell, seat| {
                let key = names.key(lease);
                let warm_up = warm_up.as_ref().map(|warm_up| {
                    let group = group.clone();
                    let lease = lease.clone();
                    let report = move |progress| {
                        drop(group.send_message(GroupMsg::WarmUp(lease.clone(), progress)));
                    };
                    let mut warm_up = warm_up(key);
                    warm_up.observer = Some(WarmUpObserver::new(move_within, Callback::new(report)));
                    warm_up
                });
                lead(
                    key,
                    node.election(lease)
                        .health(health.clone())
                        .depending_on(seat)
                        .keeping_warm_in(warm_up_pool.clone())
                        .before_work(before_work.clone())
                        .under(group, pacer.clone(), options.clone(), warm_up),
                    setup.clone(),
                )
            })
        };
        let (begin_at, begin_by) = match (is_idle, is_small) {
            (false, _) => (now, now),
            (true, true) => (now + START_DELAY, now + START_DELAY),
            (true, false) => (now + NEXT_MEMBER_WITHIN, now + LONGEST_START_DELAY),
        };
        let reconciler = Reconciler::new(&node, &names.group, presence.id(), ttl);
        let report = watch::Sender::new(Report::default());
        let settings = Settings {
            node,
            names,
            elect,
            warms_up,
            warm_up_pool,
            settle,
            weight,
            health,
            new_until,
            move_within,
            begin_at,
            begin_by,
            seat,
            watched,
            suspects,
            report,
        };
        Ok(GroupArgs {
            settings,
            view,
            reconciler,
            presence,
            marker,
            start,
            member_health,
            watch,
            loads,
            terms,
            partitions,
        })
    }
}
