//! Several arbiters, and a store that is a few milliseconds away from each. The checks use only what callers
//! and the store see.

use super::values::{
    at, config, demand, entry, extension, fence, held, lone_join, ms, released, shared, sharer, vacant,
};
use crate::node::queue::{
    arbiter::{Action, Arbiter, Novelty, held_in},
    choice::Access,
    id::window_of_extension,
    key::Key,
    place::Source,
};
use leasehold_core::{Candidacy, LeaseRecord, Moment, ReplicaId, store::ShareMode};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{cmp::Reverse, collections::BTreeMap};

const RUNS: u64 = 40;
const CALLERS: usize = 40;
/// Longer than any work, so the model needs no renewals.
const TTL: u64 = 400;
const WINDOW: u64 = 100;
/// A caller is in the roster after this time, and every read from before is stale.
const KNOWN_AFTER: u64 = 90;
/// The time to learn of a release, read the roster twice, and send a request.
const TAKEOVER: u64 = 15;

type Event = Box<dyn FnOnce(&mut World)>;

struct Node {
    arbiter: Arbiter,
    /// The one-way latency to the store.
    latency: u64,
    is_alive: bool,
    is_watching: bool,
    wake_at: Option<Moment>,
    waiting: BTreeMap<Key, usize>,
    extension: Option<Candidacy>,
}

#[derive(Debug, Default)]
struct Caller {
    node: usize,
    priority: i32,
    work: u64,
    is_shared: bool,
    came: u64,
    is_listed: bool,
    is_asking: bool,
    /// When the store gave the caller a place.
    served: Option<u64>,
    /// When the caller was cancelled, or its node crashed.
    gone: Option<u64>,
}

impl Caller {
    fn waited_until(&self) -> u64 {
        self.served.into_iter().chain(self.gone).min().expect("every living caller is served (I19)")
    }
}

#[derive(Clone, Default)]
struct StoredLease {
    term: u64,
    /// The caller that has begun the term, while that lasts.
    holder: Option<usize>,
    holders: usize,
    was_shared: bool,
    since: u64,
    expiry: u64,
}

#[derive(Default)]
struct World {
    seed: u64,
    now: u64,
    events: BTreeMap<(u64, u64), Event>,
    scheduled: u64,
    nodes: Vec<Node>,
    callers: Vec<Caller>,
    leases: Vec<StoredLease>,
    roster: Vec<Candidacy>,
    /// From when to when each place was free.
    vacancies: Vec<(u64, u64)>,
    requests: usize,
}

