//! Deprecated aliases for items that have been renamed since version 0.0.1. `docs/upgrading.md` lists their
//! replacements.
//!
//! Enums and traits are re-exported, because a type alias would allow neither `use Fate::*` nor implementing
//! the trait. The drawback is that a re-export emits no deprecation warning.

#![allow(non_upper_case_globals, reason = "constants stand for renamed variants, also in patterns")]

use crate::{
    Candidacy, JeopardyCause, LostCause, Moment, Predecessor, ReplicaId, StoreErrorKind, Verb,
    handoff::preference::{Preference, Preferring},
    tenure::Tenure,
};
pub use crate::{EndReason as Fate, FenceChecks as FenceGate, Messages as Mail, WatchEvent as Sighting};
use std::time::Duration;

#[deprecated = "use `AcquireRequest`"]
pub type Bid = crate::AcquireRequest;
#[deprecated = "use `Message`"]
pub type Envelope = crate::Message;
#[deprecated = "use `GrantWriter`"]
pub type Keeper = crate::GrantWriter;
#[deprecated = "use `ReleaseOptions`"]
pub type Parting = crate::ReleaseOptions;
#[deprecated = "use `Capabilities`"]
pub type Traits = crate::Capabilities;

#[deprecated = "use `message`"]
pub mod mail {
    pub use crate::message::{
        Inbox, MAX_MESSAGE_AGE as MAX_LETTER_AGE, MAX_MESSAGE_BYTES as MAX_LETTER_BYTES,
        MAX_MESSAGES as MAX_LETTERS, Message as Envelope,
    };
}

#[deprecated = "use `capabilities`"]
pub mod traits {
    pub use crate::{Capabilities as Traits, Durability, Reach};
}

#[doc(hidden)]
impl Predecessor {
    #[deprecated = "use `end_reason`"]
    pub const fn fate(&self) -> Fate {
        self.end_reason()
    }

    #[deprecated = "use `has_stopped`"]
    pub const fn was_orderly(&self) -> bool {
        self.has_stopped()
    }
}

#[doc(hidden)]
impl JeopardyCause {
    #[deprecated = "use `NoHeartbeat`"]
    pub const NoPulse: Self = Self::NoHeartbeat;
}

#[doc(hidden)]
impl LostCause {
    #[deprecated = "use `NoHeartbeat`"]
    pub const NoPulse: Self = Self::NoHeartbeat;
}

#[doc(hidden)]
impl StoreErrorKind {
    #[deprecated = "use `SessionMissing`"]
    pub const Unwitnessed: Self = Self::SessionMissing;
}

#[doc(hidden)]
impl Verb {
    #[deprecated = "use `Send`"]
    pub const Post: Self = Self::Send;
}

#[doc(hidden)]
impl Preference {
    #[deprecated = "use `read_every`"]
    pub fn look_every(&self) -> Duration {
        self.read_every()
    }
}

#[doc(hidden)]
impl Preferring {
    #[deprecated = "use `preferred`"]
    pub fn look(&mut self, now: Moment, roster: &[Candidacy]) -> Option<ReplicaId> {
        self.preferred(now, roster)
    }
}

#[doc(hidden)]
impl Tenure {
    #[deprecated = "use `with_heartbeats`"]
    pub const fn gated(self, max_silence: Duration) -> Self {
        self.with_heartbeats(max_silence)
    }
}
