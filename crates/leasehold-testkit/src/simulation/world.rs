//! The event loop of the simulation, with its network and its faults. The behaviour of the replicas is in
//! [`replica`].
//!
//! A `node` is the index of a replica. Its *epoch* counts its crashes, so that events for an earlier process
//! can be dropped. A *claim* is the store's record of who holds the lease.

mod replica;

use super::{
    Setup,
    clock::SkewedClock,
    node::{Input, Node, Pending, Role},
    queue::Queue,
    resource::Resource,
    rng::SplitMix64,
    setup::NetworkProfile,
    store::{Answer, Request, Store},
};
use crate::history::{Event, What};
use leasehold_core::{Claim, LeaseName, LeaseState, Moment, ReplicaId, internal::handoff::Successor};
use std::{collections::BTreeMap, time::Duration};

/// The fencing token of history events that belong to no term.
const NO_FENCE: u64 = 0;
/// The chance per thousand that a leader is asked to hand over, rather than to step down.
const HANDOFF_CHANCE: u64 = 600;

/// The whole state of a simulation. Times are in nanoseconds since its start.
pub(super) struct World {
    pub(super) setup: Setup,
    network: NetworkProfile,
    rng: SplitMix64,
    now: u64,
    queue: Queue<Scheduled>,
    name: LeaseName,
    nodes: Vec<Node>,
    /// The candidates, in the order of their arrival.
    roster: Vec<usize>,
    store: Store,
    store_down_until: u64,
    /// Whether a store that is down refuses requests, like a closed port, instead of dropping them.
    store_refuses: bool,
    resource: Resource,
    last_request_id: u64,
    last_unit_id: u64,
    pub(super) history: Vec<Event>,
}

/// An entry of the event queue.
#[derive(Debug)]
enum Scheduled {
    /// An input reaches a replica's process.
    Input {
        node: usize,
        epoch: u64,
        input: Input,
    },
    /// A request reaches the store.
    Request {
        node: usize,
        epoch: u64,
        request_id: u64,
        request: Request,
    },
    /// A write reaches the resource.
    Write(Claim),
    Intervention(Intervention),
}

/// A fault, the recovery from one, or a request to the leader. `duration` is how long the fault lasts, in
/// nanoseconds.
#[derive(Debug, Clone, Copy)]
enum Intervention {
    Start {
        node: usize,
    },
    Pause {
        node: usize,
        duration: u64,
    },
    Resume {
        node: usize,
        epoch: u64,
    },
    Crash {
        node: usize,
        duration: u64,
    },
    Partition {
        node: usize,
        duration: u64,
    },
    StoreDown {
        duration: u64,
        refuses: bool,
    },
    StepDown,
    HandOff,
    /// All faults end.
    Heal,
}

impl World {
    pub(super) fn new(setup: Setup) -> Self {
        let mut rng = SplitMix64::new(setup.seed);
        let name = LeaseName::new("feed").expect("a valid name");
        let replicas = (0..setup.nodes).map(|n| ReplicaId::new(format!("r{n}")).expect("a valid id"));
        let nodes = replicas.map(|replica| Node {
            successor: Successor::new(replica.clone(), name.clone()),
            replica,
            handoff_timer: 0,
            succession_timer: 0,
            clock: draw_clock(&mut rng, setup.drift),
            epoch: 0,
            role: Role::Down,
            paused: false,
            deferred: Vec::new(),
            partitioned_until: 0,
            timer: 0,
            floor: None,
            pending: BTreeMap::new(),
        });
        let nodes = nodes.collect();
        Self {
            network: setup.network,
            now: 0,
            queue: Queue::new(),
            nodes,
            roster: Vec::new(),
            store: Store::new(name.clone(), setup.mutant),
            store_down_until: 0,
            store_refuses: false,
            resource: Resource::new(setup.mutant),
            last_request_id: 0,
            last_unit_id: 0,
            history: Vec::new(),
            name,
            rng,
            setup,
        }
    }

