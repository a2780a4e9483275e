//! Servers are started on free ports, killed, paused and restarted. This binary acts as a small server for that.
#![cfg(unix)]

use futures_util::FutureExt;
use leasehold_testkit::{
    process::{Process, is_role},
    run_cases,
    server::{Ready, Recipe, Server, StartError, free_port},
};
use std::{
    ffi::OsString,
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

const WITHIN: Duration = Duration::from_secs(20);

/// Keeps a number in its directory, adds one at each connection, and answers with it.
fn counter(ready: Ready) -> Recipe {
    let role = Process::role("server::role_of_a_counter");
    let env = role.get_envs().filter_map(|(key, value)| Some((key.into(), value?.into()))).collect();
    let args = |dir: &Path, port| {
        let mut args: Vec<OsString> =
            Process::role("server::role_of_a_counter").get_args().map(Into::into).collect();
        // The test harness accepts no custom arguments, but ignores filters that match nothing.
        args.extend([format!("port={port}").into(), format!("dir={}", dir.display()).into()]);
        args
    };
    Recipe { env, ..Recipe::new(role.get_program(), ready, args) }
}

#[test]
#[ignore = "a role that other tests run as a process"]
fn role_of_a_counter() {
    if !is_role("server::role_of_a_counter") {
        return;
    }
    let arg = |key: &str| std::env::args().find_map(|arg| arg.strip_prefix(key).map(str::to_owned)).unwrap();
    let file = PathBuf::from(arg("dir=")).join("count");
    let listener = TcpListener::bind(("127.0.0.1", arg("port=").parse().unwrap())).unwrap();
    println!("serving");
    std::io::stdout().flush().unwrap();
    loop {
        let (mut client, _) = listener.accept().unwrap();
        // A client that only probes the port has disconnected by now, and is not counted.
        if client.read(&mut [0]).is_ok_and(|read| read == 1) {
            let count: u64 = std::fs::read_to_string(&file).map_or(0, |count| count.parse().unwrap()) + 1;
            std::fs::write(&file, count.to_string()).unwrap();
            let _ = write!(client, "{count}");
        }
    }
}

fn ask(addr: SocketAddr, patience: Duration) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(addr)?;
    stream.set_read_timeout(Some(patience))?;
    stream.write_all(b"?")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

#[tokio::test]
async fn a_server_keeps_its_port_and_directory_over_a_crash_and_a_restart() {
    let mut server = Server::start(counter(Ready::Port)).await.unwrap();
    let addr = server.addr();
    assert_eq!(ask(addr, WITHIN).unwrap(), "1");
    server.kill().await;
    assert!(ask(addr, WITHIN).is_err());
    server.restart().await.unwrap();
    assert_eq!((server.addr(), ask(addr, WITHIN).unwrap()), (addr, "2".to_owned()));
    server.stop().await;
    assert!(ask(addr, WITHIN).is_err());
    server.restart().await.unwrap();
    assert_eq!(ask(addr, WITHIN).unwrap(), "3");
}

#[tokio::test]
async fn a_frozen_server_keeps_its_connections_and_answers_after_it_thaws() {
    let server = Server::start(counter(Ready::Line("serving"))).await.unwrap();
    server.pause();
    let mut stream = TcpStream::connect(server.addr()).expect("the kernel still takes connections");
    stream.write_all(b"?").unwrap();
    stream.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    assert!(stream.read(&mut [0]).is_err(), "nobody answers");
    server.resume();
    stream.set_read_timeout(Some(WITHIN)).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "1");
}

#[tokio::test]
async fn two_servers_share_nothing_and_leave_nothing() {
    let (one, two) = tokio::join!(Server::start(counter(Ready::Port)), Server::start(counter(Ready::Port)));
    let (one, two) = (one.unwrap(), two.unwrap());
    assert_ne!((one.addr(), one.dir()), (two.addr(), two.dir()));
    assert_eq!(ask(one.addr(), WITHIN).unwrap(), "1");
    assert_eq!(ask(two.addr(), WITHIN).unwrap(), "1");
    let (addr, dir) = (one.addr(), one.dir().to_owned());
    drop(one);
    assert!(TcpStream::connect(addr).is_err() && !dir.exists());
}

