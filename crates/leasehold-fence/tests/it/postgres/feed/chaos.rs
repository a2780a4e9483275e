//! Three processes consume under faults in a random order, and each record arrives once and in order.
//!
//! `LEASEHOLD_SEED` selects another order, other victims and other records.

use super::{
    ledger::Worker,
    stage::{STARTED, create_tables},
    streams::Streams,
};
use crate::postgres::support::{ADAPTERS, Endpoint, server};
use leasehold::Node;
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    postgres::{Postgres, PostgresServer, framing},
    process::{Process, is_role},
    steps::{PATIENCE, eventually},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};
use std::{env, io, os::unix::process::CommandExt, process::Stdio, time::Duration};
use tokio::{sync::watch, time::sleep};

const ROLE: &str = "postgres::feed::chaos::role_of_replica";
const SHARDS: u32 = 12;
const REPLICAS: usize = 3;
/// How often each fault occurs.
const ROUNDS: usize = 2;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Pause,
    RollingDeploy,
    DatabaseCrash,
    CutCommits,
    LossyFailover,
}

struct Fleet<'a> {
    rng: StdRng,
    streams: &'a Streams,
    primary: PostgresServer,
    endpoint: Endpoint,
    /// Between the replicas and the endpoint.
    proxy: Proxy,
    replicas: Vec<Process>,
    starts: usize,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a process that another test starts"]
async fn role_of_replica() {
    if !is_role(ROLE) {
        return;
    }
    let [adapter, postgres, redis] = ["ADAPTER", "POSTGRES", "REDIS"].map(|name| env::var(name).unwrap());
    let worker = Worker::new(ADAPTERS[adapter.parse::<usize>().unwrap()], postgres.parse().unwrap(), &redis);
    let node = Node::connect(&redis).await.unwrap();
    let group = node.shards("ledger", SHARDS).ttl(Duration::from_secs(4)).settle(Duration::from_secs(1));
    let group = group.lead(move |shard, term| worker.clone().consume(shard, term)).await.unwrap();
    let commands = tokio::task::spawn_blocking(move || {
        for _ in io::stdin().lines() {
            println!("leads {}", group.leading().len());
        }
        group
    });
    let _group = commands.await.unwrap();
    let _ = node.shutdown(PATIENCE).await;
}

impl Fleet<'_> {
    /// The clients take turns.
    fn start_replica(&mut self) -> Process {
        self.starts += 1;
        let mut command = Process::role(ROLE);
        command.env("ADAPTER", (self.starts % ADAPTERS.len()).to_string());
        command.env("POSTGRES", self.proxy.addr().to_string()).env("REDIS", self.streams.server.url());
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Process::spawn_as_given(&mut command).unwrap()
    }

    async fn until_leading(&mut self, index: usize) {
        let replica = &mut self.replicas[index];
        eventually("a replica that has shards", async || {
            replica.write_line("").unwrap();
            replica.line("leads", PATIENCE).await != "leads 0"
        })
        .await;
    }

    async fn choose_victim(&mut self) -> usize {
        let index = self.rng.random_range(0..REPLICAS);
        self.until_leading(index).await;
        index
    }

    /// Waits until every shard has committed a record that is added now.
    async fn until_all_shards_work(&self) {
        self.streams.add(0..SHARDS, 1).await;
        self.streams.until_reached(&self.primary).await;
    }

    async fn suffer(&mut self, fault: Fault) {
        match fault {
            Fault::Kill => {
                let victim = self.choose_victim().await;
                self.replicas[victim].kill();
                self.replicas[victim] = self.start_replica();
            }
            Fault::Pause => {
                let victim = self.choose_victim().await;
                self.replicas[victim].pause();
                self.until_all_shards_work().await;
                self.replicas[victim].resume();
            }
            Fault::RollingDeploy => {
                for index in 0..REPLICAS {
                    let replica = &mut self.replicas[index];
                    replica.close_input();
                    assert!(replica.exit(2 * PATIENCE).await.success(), "{}", replica.report());
                    self.replicas[index] = self.start_replica();
                    self.until_leading(index).await;
                }
            }
            Fault::DatabaseCrash => {
                self.primary.kill().await;
                self.primary.restart().await.unwrap();
            }
            Fault::CutCommits => {
                for _ in 0..20 {
                    self.cut_a_commit().await;
                }
            }
            Fault::LossyFailover => self.fail_over().await,
        }
        self.until_all_shards_work().await;
    }

    async fn cut_a_commit(&mut self) {
        let broken = self.proxy.broken();
        match self.rng.random_range(0..5) {
            0..2 => self.proxy.lose_reply_to(1, "COMMIT\0"),
            2..4 => self.proxy.cut_after(1, "COMMIT\0"),
            // This loses a request at any point of a transaction.
            _ => self.proxy.truncate(Direction::Up, self.rng.random_range(1..1500)),
        }
        eventually("a cut", async || self.proxy.broken() > broken).await;
        self.proxy.heal();
    }

    async fn fail_over(&mut self) {
        const COUNT: &str = "SELECT count(*) FROM entry";
        let mut standby = Postgres::new().standby_of(&self.primary).start().await.unwrap();
        standby.stop().await;
        self.until_all_shards_work().await;
        let committed: u64 = self.primary.sql(COUNT).parse().unwrap();
        self.primary.kill().await;
        standby.restart().await.unwrap();
        standby.promote();
        let lost = committed - standby.sql(COUNT).parse::<u64>().unwrap();
        assert!(lost >= SHARDS.into(), "{lost}");
        println!("the failover has lost at least {lost} records");
        self.endpoint.point_at(standby.addr());
        self.primary = standby;
    }
}

async fn produce(streams: &Streams, mut rng: StdRng, is_done: &watch::Sender<bool>) {
    while !*is_done.borrow() {
        let shard = rng.random_range(0..SHARDS);
        streams.add(shard..shard + 1, rng.random_range(1..=12)).await;
        sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL"]
async fn extended_each_record_arrives_once_and_in_order() {
    use Fault::{CutCommits, DatabaseCrash, Kill, LossyFailover, Pause, RollingDeploy};
    let seed = env::var("LEASEHOLD_SEED").map_or(1, |seed| seed.parse().unwrap());
    let streams = Streams::start().await;
    let primary = server().await;
    create_tables(&primary);
    let endpoint = Endpoint::start(primary.addr()).await;
    let proxy = Proxy::framed(endpoint.addr, framing()).await.unwrap();
    let rng = StdRng::seed_from_u64(seed);
    let mut fleet =
        Fleet { rng, streams: &streams, primary, endpoint, proxy, replicas: Vec::new(), starts: 0 };
    fleet.replicas = (0..REPLICAS).map(|_| fleet.start_replica()).collect();
    fleet.primary.until(STARTED, &SHARDS.to_string()).await;

    let mut faults = [Kill, Pause, RollingDeploy, DatabaseCrash, CutCommits, LossyFailover].repeat(ROUNDS);
    faults.shuffle(&mut fleet.rng);
    let is_done = watch::Sender::new(false);
    tokio::join!(produce(&streams, StdRng::seed_from_u64(!seed), &is_done), async {
        for fault in faults {
            println!("{fault:?}");
            fleet.suffer(fault).await;
        }
        is_done.send_replace(true);
    });
    streams.assert_copied(&fleet.primary).await;
    println!("{} records, {} cuts", fleet.primary.sql("SELECT count(*) FROM entry"), fleet.proxy.broken());
}
