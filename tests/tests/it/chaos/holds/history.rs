//! What the holders have reported, and the invariants over it. Times are nanoseconds of the host's boot clock.

use leasehold::ReplicaId;
use leasehold_testkit::history::{Event, What, i2_fences_increase};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Work that takes so many steps after its trust has ended was not stopped. A pause or a stall adds no steps.
pub(super) const MAX_UNTRUSTED_STEPS: u32 = 100;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Release {
    #[default]
    This,
    Last,
}

/// One run of work. Its holder prints it again after each change.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Hold {
    pub(super) caller: String,
    pub(super) release: Release,
    pub(super) only_tries: bool,
    pub(super) is_in_crowd: bool,
    pub(super) names: Vec<HeldName>,
    /// When its call began.
    pub(super) asked: u64,
    pub(super) began: u64,
    /// The end of its work or of its trust, whichever is first. So a killed or paused holder counts until its deadline.
    pub(super) until: u64,
    pub(super) untrusted_steps: u32,
    pub(super) is_finished: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct HeldName {
    pub(super) name: String,
    pub(super) fence: u64,
    pub(super) is_shared: bool,
}

#[derive(Debug)]
pub(super) struct HoldHistory {
    pub(super) holds: Vec<Hold>,
    /// The terms that an operator has ended. Their holders trust them until they hear of it.
    pub(super) forced: BTreeSet<(String, u64)>,
}

#[derive(Debug)]
pub(super) struct Traffic {
    holds: usize,
    joins: usize,
    of_two_names: usize,
    of_crowds: usize,
    of_writers_that_try: usize,
    of_writers_of_the_last_release: usize,
    terms_of_two_releases: usize,
    terms_with_overlaps_in_a_process: usize,
    interrupted_sharers: usize,
}

impl Traffic {
    /// With less, the absence of violations would mean nothing.
    pub(super) const fn is_enough(&self) -> bool {
        self.holds >= 50
            && self.joins >= 10
            && self.of_two_names >= 10
            && self.of_crowds >= 10
            && self.of_writers_that_try >= 1
            && self.of_writers_of_the_last_release >= 3
            && self.terms_of_two_releases >= 3
            && self.terms_with_overlaps_in_a_process >= 3
            && self.interrupted_sharers >= 1
    }
}

impl HoldHistory {
    /// The holds of each term, in the order of names and fences.
    fn terms(&self) -> BTreeMap<(String, u64), Vec<(&Hold, &HeldName)>> {
        let mut terms = BTreeMap::<_, Vec<_>>::new();
        for hold in &self.holds {
            for held in &hold.names {
                terms.entry((held.name.clone(), held.fence)).or_default().push((hold, held));
            }
        }
        terms
    }

    pub(super) fn traffic(&self) -> Traffic {
        let now = leasehold_tests::History::now();
        let count = |fits: &dyn Fn(&Hold) -> bool| self.holds.iter().filter(|hold| fits(hold)).count();
        let terms = self.terms();
        let terms_with_pair = |fits: fn(&Hold, &Hold) -> bool| {
            let fitting = terms
                .values()
                .filter(|holds| holds.iter().any(|(one, _)| holds.iter().any(|(other, _)| fits(one, other))));
            fitting.count()
        };
        Traffic {
            holds: self.holds.len(),
            joins: terms.values().map(|holds| holds.len() - 1).sum(),
            of_two_names: count(&|hold| hold.names.len() == 2),
            of_crowds: count(&|hold| hold.is_in_crowd),
            of_writers_that_try: count(&|hold| hold.only_tries),
            of_writers_of_the_last_release: count(&|hold| {
                hold.release == Release::Last && !hold.names[0].is_shared
            }),
            terms_of_two_releases: terms_with_pair(|one, other| one.release != other.release),
            terms_with_overlaps_in_a_process: terms_with_pair(|one, other| {
                one.caller == other.caller && one.began < other.began && other.began < one.until
            }),
            interrupted_sharers: count(&|hold| {
                !hold.is_finished && hold.until < now && hold.names.iter().any(|held| held.is_shared)
            }),
        }
    }

    /// A hold reports one deadline for all its names. So one that outlasts any of them, against I30, also breaks I29 there.
    pub(super) fn violations(&self) -> Vec<String> {
        let mut violations: Vec<_> =
            i2_fences_increase::check(&self.grants()).iter().map(ToString::to_string).collect();
        // For each name, the hold that ends last among those with lower fences.
        let mut latest = BTreeMap::<&str, &Hold>::new();
        for (term, holds) in self.terms() {
            if holds.len() > 1 && holds.iter().any(|(_, held)| !held.is_shared) {
                violations.push(format!("I29: a writer was not alone in its term: {holds:?}"));
            }
            for (hold, held) in &holds {
                if let Some(earlier) = latest.get(&*held.name).filter(|earlier| earlier.until > hold.began) {
                    violations
                        .push(format!("I29: two terms of {} at once: {earlier:?} and {hold:?}", held.name));
                }
            }
            if self.forced.contains(&term) {
                continue;
            }
            for (hold, held) in holds {
                if latest.get(&*held.name).is_none_or(|earlier| earlier.until < hold.until) {
                    latest.insert(&held.name, hold);
                }
            }
        }
        let unstopped = self.holds.iter().filter(|hold| hold.untrusted_steps >= MAX_UNTRUSTED_STEPS);
        violations.extend(unstopped.map(|hold| format!("I30: work went on without trust: {hold:?}")));
        violations
    }

    /// A sharer may attach to a seat of a term that was forced after its node's last read. That read can be of any age, if its answer was late.
    fn earliest_request(&self, hold: &Hold, held: &HeldName) -> u64 {
        if held.is_shared && self.forced.contains(&(held.name.clone(), held.fence)) { 0 } else { hold.asked }
    }

    fn grants(&self) -> Vec<Event> {
        let grant = |(hold, held): (&Hold, &HeldName)| Event {
            at: hold.began,
            lease: held.name.clone(),
            replica: if held.is_shared { ReplicaId::shared().to_string() } else { hold.caller.clone() },
            fence: held.fence,
            what: What::Granted { sent: self.earliest_request(hold, held), inherited: None },
        };
        // The command of the program does not know when its lease was asked for, so it reports 0.
        let mut grants: Vec<_> = self.terms().into_values().flatten().map(grant).collect();
        grants.sort_by_key(|grant| grant.at);
        grants
    }
}

#[test]
fn each_planted_violation_is_found() {
    let hold = |fence, is_shared, began, until| {
        let names = vec![HeldName { name: "repo".into(), fence, is_shared }];
        Hold { names, began, until, ..Hold::default() }
    };
    let found = |planted| {
        let holds = vec![hold(2, true, 10, 40), hold(2, true, 20, 30), planted];
        HoldHistory { holds, forced: BTreeSet::new() }.violations().join("\n")
    };
    assert_eq!(found(hold(3, false, 40, 50)), "");
    assert!(found(hold(3, false, 35, 50)).starts_with("I29: two terms"));
    assert!(found(hold(3, true, 35, 50)).starts_with("I29: two terms"));
    assert!(found(hold(1, false, 50, 60)).starts_with("I29: two terms"));
    assert!(found(hold(2, false, 50, 60)).starts_with("I29: a writer"));
    assert!(
        found(Hold { untrusted_steps: MAX_UNTRUSTED_STEPS, ..hold(3, false, 40, 50) }).starts_with("I30")
    );
}
