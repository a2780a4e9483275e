//! Resolves the host names of servers.
//!
//! Each lookup runs on a dedicated thread, because the application may fill tokio's blocking pool. The lookup
//! continues after a connection attempt times out, and the next attempt uses its answer. Otherwise a resolver
//! that is slower than the connect timeout would prevent every connection.
//!
//! The last good answer for each name is kept, and stands in while the resolver is slow or fails. A resolver
//! that answers in time always decides, so a name that moves in a failover is followed at once.
//!
//! The resolver has 500 ms before the last answer stands in. An answer that the name does not exist erases
//! the last one, because that address may soon belong to another server.
//!
//! The addresses keep the resolver's order, except that those of doubted connections come last.

use leasehold_core::{
    BootClock, Clock, Moment,
    internal::{
        link::{AwaitedLookup, SLOW_THRESHOLD},
        sync::lock,
    },
};
use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    pin::pin,
    sync::{Arc, Mutex},
    thread,
};
use tokio::{sync::watch, time::timeout};

/// The maximum number of concurrent lookups of one name. Several are allowed because a lookup may be stuck
/// waiting for a lost packet.
const MAX_THREADS_PER_NAME: usize = 4;
/// How many doubted addresses of one name are remembered. A name may get new addresses without end.
const MAX_DOUBTED: usize = 16;
/// Parts of the errors by which glibc, macOS, musl and Windows report that a name has no address. The standard
/// library does not pass on the resolver's code.
const NO_SUCH_NAME: [&str; 4] =
    ["not known", "No address associated", "does not resolve", "(os error 11001)"];

/// The names that have been looked up. Like the system's resolver, all stores share them.
static NAMES: Mutex<BTreeMap<String, NameState>> = Mutex::new(BTreeMap::new());

type Answer = Result<Vec<SocketAddr>, Arc<io::Error>>;

/// What is known about one host name.
#[derive(Default)]
struct NameState {
    running: Option<RunningLookup>,
    last_good: Option<Vec<SocketAddr>>,
    /// The addresses of doubted connections, with their ports. The latest is last.
    doubted: Vec<SocketAddr>,
}

impl NameState {
    fn record_doubt(&mut self, address: SocketAddr) {
        self.doubted.retain(|doubted| *doubted != address);
        if self.doubted.len() == MAX_DOUBTED {
            self.doubted.remove(0);
        }
        self.doubted.push(address);
    }

    /// Moves the doubted addresses to the end, in the order of their doubts. So if all are doubted, they take turns.
    fn move_doubted_last(&self, addresses: &mut [SocketAddr]) {
        // The sort is stable, and `None` comes first.
        addresses.sort_by_key(|address| self.doubted.iter().position(|doubted| doubted == address));
    }

    /// Subscribes to the running lookup, or starts one. A slow lookup gets an additional thread.
    fn join_or_start_lookup(
        &mut self,
        host: &str,
        resolve: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<watch::Receiver<Option<Answer>>> {
        let now = BootClock.now();
        if let Some(running) = &mut self.running {
            // One sender belongs to `running`, and each of the others to a thread.
            let needs_thread = now.since(running.last_spawned_at) >= SLOW_THRESHOLD
                && running.answer_tx.sender_count() <= MAX_THREADS_PER_NAME;
            if needs_thread {
                // If this fails, the existing threads can still answer.
                let spawn_result = spawn_resolver(host.to_owned(), running.answer_tx.clone(), resolve);
                if spawn_result.is_ok() {
                    running.last_spawned_at = now;
                }
            }
            return Ok(running.answer_tx.subscribe());
        }

        let answer_tx = watch::Sender::new(None);
        spawn_resolver(host.to_owned(), answer_tx.clone(), resolve)?;
        // With an earlier answer, no connection waits for the lookup.
        let _awaited = self.last_good.is_none().then(|| AwaitedLookup::begin(host));
        let running =
            self.running.insert(RunningLookup { started_at: now, last_spawned_at: now, answer_tx, _awaited });
        Ok(running.answer_tx.subscribe())
    }
}

/// A lookup that has no answer yet. Several threads may work on it.
struct RunningLookup {
    started_at: Moment,
    /// When the latest thread for this lookup was started.
    last_spawned_at: Moment,
    /// Each thread has a clone, and the first answer counts.
    answer_tx: watch::Sender<Option<Answer>>,
    _awaited: Option<AwaitedLookup>,
}

/// Resolves a host name or an IP address to socket addresses. Those that a
/// [`Dialer`](crate::Dialer) has doubted come last.
///
/// If the resolver fails, or has had no answer for 500 ms, this returns the last good answer that the process
/// got for the name. An answer that the name does not exist is no such failure.
///
/// # Errors
/// Fails if the name does not exist. Without an earlier answer, it also fails if the system's resolver does,
/// or if no thread can be started.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut addresses = lookup_with(host, |host| Ok((host, 0).to_socket_addrs()?.collect())).await?;
    for address in &mut addresses {
        address.set_port(port);
    }
    if let Some(state) = lock(&NAMES).get(host) {
        state.move_doubted_last(&mut addresses);
    }
    Ok(addresses)
}

