//! Reads the URL of a [`Connection`](super::Connection), and builds the clients of its servers.

use ::redis::{
    Client, ClientTlsConfig, ConnectionAddr, ConnectionInfo, IntoConnectionInfo, RedisConnectionInfo,
    RedisResult, TlsCertificates, TlsMode, cluster::ClusterClient, io::tcp::TcpSettings,
};
use leasehold_core::{
    StoreErrorKind,
    driver::address::{Host, Login, Parameters, Secret, Tls, decode, normalize, refuse, warn_once},
};
use std::time::Duration;

/// These concern only a store of leases, whose URL may be used here too.
const STORE_PARAMETERS: &str = "prefix wait wait_timeout session_poll timeout response_timeout";
/// The pauses between the retries of a Cluster's client. By default, they grow to minutes.
const MIN_RETRY_MILLIS: u64 = 50;
const MAX_RETRY_MILLIS: u64 = 1_000;
const FORMS: &str = "the URL of a Redis resource must be redis://HOST:PORT/DB, redis+sentinel://HOST,HOST/NAME/DB or redis+cluster://HOST,HOST";

pub(super) struct Url {
    pub(super) topology: Topology,
    /// The settings for the servers that have the data.
    pub(super) settings: Settings,
}

pub(super) enum Topology {
    Server(Host),
    Sentinel { hosts: Vec<Host>, settings: Settings, name: String },
    Cluster(Vec<Host>),
}

/// How to log in to a server. Secrets in files are read again for each connection.
#[derive(Clone)]
pub(super) struct Settings {
    login: Login,
    pub(super) database: u16,
    tls: Option<Tls>,
}

impl Url {
    /// No error quotes the URL, which may have a password anywhere.
    pub(super) fn parse(url: &str) -> Result<Self, StoreErrorKind> {
        let url = normalize(url)?;
        let (scheme, rest) = url.split_once("://").unwrap_or_default();
        let (protocol, topology) = scheme.split_once('+').unwrap_or((scheme, ""));
        let is_encrypted = match protocol {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => return refuse(FORMS),
        };
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        if path.contains('@') {
            return refuse("in a password, write / as %2F");
        }

        let mut parameters = Parameters::read("the URL of a Redis resource", query)?;
        if parameters.has("wait") {
            warn_once(
                "the parameter wait applies only to leases: a write to a Redis resource waits for no replica",
            );
        }
        parameters.ignore(STORE_PARAMETERS);
        let tls = parameters.tls(is_encrypted, "rediss")?;
        let parse_hosts = |port| -> Result<Vec<_>, _> {
            hosts.split(',').map(|host| Host::parse(host, port, "redis://HOST:PORT/DB")).collect()
        };
        let mut segments = path.split('/').filter(|segment| !segment.is_empty());
        let topology = match topology {
            "" if !hosts.contains(',') => Topology::Server(parse_hosts(6379)?.remove(0)),
            "cluster" => Topology::Cluster(parse_hosts(6379)?),
            "sentinel" => {
                let Some(name) = segments.next() else { return refuse(FORMS) };
                let login = sentinel_login(&mut parameters)?;
                let settings = Settings { login, database: 0, tls: tls.clone() };
                Topology::Sentinel { hosts: parse_hosts(26379)?, settings, name: decode(name)? }
            }
            _ => return refuse(FORMS),
        };

        let in_path = segments.next();
        let database = parameters.take("db").as_deref().or(in_path).unwrap_or("0").parse();
        let (Ok(database), None) = (database, segments.next()) else {
            return refuse("a database must be one number, as in redis://HOST:PORT/0");
        };
        if database != 0 && matches!(topology, Topology::Cluster(_)) {
            return refuse("a Cluster has only database 0");
        }
        let login = parameters.login(login)?;
        if login.user.is_some() && login.password.is_none() {
            return refuse("a user needs a password: write USER:PASSWORD@HOST, or :PASSWORD@HOST");
        }
        parameters.finish()?;
        Ok(Self { topology, settings: Settings { login, database, tls } })
    }
}

