//! Distributes the loads that workers report to all members of the group, through the store.
//!
//! The loads are kept in a *roster*, a list in the store whose entries expire. Each member packs the loads of
//! its shards into a few entries, its *pages*. A further entry says if its [`Traffic`] is unusually low.
//!
//! | file | its job |
//! |---|---|
//! | this one | the task that samples, publishes and reads |
//! | `averages` | turns samples into loads that seldom change |
//! | `published` | the stored form |
//! | `table` | what the plan knows of the loads, and of the members' settings |
//!
//! Each holder samples its workers' reports every 5 s. A page has up to 22 shards, and lasts six ttls, but at
//! least a minute. It is refreshed three times in that span. So loads outlive handoffs and crashes, but a
//! group that stops entirely for longer begins without them.
//!
//! Each member reads all pages once in a ttl, and when the members change. That is about 40 KB for 4,096
//! shards. Once those reads have failed for as long as a page lasts, the member begins no more moves for
//! balance. After a term that has ended without a handoff, the resulting moves wait for the settle time.

mod averages;
mod published;
mod table;

pub use published::PublishedLoads;
pub(super) use table::{Balancing, LoadTable};

use crate::{
    client::handle::StoreHandle,
    node::{Node, presence::RosterEntry},
    observe::telemetry,
    term::Term,
};
use averages::{Averages, SAMPLE_EVERY};
use leasehold_core::{AttemptId, Candidacy, LeaseName, ReplicaId, StoreError};
use published::{ShardKey, Traffic};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::{Instant, sleep, timeout},
};

/// The shortest time between two reads. Members change in bursts, and each change asks for a read.
const MIN_READ_INTERVAL: Duration = Duration::from_millis(250);
/// After its traffic state changes, a member rereads the loads in each of this many rounds. It must learn
/// quickly whether the whole group is quiet, because its averages keep falling until then.
const EAGER_ROUNDS: u64 = 2;
/// An entry's ttl is this multiple of its writer's membership ttl, and at least [`MIN_ENTRY_TTL`], as far as
/// the store allows.
const ENTRY_TTL_FACTOR: u32 = 6;
const MIN_ENTRY_TTL: Duration = Duration::from_mins(1);
/// How often unchanged entries are written within their ttl.
const REFRESHES_PER_TTL: u32 = 3;

/// Returns the ttl of the entries. They must outlive a crashed member until the next holders have published
/// their own.
fn entry_ttl(member_ttl: Duration) -> Duration {
    (member_ttl * ENTRY_TTL_FACTOR).max(MIN_ENTRY_TTL)
}

/// The task that publishes the loads of this replica's shards, and reads those of all members.
pub(super) struct LoadExchange {
    store: StoreHandle,
    group: LeaseName,
    member_ttl: Duration,
    pages: Pages,
    /// The entry that says that this member balances by load.
    _flag: RosterEntry,
}

impl LoadExchange {
    /// Announces that this member balances by load. Call this before joining, so that no other member sees
    /// this one without the setting.
    pub(super) async fn announce(
        node: &Node,
        group: &LeaseName,
        member: AttemptId,
        member_ttl: Duration,
    ) -> Result<Self, StoreError> {
        let store = node.store_handle().with_min_limit(member_ttl);
        let roster = published::roster(group);
        let ttl = entry_ttl(member_ttl).min(store.capabilities().max_ttl);
        let flag = published::flag(roster.clone(), node.replica().clone(), member);
        Ok(Self {
            _flag: RosterEntry::announce(node, flag, ttl).await?,
            pages: Pages::new(roster, ttl),
            store,
            group: group.clone(),
            member_ttl,
        })
    }

