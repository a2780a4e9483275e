//! Writes behind a fence, in the same transaction (I1).

pub(crate) use crate::fence;
use crate::postgres::{
    once::{BLOCKED, LEVELS},
    support::{client, server, with_marks, within},
};
use leasehold_core::fenced::MAX_JUMP;
use leasehold_fence::{
    FencedError, Mark,
    postgres::{self, FenceColumn, Identifier, TableName, accept, refused, sql_state},
};
use leasehold_testkit::{fenced::term, postgres::PostgresServer, steps::ok};
use std::{future::pending, time::Duration};
use tokio::sync::oneshot;
use tokio_postgres::{Client, IsolationLevel, error::SqlState, types::Type};

pub(crate) fn invoices() -> Mark {
    Mark::new("invoices", "it's a run").expect("good names")
}

/// One write under a fence, in a transaction of its own.
async fn write(client: &mut Client, number: u64, level: IsolationLevel) -> Result<(), FencedError> {
    let tx = client.build_transaction().isolation_level(level).start().await.map_err(refused)?;
    accept(&tx, &invoices(), fence(number)).await?;
    tx.execute("INSERT INTO invoice (fence) VALUES ($1)", &[&number.cast_signed()]).await.map_err(refused)?;
    tx.commit().await.map_err(refused)
}

/// Who was in another one's way, and can begin anew.
fn is_contended(error: &FencedError) -> bool {
    sql_state(error) == Some(&SqlState::T_R_SERIALIZATION_FAILURE)
}

pub(crate) const TABLE: &str = "CREATE TABLE invoice (id bigserial PRIMARY KEY, fence bigint)";

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_case_holds() {
    let server = server().await;
    let ready = || {
        with_marks(&server).sql(TABLE);
        &server
    };
    leasehold_testkit::run_cases!(
        a_lower_fence_is_refused_and_its_transaction_cannot_be_committed_by_oversight(ready()),
        a_snapshot_from_before_the_raise_cannot_get_past_it(ready()),
        many_writers_under_many_fences_commit_in_the_order_of_their_fences(ready()),
        what_is_no_fence_accepts_nothing_and_is_left_alone(ready()),
        a_writer_that_pauses_holds_up_the_next_holder_no_longer_than_its_lease_lasted(ready()),
        work_that_began_before_its_fence_was_refused_changes_nothing_and_is_ended(ready()),
        a_new_holder_reads_what_was_committed_under_the_fence_that_it_waited_for(ready()),
        a_write_is_committed_whole_or_not_at_all_and_says_which(ready()),
        a_database_without_the_marks_says_so(ready()),
        a_row_remembers_its_own_fence(ready()),
        a_new_holder_gets_through_though_the_old_ones_writes_never_pause(ready()),
    );
}

async fn a_lower_fence_is_refused_and_its_transaction_cannot_be_committed_by_oversight(
    server: &PostgresServer,
) {
    let mut client = client(&server.url()).await;
    for level in LEVELS {
        for number in [7, 7, 8] {
            write(&mut client, number, level).await.unwrap();
        }
        let refused = write(&mut client, 7, level).await.unwrap_err();
        assert!(
            matches!(refused, FencedError::Stale(stale) if (stale.presented, stale.highest) == (fence(7), fence(8)))
        );
        server.sql("TRUNCATE invoice, leasehold.mark");
    }
    write(&mut client, 8, IsolationLevel::ReadCommitted).await.unwrap();
    let tx = client.transaction().await.unwrap();
    tx.execute("INSERT INTO invoice (fence) VALUES (7)", &[]).await.unwrap();
    let _ = accept(&tx, &invoices(), fence(7)).await;
    assert!(tx.execute("INSERT INTO invoice (fence) VALUES (7)", &[]).await.is_err());
    let _ = tx.commit().await;
    assert_eq!(server.sql("SELECT count(*) FROM invoice"), "1");
    // Another lease has an order of its own.
    accept(&client, &Mark::new("invoices", "other").unwrap(), fence(1)).await.unwrap();
}

async fn a_snapshot_from_before_the_raise_cannot_get_past_it(server: &PostgresServer) {
    let (mut old, mut new) = (client(&server.url()).await, client(&server.url()).await);
    for first in [Some(7), None] {
        server.sql("TRUNCATE invoice, leasehold.mark");
        if let Some(first) = first {
            write(&mut old, first, IsolationLevel::ReadCommitted).await.unwrap();
        }
        let level = IsolationLevel::RepeatableRead;
        let tx = old.build_transaction().isolation_level(level).start().await.unwrap();
        tx.query("SELECT count(*) FROM invoice", &[]).await.unwrap();
        write(&mut new, 8, IsolationLevel::ReadCommitted).await.unwrap();
        let refused = accept(&tx, &invoices(), fence(7)).await.unwrap_err();
        assert!(is_contended(&refused), "{refused}");
        drop(tx);
        let again = write(&mut old, 7, level).await.unwrap_err();
        assert!(matches!(again, FencedError::Stale(_)), "{again}");
    }
}

