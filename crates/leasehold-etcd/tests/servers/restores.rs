//! A backup was restored: the cluster has forgotten what came after it, and counts its revisions anew.

use crate::common::{number, open, release, renew, replica, request, retry, retry_acquire, round, win};
use leasehold_core::{AcquireRequest, Fence, LeaseStore, Messages, Renew, Roster};
use leasehold_testkit::etcd::{Etcd, EtcdServer, Flavour};
use std::{collections::HashSet, time::Duration};

#[tokio::test]
async fn a_new_process_gets_a_higher_token_than_one_that_was_lost_with_a_restore() {
    let mut server = Etcd::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let backup = server.back_up();
    let lost = win(&store, "feed").await.claim;
    server.restore(&backup).await.unwrap();
    let next = retry_acquire(&open(&server.url()).await, &request("feed", "other")).await;
    assert!(next.fence > lost.fence, "I2: {next:?} after {lost:?}");
}

/// Tokens that are ahead of the clock are counted, so they come again as well.
#[tokio::test]
async fn a_claim_that_was_lost_with_a_restore_is_not_taken_for_the_one_in_its_place() {
    claim_lost_with_a_restore(Flavour::Etcd35).await;
}

#[tokio::test]
async fn extended_on_etcd_3_4_a_claim_that_was_lost_with_a_restore_is_not_taken_for_another() {
    claim_lost_with_a_restore(Flavour::Etcd34).await;
}

fn mod_revision(server: &EtcdServer) -> u64 {
    number(&server.ctl(&["get", "leasehold/lease/feed/value", "-w", "json"]), "mod_revision")
}

async fn claim_lost_with_a_restore(flavour: Flavour) {
    let mut server = Etcd::new().flavour(flavour).start().await.unwrap();
    let (store, other) = (open(&server.url()).await, open(&server.url()).await);
    let ahead = AcquireRequest { floor: Fence::new(4_000_000_000_000).ok(), ..request("feed", "me") };
    release(&store, &retry_acquire(&store, &ahead).await).await;
    let backup = server.back_up();
    let lost = win(&store, "feed").await.claim;
    let before = mod_revision(&server);

    server.restore(&backup).await.unwrap();
    let next = retry_acquire(&other, &request("feed", "other")).await;
    assert_eq!(
        (mod_revision(&server), next.fence),
        (before, lost.fence),
        "nothing but its value tells them apart"
    );
    retry(async || store.inspect(&crate::common::lease("other")).await).await;
    let renewed = renew(&store, &lost).await;
    assert!(
        matches!(&renewed, Renew::NotHolder(not) if not.holder == Some((replica("other"), next.fence))),
        "{renewed:?}"
    );
    assert!(matches!(renew(&other, &next).await, Renew::Renewed { .. }));
}

/// Otherwise the renewals of the new claims would keep the restored ones alive, which nobody releases.
#[tokio::test]
async fn no_claim_reuses_an_etcd_lease_that_a_restore_has_given_back_to_another_name() {
    let mut server = Etcd::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let acquire = async |name: &str| {
        retry_acquire(&store, &AcquireRequest { ttl: Duration::from_secs(60), ..request(name, "me") }).await
    };
    let restored = [acquire("a").await, acquire("b").await, acquire("e").await];
    let backup = server.back_up();
    for claim in &restored {
        release(&store, claim).await;
    }
    acquire("c").await;
    let waiter = leasehold_testkit::steps::candidacy("a", "me");
    store.announce(&waiter, Duration::from_secs(60)).await.unwrap();

    server.restore(&backup).await.unwrap();
    acquire("c").await;
    acquire("d").await;
    store.announce(&waiter, Duration::from_secs(60)).await.unwrap();
    let etcd_leases = ["a", "b", "c", "d", "e"].map(|name| {
        number(&server.ctl(&["get", &format!("leasehold/lease/{name}/time"), "-w", "json"]), "lease")
    });
    assert_eq!(HashSet::from(etcd_leases).len(), 5, "{etcd_leases:?}");
    let of_waiter = number(&server.ctl(&["get", "--prefix", "leasehold/candidate/", "-w", "json"]), "lease");
    assert!(!etcd_leases.contains(&of_waiter));
}

/// Messages share an etcd lease for a while, which may be gone.
#[tokio::test]
async fn a_message_is_sent_after_a_restore() {
    let mut server = Etcd::new().start().await.unwrap();
    let store = open(&server.url()).await;
    let backup = server.back_up();
    let message = leasehold_testkit::steps::message;
    store.send(&replica("b"), &message("lost")).await.unwrap();
    server.restore(&backup).await.unwrap();
    retry(async || store.inspect(&crate::common::lease("feed")).await).await;
    store.send(&replica("b"), &message("new")).await.unwrap();
    let mut inbox = store.inbox(&replica("b")).await.unwrap();
    assert_eq!(&*inbox.next().await.unwrap().kind, "new");
    round(&store, "feed").await;
}
