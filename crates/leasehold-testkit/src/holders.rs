//! Scenarios for testing drivers: holders renew their leases in real time, as a node does, while the server
//! or the network fails.
//!
//! A holder's *term* lasts as long as it has the lease without a break. [`Tenure`], the state machine that
//! real nodes use, decides when to renew and when the term is lost. A failure marked I3 breaks the invariant
//! that at most one term of a lease is alive.

use crate::{
    Proxy,
    conformance::lease,
    faults::Direction,
    outages::retry,
    steps::{eventually, keep, request, win, within},
};
use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use leasehold_core::{
    Acquire, AcquireRequest, BootClock, Claim, Clock, LeaseStore, LostCause, Moment, Renew, Renewal, Timing,
    internal::{
        link::as_renewal,
        sync::lock,
        tenure::{Action, Answer, Event, Tenure},
    },
    store::ShareMode,
};
use std::{
    fmt::Write,
    sync::{Mutex, mpsc},
    time::Duration,
};
use tokio::{sync::Semaphore, time::sleep};

/// The default ttl of a node.
const TTL: Duration = Duration::from_secs(10);

/// A claim, and when it was requested.
struct Holder {
    claim: Claim,
    sent: Moment,
    /// A line for each renewal and each answer. They show whether the server or the client has cost a lease.
    log: Mutex<String>,
}

impl Holder {
    /// Acquires a lease, in shared mode if `is_shared`, and retries until it is granted.
    async fn acquire(store: &impl LeaseStore, name: &str, is_shared: bool) -> Self {
        let acquire = async || {
            let mut acquire_request = AcquireRequest { ttl: TTL, ..request(name, "holder") };
            let sent = BootClock.now();
            let answer = if is_shared {
                acquire_request.attempt = acquire_request.attempt.into_shared();
                store.share(&acquire_request, ShareMode::JoinOrBegin).await
            } else {
                store.acquire(&acquire_request).await
            };
            match answer {
                Acquire::Granted(granted) => Ok(Self { claim: granted.claim, sent, log: Mutex::default() }),
                other => Err(other),
            }
        };
        retry(acquire).await
    }

    /// Renews the claim until it is lost.
    async fn run(&self, store: &impl LeaseStore) -> LostCause {
        let timing = Timing::new(TTL).expect("a valid ttl");
        let backoff_seed = 0;
        let (mut tenure, mut actions) = Tenure::begin(timing, self.sent, TTL, BootClock.now(), backoff_seed);
        let mut renewals = FuturesUnordered::new();
        let mut wake_at = self.sent;
        loop {
            for action in actions {
                match action {
                    Action::Renew { sent, .. } => renewals.push(self.renew(store, sent)),
                    Action::WakeAt(at) => wake_at = at,
                    Action::End(cause) => return cause,
                    _ => {}
                }
            }
            let event = tokio::select! {
                Some(answered) = renewals.next() => answered,
                () = sleep(wake_at.since(BootClock.now())) => Event::Wake,
            };
            actions = tenure.step(BootClock.now(), event);
        }
    }

    /// Sends one renewal, and returns its answer as an event for [`Tenure`].
    async fn renew(&self, store: &impl LeaseStore, sent: Moment) -> Event {
        let renewal = [Renewal { claim: self.claim.clone(), ttl: TTL }];
        self.note("a renewal is sent");
        let response = as_renewal(store.renew(&renewal)).await.remove(0);
        self.note(&format!("{response:?}, after {:.2?}", BootClock.now().since(sent)));
        let answer = match response {
            Renew::Renewed { remaining } => Answer::Renewed { remaining },
            Renew::NotHolder(answer) => Answer::NotHolder(answer),
            Renew::Refused(error) | Renew::Unknown(error) => Answer::Failed(error),
        };
        Event::Answered { sent, answer }
    }

    fn note(&self, what: &str) {
        let _ = write!(lock(&self.log), "\n{:.2?}: {what}", BootClock.now().since(self.sent));
    }
}

/// Checks that leases stay exclusive while the store's leader server is frozen for longer than a ttl.
///
/// Holds 16 leases whose names begin with `prefix`, while `rival` tries to acquire them. `pause` must freeze
/// the server, and `resume` must unfreeze it. Returns how many of the 16 terms did not expire.
///
/// # Panics
/// Panics if the store ends a term while its holder still relies on it.
pub async fn frozen_leader(
    store: &impl LeaseStore,
    rival: &impl LeaseStore,
    prefix: &str,
    pause: impl FnOnce(),
    resume: impl FnOnce(),
) -> usize {
    let acquire = async |index| {
        // Every fourth lease is shared, so that both kinds of hold are covered.
        let is_shared = index % 4 == 0;
        Holder::acquire(store, &format!("{prefix}-{index}"), is_shared).await
    };
    let holders = join_all((0..16).map(acquire)).await;

    // A term may expire, but its holder must notice that before the rival gets the lease.
    let contend = async |holder: &Holder| {
        tokio::select! {
            biased;
            cause = holder.run(store) => assert_eq!(cause, LostCause::Expired, "I3: {}", holder.claim),
            () = take_over(rival, &holder.claim) => panic!("I3: {} has two holders", holder.claim),
        }
    };
    let mut terms: FuturesUnordered<_> = holders.iter().map(contend).collect();

    let freeze = async {
        sleep(TTL / 4).await;
        pause();
        sleep(TTL + TTL / 5).await;
        resume();
        // Each holder renews within this time, and so learns whether the resumed server has ended its claim.
        sleep(TTL / 2).await;
    };

    // A term leaves the set when it expires, so those that remain at the end have survived.
    let mut freeze = Box::pin(freeze);
    loop {
        tokio::select! {
            () = &mut freeze => return terms.len(),
            Some(()) = terms.next() => {}
        }
    }
}

