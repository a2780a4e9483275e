//! Derives the cause of a failure, by which `leasehold entity failures` groups work. Errors that differ only
//! in ids and numbers have the same cause.

use super::Work;
use leasehold_core::internal::format::checksum;
use leasehold_runtime::extension::error_pattern;

/// A stored error is cut after 500 bytes, at a place that depends on the length of its ids. So only its
/// beginning is compared.
const COMPARED_BYTES: usize = 200;

/// The cause shared by a group of failures.
pub(super) struct Cause {
    /// A hash of the trigger, the variant and the error. Operators copy it between commands, so it must not
    /// change between releases.
    pub(super) id: String,
    /// The error, with placeholders.
    pub(super) error: String,
}

impl Cause {
    pub(super) fn of(work: &Work) -> Self {
        let error = pattern(work.error.as_deref().unwrap_or_default(), &work.key);
        let variant = work.variant.as_deref().unwrap_or_default();
        let id = format!("{:08x}", checksum(&format!("{}\n{variant}\n{error}", work.trigger)));
        Self { id, error }
    }
}

/// Replaces the key, ids and numbers in `error` with placeholders, and cuts it to [`COMPARED_BYTES`].
fn pattern(error: &str, key: &str) -> String {
    let mut text = error_pattern(error, key);
    text.truncate(text.floor_char_boundary(COMPARED_BYTES));
    text
}

#[cfg(test)]
mod tests {
    use super::pattern;

    #[test]
    fn pattern_ignores_truncation_point() {
        let truncated_error =
            |id: &str| format!("order {id}: {}", "é, ".repeat(200)).chars().take(350).collect::<String>();
        assert_eq!(pattern(&truncated_error("7"), "k"), pattern(&truncated_error("7000"), "k"));
    }
}
