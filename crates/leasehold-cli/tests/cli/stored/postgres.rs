//! Schemas of the releases.

use super::*;
use leasehold_testkit::postgres::{Postgres, PostgresServer};

/// Owned by a role that is no superuser, and with a guarded table of the user.
async fn stored(release: &str) -> (PostgresServer, String) {
    let server = Postgres::new().start().await.unwrap();
    server
        .sql("CREATE ROLE keeper LOGIN; CREATE ROLE app LOGIN; GRANT CREATE ON DATABASE postgres TO keeper");
    server.sql(&format!("SET ROLE keeper; {}", fixture(release, "postgres.sql")));
    server.sql(&format!(
        "CREATE TABLE account (i int); GRANT ALL ON account TO app; CREATE TRIGGER g BEFORE INSERT ON account \
         FOR EACH STATEMENT EXECUTE FUNCTION leasehold.guard('{RESOURCE}', '{NOTED}')"
    ));
    let url = format!("postgres://keeper@{}/postgres?response_timeout=30s", server.addr());
    (server, url)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn layout_2_opens_whole() {
    let (_server, url) = stored(LAYOUT_2).await;
    assert_whole(&url, LAYOUT_2, "postgres");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn layout_1_is_migrated_with_its_owner_grants_and_triggers() {
    let (server, url) = stored(LAYOUT_1).await;
    server.sql(
        "GRANT USAGE ON SCHEMA leasehold TO app; GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA leasehold TO app",
    );
    let app = url.replace("keeper", "app");
    assert_needs_migration(&app);
    refused(&app, MIGRATE, "denied");
    migrate(&url.replace("keeper", "postgres"));
    assert_whole(&app, LAYOUT_1, "postgres");
    done(&url, &["run", "of the owner", "--", "true"]);

    let last = token(LAYOUT_1, "postgres");
    let as_app = |sql: &str| server.try_sql(&format!("SET ROLE app; {sql}"));
    assert!(as_app("INSERT INTO account VALUES (1)").unwrap_err().contains("only under a fence"));
    let fenced = format!("SELECT leasehold.fenced('{RESOURCE}', '{NOTED}', TOKEN");
    let jump = format!("{fenced}, 5)");
    let under = |sql: &str, token: u64| as_app(&sql.replace("TOKEN", &token.to_string()));
    for sql in ["SET leasehold.fence = 'TOKEN'; INSERT INTO account VALUES (1)", &format!("{fenced})"), &jump]
    {
        assert!(under(sql, last - 1).unwrap_err().contains("stale fence"), "{sql}");
        under(sql, last).unwrap();
    }
    assert!(under(&jump, last + 6).unwrap_err().contains("more than 5 above"));
    // What an old program calls.
    assert_eq!(as_app("SELECT leasehold.version(), to_regproc('leasehold.acquire')").unwrap(), "2|");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_holder_or_a_view_of_the_user_stops_the_migration_and_nothing_is_lost() {
    let (server, url) = stored(LAYOUT_1).await;
    server.sql(
        "SELECT leasehold.acquire('held', 'old', uuid_send(gen_random_uuid()), 3600000000, 0, NULL, NULL, 0)",
    );
    refused(&url, MIGRATE, "lease \"held\" is held");
    server.sql("SELECT leasehold.force('held', 'ops', 'upgrade'); CREATE VIEW mine AS SELECT name FROM leasehold.lease");
    refused(&url, MIGRATE, "a view or function of yours");
    assert_eq!(server.sql("SELECT count(*), leasehold.version() FROM mine; DROP VIEW mine"), "4|1");
    leasehold::migrate(&url).await.unwrap();
    assert_whole(&url, LAYOUT_1, "postgres");
}
