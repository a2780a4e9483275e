//! Credentials that stop working, and are replaced.

use super::{
    Relay,
    sites::{RIGHT, Site},
};
use crate::launch::{Running, eventually};
use std::{
    io::{Read, Write},
    net::TcpStream,
};

pub fn a_refused_replica_says_so_and_leads_again_with_new_ones(site: &Site) {
    if site.kind == "s3" {
        return;
    }
    std::fs::write(site.path("hurry"), "").unwrap();
    let relay = Relay::to(site.addr);
    let page = format!("127.0.0.1:{}", leasehold_testkit::server::free_port().unwrap());
    let answers = |path: &str, status: &str, text: &str| {
        eventually(&format!("{path}: {status} {text}"), || {
            std::thread::sleep(std::time::Duration::from_millis(5));
            let (mut stream, mut answer) = (TcpStream::connect(&page).unwrap(), String::new());
            stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).unwrap();
            stream.read_to_string(&mut answer).unwrap();
            answer.split(' ').nth(1) == Some(status) && answer.contains(text)
        });
    };
    let words = format!("elect service --ttl=5s --metrics={page}");
    let replica = Running::start(site.run(relay.addr, &words, "echo up; exec sleep 200"));
    replica.expect_line("up");
    site.set_secret("wrong");
    (site.log_out)();
    relay.close_connections();
    answers("/healthz", "503", "cannot campaign for service: denied");
    site.set_secret(RIGHT);
    answers("/leader", "200", "leads service");
    answers("/healthz", "200", "\nok");
}
