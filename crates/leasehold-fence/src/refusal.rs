//! Tells a writer that its token was refused.

use leasehold_core::{FencedError, Mark, Writer};

/// Returns `result`, after reporting it if it is `Stale`. Each write passes through here once.
pub(crate) fn report<T>(
    writer: &dyn Writer,
    mark: &Mark,
    result: Result<T, FencedError>,
) -> Result<T, FencedError> {
    if let Err(FencedError::Stale(stale)) = &result {
        writer.refused(mark, *stale);
    }
    result
}
