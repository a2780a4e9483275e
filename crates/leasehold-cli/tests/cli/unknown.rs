//! A verb whose answer is lost says whether its change may have been made.

use crate::launch::{Running, block_on, on, output};
use leasehold_testkit::redis::Redis;
use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};

/// A proxy that goes down for good with the `nth` request that contains `word`. That request reaches the server, but its answer
/// is lost. The testkit's proxy would let the client connect again and find out.
fn failing(server: SocketAddr, word: &'static str, nth: usize) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let state = Arc::new(Mutex::new((nth, Vec::<TcpStream>::new())));
    let forward = move |mut client: TcpStream| -> io::Result<()> {
        let mut upstream = TcpStream::connect(server)?;
        let (mut answers, mut back) = (upstream.try_clone()?, client.try_clone()?);
        match &mut *state.lock().unwrap() {
            (0, _) => return Ok(()),
            (_, clients) => clients.push(client.try_clone()?),
        }
        thread::spawn(move || io::copy(&mut answers, &mut back));
        let mut chunk = vec![0; 1 << 16];
        while let length @ 1.. = client.read(&mut chunk)? {
            let (left, clients) = &mut *state.lock().unwrap();
            *left = left.saturating_sub(String::from_utf8_lossy(&chunk[..length]).contains(word).into());
            if *left == 0 {
                clients.drain(..).for_each(|client| drop(client.shutdown(Shutdown::Both)));
            }
            upstream.write_all(&chunk[..length])?;
        }
        Ok(())
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let forward = forward.clone();
            thread::spawn(move || forward(client));
        }
    });
    address
}

/// Loses the answer to each request in turn, up to the first write. Until then, `status` must show `unchanged`.
fn reports_what_is_known(verb: &str, name: &'static str, unchanged: &str) {
    let server = block_on(Redis::new().start()).unwrap();
    let url = format!("{}?response_timeout=30s", server.url());
    let slot = ["slot", name, "--at=2026-03-01T02:00Z", "--", "true"];
    let crash = ["run", name, "--ttl=1h", "--", "sh", "-c", "kill -KILL $PPID"];
    let once = ["run", name, "--", "true"];
    let before: &[&str] = match name {
        "forced" | "handed" => &crash,
        "pruned" => &once,
        _ => &slot,
    };
    Running::start(on(&url, before)).wait();
    for nth in 1.. {
        let words: Vec<_> = verb.split(' ').chain([name]).collect();
        let (code, out, err) =
            output(&mut on(&format!("redis://{}", failing(server.addr(), name, nth)), &words));
        assert_eq!(code, 69, "{verb}, request {nth}: {err}");
        let is_unknown = err.contains("it is unknown whether");
        let field = format!(r#""may_have_happened":{is_unknown}"#);
        assert_eq!(out.contains(&field), verb.contains("--json"), "{verb}, request {nth}: {out}{err}");
        if is_unknown {
            assert!(!err.contains("nothing was changed"), "{verb}: {err}");
            break;
        }
        let status = output(&mut on(&url, &["status", name, "--json"])).1;
        assert!(status.contains(unchanged), "{verb}, request {nth}: {err}{status}");
    }
}

mod a_change_whose_answer_is_lost_is_distinguished_from_one_that_was_not_sent {
    use super::reports_what_is_known;

    #[test]
    #[ignore = "needs Redis"]
    fn release() {
        reports_what_is_known("release --force --reason=x", "forced", "\"held\"");
    }

    #[test]
    #[ignore = "needs Redis"]
    fn handoff() {
        reports_what_is_known("handoff --json", "handed", "\"held\"");
    }

    #[test]
    #[ignore = "needs Redis"]
    fn pause() {
        reports_what_is_known("pause --reason=x", "halted", "\"failures\":0,\"revision\"");
    }

    #[test]
    #[ignore = "needs Redis"]
    fn schedule_remove() {
        reports_what_is_known("schedule remove --json", "removed", "\"schedule\"");
    }

    #[test]
    #[ignore = "needs Redis"]
    fn prune() {
        reports_what_is_known("prune --retired", "pruned", "\"released\"");
    }
}

/// Loses the answer to the request that acquires the lease, which is the first to name an owner.
fn says_that_the_lease_may_be_held(verb: &str, name: &str, status: i32) {
    let server = block_on(Redis::new().start()).unwrap();
    // The server learns the scripts, so that the first request for a lease is carried out.
    assert_eq!(output(&mut on(&server.url(), &["run", "first", "--", "true"])).0, 0);
    let words: Vec<_> = verb.split(' ').chain([name, "--ttl=1h", "--", "echo", "ran"]).collect();
    let url = format!("redis://{}?response_timeout=30s", failing(server.addr(), r#""owner""#, 1));
    let (code, out, err) = output(&mut on(&url, &words));
    assert_eq!((code, &*out), (status, ""), "{verb}: {err}");
    assert!(err.contains("may be held until its ttl ends"), "{verb}: {err}");
    let lease = output(&mut on(&server.url(), &["status", name, "--json"])).1;
    assert!(lease.contains(r#""held""#), "{verb}: {lease}");
}

mod a_grant_whose_answer_is_lost_is_reported_long_before_its_ttl_ends {
    use super::says_that_the_lease_may_be_held;

    #[test]
    #[ignore = "needs Redis"]
    fn by_a_run_that_tries() {
        says_that_the_lease_may_be_held("run --try", "tried", 69);
    }

    #[test]
    #[ignore = "needs Redis"]
    fn by_a_run_that_waits() {
        says_that_the_lease_may_be_held("run --wait=5s", "awaited", 69);
    }

    #[test]
    #[ignore = "needs Redis"]
    fn by_an_election_that_tries() {
        says_that_the_lease_may_be_held("elect --try", "contested", 69);
    }

    #[test]
    #[ignore = "needs Redis"]
    fn by_an_election_that_waits() {
        says_that_the_lease_may_be_held("elect --wait=5s", "campaigned", 75);
    }
}
