//! The id of a call. It names the call's *receipt*, the stored reply that answers a retry.
//!
//! # Compatibility with release 0.1.6
//!
//! The proxies of that release prefix their ids with [`MARK`]. On PostgreSQL, its replicas store the receipts
//! of marked ids in *packs*, which are looked up by the id alone, regardless of the entity. If a handler
//! passed such an id on to another entity, that call would get the wrong reply. This release therefore never
//! writes the mark, hides it from handlers, and strips it from the ids of users.

use leasehold::store::AttemptId;
use leasehold_service::extension::{Attempt, Header};
use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicU64, Ordering::Relaxed},
};

/// Release 0.1.6 has stored ids that begin with this character.
const MARK: char = '\x7f';
/// The id of a proxy begins with this many hexadecimal digits for its process. They are random, and 64 bits
/// do not repeat by chance.
const PROCESS_DIGITS: usize = 16;
/// A hyphen follows, and this many digits that count the calls. They last for eight years at a million calls
/// a second.
const CALL_DIGITS: usize = 12;

#[derive(Clone)]
pub(crate) enum CallId {
    /// A proxy has made the id for one request to one entity.
    Proxy(Arc<str>),
    /// The id was given to `once`, so calls to other entities can have it too.
    User(Arc<str>),
}

impl CallId {
    /// Makes the id of a proxy's call. The ids of a process ascend, so that their receipts are inserted next
    /// to each other in the database's index.
    pub(crate) fn generate() -> Self {
        static PROCESS: LazyLock<String> = LazyLock::new(|| AttemptId::random().to_hex());
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let call = NEXT.fetch_add(1, Relaxed);
        Self::Proxy(format!("{:.PROCESS_DIGITS$}-{call:0CALL_DIGITS$x}", *PROCESS).into())
    }

    /// Wraps a user's id, and strips the mark from it: a handler of release 0.1.6 may have passed on the
    /// marked id of its own call.
    pub(crate) fn of_user(id: &str) -> Self {
        Self::User(without_mark(id).into())
    }

    pub(crate) fn of_header(header: &Header) -> Self {
        match header.attempt {
            Attempt::First | Attempt::Repeated => Self::Proxy(header.id.clone()),
            Attempt::Once => Self::of_user(&header.id),
        }
    }

    /// Builds the header for the first attempt of the call.
    pub(crate) fn into_header(self, key: Arc<str>) -> Header {
        match self {
            Self::Proxy(id) => Header { key, id, attempt: Attempt::First, watch: false },
            Self::User(id) => Header { key, id, attempt: Attempt::Once, watch: false },
        }
    }

    /// The id under which the call's receipt is stored.
    pub(crate) const fn stored(&self) -> &Arc<str> {
        let (Self::Proxy(id) | Self::User(id)) = self;
        id
    }

    /// The id that a handler sees.
    pub(crate) fn shown(&self) -> &str {
        without_mark(self.stored())
    }

    /// The other id under which release 0.1.6 may have stored the receipt of a user's call.
    pub(crate) fn marked(&self) -> Option<Arc<str>> {
        match self {
            Self::User(id) if is_generated(id) => Some(format!("{MARK}{id}").into()),
            _ => None,
        }
    }
}

/// Removes the mark from the id of a proxy. Any other id stays as it is, even if it begins like a marked one.
pub(super) fn without_mark(id: &str) -> &str {
    match id.strip_prefix(MARK) {
        Some(rest) if is_generated(rest) => rest,
        _ => id,
    }
}

/// Whether `id` has the format of [`CallId::generate`].
fn is_generated(id: &str) -> bool {
    let Some((process, call)) = id.split_once('-') else { return false };
    let is_hex =
        |text: &str, digits| text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_hex(process, PROCESS_DIGITS) && is_hex(call, CALL_DIGITS)
}
