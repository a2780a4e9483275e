//! What the probes of all opened resources share.

use leasehold_core::FencedError;

/// Makes any failure of a probe count against the replica. A server that refuses it is as useless to the
/// replica as one that is away.
pub(crate) fn as_no_answer(error: FencedError) -> FencedError {
    match error {
        FencedError::Failed(cause) => FencedError::Unknown(cause),
        FencedError::Unknown(_) => error,
        other => FencedError::unknown(other.to_string()),
    }
}
