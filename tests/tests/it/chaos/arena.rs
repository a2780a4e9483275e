//! The candidates, and the faults that they suffer.

use crate::chaos::trouble::Trouble;
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    history::{Event, Traffic, What as Happened},
    steps::{blocking_eventually, blocking_poll},
};
use leasehold_tests::{Entry, FencedLog, History, Order, Replica, Site, Verdict, What};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::Duration,
};

/// Short, so that more happens in a minute. It is raised to the store's minimum.
const TTL: Duration = Duration::from_millis(300);
/// How many connections the test itself may keep open. A leak by hundreds of replicas would leave far more.
const OWN_CONNECTIONS: usize = 6;
/// How late a stalled server may see the end of a connection, or a stalled replica report a term, in nanoseconds.
const STALL: u64 = 5_000_000_000;

pub(crate) struct Arena<'a> {
    site: &'a Site,
    pub(crate) ttl: Duration,
    /// Some replicas reach the store through this proxy, if it has a server.
    proxy: Option<Proxy>,
    log: FencedLog,
    dice: StdRng,
    history: History,
    troubles: BTreeMap<Trouble, usize>,
    /// The intervals in which connections were closed.
    severed: Vec<(u64, u64)>,
    /// The replicas with a crash witness.
    witnessed: BTreeSet<String>,
    running: Vec<Replica>,
    // Replicas that have ended. Their events are part of the history.
    gone: Vec<Replica>,
    born: usize,
}

impl<'a> Arena<'a> {
    pub(crate) fn open(site: &'a Site, seed: u64) -> Self {
        let ttl = site.capabilities().min_ttl.max(TTL);
        let mut arena = Self {
            site,
            ttl,
            proxy: site.server().is_some().then(|| site.proxy()),
            log: FencedLog::open(),
            dice: StdRng::seed_from_u64(seed),
            history: History::new(ttl),
            troubles: BTreeMap::new(),
            severed: Vec::new(),
            witnessed: BTreeSet::new(),
            running: Vec::new(),
            gone: Vec::new(),
            born: 0,
        };
        arena.bear();
        arena
    }

    /// Starts one more candidate. Every other one has a crash witness, if the store can have one.
    fn bear(&mut self) {
        self.born += 1;
        let mut casting = self.site.replica(&format!("r{}", self.born)).ttl(self.ttl).writing_to(&self.log);
        // Timeouts must fire here, and a leader must not wait long for a killed successor.
        casting = casting.with_default_timeouts().stopping_within(Duration::from_secs(10));
        if self.born.is_multiple_of(2) && self.site.capabilities().crash_witness {
            casting = casting.flags("--crash-witness");
            self.witnessed.insert(format!("r{}", self.born));
        }
        if let Some(proxy) = &self.proxy
            && self.dice.random_bool(0.5)
        {
            casting = casting.at(self.site.address_via(proxy));
        }
        let mut replica = casting.writing_every(Duration::from_millis(5)).elect();
        replica.campaigning();
        self.running.push(replica);
    }

    /// Waits for a new write by a leader.
    fn goes_on(&self) {
        let so_far = self.log.count();
        let taken = |entry: &Entry| entry.verdict == Verdict::Taken;
        // Each write has a deadline of its own, so that no speed is demanded.
        for more in 0..=25 {
            self.log.wait_behind(so_far + more, "the work goes on", taken);
        }
    }

    fn leader(&self) -> Option<usize> {
        self.running.iter().position(Replica::leads)
    }

    /// Pauses a leader before a write, so that every run tests the fence at least once. Afterwards there are three
    /// replicas.
    pub(crate) fn pause_with_a_write_in_hand(&mut self) {
        // It is the only replica so far, so it also gets the next term if a stall makes it lose one.
        let at = 0;
        let fence = blocking_poll("it has a write in hand", || {
            self.running[at].order(Order::InHand("in hand".into()));
            let said = self.running[at].wait("the write in hand", |said| {
                matches!(&said.what, What::InHand { text } | What::Unwritten { text } if text == "in hand")
            });
            said.fence.filter(|_| matches!(said.what, What::InHand { .. }))
        });
        self.site.between_writes(|| self.history.pause(&self.running[at]));
        self.bear();
        self.bear();
        self.log.wait_behind(0, "another term's line", |entry| entry.fence > fence);
        self.running[at].order(Order::Go);
        self.history.resume(&self.running[at]);
        self.running[at].wait("the refusal", |said| matches!(said.what, What::Stale { .. }));
    }

    /// Injects faults one after the other for `length`, and on a slow machine until there are enough events to check.
    pub(crate) fn trouble(&mut self, length: Duration) {
        let end = History::now() + length.as_nanos() as u64;
        while History::now() < end || !self.has_seen_enough() {
            let trouble = Trouble::any(self.site, &mut self.dice);
            *self.troubles.entry(trouble).or_default() += 1;
            self.meet(trouble);
            self.goes_on();
        }
    }

