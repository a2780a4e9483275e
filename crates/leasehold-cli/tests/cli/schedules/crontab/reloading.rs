//! A reload changes all or nothing.

use crate::launch::{JOB, Running, Store, block_on, eventually, output};
use jiff::Timestamp;
use leasehold_testkit::{etcd::Etcd, server::free_port, steps::blocking_poll};
use rustix::process::Signal;
use std::{fs, io::Write};

const LOADED: &str = "the crontab is loaded";
const TICKING: &str = "# leasehold: tick --ttl 3m\n@every 1s echo >> ticks\n";

impl Store {
    fn is_retired(&self) -> bool {
        let read = async { leasehold::connect(&self.url()).await?.ledger(&JOB.try_into().unwrap()).await };
        block_on(read).unwrap().is_some_and(|stored| stored.ledger.retired_at().is_some())
    }

    fn wait_for_ticks(&self, count: usize) {
        let before = self.lines("ticks").len();
        eventually("the job goes on", || self.lines("ticks").len() >= before + count);
    }
}

#[test]
#[ignore = "needs etcd"]
fn options_that_the_store_refuses_change_nothing() {
    let (files, server) = (Store::new(), block_on(Etcd::new().start()).unwrap());
    let url = crate::site::patient(&server.url());
    let program = |option| files.leasehold(["crontab", "crontab", option, "--store", &url]);
    let long = "# leasehold: long --ttl 3m\n@every 1s echo begun; until test -e go; do sleep 0.05; done; echo ended\n";
    fs::write(files.path("crontab"), format!("{TICKING}{long}")).unwrap();
    let mut host = Running::until(program("--drain=1h"), "begun");
    for option in ["--crash-witness", "--ttl 500ms"] {
        fs::write(files.path("crontab"), format!("# leasehold: new {option}\n@daily true\n")).unwrap();
        let (code, _, stderr) = output(&mut program("--check"));
        assert!(code == 64 && stderr.contains("crontab:2: job new: "), "{stderr}");
        host.signal(Signal::HUP);
        host.expect_error("crontab:2: job new: ");
        host.expect_error("not reloaded");
        files.wait_for_ticks(2);
    }
    fs::write(files.path("go"), "").unwrap();
    host.expect_line("ended");
}

#[test]
fn a_pipe_that_cannot_be_read_again_keeps_its_jobs() {
    let store = Store::new();
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(TICKING.as_bytes()).unwrap();
    drop(writer);
    let mut command = store.leasehold(["crontab", "/dev/stdin"]);
    command.stdin(reader);
    let mut host = Running::start(command);
    store.wait_for_ticks(1);
    host.signal(Signal::HUP);
    host.expect_error("/dev/stdin: it is no regular file");
    store.wait_for_ticks(2);
}

#[test]
fn a_failed_reload_shows_in_a_metric_and_at_healthz_until_one_succeeds() {
    let (store, page) = (Store::new(), format!("127.0.0.1:{}", free_port().unwrap()));
    let get = |path: &str| {
        let answer = crate::web::get(&page, path);
        assert!(answer.contains(" 200 "), "{answer}");
        answer
    };
    let assert_failed = |has_failed: bool| {
        assert!(
            get("/metrics")
                .contains(&format!("\nleasehold_crontab_reload_failed {}\n", u8::from(has_failed)))
        );
        assert_eq!(get("/healthz").contains("the crontab was not reloaded"), has_failed);
    };
    let mut host = store.host_with("@daily true", &["--log=info", &format!("--metrics={page}")]);
    host.expect_error(LOADED);
    assert_failed(false);
    fs::remove_file(store.path("crontab")).unwrap();
    host.signal(Signal::HUP);
    host.expect_error("not reloaded");
    assert_failed(true);
    fs::write(store.path("crontab"), "@hourly true").unwrap();
    host.signal(Signal::USR2);
    host.expect_error(LOADED);
    assert_failed(false);
}

#[test]
fn a_line_that_comes_back_does_not_make_up_for_the_time_without_it() {
    let store = Store::new();
    let both = format!(
        "{TICKING}# leasehold: job --ttl 3m --missed catch-up\n@every 1s echo $LEASEHOLD_SLOT >> slots\n"
    );
    let slots = || store.lines("slots").into_iter().filter_map(|slot| slot.parse::<Timestamp>().ok());
    let host = store.host_with(&both, &[]);
    eventually("the job runs", || slots().count() > 0);
    fs::write(store.path("crontab"), TICKING).unwrap();
    host.signal(Signal::HUP);
    let removed = blocking_poll("the job is retired", || store.is_retired().then(Timestamp::now));
    eventually("slots pass", || Timestamp::now().as_second() > removed.as_second() + 2);
    let restored = Timestamp::now();
    fs::write(store.path("crontab"), both).unwrap();
    host.signal(Signal::HUP);
    eventually("the job runs again", || slots().any(|slot| slot > restored));
    let in_between = removed.as_second() + 1..restored.as_second();
    assert_eq!(slots().find(|slot| in_between.contains(&slot.as_second())), None);
}

#[test]
fn a_job_that_is_removed_during_an_outage_is_retired_after_it() {
    let store = Store::new();
    let mut host = store.host_with("# leasehold: job\n@yearly true", &["--store=sqlite:leases.db"]);
    host.wait_until_it_handles_signals();
    eventually("the job is known", || !store.schedule().is_null());
    let outage = store.lock();
    fs::write(store.path("crontab"), "").unwrap();
    host.signal(Signal::HUP);
    host.expect_error("the removal of the schedule");
    drop(outage);
    eventually("the job is retired", || store.is_retired());
}

#[test]
fn an_outdated_line_stands_by_and_runs_nothing_at_the_new_times_even_after_a_rollback() {
    let store = Store::new();
    let yearly = "# leasehold: job --ttl 3m\n0 3 1 1 * echo >> full\n";
    let mut outdated = store.host_with(yearly, &[]);
    eventually("the job is known", || !store.schedule().is_null());
    // It fails, so that the rollback finds a slot that waits for its retry.
    let failing =
        "# leasehold: job --ttl 3m --attempts 99 --retry-pause 1s\n@every 1s echo >> delta; false\n";
    let canary = store.host_with(failing, &[]);
    outdated.expect_error("stands by");
    eventually("the new line runs", || !store.lines("delta").is_empty());
    fs::write(store.path("crontab"), yearly).unwrap();
    canary.signal(Signal::HUP);
    eventually("the old line is in force, and no slot is open", || {
        let schedule = store.schedule();
        schedule["due"] == "0 3 1 1 * in UTC" && schedule["open"][0].is_null()
    });
    assert_eq!(store.lines("full").len(), 0);
}
