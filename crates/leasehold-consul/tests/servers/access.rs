//! Encryption, tokens and rights.

use crate::common::{codes, open, patient, refused, round, win};
use leasehold_consul::ConsulStore;
use leasehold_core::{LeaseStore, Scope, StoreErrorKind};
use leasehold_testkit::{
    consul::{Consul, ConsulServer},
    server::free_port,
    steps::until,
};
use std::{
    io::{Read, Write},
    net::TcpListener,
};

/// The rules that the page of the store recommends.
fn rules() -> &'static str {
    let page = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/stores/consul.md"));
    let (_, rules) = page.split_once("```hcl\n").unwrap();
    rules.split_once("```").unwrap().0
}

/// A token with these rights alone.
fn token(server: &ConsulServer, name: &str, rules: &str) -> String {
    server.ctl(&["acl", "policy", "create", "-name", name, "-rules", rules]);
    let made = server.ctl(&["acl", "token", "create", "-policy-name", name]);
    let secret = made.lines().find_map(|line| line.strip_prefix("SecretID:")).unwrap();
    secret.trim().to_owned()
}

async fn with(
    server: &ConsulServer,
    token: &str,
    more: &str,
) -> Result<ConsulStore, leasehold_core::StoreError> {
    ConsulStore::open(&patient(&(server.url().replace("canary", token) + more))).await
}

#[tokio::test]
async fn a_token_needs_the_rights_that_the_page_names_and_no_others() {
    // With this setting, Consul wants a right of its own for lists.
    let acl = serde_json::json!({
        "enabled": true, "default_policy": "deny", "enable_key_list_policy": true, "tokens": { "master": "canary" },
    });
    let server = Consul::new().in_memory().token("canary").setting("acl", acl).start().await.unwrap();
    let least = token(&server, "least", rules());
    let store = with(&server, &least, "").await.unwrap();
    let mut watch = store.watch(Scope::All).await.unwrap();
    round(&store, "feed").await;
    let claim = win(&store, "feed").await.claim;
    until(&mut watch, |seen| seen.claim() == Some(&claim)).await;
    assert_eq!(codes(&store).await, ["standalone", "blind"]);

    let elsewhere = with(&server, &least, "/elsewhere").await.unwrap_err();
    assert_eq!(*elsewhere.kind(), StoreErrorKind::Denied);
    let reader = token(&server, "reader", r#"key_prefix "leasehold/" { policy = "read" }"#);
    let reader = with(&server, &reader, "").await.unwrap();
    assert_eq!(reader.inspect(&claim.name).await.unwrap().claim(), Some(&claim));
    let denied = leasehold_testkit::steps::refused(reader.acquire(&crate::common::request("b", "b")).await);
    assert_eq!(denied, StoreErrorKind::Denied);
    for stranger in [server.url().replace("canary", "canary2"), format!("consul://{}", server.addr())] {
        let error = refused(&stranger).await;
        assert_eq!(*error.kind(), StoreErrorKind::Denied, "{error}");
    }
}

pub(crate) async fn stores_in_different_folders_share_nothing(server: &ConsulServer) {
    let (one, other) =
        (open(&format!("{}/a", server.url())).await, open(&format!("{}/ab", server.url())).await);
    win(&one, "feed").await;
    assert!(other.list("").await.unwrap().is_empty());
    round(&other, "feed").await;
    assert_eq!(one.list("").await.unwrap().len(), 1);
    let names = server.ctl(&["kv", "get", "-keys", "-separator=", ""]);
    assert_eq!(
        names.lines().collect::<Vec<_>>(),
        ["a/lease/feed", "a/message/", "ab/lease/feed", "ab/message/"]
    );
}

#[tokio::test]
async fn whoever_is_no_agent_or_cannot_be_reached_is_told_as_what_he_is() {
    let nobody = free_port().unwrap();
    let error = refused(&format!("consul://:canary@127.0.0.1:{nobody}")).await;
    assert_eq!(*error.kind(), StoreErrorKind::Unreachable);
    assert!(error.cause().unwrap().to_string().contains("connection refused"), "{error:?}");
    // A stranger who finds nothing must not be taken for an empty store.
    let stranger = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("consul://{}", stranger.local_addr().unwrap());
    let answering = std::thread::spawn(move || {
        let (mut asked, _) = stranger.accept().unwrap();
        assert!(asked.read(&mut [0; 4096]).unwrap() > 0);
        asked.write_all(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").unwrap();
    });
    let error = refused(&address).await;
    assert!(matches!(error.kind(), StoreErrorKind::Foreign { .. }), "{error}");
    answering.join().unwrap();
}

pub(crate) async fn a_datacenter_or_namespace_that_does_not_exist_is_told(server: &ConsulServer) {
    for (more, advice) in
        [("?datacenter=east", "the datacenter does not exist"), ("?namespace=team", "use a prefix")]
    {
        let error = refused(&(server.url() + more)).await;
        assert!(matches!(error.kind(), StoreErrorKind::Config(why) if why.contains(advice)), "{error}");
    }
}

/// Only Consul Enterprise has namespaces, so this looks at what it would be asked.
#[tokio::test]
async fn what_is_read_and_what_is_written_are_in_the_namespace_of_the_address() {
    let agent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("consul://{}?namespace=team&datacenter=east", agent.local_addr().unwrap());
    let asked = std::thread::spawn(move || {
        let answer = |end: &str, answer: &str| {
            let (mut client, _) = agent.accept().unwrap();
            let mut asked = String::new();
            while !asked.ends_with(end) {
                let mut bytes = [0; 4096];
                let read = client.read(&mut bytes).unwrap();
                assert!(read > 0, "{asked}");
                asked += std::str::from_utf8(&bytes[..read]).unwrap();
            }
            write!(client, "HTTP/1.1 {answer}\r\nconnection: close\r\n\r\n{{}}").unwrap();
            asked
        };
        let read = answer("\r\n\r\n", "404 Not Found\r\nx-consul-index: 1");
        let written = answer("}]", "200 OK");
        // The version of the layout.
        answer("\r\n\r\n", "404 Not Found\r\nx-consul-index: 1");
        (read, written)
    });
    open(&address).await;
    let (read, written) = asked.join().unwrap();
    assert!(read.starts_with("GET /v1/kv/leasehold/message/?consistent&dc=east&ns=team "), "{read}");
    assert!(written.starts_with("PUT /v1/txn?dc=east "), "{written}");
    assert!(written.contains(r#""Namespace":"team""#), "{written}");
}
