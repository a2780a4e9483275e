//! A service as in production: replicas with leases and entities in PostgreSQL, mutual TLS, and a page for Prometheus each.

use crate::cluster::{MINUTE, SECOND};
use futures_util::future::join_all;
use leasehold::{BoxError, Node, shards::Shards};
use leasehold_entity::{Entities, Entity, Run, Storage, Task, Turn};
use leasehold_otel::Telemetry;
use leasehold_service::{CallError, Network, Transport, protocol};
use leasehold_testkit::{
    postgres::PostgresServer,
    steps::{PATIENCE, eventually, poll},
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    fs,
    io::{Read, Write},
    net::TcpStream,
    time::{Duration, UNIX_EPOCH},
};
use tempfile::TempDir;
use tokio::time::sleep;

const SHARDS: u32 = 4;
const HOST: &str = "shop.test";

#[derive(Default, Serialize, Deserialize)]
struct Order {
    changes: u32,
    is_broken: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Msg {
    Work,
    Fail,
    Slow,
    /// Sets an alarm and a timer, and starts a task.
    Plan {
        is_broken: bool,
    },
    SendPoison,
}

protocol!(Msg, name = "order");

impl Entity for Order {
    const KIND: &str = "order";
    type Protocol = Msg;
    type Shared = ();

    async fn handle(&mut self, request: Msg, turn: &mut Turn<Self>) -> Result<(), BoxError> {
        match request {
            Msg::Work => self.changes += 1,
            Msg::Fail => return Err("a bug".into()),
            Msg::Slow => sleep(SECOND / 2).await,
            Msg::Plan { is_broken } => {
                self.is_broken = is_broken;
                turn.alarm_in(Duration::ZERO);
                turn.timer("timer", Duration::ZERO, if is_broken { Msg::Fail } else { Msg::Work });
                turn.start("task", Charge { is_broken });
            }
            Msg::SendPoison => turn.send::<Self>("receiver", Msg::Fail),
        }
        Ok(())
    }

    async fn alarm(&mut self, _: &mut Turn<Self>) -> Result<(), BoxError> {
        if self.is_broken { Err("a bug".into()) } else { Ok(()) }
    }
}

#[derive(Serialize, Deserialize)]
struct Charge {
    is_broken: bool,
}

impl Task for Charge {
    const KIND: &str = "charge";
    type Entity = Order;

    async fn run(self, _: &Run<Order>) -> Result<Msg, BoxError> {
        if self.is_broken { Err("declined".into()) } else { Ok(Msg::Work) }
    }
}

/// What the replicas of one service share.
pub(super) struct Site {
    /// Of the database, and of the role that the leases use.
    name: String,
    pub(super) leases: String,
    pub(super) entities: String,
    pub(super) ttl: Duration,
    pub(super) weight: u16,
    files: TempDir,
    authority: CertifiedIssuer<'static, KeyPair>,
    key: KeyPair,
}

impl Site {
    pub(super) async fn new(server: &PostgresServer, name: &str) -> Self {
        server.sql(&format!("CREATE ROLE {name} LOGIN SUPERUSER"));
        server.sql(&format!("CREATE DATABASE {name}"));
        let url = format!("postgres://{name}@{}/{name}", server.addr());
        leasehold::migrate(&url).await.unwrap();
        let mut authority = CertificateParams::default();
        authority.distinguished_name.push(DnType::CommonName, "authority");
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
        let (files, key) = (tempfile::tempdir().unwrap(), KeyPair::generate().unwrap());
        fs::write(files.path().join("ca"), authority.pem()).unwrap();
        fs::write(files.path().join("key"), key.serialize_pem()).unwrap();
        let (name, entities) = (name.into(), url.clone());
        let site = Self { name, leases: url, entities, ttl: 30 * SECOND, weight: 1, files, authority, key };
        site.issue(60);
        site
    }

    /// Replaces the certificate with one that expires in so many days.
    pub(super) fn issue(&self, days: i64) {
        let mut wanted = CertificateParams::new([HOST.to_owned()]).unwrap();
        let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
        wanted.not_after =
            date_time_ymd(1970, 1, 1) + Duration::from_secs(now.saturating_add_signed(days * 86_400));
        let pem = wanted.signed_by(&self.key, &self.authority).unwrap().pem();
        fs::write(self.files.path().join("cert"), pem).unwrap();
    }

    fn transport(&self) -> Transport {
        let [ca, cert, key] = ["ca", "cert", "key"].map(|file| self.files.path().join(file));
        Transport::mutual_tls(ca, cert, key, HOST).unwrap()
    }

