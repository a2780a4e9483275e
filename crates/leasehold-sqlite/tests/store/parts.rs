//! The parts that other tests play in processes of their own. A line that begins with `@` is for the test.

use crate::support::{LONG, config, lease, open, raw, request, until, with_session, won};
use leasehold_core::{
    Acquire, AcquireRequest, FenceChecks, LeaseStore, Renew, Renewal, ResourceName, Scope, StoreErrorKind,
};
use leasehold_sqlite::SqliteStore;
use std::{
    io::{Read, Write},
    path::{Path, PathBuf},
    time::Duration,
};

pub(crate) const ROLE: &str = "parts::role_of_part";

#[test]
#[ignore = "a part of other tests, which play it in a process of its own"]
fn role_of_part() {
    if !leasehold_testkit::process::is_role(ROLE) {
        return;
    }
    let role = std::env::var("LEASEHOLD_PART").unwrap();
    let path = PathBuf::from(std::env::var_os("LEASEHOLD_PART_FILE").unwrap());
    let words = std::env::var("LEASEHOLD_PART_WORDS").unwrap();
    let words: Vec<&str> = words.split(' ').filter(|word| !word.is_empty()).collect();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async {
        match &*role {
            "hold" => hold(&path, &words).await,
            "wait" => wait(&path, words[0], words[1]).await,
            "contend" => contend(&path, words[0], words[1]).await,
            "lock" => lock(&path),
            "gate" => gate(&path, words[0]).await,
            "open" => say(&opened(&path).await),
            "fill" => fill(&path).await,
            "freeze" => freeze(&path).await,
            "come and go" => {
                crate::lifetime::come_and_go(&path).await;
                say("nothing is left");
            }
            "churn" => churn(&path, words[0]).await,
            "remaining" => remaining(&path, words[0]).await,
            other => panic!("there is no part {other}"),
        }
    });
}

fn say(word: &str) {
    let mut out = std::io::stdout().lock();
    writeln!(out, "\n@{word}").unwrap();
    out.flush().unwrap();
}

/// Until the test closes our standard input, or is gone.
fn stay() {
    let _ = std::io::stdin().read_to_end(&mut Vec::new());
}

/// Holds leases with a session, with a child process if one is wanted.
async fn hold(path: &Path, names: &[&str]) {
    let store = open(path).await;
    for name in names.iter().filter(|name| **name != "+child") {
        let granted = won(store.acquire(&with_session(name, "holder")).await);
        say(&format!("granted {}", granted.claim.fence));
    }
    if names.contains(&"+child") {
        // It outlives us, and must not keep our lock. The test ends it with our process group.
        let mut child = std::process::Command::new("sleep").arg("600").spawn().unwrap();
        say(&format!("child {}", child.id()));
        stay();
        drop(child.wait());
    }
    stay();
}

/// Waits for a lease without polling, takes it when it is free, and says how the term before ended.
async fn wait(path: &Path, name: &str, by: &str) {
    let store = open(path).await;
    let mut watch = store.watch(Scope::Names(vec![lease(name)])).await.unwrap();
    if store.diagnose().await.unwrap().iter().any(|finding| finding.code == "no-events") {
        say("no-events");
    }
    let wanted = request(name, by);
    match store.acquire(&wanted).await {
        Acquire::Held(_) => say("waiting"),
        other => panic!("it was to be held: {other:?}"),
    }
    loop {
        until(&mut watch, |record| record.claim().is_none()).await;
        if let Acquire::Granted(granted) = store.acquire(&wanted).await {
            say(&format!("granted {} {}", granted.claim.fence, granted.predecessor.end_reason()));
            return stay();
        }
    }
}

