//! PostgreSQL in the lab, with synchronous standbys.

use super::{network::Lab, sandbox::run};
use crate::{
    postgres::{create_data_dir, server_user},
    server::output,
    steps::{PATIENCE, blocking_eventually},
};
use std::{
    fs,
    io::{self, Write},
    os::unix::fs::chown,
    path::PathBuf,
    process::Command,
    time::Duration,
};

/// The pause after a query that has failed while a server starts. Each query starts a program.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A primary and its standbys, each on a host of its own. Only the test promotes a standby.
#[derive(Debug)]
pub struct Postgres<'a> {
    lab: &'a Lab,
    hosts: Vec<String>,
    /// The folder of the programs.
    bin: PathBuf,
}

impl<'a> Postgres<'a> {
    /// Adds the hosts, and starts a primary on the first and standbys on the others. If there are standbys,
    /// each commit waits for one of them.
    ///
    /// # Panics
    /// If a server does not start.
    #[must_use]
    pub fn start(lab: &'a Lab, hosts: &[&str]) -> Self {
        let (primary, standbys) = hosts.split_first().expect("a host for the primary");
        lab.add_host(primary);
        let data = data_dir(primary);
        let bin = create_data_dir(&data).unwrap_or_else(|error| panic!("{error}"));
        let rules = fs::File::options().append(true).open(data.join("pg_hba.conf"));
        rules
            .and_then(|mut file| writeln!(file, "host all,replication all all trust"))
            .expect("the server's rules");

        let servers = Self { lab, hosts: hosts.iter().map(ToString::to_string).collect(), bin };
        servers.serve(primary);
        for standby in standbys {
            lab.add_host(standby);
            servers.start_standby(standby, primary);
        }
        servers
    }

    /// Returns the address of a store that lists all servers. It has no parameters.
    #[must_use]
    pub fn url(&self) -> String {
        self.url_of(&self.hosts.join(","))
    }

    /// Returns the address of a store at one host, or at any other name. It has no parameters.
    #[must_use]
    pub fn url_of(&self, host: &str) -> String {
        format!("postgres://postgres@{host}/postgres")
    }

    /// Runs statements as the superuser. Returns one line for each row, with `|` between columns.
    ///
    /// # Panics
    /// If a statement fails.
    #[track_caller]
    pub fn sql(&self, host: &str, statements: &str) -> String {
        match self.try_sql(host, statements) {
            Ok(rows) => rows,
            Err(error) => panic!("{statements}\non {host}: {error}"),
        }
    }

    /// Like [`Self::sql`], but returns an error instead of panicking.
    ///
    /// # Errors
    /// With the message of the server, or else of the operating system.
    pub fn try_sql(&self, host: &str, statements: &str) -> io::Result<String> {
        let mut psql = Command::new(self.bin.join("psql"));
        psql.args(["--no-psqlrc", "--no-align", "--tuples-only", "--quiet", "--set=ON_ERROR_STOP=1"]);
        psql.args(["--username=postgres", "--dbname=postgres", "--host", host, "--command", statements]);
        psql.env("PGCONNECT_TIMEOUT", PATIENCE.as_secs().to_string());
        Ok(output(&mut psql)?.trim_end().to_owned())
    }

    /// Makes a standby a primary, whose commits wait for no standby until one [rejoins](Self::rejoin).
    ///
    /// # Panics
    /// If the server is not a standby, or is not promoted within a minute.
    pub fn promote(&self, host: &str) {
        self.set_synchronous_standbys(host, "");
        assert_eq!(self.sql(host, "SELECT pg_promote(true, 60)"), "t", "{host} was not promoted within 60 s");
    }

    /// Powers a host on as a synchronous standby of `primary`, with a new copy of its data.
    ///
    /// # Panics
    /// If the host has power, or its server does not start.
    pub fn rejoin(&self, host: &str, primary: &str) {
        self.lab.remove_servers(host);
        fs::remove_dir_all(data_dir(host)).expect("the data of the former server");
        self.lab.power_on(host);
        self.start_standby(host, primary);
    }

    /// Waits until the server on a host answers.
    ///
    /// # Panics
    /// If that takes longer than [`PATIENCE`].
    pub fn wait_until_ready(&self, host: &str) {
        self.wait_until(host, "SELECT true");
    }

    fn start_standby(&self, host: &str, primary: &str) {
        if let Some(user) = server_user() {
            chown(Lab::dir(host), Some(user.uid), Some(user.gid)).expect("the host's folder");
        }
        let mut backup = Command::new(self.bin.join("pg_basebackup"));
        backup.args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync", "--username=postgres"]);
        backup.args(["--host", primary, "--pgdata"]).arg(data_dir(host)).current_dir("/");
        run(&mut self.lab.command_as(host, server_user(), &backup));
        self.serve(host);

        self.set_synchronous_standbys(primary, "ANY 1 (*)");
        let ip = self.lab.ip(host);
        let is_synchronous = "state = 'streaming' AND sync_state = 'quorum'";
        self.wait_until(
            primary,
            &format!(
                "SELECT true FROM pg_stat_replication WHERE client_addr = '{ip}' AND {is_synchronous} LIMIT 1"
            ),
        );
    }

    fn serve(&self, host: &str) {
        let mut server = Command::new(self.bin.join("postgres"));
        server.arg("-D").arg(data_dir(host)).args(["-h", "0.0.0.0", "-k", ""]).current_dir("/");
        self.lab.serve(host, server_user(), &server);
        self.wait_until_ready(host);
    }

    fn set_synchronous_standbys(&self, host: &str, names: &str) {
        self.sql(host, &format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'"));
        self.sql(host, "SELECT pg_reload_conf()");
    }

    fn wait_until(&self, host: &str, condition: &str) {
        blocking_eventually(&format!("{condition} on {host}"), || {
            let is_met = self.try_sql(host, condition).is_ok_and(|answer| answer == "t");
            if !is_met {
                std::thread::sleep(RETRY_INTERVAL);
            }
            is_met
        });
    }
}

fn data_dir(host: &str) -> PathBuf {
    Lab::dir(host).join("postgres")
}
