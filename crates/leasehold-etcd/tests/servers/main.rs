//! The store over real servers: how it reaches them, what it does when they fail, what it leaves on them.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test panics by design, in its helpers too")]

mod access;
mod common;
mod conformance;
mod doctor;
mod elections;
mod grpc_proxy;
mod leases;
mod outages;
mod quota;
mod requests;
mod restores;
mod sharers;

use leasehold_testkit::{etcd::Etcd, run_cases};

#[tokio::test]
async fn on_a_plain_server_all_cases_hold() {
    let server = Etcd::new().start().await.unwrap();
    run_cases!(
        // These count writes and etcd leases, so they come before anything that expires.
        leases::a_renewal_writes_nothing_and_wakes_nobody(&server),
        leases::whoever_comes_too_late_costs_the_cluster_nothing(&server),
        leases::two_processes_renew_one_claim_in_turns(&server),
        leases::whoever_waits_for_the_end_of_a_claim_does_not_prolong_it(&server),
        leases::the_end_of_an_etcd_lease_is_told(&server),
        requests::a_watcher_reads_nothing_after_a_release(&server),
        requests::a_released_lease_is_acquired_in_two_round_trips(&server),
        requests::a_request_on_an_outdated_state_prolongs_no_claim_and_leaves_no_etcd_lease(&server),
        requests::a_turn_in_a_line_costs_ten_requests_and_no_new_etcd_lease(&server),
        requests::a_candidacy_inherits_only_an_unused_etcd_lease_of_its_length(&server),
        requests::a_claim_reuses_the_etcd_lease_of_any_released_name_but_of_no_held_one(&server),
        requests::the_marks_of_a_new_name_and_the_floor_are_read_in_one_request(&server),
        requests::the_opening_checks_share_a_round_trip(&server),
        access::a_login_is_left_out_where_there_is_no_authentication(&server),
        doctor::a_usual_cluster_keeps_short_leases(&server),
        outages::a_change_whose_answer_was_lost_is_found_to_be_made(&server),
        outages::an_address_works_though_its_first_members_are_down(&server),
        outages::a_watch_shows_what_it_missed_although_the_history_was_compacted(&server),
        outages::a_lost_watch_starts_again_on_a_slow_server(&server),
    );
}
