//! The journal of the callers, and its checker.
//!
//! A row lists the changes of its key in the order of their commits, and each answer tells which part of that list its turn saw.
//! So there is only one order that could be a linearization, and checking it needs no search.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};

pub(super) type CallId = u32;

/// Stands for a list, so that answers stay small.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Summary {
    length: usize,
    digest: u64,
}

impl Summary {
    pub(super) fn of(ids: &[CallId]) -> Self {
        ids.iter().fold(Self::default(), |summary, id| summary.with(*id))
    }

    fn with(self, id: CallId) -> Self {
        let digest = (self.digest.rotate_left(23) ^ u64::from(id)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        Self { length: self.length + 1, digest }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Call {
    pub(super) id: CallId,
    pub(super) key: String,
    pub(super) appends: bool,
    /// The other key to which its turn sends its id.
    pub(super) sends_to: Option<&'static str>,
    /// By a counter that all callers share.
    pub(super) began: u64,
    pub(super) outcome: Outcome,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Outcome {
    Answered {
        saw: Summary,
        at: u64,
    },
    /// The caller was told that the call has had no effect.
    Refused,
    /// Also while it runs, and if it was dropped.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Violation {
    /// The change was acknowledged, and is not in the row.
    Lost(CallId),
    Doubled(CallId),
    /// It is in the row, although it was refused, or was never sent to this key.
    Unwanted(CallId),
    /// The answer tells of a state that the row has never had, or not after this change.
    WrongAnswer(CallId),
    /// The call comes before one that was answered before it began.
    OutOfOrder(CallId),
}

/// All messages must have been handled.
pub(super) fn check(journal: &[Call], rows: &BTreeMap<String, Vec<CallId>>) -> Vec<Violation> {
    // To its receiver, a message is a call whose outcome nobody has seen.
    let message = |call: &Call| {
        Some(Call { key: call.sends_to?.into(), appends: true, outcome: Outcome::Unknown, ..call.clone() })
    };
    let messages: Vec<_> = journal.iter().filter_map(message).collect();
    let mut by_key: BTreeMap<_, _> = rows.keys().map(|key| (key, Vec::new())).collect();
    journal.iter().chain(&messages).for_each(|call| by_key.entry(&call.key).or_default().push(call));
    by_key
        .iter()
        .flat_map(|(key, calls)| check_key(calls, rows.get(*key).map_or(&[], Vec::as_slice)))
        .chain(check_messages(journal, rows))
        .collect()
}

/// A message must have arrived if and only if its turn was committed, and behind the earlier transfers between its two keys.
fn check_messages(journal: &[Call], rows: &BTreeMap<String, Vec<CallId>>) -> Vec<Violation> {
    let positions: HashMap<_, _> = rows
        .iter()
        .flat_map(|(key, row)| row.iter().zip(0..).map(|(id, at)| ((key.as_str(), *id), at)))
        .collect();
    let (mut violations, mut arrivals) = (Vec::new(), BTreeMap::new());
    for (call, to) in journal.iter().filter_map(|call| Some((call, call.sends_to?))) {
        let [sent, arrived] = [&call.key, to].map(|key| positions.get(&(key, call.id)));
        match (sent, arrived, call.outcome) {
            (Some(sent), Some(arrived), _) => {
                _ = arrivals.insert(((&call.key, to), sent), (arrived, call.id));
            }
            (Some(_), None, _) | (_, None, Outcome::Answered { .. }) => {
                violations.push(Violation::Lost(call.id));
            }
            (None, Some(_), outcome) if call.appends || matches!(outcome, Outcome::Refused) => {
                violations.push(Violation::Unwanted(call.id));
            }
            _ => {}
        }
    }
    for (((keys, _), earlier), ((next_keys, _), later)) in arrivals.iter().zip(arrivals.iter().skip(1)) {
        violations.extend((keys == next_keys && later < earlier).then_some(Violation::OutOfOrder(later.1)));
    }
    violations
}

fn check_key(calls: &[&Call], row: &[CallId]) -> Vec<Violation> {
    let may_be_applied = |call: &&&Call| call.appends && !matches!(call.outcome, Outcome::Refused);
    let wanted: HashSet<_> = calls.iter().filter(may_be_applied).map(|call| call.id).collect();
    let (mut violations, mut states, mut positions) = (Vec::new(), vec![Summary::default()], HashMap::new());
    for (index, &id) in row.iter().enumerate() {
        states.push(states[index].with(id));
        if positions.insert(id, index + 1).is_some() {
            violations.push(Violation::Doubled(id));
        } else if !wanted.contains(&id) {
            violations.push(Violation::Unwanted(id));
        }
    }

    // The beginnings and answers of calls, each with the call's place: the nth change has 2n, and the reads that see it 2n + 1.
    let mut events = Vec::new();
    for call in calls {
        let position = positions.get(&call.id).copied();
        match call.outcome {
            Outcome::Answered { .. } if call.appends && position.is_none() => {
                violations.push(Violation::Lost(call.id));
            }
            Outcome::Answered { saw, .. }
                if states.get(saw.length) != Some(&saw) || call.appends && position != Some(saw.length) =>
            {
                violations.push(Violation::WrongAnswer(call.id));
            }
            Outcome::Answered { saw, at } => {
                let place = 2 * saw.length + usize::from(!call.appends);
                events.extend([(call.began, place, Some(call.id)), (at, place, None)]);
            }
            Outcome::Unknown => events.extend(position.map(|n| (call.began, 2 * n, Some(call.id)))),
            Outcome::Refused => {}
        }
    }
    events.sort_unstable();
    let mut answered = 0;
    for (_, place, beginning) in events {
        match beginning {
            Some(id) if place < answered => violations.push(Violation::OutOfOrder(id)),
            Some(_) => {}
            None => answered = answered.max(place),
        }
    }
    violations
}

#[test]
fn the_checker_finds_each_kind_of_violation() {
    use Violation::{Doubled, Lost, OutOfOrder, Unwanted, WrongAnswer};
    let call =
        |id, appends, began, outcome| Call { id, key: "k".into(), appends, sends_to: None, began, outcome };
    let saw = |ids: &[CallId], at| Outcome::Answered { saw: Summary::of(ids), at };
    let first = call(1, true, 10, saw(&[1], 20));
    let cases: [(Call, &[CallId], &[Violation]); 14] = [
        (call(2, true, 30, saw(&[1, 2], 40)), &[1, 2], &[]),
        (call(2, true, 30, Outcome::Unknown), &[1, 2], &[]),
        (call(2, true, 30, Outcome::Unknown), &[1], &[]),
        (call(2, false, 15, saw(&[], 40)), &[1], &[]),
        (call(2, false, 5, saw(&[1], 15)), &[1], &[]),
        (call(2, true, 30, saw(&[1, 2], 40)), &[1], &[Lost(2)]),
        (call(2, true, 30, Outcome::Unknown), &[], &[Lost(1)]),
        (call(2, true, 30, Outcome::Unknown), &[1, 2, 2], &[Doubled(2)]),
        (call(2, true, 30, Outcome::Refused), &[1, 2], &[Unwanted(2)]),
        (call(2, false, 30, saw(&[1], 40)), &[1, 3], &[Unwanted(3)]),
        (call(2, false, 30, saw(&[3], 40)), &[1], &[WrongAnswer(2)]),
        (call(2, true, 30, saw(&[1], 40)), &[1, 2], &[WrongAnswer(2)]),
        (call(2, false, 30, saw(&[], 40)), &[1], &[OutOfOrder(2)]),
        (call(2, false, 1, saw(&[1], 5)), &[1], &[OutOfOrder(1)]),
    ];
    for (second, row, violations) in cases {
        let rows = [("k".to_owned(), row.to_vec())].into();
        assert_eq!(check(&[first.clone(), second.clone()], &rows), violations, "{second:?}, {row:?}");
    }
    let transfers = [1, 2].map(|id| Call { sends_to: Some("to"), ..call(id, true, 10, Outcome::Unknown) });
    let rows = [("k".to_owned(), vec![1, 2]), ("to".to_owned(), vec![2, 1])].into();
    assert_eq!(check(&transfers, &rows), [OutOfOrder(2)]);
}
