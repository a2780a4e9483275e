//! The faults of the lab are what they claim to be, and its servers work.

use leasehold_testkit::{
    lab::{self, Lab},
    process::{Process, is_role},
    steps::PATIENCE,
};
use std::{
    io::{self, BufRead, Read, Write},
    net::{TcpStream, ToSocketAddrs},
    time::Duration,
};

const CLIENT: &str = "lab::role_of_client";
/// How long the client waits before it reports silence.
const SILENCE: Duration = Duration::from_secs(4);

/// Sends a `PING` to the host `db` for each line of input: on a new connection after `new`, and otherwise on the latest one.
#[test]
#[ignore = "a process that other tests start"]
fn role_of_client() {
    if !is_role(CLIENT) {
        return;
    }
    let address = "db:6379".to_socket_addrs().unwrap().next().unwrap();
    let mut connection = None;
    for line in io::stdin().lock().lines() {
        let ping = || -> io::Result<()> {
            if line? == "new" {
                connection = Some(TcpStream::connect_timeout(&address, SILENCE)?);
            }
            let stream = connection.as_mut().unwrap();
            stream.set_read_timeout(Some(SILENCE))?;
            stream.write_all(b"PING\r\n")?;
            stream.read_exact(&mut [0; "+PONG\r\n".len()])
        };
        match ping().map_err(|error| error.kind()) {
            Ok(()) => println!("result: answer"),
            Err(io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock) => println!("result: silence"),
            Err(_) => println!("result: error"),
        }
    }
}

/// Starts a server on `db`, and a client on `a` that is connected to it. Returns a function that makes the client ping.
fn connect(lab: &Lab) -> impl FnMut(&str) -> String + use<> {
    let _server = lab::Redis::start(lab, "db");
    lab.add_host("a");
    let mut client = lab.spawn("a", &Process::role(CLIENT));
    let mut lines = client.stdout();
    let mut ping = move |connection: &str| {
        client.write_line(connection).unwrap();
        let line = lines.blocking_find(PATIENCE, |line| line.starts_with("result: "));
        line.unwrap_or_else(|| panic!("{}", client.report())).replace("result: ", "")
    };
    assert_eq!(ping("new"), "answer");
    ping
}

#[test]
fn extended_a_partition_is_silent_until_it_heals() {
    lab::run(|lab| {
        let mut ping = connect(lab);
        lab.isolate(&["a"]);
        assert_eq!([ping("old"), ping("new")], ["silence", "silence"]);
        lab.heal();
        assert_eq!(ping("new"), "answer");
    });
}

#[test]
fn extended_only_new_connections_pass_a_firewall_that_has_forgotten() {
    lab::run(|lab| {
        let mut ping = connect(lab);
        for _ in 0..2 {
            lab.forget(&["a"], &["db"]);
            assert_eq!([ping("old"), ping("new")], ["silence", "answer"]);
        }
    });
}

#[test]
fn extended_a_crash_closes_connections() {
    lab::run(|lab| {
        let mut ping = connect(lab);
        lab.crash("db");
        assert_eq!([ping("old"), ping("new")], ["error", "error"]);
    });
}

#[test]
fn extended_a_host_without_power_is_silent_and_comes_back_with_its_server() {
    lab::run(|lab| {
        let mut ping = connect(lab);
        lab.power_off("db");
        assert_eq!([ping("old"), ping("new")], ["silence", "silence"]);
        lab.power_on("db");
        leasehold_testkit::steps::blocking_eventually("the server is back", || ping("new") == "answer");
    });
}

#[test]
fn extended_a_standby_has_each_commit_and_a_former_primary_rejoins() {
    lab::run(|lab| {
        let postgres = lab::Postgres::start(lab, &["db1", "db2"]);
        postgres.sql("db1", "CREATE TABLE t AS SELECT 1 AS n");
        lab.power_off("db1");
        postgres.promote("db2");
        postgres.rejoin("db1", "db2");
        postgres.sql("db2", "INSERT INTO t VALUES (2)");
        lab.power_off("db2");
        postgres.promote("db1");
        assert_eq!(postgres.sql("db1", "SELECT sum(n) FROM t"), "3");
    });
}

#[test]
fn extended_a_name_can_be_moved() {
    lab::run(|lab| {
        for host in ["a", "b"] {
            let ip = lab.add_host(host);
            lab.set_name("primary", host);
            assert_eq!("primary:1".to_socket_addrs().unwrap().collect::<Vec<_>>(), [(ip, 1).into()]);
        }
    });
}
