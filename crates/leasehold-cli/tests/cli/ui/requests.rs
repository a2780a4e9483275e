//! What the console refuses: options, hosts, methods and parameters.

use super::Console;
use crate::launch::{Store, exits, leasehold};

#[test]
fn options_that_cannot_work_are_refused_at_once() {
    let store = Store::new();
    let console = Console::start(&["--store", &store.url()]);
    for (option, cause) in [
        ("--listen=0.0.0.0:0", "only on loopback"),
        ("--listen=7420", "an IP address and a port"),
        (&format!("--listen={}", console.address), "choose another port"),
        ("--trace-url=javascript:alert('{trace_id}')", "begins with http://"),
        ("--trace-url=http://localhost/trace", "write {trace_id}"),
        ("--trace-url=http://canary@localhost/{trace_id}", "leave them out"),
        ("--store=mysql://localhost", "unknown scheme"),
        ("--database=redis://localhost", "postgres://"),
    ] {
        let mut command = leasehold();
        command.env("LEASEHOLD_STORE", store.url()).args(["ui", option]);
        exits(command.args((!option.starts_with("--listen")).then_some("--listen=127.0.0.1:0")), 64, cause);
    }
}

#[test]
fn only_reads_that_name_a_loopback_host_are_answered() {
    let store = Store::new();
    store.ok("run private -- true");
    let mut console = Console::start(&["--store", &store.url()]);
    let get = |host: &str| console.send(&format!("GET {} HTTP/1.1\r\nHost: {host}", console.target("/")));
    for host in ["localhost", "LOCALHOST:1", "127.0.0.1:9999", "[::1]:80"] {
        assert!(get(host).has(200, &["private"]).head.contains("default-src 'none'"));
    }
    let refused = [
        ("example.test", 403),
        ("localhost.example.test", 403),
        ("127.0.0.1.example.test:80", 403),
        ("a@localhost", 400),
        ("", 400),
        ("localhost\r\nHost: a", 400),
    ];
    for (host, status) in refused {
        let answer = get(host);
        assert!(answer.status == status && !answer.html.contains("private"), "{host}: {answer:?}");
    }
    console.send("GET / HTTP/1.1").has(400, &["one valid header"]);
    console.send("POST / HTTP/1.1\r\nHost: localhost").has(405, &["read-only"]);

    console.get("/nowhere").has(404, &["no such page"]);
    for path in [
        "/lease",
        "/lease?name=%00",
        "/group?name=a&from=x",
        "/kind?name=a&order=x",
        "/entity?kind=a",
        "/cause?kind=a",
    ] {
        console.get(path).has(400, &[]);
    }
    for path in ["/lease?name=a", "/group?name=a", "/schedule?name=a"] {
        console.get(path).has(404, &["The store knows no"]);
    }
    console.get("/kind?name=a").has(200, &["start the console with --database"]);
    console.process.stop();
}
