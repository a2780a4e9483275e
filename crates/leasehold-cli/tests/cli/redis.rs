//! The program on a Redis server.

use crate::launch::{block_on, on, output};
use leasehold_testkit::redis::Redis;

/// Dangerous settings are reported once, by verbs that hold leases and by `doctor`.
#[test]
#[ignore = "needs Redis"]
fn a_server_without_persistence_is_reported_once_by_holders_and_by_doctor() {
    let server = block_on(Redis::new().start()).unwrap();
    let program = |args: &[&str]| on(&server.url(), args);
    let (code, out, err) = output(&mut program(&["doctor", "--for=1ms"]));
    assert!(code == 0 && out.contains("many hosts"), "{out}");
    assert_eq!((out.matches("no-persistence").count(), &*err), (1, ""), "{out}");
    let (code, out, err) =
        output(&mut program(&["run", "job", "--log=info", "--", "sh", "-c", "echo $LEASEHOLD_FENCE"]));
    assert!(code == 0 && err.contains("no-persistence"), "{code} {out} {err}");
    let fence = out.trim();
    // Of the hosts that run the same job by cron, one runs it, and none sends a mail.
    let job = ["run", "job", "--try", "--"];
    let inner = format!("'{}' run job --try --ttl=180s -- true; echo $?", env!("CARGO_BIN_EXE_leasehold"));
    let (code, out, err) = output(program(&job).args(["sh", "-c", &inner]));
    assert_eq!((code, &*out, &*err), (0, "75\n", ""));
    for question in [&["fence", "check", "ledger", fence, "--lease", "job"][..], &["status"]] {
        let (code, _, err) = output(&mut program(question));
        assert_eq!((code, &*err), (0, ""), "{question:?}");
    }
}

/// Several hosted services lack `WAIT`, which only a grant uses.
#[test]
#[ignore = "needs Redis"]
fn doctor_fails_on_an_address_where_no_lease_can_be_had() {
    let server = block_on(Redis::new().config("rename-command", "WAIT ''").start()).unwrap();
    let (code, out, err) = output(&mut on(&format!("{}?wait=1", server.url()), &["doctor", "--for=1ms"]));
    assert!(
        code == 69 && out.contains("not-acquired") && err.contains("unknown command"),
        "{code} {out} {err}"
    );
    assert_eq!(output(&mut on(&server.url(), &["status"])).1, "");
}

/// Cron mails only what a job prints.
#[test]
#[ignore = "needs Redis"]
fn a_single_try_on_an_evicting_server_runs_nothing_and_says_what_to_do() {
    let evicting = Redis::new().config("maxmemory-policy", "allkeys-lru").config("maxmemory", "100mb");
    let server = block_on(evicting.start()).unwrap();
    for run in [&["run", "job", "--try", "--", "echo", "ran"][..], &["run", "job", "--", "echo", "ran"]] {
        let (code, out, err) = output(&mut on(&server.url(), run));
        assert_eq!((code, &*out), (69, ""), "{err}");
        assert!(err.contains("CONFIG SET maxmemory-policy noeviction"), "{err}");
    }
    assert_eq!(output(&mut on(&server.url(), &["status"])).0, 0);
}
