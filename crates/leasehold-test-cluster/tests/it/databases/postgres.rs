//! The server of one search, with the tables of this release and those of the last one.

use super::INSTALL_SQL;
use leasehold_entity::Storage;
use leasehold_test_cluster::extension::Template;
use leasehold_testkit::postgres::{Postgres, PostgresServer};
use tokio::runtime::{Builder, Runtime};

const LAST_RELEASE: &str = include_str!("../../../../leasehold-entity/tests/stored/762faac/postgres.sql");
/// The dump grants rights to this role.
const ROLE: &str = "DO $$ BEGIN CREATE ROLE app; EXCEPTION WHEN duplicate_object THEN END $$";
/// The dump also has rows, and the tables of leases.
const EMPTY: &str = "SET search_path = leasehold_entity;
    TRUNCATE state, alarm, receipt, assignment, owner, lease_store, message, suspect, history, history_floor, task_run RESTART IDENTITY;
    DROP SCHEMA leasehold CASCADE";
/// A run has five of its own, and three for each process, also for a while after its end.
const CONNECTIONS_OF_RUN: usize = 64;

pub(super) struct Server {
    current: Template,
    earlier: Template,
    /// The runtime reads the server's log.
    _own: Option<(PostgresServer, Runtime)>,
}

impl Server {
    /// `LEASEHOLD_SEEDS_SERVER` can have the address of the superuser of another throw-away server, which serves one search at a
    /// time. Its statistics and the rows of the last runs then outlast the test.
    pub(super) fn start() -> Self {
        let mut own = None;
        let url = std::env::var("LEASEHOLD_SEEDS_SERVER")
            .unwrap_or_else(|_| own.insert(start_own()).0.socket_url());
        let install = install_sql();
        let last_release = [ROLE, LAST_RELEASE, EMPTY].join(";");
        let current = create(&url, "leasehold_current", &install, None);
        let earlier = create(&url, "leasehold_earlier", &last_release, Some(&install));
        Self { current, earlier, _own: own }
    }

    /// Of the seeds that are multiples of three, as of all seeds, a quarter begins with the tables of the last release.
    pub(super) fn template(&self, seed: u64) -> Template {
        if seed / 3 % 4 == 1 { self.earlier.clone() } else { self.current.clone() }
    }
}

fn start_own() -> (PostgresServer, Runtime) {
    let runs = std::thread::available_parallelism().map_or(1, usize::from);
    let postgres = Postgres::new()
        .config("max_connections", &(runs * CONNECTIONS_OF_RUN).to_string())
        .config("shared_buffers", "128MB")
        // It would change plans at a real time.
        .config("autovacuum", "off")
        // The faults cause thousands of errors.
        .config("log_min_error_statement", "panic")
        .config("log_error_verbosity", "terse");
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    (runtime.block_on(postgres.start()).unwrap(), runtime)
}

fn install_sql() -> String {
    match std::env::var(INSTALL_SQL) {
        Ok(path) => std::fs::read_to_string(&path)
            .unwrap_or_else(|error| panic!("{INSTALL_SQL} names {path}: {error}")),
        Err(_) => Storage::postgres_sql("leasehold").unwrap(),
    }
}

fn create(url: &str, name: &str, tables: &str, upgrade: Option<&str>) -> Template {
    Template::create(url, name, tables, upgrade).unwrap_or_else(|error| {
        let cause = error.source().map(ToString::to_string).unwrap_or_default();
        panic!("the database {name} was not made: {error}: {cause}\nCheck {INSTALL_SQL} and LEASEHOLD_SEEDS_SERVER, if they are set.")
    })
}
