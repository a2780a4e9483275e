//! Plans and runs a *round*: a set of overlapping faults, at random times or at critical moments.
//!
//! For a given test, the seed determines the plan. Each fault of a plan has a number, so a later run can
//! leave some out and keep the others.
//!
//! A [`Moment`] is a short step of a process, such as a commit, that a randomly timed fault would seldom hit.
//! The probabilities below only weight the search. Changing one, or the order of the draws, changes the plans
//! of existing seeds.

use crate::{
    faults::{Fault, Host, Kind, Origin, random_millis},
    moment::Moment,
    trap::{Target, Trap},
    world::{Status, World},
};
use futures_util::future::join_all;
use leasehold_entity::extension::Verb;
use rand::{
    RngExt,
    rngs::StdRng,
    seq::{IndexedRandom, IteratorRandom},
};
use std::time::Duration;
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

/// The time that each replica has to stop in a rolling restart, and to start.
const RESTART_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a fault waits for its moment. Also the length of the faults that provoke a moment, of late
/// searches, and of lost answers.
const MOMENT_TIMEOUT: Duration = Duration::from_secs(12);
/// The default ttl of a lease.
const DEFAULT_TTL: Duration = Duration::from_secs(10);
/// Caps the ttl by which the length of a fault is scaled. Otherwise a run could take hours.
const MAX_TTL: Duration = Duration::from_secs(20);

/// The subset of faults that one seed uses. Leaving some out makes the others frequent enough to reach rare
/// states.
pub(crate) struct FaultSelection {
    /// The names of the kinds from which randomly timed faults are drawn.
    kinds: Vec<&'static str>,
    /// The moments at which a round may inject faults.
    moments: Vec<Moment>,
    /// Whether commits are kept open with all their locks. PostgreSQL only.
    opens_commits: bool,
    /// Whether another transaction locks the rows of entities. PostgreSQL only.
    locks_rows: bool,
    /// Whether commits arrive a second time. PostgreSQL only.
    duplicates_commits: bool,
    /// Whether *searches*, the queries for due work, are answered late. PostgreSQL only.
    delays_searches: bool,
}

/// How long a fault lasts.
#[derive(Clone, Copy)]
enum Length {
    Fixed(Duration),
    /// A multiple of one of the ttls that were observed in the run. They are unknown when the plan is made,
    /// so `ttl_index` is a random number that is later reduced modulo their count.
    Ttls {
        ttl_index: usize,
        factor: f64,
    },
}

/// What a [`Step`] injects.
enum PlannedFault {
    /// This fault begins at the time of its step. Without a length, it lasts until the next round.
    Timed { fault: Fault, length: Option<Length> },
    /// This fault begins `delay` after its moment.
    AtMoment { moment: Moment, delay: Duration, target: Target, kind: Kind, length: Length },
    /// All replicas are restarted gracefully, one after another.
    RollingRestart,
}

/// An entry of the plan of a round.
struct Step {
    /// The time from the beginning of the round.
    at: Duration,
    planned: PlannedFault,
}

impl Step {
    const fn timed(at: Duration, fault: Fault, length: Option<Length>) -> Self {
        Self { at, planned: PlannedFault::Timed { fault, length } }
    }

    fn all_at(at: Duration, faults: Vec<PlannedFault>) -> impl Iterator<Item = Self> {
        faults.into_iter().map(move |planned| Self { at, planned })
    }
}

/// The target, kind and length of a fault that waits for a moment.
struct TargetedFault {
    target: Target,
    kind: Kind,
    length: Length,
}

/// The replicas that must keep working under *lasting* faults, which stay active until the next round.
/// [`choose_spared`] picks some of each program.
struct Spared {
    hosts: Vec<Host>,
    /// Whether two replicas of each program are spared, so that a third party can tell which of two replicas
    /// is cut off.
    has_tiebreaker: bool,
}

impl FaultSelection {
    /// Draws the selection of a seed.
    pub(crate) fn choose(rng: &mut StdRng, is_postgres: bool) -> Self {
        let count = rng.random_range(4..=Kind::NAMES.len());
        let mut moments = Vec::new();
        for moment in Moment::ALL {
            if rng.random_bool(0.75) {
                moments.push(moment);
            }
        }
        let kinds = Kind::NAMES.into_iter().sample(rng, count);
        let opens_commits = is_postgres && rng.random_bool(0.8);
        let locks_rows = is_postgres && rng.random_bool(0.6);
        let duplicates_commits = is_postgres && rng.random_bool(0.7);
        let delays_searches = is_postgres && rng.random_bool(0.7);
        Self { kinds, moments, opens_commits, locks_rows, duplicates_commits, delays_searches }
    }

