//! Resolves the host names of servers.
//!
//! Each lookup runs on a dedicated thread, because the application may fill tokio's blocking pool. The lookup
//! continues after a connection attempt times out, and the next attempt uses its answer. Otherwise a resolver
//! that is slower than the connect timeout would prevent every connection.

use crate::{BootClock, Clock, Moment, sync::lock};
use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs},
    sync::{Arc, Mutex},
    thread,
    time::Duration,
};
use tokio::sync::watch;

/// A lookup that takes at least this long counts as slow. This is half of the shortest connect timeout.
/// Faster answers are not cached, so a name that moves in a failover is followed at once.
const SLOW_THRESHOLD: Duration = Duration::from_millis(500);
/// How long a slow answer is used, unless a later one replaces it. This outlasts the pauses between attempts.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// The maximum number of concurrent lookups of one name. Several are allowed because a lookup may be stuck
/// waiting for a lost packet.
const MAX_THREADS_PER_NAME: usize = 4;

/// The names whose lookup is running, or was slow. Like the system's resolver, all stores share them.
static NAMES: Mutex<BTreeMap<String, NameState>> = Mutex::new(BTreeMap::new());

type Answer = Result<Vec<SocketAddr>, Arc<io::Error>>;

/// What is known about one host name.
#[derive(Default)]
struct NameState {
    running: Option<RunningLookup>,
    cached: Option<CachedAnswer>,
}

impl NameState {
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
        let running = self.running.insert(RunningLookup { started_at: now, last_spawned_at: now, answer_tx });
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
}

/// The result of a slow lookup.
struct CachedAnswer {
    addresses: Vec<SocketAddr>,
    expires_at: Moment,
}

/// An error that names a slow DNS lookup as the reason why a store cannot connect.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "the lookup of the name {host} has had no answer for {waited:.1?}; check the DNS servers of this host"
)]
pub struct SlowLookup {
    host: String,
    waited: Duration,
}

/// Resolves a host name or an IP address to socket addresses.
///
/// An answer that took 500 ms or more is cached for up to a minute, for the whole process. A call that is
/// served from the cache also refreshes it in the background.
///
/// # Errors
/// Fails if the system's resolver does, or if no thread can be started.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let mut addresses = lookup_with(host, |host| Ok((host, 0).to_socket_addrs()?.collect())).await?;
    for address in &mut addresses {
        address.set_port(port);
    }
    Ok(addresses)
}

/// Returns a slow lookup that keeps a store from connecting to one of the hosts in its address.
#[must_use]
pub fn slow_lookup(address: &str) -> Option<SlowLookup> {
    let names = lock(&NAMES);
    for (host, state) in names.iter() {
        let now = BootClock.now();
        let Some(running) = &state.running else { continue };
        let waited = now.since(running.started_at);
        // Skip the scheme, which may equal a host name.
        let is_in_address = address.split(['/', ',', ':', '@']).skip(1).any(|part| part == host);
        // With a cached answer, no connection waits for the lookup.
        if is_in_address && waited >= SLOW_THRESHOLD && state.cached.is_none() {
            return Some(SlowLookup { host: host.clone(), waited });
        }
    }
    None
}

/// Returns the cached addresses of `host`, or else waits for a lookup. `resolve` is the blocking resolver,
/// which tests replace.
async fn lookup_with(
    host: &str,
    resolve: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<Vec<SocketAddr>> {
    let mut answer_rx = {
        let mut names = lock(&NAMES);
        names.retain(|_, state| {
            state.cached.take_if(|cached| cached.expires_at <= BootClock.now());
            state.running.is_some() || state.cached.is_some()
        });

        // Look the name up even if an answer is cached, so that the cache is refreshed.
        let state = names.entry(host.to_owned()).or_default();
        let answer_rx = state.join_or_start_lookup(host, resolve)?;
        if let Some(cached) = &state.cached {
            return Ok(cached.addresses.clone());
        }
        answer_rx
    };

    let answer = answer_rx.wait_for(Option::is_some).await.map_err(io::Error::other)?.clone();
    let addresses = answer.transpose().map_err(|error| io::Error::new(error.kind(), error))?;
    // The default is never used, because `wait_for` has seen an answer.
    Ok(addresses.unwrap_or_default())
}

/// Resolves `host` on a new thread. Unless another thread was faster, it publishes the answer, and updates
/// the cache: a slow success is stored, and any other answer clears the name's cached addresses.
fn spawn_resolver(
    host: String,
    answer_tx: watch::Sender<Option<Answer>>,
    resolve: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> io::Result<()> {
    let started_at = BootClock.now();
    thread::Builder::new().name("leasehold-dns".to_owned()).spawn(move || {
        let answer = resolve(&host).map_err(Arc::new);
        let now = BootClock.now();
        let cached = match &answer {
            Ok(addresses) if now.since(started_at) >= SLOW_THRESHOLD => {
                Some(CachedAnswer { addresses: addresses.clone(), expires_at: now.after(CACHE_TTL) })
            }
            _ => None,
        };

        let mut names = lock(&NAMES);
        if answer_tx.borrow().is_none() {
            names.insert(host, NameState { running: None, cached });
            answer_tx.send_replace(Some(answer));
        }
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{StoreErrorKind, Verb, driver::DriverError};
    use futures_util::FutureExt;
    use std::sync::mpsc;
    use tokio::time::sleep;

    const HOST: &str = "slow.invalid";

    async fn wait_for_the_lookup() {
        while lock(&NAMES).get(HOST).is_some_and(|name| name.running.is_some()) {
            sleep(Duration::from_millis(5)).await;
        }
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
    async fn slow_lookup_is_reported_in_errors_and_cached_until_refreshed() {
        let [old, new] = [1, 2].map(|last| vec![SocketAddr::from(([127, 0, 0, last], 0))]);
        let (answer_tx, answer_rx) = mpsc::channel();
        assert!(lookup_with(HOST, move |_| Ok(answer_rx.recv().unwrap())).now_or_never().is_none());
        sleep(SLOW_THRESHOLD).await;
        let error_blames_lookup = |store| {
            let error = DriverError::refused(StoreErrorKind::TimedOut(SLOW_THRESHOLD));
            let error = error.into_store_error(Verb::Renew, store, None);
            crate::driver::root_cause(&error).contains("the lookup of the name slow.invalid")
        };
        assert!(error_blames_lookup("etcd://a:2379,slow.invalid:2379"));
        assert!(!error_blames_lookup("etcd://not-slow.invalid:2379"));

        answer_tx.send(old.clone()).unwrap();
        wait_for_the_lookup().await;
        for expected in [&old, &new] {
            let moved = new.clone();
            assert_eq!(&lookup_with(HOST, |_| Ok(moved)).await.unwrap(), expected);
            wait_for_the_lookup().await;
        }
    }
}
