//! Marks that are removed, and the former holders that stay refused (I1).

use crate::fence;
use crate::postgres::{
    support::{ADAPTERS, Adapter, client, server, url_of, with_roles},
    upgrade::stored,
};
use leasehold_core::{SystemWallClock, WallClock};
use leasehold_fence::{Fence, FencedError, Mark, Retirement, postgres, redis::Fenced, sqlite};
use leasehold_testkit::{
    redis::{Cluster, Flavour, Redis, RedisServer},
    steps::{PATIENCE, ok},
};
use redis::aio::ConnectionLike;
use std::{cell::RefCell, future::ready, time::Duration};
use tokio_postgres::error::SqlState;

const DAY: u64 = 86_400_000;

fn mark(lease: &str) -> Mark {
    Mark::new("orders", lease).unwrap()
}

fn days_ago(days: u64) -> u64 {
    let now = SystemWallClock.time().duration_since(std::time::UNIX_EPOCH).unwrap();
    u64::try_from(now.as_millis()).unwrap() - days * DAY
}

/// What holds for every resource.
async fn check(
    write: impl AsyncFn(Mark, Fence) -> Result<(), FencedError>,
    retire: impl AsyncFn(Retirement) -> u64,
) {
    let accepted = async |lease, number| write(mark(lease), fence(number)).await.unwrap();
    let refused_by = async |lease, number| match write(mark(lease), fence(number)).await {
        Err(FencedError::Stale(stale)) => stale.highest.get(),
        other => panic!("I1: {lease} {number}: {other:?}"),
    };
    let (old, recent) = (days_ago(40), days_ago(1));
    let by_age = Retirement::of("order/").unwrap().older_than(Duration::from_millis(30 * DAY));
    assert_eq!(retire(by_age.clone()).await, 0);
    for (lease, number) in
        [("order/1", old), ("order/2", old + 9), ("order/3", recent), ("order/4", 7), ("other", old)]
    {
        accepted(lease, number).await;
    }
    assert_eq!((retire(by_age.clone()).await, retire(by_age.clone()).await), (2, 0));
    assert_eq!(refused_by("order/1", old - 1).await, old + 9);
    assert_eq!(refused_by("order/2", old + 8).await, old + 9);
    assert_eq!(refused_by("order/3", recent - 1).await, recent);
    // A mark that has stayed is not subject to the floor, and neither is another prefix.
    accepted("order/4", 8).await;
    accepted("order", 1).await;
    accepted("order/1", recent).await;

    // A later removal of lower marks leaves the floor as it is.
    accepted("order/4", old - DAY).await;
    assert_eq!(retire(by_age).await, 1);
    assert_eq!(refused_by("order/2", old + 8).await, old + 9);

    // Counted tokens, and a prefix with the wildcards of SQL, Redis and Lua.
    for lease in ["é%_*[a]\\ 1", "é%_*[a]\\ 2", "éxxxa 1"] {
        accepted(lease, 5).await;
    }
    assert_eq!(retire(Retirement::of("é%_*[a]\\").unwrap()).await, 2);
    assert_eq!(refused_by("é%_*[a]\\ 1", 4).await, 5);
    accepted("éxxxa 2", 1).await;
    assert_eq!(refused_by("order/2", old + 8).await, old + 9);
}

#[tokio::test]
async fn sqlite_refuses_the_tokens_of_retired_marks_also_to_earlier_programs() {
    let db = RefCell::new(rusqlite::Connection::open_in_memory().unwrap());
    check(
        async |mark, fence| sqlite::write(&mut db.borrow_mut(), &mark, fence, |_| ok(())),
        async |marks| sqlite::retire(&mut db.borrow_mut(), &marks).unwrap(),
    )
    .await;
    // What release 0.1.3 sends when it has found no mark.
    let raise = "INSERT INTO main.leasehold_fence_mark VALUES ('orders', 'order/2', ?1) ON CONFLICT DO UPDATE SET fence = excluded.fence";
    let raise = |days| db.borrow().execute(raise, [days_ago(days).cast_signed()]);
    assert!(raise(50).unwrap_err().to_string().contains("stale fence"));
    raise(0).unwrap();
}

