//! Manages `RLIMIT_NOFILE`. This process holds several file descriptors per running job, and the usual soft
//! limit is only 1,024.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::OnceLock;

/// The limit before [`raise_limit`] was first called.
static ORIGINAL: OnceLock<Rlimit> = OnceLock::new();

/// Raises the soft limit of this process to the hard one, if the system allows that.
pub(crate) fn raise_limit() {
    let original = *ORIGINAL.get_or_init(|| getrlimit(Resource::Nofile));
    setrlimit(Resource::Nofile, Rlimit { current: original.maximum, ..original }).ok();
}

/// Restores the original limit in a child, because programs that use select(2) cannot handle descriptors of
/// `FD_SETSIZE` or higher. Safe to call between fork and exec.
pub(super) fn restore_limit() {
    if let Some(original) = ORIGINAL.get() {
        setrlimit(Resource::Nofile, *original).ok();
    }
}
