//! Names that are forgotten and return, beside crashes and requests that arrive minutes late.
//!
//! The nodes share the test's runtime, and each lives for only a few holds. So none remembers a token for long, and
//! none is sure to finish a sweep.

mod cases;
mod link;
mod pauses;

use crate::{MS, SECOND, seeds};
use futures_util::future::join_all;
use leasehold::{
    BoxError, Fence, Node, Term, TokioClock,
    store::{Predecessor, driver::Collection},
};
use leasehold_core::internal::sync::lock;
use leasehold_test_cluster::{Cluster, run};
use link::{Server, Tokens};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

const TTL: Duration = Duration::from_secs(10);
const TIME: Duration = Duration::from_secs(30);
const LONGEST_DELAY: Duration = Duration::from_mins(3);
/// So many names are used again and again, about as often as they are forgotten.
const RETURNING_NAMES: u32 = 16;

#[test]
#[ignore = "takes long"]
fn counted_tokens_rise_when_names_return_and_the_store_stays_small() {
    run(seeds(4), async |cluster| names_return(cluster, Tokens::Counted).await);
}

#[test]
#[ignore = "takes long"]
fn tokens_from_a_clock_rise_when_names_return_and_the_store_stays_small() {
    run(seeds(4), async |cluster| names_return(cluster, Tokens::FromClock).await);
}

#[derive(Default)]
struct History {
    /// The token of each name's last term, and whether that was shared.
    last_terms: BTreeMap<String, (Fence, bool)>,
    /// How many terms began on a name that had been forgotten.
    returns: usize,
    /// When each name that is used only once was asked for.
    orders: Vec<Instant>,
    violations: Vec<String>,
}

struct Workload {
    server: Server,
    history: Mutex<History>,
}

impl Workload {
    fn record(&self, term: &Term, is_shared: bool) {
        let mut history = lock(&self.history);
        let name = term.name().to_string();
        let fence = term.fence();
        let Some((last, was_shared)) = history.last_terms.insert(name.clone(), (fence, is_shared)) else {
            return;
        };
        if fence < last || (fence == last && !(is_shared && was_shared)) {
            history.violations.push(format!("{name} has token {fence} after {last}"));
        }
        if fence > last && *term.predecessor() == Predecessor::None {
            history.returns += 1;
        }
    }

    fn new_order(&self) -> String {
        let orders = &mut lock(&self.history).orders;
        orders.push(Instant::now());
        format!("order/{}", orders.len() - 1)
    }

    /// Starts one node after the other.
    async fn keep_starting_nodes(&self, mut rng: StdRng, until: Instant) {
        while Instant::now() < until {
            let store = self.server.connect();
            for collection in [Collection::Lease, Collection::Lease, Collection::FenceMark] {
                let is_late = rng.random_bool(0.15);
                store
                    .driver()
                    .delay(collection, if is_late { rng.random_range(SECOND..LONGEST_DELAY) } else { MS });
            }
            let builder = Node::builder(Arc::new(store.clone())).clock(Arc::new(TokioClock::new()));
            let node = builder.replica(format!("n{}", rng.random::<u32>())).start().await.unwrap();
            // Only the returning names are also used without the setting.
            let forgets = rng.random_bool(0.8);
            let lifetime = rng.random_range(100 * MS..8 * SECOND);
            let calls = async {
                loop {
                    self.call(&node, forgets, &mut rng).await;
                    sleep(rng.random_range(MS..4 * SECOND)).await;
                }
            };
            let _: Result<(), _> = timeout(lifetime, calls).await;
            if rng.random_bool(0.5) {
                store.driver().cut();
            }
            let _ = node.shutdown(SECOND).await;
        }
    }

    async fn call(&self, node: &Node, forgets: bool, rng: &mut StdRng) {
        let name = format!("cart/{}", rng.random_range(0..RETURNING_NAMES));
        let duration = rng.random_range(MS..SECOND);
        let work = async |term: Term, is_shared| {
            self.record(&term, is_shared);
            sleep(duration).await;
            Ok::<_, BoxError>(())
        };
        let lease = node.lease(&name).ttl(TTL);
        let lease = if forgets { lease.forget_after(TIME) } else { lease };
        // A call may fail, because its requests are late.
        let _ = match rng.random_range(0..4) {
            0 if forgets => Box::pin(lease.and(self.new_order()).hold_scoped(|term| work(term, false))).await,
            1 if forgets => {
                let places = node.semaphore(name, 2).ttl(TTL).forget_after(TIME);
                Box::pin(places.hold_scoped(|_, term| work(term, false))).await
            }
            2 => Box::pin(lease.shared().hold_scoped(|term| work(term, true))).await,
            _ => Box::pin(lease.hold_scoped(|term| work(term, false))).await,
        };
    }

    /// Returns the age of the oldest order that the store still has.
    async fn oldest_order(&self) -> Duration {
        let names = self.server.names(Collection::Lease).await;
        let numbers = names.iter().filter_map(|name| name.strip_prefix("order/")?.parse::<usize>().ok());
        numbers.min().map_or(Duration::ZERO, |number| lock(&self.history).orders[number].elapsed())
    }
}

async fn names_return(cluster: &Cluster, tokens: Tokens) -> Result<(), BoxError> {
    let workload = Workload { server: Server::start(tokens).await, history: Mutex::default() };
    let until = Instant::now() + Duration::from_mins(15);
    let rng = |number| StdRng::seed_from_u64(cluster.seed() << 8 | number);
    let nodes = join_all((0..2).map(|number| workload.keep_starting_nodes(rng(number), until)));
    let size_checks = async {
        while Instant::now() < until {
            sleep(TIME).await;
            // A late request may create an order, or write it again.
            let age = workload.oldest_order().await;
            assert!(age < LONGEST_DELAY + 6 * TIME, "an order is {age:?} old");
        }
    };
    tokio::join!(nodes, size_checks);

    let history = lock(&workload.history);
    assert_eq!(history.violations, [""; 0], "I2");
    assert!(history.returns >= 20, "only {} names have returned", history.returns);
    Ok(())
}