    /// With less traffic, the absence of violations would mean nothing.
    fn has_seen_enough(&self) -> bool {
        let needed = Traffic {
            grants: 10,
            takeovers: 4,
            expiries: 1,
            accepted: 300,
            refused: 1,
            ..Traffic::default()
        };
        needed.check(&self.events()).is_ok()
    }

    fn events(&self) -> Vec<Event> {
        let mut history = self.history.clone();
        self.gone.iter().chain(&self.running).for_each(|replica| history.add_replica(replica));
        history.add_log(&self.log);
        history.events()
    }

    fn meet(&mut self, trouble: Trouble) {
        let anyone = self.dice.random_range(0..self.running.len());
        // Most faults go to the leader.
        let at = if self.dice.random_bool(0.7) { self.leader().unwrap_or(anyone) } else { anyone };
        let a_while = self.ttl.mul_f64(self.dice.random_range(0.2..2.5));
        match trouble {
            Trouble::Kill => self.kill(at),
            Trouble::Terminate => self.terminate(at),
            Trouble::Pause => {
                self.history.pause(&self.running[at]);
                thread::sleep(a_while);
                self.history.resume(&self.running[at]);
            }
            // The handoff is not awaited, so that further faults hit it halfway.
            Trouble::HandOver => drop(self.site.hand_over(&self.running[at], None, a_while)),
            Trouble::Force => {
                let asked = History::now();
                if let Some((replica, fence)) = self.site.force() {
                    self.history.mark(asked, &replica, fence, Happened::Revoked);
                }
            }
            Trouble::Cut => self.end_connections(|arena| {
                let proxy = arena.proxy.as_ref().expect("a store on a server");
                proxy.blackhole(Direction::Both);
                thread::sleep(a_while);
                proxy.reset();
                proxy.heal();
            }),
            Trouble::Restart => self.end_connections(|arena| arena.site.restart_server()),
        }
    }

    fn end_connections(&mut self, end: impl Fn(&Self)) {
        let begun = History::now();
        end(self);
        self.severed.push((begun, History::now()));
    }

    /// A claim with a crash witness may end with the witness's connection, although its holder is alive.
    fn excuse_lost_witnesses(&mut self) {
        let crashed = |said: leasehold_tests::Said| match said.what {
            What::Acquired { fate, after, .. } if fate == "crashed" => after,
            _ => None,
        };
        let crashed: BTreeSet<_> = self.gone.iter().flat_map(Replica::said).filter_map(crashed).collect();
        for replica in self.gone.iter().filter(|replica| self.witnessed.contains(replica.id())) {
            // The first and the last event of each term.
            let mut terms: BTreeMap<u64, (u64, u64)> = BTreeMap::new();
            for said in replica.said() {
                if let Some(fence) = said.fence {
                    terms.entry(fence).or_insert((said.at, said.at)).1 = said.at;
                }
            }
            for (fence, (first, last)) in terms {
                let severed =
                    self.severed.iter().find(|(begun, over)| *begun <= last && first <= *over + STALL);
                // A later term is excused only if the store has called its end a crash.
                if let Some((begun, _)) =
                    severed.filter(|(_, over)| first <= *over || crashed.contains(&fence))
                {
                    self.history.mark(*begun, replica.id(), fence, Happened::Revoked);
                }
            }
        }
    }

    fn kill(&mut self, at: usize) {
        let mut replica = self.running.remove(at);
        self.history.kill(&mut replica);
        self.gone.push(replica);
        self.bear();
    }

    fn terminate(&mut self, at: usize) {
        let mut replica = self.running.remove(at);
        self.history.mark(History::now(), replica.id(), 0, Happened::Unwanted);
        replica.stop();
        self.gone.push(replica);
        self.bear();
    }

    /// Ends the faults, changes the leader once by plan, stops all replicas, and checks that they left nothing in the
    /// store.
    pub(crate) fn heal_and_report(mut self) -> Vec<Event> {
        self.history.mark(History::now(), "test", 0, Happened::Healed);
        self.goes_on();
        if let Some(at) = self.leader() {
            self.terminate(at);
        }
        self.goes_on();
        let end = History::now();
        for mut replica in std::mem::take(&mut self.running) {
            replica.stop();
            self.gone.push(replica);
        }
        self.site.wait_until_vacant();
        self.site.wait_until_nobody_is_in_line();
        blocking_eventually("no replica has a connection left", || {
            self.site.connections() <= OWN_CONNECTIONS
        });
        self.excuse_lost_witnesses();
        for replica in &self.gone {
            assert!(!replica.complaints().contains("panicked"), "{}", replica.complaints());
        }
        let mut history = self.events();
        history.retain(|event| event.at <= end);
        let journal = self.log.journal();
        let taken: Vec<u64> = journal
            .iter()
            .filter(|entry| entry.verdict == Verdict::Taken && entry.at <= end)
            .map(|entry| entry.at)
            .collect();
        let longest = taken.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
        let (traffic, longest) = (Traffic::of(&history), Duration::from_nanos(longest));
        eprintln!("{:?}\n{traffic:?}\nlongest time without a write: {longest:?}", self.troubles);
        history
    }
}