    /// Draws faults until one is of a selected kind.
    fn draw_fault(&self, rng: &mut StdRng, replicas: Host) -> Fault {
        loop {
            let fault = Fault::any(rng, replicas);
            if self.kinds.contains(&fault.kind.name().as_str()) {
                return fault;
            }
        }
    }

    /// Plans one round: a few faults at random times, some at moments, and occasionally a rolling restart.
    fn plan(&self, world: &World, rng: &mut StdRng) -> Vec<Step> {
        let spared = choose_spared(world, rng);
        let mut start = Duration::ZERO;
        let mut plan = Vec::new();

        for _ in 0..rng.random_range(1..=6) {
            let fault = self.draw_fault(rng, world.replica_count());
            let outlasts_round = fault.may_last(&spared.hosts, spared.has_tiebreaker) && rng.random_bool(0.4);
            start += random_millis(rng, 0..=2000);
            let length = if outlasts_round { None } else { Some(Length::draw(fault.kind, rng)) };
            plan.push(Step::timed(start, fault, length));
        }

        for &moment in &self.moments {
            let at = random_millis(rng, 0..=6000);
            let faults = plan_for_moment(moment, rng);
            if rng.random_bool(0.5) {
                plan.extend(Step::all_at(at, faults));
            }
        }

        if rng.random_bool(0.1) {
            plan.push(Step { at: Duration::ZERO, planned: PlannedFault::RollingRestart });
        }
        plan.extend(self.plan_for_postgres(rng));
        if world.has_resource.get() && rng.random_bool(0.7) {
            let at = random_millis(rng, 0..=6000);
            let fault = Fault { host: None, kind: Kind::LostAnswers };
            plan.push(Step::timed(at, fault, Some(Length::Fixed(MOMENT_TIMEOUT))));
        }
        plan
    }

    /// Plans the selected faults that exist only on PostgreSQL. The plan is empty on SQLite.
    fn plan_for_postgres(&self, rng: &mut StdRng) -> Vec<Step> {
        let mut plan = Vec::new();
        if self.opens_commits {
            let fault = Fault::brief_open_commits(rng);
            plan.push(Step::timed(Duration::ZERO, fault, None));
            if rng.random_bool(0.7) {
                let at = random_millis(rng, 20..=6000);
                plan.extend(Step::all_at(at, plan_for_moment(Moment::OpenCommit, rng)));
            }
        }

        if self.duplicates_commits {
            let fault = Fault::duplicate_commits(rng);
            plan.push(Step::timed(Duration::ZERO, fault, None));
        }

        if self.delays_searches {
            let fault = Fault::late_searches(rng);
            plan.push(Step::timed(Duration::ZERO, fault, Some(Length::Fixed(MOMENT_TIMEOUT))));
        }

        if self.locks_rows {
            for _ in 0..rng.random_range(1..=2) {
                let length = Length::Fixed(random_millis(rng, 200..=6000));
                let at = random_millis(rng, 0..=8000);
                let fault = Fault::locked_rows(rng);
                plan.push(Step::timed(at, fault, Some(length)));
            }
        }
        plan
    }

    /// Plans and runs one round, followed by a random time without new faults.
    pub(crate) async fn run(&self, world: &World, rng: &mut StdRng) {
        let plan = self.plan(world, rng);
        let quiet_time = random_millis(rng, 0..=8000);
        run_plan(world, plan).await;
        sleep(quiet_time).await;
    }
}

/// Runs a round that has only the faults for `moment`.
pub(crate) async fn run_at(moment: Moment, world: &World, rng: &mut StdRng) {
    let plan = Step::all_at(Duration::ZERO, plan_for_moment(moment, rng)).collect();
    run_plan(world, plan).await;
}

/// Numbers the steps in the order of the plan, and runs them concurrently.
async fn run_plan(world: &World, plan: Vec<Step>) {
    let mut steps = Vec::new();
    for step in plan {
        let origin = world.next_origin();
        steps.push(async move {
            sleep(step.at).await;
            step.planned.run(world, origin).await;
        });
    }
    join_all(steps).await;
}

/// Plans the fault for a moment, and the other faults that it needs to do harm.
fn plan_for_moment(moment: Moment, rng: &mut StdRng) -> Vec<PlannedFault> {
    match moment {
        Moment::Grant if rng.random_bool(0.5) => plan_late_store_reply(moment, rng),
        Moment::Renewal if rng.random_bool(0.2) => plan_late_store_reply(moment, rng),
        Moment::BeforeCommit if rng.random_bool(0.25) => plan_unanswered_commit(moment, rng),
        Moment::BackPressure => plan_back_pressure(moment, rng),
        Moment::HandoffQuiescing if rng.random_bool(0.7) => plan_back_pressure(moment, rng),
        Moment::OpenCommit => plan_open_commit(moment, rng),
        _ => plan_targeted_fault(moment, rng),
    }
}

