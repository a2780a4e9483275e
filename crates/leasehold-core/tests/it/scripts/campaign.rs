//! Plays a [`Campaign`] of replica `me`.
//!
//! ```text
//! begin [for-ever|once] [until=5000] [stride=100] [floor=7]
//! wake [at=]                                  at the moment last asked for, or another
//! granted fence=8 [remaining=]                the answers to the request in flight
//! held by=b fence=7 remaining=1500 [reserved]
//! refused|unknown [error=]
//! observed vacant | held by= fence= remaining= | reserved successor= remaining=   [counter=]
//! read-failed [error=] · ranked 3 · state
//! store refuses|hesitates [error=] until=     lets time pass with such a store
//! ```

use super::{
    command::{Command, MOST_STEPS, Mistake},
    show::{self, ZERO, at, ms},
};
use crate::common::{self, ME, MS, granted, holding, replica};
use leasehold_core::{
    Acquire, Defeat, Held, LeaseRecord, LeaseState, Moment, Obstacle, Timing, Verb,
    internal::campaign::{Action, Campaign, Config, Event, Patience},
};
use std::fmt::Write;

#[derive(Default)]
pub(crate) struct Stage {
    campaign: Option<Campaign>,
    now: Moment,
    wake_at: Option<Moment>,
    // When the request in flight was sent.
    request: Option<Moment>,
    requests: usize,
    over: bool,
    out: String,
}

impl Stage {
    pub(crate) fn play(&mut self, mut command: Command) -> Result<String, Mistake> {
        match command.verb.as_str() {
            "begin" => self.begin(&mut command)?,
            "store" => self.store(&mut command)?,
            "state" => self.state()?,
            _ => {
                let event = self.event(&mut command)?;
                let due = if event == Event::Wake { self.wake_at } else { Some(self.now) };
                let now = command.at.or(due);
                self.step(now.ok_or("nothing to wake for")?, event)?;
            }
        }
        command.end()?;
        Ok(std::mem::take(&mut self.out))
    }

    fn event(&mut self, command: &mut Command) -> Result<Event, Mistake> {
        Ok(match command.verb.as_str() {
            "wake" => Event::Wake,
            "ranked" => {
                let rank = command.word().ok_or("ranked behind how many?")?;
                Event::Ranked(rank.parse().map_err(|e| format!("{rank}: {e}"))?)
            }
            "granted" => {
                let fence = Command::must("fence", command.fence("fence")?)?;
                let remaining = command.ms("remaining")?.unwrap_or(MS * 3000);
                self.answer(granted(fence, remaining))?
            }
            "held" => {
                let by = Command::must("by", command.replica("by")?)?;
                let fence = Command::must("fence", command.fence("fence")?)?;
                let remaining = Command::must("remaining", command.ms("remaining")?)?;
                let reserved = command.word().is_some_and(|word| word == "reserved");
                self.answer(Acquire::Held(Held { by, fence, remaining, reserved }))?
            }
            "refused" => self.answer(Acquire::Refused(command.error(Verb::Acquire)?))?,
            "unknown" => self.answer(Acquire::Unknown(command.error(Verb::Acquire)?))?,
            "observed" => Event::Observed(record(command)?),
            "read-failed" => Event::ReadFailed(command.error(Verb::Inspect)?),
            _ => return Err("no such command".to_owned()),
        })
    }

    fn begin(&mut self, command: &mut Command) -> Result<(), Mistake> {
        let until = command.ms("until")?.map(|d| Patience::Until(ZERO.after(d)));
        let word = command.word();
        let patience = match (word.as_deref(), until) {
            (None, Some(until)) => until,
            (None | Some("for-ever"), None) => Patience::Forever,
            (Some("once"), None) => Patience::Try,
            other => return Err(format!("{other:?}: for-ever, once or until=…")),
        };
        let config = Config {
            me: replica(ME),
            timing: Timing::new(MS * 3000).map_err(|e| e.to_string())?,
            patience,
            stride: command.ms("stride")?.unwrap_or(MS * 100),
            floor: command.fence("floor")?,
            seed: 7,
        };
        let (campaign, todo) = Campaign::begin(config);
        *self = Self { campaign: Some(campaign), now: ZERO, ..Self::default() };
        self.perform(&todo);
        Ok(())
    }

    fn answer(&mut self, answer: Acquire) -> Result<Event, Mistake> {
        let sent = self.request.take().ok_or("no request is in flight")?;
        Ok(Event::Answered { sent, answer })
    }

