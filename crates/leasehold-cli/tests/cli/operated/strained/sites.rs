//! One server of each kind, with its secret in a file.

use super::super::servers::on;
use crate::launch::output;
use leasehold_testkit::{
    consul::Consul, etcd::Etcd, postgres::Postgres, redis::Redis, s3::S3, zookeeper::ZooKeeper,
};
use std::{fs, net::SocketAddr, path::PathBuf, process::Command};
use tempfile::TempDir;
use tokio::runtime::Runtime;

pub const RIGHT: &str = "canary-token";

pub struct Site {
    pub kind: &'static str,
    pub addr: SocketAddr,
    pub is_plain_http: bool,
    /// Makes clients log in again, where closing their connections does not. It owns the server.
    pub log_out: Box<dyn Fn() + Sync>,
    /// The address, and a configuration file that it may name, with `ADDR`, `DIR` and `CONFIG` to fill in.
    url: String,
    config: String,
    dir: TempDir,
}

impl Site {
    fn new<S: Send + 'static>(
        kind: &'static str,
        url: &str,
        addr: SocketAddr,
        server: S,
        log_out: fn(&S),
    ) -> Self {
        let server = std::sync::Mutex::new(server);
        let log_out = Box::new(move || log_out(&server.lock().unwrap()));
        let (url, dir) = (format!("{kind}:{url}"), tempfile::tempdir().unwrap());
        let is_plain_http = ["consul", "s3"].contains(&kind);
        let site = Self { kind, addr, is_plain_http, log_out, url, config: String::new(), dir };
        site.set_secret(RIGHT);
        site
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn set_secret(&self, secret: &str) {
        fs::write(self.path("next"), secret).unwrap();
        fs::rename(self.path("next"), self.path("secret")).unwrap();
    }

    /// The program with a script, by way of an address.
    pub fn run(&self, way: SocketAddr, words: &str, script: &str) -> Command {
        let mut command = self.program(way, words);
        command.args(["--", "sh", "-c", script]);
        command
    }

    pub fn program(&self, way: SocketAddr, words: &str) -> Command {
        let fill = |text: &str| {
            text.replace("ADDR", &way.to_string()).replace("DIR", self.dir.path().to_str().unwrap())
        };
        let (_, config) = tempfile::NamedTempFile::new_in(&self.dir).unwrap().keep().unwrap();
        fs::write(&config, fill(&self.config)).unwrap();
        let mut command = on(&fill(&self.url).replace("CONFIG", config.to_str().unwrap()), &[]);
        command.env("AWS_ACCESS_KEY_ID", S3::KEY_ID).env("AWS_SECRET_ACCESS_KEY", S3::SECRET);
        command.args(words.split(' '));
        command
    }
}

pub fn all(runtime: &Runtime) -> Vec<Site> {
    let login = "//app@ADDR?password_file=DIR/secret";
    let redis = runtime.block_on(Redis::new().password(RIGHT).start()).unwrap();
    let postgres = runtime.block_on(Postgres::new().password(RIGHT).start()).unwrap();
    output(&mut on(&postgres.url(), &["doctor", "--migrate"]));
    let etcd = runtime.block_on(Etcd::new().password(RIGHT).start()).unwrap();
    // As with ZooKeeper's usual tick of 2 s.
    let zookeeper = runtime.block_on(ZooKeeper::new().setting("maxSessionTimeout=40000").start()).unwrap();
    let consul = runtime.block_on(Consul::new().in_memory().token(RIGHT).start()).unwrap();
    let s3 = runtime.block_on(S3::start()).unwrap();
    vec![
        Site::new("redis", "//ADDR?password_file=DIR/secret", redis.addr(), redis, |_| ()),
        Site::new(
            "postgres",
            "//postgres@ADDR/postgres?password_file=DIR/secret",
            postgres.addr(),
            postgres,
            |_| (),
        ),
        Site::new("etcd", login, etcd.addr(), etcd, |etcd| {
            etcd.ctl(&["user", "delete", "app"]);
            etcd.ctl(&["user", "add", &format!("app:{RIGHT}")]);
            etcd.ctl(&["user", "grant-role", "app", "app"]);
        }),
        Site::new("zookeeper", login, zookeeper.addr(), zookeeper, |_| ()),
        Site::new("consul", "//ADDR?token_file=DIR/secret", consul.addr(), consul, |_| ()),
        Site::new("s3", "//leasehold?endpoint=http://ADDR", s3.addr(), s3, |_| ()),
        #[cfg(feature = "kubernetes")]
        kubernetes(runtime),
    ]
}

/// Its credential plugin is slow, until the file `hurry` exists. Only a refusal ends a wrong token.
#[cfg(feature = "kubernetes")]
fn kubernetes(runtime: &Runtime) -> Site {
    let server = runtime.block_on(leasehold_testkit::kube_apiserver::KubeApiServer::start()).unwrap();
    let config = fs::read_to_string(server.kubeconfig(server.addr(), RIGHT)).unwrap();
    let exec = "exec: { apiVersion: client.authentication.k8s.io/v1, command: sh, args: [DIR/plugin] }";
    let config =
        config.replace(&server.addr().to_string(), "ADDR").replace(&format!("token: \"{RIGHT}\""), exec);
    let site = Site::new("kubernetes", "default?kubeconfig=CONFIG", server.addr(), server, |_| ());
    let plugin = r#"
        cd "${0%/*}"; token=$(cat secret) life=40
        if [ -e hurry ]; then life=4; else sleep 2.5; fi
        [ "$token" = wrong ] && life=9999
        echo "{\"status\": {\"token\": \"$token\", \"expirationTimestamp\": \"$(date -u -d "$life sec" +%FT%TZ)\"}}""#;
    fs::write(site.path("plugin"), plugin).unwrap();
    Site { config, ..site }
}