fn sentinel_login(parameters: &mut Parameters) -> Result<Login, StoreErrorKind> {
    let password = parameters.take("sentinel_password").map(Secret::new);
    let password = parameters.secret("sentinel_password")?.or(password);
    Ok(Login { user: parameters.take("sentinel_user"), password })
}

impl Settings {
    pub(super) fn client(&self, host: &Host) -> RedisResult<Client> {
        let info = self.connection_info(host)?;
        match self.certificates() {
            Some(certificates) => Client::build_with_tls(info, certificates),
            None => Client::open(info),
        }
    }

    /// `timeout` limits a request together with its retries.
    pub(super) fn cluster_client(&self, hosts: &[Host], timeout: Duration) -> RedisResult<ClusterClient> {
        let nodes = hosts.iter().map(|host| self.connection_info(host)).collect::<RedisResult<Vec<_>>>()?;
        let builder = ClusterClient::builder(nodes)
            .tcp_settings(tcp_settings())
            .overall_response_timeout(Some(timeout))
            .min_retry_wait(MIN_RETRY_MILLIS)
            .max_retry_wait(MAX_RETRY_MILLIS);
        match self.certificates() {
            Some(certificates) => builder.tls(TlsMode::Secure).certs(certificates).build(),
            None => builder.build(),
        }
    }

    fn connection_info(&self, Host { name, port }: &Host) -> RedisResult<ConnectionInfo> {
        let address = if self.tls.is_some() {
            ConnectionAddr::TcpTls { host: name.clone(), port: *port, insecure: false, tls_params: None }
        } else {
            ConnectionAddr::Tcp(name.clone(), *port)
        };
        let mut settings = RedisConnectionInfo::default().set_db(self.database.into());
        if let Some(user) = &self.login.user {
            settings = settings.set_username(user);
        }
        if let Some(password) = &self.login.password {
            settings = settings.set_password(&*password.reveal());
        }
        Ok(address.into_connection_info()?.set_redis_settings(settings).set_tcp_settings(tcp_settings()))
    }

    fn certificates(&self) -> Option<TlsCertificates> {
        let tls = self.tls.as_ref()?;
        leasehold_net::ensure_provider();
        let bytes = |secret: &Secret| secret.reveal().as_bytes().to_vec();
        let client_tls = tls.client.as_ref();
        let client_tls = client_tls
            .map(|(cert, key)| ClientTlsConfig { client_cert: bytes(cert), client_key: bytes(key) });
        Some(TlsCertificates { client_tls, root_cert: tls.ca.as_ref().map(bytes) })
    }
}

/// Callers share a connection, so a request must not wait for the answer to the one before it.
fn tcp_settings() -> TcpSettings {
    TcpSettings::default().set_nodelay(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_the_url_of_a_store() {
        let url = Url::parse(
            " \"valkey+sentinel://app:p%40ss@a,b:7/main/3?prefix=x:&wait=1&sentinel_password=s\"\n",
        );
        let Url { topology: Topology::Sentinel { hosts, settings: sentinel, name }, settings } = url.unwrap()
        else {
            panic!("no sentinels");
        };
        assert_eq!(Vec::from_iter(hosts.iter().map(Host::to_string)), ["a:26379", "b:7"]);
        assert_eq!((&*name, settings.database, sentinel.database), ("main", 3, 0));
        assert_eq!(&*settings.login.password.unwrap().reveal(), "p@ss");
        assert_eq!(&*sentinel.login.password.unwrap().reveal(), "s");
    }

    #[test]
    fn a_mistake_is_named_without_the_password() {
        for (url, problem) in [
            ("localhost:6379", "must be redis://"),
            ("postgres://app:sesame@db", "must be redis://"),
            ("redis://:sesame@a,b", "redis+sentinel://"),
            ("redis+sentinel://:sesame@a,b", "/NAME"),
            ("redis://:ses/sesame@a", "%2F"),
            ("redis://sesame@a", "needs a password"),
            ("redis://:sesame@a/one", "one number"),
            ("redis+cluster://:sesame@a/1", "only database 0"),
            ("redis://:sesame@a?colour=red", "no parameter \"colour\""),
        ] {
            let error = Url::parse(url).err().unwrap().to_string();
            assert!(error.contains(problem) && !error.contains("sesame"), "{url}: {error}");
        }
    }
}
