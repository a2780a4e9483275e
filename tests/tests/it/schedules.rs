//! Three replicas run schedules while they are killed and paused, their clocks are set, and the store is restarted: each slot is run as its
//! promise says (I12).

use leasehold::{
    schedule::Slot,
    store::{SystemWallClock, WallClock as _},
};
use leasehold_tests::{
    Deadline, Effects, Promised, Replica, Site, WallClock, What, on_stores_with_crash_witness,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{collections::BTreeMap, thread, time::Duration};

on_stores_with_crash_witness!(each_slot_is_run_as_was_promised_whatever_becomes_of_replicas_clocks_and_store);

const TTL: Duration = Duration::from_millis(500);
const ROUNDS: usize = 16;

fn each_slot_is_run_as_was_promised_whatever_becomes_of_replicas_clocks_and_store(site: &Site) {
    let seed = match std::env::var("LEASEHOLD_SEED") {
        Ok(seed) => seed.parse().expect("LEASEHOLD_SEED is a number"),
        Err(_) => rand::random(),
    };
    // Shown if the test fails.
    eprintln!("to play these rounds again: LEASEHOLD_SEED={seed}");
    let mut arena = Arena::open(site, seed);
    for _ in 0..ROUNDS {
        arena.round();
    }
    let interruptions = arena.heal();

    for promised in Promised::ALL {
        let all = decided(site, &arena.effects, promised);
        assert!(all.len() > ROUNDS, "{promised:?}: {} slots are too few to say anything", all.len());
        let check = |step: &str, right: &dyn Fn(u32) -> bool| {
            let counts = arena.effects.count(promised, step);
            let strange: Vec<_> = counts.keys().filter(|slot| !all.contains(slot)).collect();
            assert!(
                strange.is_empty(),
                "{promised:?}: {strange:?} were run, and the ledger does not know them"
            );
            let times = |slot: &Slot| counts.get(slot).copied().unwrap_or(0);
            let wrong = all.iter().map(|slot| (*slot, times(slot))).filter(|(_, times)| !right(*times));
            wrong.collect::<BTreeMap<_, _>>()
        };
        match promised {
            Promised::AtMostOnce => {
                assert_eq!(check("begun", &|times| times <= 1), BTreeMap::new(), "I12: run more than once");
                // Only whoever was interrupted may leave a slot out.
                let left_out = check("done", &|times| times == 1);
                assert!(
                    left_out.len() <= 2 * interruptions,
                    "{left_out:?} for {interruptions} interruptions"
                );
            }
            Promised::AtLeastOnce => {
                assert_eq!(check("done", &|times| times >= 1), BTreeMap::new(), "never done");
            }
            Promised::ExactlyOnce => {
                assert_eq!(check("effect", &|times| times <= 1), BTreeMap::new(), "I12: made twice");
                assert_eq!(check("effect", &|times| times == 1), BTreeMap::new(), "not once");
            }
        }
        eprintln!("{promised:?}: {} slots, {interruptions} interruptions", all.len());
    }
}

/// All slots that are decided: one in each second, from the first that was run.
fn decided(site: &Site, effects: &Effects, promised: Promised) -> Vec<Slot> {
    let ledger = site.schedule(promised.schedule()).expect("a ledger");
    let first =
        ["begun", "effect"].into_iter().filter_map(|step| effects.count(promised, step).into_keys().next());
    let all =
        std::iter::successors(first.min(), |slot| Some(slot.plus(1)).filter(|next| *next <= ledger.through));
    // What was being run when the replicas ended is still due.
    all.filter(|slot| ledger.runs.iter().all(|run| run.slot != *slot)).collect()
}

/// The replicas, and what is done to them.
struct Arena<'a> {
    site: &'a Site,
    effects: Effects,
    dice: StdRng,
    running: Vec<(Replica, WallClock)>,
    born: usize,
    interruptions: usize,
}

impl<'a> Arena<'a> {
    fn open(site: &'a Site, seed: u64) -> Self {
        let effects = Effects::create(site.dir());
        let (dice, running) = (StdRng::seed_from_u64(seed), Vec::new());
        let mut arena = Self { site, effects, dice, running, born: 0, interruptions: 0 };
        for _ in 0..3 {
            arena.bear();
        }
        arena
    }

    fn bear(&mut self) {
        self.born += 1;
        let id = format!("r{}", self.born);
        let clock = self.site.wall_clock(&id);
        let mut replica = self.site.replica(&id).ttl(TTL).under(&clock).schedule(&self.effects);
        replica.ready();
        self.running.push((replica, clock));
    }

    fn round(&mut self) {
        let at = self.dice.random_range(0..self.running.len());
        self.interruptions += 1;
        match self.dice.random_range(0..8) {
            0..=2 => {
                self.running.remove(at).0.kill();
                self.bear();
            }
            3..=4 => {
                let length = TTL.mul_f64(self.dice.random_range(0.2..3.0));
                self.running[at].0.pause();
                thread::sleep(length);
                self.running[at].0.resume();
            }
            5 => self.running[at].1.step_to(self.dice.random_range(-3.0..3.0)),
            6 if self.site.server().is_some() => self.site.restart_server(),
            _ => {
                let (mut leaving, _) = self.running.remove(at);
                leaving.terminate();
                assert!(leaving.exit().success(), "{}", leaving.complaints());
                self.bear();
            }
        }
        // Between them there is some work.
        let pause = self.dice.random_range(200..1_200);
        thread::sleep(Duration::from_millis(pause));
    }

    /// No more trouble. Waits until everything that was due is done, and ends the replicas. How often they were interrupted.
    fn heal(&mut self) -> usize {
        for (_, clock) in &self.running {
            clock.step_to(0.0);
        }
        // Clocks that were ahead have claimed slots that are still to come.
        let healed = Slot::at(SystemWallClock.time()).plus(5);
        for promised in Promised::ALL {
            Deadline::patient().poll("all slots are run", || {
                let ledger = self.site.schedule(promised.schedule())?;
                (ledger.through >= healed && ledger.runs.is_empty()).then_some(())
            });
        }
        for (mut replica, _) in std::mem::take(&mut self.running) {
            replica.terminate();
            assert!(replica.exit().success(), "{}", replica.complaints());
            assert!(!replica.complaints().contains("panicked"), "{}", replica.complaints());
            let skipped = |what: &What| matches!(what, What::Slot { outcome, .. } if outcome.starts_with("skipped") || outcome == "missed");
            assert_eq!(replica.count(skipped), 0, "nothing was to be skipped");
        }
        self.interruptions
    }
}