    /// Runs the period of faults, and the calm period after it.
    pub(super) fn run(&mut self) {
        self.plan_interventions();
        let end = (self.setup.chaos + self.setup.calm).as_nanos() as u64;
        while let Some((at, scheduled)) = self.queue.next(end) {
            self.now = at;
            match scheduled {
                Scheduled::Input { node, epoch, input } => self.on_input(node, epoch, input),
                Scheduled::Request { node, epoch, request_id, request } => {
                    self.serve(node, epoch, request_id, &request);
                }
                Scheduled::Write(claim) => {
                    let event = self.resource.write(at, &claim);
                    self.history.push(event);
                }
                Scheduled::Intervention(intervention) => self.intervene(intervention),
            }
        }
        self.now = end;
    }

    /// Returns the present time on a replica's own clock.
    fn local_now(&self, node: usize) -> Moment {
        self.nodes[node].clock.local_time(self.now)
    }

    /// Schedules an input for the replica's current process. A time in the past means now.
    fn deliver_at(&mut self, node: usize, at: u64, input: Input) {
        let epoch = self.nodes[node].epoch;
        self.queue.add(at.max(self.now), Scheduled::Input { node, epoch, input });
    }

    /// Sets the timer of a replica's campaign or tenure, which replaces the previous one.
    fn wake_at(&mut self, node: usize, moment: Moment) {
        self.nodes[node].timer += 1;
        let timer = self.nodes[node].timer;
        let at = self.nodes[node].clock.world_time(moment);
        self.deliver_at(node, at, Input::Wake { timer });
    }

    /// Appends an event of a replica to the history, at the present time.
    fn log(&mut self, node: usize, fence: u64, what: What) {
        let lease = self.name.to_string();
        let replica = self.nodes[node].replica.to_string();
        self.history.push(Event { at: self.now, lease, replica, fence, what });
    }
}

// The network between replicas, store and resource, which delays, loses and duplicates messages.
impl World {
    /// Draws the arrival times of a message: none if it is lost or `node` is partitioned, and two if it is
    /// duplicated.
    fn draw_arrivals(&mut self, node: usize) -> Vec<u64> {
        let network = self.network;
        if self.nodes[node].partitioned_until > self.now || self.rng.per_mille(network.loss) {
            return Vec::new();
        }
        let copies = if self.rng.per_mille(network.duplicate) { 2 } else { 1 };
        (0..copies)
            .map(|copy| {
                let straggles = copy > 0 || self.rng.per_mille(network.straggle);
                let max_delay = if straggles { network.longest } else { network.usual };
                self.now + self.rng.between(Duration::ZERO, max_delay).as_nanos() as u64
            })
            .collect()
    }

    /// Sends a request. If it has a time limit, the replica is notified when that has passed on its clock.
    fn send(&mut self, node: usize, request: Request, pending: Pending, timeout: Option<Duration>) {
        self.last_request_id += 1;
        let request_id = self.last_request_id;
        self.nodes[node].pending.insert(request_id, pending);
        let epoch = self.nodes[node].epoch;
        for at in self.draw_arrivals(node) {
            let request = request.clone();
            self.queue.add(at, Scheduled::Request { node, epoch, request_id, request });
        }
        if let Some(timeout) = timeout {
            let at = self.nodes[node].clock.world_time(self.local_now(node).after(timeout));
            self.deliver_at(node, at, Input::TimedOut { request_id });
        }
    }

    /// Sends a worker's write to the resource, without waiting for an answer.
    fn write(&mut self, node: usize, claim: &Claim) {
        for at in self.draw_arrivals(node) {
            self.queue.add(at, Scheduled::Write(claim.clone()));
        }
    }

    /// Answers a request that has reached the store, and notifies the watchers of any change. A store that is
    /// down refuses or drops the request.
    fn serve(&mut self, node: usize, epoch: u64, request_id: u64, request: &Request) {
        let events_before = self.history.len();
        let answer = if self.now >= self.store_down_until {
            self.store.serve(Moment::from_nanos(self.now), request, &mut self.history)
        } else if self.store_refuses {
            Answer::Refused
        } else {
            return;
        };

        for at in self.draw_arrivals(node) {
            let input = Input::Answered { request_id, answer: answer.clone() };
            self.queue.add(at, Scheduled::Input { node, epoch, input });
        }

        let mut has_changed = self.history.len() > events_before;
        // A release may also reserve the lease for a successor, which the history does not record.
        has_changed |= matches!(answer, Answer::Release(leasehold_core::Release::Released));
        if has_changed {
            self.notify_watchers();
        }
    }

