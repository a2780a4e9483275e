//! A driver that calls the machine out of order gets a panic, and no wrong state.

use super::{
    OFTEN, with_calls, with_messages,
    world::{Act, SETTINGS},
};
use crate::{
    database::{FaultKind, Table, messages::Rows},
    key::{handler::Outcome, machine::Ending},
};
use leasehold_core::AttemptId;
use std::time::Duration;

#[test]
#[should_panic(expected = "was not read")]
fn no_handler_begins_with_a_state_that_is_unknown() {
    let mut world = with_calls(&["a"]);
    world.next().unwrap();
    world.key.learn(None, [(Table::History, None)].into_iter());
    world.key.begin();
}

#[test]
#[should_panic(expected = "was not read")]
fn no_call_counts_as_new_before_its_receipt_is_read() {
    let mut world = with_calls(&["a"]);
    let turn = world.next().unwrap();
    world.key.repetition(turn.work.call().unwrap());
}

#[test]
#[should_panic(expected = "out of order")]
fn no_outcome_is_submitted_without_its_handler() {
    let mut world = with_calls(&["a"]);
    let turn = world.next().unwrap();
    world.key.submit(
        &turn.work,
        Ending::Done(Outcome::default()),
        Duration::ZERO,
        &SETTINGS,
        AttemptId::random,
    );
}

#[test]
#[should_panic(expected = "out of order")]
fn no_suspect_begins_before_its_precaution_is_committed() {
    let mut world = with_messages(1);
    world.mark(1, 0, OFTEN);
    let turn = world.next().unwrap();
    world.advance(turn, &Act::Add).unwrap();
    world.key.begin();
}

#[test]
#[should_panic(expected = "would replace a later one")]
fn no_read_replaces_the_state_of_a_submitted_turn() {
    let mut world = with_calls(&["a"]);
    world.run(&Act::Add);
    world.key.learn(None, [(Table::State, None)].into_iter());
}

#[test]
#[should_panic(expected = "would be cached")]
fn no_state_is_unloaded_before_its_commit() {
    let mut world = with_calls(&["a"]);
    world.run(&Act::Add);
    world.key.unload();
}

#[test]
#[should_panic(expected = "would come twice")]
fn no_page_replaces_an_open_one() {
    let mut world = with_messages(2);
    world.run(&Act::Add);
    world.key.open(Rows::default(), None, &[]);
}

#[test]
#[should_panic(expected = "would be forgotten")]
fn no_restart_comes_before_the_end_of_a_recovery() {
    let mut world = with_messages(1);
    world.run(&Act::Add);
    world.reject(FaultKind::Rejected);
    world.commit();
    world.key.restart();
}
