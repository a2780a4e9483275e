//! Takeover after a crash: the operating system's word against a ttl of an hour.

use crate::support::{AHEAD, Part, beside, eventually, home, lease, open, request, until, with_session, won};
use leasehold_core::{Acquire, EndReason, LeaseState, LeaseStore, Scope};
use std::path::Path;

fn sessions(path: &Path) -> Vec<std::path::PathBuf> {
    let dir = beside(path, "-sessions");
    std::fs::read_dir(dir).map(|dir| dir.map(|file| file.unwrap().path()).collect()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_claim_of_a_crashed_process_ends_with_the_first_that_is_noticed() {
    let (_dir, path) = home();
    let mut holder = Part::start("hold", &path, "one two three");
    for _ in 0..3 {
        assert_eq!(holder.says().await, format!("granted {}", AHEAD + 1));
    }
    let store = open(&path).await;
    let mut watch = store.watch(Scope::All).await.unwrap();
    holder.kill();
    // In whatever order they are told: nothing says that the first name is seen first.
    let mut still_held = vec![lease("one"), lease("two"), lease("three")];
    while !still_held.is_empty() {
        let seen =
            until(&mut watch, |record| still_held.contains(&record.name) && record.claim().is_none()).await;
        assert_eq!(seen.predecessor.end_reason(), EndReason::Crashed);
        still_held.retain(|name| *name != seen.name);
    }
    assert_eq!(sessions(&path).len(), 1, "looking changes nothing");
    assert_eq!(won(store.acquire(&request("two", "b")).await).predecessor.end_reason(), EndReason::Crashed);
    for name in ["one", "three"] {
        assert_eq!(sessions(&path).len(), 1, "the proof is needed for {name}");
        assert_eq!(
            won(store.acquire(&request(name, "b")).await).predecessor.end_reason(),
            EndReason::Crashed,
            "{name}"
        );
    }
    assert_eq!(sessions(&path), Vec::<std::path::PathBuf>::new(), "and then no more");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_that_the_holder_started_does_not_keep_its_lease() {
    let (_dir, path) = home();
    let mut holder = Part::start("hold", &path, "feed +child");
    holder.says().await;
    let child = holder.says().await;
    let child: i32 = child.strip_prefix("child ").unwrap().parse().unwrap();
    let child = rustix::process::Pid::from_raw(child).unwrap();
    let store = open(&path).await;
    let mut watch = store.watch(Scope::All).await.unwrap();
    holder.kill();
    let seen = until(&mut watch, |record| record.claim().is_none()).await;
    assert_eq!(seen.predecessor.end_reason(), EndReason::Crashed);
    // It was alive all the time.
    rustix::process::kill_process(child, rustix::process::Signal::KILL).unwrap();
}

/// Nobody ever locked a copy.
#[tokio::test(flavor = "multi_thread")]
async fn a_copied_missing_or_foreign_session_file_proves_nothing() {
    let (_dir, path) = home();
    let mut holder = Part::start("hold", &path, "feed");
    holder.says().await;
    let file = sessions(&path).remove(0);
    let copy = file.with_file_name("copy");
    std::fs::copy(&file, &copy).unwrap();
    std::fs::rename(&copy, &file).unwrap();
    let store = open(&path).await;
    let is_held = async || matches!(store.acquire(&request("feed", "b")).await, Acquire::Held(_));
    assert!(is_held().await, "copied");
    std::fs::remove_file(&file).unwrap();
    assert!(is_held().await, "missing");
    holder.kill();
    holder.end_killed().await;
    assert!(is_held().await, "missing, and its holder has ended");
    leasehold_testkit::process::make_fifo(&file);
    // Opening a pipe would wait for its other end.
    assert!(is_held().await, "a pipe");
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_a_store_is_not_a_crash() {
    let (_dir, path) = home();
    let (store, other) = (open(&path).await, open(&path).await);
    let claim = won(store.acquire(&with_session("feed", "a")).await).claim;
    let mut watch = other.watch(Scope::All).await.unwrap();
    drop(store);
    assert_eq!(sessions(&path), Vec::<std::path::PathBuf>::new(), "it took its file away");
    // Its work may still be running in this process: the ttl decides.
    match other.acquire(&request("feed", "b")).await {
        Acquire::Held(held) => assert_eq!(held.fence, claim.fence),
        answer => panic!("{answer:?}"),
    }
    let seen = until(&mut watch, |_| true).await;
    assert_eq!(seen.claim(), Some(&claim));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_stores_of_one_process_have_sessions_of_their_own() {
    let (_dir, path) = home();
    let (one, two) = (open(&path).await, open(&path).await);
    won(one.acquire(&with_session("feed", "a")).await);
    won(two.acquire(&with_session("other duty", "a")).await);
    won(two.acquire(&with_session("third duty", "a")).await);
    assert_eq!(sessions(&path).len(), 2);
    for (store, name) in [(&one, "other duty"), (&two, "feed")] {
        assert!(matches!(store.acquire(&request(name, "b")).await, Acquire::Held(_)), "{name}");
        let record = store.inspect(&lease(name)).await.unwrap();
        assert!(matches!(record.state, LeaseState::Held { crash_witness: true, .. }), "{record:?}");
    }
}

/// Invariant I11: what ended processes leave behind is swept by whoever comes next.
#[tokio::test(flavor = "multi_thread")]
async fn session_files_that_nobody_needs_are_swept() {
    let (_dir, path) = home();
    let mut holder = Part::start("hold", &path, "feed");
    holder.says().await;
    let unfinished = beside(&path, "-sessions").join(".new-0123");
    std::fs::write(&unfinished, "").unwrap();
    holder.kill();
    holder.end_killed().await;
    // The file is needed as the proof of the crash.
    let store = open(&path).await;
    assert_eq!(sessions(&path).len(), 1);
    let granted = won(store.acquire(&request("feed", "b")).await);
    assert_eq!(
        (granted.predecessor.end_reason(), granted.claim.fence.get()),
        (EndReason::Crashed, AHEAD + 2)
    );
    eventually("the file is removed", async || sessions(&path).is_empty()).await;

    let mut holder = Part::start("hold", &path, "another");
    holder.says().await;
    crate::support::raw(&path).execute_batch("DELETE FROM entry WHERE name = 'another'").unwrap();
    holder.kill();
    holder.end_killed().await;
    assert_eq!(sessions(&path).len(), 1);
    drop(open(&path).await);
    assert_eq!(sessions(&path), Vec::<std::path::PathBuf>::new());
}
