//! Servers for the program, and what keeps them.

use crate::launch::{leasehold, output};
use leasehold_testkit::{
    etcd::{Etcd, EtcdServer},
    faults::{Framing, Proxy},
    postgres::{Postgres, PostgresServer, framing},
    redis::{Redis, RedisServer},
};
use std::process::Command;
use tokio::runtime::Runtime;

/// A server and its runtime.
pub struct Host<S> {
    pub server: S,
    pub runtime: Runtime,
}

pub fn redis(redis: Redis) -> Host<RedisServer> {
    let runtime = Runtime::new().unwrap();
    Host { server: runtime.block_on(redis.start()).unwrap(), runtime }
}

pub fn etcd(etcd: Etcd) -> Host<EtcdServer> {
    let runtime = Runtime::new().unwrap();
    Host { server: runtime.block_on(etcd.start()).unwrap(), runtime }
}

/// With the layout made.
pub fn postgres(postgres: Postgres) -> Host<PostgresServer> {
    let runtime = Runtime::new().unwrap();
    let server = runtime.block_on(postgres.start()).unwrap();
    let (code, out, err) = output(&mut on(&server.url(), &["doctor", "--migrate"]));
    assert_eq!(code, 0, "{out}{err}");
    Host { server, runtime }
}

/// A proxy before the server, and the address of the store behind it.
impl Host<PostgresServer> {
    pub fn behind_a_proxy(&self) -> (Proxy, String) {
        let proxy = self.runtime.block_on(Proxy::framed(self.server.addr(), framing())).unwrap();
        let url = self.server.url_at(proxy.addr());
        (proxy, url)
    }
}

impl Host<RedisServer> {
    pub fn behind_a_proxy(&self) -> (Proxy, String) {
        let proxy = self.runtime.block_on(Proxy::framed(self.server.addr(), Framing::Resp)).unwrap();
        let url = format!("redis://{}", proxy.addr());
        (proxy, url)
    }
}

impl Host<EtcdServer> {
    pub fn behind_a_proxy(&self) -> (Proxy, String) {
        let proxy = self.runtime.block_on(Proxy::start(self.server.addr())).unwrap();
        let url = format!("etcd://{}", proxy.addr());
        (proxy, url)
    }
}

/// The program on a store.
pub fn on(url: &str, args: &[&str]) -> Command {
    let mut command = leasehold();
    command.env("LEASEHOLD_STORE", url).args(args);
    command
}

/// A lease as `status` tells it.
pub fn status(url: &str, lease: &str) -> serde_json::Value {
    let (code, out, err) = output(&mut on(url, &["status", lease, "--json"]));
    assert_eq!(code, 0, "{err}");
    serde_json::from_str(&out).unwrap()
}