/// Tries to acquire the lease of `claim` as a rival, and returns once that succeeds.
async fn take_over(rival: &impl LeaseStore, claim: &Claim) {
    let acquire_request = AcquireRequest { ttl: TTL, ..request(claim.name.as_str(), "rival") };
    while !matches!(rival.acquire(&acquire_request).await, Acquire::Granted(_)) {
        sleep(TTL / 10).await;
    }
}

/// Checks that holders keep their leases through slow responses and dead connections.
///
/// The ttl is 10 s. Three leases meet responses that are delayed by 2.5 s for 30 s, and then 64 leases meet a
/// delay of 1 s for 20 s. After each delay, the proxy silently drops all traffic on the open connections.
///
/// `store` must connect through `proxy` and use the default timeouts. `is_shared` selects shared instead of
/// exclusive leases. The scenario takes 85 s.
///
/// # Panics
/// If a term is lost.
pub async fn slow_answers(proxy: &Proxy, store: &impl LeaseStore, is_shared: bool) {
    let few = SlowAnswers { leases: 3, stagger: Duration::ZERO, latency: TTL / 4, lasts: TTL * 3 };
    few.run(proxy, store, is_shared).await;
    // The renewals are spread over their whole interval, a third of the ttl.
    let many = SlowAnswers { leases: 64, stagger: TTL / 3 / 64, latency: TTL / 10, lasts: TTL * 2 };
    many.run(proxy, store, is_shared).await;
}

/// One round of [`slow_answers`].
struct SlowAnswers {
    leases: u32,
    /// The time between the acquisitions of two leases.
    stagger: Duration,
    latency: Duration,
    /// How long the answers stay slow.
    lasts: Duration,
}

impl SlowAnswers {
    async fn run(&self, proxy: &Proxy, store: &impl LeaseStore, is_shared: bool) {
        let name = |index| format!("slow-{index}-of-{}-{is_shared}", self.leases);
        let acquired = Semaphore::new(0);
        let hold = async |index| {
            sleep(self.stagger * index).await;
            let holder = Holder::acquire(store, &name(index), is_shared).await;
            acquired.add_permits(1);
            let cause = holder.run(store).await;
            format!("{cause:?} for {}{}", holder.claim, lock(&holder.log))
        };
        let mut terms: FuturesUnordered<_> = (0..self.leases).map(hold).collect();
        tokio::select! {
            _ = acquired.acquire_many(self.leases) => {}
            Some(cause) = terms.next() => panic!("lost before any fault: {cause}"),
        }
        let start = BootClock.now();

        let faults = async {
            proxy.latency(Direction::Down, self.latency);
            sleep(self.lasts).await;
            proxy.heal();
            sleep(TTL / 2).await;
            proxy.forget();
            sleep(TTL).await;
        };
        // Reads share the connections and have shorter timeouts. Their timing out must not disturb the
        // renewals.
        let reads = async {
            loop {
                store.inspect(&lease(&name(0))).await.ok();
                sleep(TTL / 10).await;
            }
        };

        tokio::select! {
            () = faults => {}
            () = reads => {}
            Some(cause) = terms.next() => {
                panic!("one of {} is lost after {:?}: {cause}", self.leases, BootClock.now().since(start));
            }
        }
    }
}

/// Checks that retrying a renewal succeeds while its first attempt hangs on a dead connection.
///
/// The lease is acquired through `other`, a second client, so `store` must read it before renewing it. That
/// read is the request that hangs. `store` must connect through `proxy` and use the default timeouts.
///
/// # Panics
/// If the holder's retries do not succeed before its first attempt ends.
pub async fn silent_read_of_a_renewal(proxy: &Proxy, store: &impl LeaseStore, other: &impl LeaseStore) {
    let renewal = [Renewal { claim: win(other, "unseen").await.claim, ttl: TTL * 6 }];
    proxy.forget();
    let retries = async {
        let mut attempts = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = sleep(TTL / 5) => attempts.push(as_renewal(store.renew(&renewal))),
                Some(answers) = attempts.next() => {
                    if matches!(answers[..], [Renew::Renewed { .. }]) {
                        return;
                    }
                }
            }
        }
    };
    tokio::select! {
        answers = as_renewal(store.renew(&renewal)) => panic!("the first attempt has ended: {answers:?}"),
        () = within(retries) => {}
    }
}

/// Checks that the store reconnects after a reset while the application occupies every blocking thread of the
/// runtime. The store must connect through the proxy, by the name `localhost`.
///
/// # Panics
/// If the store does not connect again.
pub async fn full_blocking_pool(proxy: &Proxy, store: &impl LeaseStore) {
    let claim = win(store, "full-pool").await.claim;
    let _guard = fill_blocking_pool();
    let broken_before = proxy.broken();
    proxy.reset();
    eventually("a connection is reset", async || proxy.broken() > broken_before).await;
    keep(store, &claim).await;
}

/// Occupies every blocking thread of a runtime with tokio's default limit, until the result is dropped.
#[must_use]
pub fn fill_blocking_pool() -> impl Sized {
    /// Tokio's default limit.
    const BLOCKING_THREADS: usize = 512;
    // Each task blocks until its sender is dropped.
    let occupy = |_| {
        let (release_tx, release_rx) = mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || release_rx.recv());
        release_tx
    };
    (0..BLOCKING_THREADS).map(occupy).collect::<Vec<_>>()
}
