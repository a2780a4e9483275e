//! Rights that are missing in the middle of a script: a server takes nothing back by itself.

use crate::common::{TTL, eventually, keys, open, refused, release, renew, replica, request, win, won};
use leasehold_core::{
    Acquire, AcquireRequest, Force, LeaseState, LeaseStore, Note, Predecessor, Release, ReleaseOptions,
    Renew, Renewal, StoreErrorKind,
    driver::{Collection, Condition, Driver, Key, Swap, Swapped},
};
use leasehold_testkit::redis::{Flavour, Redis, RedisServer};

crate::common::on_each_version!(
    every_right_that_is_missing_refuses_an_acquire_whole,
    a_write_that_stays_is_not_reported_as_refused,
    every_right_that_is_missing_ends_a_claim_or_leaves_it_whole
);

/// The address of a user who may do everything but `missing`.
fn user(server: &RedisServer, missing: &[&str]) -> String {
    let all = ["ACL", "SETUSER", "lh", "reset", "on", ">pw", "~*", "&*", "+@all"];
    assert_eq!(server.cli(&[&all[..], missing].concat()).text(), "OK");
    format!("redis://lh:pw@{}", server.addr())
}

/// Else a claim would stand without its fence, and the next fence might be one that was issued before.
async fn every_right_that_is_missing_refuses_an_acquire_whole(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    for missing in ["-get", "-set", "-sadd -hset", "-time", "-evalsha"] {
        let store = open(&user(&server, &missing.split(' ').collect::<Vec<_>>())).await;
        let kind = refused(store.acquire(&request("job", "me")).await);
        assert_eq!(kind, StoreErrorKind::Denied, "{missing}");
        assert_eq!(keys(&server), [""; 0], "{missing}");
    }
}

async fn a_write_that_stays_is_not_reported_as_refused(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    // The lease can be neither indexed nor taken back.
    let store = open(&user(&server, &["-sadd", "-hset", "-del"])).await;
    let answer = store.acquire(&request("job", "me")).await;
    assert!(
        matches!(&answer, Acquire::Unknown(error) if *error.kind() == StoreErrorKind::Denied),
        "I7: {answer:?}"
    );
    // The probe of its connection stays too, until it expires.
    let stored: Vec<_> = keys(&server).into_iter().filter(|key| !key.ends_with(":probe")).collect();
    assert_eq!(stored, ["leasehold:{job}:lease"]);
    for missing in ["-pttl", "-pexpire"] {
        let store = open(&user(&server, &[missing])).await;
        let key = Key::new(Collection::Candidate, missing, "me");
        let put = Swap::put(key.clone(), Condition::Absent, "{}", Some(TTL));
        let answer = store.driver().compare_and_swap(&[put]).await;
        assert!(matches!(answer[..], [Ok(Swapped::Done(_))]), "{missing}: {answer:?}");
        assert!(matches!(store.driver().get(&[key]).await[..], [Ok(Some(_))]), "{missing}");
    }
}

/// Later versions name the user in a denial. At the memory limit, a script deletes a lease to write it again.
#[tokio::test]
async fn a_denial_is_not_taken_for_a_full_server() {
    let server = Redis::new().flavour(Flavour::Redis82).start().await.unwrap();
    server.cli(&["ACL", "SETUSER", "ZOOM", "on", ">pw", "~*", "&*", "+@all", "-set"]);
    let (all, less) = (open(&server.url()).await, open(&format!("redis://ZOOM:pw@{}", server.addr())).await);
    let claim = win(&all, "job").await.claim;
    assert!(matches!(less.release(&claim, &ReleaseOptions::default()).await, Release::Refused(_)));
    assert_eq!(all.inspect(&claim.name).await.unwrap().claim(), Some(&claim));
}

/// Versions after 7.0 use other words for a denial within a script.
#[tokio::test]
async fn a_denial_is_recognized_in_the_words_of_redis_8() {
    every_right_that_is_missing_refuses_an_acquire_whole(Flavour::Redis82).await;
}

