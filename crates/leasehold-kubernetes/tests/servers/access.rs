//! Who gets in, and what he is told who does not.

use crate::{open, patient, place::Place};
use leasehold_core::{Acquire, Finding, LeaseStore, StoreError, StoreErrorKind, causes};
use leasehold_kubernetes::KubernetesStore;
use leasehold_testkit::{
    conformance::lease,
    kube_apiserver::KubeApiServer,
    server::free_port,
    steps::{eventually, request, round, win},
};
use std::fs::File;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

async fn refused(address: &str) -> StoreError {
    let error = KubernetesStore::open(&patient(address)).await.expect_err("nobody gets in so");
    assert!(!format!("{error} {error:?}").contains("canary"), "{error:?}");
    error
}

/// What is said, with all causes.
fn told(error: &StoreError) -> String {
    causes("", error)
}

async fn codes(store: &KubernetesStore) -> Vec<&'static str> {
    let findings: Vec<Finding> = store.diagnose().await.unwrap();
    findings.iter().map(|finding| finding.code).collect()
}

pub(crate) async fn a_namespace_that_does_not_exist_is_told(place: Place) {
    let address = place.address.replacen(&place.namespace, "nowhere", 1);
    let error = refused(&address).await;
    let is_told = |why: &str| {
        why.contains("namespace nowhere does not exist") && why.contains("kubectl create namespace nowhere")
    };
    assert!(matches!(error.kind(), StoreErrorKind::NotLaidOut(why) if is_told(why)), "{error}");
}

pub(crate) async fn whoever_is_not_known_is_told(server: &KubeApiServer) {
    let kubeconfig = server.kubeconfig(server.addr(), "canary-of-nobody");
    let error = refused(&format!("kubernetes:?kubeconfig={}", kubeconfig.display())).await;
    assert_eq!(*error.kind(), StoreErrorKind::Denied);
    assert!(told(&error).contains("does not accept these credentials"), "{}", told(&error));

    let (text, unchecked) =
        (std::fs::read_to_string(&kubeconfig).unwrap(), kubeconfig.with_extension("unchecked"));
    std::fs::write(&unchecked, text.replace("server:", "insecure-skip-tls-verify: true, server:")).unwrap();
    let error = refused(&format!("kubernetes:?kubeconfig={}", unchecked.display())).await;
    assert!(told(&error).contains("beside a certificate authority"), "{}", told(&error));
}

pub(crate) async fn whoever_may_only_read_reads_and_is_told_what_he_may_not(server: &KubeApiServer) {
    let store = open(&server.url()).await;
    let claim = win(&store, "read").await.claim;
    assert_eq!(codes(&store).await, [""; 0]);

    server.allow(&["get", "list", "watch"]).await.unwrap();
    let reader = open(&server.url()).await;
    assert_eq!(reader.inspect(&claim.name).await.unwrap().claim(), Some(&claim));
    let Acquire::Refused(error) = reader.acquire(&request("denied", "me")).await else {
        panic!("he may not")
    };
    assert_eq!(*error.kind(), StoreErrorKind::Denied);
    assert!(told(&error).contains("cannot create resource \"leases\""), "{}", told(&error));
    let findings = reader.diagnose().await.unwrap();
    assert!(findings[0].text.contains("may not create, update, delete leases"), "{findings:?}");
}

pub(crate) async fn a_missing_right_is_logged_before_it_is_needed(server: &KubeApiServer) {
    server.allow(&["get", "list", "watch", "create", "update"]).await.unwrap();
    let log = server.dir().join("client.log");
    let subscriber = tracing_subscriber::fmt().with_writer(File::create(&log).unwrap()).finish();
    let _logging = tracing::subscriber::set_default(subscriber);
    let store = open(&server.url()).await;
    win(&store, "without-delete").await;
    let is_named = async || std::fs::read_to_string(&log).unwrap().contains("may not delete leases");
    eventually("the right is named", is_named).await;
}

