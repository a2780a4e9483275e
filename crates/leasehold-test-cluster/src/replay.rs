//! Makes a run deterministic by interposing the C library's sources of randomness and time.
//!
//! Hash maps, `select!`, ids and jitter all draw on `getrandom`, and runtimes and h2 read `clock_gettime`.
//! A thread gets the substitutes only after it has called [`begin`] or [`seed_randomness`].
//!
//! This is the crate's only `unsafe` code.

#![allow(unsafe_code, reason = "interposing libc functions requires raw pointers and unmangled symbols")]

use rand::{SeedableRng, rngs::StdRng};
use std::{
    cell::{Cell, RefCell},
    time::{Duration, SystemTime},
};
use tokio::time::Instant;
#[cfg(target_os = "linux")]
use {
    rand::Rng,
    std::{
        ffi::{CStr, c_int, c_uint, c_void},
        sync::atomic::{AtomicBool, AtomicPtr, Ordering},
    },
};

/// The wall-clock time at which each run starts, since the Unix epoch: 2030-01-01, 00:00 UTC.
pub(crate) const START_TIME: Duration = Duration::from_hours(525_960);

// None of these has a destructor, because `getrandom` and `clock_gettime` are also called while a thread
// exits, when such a value might already be destroyed.
thread_local! {
    /// The seeded generator, or `None` if this thread uses real randomness.
    static RANDOM: RefCell<Option<std::mem::ManuallyDrop<StdRng>>> = const { RefCell::new(None) };
    /// The simulated time since the start of the run, or `None` if this thread uses real time.
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
    /// The instant at which no time had elapsed.
    static ORIGIN: Cell<Option<Instant>> = const { Cell::new(None) };
    /// The offset of the current simulated process's wall clock, in milliseconds.
    static CLOCK_OFFSET_MILLIS: Cell<i64> = const { Cell::new(0) };
}

/// Makes each seed of [`run`](crate::run) repeat exactly, so that failures can be shrunk. Invoke it once per
/// test binary, outside of any function:
///
/// ```
/// leasehold_test_cluster::exact_replay!();
/// ```
///
/// The macro overrides the C library's `getrandom` and `clock_gettime`, and makes each seed run in a separate
/// process. On the thread of a run:
///
/// - random numbers are derived from the seed;
/// - std's `Instant` agrees with tokio's;
/// - `SystemTime` reads the replica's simulated wall clock, including any injected clock skew.
///
/// All other threads and tests still use the C library's functions.
///
/// The following remain nondeterministic:
///
/// - anything on other threads, including `spawn_blocking` closures;
/// - random numbers from `getrandom` 0.2 (used by `rand` 0.8 and `ring`), which calls the kernel directly;
/// - memory addresses, and therefore the iteration order of `hashbrown`'s maps, whose hasher they seed;
/// - random values that your code generates before it calls `run`.
///
/// A seed that fails is run again, and its report warns if the two runs differ.
///
/// Call `run` on the test's own thread. For each seed, a child process executes your test function from the
/// beginning, and exits inside that call. As a result, changes that a run makes to your variables are not
/// visible after `run` returns. The child also never drops values created before the call, so create
/// temporary directories and containers inside the closure that you pass to `run`.
///
/// The macro expands to nothing outside of `cfg(test)`, so it never affects your production binary. It also
/// expands to nothing on targets other than 64-bit Linux, where a seed repeats only its faults.
#[macro_export]
macro_rules! exact_replay {
    () => {
        #[cfg(all(test, target_os = "linux", target_pointer_width = "64"))]
        const _: () = {
            use ::core::ffi::{c_int, c_uint, c_void};

            #[unsafe(no_mangle)]
            unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
                // SAFETY: the caller upholds the contract of the function that this replaces.
                unsafe { $crate::extension::getrandom(buffer, length, flags) }
            }

            #[unsafe(no_mangle)]
            unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut c_void) -> c_int {
                // SAFETY: as above.
                unsafe { $crate::extension::clock_gettime(clock, time) }
            }
        };
    };
}

/// Returns whether this binary has invoked `exact_replay!`, by checking that std's clock can be overridden.
pub(crate) fn is_available() -> bool {
    let previous_elapsed = ELAPSED.replace(Some(Duration::ZERO));
    #[expect(clippy::disallowed_methods, reason = "probes whether std's clock is interposed")]
    let now = SystemTime::now();
    ELAPSED.set(previous_elapsed);
    now == SystemTime::UNIX_EPOCH + START_TIME
}

/// Switches this thread to seeded randomness and simulated time.
pub(crate) fn begin(seed: u64) {
    seed_randomness(seed);
    ELAPSED.set(Some(Duration::ZERO));
    // Outside of a runtime, tokio reads std's clock, which is now simulated.
    ORIGIN.set(Some(Instant::now()));
}

/// Switches this thread to seeded randomness, without changing its clocks.
pub(crate) fn seed_randomness(seed: u64) {
    // Scramble the seed, so that this stream differs from the others that are derived from it.
    RANDOM.set(Some(std::mem::ManuallyDrop::new(StdRng::seed_from_u64(seed.rotate_left(32) ^ 0x5eed))));
}