async fn many_writers_under_many_fences_commit_in_the_order_of_their_fences(server: &PostgresServer) {
    let mut writers = Vec::new();
    for number in 1..=8 {
        let mut client = client(&server.url()).await;
        writers.push(tokio::spawn(async move {
            let level =
                if number % 2 == 0 { IsolationLevel::ReadCommitted } else { IsolationLevel::RepeatableRead };
            let mut written = 0;
            for _ in 0..20 {
                match write(&mut client, number, level).await {
                    Ok(()) => written += 1,
                    Err(FencedError::Stale(_)) => break,
                    Err(error) if is_contended(&error) => {}
                    Err(error) => panic!("{error}"),
                }
            }
            written
        }));
    }
    let mut written = 0;
    for writer in writers {
        written += within(writer).await.unwrap();
    }
    assert_eq!(server.sql("SELECT count(*) FROM invoice"), written.to_string());
    // The order of commits, as far as a table can tell it: each id is drawn behind the fence.
    let back = "SELECT count(*) FROM (SELECT fence < lag(fence) OVER (ORDER BY id) AS back FROM invoice) AS i WHERE back";
    assert_eq!(server.sql(back), "0");
    assert_eq!(server.sql("SELECT fence FROM leasehold.mark"), "8");
}

async fn what_is_no_fence_accepts_nothing_and_is_left_alone(server: &PostgresServer) {
    let client = client(&server.url()).await;
    for damaged in ["0", "-1", "9007199254740992"] {
        server.sql(&format!("TRUNCATE leasehold.mark; INSERT INTO leasehold.mark VALUES ('invoices', 'it''s a run', {damaged})"));
        let refused = accept(&client, &invoices(), fence(5)).await.unwrap_err();
        assert!(
            matches!(&refused, FencedError::Unreadable { mark, problem } if *mark == invoices() && problem.contains(damaged)),
            "{refused}"
        );
        assert_eq!(server.sql("SELECT fence FROM leasehold.mark"), damaged);
    }
    for none in ["0", "-1", "9007199254740992", "NULL"] {
        let refused =
            server.try_sql(&format!("SELECT leasehold.fenced('invoices', 'l', {none})")).unwrap_err();
        assert!(refused.contains("is not a fence token"), "{refused}");
    }
}

/// A paused process holds the locks of its transaction, and the next holder needs them.
async fn a_writer_that_pauses_holds_up_the_next_holder_no_longer_than_its_lease_lasted(
    server: &PostgresServer,
) {
    let (mut old, mut new) = (client(&server.url()).await, client(&server.url()).await);
    let paused = old.transaction().await.unwrap();
    let brief = term(&invoices(), fence(7), Duration::from_millis(300));
    paused.execute("INSERT INTO invoice (fence) VALUES (7)", &[]).await.unwrap();
    accept(&paused, &invoices(), brief.grant()).await.unwrap();
    within(write(&mut new, 8, IsolationLevel::ReadCommitted)).await.unwrap();
    assert!(paused.commit().await.is_err(), "the server has ended it");
    assert_eq!(server.sql("SELECT fence FROM invoice"), "8");
    // It has its own limit, if that is lower. Without a term, any limit of its own applies.
    let mut idle = async |limit: &str, trusted_for: u64| {
        let tx = new.transaction().await.unwrap();
        tx.batch_execute(&format!("SET LOCAL idle_in_transaction_session_timeout = '{limit}'"))
            .await
            .unwrap();
        let term = term(&invoices(), fence(8), Duration::from_secs(trusted_for));
        match trusted_for {
            0 => accept(&tx, &invoices(), term.fence()).await.unwrap(),
            _ => accept(&tx, &invoices(), term.grant()).await.unwrap(),
        }
        let row = tx.query_one("SHOW idle_in_transaction_session_timeout", &[]).await.unwrap();
        row.get::<_, String>(0)
    };
    for (limit, trusted_for, wanted) in [
        ("0", 60, "1min"),
        ("2min", 60, "1min"),
        ("50s", 60, "50s"),
        ("0", 0, "5min"),
        ("1h", 0, "1h"),
        ("50s", 0, "50s"),
    ] {
        assert_eq!(idle(limit, trusted_for).await, wanted, "{limit} and {trusted_for} s");
    }
}

