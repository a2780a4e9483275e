//! The rules in the header of `crates/leasehold-runtime/src/node/queue.rs`, for a finished history whose times are those
//! of one clock.

use super::history::{Call, Ending, History, Method, Scene, Settings, TermRecord};
use crate::MS;
use leasehold::store::WorkEnd;
use std::{ops::Range, time::Duration};
use tokio::time::Instant;

/// How long a node relies on its list of waiters.
const CACHE: Duration = Duration::from_millis(50);
const WINDOW: Duration = Duration::from_millis(100);
/// How long a waiter that has missed its window is ignored.
const IGNORED_FOR: Duration = WINDOW.saturating_mul(10);
/// When a node looks whether those before it still wait.
const FIRST_LOOK: Duration = Duration::from_millis(10);
/// The stride of the store in memory.
const STRIDE: Duration = Duration::from_millis(4);

pub(super) fn check(history: &History, settings: Settings) -> Result<(), String> {
    no_place_stays_idle(history, settings)?;
    if settings.scene != Scene::LostAnswers {
        callers_are_served_in_order(history, settings)?;
    }
    if settings.scene.is_calm() {
        waits_end_in_time(history, settings)?;
        refusals_have_a_reason(history, settings)?;
        successors_learn_of_their_predecessors(history, settings)?;
    }
    Ok(())
}

/// The time for the requests between two terms: the release, the roster, the watch and each place.
fn requests(settings: Settings) -> Duration {
    settings.latency * (5 + settings.places()) + MS
}

/// The time until a node finds that a waiter before it has left.
fn recheck(settings: Settings) -> Duration {
    FIRST_LOOK + STRIDE * (settings.nodes - 2) + 2 * requests(settings)
}

/// The longest time for which a free place may wait for its next caller.
fn longest_idle(settings: Settings) -> Duration {
    match settings.scene {
        Scene::Patient if settings.places() == 1 => requests(settings),
        Scene::Patient | Scene::Leaving | Scene::Hasty => recheck(settings),
        Scene::Crash => recheck(settings) + WINDOW + settings.extension,
        Scene::LostAnswers | Scene::Faults => settings.ttl / 2,
    }
}

/// The times in which no work had the place.
fn vacancies(history: &History, place: u32) -> Vec<Range<Instant>> {
    let mut vacancies = Vec::new();
    let mut since = history.calls[0].arrived;
    for term in history.terms_of(place) {
        vacancies.push(since..term.began);
        since = term.ended.unwrap();
    }
    vacancies.push(since..Instant::now());
    vacancies
}

fn no_place_stays_idle(history: &History, settings: Settings) -> Result<(), String> {
    for place in 0..settings.places() {
        for mut vacancy in vacancies(history, place) {
            if let Some(crashed) = history.crashed
                && (vacancy.start..=vacancy.end).contains(&crashed)
            {
                vacancy.start = crashed + settings.ttl;
            }
            let mut limit = longest_idle(settings);
            let next = history.terms_of(place).find(|term| term.began == vacancy.end);
            if next.is_some_and(|term| may_have_missed_term(history, settings, &history.calls[term.call])) {
                limit = limit.max(recheck(settings));
            }
            for call in &history.calls {
                let until = vacancy.end.min(call.waited_until());
                let mut since = vacancy.start.max(call.arrived);
                if history.crashed.is_some_and(|crashed| crashed <= since) && since < until {
                    // A newcomer of a higher priority gives the crashed node a window of its own.
                    let ahead = history
                        .calls
                        .iter()
                        .filter(|other| other.plan.priority > call.plan.priority && other.arrived < until);
                    let latest = since + (WINDOW + settings.extension) * (settings.nodes - 1);
                    since = ahead.map(|other| other.arrived).fold(since, Instant::max).min(latest);
                }
                let idle = until - since;
                if idle > limit {
                    return Err(format!(
                        "the place {place} is idle for {idle:?} of {vacancy:?}, while {call:?} waits"
                    ));
                }
            }
        }
    }
    Ok(())
}