/// Returns whether this thread uses simulated time.
pub(crate) fn has_begun() -> bool {
    ORIGIN.get().is_some()
}

/// Sets std's clocks to `now`, if this thread uses simulated time.
pub(crate) fn set_time(now: Instant) {
    if let Some(origin) = ORIGIN.get() {
        ELAPSED.set(Some(now - origin));
    }
}

/// Sets how far this thread's wall clock is ahead of the simulated time. A negative offset sets it back.
pub(crate) fn set_clock_offset(millis: i64) {
    CLOCK_OFFSET_MILLIS.set(millis);
}

/// A C library function that `exact_replay!` shadows. It is preferred to a raw system call, because it can
/// read the time without entering the kernel, and `LD_PRELOAD` can replace it.
#[cfg(target_os = "linux")]
struct Original {
    name: &'static CStr,
    /// Whether a caller has begun to look up `address`. A `OnceLock` could deadlock here, because `dlsym` may
    /// allocate, and an allocator may call the substitute again.
    lookup_started: AtomicBool,
    address: AtomicPtr<c_void>,
}

#[cfg(target_os = "linux")]
impl Original {
    const fn new(name: &'static CStr) -> Self {
        Self { name, lookup_started: AtomicBool::new(false), address: AtomicPtr::new(std::ptr::null_mut()) }
    }

    /// Returns the function's address, or `None` during the lookup and in a statically linked binary.
    fn address(&self) -> Option<*mut c_void> {
        // Only the first caller does the lookup. The load saves all later callers an atomic write.
        let has_claimed_lookup = !self.lookup_started.load(Ordering::Relaxed)
            && !self.lookup_started.swap(true, Ordering::Relaxed);
        if has_claimed_lookup {
            // SAFETY: `name` is NUL-terminated.
            let symbol = unsafe { libc::dlsym(libc::RTLD_NEXT, self.name.as_ptr()) };
            self.address.store(symbol, Ordering::Release);
        }
        let address = self.address.load(Ordering::Acquire);
        if address.is_null() { None } else { Some(address) }
    }
}

/// Fills `buffer` from this thread's seeded generator, or calls the real `getrandom` if there is none.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[cfg(target_os = "linux")]
pub unsafe fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    type Function = unsafe extern "C" fn(*mut c_void, usize, c_uint) -> isize;
    static ORIGINAL: Original = Original::new(c"getrandom");

    let is_seeded = RANDOM.with_borrow_mut(|random| {
        let Some(random) = random else { return false };
        for offset in 0..length {
            // SAFETY: `offset` is within the buffer. The buffer may be uninitialised, so no slice is created.
            unsafe { buffer.cast::<u8>().add(offset).write(random.next_u32() as u8) };
        }
        true
    });
    if is_seeded {
        return length.cast_signed();
    }

    match ORIGINAL.address() {
        // SAFETY: the function of that name has this type, and the same contract.
        Some(address) => unsafe {
            std::mem::transmute::<*mut c_void, Function>(address)(buffer, length, flags)
        },
        // SAFETY: the kernel has the same contract.
        None => unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize },
    }
}

/// Reads this thread's simulated time, or calls the real `clock_gettime` if there is none.
///
/// # Safety
/// `time` must be valid for a write of a `timespec`.
#[cfg(target_os = "linux")]
pub unsafe fn clock_gettime(clock: c_int, time: *mut c_void) -> c_int {
    type Function = unsafe extern "C" fn(c_int, *mut c_void) -> c_int;
    static ORIGINAL: Original = Original::new(c"clock_gettime");
    let Some(elapsed) = ELAPSED.get() else {
        return match ORIGINAL.address() {
            // SAFETY: the function of that name has this type, and the same contract.
            Some(address) => unsafe { std::mem::transmute::<*mut c_void, Function>(address)(clock, time) },
            // SAFETY: the kernel has the same contract.
            None => unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int },
        };
    };

    let is_wall_clock = matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE);
    let now = if is_wall_clock { wall_clock_time(elapsed) } else { elapsed };
    // SAFETY: the caller guarantees that `time` is writable. The fields are written separately, because some
    // targets pad `timespec`.
    unsafe {
        let time = time.cast::<libc::timespec>();
        (&raw mut (*time).tv_sec).write(now.as_secs() as _);
        (&raw mut (*time).tv_nsec).write(now.subsec_nanos() as _);
    }
    0
}

/// Returns the time since the Unix epoch on the current simulated process's wall clock.
#[cfg(target_os = "linux")]
fn wall_clock_time(elapsed: Duration) -> Duration {
    let offset = CLOCK_OFFSET_MILLIS.get();
    let magnitude = Duration::from_millis(offset.unsigned_abs());
    if offset > 0 { START_TIME + elapsed + magnitude } else { START_TIME + elapsed - magnitude }
}
