//! The boot of this host: its id, and the clock that all its processes share.

use crate::platform;
use leasehold_core::{BootClock, Clock, Moment, StoreErrorKind};
use std::sync::Arc;

/// The host's boot clock, the same in every process of the host.
///
/// A Linux time namespace shifts the boot clock of the processes inside it (containers restored from a
/// checkpoint have one). The kernel reports the shift, and this clock subtracts it. Otherwise, processes
/// inside and outside would judge each other's leases by different clocks.
///
/// Create it with [`HostClock::new`]. The [`Default`] value assumes a shift of zero, so it is wrong inside
/// such a namespace.
#[derive(Debug, Clone, Copy, Default)]
pub struct HostClock {
    /// By how many nanoseconds this process's clock is ahead of the host's; negative if it is behind.
    offset_nanos: i128,
}

impl HostClock {
    /// Creates the clock, reading the shift from `/proc/self/timens_offsets`. The shift is zero if that file
    /// cannot be read.
    #[must_use]
    pub fn new() -> Self {
        // Kernels without time namespaces have no such file, and no shift.
        let offsets = std::fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();
        Self { offset_nanos: parse_boottime_offset(&offsets) }
    }

    /// Returns whether this clock corrects for the shift of a time namespace.
    #[must_use]
    pub const fn is_shifted(&self) -> bool {
        self.offset_nanos != 0
    }
}

impl Clock for HostClock {
    fn now(&self) -> Moment {
        let host = i128::from(BootClock.now().as_nanos()) - self.offset_nanos;
        Moment::from_nanos(u64::try_from(host.max(0)).unwrap_or(u64::MAX))
    }
}

/// Returns the offset in nanoseconds from the line `boottime SECONDS NANOSECONDS`, or 0 without a valid line.
fn parse_boottime_offset(offsets: &str) -> i128 {
    let parse_line = |line: &str| {
        let mut words = line.split_whitespace().skip(1).map(str::parse::<i64>);
        let seconds = words.next()?.ok()?;
        let nanos = words.next()?.ok()?;
        Some(i128::from(seconds) * 1_000_000_000 + i128::from(nanos))
    };
    offsets.lines().find(|line| line.starts_with("boottime")).and_then(parse_line).unwrap_or(0)
}

/// The id of this boot. The boot clock restarts with each boot, so stored times are meaningful only together
/// with this id.
pub(crate) fn boot_id() -> Result<Arc<str>, StoreErrorKind> {
    let id = platform::boot_id().unwrap_or_default().trim().to_owned();
    if id.is_empty() {
        return Err(StoreErrorKind::Config(
            "cannot read the system's boot id, which tells leases of an earlier boot from those of this one \
             (on Linux, check that /proc is mounted)"
                .into(),
        ));
    }
    Ok(id.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn parses_and_subtracts_time_namespace_offset() {
        assert_eq!(parse_boottime_offset(""), 0);
        assert_eq!(
            parse_boottime_offset("monotonic           0         0\nboottime            0         0\n"),
            0
        );
        assert_eq!(
            parse_boottime_offset("monotonic 5 0\nboottime    -3600  250\n"),
            -3_600_000_000_000 + 250
        );
        assert_eq!(parse_boottime_offset("boottime x y"), 0);
        let clock = HostClock { offset_nanos: -3_600_000_000_000 };
        let shift = clock.now().since(BootClock.now());
        assert!(shift > Duration::from_secs(3599) && shift <= Duration::from_secs(3600), "{shift:?}");
    }

    #[test]
    fn boot_id_is_stable() {
        assert_eq!(boot_id().unwrap(), boot_id().unwrap());
    }
}