impl World {
    fn new(seed: u64, places: usize) -> (Self, StdRng) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut world = Self { seed, leases: vec![StoredLease::default(); places], ..Self::default() };
        for node in 0..rng.random_range(2..=5) {
            world.nodes.push(Node {
                arbiter: Arbiter::new(at(0), config(node, places), Novelty::Known),
                latency: rng.random_range(1..=2),
                is_alive: true,
                is_watching: false,
                wake_at: None,
                waiting: BTreeMap::new(),
                extension: None,
            });
        }
        for caller in 0..CALLERS {
            let came = rng.random_range(0..1_500);
            world.callers.push(Caller {
                node: rng.random_range(0..world.nodes.len()),
                priority: i32::from(rng.random_bool(0.2)),
                work: rng.random_range(1..=120) * places as u64,
                came,
                ..Caller::default()
            });
            world.after(came, move |world| world.join(caller));
        }
        (world, rng)
    }

    fn after(&mut self, delay: u64, event: impl FnOnce(&mut Self) + 'static) {
        self.scheduled += 1;
        self.events.insert((self.now + delay, self.scheduled), Box::new(event));
    }

    fn run(&mut self) {
        while let Some(((now, _), event)) = self.events.pop_first() {
            assert!(self.scheduled < 50_000, "seed {}: the queues do not come to rest", self.seed);
            self.now = now;
            event(self);
        }
        for lease in &self.leases {
            self.vacancies.push((lease.since, self.now));
        }
    }

    fn send(&mut self, node: usize, request: impl FnOnce(&mut Self) + 'static) {
        self.after(self.nodes[node].latency, request);
    }

    /// An event on a node, after which its arbiter decides.
    fn on_node(&mut self, node: usize, delay: u64, event: impl FnOnce(&mut Self) + 'static) {
        self.after(delay, move |world| {
            if world.nodes[node].is_alive {
                event(world);
                world.advance(node);
            }
        });
    }

    fn answer(&mut self, node: usize, event: impl FnOnce(&mut Arbiter, Moment) + 'static) {
        self.on_node(node, self.nodes[node].latency, move |world| {
            event(&mut world.nodes[node].arbiter, at(world.now));
        });
    }

    fn advance(&mut self, node: usize) {
        for action in self.nodes[node].arbiter.advance(at(self.now)) {
            match action {
                Action::Offer(key, place) => self.acquire(node, key, place, false),
                Action::OfferShared(key, mode) => self.acquire(node, key, 0, mode == ShareMode::JoinOrBegin),
                Action::OfferIfNew(_) => unreachable!("the leases are known"),
                Action::Sleep => unreachable!("the store cannot wake"),
                Action::Attached(_) | Action::Dismissed(_) | Action::CheckLease => {
                    unreachable!("each sharer waits for a seat of its own")
                }
                Action::ReadPlaces => self.send(node, move |world| {
                    let records =
                        Vec::from_iter((0..world.leases.len()).map(|place| Some(world.record(place))));
                    world.answer(node, move |arbiter, now| arbiter.on_places(now, &records));
                }),
                Action::Enlist => self.enlist(node),
                Action::Extend(window) => self.replace_extension(node, Some(extension(node, window))),
                Action::Watch => self.watch(node),
                Action::ReadRoster => self.send(node, move |world| {
                    let roster = world.roster.clone();
                    world.answer(node, |arbiter, now| arbiter.on_roster(now, Some(roster.into())));
                }),
                Action::ReadRecord(place) => {
                    self.send(node, move |world| world.show(node, place, Source::Read));
                }
                Action::WakeAt(due) => self.wake_by(node, due),
            }
        }
    }

    fn wake_by(&mut self, node: usize, due: Moment) {
        if self.nodes[node].wake_at.is_none_or(|set| due < set || set <= at(self.now)) {
            self.nodes[node].wake_at = Some(due);
            self.on_node(node, due.since(at(self.now)).as_millis() as u64, |_| ());
        }
    }

    fn entry(&self, caller: usize) -> Candidacy {
        let Caller { node, priority, is_shared, .. } = self.callers[caller];
        Candidacy { priority, ..if is_shared { sharer(node, caller) } else { entry(node, caller) } }
    }

    fn join(&mut self, caller: usize) {
        let Caller { node, priority, is_shared, .. } = self.callers[caller];
        let id = self.entry(caller).id;
        let demand = demand(if is_shared { Access::Shared } else { Access::Exclusive }, priority);
        self.on_node(node, 0, move |world| {
            let key = world.nodes[node].arbiter.join(at(world.now), id, demand);
            world.nodes[node].waiting.insert(key, caller);
        });
    }

    fn cancel(&mut self, caller: usize) {
        let Caller { node, is_asking, .. } = self.callers[caller];
        let waiting = self.nodes[node].waiting.iter().find(|(_, waiting)| **waiting == caller);
        if let Some((&key, _)) = waiting
            && !is_asking
        {
            self.callers[caller].gone = Some(self.now);
            self.nodes[node].arbiter.leave(at(self.now), key);
            self.remove(node, key);
        }
    }

    fn crash(&mut self, node: usize) {
        self.nodes[node].is_alive = false;
        for caller in self.callers.iter_mut().filter(|caller| caller.node == node) {
            caller.gone = Some(self.now);
        }
    }

    fn remove(&mut self, node: usize, key: Key) {
        let caller = self.nodes[node].waiting.remove(&key).unwrap();
        let id = self.entry(caller).id;
        self.send(node, move |world| world.roster.retain(|entry| entry.id != id));
        if self.nodes[node].waiting.is_empty() {
            self.nodes[node].is_watching = false;
            self.replace_extension(node, None);
        }
    }

    fn enlist(&mut self, node: usize) {
        for (key, caller) in self.nodes[node].waiting.clone() {
            if !std::mem::replace(&mut self.callers[caller].is_listed, true) {
                self.send(node, move |world| {
                    world.roster.push(world.entry(caller));
                    world.roster.sort_by_key(|entry| Reverse(entry.priority));
                    world.answer(node, move |arbiter, now| arbiter.on_enlisted(now, key));
                });
            }
        }
    }

    fn replace_extension(&mut self, node: usize, new: Option<Candidacy>) {
        let old = std::mem::replace(&mut self.nodes[node].extension, new.clone()).map(|old| old.id);
        self.send(node, move |world| {
            world.roster.retain(|entry| Some(entry.id) != old);
            world.roster.extend(new);
        });
    }

    fn watch(&mut self, node: usize) {
        if !std::mem::replace(&mut self.nodes[node].is_watching, true) {
            for place in 0..self.leases.len() {
                self.send(node, move |world| world.show(node, place, Source::Watch));
            }
        }
    }

    fn record(&self, place: usize) -> LeaseRecord {
        let StoredLease { term, holder, expiry, was_shared, .. } = self.leases[place];
        match holder {
            Some(caller) if self.callers[caller].is_shared => {
                shared(term, &self.entry(caller), ms(expiry - self.now))
            }
            Some(caller) => held(term, &self.entry(caller), ms(expiry - self.now)),
            None if was_shared => released(term, ReplicaId::shared()),
            None => vacant(term),
        }
    }

    fn show(&mut self, node: usize, place: usize, source: Source) {
        let record = self.record(place);
        self.answer(node, move |arbiter, now| arbiter.on_record(now, place, &record, source));
    }

    /// Tells the watchers at the end of this moment, so a lease that is passed on is never seen vacant.
    fn publish(&mut self, place: usize) {
        self.after(0, move |world| {
            for node in 0..world.nodes.len() {
                if world.nodes[node].is_watching {
                    world.show(node, place, Source::Watch);
                }
            }
        });
    }

    fn acquire(&mut self, node: usize, key: Key, place: usize, may_join: bool) {
        let caller = self.nodes[node].waiting[&key];
        assert!(!std::mem::replace(&mut self.callers[caller].is_asking, true), "one offer at a time");
        self.requests += 1;
        self.send(node, move |world| {
            let held = held_in(&world.record(place)).filter(|held| !(may_join && held.by.is_shared()));
            let Some(held) = held else { return world.grant(caller, key, place) };
            world.on_node(node, world.nodes[node].latency, move |world| {
                world.callers[caller].is_asking = false;
                world.nodes[node].arbiter.on_answer(at(world.now), key, Some(held));
            });
        });
    }

    fn grant(&mut self, caller: usize, key: Key, place: usize) {
        let Caller { node, work, .. } = self.callers[caller];
        if self.leases[place].holder.is_none() {
            let StoredLease { term, since, .. } = self.leases[place];
            self.vacancies.push((since, self.now));
            self.leases[place] =
                StoredLease { term: term + 1, holder: Some(caller), ..StoredLease::default() };
            self.publish(place);
        }
        let term = self.leases[place].term;
        self.leases[place].holders += 1;
        self.leases[place].expiry = self.now + TTL;
        self.callers[caller].served = Some(self.now);
        self.after(TTL, move |world| {
            if world.leases[place].expiry == world.now {
                world.vacate(place);
            }
        });
        self.on_node(node, self.nodes[node].latency, move |world| {
            let now = at(world.now);
            if world.callers[caller].is_shared {
                world.nodes[node].arbiter.on_joined(now, key, lone_join(now, term, ms(TTL)));
            } else {
                world.nodes[node].arbiter.on_granted(now, key, place, fence(term), ms(TTL));
            }
            world.remove(node, key);
            world.on_node(node, work, move |world| world.release(caller, key, place, term));
        });
    }

    fn release(&mut self, caller: usize, key: Key, place: usize, term: u64) {
        let Caller { node, is_shared, .. } = self.callers[caller];
        self.send(node, move |world| {
            world.leases[place].holders -= 1;
            if world.leases[place].holders == 0 {
                world.vacate(place);
            }
            world.answer(node, move |arbiter, now| {
                if is_shared {
                    arbiter.on_sharer_left(now, key);
                } else {
                    arbiter.on_term_ended(now, place, fence(term));
                }
            });
        });
        if !is_shared && let Some(next) = self.nodes[node].arbiter.pass_on(at(self.now), place, fence(term)) {
            self.acquire(node, next, place, false);
        }
    }

    fn vacate(&mut self, place: usize) {
        let was_shared = self.leases[place].holder.is_some_and(|caller| self.callers[caller].is_shared);
        self.leases[place] = StoredLease {
            term: self.leases[place].term,
            was_shared,
            since: self.now,
            ..StoredLease::default()
        };
        self.publish(place);
    }

    /// The most callers that were served while one waited who was clearly ahead of them.
    fn most_overtaken(&self) -> usize {
        let overtakes = |winner: &Caller, waiter: &Caller| {
            if winner.is_shared && waiter.is_shared {
                return false;
            }
            let known = waiter.came + KNOWN_AFTER;
            let is_behind = winner.priority < waiter.priority
                || (winner.priority == waiter.priority && known < winner.came);
            is_behind
                && winner
                    .served
                    .is_some_and(|served| known < served && served + TAKEOVER < waiter.waited_until())
        };
        let count = |waiter| self.callers.iter().filter(|winner| overtakes(winner, waiter)).count();
        // A waiter that is overtaken before all nodes know of it is presumed dead.
        let is_ignored = |waiter: &Caller| {
            let unknown = waiter.came..waiter.came + KNOWN_AFTER;
            let lower = self.callers.iter().filter(|winner| winner.priority < waiter.priority);
            lower.filter_map(|winner| winner.served).any(|served| unknown.contains(&served))
        };
        self.callers.iter().filter(|waiter| !is_ignored(waiter)).map(count).max().unwrap()
    }

    /// The longest time for which one place was free while one caller waited.
    fn longest_idle(&self) -> u64 {
        let mut longest = 0;
        for (from, to) in &self.vacancies {
            for caller in &self.callers {
                longest = longest.max(caller.waited_until().min(*to).saturating_sub(caller.came.max(*from)));
            }
        }
        longest
    }
}

