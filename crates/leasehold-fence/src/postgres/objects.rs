//! Installs a set of tables and functions that has a *revision*, so that an old replica cannot undo a correction.
//!
//! An installation leaves a *seal*: the function `NAME_revision()`, whose body has the revision, and a hash of the
//! functions and of the names of the tables as they were then. It is a function, because every dump keeps those, and
//! every role may read their bodies.
//!
//! | a replica finds | what it does |
//! |---|---|
//! | a later revision | nothing |
//! | its own revision, and the hash fits | nothing |
//! | anything else | it installs. If it may not, it goes on only if [`Objects::usable`] holds |
//!
//! The seal outlasts what it describes if a release without revisions, or a restore of its dump, replaces a
//! function. A restore without privileges leaves it too, and lets every role call the functions that have their
//! owner's rights. The hash shows both, and the next replica of the seal's revision repairs them.
//!
//! A revision may add functions and change bodies, but must still serve the statements of the release before it.

use super::installer::Installer;

/// A set of tables and functions in one schema.
pub(crate) struct Objects {
    /// What the set is for, in the plural. It is part of the name of the seal.
    pub(crate) name: &'static str,
    /// Raise it with each change of the script, or the change does not reach existing schemas.
    pub(crate) revision: u32,
    pub(crate) installer: Installer,
    /// The functions with their owner's rights that every role may call. The script must revoke that for all others.
    pub(crate) public_functions: &'static [&'static str],
    /// An SQL condition for whether this program works with what is installed. It can refer to `@schema@`, and to
    /// `stored_revision`, which is 0 without a seal.
    pub(crate) usable: &'static str,
}

/// An SQL expression for the body of the seal. It has no object ids, which a restore would change. It has the
/// schema's name, because the bodies of the functions are wrong after a rename.
const SEAL: &str = r#"format('SELECT @revision@ -- %s', hashtextextended(concat('@schema@',
  ARRAY(SELECT to_regclass('@schema@.' || name) IS NULL FROM unnest('{@tables@}'::name[]) name),
  ARRAY(SELECT concat(proname, pronargs, prosecdef, proconfig, prosrc, CASE WHEN prosecdef AND proname <> ALL ('{@public@}')
      AND has_function_privilege('public', oid, 'EXECUTE') THEN 'open' END) COLLATE "C" FROM pg_proc
    WHERE pronamespace = '@schema@'::regnamespace AND proname = ANY ('{@functions@}') ORDER BY 1)), 0))"#;

/// New functions run with their owner's rights, and call the earlier ones. So they need the owner of those, which may
/// not be that of the tables.
const CHOOSE_OWNER: &str = "new_owner := coalesce((SELECT proowner FROM pg_proc
  WHERE pronamespace = schema_id AND proname = ANY ('{@functions@}') ORDER BY oid LIMIT 1), new_owner);
";

const WRITE_SEAL: &str = "
EXECUTE format('CREATE OR REPLACE FUNCTION @schema@.@name@_revision() RETURNS integer LANGUAGE sql AS %L', @seal@);";

impl Objects {
    /// Returns the statements that a replica runs at its start, at `READ COMMITTED`. They change nothing, and need
    /// no rights, if the set is up to date. The schema must exist.
    pub(crate) fn start_sql(&self, quoted_schema: &str) -> String {
        self.sql(quoted_schema, true)
    }

    /// Returns the statements for an administrator. They install the set, or fail, unless it has a later revision.
    pub(crate) fn migration_sql(&self, quoted_schema: &str) -> String {
        self.sql(quoted_schema, false)
    }

    fn sql(&self, quoted_schema: &str, is_start: bool) -> String {
        // The seal is part of the script, so that it gets the same owner.
        let script =
            [CHOOSE_OWNER, &self.installer.script, &WRITE_SEAL.replace("@name@", self.name)].concat();
        let sealing = Installer { script, ..self.installer };
        concat!(include_str!("version.sql"), include_str!("objects.sql"))
            .replace("@installer@", &sealing.block())
            .replace("@seal@", SEAL)
            .replace("@public@", &self.public_functions.join(","))
            .replace("@name@", self.name)
            .replace("@revision@", &self.revision.to_string())
            .replace("@functions@", &self.installer.function_names())
            .replace("@tables@", &self.installer.table_names())
            .replace("@is start@", &is_start.to_string())
            .replace("@usable@", &format!("({})", self.usable))
            .replace("@schema@", quoted_schema)
    }

    /// Fails if the script has changed, and the revision has not. `hashes` has one entry for each revision, from 1 on.
    #[cfg(test)]
    pub(crate) fn assert_revision_describes_script(&self, hashes: &[u32]) {
        let statements: Vec<_> = self
            .installer
            .script
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with("--"))
            .collect();
        let hash = leasehold_core::internal::format::checksum(&statements.join("\n"));
        assert_eq!(
            (self.revision as usize, Some(&hash)),
            (hashes.len(), hashes.last()),
            "the SQL of the {} has changed: raise the revision, and append {hash} to the hashes",
            self.name
        );
    }
}
