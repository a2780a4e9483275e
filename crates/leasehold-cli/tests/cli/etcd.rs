//! The program on an etcd server.

use crate::{
    anywhere,
    cases::{at_once, in_turn},
    large,
    launch::{block_on, on, output},
    operated::{connections, credentials, strained},
    site::{SECRET, Site},
};
use leasehold_testkit::etcd::{Etcd, EtcdServer};

fn start() -> (EtcdServer, Site) {
    let server = block_on(Etcd::new().password(SECRET).start()).unwrap();
    let site = Site::new("etcd://app@ADDR?password_file=DIR/secret", server.addr());
    (server, site)
}

#[test]
#[ignore = "needs etcd"]
fn the_program_works() {
    let (server, site) = start();
    let url = server.url();
    let log_out = || {
        server.ctl(&["user", "delete", "app"]);
        server.ctl(&["user", "add", &format!("app:{SECRET}")]);
        server.ctl(&["user", "grant-role", "app", "app"]);
    };
    in_turn![
        large::suite(&url, large::FEW),
        at_once![
            anywhere::run_status_release_and_fence_check_work_as_on_any_store(&url),
            anywhere::a_secret_is_in_no_argument_and_in_no_output(&url),
            the_limits_of_etcd_are_reported(&url),
            connections::a_caller_that_only_asks_needs_one(&site),
            connections::a_replica_needs_one_to_etcd(&site),
            strained::a_server_may_be_crowded_or_late_and_lose_holders(&site)
        ],
        credentials::a_refused_replica_says_so_and_leads_again_with_new_ones(&site, log_out),
    ];
}

/// A ttl that is too short is refused with the minimum, and fields that etcd does not know are left out.
fn the_limits_of_etcd_are_reported(url: &str) {
    let (code, _, err) = output(&mut on(url, &["run", "limits", "--ttl=1s", "--", "true"]));
    assert!(code != 0 && err.contains("2s"), "{code} {err}");
    let inner = format!("'{}' status limits --json", env!("CARGO_BIN_EXE_leasehold"));
    let (code, out, err) = output(&mut on(url, &["run", "limits", "--", "sh", "-c", &inner]));
    assert!(code == 0 && out.contains("\"held\"") && !out.contains("since"), "{out} {err}");
    let (code, _, err) = output(&mut on(url, &["run", "limits", "--crash-witness", "--", "true"]));
    assert!(code != 0 && err.contains("witness"), "{code} {err}");
}

mod extended {
    use super::*;

    #[test]
    #[ignore = "needs etcd, and takes minutes"]
    fn a_server_may_be_slow() {
        let (_server, site) = start();
        strained::a_server_may_be_slow(&site);
    }

    #[test]
    #[ignore = "needs etcd"]
    fn a_server_takes_many_names_and_callers() {
        let (server, site) = start();
        in_turn![
            large::suite(&server.url(), large::MANY),
            strained::callers_that_start_together_all_succeed(&site, 30)
        ];
    }
}
