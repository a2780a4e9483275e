//! Networks that drop packets, and servers that start late.

use super::containers::where_it_reads;
use crate::{
    launch::{Running, block_on, eventually, on, output},
    postgres,
    site::Site,
};
use leasehold_testkit::{
    faults::{Direction, Proxy},
    postgres::Postgres,
};
use std::{
    net::{SocketAddr, TcpListener},
    time::Duration,
};

/// A name resolves to two addresses, and the first accepts connections but never answers.
#[test]
#[ignore = "needs PostgreSQL"]
fn each_address_of_a_name_has_its_turn() {
    let server = postgres::migrated(Postgres::new());
    let _silent = TcpListener::bind(SocketAddr::from(([127, 0, 0, 2], server.addr().port()))).unwrap();
    let hosts = "127.0.0.2 twofold\n127.0.0.1 twofold\n";
    let url = server.url().replace("127.0.0.1", "twofold");
    let scratch = tempfile::tempdir().unwrap();
    let run = on(&url, &["run", "job", "--", "echo", "ran"]);
    let (code, out, err) =
        output(&mut where_it_reads("/etc/hosts", hosts, &scratch.path().join("hosts"), &run));
    assert_eq!((code, &*out), (0, "ran\n"), "{err}");
}

/// A failover is under way when the replica starts.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_database_that_takes_no_writes_yet_is_waited_for() {
    let server = postgres::migrated(Postgres::new());
    let proxy = block_on(Proxy::start(server.addr())).unwrap();
    server.sql("ALTER DATABASE postgres SET default_transaction_read_only = on");
    let elected =
        Running::start(on(&server.url_at(proxy.addr()), &["elect", "service", "--", "echo", "ran"]));
    eventually("it tries again", || proxy.connections() > 2);
    server.sql("BEGIN READ WRITE; ALTER DATABASE postgres RESET default_transaction_read_only; COMMIT");
    elected.expect_line("ran");
}

/// A database that sleeps takes connections at once and answers after some seconds.
pub fn a_database_that_wakes_up_slowly_is_waited_for_even_with_try(site: &Site) {
    let proxy = site.proxy();
    proxy.hold(Direction::Both);
    let nightly = Running::start(site.run(proxy.addr(), "run woken --try", "echo ran"));
    eventually("it connects", || proxy.connections() > 0);
    std::thread::sleep(Duration::from_secs(4));
    proxy.heal();
    nightly.expect_line("ran");
}

mod real_deadline {
    use crate::{
        launch::{Running, Store, block_on, on, succeeds},
        postgres,
    };
    use leasehold_testkit::{
        etcd::Etcd,
        faults::{Direction, Proxy},
        postgres::Postgres,
        redis::Redis,
    };
    use std::net::SocketAddr;

    #[test]
    #[ignore = "needs Redis"]
    fn a_lease_outlives_its_connections_to_redis() {
        let server = block_on(Redis::new().start()).unwrap();
        outlives("redis://ADDR", server.addr());
    }

    #[test]
    #[ignore = "needs etcd"]
    fn a_lease_outlives_its_connections_to_etcd() {
        let server = block_on(Etcd::new().start()).unwrap();
        outlives("etcd://ADDR", server.addr());
    }

    #[test]
    #[ignore = "needs PostgreSQL"]
    fn a_lease_outlives_its_connections_to_postgres() {
        let server = postgres::migrated(Postgres::new());
        outlives("postgres://postgres@ADDR/postgres", server.addr());
    }

    /// A firewall has forgotten the connections of the holder. New ones work, and the lease has time for one.
    fn outlives(url: &str, server: SocketAddr) {
        let proxy = block_on(Proxy::start(server)).unwrap();
        let url = url.replace("ADDR", &proxy.addr().to_string());
        // A renewal is due after 5 s, is repeated 2 s later, and must succeed within 13 s.
        let run = ["run", "job", "--log=debug", "--ttl=15s", "--grace=100ms", "--", "sh", "-c"];
        let mut running =
            Running::with_input(on(&url, &[&run[..], &["echo up; read go; sleep 16"]].concat()));
        running.expect_line("up");
        proxy.forget();
        running.close_stdin();
        assert_eq!(running.code(), 0, "{}", running.stderr());
        assert!(proxy.swallowed() > 0, "the fault was met");
    }

    /// The gate of a host expires when the store no longer hears from it.
    #[test]
    #[ignore = "needs Redis"]
    fn a_command_behind_a_gate_has_ended_before_the_next_one_is_let_through() {
        let server = block_on(Redis::new().start()).unwrap();
        let proxy = block_on(Proxy::start(server.addr())).unwrap();
        let url = format!("redis://{}", proxy.addr());
        let fence = succeeds(&mut on(&url, &["run", "job", "--", "sh", "-c", "printf $LEASEHOLD_FENCE"]));
        let files = Store::new();
        let write = |url: &str, word: &str| {
            let script = format!("w() {{ echo {word} >> log; }}; w; echo up; while w; do sleep 0.1; done");
            let check = ["fence", "check", "door", &fence, "--lease=job", "--", "sh", "-c", &script];
            Running::until(files.leasehold([&["--store", url], &check[..]].concat()), "up")
        };
        let mut old = write(&url, "old");
        proxy.blackhole(Direction::Both);
        let _new = write(&server.url(), "new");
        assert_eq!(old.code(), 76, "{}", old.stderr());
        let written = files.lines("log").concat();
        assert!(written.rfind("old") < written.find("new"), "{written}");
    }
}