/// Runs worlds with one to three places, and with sharers. `disturb` returns for how long a place may be
/// idle.
fn check(disturb: impl Fn(&mut World, &mut StdRng) -> u64) {
    let first: u64 = std::env::var("LEASEHOLD_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + RUNS {
        let places = [1, 1, 2, 3][seed as usize % 4];
        let (mut world, mut rng) = World::new(seed, places);
        for caller in &mut world.callers {
            caller.is_shared = seed % 4 == 0 && rng.random_bool(0.7);
        }
        let may_idle = disturb(&mut world, &mut rng);
        world.run();
        // Only a crashed node leaves its extension behind.
        let extension = world.roster.iter().filter_map(window_of_extension).max().unwrap_or_default();
        let may_idle = may_idle + extension.as_millis() as u64;
        assert!(world.longest_idle() <= may_idle, "seed {seed}: idle for {} ms", world.longest_idle());
        // Of the callers that ask for several places at the same time, the first can lose.
        let may_overtake = if places == 1 { 0 } else { places };
        assert!(
            world.most_overtaken() <= may_overtake,
            "seed {seed}: overtaken {} times",
            world.most_overtaken()
        );
        assert!(world.requests <= CALLERS * (1 + places), "seed {seed}: {} requests", world.requests);
    }
}

#[test]
fn callers_of_several_nodes_are_served_in_order_and_no_place_stays_idle() {
    check(|_, _| 2 * TAKEOVER);
}

#[test]
fn cancelled_callers_cost_less_than_a_window() {
    check(|world, rng| {
        for caller in (0..CALLERS).step_by(3) {
            let Caller { node, came, .. } = world.callers[caller];
            world.on_node(node, came + rng.random_range(1..400), move |world| world.cancel(caller));
        }
        WINDOW / 2
    });
}

#[test]
fn a_crashed_node_costs_one_window_at_a_time_and_the_others_keep_their_order() {
    check(|world, rng| {
        world.after(rng.random_range(300..1_500), |world| world.crash(0));
        WINDOW + 2 * TAKEOVER
    });
}
