//! Plans a round of faults, and plays it.
//!
//! A plan depends only on the seed, and each of its faults has a number. So a later run can leave some out, and keep the others.

use crate::{
    aim::{Moment, Trap, Victim},
    faults::{Fault, Host, Kind, Origin, millis},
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
const RESTART_STEP: Duration = Duration::from_secs(10);
/// How long a fault waits for its moment.
const ARMED_FOR: Duration = Duration::from_secs(12);
/// The default of a lease.
const TTL: Duration = Duration::from_secs(10);
/// A longer ttl does not make the faults longer, or a run would take hours.
const LONGEST_TTL: Duration = Duration::from_secs(20);

/// What a seed draws its faults from. It leaves out some, so that the others go deep.
pub(crate) struct Repertoire {
    kinds: Vec<&'static str>,
    moments: Vec<Moment>,
    opens_commits: bool,
    locks_rows: bool,
    duplicates_commits: bool,
}

#[derive(Clone, Copy)]
enum Length {
    Fixed(Duration),
    /// A multiple of one of the ttls that the run has shown.
    Ttls {
        which: usize,
        times: f64,
    },
}

enum Planned {
    /// Without a length, it lasts until the next round.
    Blind(Fault, Option<Length>),
    /// It begins so long after its moment.
    Aimed {
        moment: Moment,
        delay: Duration,
        victim: Victim,
        kind: Kind,
        length: Length,
    },
    RollingRestart,
}

impl Repertoire {
    pub(crate) fn choose(rng: &mut StdRng, is_postgres: bool) -> Self {
        let count = rng.random_range(4..=Kind::NAMES.len());
        let moments = Moment::ALL.into_iter().filter(|_| rng.random_bool(0.75)).collect();
        let kinds = Kind::NAMES.into_iter().sample(rng, count);
        let opens_commits = is_postgres && rng.random_bool(0.8);
        let locks_rows = is_postgres && rng.random_bool(0.6);
        let duplicates_commits = is_postgres && rng.random_bool(0.7);
        Self { kinds, moments, opens_commits, locks_rows, duplicates_commits }
    }

    fn fault(&self, rng: &mut StdRng, replicas: Host) -> Fault {
        loop {
            let fault = Fault::any(rng, replicas);
            if self.kinds.contains(&&*fault.kind.name()) {
                return fault;
            }
        }
    }

    /// Each with its time in the round.
    fn plan(&self, world: &World, rng: &mut StdRng) -> Vec<(Duration, Planned)> {
        let ((spared, has_witness), mut at, mut plan) = (spare(world, rng), Duration::ZERO, Vec::new());
        for _ in 0..rng.random_range(1..=6) {
            let fault = self.fault(rng, world.replicas());
            let lasts = fault.may_last(&spared, has_witness) && rng.random_bool(0.4);
            at += millis(rng, 0..=2000);
            plan.push((at, Planned::Blind(fault, (!lasts).then(|| Length::of(fault.kind, rng)))));
        }
        for &moment in &self.moments {
            let (at, aimed) = (millis(rng, 0..=6000), aim_at(moment, rng));
            if rng.random_bool(0.5) {
                plan.extend(aimed.into_iter().map(|planned| (at, planned)));
            }
        }
        plan.extend(rng.random_bool(0.1).then_some((Duration::ZERO, Planned::RollingRestart)));
        plan.extend(self.plan_for_postgres(rng));
        plan
    }

    fn plan_for_postgres(&self, rng: &mut StdRng) -> Vec<(Duration, Planned)> {
        let mut plan = Vec::new();
        if self.opens_commits {
            plan.push((Duration::ZERO, Planned::Blind(Fault::brief_open_commits(rng), None)));
            if rng.random_bool(0.7) {
                let at = millis(rng, 20..=6000);
                plan.extend(aim_at(Moment::OpenCommit, rng).into_iter().map(|planned| (at, planned)));
            }
        }
        if self.duplicates_commits {
            plan.push((Duration::ZERO, Planned::Blind(Fault::duplicate_commits(rng), None)));
        }
        if self.locks_rows {
            for _ in 0..rng.random_range(1..=2) {
                let length = Length::Fixed(millis(rng, 200..=6000));
                plan.push((millis(rng, 0..=8000), Planned::Blind(Fault::locked_rows(rng), Some(length))));
            }
        }
        plan
    }

    pub(crate) async fn play(&self, world: &World, rng: &mut StdRng) {
        let (plan, rest) = (self.plan(world, rng), millis(rng, 0..=8000));
        play_all(world, plan).await;
        sleep(rest).await;
    }
}

/// Plays only the faults for one moment.
pub(crate) async fn play_at(moment: Moment, world: &World, rng: &mut StdRng) {
    play_all(world, aim_at(moment, rng).into_iter().map(|planned| (Duration::ZERO, planned)).collect()).await;
}

async fn play_all(world: &World, plan: Vec<(Duration, Planned)>) {
    let plan: Vec<_> = plan.into_iter().map(|planned| (world.next_origin(), planned)).collect();
    join_all(plan.into_iter().map(async |(origin, (at, planned))| {
        sleep(at).await;
        planned.play(world, origin).await;
    }))
    .await;
}

/// The fault for a moment, and those without which it would do no harm.
fn aim_at(moment: Moment, rng: &mut StdRng) -> Vec<Planned> {
    let now = |victim, kind, length| Planned::Aimed { moment, delay: Duration::ZERO, victim, kind, length };
    match moment {
        // The answer is late but still counts, and no renewal corrects what the holder makes of it.
        Moment::Grant | Moment::Renewal
            if rng.random_bool(if moment == Moment::Grant { 0.5 } else { 0.2 }) =>
        {
            let (which, outage) = (rng.random::<u16>().into(), Kind::StoreDown { hangs: rng.random() });
            let pause = Length::Ttls { which, times: rng.random_range(0.1..0.8) };
            vec![
                now(Victim::Itself, Kind::Pause, pause),
                now(Victim::Itself, outage, Length::Ttls { which, times: 2.0 }),
            ]
        }
        // The term ends while the commit is in doubt, and its callers can still be told so.
        Moment::BeforeCommit if rng.random_bool(0.25) => {
            let length =
                Length::Ttls { which: rng.random::<u16>().into(), times: rng.random_range(1.0..2.0) };
            let outage = Kind::StoreDown { hangs: rng.random() };
            [Kind::MuteDatabase { hangs: false }, outage].map(|kind| now(Victim::Itself, kind, length)).into()
        }
        // Back-pressure keeps a leader quiescing for so long that the fault can come at any step of that.
        Moment::BackPressure | Moment::HandoffQuiescing
            if moment == Moment::BackPressure || rng.random_bool(0.7) =>
        {
            let (latency, (victim, kind, length)) = (millis(rng, 1000..=4000), strike(moment, rng));
            let pressure = Fault { host: None, kind: Kind::BackPressure { latency } };
            vec![
                Planned::Blind(pressure, Some(Length::Fixed(ARMED_FOR))),
                Planned::Aimed { moment, delay: millis(rng, 0..=2000), victim, kind, length },
            ]
        }
        // The next owner claims the shard while the commit of the former one is open.
        Moment::OpenCommit => {
            let open = Planned::Blind(Fault::long_open_commits(rng), Some(Length::Fixed(ARMED_FOR)));
            let (victim, kind, length) = strike(moment, rng);
            vec![open, now(victim, kind, length)]
        }
        _ => {
            let (victim, kind, length) = strike(moment, rng);
            // A message is late only if its receiver neither gets the hint nor finds it by a search.
            let refusal = (victim == Victim::LinkToPeer)
                .then(|| now(Victim::Peer, Kind::DatabaseRefuses(Verb::SearchAlarms), length));
            [now(victim, kind, length)].into_iter().chain(refusal).collect()
        }
    }
}

/// A single fault for a moment.
fn strike(moment: Moment, rng: &mut StdRng) -> (Victim, Kind, Length) {
    let (crash, stop) =
        (Kind::Crash { with_host: rng.random() }, Kind::Shutdown { within: millis(rng, 1000..=20_000) });
    let own = [crash, crash, crash, Kind::Pause, Kind::Pause, stop, Kind::CutLinks];
    let (victim, kind) = match moment {
        // A proxy repeats a call for 30 s by default, so only a longer outage leaves its caller in doubt.
        Moment::BeforeReply if rng.random_bool(0.5) => {
            return (Victim::All, Kind::CutLinks, Length::Fixed(millis(rng, 31_000..=35_000)));
        }
        // This calls the handoff off.
        Moment::HandoffReady | Moment::HandoffQuiescing if rng.random_bool(0.6) => (Victim::Peer, stop),
        Moment::BeforeDelivery if rng.random_bool(0.7) => {
            return (Victim::LinkToPeer, Kind::CutLinks, Length::Fixed(millis(rng, 2000..=5000)));
        }
        Moment::Grant | Moment::Renewal => (Victim::Itself, Kind::Pause),
        Moment::BackPressure => (Victim::Itself, stop),
        // The store ends the leases at once, so the successor comes in time.
        Moment::OpenCommit if rng.random_bool(0.5) => (Victim::Itself, Kind::Crash { with_host: false }),
        Moment::OpenCommit => (Victim::Itself, *own.choose(rng).expect("there are some")),
        Moment::BeforeDelivery => (Victim::Peer, *own.choose(rng).expect("there are some")),
        Moment::BeforeCommit | Moment::BeforeReply | Moment::AfterSave | Moment::TaskEnd | Moment::JobEnd => {
            (Victim::Itself, *own.choose(rng).expect("there are some"))
        }
        _ => (
            if rng.random() { Victim::Itself } else { Victim::Peer },
            *own.choose(rng).expect("there are some"),
        ),
    };
    (victim, kind, Length::of(kind, rng))
}

impl Length {
    /// A pause does harm mostly if its lease ends meanwhile.
    fn of(kind: Kind, rng: &mut StdRng) -> Self {
        if rng.random_bool(if kind == Kind::Pause { 0.7 } else { 0.25 }) {
            return Self::Ttls { which: rng.random::<u16>().into(), times: rng.random_range(0.8..2.0) };
        }
        let longest = if rng.random() { 500 } else { 5000 };
        Self::Fixed(millis(rng, 20..=longest))
    }

    fn duration(self, world: &World) -> Duration {
        match self {
            Self::Fixed(length) => length,
            Self::Ttls { which, times } => {
                let ttls = &world.aim.borrow().ttls;
                ttls.iter()
                    .cycle()
                    .nth(which % ttls.len().max(1))
                    .unwrap_or(&TTL)
                    .min(&LONGEST_TTL)
                    .mul_f64(times)
            }
        }
    }
}

impl Planned {
    async fn play(self, world: &World, origin: Origin) {
        let length = match self {
            Self::Blind(fault, length) => {
                world.begin(origin, fault, None);
                length
            }
            Self::Aimed { moment, delay, victim, kind, length } => {
                let ((sprung, has_sprung), is_delayed) = (oneshot::channel(), !delay.is_zero());
                world.aim.borrow_mut().traps.push(Trap { origin, moment, victim, kind, is_delayed, sprung });
                let Ok(Ok(fault)) = timeout(ARMED_FOR, has_sprung).await else { return };
                if is_delayed {
                    sleep(delay).await;
                    world.begin(origin, fault, Some(moment));
                }
                Some(length)
            }
            Self::RollingRestart => return restart_each(world, origin).await,
        };
        if let Some(length) = length {
            sleep(length.duration(world)).await;
            world.end(|other, _| other == origin);
        }
    }
}

async fn restart_each(world: &World, origin: Origin) {
    for host in 1..=world.replicas() {
        if world.begin(
            origin,
            Fault { host: Some(host), kind: Kind::Shutdown { within: RESTART_STEP } },
            None,
        ) {
            // Another fault may keep it from stopping or from starting.
            let _ = timeout(RESTART_STEP, world.until(host, Status::Down)).await;
            world.end(|other, _| other == origin);
            let _ = timeout(RESTART_STEP, world.until(host, Status::Up)).await;
        }
    }
}

/// One or two replicas of each program, and whether there are two of each.
fn spare(world: &World, rng: &mut StdRng) -> (Vec<Host>, bool) {
    let (machines, wants_two) = (world.machines.borrow(), rng.random());
    let hosts: Vec<_> = (1..).zip(&*machines).filter(|(host, _)| !world.is_scripted(*host)).collect();
    let (mut spared, mut has_two) = (Vec::new(), true);
    for program in hosts.chunk_by(|(_, a), (_, b)| a.program == b.program) {
        let count = if wants_two && program.len() > 2 { 2 } else { 1 };
        spared.extend(program.iter().map(|(host, _)| *host).sample(rng, count));
        has_two &= count == 2;
    }
    (spared, has_two)
}