    /// Publishes and reads loads until the future is dropped.
    ///
    /// `terms` yields each term that begins on this replica. `read_requested` asks for a read, and `on_read`
    /// gets each result with the time at which its read began.
    pub(super) async fn run(
        mut self,
        mut terms: mpsc::UnboundedReceiver<Term>,
        read_requested: Arc<Notify>,
        on_read: impl Fn(Arc<PublishedLoads>, Instant),
    ) {
        let latest_loads = watch::Sender::new(Arc::new(PublishedLoads::default()));
        let roster = self.pages.roster.clone();

        let read_loop = async {
            loop {
                let started_at = Instant::now();
                match PublishedLoads::read(&self.store, &self.group).await {
                    Ok(loads) => {
                        let loads = Arc::new(loads);
                        latest_loads.send_replace(loads.clone());
                        on_read(loads, started_at);
                    }
                    Err(error) => telemetry::roster_request_failed(&roster, &error),
                }
                // Read again after a ttl or on request, but not before the minimum interval has passed.
                let _ = tokio::join!(
                    sleep(MIN_READ_INTERVAL),
                    timeout(self.member_ttl, read_requested.notified())
                );
            }
        };

        let publish_loop = async {
            let mut averages = Averages::default();
            let mut rounds_since_change = EAGER_ROUNDS;
            let mut running_terms = BTreeMap::new();
            loop {
                sleep(SAMPLE_EVERY).await;
                update_running_terms(&mut running_terms, &mut terms, &mut averages);

                let published = latest_loads.borrow().clone();
                let samples = running_terms.iter().map(|(shard, term)| (*shard, term.load())).collect();
                let traffic = averages.add(&samples, &published);
                rounds_since_change = if traffic == self.pages.traffic { rounds_since_change + 1 } else { 0 };
                self.pages.set_traffic(traffic);
                self.pages.set(published::pages(averages.loads()), published.next_priority());
                if let Err(error) = self.pages.flush(&self.store).await {
                    telemetry::roster_request_failed(&roster, &error);
                }
                if rounds_since_change < EAGER_ROUNDS {
                    read_requested.notify_one();
                }
            }
        };
        tokio::join!(read_loop, publish_loop);
    }
}

/// Adds the newly begun `terms`, each with a fresh average, and removes those that have ended.
fn update_running_terms(
    running_terms: &mut BTreeMap<ShardKey, Term>,
    terms: &mut mpsc::UnboundedReceiver<Term>,
    averages: &mut Averages,
) {
    while let Ok(term) = terms.try_recv() {
        let shard = ShardKey::of_lease(term.name());
        averages.begin_term(shard);
        running_terms.insert(shard, term);
    }
    running_terms.retain(|_, term| !term.remaining().is_zero());
}

/// The roster entries with this replica's loads and traffic state. They are left to expire when the replica
/// ends, so that the next holders find them.
struct Pages {
    roster: LeaseName,
    ttl: Duration,
    /// The pages with the latest loads.
    current: Vec<Candidacy>,
    traffic: Traffic,
    /// The entry that announces `traffic`; `None` if there is nothing to announce.
    traffic_entry: Option<Candidacy>,
    /// Outdated entries, which are withdrawn once the current ones are stored.
    replaced: Vec<Candidacy>,
    /// When the entries must be written next.
    refresh_at: Instant,
}

impl Pages {
    fn new(roster: LeaseName, ttl: Duration) -> Self {
        Self {
            roster,
            ttl,
            current: Vec::new(),
            traffic: Traffic::Usual,
            traffic_entry: None,
            replaced: Vec::new(),
            refresh_at: Instant::now(),
        }
    }

    /// Replaces the pages in memory. A page with an unchanged text keeps its entry; new pages get `priority`.
    ///
    /// The texts have the type `ReplicaId` because they are stored in the `replica` field of an entry.
    fn set(&mut self, texts: Vec<ReplicaId>, priority: i32) {
        self.replaced.extend(self.current.extract_if(.., |page| !texts.contains(&page.replica)));
        for text in texts {
            if !self.current.iter().any(|page| page.replica == text) {
                let name = self.roster.clone();
                self.current.push(Candidacy { name, replica: text, id: AttemptId::random(), priority });
                self.refresh_at = Instant::now();
            }
        }
    }

    /// Replaces the traffic entry in memory, if the state has changed.
    fn set_traffic(&mut self, traffic: Traffic) {
        if traffic == self.traffic {
            return;
        }
        let old_entry = std::mem::replace(&mut self.traffic_entry, traffic.entry(&self.roster));
        // A `Reset` entry is not withdrawn but left to expire. That gives all members time to see it, and to
        // read each other's new loads.
        if self.traffic != Traffic::Reset {
            self.replaced.extend(old_entry);
        }
        self.traffic = traffic;
        self.refresh_at = Instant::now();
    }

    /// Stores the entries if they have changed or need a refresh, and withdraws the replaced ones.
    async fn flush(&mut self, store: &StoreHandle) -> Result<(), StoreError> {
        // If a request fails, the replaced entries are left to expire.
        let replaced = std::mem::take(&mut self.replaced);
        let now = Instant::now();
        if now >= self.refresh_at {
            let entries: Vec<_> = self
                .current
                .iter()
                .chain(&self.traffic_entry)
                .map(|entry| (entry.clone(), self.ttl))
                .collect();
            store.announce(&entries).await?;
            self.refresh_at = now + self.ttl / REFRESHES_PER_TTL;
        }
        for page in &replaced {
            store.withdraw(page).await?;
        }
        Ok(())
    }
}
