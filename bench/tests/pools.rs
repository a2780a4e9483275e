//! What a pool does to a session lock that a borrower forgot (B44, B46), as the documentation of `session_lock` reports it.

use anyhow::Result;
use leasehold_testkit::postgres::{PgBouncer, PoolMode, Postgres};
use sqlx::postgres::PgPoolOptions;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

const TRY_LOCK: &str = "SELECT pg_try_advisory_lock(1)";
const LOCKS: &str = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'";

#[tokio::test]
async fn a_pool_lends_a_forgotten_lock_to_the_next_borrower_unless_a_hook_frees_it() -> Result<()> {
    let hooked = PgPoolOptions::new().after_release(|connection, _| {
        Box::pin(async {
            sqlx::query("SELECT pg_advisory_unlock_all()").execute(connection).await.map(|_| true)
        })
    });
    for (options, left) in [(PgPoolOptions::new(), "1"), (hooked, "0")] {
        let server = Postgres::new().start().await?;
        let pool = options.max_connections(1).connect(&server.url()).await?;
        assert!(sqlx::query_scalar::<_, bool>(TRY_LOCK).fetch_one(&pool).await?);
        let mut next = pool.acquire().await?;
        assert_eq!(server.sql(LOCKS), left);
        assert!(sqlx::query_scalar::<_, bool>(TRY_LOCK).fetch_one(&mut *next).await?);
    }
    Ok(())
}

#[tokio::test]
async fn a_pooler_grants_one_lock_to_two_connected_clients() -> Result<()> {
    for mode in [PoolMode::Transaction, PoolMode::Statement] {
        let server = Postgres::new().start().await?;
        let pooler = PgBouncer::new(mode).config("default_pool_size", "1").in_front_of(&server).await?;
        let (_first, first) = try_lock(&pooler.url()).await?;
        let (_second, second) = try_lock(&pooler.url()).await?;
        let (_direct, direct) = try_lock(&server.url()).await?;
        assert_eq!((first, second, direct), (true, true, false), "{mode}");
    }
    Ok(())
}

/// A new client, and whether it was granted the lock.
async fn try_lock(url: &str) -> Result<(Client, bool)> {
    let (client, connection) = tokio_postgres::connect(url, NoTls).await?;
    tokio::spawn(connection);
    let answer = client.simple_query(TRY_LOCK).await?;
    let granted =
        answer.iter().any(|part| matches!(part, SimpleQueryMessage::Row(row) if row.get(0) == Some("t")));
    Ok((client, granted))
}
