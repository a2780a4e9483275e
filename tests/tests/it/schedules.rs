//! Replicas with different clocks run schedules, and one fails in the middle of its jobs: each slot is run as promised (I12).

use leasehold::schedule::Slot;
use leasehold_testkit::steps::blocking_poll;
use leasehold_tests::{Effects, Order, Promised, WallClock, What};

/// How many slots the other replicas contend for after the failure.
const LATER_SLOTS: i64 = 6;

#[test]
fn each_slot_is_run_as_promised_although_a_replica_is_killed_in_its_jobs() {
    fails_in_its_jobs(false);
}

#[test]
fn each_slot_is_run_as_promised_although_a_replica_is_paused_in_its_jobs() {
    fails_in_its_jobs(true);
}

fn fails_in_its_jobs(resumes: bool) {
    let site = crate::sqlite();
    let effects = Effects::create(site.dir());
    let mut a = site.replica("a").schedule(&effects);
    for promised in Promised::ALL {
        a.order(Order::HaltAt(promised.schedule().into()));
    }
    let interrupted = Promised::ALL.map(|promised| {
        a.heard("a job halts", |said| said.what == What::Halted { step: promised.schedule().into() });
        (promised, effects.count(promised, "begun").into_keys().next_back().unwrap())
    });
    // Each of these reaches a slot after the previous one has finished it, so only the ledger prevents a second run.
    let others = [("ahead", 2.0), ("exact", 0.0), ("behind", -2.0)].map(|(id, skew)| {
        let clock = WallClock::new(site.dir(), id);
        clock.step_to(skew);
        let mut replica = site.replica(id).under(&clock).schedule(&effects);
        replica.says(&What::Ready);
        replica
    });
    match resumes {
        true => site.between_writes(|| a.pause()),
        false => a.kill(),
    }
    for promised in Promised::ALL {
        site.expire(promised.schedule());
    }

    let slots = interrupted.map(|(promised, interrupted)| {
        let first = effects.count(promised, "begun").into_keys().next().unwrap();
        let slots: Vec<_> = (first.unix()..=interrupted.unix() + LATER_SLOTS).map(Slot::from_unix).collect();
        let last_step = if promised == Promised::ExactlyOnce { "effect" } else { "done" };
        let may_be_left_out = |slot: &Slot| promised == Promised::AtMostOnce && *slot == interrupted;
        blocking_poll(&format!("{promised:?}: all slots are done"), || {
            let done = effects.count(promised, last_step);
            slots.iter().all(|slot| done.contains_key(slot) || may_be_left_out(slot)).then_some(())
        });
        (promised, interrupted, slots)
    });
    if resumes {
        Promised::ALL.iter().for_each(|_| a.order(Order::Go));
        a.resume();
    }
    for mut replica in others.into_iter().chain(resumes.then_some(a)) {
        replica.stop();
        let is_skipped = |what: &What| matches!(what, What::Slot { outcome } if outcome.starts_with("skipped") || outcome == "missed");
        assert_eq!(replica.count(is_skipped), 0, "{:?}", replica.said());
    }

    for (promised, interrupted, slots) in slots {
        let begun = effects.count(promised, "begun");
        for slot in slots {
            let is_repeated = slot == interrupted && promised != Promised::AtMostOnce;
            assert_eq!(begun[&slot], if is_repeated { 2 } else { 1 }, "I12: runs of {slot}, {promised:?}");
        }
    }
    let effects = effects.count(Promised::ExactlyOnce, "effect");
    assert!(effects.values().all(|times| *times == 1), "I12: {effects:?}");
}
