//! Who comes, by which way, and how the other side is known.

use crate::common::{
    TTL, eventually, keep, note_sessions, open, prepared, release, round, server, set, win, with, within,
};
use futures_util::FutureExt;
use leasehold_core::{LeaseStore, Renew, Renewal, StoreErrorKind};
use leasehold_postgres::PostgresStore;
use leasehold_testkit::{
    faults::{Direction, Proxy},
    postgres::{PgBouncer, PoolMode, Postgres},
};
use std::{process::Command, time::Duration};

#[tokio::test]
async fn a_password_may_come_from_a_file_and_a_wrong_one_is_denied_and_shown_nowhere() {
    let server = server(Postgres::new().password("right")).await;
    round(&open(&server.url()).await, "job").await;
    let error = PostgresStore::open(&server.url().replace(":right@", ":canary@")).await.unwrap_err();
    assert_eq!(*error.kind(), StoreErrorKind::Denied);
    let told = format!("{error} {error:?}");
    assert!(told.contains("28P01") && !told.contains("canary"), "{told}");
    let bare = server.url().replace(":right@", "@");
    let error = PostgresStore::open(&bare).await.unwrap_err();
    assert!(!matches!(error.kind(), StoreErrorKind::Unreachable), "{error}");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "right\n").unwrap();
    round(&open(&with(&bare, &format!("password_file={}", file.path().display()))).await, "job").await;
}

#[tokio::test]
async fn a_dead_host_does_not_hide_what_a_live_one_says() {
    let (guarded, server) = (server(Postgres::new().password("right")).await, server(Postgres::new()).await);
    let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(&server).await.unwrap();
    let with_dead_host = |url: String| {
        let (hosts, database) = url.rsplit_once('/').unwrap();
        format!("{hosts},127.0.0.1:{}/{database}", leasehold_testkit::server::free_port().unwrap())
    };
    let wrong = with_dead_host(guarded.url().replace(":right@", ":wrong@"));
    assert_eq!(*PostgresStore::open(&wrong).await.unwrap_err().kind(), StoreErrorKind::Denied);
    // A pooler refuses the settings of the first login.
    round(&open(&with_dead_host(pooler.url())).await, "job").await;
}

/// With the default limits: the login at the silent host ends after 30 s, and the whole attempt would after 35 s.
#[tokio::test]
async fn real_deadline_a_silent_host_does_not_hide_what_a_live_one_says() {
    let server = Postgres::new().password("right").start().await.unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let wrong = server.url().replace(":right@", &format!(":wrong@{},", silent.local_addr().unwrap()));
    assert_eq!(*PostgresStore::open(&wrong).await.unwrap_err().kind(), StoreErrorKind::Denied);
}

#[tokio::test]
async fn a_socket_is_a_way_like_any_other() {
    let server = server(Postgres::new()).await;
    note_sessions(&server);
    let store = open(&server.socket_url()).await;
    round(&store, "job").await;
    assert!(prepared(&server) > 0, "its session is known to be our own");
    // Encryption that is asked for has no meaning there, as with every client of PostgreSQL.
    round(&open(&with(&server.socket_url(), "sslmode=prefer")).await, "job").await;
}

#[tokio::test]
async fn sslmode_checks_as_much_as_it_says() {
    let server = server(Postgres::new().tls()).await;
    let full = server.url();
    note_sessions(&server);
    let store = open(&full).await;
    round(&store, "job").await;
    assert!(prepared(&server) > 0, "its session is known to be our own");
    // By its number the server is not the one that its certificate is for, unless it says so.
    for (mode, host, passes) in [
        ("verify-full", "localhost", true),
        ("verify-ca", "127.0.0.1", true),
        ("require", "127.0.0.1", true),
        // It would not check the server against the authority that the address names.
        ("prefer", "127.0.0.1", false),
        // The server takes no connection that is not encrypted.
        ("disable", "127.0.0.1", false),
    ] {
        let address = full.replace("verify-full", mode).replace("localhost", host);
        let opened = PostgresStore::open(&address).await;
        assert_eq!(opened.is_ok(), passes, "{mode} {host}: {opened:?}");
    }
    // An authority that did not make its certificate: the client's own certificate is none.
    let files = server.certificates();
    let (ca, other) = (files.ca.display().to_string(), files.client_cert.display().to_string());
    for (mode, passes) in [("verify-full", false), ("verify-ca", false)] {
        let address = full
            .replace("verify-full", mode)
            .replace(&format!("sslrootcert={ca}"), &format!("sslrootcert={other}"));
        let opened = PostgresStore::open(&address).await;
        assert_eq!(opened.is_ok(), passes, "{mode} with another authority: {opened:?}");
    }
}

