//! Other clients have leases, too: each respects the other.

use crate::{client_go::Elector, conformance::open, place::Place};
use kube::api::PostParams;
use leasehold_core::{
    Acquire, Claim, LeaseRecord, LeaseStore, ManualClock, Renew, Scope,
    driver::{Driver, Key},
};
use leasehold_kubernetes::KubernetesStore;
use leasehold_testkit::{
    conformance::{lease, won},
    steps::{TTL, release, renew, request, until, win},
};
use std::time::Duration;

struct Scene {
    clock: ManualClock,
    store: KubernetesStore,
    elector: Elector,
    place: Place,
}

impl Scene {
    async fn new(place: Place) -> Self {
        let clock = ManualClock::default();
        let store = open(&place.address, &clock).await;
        let elector = Elector::new(place.leases().await, "feed", "elector-1", &clock);
        Self { clock, store, elector, place }
    }

    async fn held(&self) -> Option<(String, Duration)> {
        match self.store.acquire(&request("feed", "us")).await {
            Acquire::Held(held) => Some((held.by.to_string(), held.remaining)),
            _ => None,
        }
    }

    async fn record(&self) -> LeaseRecord {
        self.store.inspect(&lease("feed")).await.unwrap()
    }
}

fn is_lost(renewed: &Renew, claim: &Claim) -> bool {
    matches!(renewed, Renew::NotHolder(lost) if lost.highest > Some(claim.fence))
}

pub(crate) async fn a_lease_of_client_go_is_respected_until_nobody_has_renewed_it_for_its_duration(
    place: Place,
) {
    let mut scene = Scene::new(place).await;
    let by_elector = |left| Some(("elector-1".to_owned(), left));
    assert!(scene.elector.acquire_or_renew().await);
    assert_eq!(scene.held().await, by_elector(Elector::DURATION));
    scene.clock.advance(Duration::from_secs(10));
    assert_eq!(scene.held().await, by_elector(Duration::from_secs(5)));
    assert!(scene.elector.acquire_or_renew().await);
    assert_eq!(scene.held().await, by_elector(Elector::DURATION));
    let before = scene.record().await.counter;
    scene.clock.advance(Elector::DURATION);
    let claim = win(&scene.store, "feed").await.claim;
    assert!(Some(claim.fence) > before);
    assert!(!scene.elector.acquire_or_renew().await);
    let leases = scene.place.leases().await;
    assert_eq!(leases.get("feed").await.unwrap().spec.unwrap().lease_transitions, Some(1));

    // The holder's own clock ends no lease, but makes a single try wait.
    let left = serde_json::json!({
        "metadata": { "name": "left" },
        "spec": { "holderIdentity": "gone", "leaseDurationSeconds": 600, "renewTime": "2020-01-01T00:00:00.000000Z" },
    });
    leases.create(&PostParams::default(), &serde_json::from_value(left).unwrap()).await.unwrap();
    assert!(matches!(scene.store.acquire(&request("left", "us")).await, Acquire::Held(_)));
    assert!(scene.store.is_overdue(&lease("left")).await);
    let driver = scene.store.driver();
    let written = driver.used_until(&[Key::lease(&lease("left"))]).await.unwrap()[0].unwrap();
    assert!(written.abs_diff(driver.time().unwrap()) < 60_000, "by the server's clock");
}

pub(crate) async fn client_go_respects_a_lease_of_ours_until_it_is_released(place: Place) {
    let mut scene = Scene::new(place).await;
    let claim = win(&scene.store, "feed").await.claim;
    assert!(!scene.elector.acquire_or_renew().await);
    for _ in 0..2 {
        scene.clock.advance(TTL / 3 * 2);
        assert!(matches!(renew(&scene.store, &claim).await, Renew::Renewed { .. }));
        assert!(!scene.elector.acquire_or_renew().await);
    }
    release(&scene.store, &claim).await;
    assert!(scene.elector.acquire_or_renew().await);
    assert_eq!(scene.held().await, Some(("elector-1".to_owned(), Elector::DURATION)));
    // Whoever waits hears that client-go gives it up.
    let mut watch = scene.store.watch(Scope::Names(vec![lease("feed")])).await.unwrap();
    until(&mut watch, |record| record.claim().is_some()).await;
    scene.elector.release().await;
    until(&mut watch, |record| record.claim().is_none()).await;
    let next = won(scene.store.acquire(&request("feed", "us")).await);
    assert!(next.claim.fence > claim.fence);
    assert_eq!(next.predecessor.ended().unwrap().replica.as_str(), "another client", "it has left");
}

/// Its terms have fences of their own, so that a resource can tell ours from before and after.
pub(crate) async fn who_was_overtaken_by_client_go_is_told_so_and_fences_go_on(place: Place) {
    let mut scene = Scene::new(place).await;
    let claim = win(&scene.store, "feed").await.claim;
    assert!(!scene.elector.acquire_or_renew().await);
    scene.clock.advance(TTL);
    // client-go looks at whole seconds, and waits one more.
    assert!(!scene.elector.acquire_or_renew().await);
    scene.clock.advance(Duration::from_secs(1));
    assert!(scene.elector.acquire_or_renew().await);
    let lost = renew(&scene.store, &claim).await;
    assert!(is_lost(&lost, &claim), "{lost:?}");
    let of_elector = scene.record().await;
    assert_eq!(of_elector.claim().unwrap().replica.as_str(), "elector-1");
    assert!(of_elector.counter > Some(claim.fence));
    scene.clock.advance(Elector::DURATION);
    assert!(Some(win(&scene.store, "feed").await.claim.fence) > of_elector.counter);
}

/// By `kubectl edit lease feed`.
pub(crate) async fn a_person_can_take_a_lease_from_its_holder(place: Place) {
    let scene = Scene::new(place).await;
    let claim = win(&scene.store, "feed").await.claim;
    let leases = scene.place.leases().await;
    let mut object = leases.get("feed").await.unwrap();
    object.spec.as_mut().unwrap().holder_identity = None;
    leases.replace("feed", &PostParams::default(), &object).await.unwrap();
    assert!(matches!(renew(&scene.store, &claim).await, Renew::NotHolder(_)));
    assert!(win(&scene.store, "feed").await.claim.fence > claim.fence);
}

/// As a chart or an operator sets them.
pub(crate) async fn labels_and_annotations_of_others_stay(place: Place) {
    let scene = Scene::new(place).await;
    let claim = win(&scene.store, "feed").await.claim;
    let leases = scene.place.leases().await;
    let mut object = leases.get("feed").await.unwrap();
    object.metadata.labels.as_mut().unwrap().insert("team".into(), "feeds".into());
    object.metadata.annotations.as_mut().unwrap().insert("why".into(), "é".into());
    leases.replace("feed", &PostParams::default(), &object).await.unwrap();
    assert!(matches!(renew(&scene.store, &claim).await, Renew::Renewed { .. }));
    release(&scene.store, &claim).await;
    let metadata = leases.get("feed").await.unwrap().metadata;
    assert_eq!(metadata.labels.unwrap()["team"], "feeds");
    assert_eq!(metadata.annotations.unwrap()["why"], "é");
}