    /// Sends the present state to all watchers: the candidates, and the replicas that lead or are releasing.
    fn notify_watchers(&mut self) {
        let record = self.store.record(Moment::from_nanos(self.now));
        debug_assert!(!matches!(&record.state, LeaseState::Held { claim, .. } if claim.name != self.name));
        let leaders = (0..self.nodes.len())
            .filter(|node| matches!(self.nodes[*node].role, Role::Leading(_) | Role::Releasing(_)));
        for node in self.roster.iter().copied().chain(leaders).collect::<Vec<_>>() {
            for at in self.draw_arrivals(node) {
                self.deliver_at(node, at, Input::Observed(record.clone()));
            }
        }
    }

    /// Sends each candidate its rank.
    fn send_ranks(&mut self) {
        for (rank, node) in self.roster.clone().into_iter().enumerate() {
            for at in self.draw_arrivals(node) {
                self.deliver_at(node, at, Input::Ranked(rank));
            }
        }
    }

    /// Adds a replica to the candidates if it is not one, and sends out the new ranks.
    fn enlist(&mut self, node: usize) {
        if !self.roster.contains(&node) {
            self.roster.push(node);
            self.send_ranks();
        }
    }

    /// Removes a replica from the candidates if it is one, and sends out the new ranks.
    fn withdraw(&mut self, node: usize) {
        if self.roster.contains(&node) {
            self.roster.retain(|candidate| *candidate != node);
            self.send_ranks();
        }
    }
}

// Pauses, crashes, partitions, and their end.
impl World {
    /// Schedules the starts, the faults and the requests to leaders of the whole run in advance.
    fn plan_interventions(&mut self) {
        let ttl = self.setup.timing.ttl();
        for node in 0..self.nodes.len() {
            let at = self.rng.between(Duration::ZERO, ttl / 4).as_nanos() as u64;
            self.queue.add(at, Scheduled::Intervention(Intervention::Start { node }));
        }

        let chaos = self.setup.chaos.as_nanos() as u64;
        let mut at = self.draw_interval(self.setup.fault_every);
        while at < chaos {
            let fault = self.draw_fault();
            self.queue.add(at, Scheduled::Intervention(fault));
            at += self.draw_interval(self.setup.fault_every);
        }
        self.queue.add(chaos, Scheduled::Intervention(Intervention::Heal));

        // Leaders also step down in the calm period, and each leaves a vacancy that must be filled.
        let end = chaos + self.setup.calm.as_nanos() as u64;
        let mut at = self.draw_interval(self.setup.step_down_every);
        while at < end {
            let intervention = if self.rng.per_mille(HANDOFF_CHANCE) {
                Intervention::HandOff
            } else {
                Intervention::StepDown
            };
            self.queue.add(at, Scheduled::Intervention(intervention));
            at += self.draw_interval(self.setup.step_down_every);
        }
    }

    /// Draws a pause, a crash, a partition or an outage of the store, with weights of 3, 2, 2 and 1.
    fn draw_fault(&mut self) -> Intervention {
        let ttl = self.setup.timing.ttl();
        let node = self.rng.below(self.nodes.len() as u64) as usize;
        let duration = self.rng.between(ttl / 20, ttl * 3).as_nanos() as u64;
        match self.rng.below(8) {
            0..3 => Intervention::Pause { node, duration },
            3..5 => Intervention::Crash { node, duration },
            5..7 => Intervention::Partition { node, duration },
            _ => Intervention::StoreDown { duration: duration / 2, refuses: self.rng.per_mille(500) },
        }
    }

    /// Draws an interval in nanoseconds, from half to one and a half times `average`.
    fn draw_interval(&mut self, average: Duration) -> u64 {
        self.rng.between(average / 2, average * 3 / 2).as_nanos() as u64
    }