/// After the first write of a term, the work does not wait for the fence's answer, and gains nothing by it.
async fn work_that_began_before_its_fence_was_refused_changes_nothing_and_is_ended(server: &PostgresServer) {
    let (mut old, mut new) = (client(&server.url()).await, client(&server.url()).await);
    let mark = Mark::new("invoices", "of no other test").unwrap();
    for (lower, endless) in [(7, false), (8, true)] {
        let term = term(&mark, fence(lower), Duration::from_secs(60));
        postgres::write(&mut old, &mark, term.grant(), async |_| ok(())).await.unwrap();
        let raising = new.transaction().await.unwrap();
        accept(&raising, &mark, fence(lower + 1)).await.unwrap();
        let (began, begun) = oneshot::channel();
        let late = postgres::write(&mut old, &mark, term.grant(), async |tx| {
            began.send(()).unwrap();
            let written = tx.execute("INSERT INTO invoice (fence) VALUES (7)", &[]).await;
            if endless {
                pending::<()>().await;
            }
            // As if it had not failed.
            Ok::<_, FencedError>(written.is_ok())
        });
        let raise = async {
            begun.await.unwrap();
            server.until(BLOCKED, "1").await;
            raising.commit().await.unwrap();
        };
        let (late, ()) = Box::pin(within(async { tokio::join!(late, raise) })).await;
        assert!(
            matches!(late, Err(FencedError::Stale(stale)) if stale.highest == fence(lower + 1)),
            "{late:?}"
        );
        assert_eq!(server.sql("SELECT count(*) FROM invoice"), "0");
    }
}

async fn a_new_holder_reads_what_was_committed_under_the_fence_that_it_waited_for(server: &PostgresServer) {
    let (mut old, mut new) = (client(&server.url()).await, client(&server.url()).await);
    new.batch_execute("SET default_transaction_isolation = 'repeatable read'").await.unwrap();
    let (mark, count) = (invoices(), "SELECT count(*) FROM invoice");
    for number in [7, 8] {
        let last = old.transaction().await.unwrap();
        accept(&last, &mark, fence(number)).await.unwrap();
        last.execute("INSERT INTO invoice (fence) VALUES (7)", &[]).await.unwrap();
        let first = async {
            if number == 7 {
                return postgres::write(&mut new, &mark, fence(8), async |tx| tx.query_one(count, &[]).await)
                    .await;
            }
            // For a transaction of one's own.
            accept(&new, &mark, fence(9)).await?;
            let tx = new.transaction().await.map_err(refused)?;
            accept(&tx, &mark, fence(9)).await?;
            tx.query_one(count, &[]).await.map_err(refused)
        };
        let end = async {
            server.until(BLOCKED, "1").await;
            last.commit().await.unwrap();
        };
        let (found, ()) = Box::pin(within(async { tokio::join!(first, end) })).await;
        assert_eq!(found.unwrap().get::<_, i64>(0), number.cast_signed() - 6);
    }
}

async fn a_write_is_committed_whole_or_not_at_all_and_says_which(server: &PostgresServer) {
    let mut client = client(&server.url()).await;
    let insert = "INSERT INTO invoice (id) VALUES (1)";
    let mark = invoices();
    postgres::write(&mut client, &mark, fence(7), async |tx| tx.execute(insert, &[]).await).await.unwrap();
    for number in [7, 8] {
        let failed = postgres::write(&mut client, &mark, fence(number), async |tx| {
            tx.execute("DELETE FROM invoice", &[]).await?;
            tx.execute("INSERT INTO nowhere VALUES (1)", &[]).await
        });
        let failed = failed.await.unwrap_err();
        assert!(matches!(failed, FencedError::Failed(_)), "{failed}");
        assert!(failed.to_string().starts_with("nothing was written: relation \"nowhere\""), "{failed}");
    }
    let overlooked = postgres::write(&mut client, &mark, fence(8), async |tx| {
        let _ = tx.execute(insert, &[]).await;
        Ok::<_, FencedError>(())
    });
    let overlooked = overlooked.await.unwrap_err();
    assert!(matches!(overlooked, FencedError::Failed(_)) && overlooked.to_string().contains("ignored"));
    assert_eq!(server.sql("SELECT count(*) FROM invoice"), "1");
    assert_eq!(server.sql("SELECT fence FROM leasehold.mark"), "8", "the raise is committed before the work");
    // Whoever asked for the end of the session does not know of the transaction.
    let cut = postgres::write(&mut client, &mark, fence(8), async |tx| {
        let written = tx.execute("DELETE FROM invoice", &[]).await;
        server.terminate_clients();
        written
    });
    assert!(matches!(cut.await, Err(FencedError::Unknown(_))));
}

