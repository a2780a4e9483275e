//! A host whose clocks do not show UTC refuses a new job that names no zone.

use super::operating::left_at;
use crate::launch::{Running, Store, eventually, output};
use rustix::process::Signal;
use std::{fs, process::Command};

const NEW_YORK: &str = "America/New_York";
const LOADED: &str = "the crontab is loaded";
const NIGHTLY: &str = "# leasehold: job\n0 2 * * * true\n";

fn in_zone(zone: &str, mut command: Command) -> Running {
    command.env("TZ", zone);
    Running::start(command)
}

fn crontab(store: &Store, text: &str, options: &[&str]) -> Command {
    fs::write(store.path("crontab"), text).unwrap();
    store.leasehold([&["crontab", "crontab", "--log=info"], options].concat())
}

fn cron(store: &Store) -> Command {
    store.leasehold(["cron", "job", "--schedule=0 2 * * *", "--", "true"])
}

#[test]
fn a_new_job_without_a_zone_is_refused_at_each_start() {
    let store = Store::new();
    for (zone, remedy) in [(NEW_YORK, NEW_YORK), ("Europe/London", "Europe/London"), ("EST5", "ZONE")] {
        for command in [crontab(&store, NIGHTLY, &[]), cron(&store)] {
            let mut host = in_zone(zone, command);
            host.expect_error(&format!("add --tz {remedy}, or --tz UTC"));
            assert_eq!(host.code(), 64);
        }
    }
    assert!(store.schedule().is_null());
    let (code, _, stderr) = output(crontab(&store, NIGHTLY, &["--check"]).env("TZ", NEW_YORK));
    assert!(code == 0 && stderr.contains("will be refused"), "{stderr}");
}

#[test]
fn a_job_starts_if_it_names_its_zone_or_needs_none() {
    for (zone, text, options) in [
        (NEW_YORK, NIGHTLY, &["--tz=UTC"][..]),
        (NEW_YORK, "CRON_TZ=America/New_York\n0 2 * * * true", &[]),
        (NEW_YORK, "@every 1h true\n@hourly true\n7 * * * * true\n* * * * * * * true", &[]),
        ("Asia/Kolkata", "*/15 * * * * true", &[]),
        ("Etc/GMT", NIGHTLY, &[]),
    ] {
        let store = Store::new();
        let mut host = in_zone(zone, crontab(&store, text, options));
        host.expect_error(LOADED);
        host.stop();
        assert!(!host.stderr().contains("--tz"), "{}", host.stderr());
    }
    let store = Store::new();
    in_zone("Asia/Kolkata", crontab(&store, "@hourly true", &[])).expect_error("add --tz Asia/Kolkata");
}

#[test]
fn a_job_that_the_store_has_goes_on_in_utc() {
    for is_crontab in [true, false] {
        let store = left_at("2026-03-01T00:00Z");
        let mut host =
            in_zone(NEW_YORK, if is_crontab { crontab(&store, NIGHTLY, &[]) } else { cron(&store) });
        host.expect_error("job goes on by the clocks of UTC");
        eventually("it runs", || store.history("outcome").contains(&"done".into()));
        host.stop();
    }
}

#[test]
fn a_reload_with_a_new_job_without_a_zone_is_refused() {
    let store = Store::new();
    let mut host = in_zone(NEW_YORK, crontab(&store, "@every 1h true", &[]));
    host.expect_error(LOADED);
    fs::write(store.path("crontab"), NIGHTLY).unwrap();
    host.signal(Signal::HUP);
    host.expect_error("crontab:2: the times of job have no time zone");
    host.expect_error("not reloaded");
}
