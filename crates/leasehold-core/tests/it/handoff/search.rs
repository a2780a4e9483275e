//! The search of a leader that leaves, against candidates with scripted answers.

use super::{ask, id, message};
use crate::common::{MS, at, fence, lease, replica};
use leasehold_core::{
    handoff::{HandoffId, Step, To},
    internal::{
        handoff::{HandoffMessage, MessageKind, Otherwise, Plan},
        term_end::{Action, Event, Phase, SearchLimits, TermEnd},
    },
};
use std::time::Duration;

/// What a candidate does with a proposal. Times are milliseconds.
#[derive(Clone, Copy)]
enum Script {
    ReadyAfter(u64),
    /// The candidate sends no reports, like release 0.1.8.
    SilentlyReadyAfter(u64),
    DiesAfter(u64),
    /// The candidate declines this many proposals, and is ready for the next.
    Declines(usize),
}
use Script::{Declines, DiesAfter, ReadyAfter, SilentlyReadyAfter};

const HANGS: Script = DiesAfter(1_000_000);
const DEAD: Script = DiesAfter(0);

struct Game {
    leader: TermEnd,
    now: u64,
    wake_at: Option<leasehold_core::Moment>,
    candidates: Vec<(&'static str, Script)>,
    /// Each proposal that has arrived, and when it first did.
    proposals: Vec<(String, HandoffId, u64)>,
    answers: Vec<(u64, Event)>,
    log: Vec<String>,
}

impl Game {
    fn new(scripts: &[Script]) -> Self {
        let plan = Plan { quiesce: Duration::MAX, ..Plan::default() };
        Self {
            leader: TermEnd::new(replica("a"), lease(), fence(7), plan),
            now: 0,
            wake_at: None,
            candidates: ["b", "c", "d", "e", "f"].into_iter().zip(scripts.iter().copied()).collect(),
            proposals: Vec::new(),
            answers: Vec::new(),
            log: Vec::new(),
        }
    }

    fn depart(mut self, within: u32) -> Self {
        let limits = SearchLimits { within: MS * within / 2, answer: MS * 2000, enlist: Duration::ZERO };
        let todo =
            self.leader.depart(at(self.now), id(100), ask(To::Anyone, MS * within, Otherwise::Leave), limits);
        self.perform(todo);
        self
    }

    fn step(&mut self, event: Event) {
        let todo = self.leader.step(at(self.now), event);
        self.perform(todo);
    }

    fn perform(&mut self, todo: Vec<Action>) {
        let now = self.now;
        for action in todo {
            match action {
                Action::WakeAt(moment) => self.wake_at = Some(moment),
                Action::ReadCandidates => {
                    let roster = self.candidates.iter().map(|(name, _)| replica(name)).collect();
                    self.answers.push((now, Event::Candidates(Some(roster))));
                }
                Action::Send { to, message } if message.kind == MessageKind::Abort => {
                    self.log.push(format!("drop {to}"));
                }
                Action::Send { to, message } => self.answer(to.as_str(), &message),
                Action::ReportStep(Step::Proposed(to)) => self.log.push(format!("{now} ask {to}")),
                Action::Quiesce { within } => {
                    self.log.push(format!("{now} stop within {}", within.as_millis()));
                }
                Action::Release { successor: Some((to, _)) } => self.log.push(format!("to {to}")),
                _ => {}
            }
        }
    }

    fn answer(&mut self, name: &str, proposal: &HandoffMessage) {
        let now = self.now;
        let mut earlier = self.proposals.iter().filter(|(to, ..)| to == name);
        let count = earlier.clone().count();
        let first_at = earlier.find(|(_, id, _)| *id == proposal.handoff).map(|(.., at)| *at);
        if first_at.is_none() {
            self.proposals.push((name.to_owned(), proposal.handoff, now));
        }
        let mut send = |at, kind| {
            let message = HandoffMessage { kind, ..proposal.clone() };
            self.answers.push((at, Event::Message { from: replica(name), message }));
        };
        let since = first_at.unwrap_or(now);
        let report_at = now.max(since + 1000);
        match self.candidates.iter().find(|(other, _)| *other == name).unwrap().1 {
            ReadyAfter(time) => {
                send(report_at, MessageKind::WarmingUp);
                send(since + time, MessageKind::Ready);
            }
            SilentlyReadyAfter(time) => send(since + time, MessageKind::Ready),
            DiesAfter(time) if report_at < since + time => send(report_at, MessageKind::WarmingUp),
            Declines(times) if first_at.is_none() => {
                send(
                    now,
                    if count < times {
                        MessageKind::Decline { why: "no".into() }
                    } else {
                        MessageKind::Ready
                    },
                );
            }
            DiesAfter(_) | Declines(_) => {}
        }
    }

    /// Runs until that time, or until the worker is asked to stop.
    fn until(mut self, end: u64) -> Self {
        while self.now < end && self.leader.phase() == Phase::Working {
            if let Some(due) = self.answers.iter().position(|(at, _)| *at <= self.now) {
                let (_, answer) = self.answers.remove(due);
                self.step(answer);
            } else if self.wake_at.take_if(|moment| *moment <= at(self.now)).is_some() {
                self.step(Event::Wake);
            } else {
                self.now += 1;
            }
        }
        self
    }