/// Whether another node's whole term may have run before the caller's watch began. The caller then still counts that waiter.
/// A watch begins at the arrival, or when the caller's own node releases the lease.
fn may_have_missed_term(history: &History, settings: Settings, call: &Call) -> bool {
    let is_local = |term: &&TermRecord| history.calls[term.call].node == call.node;
    let has_term_around = |watched: Instant| {
        let around = watched - requests(settings)..=watched + requests(settings);
        let mut foreign = history.terms.iter().filter(|term| !is_local(term));
        foreign.any(|term| around.contains(&term.began) && around.contains(&term.ended.unwrap()))
    };
    let local_at_arrival = history.terms.iter().filter(is_local).rfind(|term| term.began <= call.arrived);
    let released = local_at_arrival.and_then(|term| term.ended).filter(|ended| *ended > call.arrived);
    has_term_around(call.arrived) || released.is_some_and(has_term_around)
}

fn callers_are_served_in_order(history: &History, settings: Settings) -> Result<(), String> {
    // Callers ask for several places at once, and their answers come in any order.
    let slack = if settings.places() == 1 { Duration::ZERO } else { longest_idle(settings) };
    let mut first_passed = vec![None; history.calls.len()];
    let mut times_passed = vec![0; history.calls.len()];
    for term in &history.terms {
        let served = &history.calls[term.call];
        // A short wait leaves others less than a window, and any wait may end with a request out of turn.
        if served.plan.wait.is_some_and(|wait| wait < 3 * WINDOW || term.began >= served.arrived + wait) {
            continue;
        }
        for (index, passed) in history.calls.iter().enumerate() {
            if deadline(passed).min(passed.waited_until()) <= term.began + slack {
                continue;
            }
            let is_local = passed.node == served.node;
            let known_at =
                passed.arrived + requests(settings) + if is_local { Duration::ZERO } else { CACHE };
            let is_ahead = if is_local && index < term.call {
                passed.plan.priority >= served.plan.priority
            } else if passed.plan.priority == served.plan.priority {
                passed.arrived + requests(settings) < served.arrived && known_at < term.began
            } else {
                passed.plan.priority > served.plan.priority && known_at < term.began
            };
            if !is_ahead {
                continue;
            }
            // Without this limit, each overtake would excuse the next.
            let is_recent = term.began - *first_passed[index].get_or_insert(term.began) <= IGNORED_FOR;
            if !is_local && is_recent && may_be_ignored(history, settings, passed, term.began) {
                continue;
            }
            // Bad luck must not add up to starvation.
            times_passed[index] += 1;
            let is_bad_luck = may_have_asked_in_vain(history, settings, passed, term)
                || (!is_local && has_lost_place_to_higher_priority(history, settings, passed, term))
                || (!is_local && may_leave_place_to_crashed_node(history, settings, passed, term));
            if times_passed[index] > settings.places() || !is_bad_luck {
                return Err(format!("{served:?} overtakes {passed:?}"));
            }
        }
    }
    Ok(())
}

/// Whether the caller may have asked for a place as this term began, not knowing that another node had taken it.
fn may_have_asked_in_vain(history: &History, settings: Settings, call: &Call, term: &TermRecord) -> bool {
    let around = term.began - requests(settings)..=term.began + requests(settings);
    let is_foreign = |term: &TermRecord| history.calls[term.call].node != call.node;
    history.terms.iter().filter(|other| other.place != term.place).any(|other| {
        if around.contains(&other.began) {
            // Nodes learn of two releases in different orders, so it may have asked for either place.
            return is_foreign(other) || is_foreign(term);
        }
        let was_held_at_arrival = other.began < term.began && other.ended >= Some(call.arrived);
        is_foreign(other) && around.contains(&call.arrived) && was_held_at_arrival
    })
}

/// Whether another place was left to the caller as this term began, and a newcomer that outranks it took that place first.
///
/// The caller's node may need until its next read of the roster to find that those before it have left.
fn has_lost_place_to_higher_priority(
    history: &History,
    settings: Settings,
    call: &Call,
    term: &TermRecord,
) -> bool {
    let soon = term.began..=term.began + recheck(settings);
    history.terms.iter().filter(|other| other.place != term.place && soon.contains(&other.began)).any(
        |other| {
            let was_free =
                |vacancy: &Range<Instant>| vacancy.start <= term.began && vacancy.end == other.began;
            let newcomer = &history.calls[other.call];
            newcomer.plan.priority > call.plan.priority
                && newcomer.arrived + requests(settings) >= term.began
                && vacancies(history, other.place).iter().any(was_free)
        },
    )
}