/// Disrupts a replica while its commit is open, so that the next owner may take over its shard meanwhile.
fn plan_open_commit(moment: Moment, rng: &mut StdRng) -> Vec<PlannedFault> {
    let open_commits = Fault::long_open_commits(rng);
    let TargetedFault { target, kind, length } = draw_targeted_fault(moment, rng);
    vec![
        PlannedFault::Timed { fault: open_commits, length: Some(Length::Fixed(MOMENT_TIMEOUT)) },
        PlannedFault::at_moment(moment, target, kind, length),
    ]
}

/// Plans a random fault that begins at `moment`.
fn plan_targeted_fault(moment: Moment, rng: &mut StdRng) -> Vec<PlannedFault> {
    let TargetedFault { target, kind, length } = draw_targeted_fault(moment, rng);
    let mut faults = vec![PlannedFault::at_moment(moment, target, kind, length)];
    // A cut link alone does not delay a message, because its receiver also polls the database for it.
    if target == Target::LinkToPeer {
        let no_polling = Kind::DatabaseRefuses(Verb::SearchAlarms);
        faults.push(PlannedFault::at_moment(moment, Target::Peer, no_polling, length));
    }
    faults
}

/// Pauses a lease holder, which delays the store's reply. An outage of the store then keeps later renewals
/// from correcting the deadline that the holder derives from that reply.
fn plan_late_store_reply(moment: Moment, rng: &mut StdRng) -> Vec<PlannedFault> {
    let ttl_index = rng.random::<u16>().into();
    let outage = Kind::StoreDown { hangs: rng.random() };
    let pause = Length::Ttls { ttl_index, factor: rng.random_range(0.1..0.8) };
    vec![
        PlannedFault::at_moment(moment, Target::Itself, Kind::Pause, pause),
        PlannedFault::at_moment(moment, Target::Itself, outage, Length::Ttls { ttl_index, factor: 2.0 }),
    ]
}

/// Makes a replica lose its lease while the outcome of its commit is unknown. The replica stays reachable, so
/// it can still report that to its callers.
fn plan_unanswered_commit(moment: Moment, rng: &mut StdRng) -> Vec<PlannedFault> {
    let length = Length::Ttls { ttl_index: rng.random::<u16>().into(), factor: rng.random_range(1.0..2.0) };
    let outage = Kind::StoreDown { hangs: rng.random() };
    let mute = Kind::MuteDatabase { hangs: false };
    vec![
        PlannedFault::at_moment(moment, Target::Itself, mute, length),
        PlannedFault::at_moment(moment, Target::Itself, outage, length),
    ]
}

/// Uses back-pressure to prolong a leader's quiescing, so that a delayed fault can hit any of its steps.
fn plan_back_pressure(moment: Moment, rng: &mut StdRng) -> Vec<PlannedFault> {
    let latency = random_millis(rng, 1000..=4000);
    let TargetedFault { target, kind, length } = draw_targeted_fault(moment, rng);
    let pressure = Fault { host: None, kind: Kind::BackPressure { latency } };
    vec![
        PlannedFault::Timed { fault: pressure, length: Some(Length::Fixed(MOMENT_TIMEOUT)) },
        PlannedFault::AtMoment { moment, delay: random_millis(rng, 0..=2000), target, kind, length },
    ]
}

/// Draws a single fault for a moment.
fn draw_targeted_fault(moment: Moment, rng: &mut StdRng) -> TargetedFault {
    let crash = Kind::Crash { with_host: rng.random() };
    let stop = Kind::Shutdown { within: random_millis(rng, 1000..=20_000) };
    // Repeated entries are drawn more often.
    let kinds = [crash, crash, crash, Kind::Pause, Kind::Pause, stop, Kind::CutLinks];
    let any_kind = |rng: &mut StdRng| *kinds.choose(rng).expect("there are some");

    let (target, kind) = match moment {
        // A call is retried for 30 s by default, so only a longer outage leaves its outcome unknown.
        Moment::BeforeReply if rng.random_bool(0.5) => {
            let length = Length::Fixed(random_millis(rng, 31_000..=35_000));
            return TargetedFault { target: Target::All, kind: Kind::CutLinks, length };
        }
        // Shutting the successor down cancels the handoff.
        Moment::HandoffReady | Moment::HandoffQuiescing if rng.random_bool(0.6) => (Target::Peer, stop),
        Moment::BeforeDelivery if rng.random_bool(0.7) => {
            let length = Length::Fixed(random_millis(rng, 2000..=5000));
            return TargetedFault { target: Target::LinkToPeer, kind: Kind::CutLinks, length };
        }
        Moment::Grant | Moment::Renewal => (Target::Itself, Kind::Pause),
        Moment::BackPressure => (Target::Itself, stop),
        // The store notices this crash and frees the leases, so a successor starts while the commit is open.
        Moment::OpenCommit if rng.random_bool(0.5) => (Target::Itself, Kind::Crash { with_host: false }),
        Moment::OpenCommit => (Target::Itself, any_kind(rng)),
        Moment::BeforeDelivery => (Target::Peer, any_kind(rng)),
        Moment::BeforeCommit | Moment::BeforeReply | Moment::AfterSave | Moment::TaskEnd | Moment::JobEnd => {
            (Target::Itself, any_kind(rng))
        }
        _ => {
            let target = if rng.random() { Target::Itself } else { Target::Peer };
            (target, any_kind(rng))
        }
    };
    TargetedFault { target, kind, length: Length::draw(kind, rng) }
}