    pub(super) fn sql(&self, server: &PostgresServer, statements: &str) {
        let mut psql = std::process::Command::new(server.flavour().bin().unwrap().join("psql"));
        let url = format!("postgres://postgres@{}/{}", server.addr(), self.name);
        assert!(
            psql.args(["--no-psqlrc", "--quiet", "--command", statements, &url]).status().unwrap().success()
        );
    }

    pub(super) async fn replica(&self, id: &str) -> Replica {
        let telemetry = Telemetry::builder("shop").prometheus(([127, 0, 0, 1], 0).into()).start().unwrap();
        let store = leasehold::connect(&self.leases).await.unwrap();
        let node = telemetry.observe(Node::builder(store)).replica(id).start().await.unwrap();
        let network = Network::builder(&node, self.transport()).listen("127.0.0.1:0").start().await.unwrap();
        let host = Storage::install(&self.entities).await.unwrap().host::<Order>(());
        // Some metrics appear with the first renewal.
        let renew_every = (self.ttl / 3).min(10 * SECOND);
        let group = node
            .shards("orders", SHARDS)
            .ttl(self.ttl)
            .renew_every(renew_every)
            .settle(Duration::ZERO)
            .weight(self.weight);
        let shards = host.task::<Charge>().max_failures(1).serve(&network, group).await.unwrap();
        Replica { telemetry, node, _network: network, shards }
    }

    /// Starts one or two replicas, and returns when calls succeed.
    pub(super) async fn open(self, replicas: usize) -> Shop {
        let replicas = join_all(["a", "b"][..replicas].iter().map(|id| self.replica(id))).await;
        let orders = self.caller(&replicas[0]).await;
        let shop = Shop { site: self, replicas, orders };
        eventually("calls succeed", async || shop.call(Msg::Work, MINUTE).await.is_empty()).await;
        shop
    }

    /// It has no connections yet.
    pub(super) async fn caller(&self, on: &Replica) -> Entities<Msg> {
        let network = Network::builder(&on.node, self.transport()).start().await.unwrap();
        Entities::new(&network, "orders", SHARDS).unwrap()
    }
}

pub(super) struct Replica {
    telemetry: Telemetry,
    node: Node,
    _network: Network,
    pub(super) shards: Shards,
}

impl Replica {
    /// The status and the text of a page.
    pub(super) fn get(&self, path: &str) -> (u16, String) {
        let (mut stream, mut answer) =
            (TcpStream::connect(self.telemetry.metrics_address().unwrap()).unwrap(), String::new());
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        stream.read_to_string(&mut answer).unwrap();
        (answer[9..12].parse().unwrap(), answer.split_once("\r\n\r\n").unwrap().1.into())
    }
}

pub(super) struct Shop {
    pub(super) site: Site,
    pub(super) replicas: Vec<Replica>,
    pub(super) orders: Entities<Msg>,
}

impl Shop {
    /// Calls several keys, and returns the errors.
    pub(super) async fn call(&self, request: Msg, timeout: Duration) -> Vec<CallError> {
        let call =
            async |key: u32| self.orders.key(key.to_string()).timeout(timeout).tell(request).await.err();
        join_all((0..8).map(call)).await.into_iter().flatten().collect()
    }

    /// Waits until all calls fail, with an error that has these words.
    pub(super) async fn fails_with(&self, request: Msg, timeout: Duration, words: &[&str]) {
        poll(&format!("all calls fail with {words:?}"), async || {
            let errors: Vec<_> = self.call(request, timeout).await.iter().map(ToString::to_string).collect();
            println!("{}: {:?}", self.site.name, errors.iter().collect::<BTreeSet<_>>());
            let named = errors.iter().filter(|error| words.iter().all(|word| error.contains(word)));
            (named.count() == 8).then_some(())
        })
        .await;
    }

    /// The metrics of each replica.
    pub(super) fn scrape(&self) -> Vec<String> {
        self.replicas.iter().map(|replica| replica.get("/metrics").1).collect()
    }

    /// Waits until so many replicas have a series with these words, and returns that scrape.
    pub(super) async fn until_reported(&self, replicas: usize, words: &[&str]) -> Vec<String> {
        poll(&format!("{replicas} report {words:?}"), async || {
            // A scrape is dear.
            sleep(SECOND / 2).await;
            Some(self.scrape())
                .filter(|pages| pages.iter().filter(|page| reports(page, words)).count() >= replicas)
        })
        .await
    }
}

/// Whether a series with these words is above 0.
pub(super) fn reports(page: &str, words: &[&str]) -> bool {
    let mut series = page.lines().filter(|line| !line.starts_with('#') && !line.ends_with(" 0"));
    series.any(|line| words.iter().all(|word| line.contains(word)))
}
