//! What one agenda must be like after the turns of its history.

use super::service::{Agenda, Attempt, Cause, Deed, TASKS, VERSIONS};
use crate::support::{
    keys::Address,
    time::{HOUR, LATE, SLACK, is_about, millis, now, since_1970},
};
use leasehold_entity::{
    HistoryEntry,
    extension::admin::{Entity, Message},
};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct Model {
    pub(super) entity: Address,
    /// Of the latest entry.
    pub(super) sequence: u64,
    pub(super) names: BTreeMap<&'static str, Named>,
    /// The number of each call, and that of its attempt.
    pub(super) calls: Vec<(u32, usize)>,
    /// The ids of all tasks that were started.
    pub(super) tasks: BTreeSet<u32>,
    pub(super) sent: Vec<Letter>,
    /// Each with the time of its commit.
    pub(super) received: Vec<(Letter, i64)>,
    /// The attempt that has written the state.
    last: Option<usize>,
    /// When it is due.
    alarm: Option<i64>,
    calm_until: i64,
}

/// A timer or a task.
#[derive(Debug)]
pub(super) struct Named {
    id: u32,
    is_task: bool,
    set_at: i64,
    /// The earliest time of its turn.
    due_at: i64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Letter {
    /// `None` for the operator, and for SQL.
    pub(super) from: Option<Address>,
    pub(super) to: Address,
    pub(super) id: u32,
    pub(super) sent_at: i64,
}

impl Model {
    pub(super) const fn new(entity: Address, calm_until: i64) -> Self {
        Self {
            entity,
            sequence: 0,
            names: BTreeMap::new(),
            calls: Vec::new(),
            tasks: BTreeSet::new(),
            sent: Vec::new(),
            received: Vec::new(),
            last: None,
            alarm: None,
            calm_until,
        }
    }

    pub(super) fn apply(&mut self, entry: &HistoryEntry<usize>, attempts: &[Attempt]) {
        let [number] = entry.values[..] else { panic!("I28: no turn has recorded {entry:?}") };
        let attempt = &attempts[number];
        let time = since_1970(entry.time);
        assert!(
            attempt.entity == self.entity && !attempt.fails,
            "I28: {:?} has an entry of {attempt:?}",
            self.entity
        );
        assert_eq!(entry.sequence, self.sequence + 1, "I28: {attempt:?}");
        assert_eq!(attempt.previous, self.last, "I16, I28: {attempt:?} has not seen the turn before it");
        assert!(
            (attempt.began_at - SLACK..now() + SLACK).contains(&time),
            "I28: {entry:?} is of {attempt:?}"
        );
        for due_at in self.names.values().map(|named| named.due_at).chain(self.alarm) {
            assert!(
                !self.is_late(due_at, time),
                "I19: what was due at {due_at} has waited until {attempt:?}"
            );
        }

        let (trigger, variant) = self.take_cause(attempt, number, time);
        let sender = attempt.sender.map(|sender| (sender.kind().to_owned(), sender.key.to_owned()));
        let found = (&*entry.trigger, entry.variant.as_deref(), &entry.sender, &entry.trace_id);
        assert_eq!(found, (trigger, variant, &sender, &None), "I28: the entry of {attempt:?}");
        self.sequence = entry.sequence;
        self.last = Some(number);
        attempt.deeds.iter().for_each(|deed| self.act(*deed, attempt.began_at, time));
    }

    const fn is_late(&self, due_at: i64, time: i64) -> bool {
        time > due_at + LATE && due_at + LATE < self.calm_until
    }

    /// Returns the trigger and the variant that its entry must have.
    fn take_cause(
        &mut self,
        attempt: &Attempt,
        number: usize,
        time: i64,
    ) -> (&'static str, Option<&'static str>) {
        let is_due = |due_at| due_at <= attempt.began_at + SLACK;
        let id = match attempt.cause {
            Cause::Item(id) => id,
            Cause::Call(call) => {
                assert_eq!((attempt.sender, attempt.sent_at), (None, None), "a call has no sender");
                self.calls.push((call, number));
                return ("call", Some("Call"));
            }
            Cause::Alarm => {
                let alarm = self.alarm.take();
                assert!(alarm.is_some_and(is_due), "I17: {attempt:?} came for the alarm {alarm:?}");
                return ("alarm", None);
            }
        };
        let Some((_, named)) = self.names.extract_if(.., |_, named| named.id == id).next() else {
            // The senders tell later whether there was such a message. A timer that was cancelled is found then.
            let letter =
                Letter { from: attempt.sender, to: self.entity, id, sent_at: attempt.sent_at.unwrap() };
            self.received.push((letter, time));
            return ("message", Some("Item"));
        };
        let is_right = is_due(named.due_at) && is_about(attempt.sent_at, named.set_at);
        assert!(is_right && attempt.sender == Some(self.entity), "I24, I25: {attempt:?} came for {named:?}");
        (if named.is_task { "result" } else { "timer" }, Some("Item"))
    }