async fn a_database_without_the_marks_says_so(server: &PostgresServer) {
    server.sql("DROP SCHEMA leasehold CASCADE");
    let client = client(&server.url()).await;
    let refused = accept(&client, &invoices(), fence(1)).await.unwrap_err();
    assert!(refused.to_string().contains("doctor --migrate"), "{refused}");
}

async fn a_row_remembers_its_own_fence(server: &PostgresServer) {
    server.sql("DROP SCHEMA leasehold CASCADE");
    server.sql("CREATE TABLE shard (id bigint PRIMARY KEY, fence bigint, load int); INSERT INTO shard VALUES (1), (2)");
    let id = |name: &str| Identifier::new(name).unwrap();
    let shards = FenceColumn::new(&TableName::new("public.shard").unwrap(), &id("id"), &id("fence"));
    let mut client = client(&server.url()).await;
    let mark = Mark::new("shard 1", "shard 1").unwrap();
    let accept = async |client: &mut Client, key: i64, number| {
        let tx = client.transaction().await.map_err(refused)?;
        shards.accept(&tx, &mark, &key, Type::INT8, fence(number)).await?;
        tx.execute("UPDATE shard SET load = load + 1 WHERE id = $1", &[&key]).await.map_err(refused)?;
        tx.commit().await.map_err(refused)
    };
    accept(&mut client, 1, 5).await.unwrap();
    accept(&mut client, 1, 5).await.unwrap();
    accept(&mut client, 2, 1).await.unwrap();
    let stale = accept(&mut client, 1, 4).await.unwrap_err();
    assert!(matches!(stale, FencedError::Stale(stale) if stale.highest == fence(5)));
    let stray = accept(&mut client, 1, 6 + MAX_JUMP).await.unwrap_err();
    assert!(matches!(stray, FencedError::Stray { highest, .. } if highest == fence(5)));
    let none = accept(&mut client, 3, 4).await.unwrap_err();
    assert!(none.to_string().contains("no row with this key in \"public\".\"shard\""), "{none}");
    assert_eq!(server.sql("SELECT string_agg(fence::text, ' ' ORDER BY id) FROM shard"), "5 1");
    server.sql("UPDATE shard SET fence = -1");
    let unreadable = accept(&mut client, 1, 6).await.unwrap_err();
    assert!(matches!(unreadable, FencedError::Unreadable { .. }), "{unreadable}");
}

/// The case that fences exist for: the old holder's writers overlap, so that one of them is always at it. Whoever shares the lock of
/// a row passes by those who wait to change it.
async fn a_new_holder_gets_through_though_the_old_ones_writes_never_pause(server: &PostgresServer) {
    let url = server.url();
    let (mut one, mut two, mut new) = (client(&url).await, client(&url).await, client(&url).await);
    for level in [IsolationLevel::ReadCommitted, IsolationLevel::RepeatableRead] {
        server.sql("TRUNCATE invoice, leasehold.mark");
        write(&mut one, 7, level).await.unwrap();
        let first = one.build_transaction().isolation_level(level).start().await.unwrap();
        accept(&first, &invoices(), fence(7)).await.unwrap();
        // Its own sisters do not wait for it.
        within(write(&mut two, 7, level)).await.unwrap();
        let raising = write(&mut new, 8, IsolationLevel::ReadCommitted);
        // The next one begins before the first has ended: it stands behind the new holder, and is stale.
        let late = async {
            server.until(BLOCKED, "1").await;
            write(&mut two, 7, IsolationLevel::ReadCommitted).await
        };
        let end = async {
            server.until(BLOCKED, "2").await;
            first.execute("INSERT INTO invoice (fence) VALUES (7)", &[]).await.unwrap();
            first.commit().await.unwrap();
        };
        let (raised, late, ()) = Box::pin(within(async { tokio::join!(raising, late, end) })).await;
        raised.unwrap();
        assert!(
            matches!(late, Err(FencedError::Stale(stale)) if stale.highest == fence(8)),
            "{level:?}: {late:?}"
        );
        assert_eq!(server.sql("SELECT string_agg(fence::text, ' ' ORDER BY id) FROM invoice"), "7 7 7 8");
    }
}
