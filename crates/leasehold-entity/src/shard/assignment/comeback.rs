//! A new group that has lost its kind while it was unfit takes it again when it has recovered. The former program may be unable to
//! read what the new one has written.

use std::time::Duration;
use tokio::time::Instant;

/// How long the group must be fit at first. That doubles each time, because a group without work can seem fitter than it is.
const FIRST_PAUSE: Duration = Duration::from_secs(30);
const LONGEST_PAUSE: Duration = Duration::from_mins(16);
/// A kind that is lost later than this after a fault was taken on purpose, by a rollback.
const FAULT_COUNTS_FOR: Duration = Duration::from_secs(10);

pub(super) struct Comeback {
    state: State,
    last_unfit: Option<Instant>,
    pause: Duration,
}

#[derive(PartialEq, Eq)]
enum State {
    Serving,
    LostByFault,
    Replaced,
}

impl Comeback {
    pub(super) const fn new() -> Self {
        Self { state: State::Serving, last_unfit: None, pause: FIRST_PAUSE }
    }

    pub(super) fn on_unfit(&mut self) {
        self.last_unfit = Some(Instant::now());
    }

    /// Takes the result of a check, and returns whether to take the kind now.
    pub(super) fn is_due(&mut self, has_kind: bool) -> bool {
        let fit_for = self.last_unfit.map_or(Duration::MAX, |at| at.elapsed());
        if has_kind {
            if self.state == State::LostByFault {
                self.pause = LONGEST_PAUSE.min(self.pause * 2);
            }
            self.state = State::Serving;
        } else if self.state == State::Serving {
            self.state = if fit_for < FAULT_COUNTS_FOR { State::LostByFault } else { State::Replaced };
        }
        self.state == State::LostByFault && fit_for >= self.pause
    }
}