    /// `time` is that of the commit.
    fn act(&mut self, deed: Deed, began_at: i64, time: i64) {
        let named = |id, is_task, due_at| Named { id, is_task, set_at: time, due_at };
        match deed {
            Deed::Timer { name, id, delay } => {
                self.names.insert(name, named(id, false, time + millis(delay)));
            }
            Deed::TimerAt { name, id, delay } => {
                self.names.insert(name, named(id, false, began_at + millis(delay)));
            }
            Deed::Start { name, id, takes } => {
                self.names.insert(name, named(id, true, time + millis(takes)));
                self.tasks.insert(id);
            }
            Deed::Cancel(name) => _ = self.names.remove(name),
            Deed::Alarm(delay) => self.alarm = Some(time + millis(delay)),
            Deed::CancelAlarm => self.alarm = None,
            Deed::Send { to, id } => {
                self.sent.push(Letter { from: Some(self.entity), to, id, sent_at: time });
            }
            Deed::Delete => {
                self.last = None;
                self.alarm = None;
                self.names.clear();
            }
        }
    }

    /// No turn must have been committed while `stored` was read.
    pub(super) fn compare(&self, stored: &Entity) {
        let entity = self.entity;
        let last = |json| serde_json::from_str::<Agenda<0>>(json).unwrap().last;
        let state = stored.state.as_ref().map(|state| (state.version, last(&state.json)));
        assert_eq!(
            state,
            self.last.map(|last| (VERSIONS[entity.side], Some(last))),
            "I14: the state of {entity:?}"
        );
        let is_alarm_right = match (&stored.alarm, self.alarm) {
            (Some(alarm), Some(due_at)) if alarm.failures > 0 => due_at <= now() + SLACK,
            (Some(alarm), Some(due_at)) => is_about(alarm.due_at_ms, due_at),
            (alarm, due_at) => alarm.is_none() && due_at.is_none(),
        };
        assert!(is_alarm_right, "I17: {entity:?} has {:?} in place of {:?}", stored.alarm, self.alarm);

        let [timers, tasks, _, dead] = &stored.rows;
        assert!(dead.is_empty(), "I27: {entity:?} has {dead:?}");
        for row in timers.iter().chain(tasks) {
            let named = self.names.get(row.name.as_deref().unwrap());
            assert!(
                named.is_some_and(|named| self.is_row_of(named, row)),
                "I24, I25: {row:?} stands for {named:?}"
            );
        }
        for (name, named) in &self.names {
            let is_found = timers.iter().chain(tasks).any(|row| row.name.as_deref() == Some(name));
            // Timers are read before tasks, so a task that gets its result in between is in neither list.
            let may_have_moved = named.is_task && named.due_at <= now() + SLACK;
            assert!(is_found || may_have_moved, "I24, I25: {entity:?} has lost {named:?}");
        }
    }

    fn is_row_of(&self, named: &Named, row: &Message) -> bool {
        let sender = row.sender_kind.as_deref().zip(row.sender_key.as_deref());
        let is_as_set = match &*row.trigger {
            "timer" => !named.is_task && (row.failures > 0 || is_about(row.due_at_ms, named.due_at)),
            "task" => named.is_task && row.task.as_deref() == Some(TASKS[named.id as usize % 2]),
            _ => named.is_task && named.due_at <= now() + SLACK,
        };
        is_as_set
            && row.body.contains(&format!("\"id\":{},", named.id))
            && sender == Some((self.entity.kind(), self.entity.key))
            && is_about(row.sent_at_ms, named.set_at)
    }

    /// Fails while it has work that is due within the run.
    pub(super) fn check_idle(&self) -> Result<(), String> {
        let mut times = self.names.values().map(|named| named.due_at).chain(self.alarm);
        if times.any(|due_at| due_at < now() + millis(HOUR / 2)) {
            return Err(format!(
                "{:?} waits for {:?} and the alarm {:?}",
                self.entity, self.names, self.alarm
            ));
        }
        Ok(())
    }

    /// `sent` has all letters of that sender, also those to others.
    pub(super) fn check_received(&self, from: Option<Address>, sent: impl Iterator<Item = Letter>) {
        let sent: Vec<_> = sent.filter(|letter| letter.to == self.entity).collect();
        let received: Vec<_> = self.received.iter().filter(|(letter, _)| letter.from == from).collect();
        let sent_ids: Vec<_> = sent.iter().map(|letter| letter.id).collect();
        let received_ids: Vec<_> = received.iter().map(|(letter, _)| letter.id).collect();
        assert_eq!(received_ids, sent_ids, "I22, I23, I24: from {from:?} to {:?}", self.entity);
        for (sent, (received, time)) in sent.iter().zip(received) {
            // The operator only knows when its request began.
            let latest = if from.is_some() { sent.sent_at } else { *time };
            let is_in_time = (sent.sent_at - SLACK..=latest + SLACK).contains(&received.sent_at);
            assert!(is_in_time, "I22: {sent:?} has arrived as {received:?}");
            assert!(!self.is_late(sent.sent_at, *time), "I19: {sent:?} was handled at {time}");
        }
    }
}
