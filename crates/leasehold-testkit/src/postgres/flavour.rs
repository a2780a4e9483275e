//! The versions of PostgreSQL that tests run against.

use super::{reachable::ensure_executable, unprivileged};
use crate::{
    needs,
    server::{StartError, output},
};
use std::{
    cmp::Ordering,
    fs, io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

/// A version of PostgreSQL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Flavour {
    /// PostgreSQL 15 if `cargo xtask servers` has installed it, else the one on `PATH`, else the newest in
    /// `/usr/lib/postgresql`.
    #[default]
    System,
    /// PostgreSQL 18.
    Postgres18,
}

impl Flavour {
    /// Every version.
    pub const ALL: [Self; 2] = [Self::System, Self::Postgres18];

    /// Returns the directory of this version's [programs](needs::program), such as `postgres` and `psql`.
    /// `LEASEHOLD_POSTGRES` and `LEASEHOLD_POSTGRES_18` override it.
    ///
    /// A missing installation is reported as an [unmet need](needs). The result is then `None` for
    /// [`Self::System`], and a directory without the programs for [`Self::Postgres18`].
    #[must_use]
    pub fn bin(self) -> Option<PathBuf> {
        let server = match self {
            Self::System => {
                let path = needs::find("postgres", "postgres")
                    .or_else(|| Some(newest_debian_bin()?.join("postgres")));
                if path.is_none() {
                    needs::report_missing("postgres", "postgres");
                }
                path?
            }
            Self::Postgres18 => needs::program("postgres-18", "postgres"),
        };
        // Resolve symlinks, because some systems link `postgres` into `PATH`, but not its sibling programs.
        Some(server.canonicalize().unwrap_or(server).parent()?.to_owned())
    }
}

/// Returns the `bin` directory of the newest server that Debian's packages have installed, if any.
fn newest_debian_bin() -> Option<PathBuf> {
    let has_server_programs = |bin: &PathBuf| bin.join("postgres").is_file() && bin.join("initdb").is_file();
    // Versions are compared as numbers, so that 9.6 is below 15.
    let version = |dir: &Path| dir.file_name()?.to_str()?.parse::<f64>().ok();
    let entries = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    let installations = entries.map(|entry| entry.path()).filter(|dir| has_server_programs(&dir.join("bin")));
    let newest = installations.max_by(|a, b| version(a).partial_cmp(&version(b)).unwrap_or(Ordering::Equal));
    Some(newest?.join("bin"))
}

/// The programs of one installation, at a path where the user that runs the servers can execute them.
#[derive(Debug, Clone)]
pub(super) struct Programs {
    bin: PathBuf,
    /// The version that `postgres` reports, such as `15.14`.
    pub(super) version: String,
}

impl Programs {
    /// Locates the programs of `flavour`, and reads their version. Copies the installation into a cache if
    /// the servers' user cannot execute it in place.
    pub(super) fn of(flavour: Flavour) -> Result<Self, StartError> {
        let missing = |bin: &Path| StartError::NotInstalled(bin.join("postgres"));
        let bin = flavour.bin().ok_or_else(|| missing(Path::new("")))?;
        let result = Command::new(bin.join("postgres")).arg("--version").stdin(Stdio::null()).output();
        let stdout = result.map_err(|_| missing(&bin))?.stdout;
        let stdout = String::from_utf8_lossy(&stdout);
        // The output begins like `postgres (PostgreSQL) 15.14`.
        let version = stdout.split_whitespace().nth(2).ok_or_else(|| missing(&bin))?.to_owned();
        Ok(Self { bin: ensure_executable(&bin.join("postgres"))?.with_file_name(""), version })
    }

    pub(super) fn program(&self, name: &str) -> PathBuf {
        self.bin.join(name)
    }

    /// Copies the data of a running server, for a standby.
    pub(super) fn base_backup(&self, socket_dir: &Path, port: u16, data: &Path) -> io::Result<()> {
        let mut command = Command::new(self.program("pg_basebackup"));
        command.args(["--write-recovery-conf", "--checkpoint=fast", "--wal-method=stream", "--no-sync"]);
        command
            .args(["--username=postgres", &format!("--port={port}"), "--host"])
            .arg(socket_dir)
            .arg("--pgdata")
            .arg(data);
        run_to_success(&mut command)
    }
}

/// Runs a program as the servers' user, and fails unless it succeeds.
pub(super) fn run_to_success(command: &mut Command) -> io::Result<()> {
    output(unprivileged::as_server_user(command).current_dir("/")).map(drop)
}
