//! Gives each seed of a workload its database.
//!
//! With the feature `_postgres`, every third seed runs on a real PostgreSQL server. `LEASEHOLD_DATABASE=postgres` or `sqlite` chooses one
//! database for all seeds.

#[cfg(feature = "_postgres")]
mod postgres;

use leasehold::BoxError;
use leasehold_test_cluster::{
    Cluster,
    extension::{self, Findings, Template, is_postgres, sql},
};
use std::ops::Range;

/// This variable names a file that takes the place of the SQL of the installation. So a fault can be planted without a build.
const INSTALL_SQL: &str = "LEASEHOLD_INSTALL_SQL";
/// The tables whose rows must be the same after two runs of a seed.
const TABLES: [&str; 8] =
    ["state", "alarm", "receipt", "message", "owner", "suspect", "history", "history_floor"];

/// Like [`leasehold_test_cluster::run`]. `LEASEHOLD_SHRINK=0` reports a failure as it is, which is quicker.
#[track_caller]
pub(crate) fn run(
    seeds: Range<u64>,
    test: impl AsyncFn(&Cluster) -> Result<(), BoxError> + Sync,
) -> Findings {
    let shrinks = std::env::var_os("LEASEHOLD_SHRINK").is_none_or(|setting| setting != "0");
    let findings = extension::search_on(seeds, shrinks, choose, async |cluster| {
        cluster.note(format_args!("the database is {}", dialect("SQLite", "PostgreSQL")));
        test(cluster).await?;
        witness_rows()
    });
    if let Some(report) = &findings.failure {
        panic!("{report}");
    }
    findings
}

/// The one of two texts that is for the database of this run.
pub(crate) fn dialect<'a>(sqlite: &'a str, postgres: &'a str) -> &'a str {
    if is_postgres() { postgres } else { sqlite }
}

/// Whether a seed runs on PostgreSQL.
pub(crate) fn is_on_postgres(seed: u64) -> bool {
    let has_feature = cfg!(feature = "_postgres");
    match std::env::var("LEASEHOLD_DATABASE").unwrap_or_default().trim() {
        "" => has_feature && seed.is_multiple_of(3),
        "sqlite" => false,
        "postgres" if has_feature => true,
        "postgres" => panic!("LEASEHOLD_DATABASE=postgres needs the feature `_postgres`"),
        other => panic!("LEASEHOLD_DATABASE is {other:?}, and neither `postgres` nor `sqlite`"),
    }
}

fn choose() -> impl Fn(u64) -> Option<Template> + Sync {
    let needs_server = is_on_postgres(0);
    // A planted fault would seem to have survived.
    assert!(
        needs_server || std::env::var_os(INSTALL_SQL).is_none(),
        "{INSTALL_SQL} is set, but no seed runs on PostgreSQL"
    );
    #[cfg(feature = "_postgres")]
    let server = needs_server.then(postgres::Server::start);
    #[cfg(feature = "_postgres")]
    return move |seed| server.as_ref().filter(|_| is_on_postgres(seed)).map(|server| server.template(seed));
    #[cfg(not(feature = "_postgres"))]
    return |_| None;
}

/// A difference in the server shows at the latest in its rows.
fn witness_rows() -> Result<(), BoxError> {
    if is_postgres() {
        for table in TABLES {
            let hash = sql(&[&format!("SELECT sum(hashtext(t::text)) FROM @{table} t")])?;
            extension::witness(hash.unwrap_or(0));
        }
    }
    Ok(())
}