pub(crate) async fn one_tunnel_serves_all_requests_and_no_log_has_the_token(server: &KubeApiServer) {
    let log = server.dir().join("trace.log");
    let subscriber = tracing_subscriber::fmt().with_max_level(tracing::Level::TRACE);
    let _logging =
        tracing::subscriber::set_default(subscriber.with_writer(File::create(&log).unwrap()).finish());
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let direct = server.kubeconfig(server.addr(), KubeApiServer::TOKEN);
    let proxied = direct.with_extension("proxied");
    let proxy_url = format!("http://me:hunter%32@{}", proxy.local_addr().unwrap());
    let settings = format!("proxy-url: '{proxy_url}', tls-server-name: localhost, server:");
    std::fs::write(&proxied, std::fs::read_to_string(direct).unwrap().replace("server:", &settings)).unwrap();
    let upstream = server.addr();
    tokio::spawn(async move {
        let (mut client, _) = proxy.accept().await.unwrap();
        drop(proxy);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head.push(client.read_u8().await.unwrap().into());
        }
        assert!(head.contains("Basic bWU6aHVudGVyMg=="), "{head}");
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        copy_bidirectional(&mut client, &mut TcpStream::connect(upstream).await.unwrap()).await.ok();
    });
    let store = open(&format!("kubernetes:default?kubeconfig={}", proxied.display())).await;
    tokio::join!(round(&store, "tunnel-a"), round(&store, "tunnel-b"));
    assert!(!std::fs::read_to_string(log).unwrap().contains(KubeApiServer::TOKEN));
}

pub(crate) async fn a_kubeconfig_that_cannot_be_used_is_told_and_not_shown(server: &KubeApiServer) {
    let path = server.kubeconfig(server.addr(), "canary");
    let sound = std::fs::read_to_string(&path).unwrap();
    let address = format!("kubernetes:?kubeconfig={}", path.display());
    for (from, to, problem) in [
        ("users:", "users: [", "not a valid kubeconfig"),
        ("token: \"canary\"", "token: [canary]", "not a valid kubeconfig"),
        ("current-context: test", "current-context: x", "no context \"x\""),
        ("current-context: test", "", "no current context"),
        ("server: \"https://", "server: \"canary https://", "cluster url"),
    ] {
        std::fs::write(&path, sound.replace(from, to)).unwrap();
        let error = refused(&address).await;
        assert!(matches!(error.kind(), StoreErrorKind::Config(why) if why.contains(problem)), "{error}");
    }
    let error = refused("kubernetes:?kubeconfig=/no/such/file").await;
    assert!(error.to_string().contains("/no/such/file"), "{error}");
}

pub(crate) async fn a_server_that_cannot_be_reached_is_told(server: &KubeApiServer) {
    let nobody = ([127, 0, 0, 1], free_port().unwrap()).into();
    let error = refused(&server.url_by(nobody)).await;
    assert_eq!(*error.kind(), StoreErrorKind::Unreachable);
    assert!(told(&error).contains("connection refused; check the port"), "{}", told(&error));
}

/// Whoever has them may read what a lease is for.
pub(crate) async fn what_is_kept_can_be_read_by_kubectl(place: Place) {
    let store = open(&place.address).await;
    let claim = win(&store, "feed").await.claim;
    let object = place.leases().await.get("feed").await.unwrap();
    let spec = object.spec.unwrap();
    assert_eq!(spec.holder_identity.as_deref(), Some("me"));
    assert_eq!((spec.lease_duration_seconds, spec.lease_transitions), (Some(181), Some(0)));
    assert!(spec.acquire_time.unwrap().0 <= spec.renew_time.unwrap().0);
    assert!(object.metadata.annotations.unwrap()["leasehold/value"].contains(&claim.fence.to_string()));
    round(&store, "Another One").await;
    let listed: Vec<_> =
        store.list("").await.unwrap().into_iter().flatten().map(|record| record.name).collect();
    assert_eq!(listed, [lease("Another One"), lease("feed")]);
}