/// If a port is taken between its choice and its use, as happens under load, the start is repeated with another one.
#[tokio::test]
async fn a_server_that_lost_its_port_gets_another_one_and_an_empty_directory() {
    let stolen: Arc<Mutex<Vec<TcpListener>>> = Arc::default();
    let (thefts, recipe) = (stolen.clone(), counter(Ready::Line("serving")));
    let args = recipe.args.clone();
    let robbed = Recipe {
        args: Arc::new(move |dir, port| {
            assert_eq!(std::fs::read_dir(dir).unwrap().count(), 0, "what an attempt left names its port");
            std::fs::write(dir.join("settings"), port.to_string()).unwrap();
            let mut thefts = thefts.lock().unwrap();
            if thefts.len() < 2 {
                thefts.push(TcpListener::bind(("127.0.0.1", port)).unwrap());
            }
            args(dir, port)
        }),
        ..recipe
    };
    let server = Server::start(robbed).await.unwrap();
    assert_eq!(ask(server.addr(), WITHIN).unwrap(), "1");
    let settings = std::fs::read_to_string(server.dir().join("settings")).unwrap();
    assert_eq!(settings, server.addr().port().to_string());
    assert_eq!(stolen.lock().unwrap().len(), 2);
}

/// It restarts on the same port, because its clients know that one.
#[tokio::test]
async fn a_port_that_somebody_has_for_a_moment_is_waited_for() {
    // The intruder leaves when the server has failed once because of it.
    let intruder: Arc<Mutex<Vec<Option<TcpListener>>>> = Arc::default();
    let (leaving, recipe) = (intruder.clone(), counter(Ready::Line("serving")));
    let args = recipe.args.clone();
    let args = Arc::new(move |dir: &Path, port| {
        leaving.lock().unwrap().pop();
        args(dir, port)
    });
    let mut server = Server::start(Recipe { args, ..recipe }).await.unwrap();
    let addr = server.addr();
    server.kill().await;
    *intruder.lock().unwrap() = vec![Some(TcpListener::bind(addr).unwrap()), None];
    server.restart().await.unwrap();
    assert!(intruder.lock().unwrap().is_empty());
    assert_eq!(ask(addr, WITHIN).unwrap(), "1");
}

#[tokio::test]
async fn a_reserved_port_is_given_to_nobody_else() {
    let mut server = Server::start(counter(Ready::Port)).await.unwrap();
    server.kill().await;
    let ports: Vec<_> = (0..2_000).map(|_| free_port().unwrap()).collect();
    assert!(!ports.contains(&server.addr().port()));
    assert!(ports.windows(64).all(|recent| !recent[1..].contains(&recent[0])));
}

#[tokio::test]
async fn all_cases_run_and_those_that_fail_are_named() {
    let case = async |passes: bool| assert!(passes);
    let cases = async { run_cases!(case(1 > 2), case(true), case(false)) };
    let failure = AssertUnwindSafe(cases).catch_unwind().await.unwrap_err().downcast::<String>().unwrap();
    assert!(
        failure.contains("case(1 > 2)") && failure.contains("case(false)") && !failure.contains("true"),
        "{failure}"
    );
}

fn sh(script: &'static str, within: Duration) -> Recipe {
    Recipe {
        within,
        ..Recipe::new("/bin/sh", Ready::Line("never printed"), move |_, _| vec!["-c".into(), script.into()])
    }
}

#[tokio::test]
async fn a_server_that_is_not_there_says_why() {
    let missing = Recipe { program: "leasehold-no-such-server".into(), ..counter(Ready::Port) };
    assert!(matches!(Server::start(missing).await, Err(StartError::NotInstalled(_))));
    match Server::start(sh("echo no room >&2; exit 1", WITHIN)).await {
        Err(StartError::Ended { output, .. }) => assert_eq!(output, "no room"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn real_deadline_a_server_that_is_not_ready_in_time_says_what_it_printed() {
    match Server::start(sh("echo still thinking; sleep 1000", Duration::from_secs(6))).await {
        Err(StartError::NotReady { output, .. }) => assert_eq!(output, "still thinking"),
        other => panic!("{other:?}"),
    }
}
