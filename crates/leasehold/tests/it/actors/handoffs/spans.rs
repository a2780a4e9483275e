//! What the spans of a stop say of each candidate and step.

use super::{
    super::stage::{Lines, MS, SECOND, Stage, leads},
    player::{HANGS, join},
};
use leasehold::{Election, Stopped, handoff::To};
use std::time::Duration;
use tokio::time::sleep;

/// The spans of this name that have ended, sorted, each with the values that it has of these fields.
fn ended(lines: &Lines, name: &str, fields: &[&str]) -> Vec<String> {
    let describe = |line: &String| {
        let (path, recorded) = line.rsplit_once('{')?;
        let value = |field: &&str| {
            let value =
                recorded.split([' ', '}']).find_map(|pair| pair.strip_prefix(field)?.strip_prefix('='));
            Some(value?.trim_matches('"'))
        };
        path.ends_with(name).then(|| fields.iter().filter_map(value).collect::<Vec<_>>().join(" "))
    };
    let mut spans: Vec<_> = lines.with(": close").iter().filter_map(describe).collect();
    spans.sort();
    spans
}

fn proposals(lines: &Lines) -> Vec<String> {
    ended(lines, "handoff.propose", &["to", "outcome", "error.type"])
}

fn warm_ups(lines: &Lines) -> Vec<String> {
    ended(lines, "handoff.warm_up", &["replica", "outcome", "error.type"])
}

fn handoffs(lines: &Lines) -> Vec<String> {
    ended(lines, "handoff", &["outcome", "to", "warm", "error.type"])
}

/// Stops a leader whose candidates have these warm-ups, and returns them.
async fn stop_beside(warm_ups: &[Option<Duration>]) -> Vec<Election> {
    let stage = Stage::new();
    let first = join(&stage.node("a").await, Some(MS), MS).await;
    let mut others = Vec::new();
    for (id, warm_up) in ["b", "c", "d"].into_iter().zip(warm_ups) {
        others.push(join(&stage.node(id).await, *warm_up, MS).await);
    }
    assert_eq!(first.stop(18 * SECOND).await, Stopped::Clean);
    sleep(SECOND).await;
    others
}

#[tokio::test(start_paused = true)]
async fn of_several_open_proposals_only_one_that_is_overtaken_is_an_error() {
    let (lines, _guard) = Lines::capture_spans();
    let _others = stop_beside(&[Some(HANGS), Some(3 * SECOND), Some(HANGS)]).await;
    assert_eq!(proposals(&lines), ["b silent silent", "c ready", "d withdrawn"]);
    assert_eq!(warm_ups(&lines), ["b stood-down", "c warm", "d stood-down"]);
    assert_eq!(handoffs(&lines), ["done c true"]);
}

#[tokio::test(start_paused = true)]
async fn a_refusal_ends_only_its_own_proposal() {
    let (lines, _guard) = Lines::capture_spans();
    let _others = stop_beside(&[Some(4 * SECOND), None, Some(HANGS)]).await;
    assert_eq!(proposals(&lines), ["b ready", "c declined", "d withdrawn"]);
    assert_eq!(warm_ups(&lines), ["b warm", "c unfit unfit", "d stood-down"]);
}

#[tokio::test(start_paused = true)]
async fn at_the_end_of_a_search_all_open_proposals_are_late_and_the_takeover_is_cold() {
    let (lines, _guard) = Lines::capture_spans();
    let _others = stop_beside(&[Some(HANGS); 2]).await;
    assert_eq!(proposals(&lines), ["b quiescing silent", "c quiescing silent"]);
    assert_eq!(handoffs(&lines), ["done c false"]);
    assert_eq!(ended(&lines, "term.start", &["replica", "warm"]), ["a false", "c false"]);
}

#[tokio::test(start_paused = true)]
async fn a_candidate_is_not_blamed_for_a_worker_that_ends_during_the_search() {
    let (lines, _guard) = Lines::capture_spans();
    let stage = Stage::new();
    let first = stage.node("a").await.election("l").lead(|_| sleep(2 * SECOND)).await.unwrap();
    leads(&first).await;
    let _second = join(&stage.node("b").await, Some(HANGS), MS).await;
    assert_eq!(first.stop(20 * SECOND).await, Stopped::Clean);
    sleep(SECOND).await;
    assert_eq!(proposals(&lines), ["b joined"]);
    assert_eq!(handoffs(&lines), ["vacated false"]);
}

#[tokio::test(start_paused = true)]
async fn a_handoff_that_is_aborted_fails_all_its_open_proposals() {
    let (lines, _guard) = Lines::capture_spans();
    let stage = Stage::new();
    let mut all = Vec::new();
    for id in ["a", "b", "c"] {
        all.push(join(&stage.node(id).await, Some(HANGS), MS).await);
    }
    all[0].hand_off(To::Anyone, 18 * SECOND, "testing").await.unwrap();
    sleep(SECOND).await;
    assert_eq!(proposals(&lines), ["b aborted nobody-ready", "c aborted nobody-ready"]);
    assert_eq!(warm_ups(&lines), ["b stood-down", "c stood-down"]);
}
