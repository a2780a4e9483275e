//! A group of shards in real processes, which write to one fenced log for each shard.

use leasehold::{Node, Term, shutdown};
use leasehold_testkit::process::{Process, Signal, is_role};
use leasehold_tests::{Deadline, FencedLog, Site, Verdict};
use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    time::Duration,
};

leasehold_tests::__on_stores!(
    [every_shard_is_led_again_and_no_stale_write_is_taken]
    sqlite Sqlite, redis Redis, postgres Postgres, consul Consul
);

const SHARDS: u32 = 12;
const TTL: Duration = Duration::from_secs(4);
const ROLE: &str = "shards::role_of_a_member";

/// Writes when a term begins and when it ends, without a look at the term. Only the fence token protects the log.
struct Writer(String, Term);

impl Writer {
    fn write(&self, what: &str) {
        let mut log = TcpStream::connect(&self.0).unwrap();
        log.write_all(format!("WRITE {} {what} {}\n", self.1.fence(), self.1.replica()).as_bytes()).unwrap();
        BufReader::new(log).read_line(&mut String::new()).unwrap();
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.write("end");
    }
}

#[tokio::test]
#[ignore = "a process of another test"]
async fn role_of_a_member() {
    if !is_role(ROLE) {
        return;
    }
    let [store, id, logs] = ["STORE", "ID", "LOGS"].map(|name| std::env::var(name).unwrap());
    let node = Node::builder(leasehold::connect(&store).await.unwrap()).replica(&*id).start().await.unwrap();
    let stopped = shutdown::on_signal(&node, Duration::from_secs(20));
    let group = node.shards("g", SHARDS).ttl(TTL).settle(Duration::from_millis(500));
    let joined = group.crash_witness(node.store().capabilities().crash_witness).lead(move |shard, term| {
        let writer = Writer(logs.split(' ').nth(shard as usize).unwrap().to_owned(), term);
        async move {
            writer.write("begin");
            writer.1.quiescing().await;
        }
    });
    let _shards = joined.await.unwrap();
    let _ = stopped.await.unwrap();
}

/// The fence token and the replica of each shard's worker, by the logs.
fn workers(logs: &[FencedLog]) -> Vec<(u64, String)> {
    let last = logs.iter().filter_map(|log| log.lines().pop());
    last.filter_map(|(fence, line)| Some((fence, line.strip_prefix("begin ")?.to_owned()))).collect()
}

fn wait_until_spread(logs: &[FencedLog], over: &[&str]) -> Vec<(u64, String)> {
    Deadline::within(Duration::from_secs(90)).poll(&format!("equal shares for {over:?}"), || {
        let workers = workers(logs);
        let load = |id| workers.iter().filter(|(_, replica)| replica == id).count();
        over.iter().all(|id| load(id) == logs.len() / over.len()).then_some(workers)
    })
}

fn every_shard_is_led_again_and_no_stale_write_is_taken(site: &Site) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _inside = runtime.enter();
    let logs: Vec<_> = (0..SHARDS).map(|_| FencedLog::open()).collect();
    let addresses = logs.iter().map(|log| log.address().to_string()).collect::<Vec<_>>().join(" ");
    let start = |id| {
        let variables = [("STORE", site.address()), ("ID", id), ("LOGS", &addresses)];
        Process::spawn(Process::role(ROLE).envs(variables)).unwrap()
    };
    let a = start("a");
    wait_until_spread(&logs, &["a"]);
    let [b, c, _d] = ["b", "c", "d"].map(start);
    wait_until_spread(&logs, &["a", "b", "c", "d"]);
    a.signal(Signal::TERM);
    wait_until_spread(&logs, &["b", "c", "d"]);

    // A process that is paused while it writes to a file keeps all others out, so it is paused while the test has the lock.
    let lock = || {
        let file = rusqlite::Connection::open(site.address().strip_prefix("sqlite:")?).unwrap();
        file.busy_timeout(Duration::from_secs(60)).unwrap();
        file.execute_batch("BEGIN IMMEDIATE").unwrap();
        Some(file)
    };
    let locked = lock();
    c.pause();
    drop(locked);
    b.kill();
    wait_until_spread(&logs, &["d"]);
    let is_unended = |log: &&FencedLog| {
        let last = log.journal().into_iter().rfind(|entry| entry.text.ends_with(" c"));
        last.is_some_and(|entry| entry.text == "begin c")
    };
    let unended: Vec<_> = logs.iter().filter(is_unended).map(|log| (log, log.journal().len())).collect();
    c.resume();
    for (log, before) in unended {
        let late = log.wait_behind(before, "the paused worker's write", |entry| entry.text == "end c");
        assert!(matches!(late.verdict, Verdict::Stale { .. }), "I1: {late:?}");
    }
    wait_until_spread(&logs, &["c", "d"]);

    let locked = lock();
    if locked.is_none() {
        site.server().pause();
    }
    Deadline::patient().poll("the end of all workers", || workers(&logs).is_empty().then_some(()));
    if locked.is_none() {
        site.server().resume();
    }
    drop(locked);
    Deadline::within(Duration::from_secs(90)).poll("several settle times without a move", || {
        let before = wait_until_spread(&logs, &["c", "d"]);
        std::thread::sleep(TTL / 2);
        (workers(&logs) == before).then_some(())
    });
    for log in &logs {
        let mut begun = BTreeMap::new();
        for entry in log.journal().into_iter().filter(|entry| entry.text.starts_with("begin")) {
            assert_eq!(begun.insert(entry.fence, entry.text), None, "I2");
        }
    }
}