/// Makes [`lookup`] return `address` after the other addresses of `host`.
pub(crate) fn try_last(host: &str, address: SocketAddr) {
    // An IP address is not among the names.
    if let Some(state) = lock(&NAMES).get_mut(host) {
        state.record_doubt(address);
    }
}

/// Returns the answer of a fresh lookup, or else the last good one. `resolve` is the blocking resolver, which
/// tests replace.
async fn lookup_with(
    host: &str,
    resolve: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let patience;
    let answer_rx = {
        let mut names = lock(&NAMES);
        let state = names.entry(host.to_owned()).or_default();
        // The time counts from the start of the shared lookup, so that it does not use up each attempt anew.
        let waited = state.running.as_ref().map(|running| BootClock.now().since(running.started_at));
        patience = SLOW_THRESHOLD.saturating_sub(waited.unwrap_or_default());
        state.join_or_start_lookup(host, resolve)
    };
    let mut fresh = pin!(async {
        let answer = answer_rx?.wait_for(Option::is_some).await.map_err(io::Error::other)?.clone();
        let addresses = answer.transpose().map_err(|error| io::Error::new(error.kind(), error))?;
        // The default is never used, because `wait_for` has seen an answer.
        io::Result::Ok(addresses.unwrap_or_default())
    });

    let failure = match timeout(patience, &mut fresh).await {
        Ok(Ok(addresses)) => return Ok(addresses),
        Ok(Err(error)) => Some(error),
        Err(_) => None,
    };
    let last_good = lock(&NAMES).get(host).and_then(|state| state.last_good.clone());
    match (last_good, failure) {
        (Some(addresses), failure) => {
            let error = failure.map(|error| error.to_string());
            tracing::info!(target: "leasehold_core::driver::lookup", host, error, "the lookup of a name is slow or has failed; using its last answer");
            Ok(addresses)
        }
        (None, Some(error)) => Err(error),
        (None, None) => fresh.await,
    }
}

