//! Creates the schema of a store in PostgreSQL, or prints its SQL.

use crate::{cli::Common, config, exit::Exit, say, session};
use leasehold::store::{StoreError, StoreErrorKind, Verb};
use leasehold_fence::postgres as fences;
use leasehold_postgres::{Config, LAYOUT_VERSION, grants_sql, layout_sql};
use std::time::Duration;
use tokio::time::timeout;

/// Another host may be migrating, or the tables may be locked.
const MIGRATE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn is_postgres(url: &str) -> bool {
    leasehold::store::driver::address::clean(url).is_ok_and(|url| url.starts_with("postgres"))
}

pub(super) async fn migrate(common: Common) -> Result<Exit, Exit> {
    let config = config_of(common)?;
    match timeout(MIGRATE_TIMEOUT, lay_out(&config)).await {
        Ok(Ok(())) => {
            say::out(&format!("schema {} has layout version {LAYOUT_VERSION}\n", config.schema())).ok();
            Ok(Exit::Done)
        }
        Ok(Err(error)) => Err(session::store_failed(&error)),
        Err(_) => {
            say::note(format_args!(
                "the store did not answer within {MIGRATE_TIMEOUT:?}, so it is unknown whether the schema was updated; repeating this is harmless"
            ));
            Err(Exit::Unreachable)
        }
    }
}

/// Creates the store's tables, and those for fence marks and slot marks.
async fn lay_out(config: &Config) -> Result<(), StoreError> {
    leasehold_postgres::migrate(config).await?;
    let failed = |kind| StoreError::new(kind, Verb::Connect, format!("schema {}", config.schema()));
    let (server, tls) = config.connector().map_err(failed)?;
    let Some(schema) = marks_schema(config) else { return Ok(()) };
    let unreachable = |error| failed(StoreErrorKind::Other).because(error);
    let (mut client, connection) = server.connect(tls).await.map_err(unreachable)?;
    // The connection must be driven for an answer to come. It ends with its client.
    tokio::select! {
        made = fences::install_marks(&mut client, &schema) => {
            made.map_err(|error| failed(StoreErrorKind::Other).because(error))
        }
        ended = connection => ended.map_err(unreachable),
    }
}

fn marks_sql(config: &Config) -> String {
    marks_schema(config).map_or_else(String::new, |schema| fences::marks_sql(&schema))
}

/// Every schema of a store is an identifier.
fn marks_schema(config: &Config) -> Option<fences::Identifier> {
    fences::Identifier::new(config.schema().as_str()).ok()
}

pub(super) fn print(common: Common, role: Option<&str>) -> Result<Exit, Exit> {
    // The text depends on the schema alone; the server need not be there.
    let config = config_of(common)?;
    let mut text = layout_sql(config.schema());
    text += "\n";
    text += &marks_sql(&config);
    if let Some(role) = role {
        let grants = grants_sql(config.schema(), role).map_err(|problem| {
            say::note(problem);
            Exit::Usage
        })?;
        text += &format!("\n-- What a role needs to use the store.\n\n{grants}");
        if let Some(schema) = marks_schema(&config) {
            let grants = fences::grants_sql(&schema, role);
            text += &format!("\n-- What it needs to write behind fences, and to mark slots.\n\n{grants}");
        }
    }
    Ok(say::answer(&text, Exit::Done))
}

fn config_of(common: Common) -> Result<Config, Exit> {
    let url = common.store.filter(|url| !url.is_empty()).unwrap_or_else(config::default_store);
    let scheme = url.split_once(':').map_or("", |(scheme, _)| scheme);
    if !Config::SCHEMES.contains(&scheme) {
        say::note(format_args!(
            "{} needs no schema: --print-sql is for postgres:// stores",
            config::redacted(&url)
        ));
        return Err(Exit::Usage);
    }
    Config::parse(&url)
        .map_err(|kind| session::store_failed(&StoreError::new(kind, Verb::Connect, "postgres")))
}
