//! Real processes on stores that fail every request: an error never counts as a lease (case B14).

use leasehold_tests::{Site, What};
use std::{
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    thread,
};

/// What a server of the test does with each connection.
type Conduct = fn(TcpStream);

/// A server that lives as long as the test's process.
fn server(conduct: Conduct) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let addr = listener.local_addr().expect("a bound address");
    thread::spawn(move || {
        for connection in listener.incoming().map_while(Result::ok) {
            thread::spawn(move || conduct(connection));
        }
    });
    addr
}

fn asked(mut connection: &TcpStream) -> bool {
    connection.read(&mut [0; 4096]).is_ok_and(|bytes| bytes > 0)
}

fn silent(connection: TcpStream) {
    while asked(&connection) {}
}

fn garbage(mut connection: TcpStream) {
    while asked(&connection) && connection.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n\0\xff").is_ok() {}
}

/// The connection breaks in the middle of a reply, in each of the protocols.
fn half(mut connection: TcpStream) {
    if asked(&connection) {
        let _ = connection.write_all(b"*3\r\n$100\r\nheld");
    }
}

/// Asserts that no work begins, and that the process fails with a message that names the cause and the store.
fn begins_nothing(address: &str, place: &str) {
    let site = Site::at(address.to_owned(), crate::REPLICA);
    let mut replica = site.replica("a").with_default_timeouts().hold_once();
    let told = replica.wait("what failed", |said| matches!(said.what, What::Failed { .. }));
    let What::Failed { error } = told.what else { unreachable!() };
    assert!(error.contains(place), "{address}: {error}");
    assert_eq!(replica.exit().code(), Some(1), "{address}");
    assert_eq!(
        replica.count(|what| matches!(what, What::Began { .. } | What::Acquired { .. })),
        0,
        "{address}"
    );
    assert!(!replica.complaints().contains("panicked"), "{address}: {}", replica.complaints());
}

fn grants_nothing(server: &str) {
    begins_nothing(&format!("redis://{server}?timeout=1s&response_timeout=1s"), server);
    begins_nothing(&format!("postgres://me@{server}/leases?sslmode=disable&connect_timeout=2"), server);
}

#[test]
fn a_server_that_is_absent_grants_nothing() {
    // The port stays bound, so that no other server can take it.
    let nobody = tokio::net::TcpSocket::new_v4().unwrap();
    nobody.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    grants_nothing(&nobody.local_addr().unwrap().to_string());
}

#[test]
fn a_server_that_is_silent_grants_nothing() {
    grants_nothing(&server(silent).to_string());
}

#[test]
fn a_server_that_is_no_store_grants_nothing() {
    grants_nothing(&server(garbage).to_string());
}

#[test]
fn a_server_that_breaks_off_its_reply_grants_nothing() {
    grants_nothing(&server(half).to_string());
}

#[test]
fn a_server_whose_name_is_unknown_grants_nothing() {
    // The label is too long for DNS, so the lookup fails without a query.
    grants_nothing(&format!("{}.invalid:7000", "x".repeat(64)));
}
