//! Reads the boot clock of each operating system.

/// Uses `CLOCK_BOOTTIME` on Linux and Android, where `CLOCK_MONOTONIC` stops during suspend.
#[cfg(unix)]
pub(super) fn nanos_since_boot() -> u64 {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const ID: rustix::time::ClockId = rustix::time::ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const ID: rustix::time::ClockId = rustix::time::ClockId::Monotonic;
    let time = rustix::time::clock_gettime(ID);
    // Both fields are non-negative on a clock that counts from boot.
    (time.tv_sec as u64).saturating_mul(1_000_000_000).saturating_add(time.tv_nsec as u64)
}

/// Reads the performance counter, which is the same for all processes, and includes standby and hibernation.
/// `Instant` reads the same counter, but hides its value.
#[cfg(windows)]
pub(super) fn nanos_since_boot() -> u64 {
    const NEVER_FAILS: &str = "every supported version of Windows has a performance counter";
    let ticks = winsafe::QueryPerformanceCounter().expect(NEVER_FAILS);
    let ticks_per_second = winsafe::QueryPerformanceFrequency().expect(NEVER_FAILS);
    u64::try_from(i128::from(ticks) * 1_000_000_000 / i128::from(ticks_per_second)).unwrap_or(u64::MAX)
}