    fn intervene(&mut self, intervention: Intervention) {
        match intervention {
            Intervention::Start { node } => self.start(node),
            Intervention::Pause { node, duration } => {
                let target = &mut self.nodes[node];
                if target.is_up() && !target.paused {
                    target.paused = true;
                    let epoch = target.epoch;
                    self.log(node, NO_FENCE, What::Paused);
                    self.queue.add(
                        self.now + duration,
                        Scheduled::Intervention(Intervention::Resume { node, epoch }),
                    );
                }
            }
            Intervention::Resume { node, epoch } => self.resume(node, epoch),
            Intervention::Crash { node, duration } => {
                if self.nodes[node].is_up() {
                    self.crash(node);
                    self.queue
                        .add(self.now + duration, Scheduled::Intervention(Intervention::Start { node }));
                }
            }
            Intervention::Partition { node, duration } => {
                self.nodes[node].partitioned_until = self.now + duration;
            }
            Intervention::StoreDown { duration, refuses } => {
                self.store_down_until = self.now + duration;
                self.store_refuses = refuses;
            }
            Intervention::StepDown => self.notify_leaders(&Input::StepDown),
            Intervention::HandOff => self.notify_leaders(&Input::HandOff),
            Intervention::Heal => self.heal(),
        }
    }

    /// Delivers `input` to each replica that believes it leads. A paused one may believe so wrongly.
    fn notify_leaders(&mut self, input: &Input) {
        for node in 0..self.nodes.len() {
            if matches!(self.nodes[node].role, Role::Leading(_)) {
                self.deliver_at(node, self.now, input.clone());
            }
        }
    }

    /// Starts a replica's process, unless it is running.
    fn start(&mut self, node: usize) {
        if !self.nodes[node].is_up() {
            self.begin_succession(node);
            self.begin_campaign(node);
        }
    }

    /// Resumes a paused process, and delivers its deferred inputs at once, in random order.
    fn resume(&mut self, node: usize, epoch: u64) {
        if self.nodes[node].epoch != epoch || !self.nodes[node].paused {
            return;
        }
        self.nodes[node].paused = false;
        self.log(node, NO_FENCE, What::Resumed);

        let mut deferred = std::mem::take(&mut self.nodes[node].deferred);
        while !deferred.is_empty() {
            let next = self.rng.below(deferred.len() as u64) as usize;
            self.deliver_at(node, self.now, deferred.swap_remove(next));
        }
    }

    /// Ends a replica's process, records the end of whatever it was doing, and discards its memory.
    /// The replica leaves the candidates, and its claim ends if the store detects crashes.
    fn crash(&mut self, node: usize) {
        let now = Moment::from_nanos(self.now);
        if let Role::Leading(term) = std::mem::replace(&mut self.nodes[node].role, Role::Down) {
            let fence = term.claim.fence.get();
            self.log(node, fence, What::RenewerEnded);
            if let Some(unit) = term.unit {
                self.log(node, fence, What::Worked { from: unit.started_at });
            }
            if !term.worker_ended {
                self.log(node, fence, What::WorkerEnded);
            }
        }
        // Close the pause in the history, or it would excuse all later work of this replica.
        if self.nodes[node].paused {
            self.log(node, NO_FENCE, What::Resumed);
        }
        self.log(node, NO_FENCE, What::Unwanted);

        let crashed = &mut self.nodes[node];
        crashed.epoch += 1;
        crashed.paused = false;
        crashed.deferred.clear();
        crashed.pending.clear();
        crashed.floor = None;
        let replica = crashed.replica.clone();

        self.withdraw(node);
        let events_before = self.history.len();
        self.store.crash(now, &replica, &mut self.history);
        if self.history.len() > events_before {
            self.notify_watchers();
        }
    }

    /// Ends all faults, and brings every replica back.
    fn heal(&mut self) {
        self.network = NetworkProfile { usual: self.setup.network.usual, ..NetworkProfile::CALM };
        self.store_down_until = 0;
        for node in 0..self.nodes.len() {
            self.nodes[node].partitioned_until = 0;
            let epoch = self.nodes[node].epoch;
            self.resume(node, epoch);
            self.start(node);
        }
        // The event concerns all replicas, but must name one.
        self.log(0, NO_FENCE, What::Healed);
    }
}

/// Draws a clock that starts 1 to 1,000 seconds ahead, and whose rate is off by at most `drift` millionths.
fn draw_clock(rng: &mut SplitMix64, drift: u64) -> SkewedClock {
    SkewedClock {
        origin: 1_000_000_000 * (1 + rng.below(1000)),
        rate: 1_000_000 - drift + rng.below(2 * drift + 1),
    }
}