/// Nodes ignore a crashed waiter at different times. So one may leave a free place to a caller that leaves it to the crashed waiter.
fn may_leave_place_to_crashed_node(
    history: &History,
    settings: Settings,
    call: &Call,
    term: &TermRecord,
) -> bool {
    let Some(crashed) = history.crashed else { return false };
    let is_crashed_ahead = |other: &Call| other.began.is_none() && other.plan.priority >= call.plan.priority;
    let is_listed = term.began < crashed + 4 * settings.ttl && history.calls.iter().any(is_crashed_ahead);
    let other_places = (0..settings.places()).filter(|place| *place != term.place);
    let mut vacancies = other_places.flat_map(|place| vacancies(history, place));
    is_listed && vacancies.any(|vacancy| crashed < vacancy.start && vacancy.contains(&term.began))
}

/// Whether another node may have passed a waiter of this call's node in the last ten windows, for example one that had just arrived.
fn may_be_ignored(history: &History, settings: Settings, call: &Call, now: Instant) -> bool {
    let recent = history
        .terms
        .iter()
        .filter(|term| term.began < now && now - term.began <= IGNORED_FOR + requests(settings));
    recent.map(|term| &history.calls[term.call]).any(|served| {
        served.node != call.node
            && history.calls.iter().any(|waiter| {
                let was_ahead = (waiter.plan.priority, served.arrived + requests(settings))
                    >= (served.plan.priority, waiter.arrived);
                waiter.node == call.node
                    && was_ahead
                    && (waiter.arrived..waiter.waited_until()).contains(&served.waited_until())
            })
    })
}

fn deadline(call: &Call) -> Instant {
    call.plan.wait.map_or_else(Instant::now, |wait| call.arrived + wait)
}

fn waits_end_in_time(history: &History, settings: Settings) -> Result<(), String> {
    for call in &history.calls {
        if call.waited_until() > deadline(call) + requests(settings) {
            return Err(format!("{call:?} waits for too long"));
        }
        if call.was_refused && call.waited_until() < deadline(call) {
            return Err(format!("{call:?} gives up early"));
        }
    }
    for term in &history.terms {
        let call = &history.calls[term.call];
        if term.ended > call.left.map(|left| left + MS) {
            return Err(format!("{term:?} outlives {call:?}"));
        }
    }
    Ok(())
}

fn refusals_have_a_reason(history: &History, settings: Settings) -> Result<(), String> {
    let vacancies: Vec<_> = (0..settings.places()).flat_map(|place| vacancies(history, place)).collect();
    for call in history.calls.iter().filter(|call| call.was_refused) {
        let around = call.arrived - requests(settings)..call.waited_until() + requests(settings);
        let was_free =
            vacancies.iter().any(|vacancy| vacancy.start < around.start && around.end < vacancy.end);
        // A cancelled caller may have had a grant that no work has seen.
        let mut cancelled = history.calls.iter().filter(|other| other.began.is_none() && !other.was_refused);
        if was_free && !cancelled.any(|other| around.contains(&other.waited_until())) {
            return Err(format!("{call:?} is refused beside a free place"));
        }
    }
    Ok(())
}

fn successors_learn_of_their_predecessors(history: &History, settings: Settings) -> Result<(), String> {
    for place in 0..settings.places() {
        for (last, next) in history.terms_of(place).zip(history.terms_of(place).skip(1)) {
            let call = &history.calls[last.call];
            let was_cancelled =
                call.plan.cancel_after.is_some_and(|after| Some(call.arrived + after) <= last.ended);
            let is_right = match last.ending {
                None if call.plan.method == Method::Acquire => next.previous_work == WorkEnd::Unknown,
                None => next.previous_work == WorkEnd::Killed,
                // The work ended at the moment of its cancellation, so either may count.
                Some(_) if was_cancelled => true,
                Some(Ending::Output) => {
                    next.previous_work == WorkEnd::Finished
                        && next.inherited.is_some() == call.plan.leaves_note
                }
                Some(Ending::Error | Ending::Panic) => next.previous_work == WorkEnd::Failed,
            };
            if !is_right {
                return Err(format!("I9: {next:?} follows {last:?} of {call:?}"));
            }
        }
    }
    Ok(())
}
