//! What the store has confirmed outlives a crash, whatever the server's `synchronous_commit`.

use crate::common::{keep, lay_out, open, release, win};
use futures_util::future::join_all;
use leasehold_testkit::postgres::{PgBouncer, PoolMode, Postgres, PostgresServer};

const LEASES: &str =
    "SELECT name, value, expires_at FROM leasehold.entry WHERE collection = 'lease' ORDER BY name";

/// A flush covers all earlier commits too, so each change needs a crash of its own.
async fn assert_outlives_a_crash(server: &mut PostgresServer, change: &str) {
    let confirmed = server.sql(LEASES);
    server.restart().await.unwrap();
    assert_eq!(server.sql(LEASES), confirmed, "{change}");
}

async fn assert_changes_outlive_crashes(is_pooled: bool) {
    let postgres = Postgres::new().config("synchronous_commit", "off").config("wal_writer_delay", "10s");
    let mut server = postgres.start().await.unwrap();
    lay_out(&server).await;
    assert_outlives_a_crash(&mut server, "the migration").await;

    let connect = async |server: &PostgresServer| {
        if !is_pooled {
            return (open(&server.url()).await, None);
        }
        let pooler = PgBouncer::new(PoolMode::Transaction).in_front_of(server).await.unwrap();
        (open(&pooler.url()).await, Some(pooler))
    };
    let (store, _pooler) = connect(&server).await;
    let claim = win(&store, "job").await.claim;
    assert_outlives_a_crash(&mut server, "a grant").await;

    let (store, _pooler) = connect(&server).await;
    keep(&store, &claim).await;
    assert_outlives_a_crash(&mut server, "a renewal").await;

    let (store, _pooler) = connect(&server).await;
    release(&store, &claim).await;
    assert_outlives_a_crash(&mut server, "a release").await;

    let (store, _pooler) = connect(&server).await;
    let names: Vec<_> = (0..20).map(|number| format!("order/{number}")).collect();
    join_all(names.iter().map(|name| win(&store, name))).await;
    assert_outlives_a_crash(&mut server, "a batch of grants").await;
}

#[tokio::test]
async fn changes_outlive_a_crash() {
    Box::pin(assert_changes_outlive_crashes(false)).await;
}

#[tokio::test]
async fn changes_through_a_pooler_outlive_a_crash() {
    Box::pin(assert_changes_outlive_crashes(true)).await;
}

#[tokio::test]
async fn a_stronger_setting_is_kept() {
    let server = Postgres::new().config("synchronous_commit", "remote_apply").start().await.unwrap();
    let note = "INSERT INTO public.seen VALUES (current_setting('synchronous_commit'))";
    server.sql(&format!(
        "CREATE TABLE seen (setting text);
         CREATE FUNCTION note_change() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {note}; RETURN NULL; END $$;
         CREATE FUNCTION note_ddl() RETURNS event_trigger LANGUAGE plpgsql AS $$ BEGIN {note}; END $$;
         CREATE EVENT TRIGGER note ON ddl_command_end EXECUTE FUNCTION note_ddl()"
    ));
    lay_out(&server).await;
    server.sql("CREATE TRIGGER note AFTER INSERT ON leasehold.entry EXECUTE FUNCTION note_change()");
    win(&open(&server.url()).await, "job").await;
    assert_eq!(server.sql("SELECT DISTINCT setting FROM seen"), "remote_apply");
}