    /// Lets time pass: wakes when asked to, answers each request at once.
    fn store(&mut self, command: &mut Command) -> Result<(), Mistake> {
        let manner = command.word().ok_or("store refuses or hesitates?")?;
        let until = ZERO.after(Command::must("until", command.ms("until")?)?);
        let error = command.error(Verb::Acquire)?;
        let answer = match manner.as_str() {
            "refuses" => Acquire::Refused(error),
            "hesitates" => Acquire::Unknown(error),
            _ => return Err(format!("{manner}: a store refuses or hesitates")),
        };
        for steps in 0.. {
            if self.over {
                break;
            }
            if steps == MOST_STEPS {
                return Err("a hot loop".to_owned());
            }
            if let Some(sent) = self.request.take() {
                self.step(self.now, Event::Answered { sent, answer: answer.clone() })?;
                continue;
            }
            match self.wake_at {
                Some(wake) if wake <= until => self.step(wake.max(self.now), Event::Wake)?,
                _ => break,
            }
        }
        Ok(())
    }

    fn state(&mut self) -> Result<(), Mistake> {
        let campaign = self.campaign.as_ref().ok_or("no campaign has begun")?;
        let floor = campaign.floor().map_or_else(|| "none".to_owned(), |f| f.to_string());
        let attempt = if campaign.is_unsettled() { "unsettled" } else { "settled" };
        let _ = writeln!(self.out, "        floor {floor}, the last attempt is {attempt}");
        Ok(())
    }

    fn step(&mut self, now: Moment, event: Event) -> Result<(), Mistake> {
        if now < self.now {
            return Err(format!("time never runs back from {} to {}", at(self.now), at(now)));
        }
        self.now = now;
        let todo = self.campaign.as_mut().ok_or("no campaign has begun")?.step(now, event);
        self.perform(&todo);
        Ok(())
    }

    fn perform(&mut self, todo: &[Action]) {
        let mut lines = Vec::new();
        for action in todo {
            lines.push(match action {
                Action::Acquire { fresh, floor } => {
                    self.request = Some(self.now);
                    self.requests += usize::from(*fresh);
                    let floor = floor.map_or_else(String::new, |f| format!(", above fence {f}"));
                    if *fresh {
                        format!("acquire with new attempt {}{floor}", self.requests)
                    } else {
                        format!("acquire again with attempt {}{floor}", self.requests)
                    }
                }
                Action::ReadRecord => "read the record".to_owned(),
                Action::Enlist => "enter the roster".to_owned(),
                Action::WakeAt(moment) => {
                    self.wake_at = Some(*moment);
                    format!("wake at {}", at(*moment))
                }
                Action::Won { sent, granted } => {
                    self.over = true;
                    format!("WON under fence {}, asked for at {}", granted.claim.fence, at(*sent))
                }
                Action::Undo => format!("undo attempt {}", self.requests),
                Action::GiveUp(defeat) => {
                    self.over = true;
                    format!("GIVES UP: {}", show_defeat(defeat))
                }
            });
        }
        show::step(self.now, &lines, &mut self.out);
    }
}

fn record(command: &mut Command) -> Result<LeaseRecord, Mistake> {
    let kind = command.word().ok_or("observed vacant, held or reserved?")?;
    let fence = command.fence("fence")?;
    let remaining = command.ms("remaining")?;
    let state = match kind.as_str() {
        "vacant" => LeaseState::Vacant,
        "held" => {
            let by = Command::must("by", command.replica("by")?)?;
            holding(by.as_str(), Command::must("fence", fence)?, Command::must("remaining", remaining)?)
        }
        "reserved" => LeaseState::Reserved {
            successor: Command::must("successor", command.replica("successor")?)?,
            remaining: Command::must("remaining", remaining)?,
        },
        _ => return Err(format!("{kind}: a lease is vacant, held or reserved")),
    };
    Ok(common::record(state, command.fence("counter")?.or(fence)))
}

fn show_defeat(defeat: &Defeat) -> String {
    match defeat {
        Defeat::Busy(held) => format!("busy, {}", show_held(held)),
        Defeat::TimedOut { last: None } => "out of time, nothing was heard".to_owned(),
        Defeat::TimedOut { last: Some(Obstacle::Held(held)) } => format!("out of time, {}", show_held(held)),
        Defeat::TimedOut { last: Some(Obstacle::Store(e)) } => format!("out of time, {}", show::error(e)),
        Defeat::TimedOut { last: Some(Obstacle::Late { took }) } => {
            format!("out of time, the yes took {}", ms(*took))
        }
        Defeat::Store(e) => format!("the store: {}", show::error(e)),
        other => other.to_string(),
    }
}

fn show_held(held: &Held) -> String {
    let how = if held.reserved { "reserved for" } else { "held by" };
    format!("{how} {} under fence {} for {}", held.by, held.fence, ms(held.remaining))
}
