//! Each replica can tell which one leads.

use crate::library::two;
use leasehold::{Election, Leader, Node, Term};
use leasehold_testkit::steps::within;

async fn candidate(node: &Node) -> Election {
    let work = |term: Term| async move {
        let _ = term.quiescing().await;
    };
    node.election("feed").lead(work).await.unwrap()
}

async fn sees(election: &Election, leads: &str) -> Leader {
    let mut leaders = election.leaders();
    let seen =
        within(leaders.wait_for(|leader| leader.as_ref().is_some_and(|it| it.replica.as_str() == leads)));
    let leader = seen.await.unwrap().clone();
    leader.unwrap()
}

#[tokio::test(start_paused = true)]
async fn every_candidate_knows_who_leads() {
    let (a, b) = two().await;
    let first = candidate(&a).await;
    let here = sees(&first, "a").await;
    assert_eq!((first.leader(), first.leading()), (Some(here.clone()), Some(here.fence)));
    let second = candidate(&b).await;
    assert_eq!(sees(&second, "a").await, here, "as it is told to whoever waits");

    first.step_down(crate::library::PATIENCE, "a deploy");
    let next = sees(&second, "b").await;
    assert!(next.fence > here.fence);
    assert_eq!(sees(&first, "b").await, next, "whoever led looks on");
}
