//! A store on a server, as a deployment sees it: an address, with its secret in a file.

pub use crate::{bucket::start as bucket, kubernetes::start as kubernetes};

use crate::launch::{block_on, on};
use leasehold_testkit::{
    consul::{Consul, ConsulServer},
    etcd::{Etcd, EtcdServer},
    faults::Proxy,
    postgres::{Postgres, PostgresServer},
    redis::{Redis, RedisServer},
    s3::S3,
    zookeeper::{ZooKeeper, ZooKeeperServer},
};
use std::{fs, net::SocketAddr, path::PathBuf, process::Command};
use tempfile::TempDir;

/// The password or token of every site. No output may contain `canary`.
pub const SECRET: &str = "canary-token";

pub struct Site {
    pub scheme: &'static str,
    pub addr: SocketAddr,
    /// The address, and a configuration file that it may name, with `ADDR`, `DIR` and `CONFIG` to fill in.
    url: &'static str,
    config: String,
    dir: TempDir,
}

impl Site {
    pub fn new(url: &'static str, addr: SocketAddr) -> Self {
        let (scheme, dir) = (url.split_once(':').unwrap().0, tempfile::tempdir().unwrap());
        let site = Self { scheme, addr, url, config: String::new(), dir };
        site.set_secret(SECRET);
        site
    }

    pub fn with_config(self, config: String) -> Self {
        Self { config, ..self }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn set_secret(&self, secret: &str) {
        fs::write(self.path("next"), secret).unwrap();
        fs::rename(self.path("next"), self.path("secret")).unwrap();
    }

    pub fn proxy(&self) -> Proxy {
        block_on(Proxy::start(self.addr)).unwrap()
    }

    /// The address of the store by way of `way`, which is the server or a proxy. It has the default time limits.
    pub fn url(&self, way: SocketAddr) -> String {
        let fill = |text: &str| {
            text.replace("ADDR", &way.to_string()).replace("DIR", self.dir.path().to_str().unwrap())
        };
        let (_, config) = tempfile::NamedTempFile::new_in(&self.dir).unwrap().keep().unwrap();
        fs::write(&config, fill(&self.config)).unwrap();
        fill(self.url).replace("CONFIG", config.to_str().unwrap())
    }

    /// The program with a shell script.
    pub fn run(&self, way: SocketAddr, words: &str, script: &str) -> Command {
        let mut command = self.program(way, words);
        command.args(["--", "sh", "-c", script]);
        command
    }

    pub fn program(&self, way: SocketAddr, words: &str) -> Command {
        let mut command = on(&self.url(way), &Vec::from_iter(words.split(' ')));
        command.env("AWS_ACCESS_KEY_ID", S3::KEY_ID).env("AWS_SECRET_ACCESS_KEY", S3::SECRET);
        command
    }
}

/// An address with time limits that no stall reaches.
pub fn patient(url: &str) -> String {
    let connect = match url.split_once(':').unwrap().0 {
        "postgres" => "&connect_timeout=30",
        "redis" | "etcd" => "&timeout=30s",
        _ => "",
    };
    format!("{url}{}response_timeout=30s{connect}", if url.contains('?') { '&' } else { '?' })
}

pub fn consul() -> (Site, ConsulServer) {
    let server = block_on(Consul::new().in_memory().token(SECRET).start()).unwrap();
    (Site::new("consul://ADDR?token_file=DIR/secret", server.addr()), server)
}

pub fn etcd() -> (Site, EtcdServer) {
    let server = block_on(Etcd::new().password(SECRET).start()).unwrap();
    (Site::new("etcd://app@ADDR?password_file=DIR/secret", server.addr()), server)
}

pub fn redis() -> (Site, RedisServer) {
    let server = block_on(Redis::new().password(SECRET).start()).unwrap();
    (Site::new("redis://ADDR?password_file=DIR/secret", server.addr()), server)
}

pub fn zookeeper() -> (Site, ZooKeeperServer) {
    // As with ZooKeeper's usual tick of 2 s.
    let server =
        block_on(ZooKeeper::new().password(SECRET).setting("maxSessionTimeout=40000").start()).unwrap();
    (Site::new("zookeeper://app@ADDR?password_file=DIR/secret", server.addr()), server)
}

pub fn postgres() -> (Site, PostgresServer) {
    let server = crate::postgres::migrated(Postgres::new().password(SECRET));
    (Site::new("postgres://postgres@ADDR/postgres?password_file=DIR/secret", server.addr()), server)
}
