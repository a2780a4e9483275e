//! What is logged about a wait that may never end.

use super::stage::{Lines, MS, SECOND, Stage};
use leasehold::{HoldError, Node};
use tokio::time::sleep;

const NESTED: &str = "work waits for a lease that it holds itself";

async fn wait_briefly(node: Node, name: &str) -> Result<bool, HoldError> {
    Ok(node.lease(name).wait(SECOND).hold(async |_| ()).await.is_ok())
}

#[tokio::test(start_paused = true)]
async fn work_that_waits_for_its_own_lease_is_logged_at_once_also_through_another_lease() {
    let (lines, _captured) = Lines::capture();
    let node = Stage::new().node("a").await;
    let direct = node.lease("l").hold_scoped(|_| wait_briefly(node.clone(), "l"));
    assert!(!direct.await.unwrap().output.unwrap());
    let inner = node.clone();
    let through = node.lease("l").hold_scoped(|_| node.lease("other").hold(|_| wait_briefly(inner, "l")));
    assert!(!through.await.unwrap().output.unwrap().output);
    let warnings = lines.with(NESTED);
    assert_eq!(warnings.len(), 2);
    assert!(warnings.iter().all(|line| line.contains("WARN") && line.contains("lease=l")), "{warnings:?}");
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_can_end_is_not_taken_for_a_nested_one() {
    let (lines, _captured) = Lines::capture();
    let (node, elsewhere) = (Stage::new().node("a").await, Stage::new().node("a").await);
    let held = node.lease("l").hold_scoped(async |_| {
        assert!(wait_briefly(node.clone(), "other").await? && wait_briefly(elsewhere, "l").await?);
        let next = tokio::spawn(wait_briefly(node.clone(), "l"));
        sleep(MS).await;
        Ok::<_, HoldError>(next)
    });
    assert!(held.await.unwrap().output.unwrap().await.unwrap().unwrap());
    let two = node.semaphore("s", 2).hold_scoped(|_, _| node.semaphore("s", 2).hold(async |_, _| ()));
    assert!(two.await.unwrap().output.is_ok());
    assert_eq!(lines.with(NESTED), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_long_wait_is_logged_once_with_its_holder_and_goes_on() {
    for (waiter, level) in [("a", "WARN"), ("b", "INFO")] {
        let ((lines, _captured), stage) = (Lines::capture(), Stage::new());
        let holder = stage.node("a").await;
        let waiter = if waiter == "a" { holder.clone() } else { stage.node(waiter).await };
        tokio::spawn(holder.lease("l").hold(|_| sleep(200 * SECOND)));
        sleep(MS).await;
        let waiting = tokio::spawn(waiter.lease("l").hold(async |_| ()));
        sleep(29 * SECOND).await;
        assert_eq!(lines.with("still waiting"), [""; 0]);
        assert!(waiting.await.unwrap().is_ok());
        let logged = lines.with("still waiting");
        let [line] = &logged[..] else { panic!("{logged:?}") };
        assert!(line.contains(level) && line.contains("lease=l holder=a fence=1 waited_s=30"), "{line}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_nested_wait_warns_only_against_the_order_of_names() {
    for (outer, warnings) in [("account", 0), ("maintenance", 1)] {
        let (lines, _captured) = Lines::capture();
        let stage = Stage::new();
        let _holder = super::sharing::start(stage.node("b").await.lease("account/ada"), 20 * SECOND).await;
        let node = stage.node("a").await;
        let nested = node.lease(outer).hold_scoped(|_| node.lease("account/ada").hold(async |_| ()));
        assert!(nested.await.unwrap().output.is_ok());
        assert_eq!(lines.with(&format!("lease=account/ada outer_lease={outer} holder=b")).len(), warnings);
    }
}