/// A release or a force of somebody with half of the rights is done, or it is not: what is told is what is there. And
/// whatever is there, the next term has a higher fence.
async fn every_right_that_is_missing_ends_a_claim_or_leaves_it_whole(flavour: Flavour) {
    let server = Redis::new().flavour(flavour).start().await.unwrap();
    let all = open(&server.url()).await;
    for missing in ["-get", "-del", "-set", "-publish", "-evalsha"] {
        let less = open(&user(&server, &[missing])).await;
        for (successor, note, force) in
            [(false, false, false), (true, false, false), (false, true, false), (false, false, true)]
        {
            let case = format!("{missing} successor {successor} note {note} force {force}");
            let granted = win(&all, "job").await;
            let note = note.then(|| Note::new(granted.claim.fence, &b"state"[..]).unwrap());
            let options = ReleaseOptions {
                successor: successor.then(|| (replica("successor"), TTL)),
                note: note.clone(),
                ..ReleaseOptions::default()
            };
            let ended = if force {
                match less.force_release(&granted.claim.name, &replica("ops"), "stuck").await {
                    Force::Forced { .. } => true,
                    Force::Refused(error) if *error.kind() == StoreErrorKind::Denied => false,
                    other => panic!("{case}: {other:?}"),
                }
            } else {
                match less.release(&granted.claim, &options).await {
                    Release::Released => true,
                    Release::Refused(error) if *error.kind() == StoreErrorKind::Denied => false,
                    other => panic!("{case}: {other:?}"),
                }
            };
            let before = all.inspect(&granted.claim.name).await.unwrap();
            if ended {
                assert!(!matches!(before.state, LeaseState::Held { .. }), "{case}: {before:?}");
            } else {
                assert!(matches!(renew(&all, &granted.claim).await, Renew::Renewed { .. }), "{case}");
                assert_eq!(before.predecessor.end_reason(), granted.predecessor.end_reason(), "{case}");
                release(&all, &granted.claim).await;
            }
            let next = won(all.acquire(&request("job", "successor")).await);
            assert!(next.claim.fence > granted.claim.fence, "{case}");
            assert_eq!(next.inherited, note.filter(|_| ended), "{case}");
            release(&all, &next.claim).await;
        }
    }
}

/// Each claim of a batch has its own answer, whatever another one needs a right for.
#[tokio::test]
async fn a_session_that_may_not_be_seen_costs_no_other_claim_its_renewal() {
    let server = Redis::new().start().await.unwrap();
    let (all, less) = (open(&server.url()).await, open(&user(&server, &["-pubsub"])).await);
    let mut claims = Vec::new();
    for name in ["a", "with a session", "b"] {
        let request = AcquireRequest { crash_witness: name == "with a session", ..request(name, "me") };
        claims.push(won(all.acquire(&request).await).claim);
    }
    let renewals: Vec<Renewal> = claims.into_iter().map(|claim| Renewal { claim, ttl: TTL }).collect();
    let answers = less.renew(&renewals).await;
    assert!(matches!(answers[0], Renew::Renewed { .. }), "{answers:?}");
    assert!(
        matches!(&answers[1], Renew::Refused(error) if *error.kind() == StoreErrorKind::Denied),
        "{answers:?}"
    );
    assert!(matches!(answers[2], Renew::Renewed { .. }), "{answers:?}");
}

/// What is not published costs waiting candidates time; a lease that is refused after it was written costs everybody a
/// whole ttl.
#[tokio::test]
async fn who_may_not_publish_holds_and_releases_all_the_same() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&user(&server, &["-publish"])).await;
    let granted = win(&store, "job").await;
    release(&store, &granted.claim).await;
    assert_eq!(keys(&server), ["leasehold:{job}:lease"]);
    let next = won(store.acquire(&request("job", "other")).await);
    assert!(matches!(next.predecessor, Predecessor::Released(_)));
}

/// The first request after a restart may be a list of all leases, and the only kind that a process ever makes.
#[tokio::test]
async fn a_process_that_only_lists_finds_its_server_again() {
    let mut server = Redis::new().appendonly("always").start().await.unwrap();
    let (holder, reader) = (open(&server.url()).await, open(&server.url()).await);
    win(&holder, "job").await;
    assert_eq!(reader.list("").await.unwrap().len(), 1);
    server.kill().await;
    server.restart().await.unwrap();
    eventually("it is listed", async || reader.list("").await.is_ok_and(|leases| leases.len() == 1)).await;
}

/// Nobody can say how many replicas have the claim: it is given back, and the error says why.
#[tokio::test]
async fn who_may_not_wait_for_replicas_is_granted_nothing_and_told_why() {
    let server = Redis::new().start().await.unwrap();
    let store = open(&format!("{}?wait=1&wait_timeout=10ms", user(&server, &["-wait"]))).await;
    for _ in 0..2 {
        assert_eq!(refused(store.acquire(&request("job", "me")).await), StoreErrorKind::Denied);
        assert_eq!(keys(&server), ["leasehold:{job}:lease"]);
    }
}
