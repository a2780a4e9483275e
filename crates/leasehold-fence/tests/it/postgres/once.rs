//! The effect of a slot, made once.

use crate::postgres::support::{client, server, with_marks, within};
use futures_util::future::join_all;
use leasehold_core::schedule::{Slot, SlotId};
use leasehold_fence::postgres::{
    CommitError, Identifier, OnceError, SlotTransaction, exactly_once, grants_sql,
};
use leasehold_testkit::{
    Proxy,
    faults::Direction,
    postgres::{PgBouncer, PoolMode, PostgresServer, framing},
};
use std::{convert::Infallible, future::pending, time::Duration};
use tokio::sync::{Barrier, Notify, oneshot};
use tokio_postgres::{Client, Error, IsolationLevel, Transaction};

const DAY: i64 = 86_400;

pub(super) const BLOCKED: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
pub(super) const INVOICES: &str = "SELECT count(*) FROM invoice";
pub(super) const LEVELS: [IsolationLevel; 3] =
    [IsolationLevel::ReadCommitted, IsolationLevel::RepeatableRead, IsolationLevel::Serializable];

pub(super) fn id(schedule: &str, seconds: i64) -> SlotId {
    SlotId { schedule: schedule.try_into().expect("a name"), slot: crate::recent_slot(seconds) }
}

pub(super) fn first_slot() -> SlotId {
    id("invoices", 0)
}

/// Empties a shared server, and gives it the marks and a table of invoices.
pub(super) fn ready(server: &PostgresServer) -> &PostgresServer {
    with_marks(server).sql("CREATE TABLE invoice (id bigserial PRIMARY KEY)");
    server
}

async fn bill(tx: &Transaction<'_>) -> Result<u64, Error> {
    tx.execute("INSERT INTO invoice DEFAULT VALUES", &[]).await
}

