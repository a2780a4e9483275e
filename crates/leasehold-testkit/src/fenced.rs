//! The contract of a fenced resource as tests, for authors of adapters.
//!
//! A fenced resource remembers the highest fencing token (*fence*) that it has accepted, and refuses lower
//! ones. It tracks that token separately for each pair of resource and lease. A [`Mark`] is the key that
//! identifies such a pair.
//!
//! Implement [`Resource`] to write and read a number through your adapter, write a function that returns a
//! fresh resource, and pass it to [`fenced_resource!`](crate::fenced_resource!). Each case becomes a separate
//! `#[test]`:
//!
//! ```
//! use leasehold_core::{Fence, FencedError, Mark, Writer, fenced::compare};
//! use leasehold_testkit::fenced::Resource;
//! use std::{collections::HashMap, sync::Mutex};
//!
//! /// An in-memory resource. For each mark, it keeps the highest accepted token and the last value written.
//! #[derive(Default)]
//! struct Shelf(Mutex<HashMap<Mark, (Fence, u64)>>);
//!
//! impl Resource for Shelf {
//!     async fn write(&self, mark: &Mark, writer: &dyn Writer, value: u64) -> Result<(), FencedError> {
//!         let (fence, _) = mark.present(writer)?;
//!         let mut shelf = self.0.lock().unwrap();
//!         compare(shelf.get(mark).map(|(highest, _)| *highest), fence)?;
//!         shelf.insert(mark.clone(), (fence, value));
//!         Ok(())
//!     }
//!
//!     async fn read(&self, mark: &Mark) -> Option<u64> {
//!         self.0.lock().unwrap().get(mark).map(|(_, value)| *value)
//!     }
//! }
//!
//! async fn fresh() -> Shelf {
//!     Shelf::default()
//! }
//!
//! leasehold_testkit::fenced_resource!(fresh);
//! # fn main() {}
//! ```
//!
//! To also test writers that are dropped, stall or lose their lock between a read and a write, implement
//! [`Counter`] and use `fenced_resource!(fresh, halfway)`.
//!
//! If the server is slow to start, use `fenced_resource!(fresh, halfway, on start)`. This generates a single
//! test, which calls `start` once and passes an [`Arc`] of the server to `fresh` for each case.
//!
//! The suite cannot check which failures the stored token survives, or what is known after an answer was
//! lost. Test that with the real server and the [`faults`](crate::faults).
//!
//! # What an adapter does
//! 1. Call `mark.present` to get the writer's token and the time left for the write.
//! 2. In one atomic operation, compare the token with the mark's highest, store it, and write.
//! 3. On failure, return `Failed` only if it is certain that nothing was written, and `Unknown` otherwise.
//!
//! `mark.present` fails if the writer's term has ended or belongs to a different lease.

#[doc(hidden)]
pub mod cases;
mod halfway;

pub use halfway::{Counter, Halfway};

use leasehold_core::{
    AttemptId, Claim, Fence, FencedError, GrantWriter, ManualClock, Mark, Moment, ReplicaId, Writer,
};
use std::{sync::Arc, time::Duration};

/// The resource under test. It stores one number for each mark, and protects it with fencing tokens.
pub trait Resource: Send + Sync + 'static {
    /// Stores `value` for `mark` under the fencing token of `writer`, the way a user of your adapter would.
    ///
    /// It is called concurrently. If your adapter needs a separate connection for each writer, open one here.
    fn write(
        &self,
        mark: &Mark,
        writer: &dyn Writer,
        value: u64,
    ) -> impl Future<Output = Result<(), FencedError>> + Send;

    /// Reads the number, without a fencing token. Returns `None` before the first write.
    fn read(&self, mark: &Mark) -> impl Future<Output = Option<u64>> + Send;
}

/// Creates a term of the mark's lease with the token `fence` and `trusted_for` left to run. Its clock never
/// advances, so call [`GrantWriter::end`] to end it.
#[must_use]
pub fn term(mark: &Mark, fence: Fence, trusted_for: Duration) -> GrantWriter {
    let replica = ReplicaId::new("writer").expect("a good name");
    let claim = Claim { name: mark.lease.clone(), replica, attempt: AttemptId::random(), fence };
    GrantWriter::new(claim, Moment::ORIGIN.after(trusted_for), Arc::new(ManualClock::default()))
}

