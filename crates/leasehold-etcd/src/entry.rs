//! The format of an entry: its text, and then a line with a unique stamp and the ttl in milliseconds.
//!
//! ```text
//! {"v":1,"fence":7,"owner":{"holder":{"replica":"a", …}}}
//! 0f6d9b1c5a3e47d28b90c1f2e3d4a5b6 15000
//! ```
//!
//! A ttl of 0 stands for an entry that was written without one, as by a release. It is read as expired. The
//! stamp makes each written value unique, so the whole value serves as the version of the entry in a
//! compare-and-swap.

use leasehold_core::{
    AttemptId,
    driver::{DriverError, Entry, Liveness, Version},
};
use std::{sync::Arc, time::Duration};

/// Encodes a value with a new stamp.
pub(crate) fn write(text: &str, ttl: Option<Duration>) -> Version {
    let millis = ttl.map_or(0, |ttl| ttl.as_millis());
    format!("{text}\n{} {millis}", AttemptId::random().to_hex()).into()
}

/// Whether this version was written without a ttl, as by a release.
pub(crate) fn is_released(version: &str) -> bool {
    version.ends_with(" 0")
}

/// Parses a stored value. The liveness is the ttl at the time of the write, not the remaining time. `path` is
/// the etcd key, for the error message.
pub(crate) fn read(path: &[u8], value: &[u8]) -> Result<Entry, DriverError> {
    parse(value).ok_or_else(|| {
        DriverError::corrupt(String::from_utf8_lossy(path), "its last line was not written by leasehold")
    })
}

fn parse(value: &[u8]) -> Option<Entry> {
    let version = std::str::from_utf8(value).ok()?;
    let (text, last_line) = version.rsplit_once('\n')?;
    let (stamp, ttl) = last_line.split_once(' ')?;
    // The stamp is only validated, to detect values that another program has written.
    AttemptId::from_hex(stamp)?;
    let liveness = match ttl.parse().ok()? {
        0 => Liveness::Expired,
        millis => Liveness::Live(Duration::from_millis(millis)),
    };
    Some(Entry { version: Arc::from(version), value: text.into(), liveness, session: None })
}
