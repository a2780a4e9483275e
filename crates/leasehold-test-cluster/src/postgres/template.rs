//! Creates the PostgreSQL template database, of which each run gets a copy.

use super::{Result, backend::connect};
use crate::trial::Template;

impl Template {
    /// Creates or replaces the database `name` on a disposable server. `url` must connect as a superuser.
    /// `tables` is the SQL that creates the entity tables. `upgrade` is a SQL migration that each run applies
    /// at a time derived from its seed, unless the run ends first.
    pub fn create(url: &str, name: &str, tables: &str, upgrade: Option<&str>) -> Result<Self> {
        let template = Self { server: url.into(), name: name.into(), has_upgrade: upgrade.is_some() };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(template.create_database(tables, upgrade.unwrap_or_default()))?;
        Ok(template)
    }

    /// Returns the address of another database of the same server.
    pub(super) fn url_of(&self, database: &str) -> String {
        let server = self.server.rsplit_once('/').map_or("", |(before, _)| before);
        format!("{server}/{database}")
    }

    /// Recreates the database with its tables, and stores `upgrade` in it for the runs to execute later.
    async fn create_database(&self, tables: &str, upgrade: &str) -> Result<()> {
        let name = &self.name;
        let server = connect(&self.server).await?;
        server.batch_execute(&format!("DROP DATABASE IF EXISTS {name} (FORCE)")).await?;
        server.batch_execute(&format!("CREATE DATABASE {name} ENCODING 'UTF8' TEMPLATE template0")).await?;

        let client = connect(&self.url_of(&self.name)).await?;
        // This script replaces the database's clock and randomness, and must run before the tables exist.
        client.batch_execute(include_str!("simulation.sql")).await?;
        client.batch_execute(tables).await?;
        // A fixed id and the removal of real-time lock timeouts make runs repeatable. The deferred trigger
        // lets a fault hold a commit open just before its end.
        let simulation_setup = "UPDATE leasehold_entity.layout SET id = 'simulated';
            CALL simulation.remove_lock_timeouts();
            CREATE CONSTRAINT TRIGGER gate AFTER UPDATE ON leasehold_entity.owner INITIALLY DEFERRED
              FOR EACH ROW EXECUTE FUNCTION simulation.gate();
            CREATE TABLE simulation.upgrade (statement text)";
        client.batch_execute(simulation_setup).await?;
        client.execute("INSERT INTO simulation.upgrade VALUES ($1)", &[&upgrade]).await?;
        Ok(())
    }
}
