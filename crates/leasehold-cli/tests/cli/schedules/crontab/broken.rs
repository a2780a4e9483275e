//! Hosts on which the command fails.

use crate::launch::{Running, Store, eventually};
use leasehold::schedule::Slot;
use std::fs;

/// Starts a host whose command fails until the file `HOST.mended` exists.
fn host(store: &Store, name: &str, promise: &str, jitter: &str) -> Running {
    let text = format!(
        "# leasehold: job --ttl 1m --jitter {jitter} {promise}\n\
         @every 1s echo $LEASEHOLD_SLOT >> tried; touch $HOST.ran; test -e $HOST.mended && echo $LEASEHOLD_SLOT >> done\n"
    );
    fs::write(store.path(name), text).unwrap();
    let mut command = store.leasehold(["crontab", name]);
    command.env("HOST", name);
    Running::start(command)
}

fn mend(store: &Store, host: &str) {
    fs::write(store.path(&format!("{host}.mended")), "").unwrap();
}

/// Waits until `file` lists five slots in a row. A stall of the machine only delays that.
fn until_five_in_a_row(store: &Store, file: &str) {
    eventually("no slot is left out", || {
        let slots: Vec<Slot> = store.lines(file).iter().filter_map(|line| line.parse().ok()).collect();
        slots.windows(5).any(|five| five.windows(2).all(|pair| pair[1] == pair[0].plus(1)))
    });
}

/// The broken host has hardly any jitter, and so goes first like one whose clock is ahead.
fn the_other_host_takes_over(promise: &str) {
    let store = Store::new();
    let _broken = host(&store, "a", promise, "1ms");
    eventually("it has failed", || store.path("a.ran").exists());
    mend(&store, "b");
    let _healthy = host(&store, "b", promise, "100ms");
    until_five_in_a_row(&store, "done");
}

#[test]
fn a_host_whose_command_fails_leaves_the_slots_to_another() {
    the_other_host_takes_over("--promise at-most-once");
}

#[test]
fn a_host_whose_command_fails_leaves_the_slots_and_their_retries_to_another() {
    the_other_host_takes_over("--attempts 2");
}

#[test]
fn hosts_that_all_fail_try_each_slot_and_the_first_that_is_mended_takes_over() {
    let store = Store::new();
    let _hosts = [("a", "1ms"), ("b", "50ms")]
        .map(|(name, jitter)| host(&store, name, "--promise at-most-once", jitter));
    eventually("both have failed", || store.path("a.ran").exists() && store.path("b.ran").exists());
    until_five_in_a_row(&store, "tried");
    mend(&store, "b");
    until_five_in_a_row(&store, "done");
}