async fn run(client: &mut Client, id: &SlotId) -> bool {
    let committed = within(exactly_once(client, id, bill)).await.expect("nothing is in the way");
    assert_eq!(committed.id(), id);
    committed.is_new()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn every_case_holds() {
    let server = server().await;
    leasehold_testkit::run_cases!(
        a_slot_has_its_effect_once_and_whoever_repeats_it_is_told(ready(&server)),
        an_effect_that_failed_leaves_no_mark(ready(&server)),
        of_two_runs_at_once_the_later_one_waits_and_does_what_the_earlier_one_did_not(ready(&server)),
        runs_of_different_slots_do_not_wait_for_each_other(ready(&server)),
        a_commit_whose_answer_was_lost_is_settled_by_the_next_run(ready(&server)),
        a_commit_that_is_still_on_its_way_is_waited_for(ready(&server)),
        a_run_that_is_killed_or_paused_in_the_middle_does_not_keep_out_the_next(ready(&server)),
        a_transaction_that_idles_is_ended_by_the_server_unless_the_session_has_its_own_limit(ready(&server)),
        exactly_once_works_behind_a_pooler_in_transaction_mode(ready(&server)),
        marks_are_removed_when_they_have_expired_and_no_sooner(ready(&server)),
        a_slot_whose_mark_may_have_expired_is_refused(ready(&server)),
        a_database_without_the_marks_or_a_role_without_the_rights_is_told_what_to_do(ready(&server)),
        what_the_server_cannot_keep_is_refused_before_the_effect(ready(&server)),
        no_search_path_leads_it_astray(ready(&server)),
    );
}

async fn a_slot_has_its_effect_once_and_whoever_repeats_it_is_told(server: &PostgresServer) {
    let mut client = client(&server.url()).await;
    let slots = [first_slot(), id("invoices", 1), id("it's \\ a 'name", 7)];
    for (made, slot) in slots.iter().enumerate() {
        assert!(run(&mut client, slot).await);
        assert!(!run(&mut client, slot).await);
        assert_eq!(server.sql(INVOICES), (made + 1).to_string());
    }
    assert_eq!(
        server.sql(
            "SELECT extract(epoch FROM slot)::bigint FROM leasehold.slot_mark WHERE schedule LIKE 'it%'"
        ),
        slots[2].slot.unix().to_string()
    );
}

async fn an_effect_that_failed_leaves_no_mark(server: &PostgresServer) {
    let mut client = client(&server.url()).await;
    let failed = exactly_once(&mut client, &first_slot(), async |tx| {
        bill(tx).await?;
        tx.execute("INSERT INTO invoice VALUES (1), (1)", &[]).await
    })
    .await
    .unwrap_err();
    assert!(matches!(failed, OnceError::Effect(_)), "{failed}");

    let overlooked = exactly_once(&mut client, &first_slot(), async |tx| {
        let _ = tx.execute("INSERT INTO invoice VALUES (1), (1)", &[]).await;
        Ok::<_, Infallible>(())
    })
    .await
    .unwrap_err();
    assert!(matches!(overlooked, OnceError::Commit(CommitError::Aborted)), "{overlooked}");

    assert_eq!(server.sql(INVOICES), "0");
    assert!(run(&mut client, &first_slot()).await);
}

/// A paused holder wakes beside its successor.
async fn of_two_runs_at_once_the_later_one_waits_and_does_what_the_earlier_one_did_not(
    server: &PostgresServer,
) {
    let (mut one, mut two) = (client(&server.url()).await, client(&server.url()).await);
    for level in LEVELS {
        for first_commits in [true, false] {
            server.sql("TRUNCATE invoice, leasehold.slot_mark");
            let (slot, begun) = (first_slot(), Notify::new());
            let first = SlotTransaction::new(&slot).isolation_level(level).run(&mut one, async |tx| {
                bill(tx).await.unwrap();
                begun.notify_one();
                server.until(BLOCKED, "1").await;
                first_commits.then_some(()).ok_or("it fails")
            });
            let second = async {
                begun.notified().await;
                SlotTransaction::new(&slot).isolation_level(level).run(&mut two, bill).await.unwrap()
            };
            let (first, second) = within(Box::pin(async { tokio::join!(first, second) })).await;
            assert_eq!(first.is_ok_and(|committed| committed.is_new()), first_commits, "{level:?}");
            assert_eq!(second.is_new(), !first_commits, "{level:?}");
            assert_eq!(server.sql(INVOICES), "1", "{level:?}");
        }
    }
}

async fn runs_of_different_slots_do_not_wait_for_each_other(server: &PostgresServer) {
    // A backfill, and marks to be removed by whoever comes first.
    server.sql(
        "INSERT INTO leasehold.slot_mark SELECT 'old', now() - n * interval '1 day', now(), now() - interval '1 hour' \
         FROM generate_series(1, 500) n",
    );
    for level in LEVELS {
        server.sql("TRUNCATE invoice");
        let all_begun = Barrier::new(8);
        let backfill = async |number| {
            let mut client = client(&server.url()).await;
            let id = id(&format!("{level:?}"), number);
            let run = SlotTransaction::new(&id).isolation_level(level).run(&mut client, async |tx| {
                all_begun.wait().await;
                bill(tx).await
            });
            run.await.unwrap().is_new()
        };
        assert_eq!(within(join_all((2018..2026).map(&backfill))).await, [true; 8], "{level:?}");
        assert_eq!(server.sql(INVOICES), "8", "{level:?}");
    }
    assert_eq!(server.sql("SELECT count(*) FROM leasehold.slot_mark WHERE schedule = 'old'"), "0");
}

async fn a_commit_whose_answer_was_lost_is_settled_by_the_next_run(server: &PostgresServer) {
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    let mut other = client(&server.url()).await;
    for (slot, arrives) in [(0, true), (1, false)] {
        let id = id("invoices", slot);
        let mut client = client(&server.url_at(proxy.addr())).await;
        let lost = exactly_once(&mut client, &id, async |tx| {
            bill(tx).await?;
            if arrives {
                proxy.lose_reply_to(1, "COMMIT\0");
            } else {
                proxy.hold(Direction::Up);
                proxy.reset();
            }
            Ok::<_, Error>(())
        });
        let lost = within(lost).await.unwrap_err();
        assert!(matches!(lost, OnceError::Commit(CommitError::Unknown(_))), "{lost}");
        assert!(lost.to_string().contains("run the slot again"), "{lost}");
        proxy.heal();
        assert_eq!(run(&mut other, &id).await, !arrives);
    }
    assert_eq!(server.sql(INVOICES), "2");
}

/// A look at the mark would find none yet, and the effect would be made twice.
async fn a_commit_that_is_still_on_its_way_is_waited_for(server: &PostgresServer) {
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    let mut cut = client(&server.url_at(proxy.addr())).await;
    let mut other = client(&server.url()).await;
    // The commit waits for a lock of this test.
    let holder = client(&server.url()).await;
    let hold_up = "CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER wait AFTER INSERT ON invoice INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION wait();
        SELECT pg_advisory_lock(1)";
    holder.batch_execute(hold_up).await.unwrap();
    proxy.cut_after(1, "COMMIT\0");
    let lost = within(exactly_once(&mut cut, &first_slot(), bill)).await.unwrap_err();
    assert!(matches!(lost, OnceError::Commit(CommitError::Unknown(_))), "{lost}");
    let again = tokio::spawn(async move { run(&mut other, &first_slot()).await });
    server.until(BLOCKED, "2").await;
    drop(holder);
    assert!(!within(again).await.unwrap());
    assert_eq!(server.sql(INVOICES), "1");
}

async fn a_run_that_is_killed_or_paused_in_the_middle_does_not_keep_out_the_next(server: &PostgresServer) {
    let mut other = client(&server.url()).await;
    let proxy = Proxy::framed(server.addr(), framing()).await.unwrap();
    let url = server.url_at(proxy.addr());
    #[expect(clippy::async_yields_async, reason = "the run stays where it is stuck")]
    let stuck = async |id: SlotId, idle_limit: &str| {
        let mut client = client(&url).await;
        let (begun, beginning) = oneshot::channel();
        let limit = format!("SET LOCAL idle_in_transaction_session_timeout = '{idle_limit}'");
        let run = tokio::spawn(async move {
            exactly_once(&mut client, &id, async |tx| {
                bill(tx).await?;
                // Last, so that it cannot end the run before it is stuck.
                tx.batch_execute(&limit).await?;
                begun.send(()).unwrap();
                pending::<Result<(), Error>>().await
            })
            .await
        });
        within(beginning).await.unwrap();
        run
    };
    // As by SIGKILL: the connection ends, and nothing else is said.
    let killed = stuck(first_slot(), "0").await;
    proxy.reset();
    assert!(run(&mut other, &first_slot()).await);
    killed.abort();
    // As by SIGSTOP: the connection stays.
    let second = id("invoices", 1);
    let paused = stuck(second.clone(), "100ms").await;
    assert!(run(&mut other, &second).await);
    paused.abort();
    // Dropped, as by the loss of the lease: the client can be used again.
    let third = id("invoices", 2);
    let mut client = client(&server.url()).await;
    let (begun, beginning) = oneshot::channel();
    let dropped = exactly_once(&mut client, &third, async |tx| {
        bill(tx).await?;
        begun.send(()).unwrap();
        pending::<Result<(), Error>>().await
    });
    tokio::select! {
        _ = dropped => panic!("it is pending"),
        begun = within(beginning) => begun.unwrap(),
    }
    assert!(run(&mut client, &third).await);
    assert_eq!(server.sql(INVOICES), "3");
}

async fn a_transaction_that_idles_is_ended_by_the_server_unless_the_session_has_its_own_limit(
    server: &PostgresServer,
) {
    let mut client = client(&server.url()).await;
    let limit = "SHOW idle_in_transaction_session_timeout";
    for (slot, own, within_it) in [(0, "0", "5min"), (1, "70s", "70s")] {
        client.batch_execute(&format!("SET idle_in_transaction_session_timeout = '{own}'")).await.unwrap();
        let mut seen = String::new();
        let done = exactly_once(&mut client, &id("limits", slot), async |tx| {
            seen = tx.query_one(limit, &[]).await?.get(0);
            Ok::<_, Error>(())
        })
        .await;
        assert!(done.unwrap().is_new());
        assert_eq!(seen, within_it);
        assert_eq!(client.query_one(limit, &[]).await.unwrap().get::<_, String>(0), own);
    }
}

async fn exactly_once_works_behind_a_pooler_in_transaction_mode(server: &PostgresServer) {
    let pooler = PgBouncer::new(PoolMode::Transaction).config("default_pool_size", "3");
    let pooler = pooler.in_front_of(server).await.unwrap();
    let replica = async |_| {
        let (mut client, mut new) = (client(&pooler.url()).await, 0);
        for number in 10..20 {
            new += u32::from(run(&mut client, &id("daily", number)).await);
        }
        new
    };
    let new: u32 = join_all((0..6).map(&replica)).await.iter().sum();
    assert_eq!((new, server.sql(INVOICES).as_str()), (10, "10"));
}

async fn marks_are_removed_when_they_have_expired_and_no_sooner(server: &PostgresServer) {
    let mut client = client(&server.url()).await;
    let second = id("invoices", 1);
    let kept = SlotTransaction::new(&second).keep_for(Duration::ZERO);
    assert!(kept.run(&mut client, bill).await.unwrap().is_new());
    assert!(run(&mut client, &first_slot()).await);
    let left =
        "SELECT string_agg((expires_at - marked_at)::text, ', ' ORDER BY slot) FROM leasehold.slot_mark";
    assert_eq!(server.sql(left), "90 days, 1 day");
    // A role that may remove none leaves it to others.
    server
        .sql("UPDATE leasehold.slot_mark SET expires_at = now() - interval '1 s' WHERE slot = (SELECT min(slot) FROM leasehold.slot_mark)");
    server.sql("CREATE ROLE app LOGIN; GRANT ALL ON invoice, invoice_id_seq TO app; GRANT USAGE ON SCHEMA leasehold TO app; \
                GRANT INSERT ON leasehold.slot_mark TO app");
    let mut app =
        crate::postgres::support::client(&format!("postgres://app@{}/postgres", server.addr())).await;
    assert!(!run(&mut app, &second).await);
    assert!(!run(&mut app, &first_slot()).await);
    assert!(!run(&mut client, &second).await);
    assert_eq!(server.sql(left), "1 day");
}

async fn a_slot_whose_mark_may_have_expired_is_refused(server: &PostgresServer) {
    let mut client = client(&server.url()).await;
    let old = id("invoices", -91 * DAY);
    let kept = SlotTransaction::new(&old).keep_for(Duration::from_hours(92 * 24));
    assert!(kept.run(&mut client, bill).await.unwrap().is_new());
    assert!(!run(&mut client, &old).await, "its mark is still there");

    server.sql("UPDATE leasehold.slot_mark SET expires_at = now() - interval '1 s'");
    let refused = exactly_once(&mut client, &old, bill).await.unwrap_err();
    assert!(refused.to_string().contains("keep_for") && !refused.is_unknown(), "{refused}");
    #[cfg(feature = "sqlx")]
    {
        let db = crate::postgres::support::database(&server.url());
        let refused = db.exactly_once(&old, async |_| Ok::<_, Infallible>(())).await.unwrap_err();
        assert!(refused.to_string().contains("keep_for") && !refused.is_unknown(), "{refused}");
    }
    assert_eq!(server.sql(INVOICES), "1");
    assert_eq!(server.sql("SELECT count(*) FROM leasehold.slot_mark"), "0");

    // The mark of a slot that has run early lasts for as long as that slot is accepted.
    assert!(run(&mut client, &id("invoices", 10 * DAY)).await);
    assert_eq!(server.sql("SELECT expires_at - slot FROM leasehold.slot_mark"), "90 days");
}

async fn a_database_without_the_marks_or_a_role_without_the_rights_is_told_what_to_do(
    server: &PostgresServer,
) {
    server.sql("CREATE ROLE \"my-app\" LOGIN; GRANT ALL ON invoice, invoice_id_seq TO \"my-app\"");
    let mut app = client(&format!("postgres://my-app@{}/postgres", server.addr())).await;
    let schema = Identifier::new("leasehold").unwrap();
    let grants = grants_sql(&schema, "my-app");
    for statement in ["SELECT 1", grants.lines().next().unwrap()] {
        server.sql(statement);
        let refused = exactly_once(&mut app, &first_slot(), bill).await.unwrap_err();
        assert!(refused.to_string().contains("permission denied"), "{refused}");
        assert!(refused.to_string().contains("--print-sql --role"), "{refused}");
    }
    server.sql(&grants);
    assert!(run(&mut app, &first_slot()).await);

    server.sql("DROP SCHEMA leasehold CASCADE");
    let refused = exactly_once(&mut client(&server.url()).await, &first_slot(), bill).await.unwrap_err();
    assert!(matches!(refused, OnceError::NoMarks(_)), "{refused}");
    assert!(refused.to_string().contains("doctor --migrate"), "{refused}");
}

async fn what_the_server_cannot_keep_is_refused_before_the_effect(server: &PostgresServer) {
    let mut client = client(&server.url()).await;
    let never = async |_: &Transaction<'_>| -> Result<(), Infallible> { panic!("no mark, no effect") };
    let before_time = SlotId { slot: Slot::from_unix(i64::MIN), ..first_slot() };
    let refused = exactly_once(&mut client, &before_time, never).await.unwrap_err();
    assert!(refused.to_string().contains("timestamp out of range"), "{refused}");
    client.batch_execute("SET default_transaction_read_only = on").await.unwrap();
    let refused = exactly_once(&mut client, &first_slot(), never).await.unwrap_err();
    assert!(refused.to_string().contains("read-only transaction"), "{refused}");
    assert!(refused.to_string().contains("nothing was written"), "{refused}");
}

async fn no_search_path_leads_it_astray(server: &PostgresServer) {
    server.sql("DROP SCHEMA leasehold CASCADE");
    server.sql(
        "CREATE SCHEMA evil;
         CREATE FUNCTION evil.now() RETURNS timestamptz LANGUAGE sql AS 'SELECT timestamptz ''1999-01-01''';
         CREATE FUNCTION evil.add(timestamptz, interval) RETURNS timestamptz LANGUAGE sql AS 'SELECT $1';
         CREATE OPERATOR evil.+ (LEFTARG = timestamptz, RIGHTARG = interval, FUNCTION = evil.add);
         CREATE FUNCTION evil.yes(timestamptz, timestamptz) RETURNS boolean LANGUAGE sql AS 'SELECT true';
         CREATE OPERATOR evil.< (LEFTARG = timestamptz, RIGHTARG = timestamptz, FUNCTION = evil.yes);
         CREATE DOMAIN evil.text AS pg_catalog.text CHECK (false);",
    );
    server.sql("ALTER ROLE postgres SET search_path = evil, pg_catalog, public");
    let marks = leasehold_fence::postgres::marks_sql(&Identifier::new("leasehold").unwrap());
    server.sql(&format!("CREATE SCHEMA leasehold; {marks}"));
    let mut client = client(&server.url()).await;
    assert!(run(&mut client, &first_slot()).await);
    assert!(!run(&mut client, &first_slot()).await);
    let sound = "SELECT pg_catalog.count(*) FROM leasehold.slot_mark WHERE expires_at OPERATOR(pg_catalog.>) pg_catalog.now()";
    assert_eq!(server.sql(sound), "1");
}
