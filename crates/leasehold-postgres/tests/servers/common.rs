//! Shared by these tests.

use leasehold_postgres::{Config, PostgresStore, migrate};
use leasehold_testkit::postgres::{Postgres, PostgresServer};
pub(crate) use leasehold_testkit::{
    conformance::lease,
    outages::{retry, retry_acquire, retry_release},
    steps::{TTL, eventually, keep, refused, release, renew, request, round, until, win, within},
};

/// The settings of an address, with a timeout that a sound request meets on any machine.
pub(crate) fn config(address: &str) -> Config {
    Config::parse(&with(address, "response_timeout=30s")).unwrap()
}

pub(crate) async fn open(address: &str) -> PostgresStore {
    PostgresStore::with(&config(address)).await.unwrap_or_else(|error| panic!("{error}"))
}

/// A store whose timeout is to fire. A sound request may meet it too, and must then be repeated.
pub(crate) async fn open_impatient(address: &str) -> PostgresStore {
    let address = with(address, "response_timeout=500ms");
    retry(async || PostgresStore::open(&address).await).await
}

/// Changes leases until that happens on another connection than their renewal. The pool grows in the background.
pub(crate) async fn open_write_connection(server: &PostgresServer, store: &PostgresStore) {
    let mut session = server.session();
    eventually("changes have their own connection", async || {
        round(store, "before").await;
        session.sql("SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'WITH free%'").await != "0"
    })
    .await;
    session.close().await;
}

/// Has the server note, with each change, what the session that makes it has prepared, and how it is set.
pub(crate) fn note_sessions(server: &PostgresServer) {
    server.sql(
        "CREATE TABLE noted (prepared int, keepalive text);
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog AS $$ BEGIN
           INSERT INTO public.noted SELECT count(*), current_setting('tcp_keepalives_idle') FROM pg_prepared_statements;
           RETURN NULL;
         END $$;
         CREATE TRIGGER note AFTER INSERT OR UPDATE ON leasehold.entry EXECUTE FUNCTION note()",
    );
}

/// How many statements such a session had prepared, at most.
pub(crate) fn prepared(server: &PostgresServer) -> u32 {
    server
        .sql("WITH seen AS (DELETE FROM noted RETURNING prepared) SELECT max(prepared) FROM seen")
        .parse()
        .unwrap()
}

/// A server with the layout.
pub(crate) async fn server(postgres: Postgres) -> PostgresServer {
    let server = postgres.start().await.unwrap();
    lay_out(&server).await;
    server
}

/// Empties a shared server, and gives it the layout.
pub(crate) async fn fresh(server: &PostgresServer) -> &PostgresServer {
    lay_out(server.reset()).await;
    server
}

pub(crate) async fn lay_out(server: &PostgresServer) {
    migrate(&config(&server.url())).await.unwrap();
}

/// Changes a setting of the whole server.
pub(crate) fn set(server: &PostgresServer, setting: &str) {
    server.sql(&format!("ALTER SYSTEM SET {setting}"));
    server.sql("SELECT pg_reload_conf()");
}

/// The request must end as unknown. It is repeated if it was refused: its new connection was slow, or a signal that was meant for an
/// earlier one has stopped it.
macro_rules! unknown {
    ($answer:ident, $request:expr) => {
        $crate::common::retry(async || match $request.await {
            $answer::Unknown(_) => Ok(()),
            $answer::Refused(error) => Err(error),
            other => panic!("no standby has it: {other:?}"),
        })
        .await
    };
}
pub(crate) use unknown;

/// An address with one more parameter.
pub(crate) fn with(url: &str, parameter: &str) -> String {
    let sign = if url.contains('?') { '&' } else { '?' };
    format!("{url}{sign}{parameter}")
}

/// Somebody else's session.
pub(crate) async fn client(server: &PostgresServer) -> tokio_postgres::Client {
    let (client, connection) = tokio_postgres::connect(&server.url(), tokio_postgres::NoTls).await.unwrap();
    tokio::spawn(async move { drop(connection.await) });
    client
}
