//! A crontab on three hosts is upgraded from the last release host by host, and rolled back.

use super::released_program;
use crate::{
    launch::{Running, Store, eventually, json_lines, leasehold, output, program, with_env_of},
    site::patient,
};
use leasehold::schedule::Slot;
use leasehold_testkit::{postgres::Postgres, redis::Redis};
use std::{fs, process::Command};

/// No slot may be skipped, so late ones are made up for. The hosts are in New York, and the file has no zone.
const CRONTAB: &str = "DB=north
# leasehold: --defaults --ttl 3m --missed catch-up --overlap queue
# leasehold: named
@every 2s echo $LEASEHOLD_SLOT $LEASEHOLD_REPLICA >> named
*/2 * * * * * * echo $LEASEHOLD_SLOT $LEASEHOLD_REPLICA $DB >> unnamed
0 2 29 2 * true
";
const JOBS: [&str; 2] = ["named", "unnamed"];
const HOSTS: [&str; 3] = ["a", "b", "c"];

struct Fleet<'a> {
    files: &'a Store,
    url: &'a str,
}

impl Fleet<'_> {
    fn command(&self, path: &str, line: &str) -> Command {
        let mut command = program(path);
        with_env_of(&mut command, &leasehold());
        command.env("LEASEHOLD_STORE", self.url).env("TZ", "America/New_York");
        command.current_dir(self.files.path("")).args(line.split(' '));
        command
    }

    fn start(&self, path: &str, host: &str) -> Running {
        let line = format!("crontab {host} --replica={host} --drain=1m --log=info");
        let mut running = Running::start(self.command(path, &line));
        running.expect_error("the crontab is loaded");
        running
    }

    fn wait_for_runs(&self) {
        for job in JOBS {
            let before = self.files.lines(job).len();
            eventually("two more slots are run", || self.files.lines(job).len() >= before + 2);
        }
    }

    /// Returns the names of the schedules, as the program at `path` lists them.
    fn schedules(&self, path: &str) -> Vec<serde_json::Value> {
        let (code, stdout, stderr) = output(&mut self.command(path, "schedule list --check --json"));
        assert_eq!(code, 0, "{stdout}{stderr}");
        json_lines(&stdout).iter().map(|row| row["schedule"].clone()).collect()
    }
}

fn upgrade_and_roll_back(files: &Store, url: &str) {
    let old = &*released_program();
    let new = env!("CARGO_BIN_EXE_leasehold");
    let fleet = Fleet { files, url };
    if url.starts_with("postgres") {
        assert_eq!(output(&mut fleet.command(old, "doctor --migrate")).0, 0);
    }
    let mut hosts = HOSTS.map(|host| {
        fs::write(files.path(host), CRONTAB).unwrap();
        fleet.start(old, host)
    });
    fleet.wait_for_runs();
    let names = fleet.schedules(old);
    assert_eq!(names.len(), 3);

    for path in [new, old] {
        for (running, host) in hosts.iter_mut().zip(HOSTS) {
            running.stop();
            let log = running.stderr();
            assert!(!log.contains("stands by") && !log.contains("schedule has changed"), "{log}");
            *running = fleet.start(path, host);
            fleet.wait_for_runs();
        }
        assert_eq!(fleet.schedules(old), names);
        assert_eq!(fleet.schedules(new), names);
    }
    hosts.iter_mut().for_each(Running::stop);

    for job in JOBS {
        let runs = files.lines(job);
        let slots: Vec<Slot> =
            runs.iter().map(|run| run.split(' ').next().unwrap().parse().unwrap()).collect();
        assert!(slots.windows(2).all(|pair| pair[1] == pair[0].plus(2)), "I12: {runs:?}");
    }
}

#[test]
#[ignore = "needs the program of a release"]
fn extended_three_hosts_run_each_slot_once_during_an_upgrade_on_sqlite() {
    let store = Store::new();
    upgrade_and_roll_back(&store, &store.url());
}

#[tokio::test]
#[ignore = "needs Redis, and the program of a release"]
async fn extended_three_hosts_run_each_slot_once_during_an_upgrade_on_redis() {
    let server = Redis::new().start().await.unwrap();
    upgrade_and_roll_back(&Store::new(), &patient(&server.url()));
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and the program of a release"]
async fn extended_three_hosts_run_each_slot_once_during_an_upgrade_on_postgres() {
    let server = Postgres::new().start().await.unwrap();
    upgrade_and_roll_back(&Store::new(), &patient(&server.url()));
}
