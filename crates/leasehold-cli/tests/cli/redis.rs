//! The program on a Redis server.

use crate::{
    anywhere,
    cases::{at_once, in_turn},
    launch::{block_on, on, output},
    operated::{connections, credentials, names, strained, tokens},
    site::{SECRET, Site},
};
use leasehold_testkit::redis::{Redis, RedisServer};
use std::time::Duration;

fn start() -> (RedisServer, Site) {
    let server = block_on(Redis::new().password(SECRET).start()).unwrap();
    let site = Site::new("redis://ADDR?password_file=DIR/secret", server.addr());
    (server, site)
}

#[test]
#[ignore = "needs Redis"]
fn the_program_works() {
    let (server, site) = start();
    let url = server.url();
    in_turn![
        names::names_that_nobody_uses_can_be_removed(&url),
        tokens::prune_counts_from_the_end_of_use(&url, Duration::from_millis(900)),
        at_once![
            anywhere::run_status_release_and_fence_check_work_as_on_any_store(&url),
            anywhere::a_killed_wrapper_is_followed_at_once_by_one_that_knows_of_the_crash(&url),
            anywhere::a_secret_is_in_no_argument_and_in_no_output(&url),
            connections::a_caller_that_only_asks_needs_one(&site),
            strained::a_server_may_be_crowded_or_late_and_lose_holders(&site)
        ],
        credentials::a_refused_replica_says_so_and_leads_again_with_new_ones(&site, || ()),
    ];
}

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
    let inner = format!("'{}' run job --try --ttl=60s -- true; echo $?", env!("CARGO_BIN_EXE_leasehold"));
    let (code, out, err) = output(program(&job).args(["sh", "-c", &inner]));
    assert_eq!((code, &*out, &*err), (0, "75\n", ""));
    for question in [&["fence", "check", "ledger", fence, "--lease", "job"][..], &["status"]] {
        let (code, _, err) = output(&mut program(question));
        assert_eq!((code, &*err), (0, ""), "{question:?}");
    }
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "needs Redis, and takes minutes"]
    fn a_server_may_be_slow() {
        let (_server, site) = start();
        strained::a_server_may_be_slow(&site);
    }

    #[test]
    #[ignore = "needs Redis"]
    fn a_server_takes_many_callers() {
        let (_server, site) = start();
        strained::callers_that_start_together_all_succeed(&site, 30);
    }
}
