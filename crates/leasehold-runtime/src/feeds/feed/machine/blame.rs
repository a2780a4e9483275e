//! Decides whether a failure of the handler counts against it, or against its session.
//!
//! A lost connection never counts against a record, because a proxy that cuts each large statement looks the same as
//! a record that ends its session. After many losses, the error says how to pass over the record, and an operator decides.

use crate::feeds::feed::failure::Failure;
use leasehold_core::internal::feed::destination::{Cause, Session};

/// Whatever share of all transactions a network cuts, it does this by chance less than once in 200,000 times.
const MAX_LOST: u32 = 10;
/// Each connection of a pool may be outdated. Beyond this many, the handler probably outdates them itself.
const MAX_OUTDATED: u32 = 100;

/// The sessions that have failed since the last progress.
#[derive(Debug, Default)]
pub(super) struct Blame {
    lost: u32,
    outdated: u32,
}

impl Blame {
    pub(super) fn assign(&mut self, failure: Failure, session: Session) -> Failure {
        let mut error = failure.error.clone();
        match session {
            Session::Intact => return failure,
            Session::Outdated => {
                self.outdated = self.outdated.saturating_add(1);
                if self.outdated >= MAX_OUTDATED {
                    let error = format!("in {MAX_OUTDATED} attempts in a row: {error}");
                    return Failure::new(failure.cause, error).with_skip_to(failure.skip_to.as_deref());
                }
            }
            Session::Lost => {
                self.lost = self.lost.saturating_add(1);
                if let Some(offset) = &failure.skip_to
                    && self.lost >= MAX_LOST
                {
                    error = format!(
                        "{error}; if the next record itself ends its session, pass over it with `leasehold feed \
                         rewind --after {offset}`"
                    );
                }
            }
        }
        Failure { session, ..Failure::new(Cause::Database, error) }
    }

    /// One of the consumer's own transactions has failed too.
    pub(super) const fn on_own_failure(&mut self) {
        self.lost = 0;
    }
}
