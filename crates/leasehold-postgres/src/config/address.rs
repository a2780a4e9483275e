//! Parses an address: the parts that PostgreSQL's own clients know, and the parameters of leasehold.

use super::{Config, Schema, Tls, Trust, schema};
use leasehold_core::{
    StoreErrorKind,
    driver::address::{self, MAX_PATIENCE, Parameters, checked_timeout, duration, refuse},
};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use std::{path::Path, time::Duration};
use tokio_postgres::config::TargetSessionAttrs;

/// The largest number of connections of a store.
pub(crate) const MAX_CONNECTIONS: usize = 64;
/// Parameters that are passed to the client unchanged.
const THEIRS: [&str; 15] = [
    "host",
    "hostaddr",
    "port",
    "user",
    "password",
    "dbname",
    "options",
    "application_name",
    "target_session_attrs",
    "channel_binding",
    "load_balance_hosts",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_retries",
];
/// The default directory of the server's Unix socket.
const SOCKETS: &str = "/var/run/postgresql";

/// Parses an address, and takes missing parts from the environment.
pub(super) fn parse(address: &str, env: &dyn Fn(&str) -> Option<String>) -> Result<Config, StoreErrorKind> {
    // Errors never show anything after the scheme, because a malformed address may contain a password anywhere.
    let Some((scheme, rest)) = address.split_once("://") else {
        return refuse(
            "this is not the address of a postgres store: write postgres://USER@HOST:PORT/DATABASE",
        );
    };
    if !Config::SCHEMES.contains(&scheme) {
        return refuse(format!(
            "{scheme}:// is not a scheme of postgres stores: write postgres:// or postgresql://"
        ));
    }
    let (body, query) = rest.split_once('?').unwrap_or((rest, ""));
    if body.matches('@').count() > 1 {
        // The client would read the rest after the first `@` as a host, and show it.
        return refuse("in a user or a password, write @ as %40");
    }
    let mut parameters = Parameters::read("a postgres store", query)?;
    let schema = Schema::new(parameters.take("schema").as_deref().unwrap_or(schema::DEFAULT))?;
    let connections = connections(parameters.take("connections"))?;
    let response_timeout = parameters.timeout("response_timeout", Duration::from_secs(2))?;
    let session_poll = parameters.timeout("session_poll", Duration::from_millis(10))?;
    let migrates = match parameters.take("migrate").as_deref() {
        Some("true" | "yes" | "1") => true,
        None | Some("false" | "no" | "0") => false,
        Some(_) => return refuse("migrate must be true or false"),
    };
    let password = parameters.secret("password")?;
    let mut take = |name: &str, variable: &str| parameters.take(name).or_else(|| env(variable));
    let tls = tls(&mut take)?;
    let connect_timeout = connect_timeout(take("connect_timeout", "PGCONNECT_TIMEOUT"))?;
    let theirs = THEIRS.iter().filter_map(|name| {
        let value = parameters.take(name)?;
        Some(format!("{name}={}", utf8_percent_encode(&value, NON_ALPHANUMERIC)))
    });
    let server = format!("postgres://{body}?{}", theirs.collect::<Vec<_>>().join("&"));
    parameters.finish()?;
    // The client's error may quote the address.
    let mut server = server.parse::<tokio_postgres::Config>().or_else(|_| {
        refuse(
            "the address cannot be parsed: write postgres://USER:PASSWORD@HOST:PORT/DATABASE?PARAMETERS, and \
             percent-encode special characters in a user, a password or the path of a socket",
        )
    })?;
    complete(&mut server, password.is_some(), env)?;
    Ok(Config {
        server,
        password,
        tls,
        schema,
        connect_timeout,
        response_timeout,
        connections,
        session_poll,
        migrates,
    })
}

/// One for requests that never wait, and the others for changes, which may wait for a locked row.
fn connections(number: Option<String>) -> Result<usize, StoreErrorKind> {
    match number.as_deref().unwrap_or("4").parse() {
        Ok(number @ 1..=MAX_CONNECTIONS) => Ok(number),
        _ => refuse(format!("connections must be a number from 1 to {MAX_CONNECTIONS}")),
    }
}

/// Whole seconds, as in other clients. There, 0 means no limit; here, it means the longest one.
fn connect_timeout(text: Option<String>) -> Result<Duration, StoreErrorKind> {
    let Some(text) = text else { return Ok(Duration::from_secs(2)) };
    let timeout = match text.parse() {
        Ok(0) => MAX_PATIENCE,
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => duration("connect_timeout", &text)?,
    };
    checked_timeout("connect_timeout", timeout)
}

fn tls(take: &mut dyn FnMut(&str, &str) -> Option<String>) -> Result<Tls, StoreErrorKind> {
    let trust = take("sslmode", "PGSSLMODE").map(|mode| Trust::parse(&mode)).transpose()?;
    let roots = take("sslrootcert", "PGSSLROOTCERT");
    let trust = match trust {
        // As in PostgreSQL's own clients: if an authority is named, the certificate is checked.
        Some(Trust::Require) | None if roots.is_some() => Trust::VerifyCa,
        trust => trust.unwrap_or(Trust::Prefer),
    };
    let files = address::Tls::in_files([
        ("sslrootcert", roots.filter(|roots| roots != "system")),
        ("sslcert", take("sslcert", "PGSSLCERT")),
        ("sslkey", take("sslkey", "PGSSLKEY")),
    ])?;
    Ok(Tls { trust, files })
}

