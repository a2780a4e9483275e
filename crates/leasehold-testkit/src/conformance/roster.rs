//! Conformance cases for the roster, the list of a lease's candidates. All replicas must see it in the same
//! order.
//!
//! A *candidacy* is one entry of the roster. `announce` creates or refreshes it, and it expires with its ttl.
//!
//! Invariants such as I11 are listed in `docs/invariants.md`.

use super::subject::{Subject, candidacy};
use crate::{
    fixtures::lease,
    steps::{eventually, poll},
};
use leasehold_core::Candidacy;

pub(super) async fn candidates_are_ranked_by_priority_then_by_arrival(s: Subject) {
    let priorities = [("late", 0), ("later", 0), ("preferred", 5), ("last resort", -3)];
    let [late, later, preferred, last_resort] =
        priorities.map(|(replica_id, priority)| candidacy("feed", replica_id, priority));
    for (n, candidate) in [&late, &last_resort, &later, &preferred].into_iter().enumerate() {
        let store = if n % 2 == 0 { &s.store } else { &s.other };
        store.announce(candidate, s.ttl).await.expect("announce");
    }
    let order = [preferred.clone(), late.clone(), later.clone(), last_resort.clone()];
    assert_eq!(ranking(&s).await, order);
    // A refresh keeps the candidate's position.
    s.store.announce(&late, s.ttl).await.expect("announce");
    s.store.announce(&later, s.ttl).await.expect("announce");
    assert_eq!(ranking(&s).await, order);
    // A change of priority takes effect immediately.
    let promoted = Candidacy { priority: 9, ..last_resort };
    s.other.announce(&promoted, s.ttl).await.expect("announce");
    assert_eq!(ranking(&s).await, [promoted, preferred, late, later]);
    assert_eq!(s.store.candidates(&lease("fee")).await.expect("candidates"), [], "another lease");
}

/// A candidacy that is not refreshed ends within its ttl, so a stopped node leaves none behind (I11).
pub(super) async fn a_candidacy_ends_by_withdrawal_or_by_silence(s: Subject) {
    let [first, second] = ["a", "b"].map(|replica_id| candidacy("feed", replica_id, 0));
    s.store.announce(&first, s.ttl).await.expect("announce");
    s.store.announce(&second, s.ttl).await.expect("announce");
    s.store.withdraw(&first).await.expect("withdraw");
    s.other.withdraw(&first).await.expect("one that is gone already is no error");
    assert_eq!(ranking(&s).await, std::slice::from_ref(&second));

    s.age().await;
    s.other.announce(&second, s.ttl).await.expect("announce");
    s.age().await;
    assert_eq!(ranking(&s).await, std::slice::from_ref(&second), "refreshed in time");
    s.other.announce(&second, s.short_ttl).await.expect("announce");
    s.outlive(s.short_ttl).await;
    // A real server may expire the entry later than usual.
    if s.is_real() {
        for store in [&s.store, &s.other] {
            let is_gone = async || store.candidates(&lease("feed")).await.expect("candidates").is_empty();
            eventually("the candidacy expires", is_gone).await;
        }
    }
    assert_eq!(ranking(&s).await, []);
    // A candidate whose entry has expired goes to the end of the roster.
    let newcomer = candidacy("feed", "c", 0);
    s.store.announce(&newcomer, s.ttl).await.expect("announce");
    // The late removal of the old entry may also remove the new one, so the announcement is repeated.
    let order = poll("the silent candidate is back", async || {
        s.store.announce(&second, s.ttl).await.expect("announce");
        let order = s.other.candidates(&lease("feed")).await.expect("candidates");
        if order.contains(&second) { Some(order) } else { None }
    })
    .await;
    assert_eq!(order, [newcomer, second]);
}

pub(super) async fn two_processes_with_one_replica_id_are_two_candidates(s: Subject) {
    let [one, two] = ["same", "same"].map(|replica_id| candidacy("feed", replica_id, 0));
    s.store.announce(&one, s.ttl).await.expect("announce");
    s.other.announce(&two, s.ttl).await.expect("announce");
    assert_eq!(ranking(&s).await, [one.clone(), two.clone()]);
    s.store.withdraw(&one).await.expect("withdraw");
    assert_eq!(ranking(&s).await, [two]);
}

/// Returns the candidates in their order, and asserts that both handles agree.
async fn ranking(s: &Subject) -> Vec<Candidacy> {
    let order = s.store.candidates(&lease("feed")).await.expect("candidates");
    let other_order = s.other.candidates(&lease("feed")).await.expect("candidates");
    assert_eq!(order, other_order);
    order
}
