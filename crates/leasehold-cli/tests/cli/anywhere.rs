//! The tests of each kind of server, as one table. The module of a store has the cases that only it needs.

use crate::{
    bucket::{keys_come_from_the_environment_and_are_in_no_output, prune_allows_for_the_inexact_clock},
    cases::{at_once, in_turn},
    etcd::{log_out, the_limits_of_etcd_are_reported},
    kubernetes::a_token_is_in_no_output,
    large::{self, FEW, MANY},
    launch::{leasehold, on, output, succeeds},
    operated::{
        connections::{a_caller_that_only_asks_needs_one, a_replica_needs_one_to_etcd},
        credentials::a_refused_replica_says_so_and_leads_again_with_new_ones as credentials_are_replaced,
        networks::a_database_that_wakes_up_slowly_is_waited_for_even_with_try,
        strained,
        tokens::prune_counts_from_the_end_of_use,
    },
    settings::kubernetes::the_settings_of_kubectl_work,
};
use std::time::Duration;

/// The cases in `first` and `last` have the server to themselves, and those in `beside` run at once with the common ones. Those
/// in `extended` run only for a release.
macro_rules! stores {
    (|$server:ident, $site:ident, $url:ident| $($store:ident, $needs:literal:
        first [$($first:expr),*] beside [$($beside:expr),*] last [$($last:expr),*] $(extended [$extended:expr])?;
    )+) => {$(
        mod $store {
            use super::*;
            use crate::site;

            #[test]
            #[ignore = $needs]
            fn the_program_works_in_parallel_cases() {
                let ($site, $server) = site::$store();
                let $url = $server.url();
                in_turn![
                    $($first,)*
                    at_once![
                        run_status_release_and_fence_check_work_as_on_any_store(&$url),
                        crate::raising::a_token_is_raised_in_each_state(&$url),
                        strained::a_server_may_be_crowded_or_late_and_lose_holders(&$site),
                        $($beside),*
                    ],
                    $($last),*
                ];
            }

            #[test]
            #[ignore = $needs]
            fn extended_real_deadline_a_server_may_be_slow_in_parallel_cases() {
                let (site, _server) = site::$store();
                strained::a_server_may_be_slow(&site);
            }

            #[test]
            #[ignore = $needs]
            fn extended_a_server_may_be_busy_with_parallel_cases() {
                #[allow(unused_variables, reason = "only some stores have a case for it")]
                let (site, $server) = site::$store();
                in_turn![$($extended,)? strained::callers_that_start_together_all_succeed(&site, 30)];
            }
        }
    )+};
}

/// The least age at which `prune` removes a name that was unused for a second.
const NEARLY_A_SECOND: Duration = Duration::from_millis(900);

stores! { |server, site, url|
    bucket, "needs MinIO":
        first [large::suite_on_s3(&server.s3, &server.keys)]
        beside [keys_come_from_the_environment_and_are_in_no_output(&server), prune_allows_for_the_inexact_clock(&url)]
        last [credentials_are_replaced(&site, || ())]
        extended [prune_counts_from_the_end_of_use(&server.url(), Duration::from_secs(30))];
    consul, "needs Consul":
        first [large::suite(&url, FEW)]
        beside [a_secret_is_in_no_argument_and_in_no_output(&url)]
        last [credentials_are_replaced(&site, || ())]
        // It is read whole up to two pages.
        extended [large::suite(&server.url(), 2 * MANY)];
    etcd, "needs etcd":
        first [large::suite(&url, FEW)]
        beside [a_secret_is_in_no_argument_and_in_no_output(&url), the_limits_of_etcd_are_reported(&url),
            a_caller_that_only_asks_needs_one(&site), a_replica_needs_one_to_etcd(&site)]
        last [credentials_are_replaced(&site, || log_out(&server))]
        extended [large::suite(&server.url(), MANY)];
    kubernetes, "needs Kubernetes":
        first [large::suite(&url, FEW), a_token_is_in_no_output(&server)]
        beside []
        // The last one takes rights away.
        last [std::fs::write(site.path("hurry"), "").unwrap(), credentials_are_replaced(&site, || ()),
            the_settings_of_kubectl_work(&server)];
    postgres, "needs PostgreSQL":
        first [prune_counts_from_the_end_of_use(&url, NEARLY_A_SECOND)]
        beside [a_secret_is_in_no_argument_and_in_no_output(&url),
            a_caller_that_only_asks_needs_one(&site), a_database_that_wakes_up_slowly_is_waited_for_even_with_try(&site)]
        last [credentials_are_replaced(&site, || ())];
    redis, "needs Redis":
        first [prune_counts_from_the_end_of_use(&url, NEARLY_A_SECOND)]
        beside [a_secret_is_in_no_argument_and_in_no_output(&url), a_caller_that_only_asks_needs_one(&site)]
        last [credentials_are_replaced(&site, || ())];
    zookeeper, "needs ZooKeeper":
        first [large::suite(&url, FEW), prune_counts_from_the_end_of_use(&url, NEARLY_A_SECOND)]
        beside [a_secret_is_in_no_argument_and_in_no_output(&url)]
        last [credentials_are_replaced(&site, || ())];
}

fn run_status_release_and_fence_check_work_as_on_any_store(url: &str) {
    let mut run = on(url, &["run", "job", "--", "sh", "-c"]);
    let inside = format!(
        "'{0}' fence check ledger $LEASEHOLD_FENCE -- echo written $LEASEHOLD_FENCE; '{0}' status --json",
        env!("CARGO_BIN_EXE_leasehold")
    );
    let out = succeeds(run.arg(inside));
    assert!(out.contains("held"), "{out}");
    let token = out.lines().find_map(|line| line.strip_prefix("written ")).expect("the fence").to_owned();
    let again = on(url, &["run", "job", "--", "true"]).status().unwrap();
    assert!(again.success());
    let mut late = on(url, &["fence", "check", "ledger", &token, "--lease", "job", "--", "echo", "late"]);
    let (code, out, err) = output(&mut late);
    assert!(code == 0 && out.contains("late"), "the mark is that one still: {code} {out} {err}");
    let mut next = on(url, &["fence", "check", "ledger", &token, "--lease", "job", "--try", "--", "true"]);
    assert_eq!(output(&mut next).0, 0, "whoever goes through a gate opens it behind him");
    let (code, out, err) = output(&mut on(url, &["doctor", "--for=1ms"]));
    assert!(code == 0 && out.contains("many hosts"), "{code} {out} {err}");
}

/// The secret in `url` contains `canary`.
fn a_secret_is_in_no_argument_and_in_no_output(url: &str) {
    leasehold_testkit::needs::linux();
    let run = |url: &str| {
        let mut command = leasehold();
        command.args(["run", "secret", "--ttl=60s", "--store", url, "--"]).env("RUST_LOG", "trace");
        let (code, out, err) = output(command.args(["sh", "-c", "tr '\\0' ' ' </proc/$PPID/cmdline; echo"]));
        assert!(!out.contains("canary") && !err.contains("canary"), "{out}{err}");
        (code, err)
    };
    let (code, err) = run(url);
    assert_eq!(code, 0, "{err}");
    let (code, err) = run(&url.replace("canary", "canary2"));
    assert!(code != 0 && err.contains("denied access"), "{code} {err}");
}