    fn finish(self) -> String {
        let mut game = self.until(100_000);
        for event in [Event::WorkerEnded, Event::WorkerJoined, Event::RenewerEnded] {
            game.step(event);
        }
        game.log.join(", ")
    }
}

/// The search may take 9 s.
fn play(scripts: &[Script]) -> String {
    Game::new(scripts).depart(18_000).finish()
}

#[test]
fn a_candidate_that_warms_up_is_alone_for_a_third_of_the_search() {
    assert_eq!(play(&[ReadyAfter(2900); 3]), "0 ask b, 2900 stop within 15100, to b");
    assert_eq!(play(&[HANGS, ReadyAfter(1000)]), "0 ask b, 3000 ask c, drop b, 4000 stop within 14000, to c");
}

#[test]
fn a_slow_candidate_still_wins_and_later_turns_are_no_shorter_than_an_answer() {
    assert_eq!(
        play(&[ReadyAfter(8900); 5]),
        "0 ask b, 3000 ask c, 5000 ask d, 7000 ask e, drop c, drop d, drop e, 8900 stop within 9100, to b"
    );
}

#[test]
fn silence_ends_a_turn_early_but_cancels_no_warm_up() {
    assert_eq!(play(&[DEAD, ReadyAfter(100)]), "0 ask b, 2000 ask c, drop b, 2100 stop within 15900, to c");
    assert_eq!(
        play(&[SilentlyReadyAfter(2500); 3]),
        "0 ask b, 2000 ask c, drop c, 2500 stop within 15500, to b"
    );
    let long = Game::new(&[DiesAfter(5000), ReadyAfter(100)]).depart(120_000).finish();
    assert_eq!(long, "0 ask b, 8000 ask c, drop b, 8100 stop within 111900, to c");
}

#[test]
fn in_the_end_the_latest_candidate_that_lives_is_preferred_to_the_first() {
    assert!(play(&[HANGS; 3]).ends_with("drop b, drop c, 9000 stop within 9000, to d"));
    assert!(play(&[HANGS, HANGS, DEAD]).ends_with("drop b, drop d, 9000 stop within 9000, to c"));
    assert!(play(&[HANGS, DEAD]).ends_with("3000 ask c, 9000 stop within 9000"));
}

#[test]
fn refusals_end_the_search_after_all_candidates_and_three_proposals() {
    assert_eq!(play(&[]), "0 stop within 18000");
    assert_eq!(play(&[Declines(2)]), "0 ask b, 100 ask b, 200 ask b, 200 stop within 17800, to b");
    assert_eq!(play(&[Declines(9); 2]), "0 ask b, 0 ask c, 100 ask b, 200 stop within 17800");
    assert_eq!(play(&[Declines(9); 4]), "0 ask b, 0 ask c, 0 ask d, 0 ask e, 100 stop within 17900");
}

#[test]
fn a_candidate_that_joins_during_the_search_is_asked() {
    let mut game = Game::new(&[HANGS]).depart(18_000).until(5000);
    game.candidates.push(("c", ReadyAfter(1000)));
    assert_eq!(game.finish(), "0 ask b, 5000 ask c, drop b, 6000 stop within 12000, to c");
}

#[test]
fn a_candidate_that_is_gone_is_replaced_at_once_unless_it_was_ready() {
    let gone_at = |time| {
        let mut game = Game::new(&[ReadyAfter(1000); 2]).depart(18_000).until(time);
        let todo = game.leader.candidate_gone(at(game.now), &replica("b"), "it has left".into());
        game.perform(todo);
        game.finish()
    };
    assert_eq!(gone_at(700), "0 ask b, drop b, 700 ask c, 1700 stop within 16300, to c");
    assert_eq!(gone_at(1100), "0 ask b, 1000 stop within 17000, to b");
}

#[test]
fn a_stop_keeps_the_warm_up_of_a_handoff_and_gives_its_search_new_time_and_candidates() {
    let stop_during_handoff = |named| {
        let mut game = Game::new(&[ReadyAfter(2000), named]);
        game.step(Event::HandOff {
            id: id(1),
            ask: ask(To::Replica(replica("c")), MS * 20_000, Otherwise::LeadOn),
        });
        game.until(9000).depart(18_000).finish()
    };
    assert_eq!(stop_during_handoff(HANGS), "0 ask c, 9000 ask b, drop c, 11000 stop within 16000, to b");
    assert!(stop_during_handoff(ReadyAfter(9500)).ends_with("9500 stop within 17500, to c"));
}

#[test]
fn of_two_stops_the_earlier_times_count() {
    let second = |within| Game::new(&[HANGS]).depart(18_000).until(1000).depart(within).finish();
    assert_eq!(second(60_000), "0 ask b, 9000 stop within 9000");
    assert_eq!(second(4000), "0 ask b, 3000 stop within 2000");
    let mut game = Game::new(&[HANGS]).depart(4000).until(1000);
    game.step(Event::Leave { within: MS * 8000 });
    assert_eq!(game.finish(), "0 ask b, drop b, 1000 stop within 3000");
}

#[test]
fn a_successor_that_withdraws_is_replaced_only_while_the_search_has_time() {
    let withdraw = |at, resume_at| {
        let mut game = Game::new(&[SilentlyReadyAfter(100); 2]).depart(18_000).until(at);
        game.now = at;
        let message = message(100, 7, MessageKind::Decline { why: "it stops".into() });
        game.step(Event::Message { from: replica("b"), message });
        game.answers.push((resume_at, Event::Resumed));
        game.depart(60_000).finish().replace("0 ask b, 100 stop within 17900", "")
    };
    assert_eq!(withdraw(1000, 2000), ", 2000 ask c, 2100 stop within 15900, to c");
    assert_eq!(withdraw(1000, 12_000), ", 9000 stop within 9000");
    assert_eq!(withdraw(9500, 9500), "");
}