/// Takes and releases one lease a number of times, against others who do the same, and says its fences.
async fn contend(path: &Path, name: &str, times: &str) {
    let store = open(path).await;
    let mut watch = store.watch(Scope::Names(vec![lease(name)])).await.unwrap();
    let mut fences = Vec::new();
    while fences.len() < times.parse().unwrap() {
        match store.acquire(&crate::support::counted_request(name, "one and the same")).await {
            Acquire::Granted(granted) => {
                fences.push(granted.claim.fence.to_string());
                let renewed = store.renew(&[Renewal { claim: granted.claim.clone(), ttl: LONG }]).await;
                assert!(matches!(renewed[..], [Renew::Renewed { .. }]), "{renewed:?}");
                crate::support::release(&store, &granted.claim).await;
            }
            Acquire::Held(_) => drop(until(&mut watch, |record| record.claim().is_none()).await),
            Acquire::Refused(error) if matches!(error.kind(), StoreErrorKind::Locked(_)) => {}
            other => panic!("{other:?}"),
        }
    }
    say(&fences.join(","));
}

/// Takes and releases one lease as fast as it can, and says each fence once it is answered.
async fn churn(path: &Path, name: &str) {
    let store = open(path).await;
    loop {
        match store.acquire(&with_session(name, "churner")).await {
            Acquire::Granted(granted) => {
                say(&granted.claim.fence.to_string());
                crate::support::release(&store, &granted.claim).await;
            }
            Acquire::Held(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// How long somebody else's claim still lasts, by this process's clock, which may be in a time namespace.
async fn remaining(path: &Path, name: &str) {
    let record = open(path).await.inspect(&lease(name)).await.unwrap();
    say(&format!("{} {}", leasehold_sqlite::HostClock::new().is_shifted(), record.remaining().as_secs()));
}

/// Keeps the file locked, as a careless backup does.
fn lock(path: &Path) {
    let conn = raw(path);
    conn.execute_batch("BEGIN EXCLUSIVE").unwrap();
    say("locked");
    stay();
}

async fn gate(path: &Path, fence: &str) {
    let store = open(path).await;
    let fence = fence.parse::<u64>().unwrap().try_into().unwrap();
    let _guard = store.hold_gate(&ResourceName::new("file").unwrap(), &lease("feed"), fence).await.unwrap();
    say("held");
    stay();
}

async fn opened(path: &Path) -> String {
    match SqliteStore::with(&config(path)).await {
        Ok(_) => "opened".into(),
        Err(error) => format!("{:?}: {error}", error.kind()),
    }
}

/// Fills the disk under a store, and frees it again.
async fn fill(path: &Path) {
    let store = open(path).await;
    let claim = won(store.acquire(&request("feed", "a")).await).claim;
    let filler = path.with_file_name("filler");
    let mut file = std::fs::File::create(&filler).unwrap();
    while file.write_all(&[0; 512]).is_ok() {}
    drop(file);
    // The log may have a page or two to go.
    let mut told = None;
    for n in 0..50 {
        match store.acquire(&request(&format!("{n} {}", "x".repeat(150)), "a")).await {
            Acquire::Granted(_) => {}
            Acquire::Refused(error) | Acquire::Unknown(error) => {
                told = Some(error);
                break;
            }
            Acquire::Held(held) => panic!("{held:?}"),
        }
    }
    let error = told.expect("a full disk takes no more leases");
    assert_eq!(*error.kind(), StoreErrorKind::Full, "{error}");
    say(&error.to_string());
    // Reading goes on, and the lease is still held.
    assert_eq!(store.inspect(&lease("feed")).await.unwrap().claim(), Some(&claim));
    std::fs::remove_file(filler).unwrap();
    let renewed = store.renew(&[Renewal { claim: claim.clone(), ttl: LONG }]).await;
    assert!(matches!(renewed[..], [Renew::Renewed { .. }]), "{renewed:?}");
    let next =
        won(store.acquire(&AcquireRequest { ttl: Duration::from_secs(60), ..request("after", "a") }).await);
    say(&format!("granted {}", next.claim.fence));
}

/// Makes the disk under a store read-only, and opens the store again.
async fn freeze(path: &Path) {
    drop(open(path).await);
    let dir = path.parent().unwrap();
    // Otherwise it repeats the owner of the mount, whose id a user namespace does not know.
    let frozen = std::process::Command::new("mount")
        .args(["--options-mode", "ignore", "-o", "remount,ro"])
        .arg(dir)
        .status()
        .unwrap();
    assert!(frozen.success());
    say(&opened(path).await);
    std::fs::remove_file(path).expect_err("it is frozen");
    say(&opened(&dir.join("another/leases.db")).await);
}
