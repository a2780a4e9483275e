//! The store over real servers: how it reaches them, and what it does when they fail.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod access;
mod common;
mod conformance;
mod outages;
mod removals;
mod time;

use leasehold_testkit::{run_cases, zookeeper::ZooKeeper};

#[tokio::test]
async fn on_a_plain_server_all_cases_hold() {
    let mut server = ZooKeeper::new().start().await.unwrap();
    run_cases!(
        access::a_chroot_is_made_if_its_parent_is_there(&server),
        access::leases_belong_to_the_user_of_the_address(&server),
        access::whoever_cannot_be_reached_is_told_as_what_he_is(&server),
        access::a_chroot_that_was_removed_is_told(&server),
        access::a_lease_of_somebody_else_hides_no_other(&server),
        time::no_fence_comes_again_after_everything_was_lost(&server),
        removals::a_write_misses_a_lease_that_was_removed_and_created_again_since_its_read(&server),
        removals::a_renewal_misses_a_lease_that_was_removed_and_created_again_since_its_read(&server),
        outages::a_watch_fails_without_a_panic_when_the_runtime_of_its_session_ends(&server),
        outages::of_one_server(&mut server),
        outages::a_store_goes_on_when_its_server_comes_back_empty(&mut server),
    );
}
