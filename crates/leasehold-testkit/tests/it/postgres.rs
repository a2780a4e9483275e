//! PostgreSQL servers are started, asked, killed, and gone with their test.
#![cfg(unix)]

use leasehold_testkit::postgres::{Flavour, Postgres};
use std::net::TcpStream;

#[tokio::test]
async fn a_server_keeps_its_port_and_what_was_committed_over_a_crash_and_a_restart() {
    let mut server = Postgres::new().config("max_connections", "20").start().await.unwrap();
    assert_eq!(server.sql("SHOW max_connections; SELECT 1, NULL, 'two'"), "20\n1||two");
    assert!(server.try_sql("SELECT 1/0").unwrap_err().contains("division by zero"));
    server.sql("CREATE TABLE kept AS SELECT 7 AS number");
    let addr = server.addr();
    server.kill().await;
    assert!(server.try_sql("SELECT 1").is_err());
    server.restart().await.unwrap();
    assert_eq!((server.addr(), server.sql("SELECT number FROM kept").as_str()), (addr, "7"));
    server.stop().await;
    server.restart().await.unwrap();
    assert_eq!(server.sql("SELECT number FROM kept"), "7");
    let dir = server.dir().to_owned();
    drop(server);
    assert!(TcpStream::connect(addr).is_err() && !dir.exists());
}

#[tokio::test]
async fn a_session_keeps_its_connection_and_leaves_the_thread_to_other_tasks() {
    let server = Postgres::new().start().await.unwrap();
    let mut holder = server.session();
    let mut waiter = server.session();
    assert_eq!(holder.sql("SELECT 1, NULL UNION SELECT 2, 'two' ORDER BY 1").await, "1|\n2|two");
    assert_eq!(holder.sql("SELECT pg_advisory_lock(1);").await, "");
    let release = async {
        server.until("SELECT count(*) FROM pg_locks WHERE NOT granted", "1").await;
        holder.close().await;
    };
    assert_eq!(tokio::join!(waiter.sql("SELECT pg_advisory_lock(1), 'mine'"), release).0, "|mine");
    let failed = tokio::spawn(async move { waiter.sql("SELECT 1/0").await }).await.unwrap_err();
    assert!(failed.to_string().contains("division by zero"), "{failed}");
}

/// Runs statements through a client that is independent of the testkit.
fn psql(address: &str, statements: &str) -> Result<String, String> {
    let mut psql = std::process::Command::new(Flavour::System.bin().expect("PostgreSQL").join("psql"));
    psql.args(["-XAtq", address, "-c", statements]).env("PGCONNECT_TIMEOUT", "30");
    let done = psql.output().expect("psql runs");
    let said = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if done.status.success() { Ok(said(&done.stdout)) } else { Err(said(&done.stderr)) }
}

#[tokio::test]
async fn a_reset_removes_what_a_case_has_made() {
    let server = Postgres::new().start().await.unwrap();
    for _ in 0..2 {
        server.sql(
            "CREATE ROLE \"my app\"; CREATE SCHEMA own AUTHORIZATION \"my app\"; CREATE TABLE public.job (); \
             ALTER ROLE postgres SET search_path = own",
        );
        assert_eq!(server.reset().sql("SELECT current_schema"), "public");
    }
}

#[tokio::test]
async fn passwords_certificates_and_rules_are_asked_for() {
    check_version_and_logins(Flavour::System).await;
}

#[tokio::test]
async fn extended_postgres_18_asks_for_them_too() {
    assert!(check_version_and_logins(Flavour::Postgres18).await.starts_with("18."));
}

/// Returns the version.
async fn check_version_and_logins(flavour: Flavour) -> String {
    let made = Postgres::new().flavour(flavour).password("o'clock").tls();
    let server = made.hba("hostssl all nobody 127.0.0.1/32 reject").start().await.expect("a server");
    assert_eq!(server.sql("SHOW server_version").split(' ').next(), Some(server.version()));
    let how = "SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()";
    assert_eq!(psql(&server.url(), how).as_deref(), Ok("t"));
    assert_eq!(psql(&server.socket_url(), how).as_deref(), Ok("f"));
    let denied = |address: &str| psql(address, how).expect_err("the login is denied");
    assert!(denied(&server.url().replace("o'clock", "noon")).contains("password"));
    assert!(denied(&server.url().replace("sslcert", "krbsrvname")).contains("certificate"));
    let plain = format!("postgres://postgres:o'clock@{}/postgres?sslmode=disable", server.addr());
    assert!(denied(&plain).contains("no encryption"));
    assert!(denied(&server.url().replace("//postgres:", "//nobody:")).contains("rejects"));
    server.version().to_owned()
}