impl Length {
    /// Draws the length of a fault. Most pauses last about a ttl or more, because they do harm mainly if a
    /// lease expires meanwhile.
    fn draw(kind: Kind, rng: &mut StdRng) -> Self {
        if rng.random_bool(if kind == Kind::Pause { 0.7 } else { 0.25 }) {
            return Self::Ttls { ttl_index: rng.random::<u16>().into(), factor: rng.random_range(0.8..2.0) };
        }
        let max_millis = if rng.random() { 500 } else { 5000 };
        Self::Fixed(random_millis(rng, 20..=max_millis))
    }

    /// Resolves the length against the ttls observed so far, or [`DEFAULT_TTL`] if there are none.
    fn duration(self, world: &World) -> Duration {
        match self {
            Self::Fixed(length) => length,
            Self::Ttls { ttl_index, factor } => {
                let ttls = &world.trap_state.borrow().ttls;
                let index = ttl_index % ttls.len().max(1);
                let ttl = ttls.iter().nth(index).copied().unwrap_or(DEFAULT_TTL);
                ttl.min(MAX_TTL).mul_f64(factor)
            }
        }
    }
}

impl PlannedFault {
    /// Plans a fault that begins as soon as `moment` is reached.
    const fn at_moment(moment: Moment, target: Target, kind: Kind, length: Length) -> Self {
        Self::AtMoment { moment, delay: Duration::ZERO, target, kind, length }
    }

    /// Starts the fault, and ends it after its length. A fault whose moment does not come in time is skipped.
    async fn run(self, world: &World, origin: Origin) {
        let length = match self {
            Self::Timed { fault, length } => {
                world.begin_fault(origin, fault, None);
                length
            }
            Self::AtMoment { moment, delay, target, kind, length } => {
                let (trigger_tx, trigger_rx) = oneshot::channel();
                let is_delayed = !delay.is_zero();
                world.trap_state.borrow_mut().traps.push(Trap {
                    origin,
                    moment,
                    target,
                    kind,
                    is_delayed,
                    trigger: trigger_tx,
                });
                let Ok(Ok(fault)) = timeout(MOMENT_TIMEOUT, trigger_rx).await else { return };
                // Without a delay, the trap has already started the fault.
                if is_delayed {
                    sleep(delay).await;
                    world.begin_fault(origin, fault, Some(moment));
                }
                Some(length)
            }
            Self::RollingRestart => return rolling_restart(world, origin).await,
        };

        if let Some(length) = length {
            sleep(length.duration(world)).await;
            world.end_faults(|other, _| other == origin);
        }
    }
}

/// Shuts each replica down in turn, and ends that fault so that its supervisor starts it again.
async fn rolling_restart(world: &World, origin: Origin) {
    for host in 1..=world.replica_count() {
        let stop = Fault { host: Some(host), kind: Kind::Shutdown { within: RESTART_TIMEOUT } };
        let has_begun = world.begin_fault(origin, stop, None);
        if has_begun {
            // Another fault may keep the replica from stopping or from starting.
            let _ = timeout(RESTART_TIMEOUT, world.wait_for_status(host, Status::Down)).await;
            world.end_faults(|other, _| other == origin);
            let _ = timeout(RESTART_TIMEOUT, world.wait_for_status(host, Status::Up)).await;
        }
    }
}

/// Chooses one or two replicas of each program that the lasting faults must leave working. The replicas of
/// a program are those that one call of `Cluster::start` has added.
fn choose_spared(world: &World, rng: &mut StdRng) -> Spared {
    let machines = world.machines.borrow();
    let program_of = |host: Host| machines[usize::from(host) - 1].program;
    let wants_two = rng.random();
    let hosts: Vec<_> =
        (1..=world.replica_count()).filter(|host| !world.active_faults().is_scripted(*host)).collect();

    let mut spared = Spared { hosts: Vec::new(), has_tiebreaker: true };
    for program_hosts in hosts.chunk_by(|a, b| program_of(*a) == program_of(*b)) {
        let count = if wants_two && program_hosts.len() > 2 { 2 } else { 1 };
        spared.hosts.extend(program_hosts.iter().copied().sample(rng, count));
        spared.has_tiebreaker &= count == 2;
    }
    spared
}
