//! The dispatcher of webhooks.

use super::STORE;
use leasehold_testkit::{
    process::{Process, Signal},
    steps::{PATIENCE, eventually},
};
use std::{path::Path, process::Command, time::Duration};
use tokio::time::Instant;

fn start(dir: &Path) -> Process {
    Process::spawn(Command::new(env!("CARGO_BIN_EXE_webhooks")).arg(STORE).current_dir(dir)).unwrap()
}

/// Returns the order and the idempotency key of each line that begins with `event`.
fn calls(dispatcher: &Process, event: &str) -> Vec<(String, String)> {
    let lines = dispatcher.stdout().all();
    let calls =
        lines.iter().filter_map(|line| line.strip_prefix(event)?.trim().split_once(", with the key "));
    calls.map(|(order, id)| (order.to_owned(), id.to_owned())).collect()
}

/// Waits until c17 and c42 have their orders, and c99 was called again. Then stops the program.
async fn finish(dispatcher: &mut Process) {
    for event in ["c17 accepts", "c42 accepts", "c99 redirects"] {
        eventually(event, async || calls(dispatcher, event).len() >= 2).await;
    }
    dispatcher.signal(Signal::INT);
    dispatcher.line("stopped: Clean", PATIENCE).await;
    assert!(dispatcher.exit(PATIENCE).await.success(), "{}", dispatcher.report());
}

#[tokio::test]
async fn each_customer_gets_its_orders_in_order_after_its_pause_and_a_redirect_is_no_delivery() {
    let dir = tempfile::tempdir().unwrap();
    let begun = Instant::now();
    let mut first = start(dir.path());
    first.line("c42 accepts", PATIENCE).await;
    assert!(begun.elapsed() >= Duration::from_secs(3), "c42's Retry-After was ignored");
    finish(&mut first).await;
    for event in ["c17 accepts", "c42 accepts"] {
        let calls = calls(&first, event);
        assert_eq!(
            Vec::from_iter(calls.iter().map(|call| &call.0)),
            [r#"{"cents":350}"#, r#"{"cents":120}"#]
        );
        assert_ne!(calls[0].1, calls[1].1);
    }
    assert_eq!(calls(&first, "c42 asks for 3 s before"), calls(&first, "c42 accepts")[..1]);
    assert!(first.stdout().text().contains("c99 has 2 waiting: the receiver has responded with 303"));

    // The next start has new orders, and goes on with c99's first.
    let mut second = start(dir.path());
    finish(&mut second).await;
    let redirected = [calls(&first, "c99 redirects"), calls(&second, "c99 redirects")].concat();
    assert!(redirected.iter().all(|call| *call == redirected[0]), "{redirected:?}");
    assert_eq!(calls(&second, "c17 accepts").len(), 2);
    assert!(second.stdout().text().contains("c99 has 4 waiting"), "{}", second.report());
}

#[test]
fn the_manual_shows_the_function_of_this_program() {
    let source = include_str!("../../webhooks.rs");
    let function = &source[source.find("async fn post_order").unwrap()..];
    let function = &function[..function.find("\n}\n").unwrap()];
    assert!(include_str!("../../../../docs/guide/relay.md").contains(function));
}
