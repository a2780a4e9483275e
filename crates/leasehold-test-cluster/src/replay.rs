//! Takes the randomness and the real time out of a run, by standing in for two functions of the C library.
//!
//! Hash maps, `select!`, ids and jitter all draw on `getrandom`, and runtimes and h2 read `clock_gettime`. Only the thread of a run
//! gets the substitutes. This is the crate's only `unsafe` code.

#![allow(
    unsafe_code,
    reason = "the C library passes pointers, and is replaced only by symbols of its own names"
)]

use rand::{SeedableRng, rngs::StdRng};
use std::{
    cell::{Cell, RefCell},
    time::{Duration, SystemTime},
};
#[cfg(target_os = "linux")]
use {
    rand::Rng,
    std::ffi::{c_int, c_uint, c_void},
};

/// 2030-01-01, 00:00 UTC.
pub(crate) const BEGINNING: Duration = Duration::from_hours(525_960);

thread_local! {
    /// Without destructors, since both functions are called while a thread ends.
    static RANDOM: RefCell<Option<std::mem::ManuallyDrop<StdRng>>> = const { RefCell::new(None) };
    static ELAPSED: Cell<Option<Duration>> = const { Cell::new(None) };
}

/// Makes each seed of [`run`](crate::run) repeat exactly, and lets it shrink a failure. Write it once in a program of tests, outside of
/// any function:
///
/// ```
/// leasehold_test_cluster::exact_replay!();
/// ```
///
/// It replaces `getrandom` and `clock_gettime` of the C library, and each seed runs in a process of its own. Within a run, all
/// random numbers come from the seed, and `SystemTime` and `Instant` follow the simulated time. Other tests are not affected.
///
/// That process runs your test function again up to the call of `run`, which must be on the test's own thread. So a run cannot
/// leave results in your variables. Values that your code has drawn before the call stay random.
///
/// The macro expands to nothing outside of `cfg(test)`, so it never reaches your service's own program. It also does so on other
/// systems than Linux with 64 bits, where a seed repeats only its faults.
#[macro_export]
macro_rules! exact_replay {
    () => {
        #[cfg(all(test, target_os = "linux", target_pointer_width = "64"))]
        const _: () = {
            use ::core::ffi::{c_int, c_uint, c_void};

            #[unsafe(no_mangle)]
            unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
                // SAFETY: the caller has the contract of the function that this replaces.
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

/// Whether this program has the macro.
pub(crate) fn is_available() -> bool {
    let before = ELAPSED.replace(Some(Duration::ZERO));
    #[expect(clippy::disallowed_methods, reason = "it shows who answers")]
    let shown = SystemTime::now();
    ELAPSED.set(before);
    shown == SystemTime::UNIX_EPOCH + BEGINNING
}

/// From now on, this thread gets the substitutes.
pub(crate) fn begin(seed: u64) {
    RANDOM.set(Some(std::mem::ManuallyDrop::new(StdRng::seed_from_u64(seed.rotate_left(32) ^ 0x5eed))));
    ELAPSED.set(Some(Duration::ZERO));
}

pub(crate) fn set_time(elapsed: Duration) {
    ELAPSED.set(ELAPSED.get().and(Some(elapsed)));
}

/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[cfg(target_os = "linux")]
pub unsafe fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    RANDOM.with_borrow_mut(|random| {
        let Some(random) = random else {
            // SAFETY: the kernel has the same contract.
            return unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) } as isize;
        };
        for at in 0..length {
            // SAFETY: it lies within the buffer, which may be uninitialised, and so is not made a slice.
            unsafe { buffer.cast::<u8>().add(at).write(random.next_u32() as u8) };
        }
        length.cast_signed()
    })
}

/// # Safety
/// `time` must be valid for a write of a `timespec`.
#[cfg(target_os = "linux")]
pub unsafe fn clock_gettime(clock: c_int, time: *mut c_void) -> c_int {
    let Some(elapsed) = ELAPSED.get() else {
        // SAFETY: the kernel has the same contract.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    };
    let is_time_of_day = matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE);
    let shown = if is_time_of_day { BEGINNING + elapsed } else { elapsed };
    // SAFETY: by the contract. Its fields are written one by one, because some systems pad it.
    unsafe {
        let time = time.cast::<libc::timespec>();
        (&raw mut (*time).tv_sec).write(shown.as_secs() as _);
        (&raw mut (*time).tv_nsec).write(shown.subsec_nanos() as _);
    }
    0
}
