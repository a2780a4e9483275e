//! Runs a script that creates or upgrades tables and functions, and gives what is new the rights of what was there.
//!
//! PostgreSQL gives a new object to the role that creates it, and grants nothing on it. So after an upgrade by an
//! administrator, the application could not call a new function, the schema's owner could not run the next upgrade, a
//! backup would fail on a new table, and logical replication would leave that table out. [`Installer`] therefore
//! copies all of these from a *model*, an object that every earlier revision has.
//!
//! Marks and topics decide by a [seal](super::objects) whether to install. The entities decide by the body of one of
//! their functions, which their last release reads too.

const CREATE_TABLE: [&str; 2] = ["CREATE TABLE IF NOT EXISTS @schema@.", "CREATE OR REPLACE VIEW @schema@."];
const CREATE_FUNCTION: [&str; 1] = ["CREATE OR REPLACE FUNCTION @schema@."];

/// A script, and the models of the objects that it adds.
#[derive(Debug)]
pub struct Installer {
    /// Statements of PL/pgSQL that may be repeated, with `@schema@` for the quoted schema. They may use the variables
    /// `schema_id` and `command`, and set `new_owner`.
    pub script: String,
    /// The table whose rights and publications a new table gets. Its owner is the default of `new_owner`, which gets
    /// all new objects.
    pub model_table: &'static str,
    /// Which objects of the schema count.
    pub scope: Scope,
}

/// Which objects of a schema belong to an [`Installer`].
#[derive(Debug, Clone, Copy)]
pub enum Scope {
    /// All do. Exactly the roles that may call any earlier function may call a new one.
    WholeSchema,
    /// The schema may have objects of users too. So only those count that the script creates by `CREATE TABLE IF NOT
    /// EXISTS`, `CREATE OR REPLACE VIEW` or `CREATE OR REPLACE FUNCTION`.
    NamedObjects {
        /// Exactly the roles that may call this function may call a new one, if both agree in `SECURITY DEFINER`. Other
        /// new functions keep the rights that the script sets.
        model_function: Option<&'static str>,
    },
}

impl Installer {
    /// Returns a block of PL/pgSQL, which still has `@schema@`. The schema must exist, and `search_path` must begin with
    /// `pg_catalog`. A right that the session may not copy causes a warning with the statement.
    #[must_use]
    pub fn block(&self) -> String {
        let (has_own_schema, model_function) = match self.scope {
            Scope::WholeSchema => (true, None),
            Scope::NamedObjects { model_function } => (false, model_function),
        };
        include_str!("installer.sql")
            .replace("@has own schema@", &has_own_schema.to_string())
            .replace("@functions@", &self.function_names())
            .replace("@tables@", &self.table_names())
            .replace("@model table@", self.model_table)
            .replace("@model function@", model_function.unwrap_or_default())
            .replace("@script@", &self.script)
    }

    /// Returns the names of the functions, with commas between them.
    pub(crate) fn function_names(&self) -> String {
        self.names_after(&CREATE_FUNCTION)
    }

    /// Returns the names of the tables and views, with commas between them.
    pub(super) fn table_names(&self) -> String {
        self.names_after(&CREATE_TABLE)
    }

    fn names_after(&self, phrases: &[&str]) -> String {
        let rests = phrases.iter().flat_map(|words| self.script.split(words).skip(1));
        let names: Vec<_> = rests.filter_map(|rest| rest.split(['(', ' ', '\n']).next()).collect();
        names.join(",")
    }
}
