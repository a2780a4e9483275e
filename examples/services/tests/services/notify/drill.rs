//! Three processes on Redis and PostgreSQL go through a rolling deploy, a kill, a pause, and a restart of each server.

use super::{Replica, client};
use futures_util::future::join_all;
use leasehold_testkit::{
    postgres::{Postgres, PostgresServer},
    redis::Redis,
    steps::{PATIENCE, count_down, eventually, within},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    time::Duration,
};
use tokio::time::sleep;

/// They cover all 16 partitions.
const USERS: usize = 16;
/// A request may have to wait for the lease of a paused replica.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The clients, and the load balancer in front of the replicas.
#[derive(Default)]
struct Traffic {
    /// The URLs of all replicas, and of those that have passed their last probe.
    replicas: RefCell<BTreeSet<String>>,
    ready: RefCell<BTreeSet<String>>,
    requests: Cell<usize>,
    failures: RefCell<Vec<String>>,
    is_over: Cell<bool>,
}

impl Traffic {
    async fn probe(&self) {
        let client = client();
        while !self.is_over.get() {
            let replicas = self.replicas.borrow().clone();
            let probes = replicas.into_iter().map(async |url| {
                let response =
                    client.get(format!("{url}/readyz")).timeout(Duration::from_secs(3)).send().await;
                response.is_ok_and(|response| response.status().is_success()).then_some(url)
            });
            self.ready.replace(join_all(probes).await.into_iter().flatten().collect());
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Sends one request to the next ready replica, never repeats it, and returns whether it has succeeded.
    async fn send(&self, request: impl Fn(&str) -> reqwest::RequestBuilder) -> bool {
        eventually("a replica is ready", async || !self.ready.borrow().is_empty()).await;
        let number = self.requests.replace(self.requests.get() + 1);
        let url = self.ready.borrow().iter().cycle().nth(number % 6).unwrap().clone();
        let response = request(&url).timeout(REQUEST_TIMEOUT).send().await;
        let result = response.and_then(reqwest::Response::error_for_status);
        result.map_err(|error| self.failures.borrow_mut().push(format!("{error:?}"))).is_ok()
    }

    /// Sends numbered notifications, and returns the numbers that were accepted and those that have failed.
    async fn act_as(&self, user: &str) -> (Vec<u64>, Vec<u64>) {
        let client = client();
        let mute = |url: &str| client.put(format!("{url}/users/{user}/muted")).body("ads");
        assert!(self.send(mute).await, "{:?}", self.failures);
        let mut accepted = Vec::new();
        let mut failed = Vec::new();
        for number in (0..).take_while(|_| !self.is_over.get()) {
            let post = |url: &str, topic| client.post(format!("{url}/users/{user}/topics/{topic}"));
            let is_accepted = self.send(|url| post(url, "news").body(format!("{number}"))).await;
            if is_accepted { &mut accepted } else { &mut failed }.push(number);
            if number % 5 == 0 {
                self.send(|url| post(url, "ads").body("muted")).await;
                self.send(mute).await;
            }
            sleep(Duration::from_millis(200)).await;
        }
        (accepted, failed)
    }

    async fn add(&self, replica: &Replica) {
        self.replicas.borrow_mut().insert(replica.url.clone());
        eventually("the new replica is ready", async || self.ready.borrow().contains(&replica.url)).await;
    }

    /// Prints the counts since the last call, and returns the failures.
    fn end_phase(&self, name: &str) -> Vec<String> {
        let failures = self.failures.take();
        println!("{name}: {} requests, {} failed", self.requests.take(), failures.len());
        failures
    }
}

/// Waits until each user has got ten more notifications.
async fn until_all_advance(database: &PostgresServer) {
    let last = database.session().sql("SELECT coalesce(max(number), 0) FROM inbox").await;
    let sql = format!(
        "SELECT count(*) FROM (SELECT FROM inbox WHERE number > {last} GROUP BY name HAVING count(*) >= 10) AS users"
    );
    database.until(&sql, &USERS.to_string()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn extended_each_accepted_notification_is_delivered_once_and_in_order_through_a_deploy_and_faults() {
    let dir = tempfile::tempdir().unwrap();
    let mut database = Postgres::new().start().await.unwrap();
    let mut redis = Redis::new().appendonly("always").start().await.unwrap();
    let (database_url, redis_url) = (database.url(), redis.url());
    let store = format!("{database_url}?migrate=true");
    let variables = [
        ("LEASEHOLD_STORE", &*store),
        ("LEASEHOLD_STOP_DELAY", "5s"),
        ("DATABASE_URL", &database_url),
        ("REDIS_URL", &redis_url),
    ];
    let start = async || Replica::start(dir.path(), &variables).await;
    let layout = leasehold::shards::Layout::new("notify", 16).unwrap();
    let user_in = |shard| (0..).map(|n| format!("user{n}")).find(|user| layout.shard_of(user) == shard);
    let users: Vec<_> = (0..16).filter_map(user_in).collect();

    let traffic = Traffic::default();
    let mut replicas = join_all([start(), start(), start()]).await;
    let operate = async {
        join_all(replicas.iter().map(|replica| traffic.add(replica))).await;
        until_all_advance(&database).await;

        for replica in &mut replicas {
            let new = start().await;
            traffic.add(&new).await;
            std::mem::replace(replica, new).stop().await;
        }
        until_all_advance(&database).await;
        assert_eq!(traffic.end_phase("the start and the deploy"), [""; 0]);

        replicas[0].process.kill();
        replicas[0].process.exit(PATIENCE).await;
        until_all_advance(&database).await;
        replicas[0] = start().await;
        traffic.add(&replicas[0]).await;
        traffic.end_phase("the kill");

        // All users advance only once the leases of the paused replica have expired.
        replicas[1].process.pause();
        until_all_advance(&database).await;
        replicas[1].process.resume();
        until_all_advance(&database).await;
        traffic.end_phase("the pause");

        database.stop().await;
        eventually("a request has failed", async || !traffic.failures.borrow().is_empty()).await;
        database.restart().await.unwrap();
        until_all_advance(&database).await;
        traffic.end_phase("the restart of PostgreSQL");

        redis.kill().await;
        eventually("a request has failed", async || !traffic.failures.borrow().is_empty()).await;
        redis.restart().await.unwrap();
        until_all_advance(&database).await;
        traffic.end_phase("the restart of Redis");
        traffic.is_over.set(true);
    };
    let clients = join_all(users.iter().map(|user| traffic.act_as(user)));
    let ((), (), sent) = tokio::join!(operate, traffic.probe(), clients);

    for (user, (accepted, failed)) in users.iter().zip(&sent) {
        let inbox = || -> Vec<u64> {
            let texts =
                database.sql(&format!("SELECT text FROM inbox WHERE name = '{user}' ORDER BY number"));
            texts.lines().map(|text| text.parse().expect("a muted notification was delivered")).collect()
        };
        let missing = async || {
            let inbox = inbox();
            accepted.iter().filter(|number| !inbox.contains(number)).count()
        };
        count_down("accepted notifications", missing).await;
        // A failed request may have taken effect, even late, but only once.
        let inbox = inbox();
        assert_eq!(BTreeSet::from_iter(&inbox).len(), inbox.len(), "{user} has got one twice: {inbox:?}");
        assert_eq!(&Vec::from_iter(inbox.into_iter().filter(|n| !failed.contains(n))), accepted, "{user}");
    }
    assert_eq!(database.sql("SELECT source, error FROM leasehold.progress WHERE error IS NOT NULL"), "");
    let accepted: usize = sent.iter().map(|(accepted, _)| accepted.len()).sum();
    println!("{accepted} accepted, and {} in the inboxes", database.sql("SELECT count(*) FROM inbox"));
    within(join_all(replicas.iter_mut().map(Replica::stop))).await;
}
