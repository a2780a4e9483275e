//! For how long a replica must fail before it steps back, and for how long it then does.

use std::time::Duration;

/// Outages are counted in ticks, so that a pause of the process is not taken for one.
pub(crate) const TICK: Duration = Duration::from_secs(1);

// Replicas notice the beginning and the end of a fault that they share at different times. So each declines
// handoffs from before it hands over until after it has recovered, and such a fault moves nothing.

/// After this long a fault, a replica declines handoffs.
pub(super) const DECLINE_AFTER: Duration = Duration::from_secs(3);
/// After this long, it hands over. A shorter fault moves no work.
pub(super) const HAND_OVER_AFTER: Duration = Duration::from_secs(7);
/// The pause before each attempt to hand over, in which the others can notice the fault too.
pub(crate) const HANDOFF_DELAY: Duration = Duration::from_secs(3);
/// For how long it still declines after the fault.
pub(super) const RECOVERY: Duration = Duration::from_secs(10);

/// A request that nothing probes beside counts as failing if it has had no answer for this long.
pub(super) const HUNG_AFTER: Duration = Duration::from_secs(5);
/// An outage ends this long after its last failure, because the request may never be sent again.
pub(super) const OUTAGE_EXPIRY: Duration = Duration::from_secs(15);
/// Our own steps on a resource *keep failing* if two failures are this far apart, with no success between them.
pub(super) const OWN_STEPS_FAIL_FOR: Duration = Duration::from_secs(2);
/// Only a term can repeat such a step, so its failure outweighs the probes for no longer than this.
pub(super) const OWN_STEPS_EXPIRY: Duration = Duration::from_mins(2);

/// A stalled partition moves after this long without progress, even if other partitions work.
pub(super) const MOVE_STALL_AFTER: Duration = Duration::from_mins(1);
/// A failure on another replica excuses this one for at most this long, because both may be broken.
pub(super) const EXCUSE: Duration = Duration::from_mins(10);

/// The first penalty. Each further one is twice as long.
pub(crate) const MIN_PENALTY: Duration = Duration::from_mins(1);
const MAX_PENALTY: Duration = Duration::from_mins(16);
/// After this long without a fault or a penalty, the earlier ones no longer count.
pub(crate) const FORGOTTEN_AFTER: Duration = Duration::from_mins(10);
/// Members that are in quarantine together for this long are assumed to have a common cause.
pub(crate) const COMMON_CAUSE_AFTER: Duration = Duration::from_secs(5);

/// A probation covers the default settle time, the longest back-off of a move, and the warm-ups that test the
/// member again.
pub(crate) const PROBATION: Duration = Duration::from_mins(3);
/// For how long the departure of another member suspends a quarantine for warm-ups.
pub(crate) const MIN_SUSPENSION: Duration = Duration::from_secs(30);
/// The longest suspension, while warm-ups run. A member with the weight 0 looks like one that leaves, but stays.
pub(crate) const MAX_SUSPENSION: Duration = Duration::from_mins(5);
/// How long a new replica waits for another to connect to it. The others may have no reason to try.
pub(crate) const JOIN_GRACE_PERIOD: Duration = Duration::from_secs(20);

/// Returns the length of the penalty that follows one of this length, which is zero if there was none.
pub(crate) fn next_penalty(previous: Duration) -> Duration {
    (previous * 2).clamp(MIN_PENALTY, MAX_PENALTY)
}