/// The time limit of one case. It is far above what any needs, and only turns a hang into a failure.
const CASE_TIMEOUT: Duration = Duration::from_secs(60);

/// Generates a `#[test]` for each case of the [suite](mod@crate::fenced). Pass it an `async fn` that builds
/// the resource under test.
///
/// Attributes placed before the function's name, such as `#[ignore = "needs Redis"]`, apply to every test.
#[macro_export]
macro_rules! fenced_resource {
    ($(#[$attribute:meta])* $build:path $(, on $start:path)?) => {
        $crate::fenced_resource! { @all [$(on $start;)? $(#[$attribute])*] $build; }
    };
    // Lists the cases for every resource, followed by `$more`.
    (@all $options:tt $build:path; $($more:ident)*) => {
        $crate::fenced_resource! { @cases $options $build;
            an_equal_or_a_higher_fence_is_accepted
            a_lower_fence_is_told_the_highest_and_changes_nothing
            an_absurd_fence_shuts_nobody_out
            the_first_fence_may_be_any
            a_writer_whose_term_is_over_writes_nothing
            marks_of_two_leases_are_apart
            marks_with_odd_names_are_apart
            writers_at_once_leave_what_the_highest_fence_wrote
            a_term_of_another_lease_writes_nothing
            a_writer_that_is_dropped_at_any_await_overwrites_no_successor
            $($more)*
        }
    };
    ($(#[$attribute:meta])* $build:path, halfway $(, on $start:path)?) => {
        $crate::fenced_resource! { @all [$(on $start;)? $(#[$attribute])*] $build;
            a_writer_that_stalls_halfway_overwrites_no_successor
            a_writer_that_is_dropped_halfway_overwrites_no_successor
            a_writer_that_loses_its_guard_halfway_overwrites_no_successor
            a_successor_reads_what_was_accepted_before_it
        }
    };
    // Generates tests for the named cases only.
    ($build:path; $($case:ident)*) => {
        $crate::fenced_resource! { @cases [] $build; $($case)* }
    };
    // With a shared server, one test runs all cases.
    (@cases [on $start:path; $($attribute:tt)*] $build:path; $($case:ident)*) => {
        #[test]
        $($attribute)*
        fn every_case_holds() {
            $crate::fenced::block_on(::std::pin::pin!(async {
                let server = ::std::sync::Arc::new($start().await);
                $crate::run_cases!($($crate::fenced::in_time(
                    stringify!($case),
                    $crate::fenced::cases::$case($build(server.clone()).await),
                )),*);
            }));
        }
    };
    // Otherwise each case is a test of its own.
    (@cases $attributes:tt $build:path; $($case:ident)*) => {
        $($crate::fenced_resource! { @case $attributes $build; $case })*
    };
    (@case [$($attribute:tt)*] $build:path; $case:ident) => {
        #[test]
        $($attribute)*
        fn $case() {
            $crate::fenced::run(stringify!($case), async {
                $crate::fenced::cases::$case($build().await).await
            });
        }
    };
}

/// Runs one case on a runtime of its own.
#[doc(hidden)]
pub fn run(name: &str, case: impl Future<Output = ()>) {
    block_on(std::pin::pin!(in_time(name, case)));
}

/// Runs a case, and panics with its name if it hangs.
#[doc(hidden)]
pub async fn in_time(name: &str, case: impl Future<Output = ()>) {
    let result = tokio::time::timeout(CASE_TIMEOUT, case).await;
    result.unwrap_or_else(|_| panic!("{name} did not end within {CASE_TIMEOUT:?}"));
}

/// Runs cases on a new runtime. This function is not generic, so that the runtime is compiled only once.
#[doc(hidden)]
pub fn block_on(cases: std::pin::Pin<&mut dyn Future<Output = ()>>) {
    // Two workers, so that concurrent writes are really concurrent.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    runtime.expect("a runtime").block_on(cases);
}
