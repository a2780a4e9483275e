//! Credentials that stop working, and are replaced.

use super::{
    Relay,
    sites::{RIGHT, Site},
};
use crate::launch::{Running, eventually};
use leasehold_testkit::s3::S3;
use std::{
    io::{Read, Write},
    net::TcpStream,
};

pub fn a_refused_replica_says_so_and_leads_again_with_new_ones(site: &Site) {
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
    let mut command = site.run(relay.addr, &words, "echo up; exec sleep 200");
    // S3 gets its keys as a container does, from this relay.
    let keys = Relay::to(site.addr);
    command.env_remove("AWS_ACCESS_KEY_ID").env_remove("AWS_SECRET_ACCESS_KEY").env("HOME", site.path(""));
    command.env_remove("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").env_remove("AWS_WEB_IDENTITY_TOKEN_FILE");
    command.env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", site.path("secret"));
    for name in
        ["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_METADATA_ENDPOINT", "AWS_EC2_METADATA_SERVICE_ENDPOINT"]
    {
        command.env(name, format!("http://{}", keys.addr));
    }
    let set_secret = |secret: &str| {
        site.set_secret(secret);
        let secret = if secret == RIGHT { S3::SECRET } else { secret };
        let json = serde_json::json!({
            "AccessKeyId": S3::KEY_ID, "SecretAccessKey": secret, "Token": "", "Expiration": "2099-01-01T00:00:00Z",
        });
        keys.turn_away(usize::MAX, &format!("HTTP/1.0 200 OK\r\n\r\n{json}"));
    };
    set_secret(RIGHT);
    let replica = Running::start(command);
    replica.expect_line("up");
    set_secret("wrong");
    (site.log_out)();
    if site.kind == "s3" {
        relay.turn_away(5, "HTTP/1.0 400 Bad Request\r\n\r\n<Error><Code>ExpiredToken</Code></Error>");
    }
    relay.forget();
    answers("/healthz", "503", "cannot campaign for service: denied");
    set_secret(RIGHT);
    answers("/leader", "200", "leads service");
    answers("/healthz", "200", "\nok");
}