/// Fills in what the address omits.
fn complete(
    server: &mut tokio_postgres::Config,
    has_password: bool,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<(), StoreErrorKind> {
    if server.get_hosts().is_empty() && server.get_hostaddrs().is_empty() {
        let hosts = env("PGHOST").unwrap_or_else(|| {
            let socket = Path::new(SOCKETS).exists();
            if socket { SOCKETS } else { "localhost" }.to_owned()
        });
        for host in hosts.split(',') {
            server.host(host);
        }
    }
    if server.get_ports().is_empty()
        && let Some(ports) = env("PGPORT")
    {
        for port in ports.split(',') {
            let Ok(port) = port.parse() else { return refuse("PGPORT is not a valid port") };
            server.port(port);
        }
    }
    if server.get_user().is_none()
        && let Some(user) = env("PGUSER").or_else(|| env("USER"))
    {
        server.user(user);
    }
    if server.get_password().is_none()
        && !has_password
        && let Some(password) = env("PGPASSWORD")
    {
        server.password(password);
    }
    if server.get_dbname().is_none()
        && let Some(database) = env("PGDATABASE").or_else(|| server.get_user().map(str::to_owned))
    {
        server.dbname(database);
    }
    if server.get_application_name().is_none() {
        server.application_name(env("PGAPPNAME").unwrap_or_else(|| "leasehold".to_owned()));
    }
    if server.get_options().is_none()
        && let Some(options) = env("PGOPTIONS")
    {
        server.options(options);
    }
    if server.get_target_session_attrs() == TargetSessionAttrs::Any {
        // A standby cannot store leases. If there are several hosts, the client finds the one that accepts writes.
        server.target_session_attrs(TargetSessionAttrs::ReadWrite);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(address: &str, env: &[(&str, &str)]) -> Result<Config, StoreErrorKind> {
        let find =
            |name: &str| env.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        parse(address, &find)
    }

    fn problem(address: &str) -> String {
        read(address, &[])
            .map(|config| format!("{config:?} was taken"))
            .unwrap_or_else(|kind| kind.to_string())
    }

    #[test]
    fn an_address_says_which_server_and_shows_no_secret() {
        for (address, shown) in [
            ("postgres://u:canary@h/app", "postgres://h:5432/app"),
            ("postgresql://u:c%61nary@h:7000/app?schema=jobs", "postgres://h:7000/app?schema=jobs"),
            ("postgres://u:canary@a:1,b:2/app", "postgres://a:1,b:2/app"),
            ("postgres://u@%2Frun%2Fpg:7/app?password=canary", "postgres:///run/pg:7/app"),
            ("postgres:///app?host=/run/pg&user=u", "postgres:///run/pg:5432/app"),
            ("postgres://u@h", "postgres://h:5432/u"),
        ] {
            let config = read(address, &[]).unwrap();
            assert_eq!(&*config.address(), shown);
            assert!(!format!("{config:?}").contains("canary"), "{address}");
        }
        let config =
            read("postgres://u:c%61nary@h?connect_timeout=3&response_timeout=50ms&migrate=true", &[])
                .unwrap();
        assert_eq!(config.server.get_password(), Some(&b"canary"[..]));
        assert_eq!(config.connect_timeout, Duration::from_secs(3));
        assert_eq!(config.response_timeout, Duration::from_millis(50));
        assert!(config.migrates);
    }

    #[test]
    fn the_environment_fills_in_what_the_address_leaves_open() {
        let env = [
            ("PGHOST", "a,b"),
            ("PGPORT", "7,8"),
            ("PGUSER", "me"),
            ("PGPASSWORD", "canary"),
            ("PGDATABASE", "app"),
            ("PGSSLMODE", "verify-full"),
            ("PGCONNECT_TIMEOUT", "7"),
        ];
        let config = read("postgres://", &env).unwrap();
        assert_eq!(&*config.address(), "postgres://a:7,b:8/app");
        assert_eq!((config.server.get_user(), config.tls.trust), (Some("me"), Trust::VerifyFull));
        assert_eq!(config.connect_timeout, Duration::from_secs(7));
        let config = read("postgres://you:own@h:1/db?sslmode=disable", &env).unwrap();
        assert_eq!(&*config.address(), "postgres://h:1/db");
        assert_eq!(config.server.get_password(), Some(&b"own"[..]));
        assert_eq!(config.tls.trust, Trust::Disable);
    }

    #[test]
    fn who_names_an_authority_has_it_checked() {
        for (address, trust) in [
            ("postgres://h", Trust::Prefer),
            ("postgres://h?sslmode=require", Trust::Require),
            ("postgres://h?sslmode=require&sslrootcert=system", Trust::VerifyCa),
            ("postgres://h?sslrootcert=system&sslmode=verify-full", Trust::VerifyFull),
        ] {
            assert_eq!(read(address, &[]).unwrap().tls.trust, trust, "{address}");
        }
    }

    #[test]
    fn what_cannot_work_is_refused_with_the_reason_and_no_secret() {
        for (address, reason) in [
            ("leases.db", "not the address"),
            ("mysql://u:canary@h", "not a scheme"),
            ("postgres://u:canary@h:port/db", "cannot be parsed"),
            ("postgres://u:canary@h?passwrod=canary", "no parameter"),
            ("postgres://u:canary@h?schema=a-b", "invalid schema"),
            ("postgres://u:canary@h?sslmode=maybe", "sslmode must be"),
            ("postgres://u:canary@h?sslmode=allow", "prefer or require"),
            ("postgres://h?connections=0", "1 to 64"),
            ("postgres://h?migrate=perhaps", "true or false"),
            ("postgres://u:can@ary@h/db", "as %40"),
            ("postgres://u:12?canary@h", "as %3F"),
        ] {
            let problem = problem(address);
            assert!(problem.contains(reason), "{address}: {problem}");
            assert!(!problem.contains("canary"), "{address}: {problem}");
        }
    }
}
