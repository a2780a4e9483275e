//! Boots and clocks: what a restart of the host ends, and what it does not.

use crate::support::{
    AHEAD, PATIENCE, Part, corrupt, counted_request, fresh, home, lease, open, refused, renew, replica,
    request, won,
};
use leasehold_core::{
    Acquire, AcquireRequest, Clock, EndReason, LeaseState, LeaseStore, ManualClock, Messages, Moment,
    Release, ReleaseOptions, Renew, Roster, internal::timing::MAX_TTL,
};
use leasehold_sqlite::{Config, SqliteStore};
use leasehold_testkit::steps::{candidacy, message};
use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

async fn in_boot(path: &Path, boot: &str, uptime: Duration) -> SqliteStore {
    let clock = ManualClock::starting_at(Moment::ORIGIN.after(uptime));
    SqliteStore::with(&Config::new(path).with_boot(boot).with_clock(Arc::new(clock))).await.unwrap()
}

/// The boot clock begins anew with each boot, so an old `until` may lie far ahead or far behind.
#[tokio::test]
async fn a_restart_of_the_host_ends_every_claim_and_no_counter() {
    for uptime in [Duration::from_secs(1), Duration::from_secs(1_000_000)] {
        let (_dir, path) = home();
        let before = in_boot(&path, "one", uptime).await;
        let first = won(before.acquire(&counted_request("feed", "a")).await).claim;
        assert!(matches!(before.release(&first, &ReleaseOptions::default()).await, Release::Released));
        let claim = won(before.acquire(&request("feed", "a")).await).claim;
        drop(before);

        let after = in_boot(&path, "two", Duration::from_secs(60)).await;
        let seen = after.inspect(&lease("feed")).await.unwrap();
        assert_eq!((seen.state, seen.predecessor.end_reason()), (LeaseState::Vacant, EndReason::Expired));
        let renewed = renew(&after, &claim).await;
        assert!(matches!(renewed, Renew::NotHolder(_)), "{renewed:?}");
        let granted = won(after.acquire(&request("feed", "b")).await);
        assert_eq!(
            (granted.claim.fence.get(), granted.predecessor.end_reason()),
            (AHEAD + 3, EndReason::Expired),
            "I2"
        );
    }
}

#[tokio::test]
async fn a_restart_of_the_host_ends_reservations_candidacies_and_messages() {
    let (_dir, path) = home();
    let uptime = Duration::from_secs(100);
    let before = in_boot(&path, "one", uptime).await;
    let claim = won(before.acquire(&request("feed", "a")).await).claim;
    let successor = Some((replica("successor"), Duration::from_secs(3600)));
    assert_eq!(
        before.release(&claim, &ReleaseOptions { successor, ..ReleaseOptions::default() }).await,
        Release::Released
    );
    before.announce(&candidacy("feed", "c"), Duration::from_secs(3600)).await.unwrap();
    before.send(&replica("me"), &message("old")).await.unwrap();
    assert!(matches!(before.acquire(&request("feed", "b")).await, Acquire::Held(_)));
    drop(before);

    let after = in_boot(&path, "two", uptime).await;
    assert_eq!(after.candidates(&lease("feed")).await.unwrap(), []);
    after.send(&replica("me"), &message("new")).await.unwrap();
    assert_eq!(&*after.inbox(&replica("me")).await.unwrap().next().await.unwrap().kind, "new");
    let granted = won(after.acquire(&request("feed", "b")).await);
    assert_eq!(granted.predecessor.end_reason(), EndReason::HandedOff);
}

/// Two processes that were started by hand agree on clock and boot, though nobody told them.
#[tokio::test(flavor = "multi_thread")]
async fn all_processes_of_a_host_share_its_clock_and_its_boot() {
    let (_dir, path) = home();
    let mut holder = Part::start("hold", &path, "feed");
    holder.says().await;
    let store = open(&path).await;
    let record = store.inspect(&lease("feed")).await.unwrap();
    let LeaseState::Held { remaining, held_for, .. } = record.state else { panic!("{record:?}") };
    let told = remaining + held_for;
    assert!(told.abs_diff(crate::support::LONG) < PATIENCE, "both were counted by one clock: {told:?}");
    holder.end().await;
}

/// A process in a time namespace reads a boot clock that is days off; its store takes the difference off
/// again.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs namespaces"]
async fn a_time_namespace_makes_no_difference() {
    let (_dir, path, store) = fresh().await;
    won(store.acquire(&request("feed", "a")).await);
    leasehold_testkit::needs::namespaces(&["--time", "--fork"]);
    let mut command = std::process::Command::new("unshare");
    if !rustix::process::geteuid().is_root() {
        command.args(["--user", "--map-root-user"]);
    }
    command.args(["--time", "--boottime", "1000000", "--fork"]).arg(std::env::current_exe().unwrap());
    let said = Part::of(command, "remaining", &path, "feed").says().await;
    let seconds: u64 = said.strip_prefix("true ").expect("its clock is shifted").parse().unwrap();
    assert!((3000..=3600).contains(&seconds), "of an hour are left: {seconds} s");
}

/// Rule 11: a claim that lasts longer than anyone was promised comes from a clock that is not this host's.
#[tokio::test]
async fn a_claim_from_another_clock_of_the_same_boot_is_noticed() {
    let (_dir, path) = home();
    won(in_boot(&path, "one", Duration::from_hours(1000)).await.acquire(&request("feed", "a")).await);
    let store = in_boot(&path, "one", Duration::from_secs(1)).await;
    let (key, problem) = corrupt(&refused(store.acquire(&request("feed", "b")).await));
    assert!(key == "lease/feed" && problem.contains("longer than any ttl"), "{key}: {problem}");
}

/// A reader looks at its clock before it reads, and another process can write in between.
#[tokio::test]
async fn the_longest_ttl_is_valid_for_a_read_that_began_before_the_grant() {
    /// Advances by a second with each reading.
    #[derive(Debug, Default)]
    struct TickingClock(AtomicU64);

    impl Clock for TickingClock {
        fn now(&self) -> Moment {
            Moment::ORIGIN.after(Duration::from_secs(self.0.fetch_add(1, Ordering::SeqCst)))
        }
    }

    let (_dir, path) = home();
    let clock = Arc::new(TickingClock::default());
    let reader =
        SqliteStore::with(&Config::new(&path).with_boot("one").with_clock(clock.clone())).await.unwrap();
    let writer = in_boot(&path, "one", Duration::from_secs(100)).await;
    won(writer.acquire(&AcquireRequest { ttl: MAX_TTL, ..request("feed", "a") }).await);

    clock.0.store(99, Ordering::SeqCst);
    let state = reader.inspect(&lease("feed")).await.unwrap().state;
    assert!(matches!(state, LeaseState::Held { .. }), "{state:?}");

    clock.0.store(0, Ordering::SeqCst);
    let error = reader.inspect(&lease("feed")).await.unwrap_err();
    assert!(error.to_string().contains("another clock"), "{error}");
}