async fn check_redis(connection: impl ConnectionLike + Clone + Send + Sync) {
    check(
        async |mark, fence| Fenced::new(connection.clone(), mark).set(fence, "{orders}:last", 1).await,
        async |marks| {
            leasehold_fence::redis::retire(&mut connection.clone(), &mark("any").resource, &marks)
                .await
                .unwrap()
        },
    )
    .await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn redis_refuses_the_tokens_of_retired_marks() {
    for flavour in Flavour::ALL {
        let server = Redis::new().flavour(flavour).start().await.unwrap();
        // More keys than one step of a scan covers.
        server.cli(&["EVAL", "for i = 1, 5000 do redis.call('SET', i, 1) end", "0"]);
        let connection = crate::redis::connect(&server.url()).await;
        check_redis(connection.clone()).await;
        assert_eq!(server.cli(&["EXISTS", "{orders}:fence:order/2"]).number(), Some(0));
        server.cli(&["SET", "{orders}:fence:", "garbage"]);
        let answer = Fenced::new(connection, mark("order/2")).set(fence(1), "{orders}:last", 1).await;
        assert!(matches!(answer, Err(FencedError::Unreadable { .. })), "{answer:?}");
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_cluster_refuses_the_tokens_of_retired_marks_and_keys_of_another_slot() {
    let cluster = Cluster::start().await.unwrap();
    let client = redis::cluster::ClusterClient::builder(cluster.nodes.iter().map(RedisServer::url));
    let client = client.connection_timeout(PATIENCE).response_timeout(PATIENCE).build().unwrap();
    let connection = client.get_async_connection().await.unwrap();
    check_redis(connection.clone()).await;
    let error = Fenced::new(connection, mark("any")).set(fence(1), "elsewhere", "x").await.unwrap_err();
    assert!(error.to_string().contains("the same hash tag"), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn postgres_refuses_the_tokens_of_retired_marks_also_with_the_functions_of_0_1_3() {
    let server = server().await;
    let (app, keeper) = (url_of(&server, "app"), url_of(&server, "keeper"));
    // A program of that release puts its functions back when it migrates.
    let released = stored("f1cb9cc").replace("CREATE FUNCTION", "CREATE OR REPLACE FUNCTION");
    let start = released.find("CREATE OR REPLACE FUNCTION leasehold.fenced").unwrap();
    let released = &released[start..start + released[start..].find("END$$;").unwrap() + "END$$;".len()];
    for (adapter, functions) in ADAPTERS.iter().flat_map(|adapter| [(adapter, "SELECT"), (adapter, released)])
    {
        with_roles(&server).sql(functions);
        let retire = async |marks| match adapter {
            Adapter::Tokio => postgres::retire(&mut client(&keeper).await, &marks).await,
            #[cfg(feature = "sqlx")]
            Adapter::Sqlx => crate::postgres::support::database(&keeper).retire(&marks).await,
        };
        check(
            async |mark, fence| adapter.write(&app, &mark, fence, ready(())).await,
            async |marks| retire(marks).await.unwrap(),
        )
        .await;
    }
    let all = Retirement::of("order/").unwrap();
    #[cfg(feature = "sqlx")]
    {
        let denied = crate::postgres::support::database(&app).retire(&all).await.unwrap_err();
        assert!(denied.to_string().contains("GRANT EXECUTE ON FUNCTION leasehold.retire_marks"), "{denied}");
    }
    let mut app = client(&app).await;
    let denied = postgres::retire(&mut app, &all).await.unwrap_err();
    assert!(denied.to_string().contains("GRANT EXECUTE ON FUNCTION leasehold.retire_marks"), "{denied}");
    server.sql("GRANT EXECUTE ON FUNCTION leasehold.retire_marks TO app");
    assert_eq!(postgres::retire(&mut app, &all).await.unwrap(), 2);
}

/// The former holder sees neither the mark of its successor, which has come and gone, nor the floor.
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_transaction_that_began_before_a_retirement_is_refused() {
    let server = server().await;
    for (level, code) in [
        ("READ COMMITTED", None),
        ("REPEATABLE READ", Some(&SqlState::T_R_SERIALIZATION_FAILURE)),
        ("SERIALIZABLE", Some(&SqlState::T_R_SERIALIZATION_FAILURE)),
    ] {
        let url = url_of(with_roles(&server), "keeper");
        let (paused, mut successor) = (client(&url).await, client(&url).await);
        paused.batch_execute(&format!("BEGIN ISOLATION LEVEL {level}; SELECT 1")).await.unwrap();
        postgres::accept(&successor, &mark("order/1"), fence(8)).await.unwrap();
        postgres::retire(&mut successor, &Retirement::of("order/").unwrap()).await.unwrap();
        let error = postgres::accept(&paused, &mark("order/1"), fence(7)).await.unwrap_err();
        assert_eq!(
            (postgres::sql_state(&error), matches!(error, FencedError::Stale(_))),
            (code, code.is_none())
        );
        paused.batch_execute(&format!("ROLLBACK; BEGIN ISOLATION LEVEL {level}")).await.unwrap();
        postgres::accept(&paused, &mark("order/1"), fence(9)).await.unwrap();
        paused.batch_execute("COMMIT").await.unwrap();
    }
}
