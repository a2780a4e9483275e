//! Decides when a running group takes its kind over from the group that it replaces. There are two cases:
//!
//! * The group was not ready to take the kind at startup.
//! * The group lost the kind while it was unfit. It must take the kind back after recovering, because the old
//!   program may be unable to read what the new one has written.
//!
//! A *kind* is all entities of one type, and one *group* of shards serves it at a time. A group is *unfit* if
//! its replicas cannot be called, or cannot use the database.

use super::start::Takeover;
use std::time::Duration;
use tokio::time::Instant;

/// How long the group must be fit before it takes the kind again. The backoff doubles after each such
/// takeover, because a group without work can seem fitter than it is.
const INITIAL_BACKOFF: Duration = Duration::from_secs(30);
const MAX_BACKOFF: Duration = Duration::from_mins(16);
/// If the group loses the kind within this time after it was last unfit, the loss is attributed to that
/// fault. A later loss is treated as a deliberate rollback, and is not undone.
const FAULT_WINDOW: Duration = Duration::from_secs(10);

pub(super) struct TakeoverPolicy {
    state: State,
    last_unfit: Option<Instant>,
    /// How long the group must stay fit before it takes back a kind that it has lost by a fault.
    backoff: Duration,
}

#[derive(PartialEq, Eq)]
enum State {
    /// The group was not ready for the kind at the start of this replica.
    Postponed,
    Serving,
    /// The group has lost the kind while it was unfit.
    LostByFault,
    /// The kind was taken on purpose, as by a rollback.
    Replaced,
}

impl TakeoverPolicy {
    pub(super) fn new(takeover: Takeover) -> Self {
        let state = if takeover == Takeover::Postponed { State::Postponed } else { State::Serving };
        Self { state, last_unfit: None, backoff: INITIAL_BACKOFF }
    }

    pub(super) fn on_unfit(&mut self) {
        self.last_unfit = Some(Instant::now());
    }

    /// Whether the group lost the kind because it was unfit. Looking fit while idle does not reset this.
    pub(super) fn has_lost_by_fault(&self) -> bool {
        self.state == State::LostByFault
    }

    /// Updates the state after a periodic check, and returns whether to take the kind now. `is_ready` means
    /// that the group is fit, and another process has connected to this replica.
    pub(super) fn on_check(&mut self, has_kind: bool, is_ready: bool) -> bool {
        let since_unfit = self.last_unfit.map_or(Duration::MAX, |at| at.elapsed());
        if has_kind {
            if self.state == State::LostByFault {
                self.backoff = leasehold_core::backoff::doubled(self.backoff, 1, MAX_BACKOFF);
            }
            self.state = State::Serving;
        } else if self.state == State::Serving {
            self.state = if since_unfit < FAULT_WINDOW { State::LostByFault } else { State::Replaced };
        }
        match self.state {
            State::Postponed => is_ready,
            State::LostByFault => since_unfit >= self.backoff,
            State::Serving | State::Replaced => false,
        }
    }
}
