//! An administrator upgrades tables that another role owns. All that is new gets the owner and the rights of what was there.

use super::{WITH_HISTORIES, WITH_MESSAGES, WITHOUT_MESSAGES, fixture};
use crate::cluster::Cluster;
use leasehold_entity::Storage;
use leasehold_testkit::postgres::PostgresServer;
use std::process::Command;

const ROLES: &str = "CREATE ROLE keeper LOGIN; CREATE ROLE deployer IN ROLE keeper; CREATE ROLE app; CREATE ROLE backup LOGIN;
    CREATE ROLE stranger; GRANT CREATE ON DATABASE postgres TO keeper";

/// These come on top of the grants of the release, which let `app` read and write all tables.
const RIGHTS: &str = "GRANT USAGE ON SCHEMA leasehold_entity TO backup;
    GRANT SELECT ON ALL TABLES IN SCHEMA leasehold_entity TO backup WITH GRANT OPTION;
    GRANT SELECT ON ALL SEQUENCES IN SCHEMA leasehold_entity TO backup;
    REVOKE EXECUTE ON ALL FUNCTIONS IN SCHEMA leasehold_entity FROM PUBLIC;
    GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA leasehold_entity TO app";

/// A later release may add any of these.
const LATER_OBJECTS: &str = "CREATE TYPE leasehold_entity.later_type AS ENUM ('one');
    CREATE TABLE leasehold_entity.later_table (id bigserial PRIMARY KEY);
    CREATE SEQUENCE leasehold_entity.later_sequence;
    CREATE VIEW leasehold_entity.later_view AS SELECT 1 AS one;
    CREATE PROCEDURE leasehold_entity.later_procedure() LANGUAGE sql AS 'SELECT 1';";

const OWNERS: &str =
    "SELECT relowner::regrole FROM pg_class WHERE relnamespace = 'leasehold_entity'::regnamespace
    UNION SELECT proowner::regrole FROM pg_proc WHERE pronamespace = 'leasehold_entity'::regnamespace
    UNION SELECT typowner::regrole FROM pg_type WHERE typnamespace = 'leasehold_entity'::regnamespace";

/// Each distinct list of rights that a table, a view or a function has.
const LISTS_OF_RIGHTS: &str = "SELECT DISTINCT sort, ARRAY(SELECT item::text FROM unnest(list) item ORDER BY 1) FROM (
        SELECT 'table', relacl FROM pg_class WHERE relnamespace = 'leasehold_entity'::regnamespace AND relkind IN ('r', 'v')
        UNION ALL SELECT 'function', proacl FROM pg_proc WHERE pronamespace = 'leasehold_entity'::regnamespace) objects(sort, list)
    ORDER BY 1, 2";

/// Runs a client program of the server as a role.
fn run_as(server: &PostgresServer, role: &str, program: &str, arguments: &[&str]) {
    let mut command = Command::new(server.flavour().bin().unwrap().join(program));
    command.args(["--dbname", &format!("postgres://{role}@{}/postgres", server.addr())]);
    let output = command.args(arguments).output().unwrap();
    assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
}

fn upgrade_with_later_objects() -> String {
    let sql = Storage::postgres_sql("leasehold").unwrap();
    let first_table = "IF to_regclass('\"leasehold_entity\".state') IS NULL THEN";
    assert!(sql.contains(first_table));
    sql.replace(first_table, &format!("{LATER_OBJECTS}\n{first_table}"))
}

#[tokio::test]
async fn all_new_objects_get_the_owner_and_the_rights_of_the_earlier_ones() {
    let cluster = Cluster::postgres().await;
    let server = cluster.server();
    let folder = tempfile::tempdir().unwrap();
    let dump = folder.path().join("dump.sql").display().to_string();
    server.sql(ROLES);
    for (release, administrator) in
        [(WITHOUT_MESSAGES, "postgres"), (WITH_MESSAGES, "deployer"), (WITH_HISTORIES, "postgres")]
    {
        server.sql("DROP SCHEMA IF EXISTS leasehold, leasehold_entity CASCADE");
        server.sql(&format!("SET ROLE keeper; {}; {RIGHTS}", fixture(release, "postgres.sql")));
        let rights = server.sql(LISTS_OF_RIGHTS);
        assert_eq!(rights.lines().count(), 2, "{rights}");

        server.sql(&format!("SET ROLE {administrator}; {}", upgrade_with_later_objects()));
        assert_eq!(cluster.sql("SELECT one FROM @later_view"), "1", "{release}");
        assert_eq!(server.sql(OWNERS), "keeper", "{release}");
        assert_eq!(server.sql(LISTS_OF_RIGHTS), rights, "{release}");
        let may_read =
            "SELECT has_sequence_privilege('stranger', 'leasehold_entity.later_sequence', 'SELECT')";
        assert_eq!(server.sql(may_read), "f");

        // The narrow role can still take a backup, and the owner can restore it.
        run_as(server, "backup", "pg_dump", &["--schema=leasehold_entity", "--file", &dump]);
        let drop = "DROP SCHEMA leasehold_entity CASCADE";
        let restore = ["--single-transaction", "--set=ON_ERROR_STOP=1", "--command", drop, "--file", &dump];
        run_as(server, "keeper", "psql", &restore);
        assert_eq!(server.sql(LISTS_OF_RIGHTS), rights, "{release}");
    }
}