/// The manual of PostgreSQL makes certificates of X.509 version 1, and `psql` takes them.
#[tokio::test]
async fn a_certificate_that_nobody_checks_may_be_of_any_kind_and_one_that_is_refused_is_explained() {
    let server = server(Postgres::new().tls()).await;
    let full = server.url();
    // In place: the server's files keep their owner and mode, and a server reads them again when it is told to.
    let dir = server.dir().to_owned();
    let serve = |script: &str| {
        let made = Command::new("sh").args(["-ec", script]).current_dir(&dir).output().unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        server.sql("SELECT pg_reload_conf()");
    };
    let root = server.certificates().ca.display().to_string();
    for (script, explained) in [
        (
            "openssl req -new -nodes -newkey rsa:2048 -subj /CN=localhost -keyout new.key -out new.csr
             openssl x509 -req -in new.csr -days 9 -signkey new.key -out new.crt
             cat new.key >server.key; cat new.crt >server.pem",
            "-extfile",
        ),
        (
            "openssl req -new -x509 -nodes -newkey rsa:2048 -subj /CN=localhost -days 9 -keyout new.key -out new.crt
             cat new.key >server.key; cat new.crt >server.pem",
            "CA:FALSE",
        ),
    ] {
        serve(script);
        let own = dir.join("new.crt").display().to_string();
        let checked = full.replace(&format!("sslrootcert={root}"), &format!("sslrootcert={own}"));
        // The server reads its files a moment later.
        eventually(explained, async || {
            let error = PostgresStore::open(&checked).await.unwrap_err();
            assert!(matches!(error.kind(), StoreErrorKind::Untrusted(_)), "{error}");
            error.to_string().contains(explained)
        })
        .await;
        // Whoever names an authority wants it to be asked.
        let unchecked = full.replace("verify-full", "require").replace(&format!("sslrootcert={root}"), "");
        for version in ["TLSv1.2", "TLSv1.3"] {
            set(&server, &format!("ssl_max_protocol_version = '{version}'"));
            server.until("SHOW ssl_max_protocol_version", version).await;
            round(&open(&unchecked).await, "job").await;
        }
    }
}

#[tokio::test]
async fn a_server_without_encryption_is_refused_where_it_was_asked_for() {
    let server = server(Postgres::new()).await;
    round(&open(&with(&server.url(), "sslmode=prefer")).await, "job").await;
    for mode in ["require", "verify-ca", "verify-full"] {
        let opened = PostgresStore::open(&with(&server.url(), &format!("sslmode={mode}"))).await;
        let error = opened.unwrap_err();
        assert!(error.to_string().contains("TLS"), "{error}");
    }
}

#[tokio::test]
async fn a_release_does_not_wait_for_a_slow_login() {
    let server = server(Postgres::new()).await;
    let store = open(&server.url()).await;
    let claim = crate::common::win(&store, "job").await.claim;
    leasehold_testkit::steps::keep(&store, &claim).await;
    set(&server, "pre_auth_delay = 60");
    release(&store, &claim).await;
}

#[tokio::test]
async fn a_login_that_met_an_outage_does_not_hold_up_the_next() {
    let server = server(Postgres::new()).await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    proxy.blackhole(Direction::Up);
    let address = with(&server.url_at(proxy.addr()), "connect_timeout=60");
    let (opened, ()) = tokio::join!(within(PostgresStore::open(&address)), async {
        eventually("the login is lost", async || proxy.swallowed() > 0).await;
        proxy.heal();
    });
    opened.unwrap();
}

#[tokio::test]
async fn a_login_that_is_too_slow_names_its_limit() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("postgres://app@{}/app?connect_timeout=2", silent.local_addr().unwrap());
    let error = PostgresStore::open(&address).await.unwrap_err().to_string();
    assert!(error.contains("connect_timeout") && !error.contains("response_timeout"), "{error}");
}

#[tokio::test]
async fn extended_real_deadline_a_server_with_tls_may_be_slow() {
    let server = server(Postgres::new().tls().password("right")).await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    proxy.latency(Direction::Down, Duration::from_secs(3));
    PostgresStore::open(&server.url_at(proxy.addr())).await.unwrap();
}

#[tokio::test]
async fn a_lost_connection_causes_one_login_however_many_requests_it_had() {
    let server = server(Postgres::new()).await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open(&server.url_at(proxy.addr())).await;
    let renewal = [Renewal { claim: win(&store, "job").await.claim, ttl: TTL }];
    keep(&store, &renewal[0].claim).await;
    let logins = proxy.connections();
    proxy.forget();
    let renewing = futures_util::future::join_all((0..20).map(|_| store.renew(&renewal)));
    let (answers, ()) = tokio::join!(biased; renewing, async {
        eventually("they are sent", async || proxy.swallowed() > 0).await;
        proxy.reset();
    });
    assert!(answers.iter().flatten().all(|answer| matches!(answer, Renew::Renewed { .. })), "{answers:?}");
    assert_eq!(proxy.connections() - logins, 1);
}

#[tokio::test]
async fn a_failed_login_that_nobody_waited_for_fails_no_later_request() {
    let server = server(Postgres::new()).await;
    let proxy = Proxy::start(server.addr()).await.unwrap();
    let store = open(&server.url_at(proxy.addr())).await;
    let granted = win(&store, "job").await;
    // Without a connection, a request has to wait for a login.
    proxy.refuse();
    proxy.reset();
    eventually("the connection is gone", async || store.inspect(&granted.claim.name).await.is_err()).await;
    let metrics = tokio::runtime::Handle::current().metrics();
    let tasks = metrics.num_alive_tasks();
    let logins = proxy.connections();
    assert!(release(&store, &granted.claim).now_or_never().is_none());
    eventually("the login has failed", async || {
        proxy.connections() > logins && metrics.num_alive_tasks() <= tasks
    })
    .await;
    proxy.heal();
    release(&store, &granted.claim).await;
}