/// Resolves `host` on a new thread. Unless another thread was faster, it publishes the answer, and remembers
/// it.
fn spawn_resolver(
    host: String,
    answer_tx: watch::Sender<Option<Answer>>,
    resolve: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<()> {
    thread::Builder::new().name("leasehold-dns".to_owned()).spawn(move || {
        let answer = resolve(&host).map_err(Arc::new);
        let mut names = lock(&NAMES);
        if answer_tx.borrow().is_some() {
            return;
        }

        let state = names.entry(host).or_default();
        state.running = None;
        match &answer {
            Ok(addresses) => state.last_good = Some(addresses.clone()),
            // The address of a deleted name may soon belong to another server, with other leases.
            Err(error) if is_no_such_name(error) => state.last_good = None,
            Err(_) => {}
        }
        answer_tx.send_replace(Some(answer));
    })?;
    Ok(())
}

fn is_no_such_name(error: &io::Error) -> bool {
    let message = error.to_string();
    NO_SUCH_NAME.iter().any(|part| message.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use leasehold_core::{StoreErrorKind, Verb, driver::DriverError};
    use std::{sync::mpsc, time::Duration};
    use tokio::time::sleep;

    const HOST: &str = "slow.invalid";

    fn addresses(last: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([127, 0, 0, last], 0))]
    }

    fn resolver_error(reason: &str) -> io::Error {
        io::Error::other(format!("failed to lookup address information: {reason}"))
    }

    async fn wait_for_the_lookup(host: &str) {
        while lock(&NAMES).get(host).is_some_and(|name| name.running.is_some()) {
            sleep(Duration::from_millis(5)).await;
        }
    }

    #[test]
    fn doubted_addresses_come_last_and_take_turns() {
        let [a, b, c] = [1, 2, 3].map(|last| addresses(last)[0]);
        let mut state = NameState::default();
        let other_port = SocketAddr::new(a.ip(), 1);
        for (doubted, expected) in [
            (other_port, [a, b, c]),
            (a, [b, c, a]),
            (a, [b, c, a]),
            (b, [c, a, b]),
            (c, [a, b, c]),
            (a, [b, c, a]),
        ] {
            state.record_doubt(doubted);
            let mut answer = [a, b, c];
            state.move_doubted_last(&mut answer);
            assert_eq!(answer, expected);
        }

        for last in 0..u8::MAX {
            state.record_doubt(addresses(last)[0]);
        }
        assert_eq!(state.doubted.len(), MAX_DOUBTED);
    }

    #[tokio::test]
    async fn hung_lookup_does_not_block_later_attempts() {
        let (_answer_tx, answer_rx) = mpsc::channel();
        let mut first =
            Box::pin(lookup_with("hung.invalid", move |_| answer_rx.recv().map_err(io::Error::other)));
        assert!((&mut first).now_or_never().is_none());
        sleep(SLOW_THRESHOLD).await;
        lookup_with("hung.invalid", |_| Ok(Vec::new())).await.unwrap();
        first.await.unwrap();
    }

    #[tokio::test]
    async fn slow_lookup_is_reported_in_errors_and_serves_the_next_attempt() {
        let (answer_tx, answer_rx) = mpsc::channel();
        assert!(lookup_with(HOST, move |_| Ok(answer_rx.recv().unwrap())).now_or_never().is_none());
        sleep(SLOW_THRESHOLD).await;
        let error_blames_lookup = |store| {
            let error = DriverError::refused(StoreErrorKind::TimedOut(SLOW_THRESHOLD));
            let error = error.into_store_error(Verb::Renew, store, None);
            leasehold_core::driver::root_cause(&error).contains("the lookup of the name slow.invalid")
        };
        assert!(error_blames_lookup("etcd://a:2379,slow.invalid:2379"));
        assert!(!error_blames_lookup("etcd://not-slow.invalid:2379"));

        answer_tx.send(addresses(1)).unwrap();
        wait_for_the_lookup(HOST).await;
        let (_answer_tx, answer_rx) = mpsc::channel();
        let answer = lookup_with(HOST, move |_| answer_rx.recv().map_err(io::Error::other)).await;
        assert_eq!(answer.unwrap(), addresses(1));
    }

    #[tokio::test]
    async fn quick_answer_stands_in_for_a_slow_lookup_until_that_ends() {
        let host = "slower.invalid";
        lookup_with(host, |_| Ok(addresses(1))).await.unwrap();
        let (answer_tx, answer_rx) = mpsc::channel();
        let answer =
            lookup_with(host, move |_| answer_rx.recv_timeout(SLOW_THRESHOLD * 20).map_err(io::Error::other));
        assert_eq!(answer.await.unwrap(), addresses(1));

        answer_tx.send(addresses(2)).unwrap();
        wait_for_the_lookup(host).await;
        let answer = lookup_with(host, |_| Err(resolver_error("Temporary failure in name resolution"))).await;
        assert_eq!(answer.unwrap(), addresses(2));
    }

    #[tokio::test]
    async fn deleted_name_loses_its_last_answer() {
        let host = "deleted.invalid";
        lookup_with(host, |_| Ok(addresses(1))).await.unwrap();
        // If the resolver's thread stalls, this call still gets the last answer.
        lookup_with(host, |_| Err(resolver_error("Name or service not known"))).await.ok();
        wait_for_the_lookup(host).await;
        lookup_with(host, |_| Err(resolver_error("Temporary failure in name resolution"))).await.unwrap_err();
    }
}
