//! Only a request with the key of the printed URL is answered.

use super::{Answer, Console};
use crate::launch::{Store, block_on};
use leasehold_testkit::faults::Proxy;
use std::fs;

fn get_as_written(console: &Console, target: &str) -> Answer {
    console.send(&format!("GET {target} HTTP/1.1\r\nHost: localhost"))
}

#[test]
fn a_request_without_the_key_of_this_console_learns_nothing() {
    let store = Store::new();
    store.ok("run private -- true");
    let [console, other] = [(); 2].map(|()| Console::start(&["--store", &store.url()]));
    get_as_written(&console, "/").has(403, &[]);
    let key = &console.key;
    for target in [
        "/".to_owned(),
        "//".to_owned(),
        "/lease?name=private".to_owned(),
        "/console.js".to_owned(),
        other.target("/"),
        format!("/{}/", &key[..key.len() - 1]),
        format!("/{key}0/"),
        format!("/?key={key}"),
    ] {
        let answer = get_as_written(&console, &target);
        answer.has(403, &["URL that `leasehold ui` has printed"]);
        let all = format!("{answer:?}");
        assert!(!all.contains("private") && !all.contains(key), "{target}: {all}");
    }
    console.get("/").has(200, &["private"]);
    other.get("/").has(200, &["private"]);
    let without_slash = console.get("");
    assert!(without_slash.has(307, &[]).head.contains(&format!("location: /{key}/\r\n")));
}

#[test]
fn the_key_works_through_a_port_forward_and_is_only_in_the_printed_url() {
    let store = Store::new();
    store.ok("run private -- true");
    let mut console = Console::start(&["--store", &store.url(), "--log=trace", "--events=-"]);
    let forward = block_on(Proxy::start(console.address.parse().unwrap())).unwrap();
    console.address = forward.addr().to_string();
    assert_eq!(console.key.len(), 32);

    let overview = console.get("/");
    for page in [&console.get(&overview.link("private")), &console.get("/?prefix=p"), &overview] {
        page.has(200, &["private"]);
        assert!(page.head.contains("referrer-policy: no-referrer") && !page.head.contains("cookie"));
        assert!(!format!("{page:?}").contains(&console.key));
        assert!(!page.html.contains("=\"/"), "an absolute path would lose the key: {}", page.html);
    }
    for file in ["cmdline", "environ"] {
        let text = fs::read(format!("/proc/{}/{file}", console.process.pid().as_raw_pid()));
        assert!(!String::from_utf8_lossy(&text.unwrap_or_default()).contains(&console.key));
    }
    console.process.stop();
    assert!(!console.process.stderr().contains(&console.key));
}
