//! Starts HAProxy as an HTTP/2 proxy. This module is only for leasehold's own tests, and may change in any
//! release.

use crate::{
    needs,
    server::{Ready, Recipe, Server, StartError},
};
use std::{fs, net::SocketAddr, path::Path};

/// Starts HAProxy in front of `upstream`, with cleartext HTTP/2 (h2c) on both sides. Requests of different
/// clients share the connections to `upstream`.
pub async fn in_front_of(upstream: SocketAddr) -> Result<Server, StartError> {
    let args = move |dir: &Path, port| {
        let path = dir.join("haproxy.cfg");
        let config = format!(
            "global\n \
             maxconn 100\n \
             nbthread 1\n \
             noreuseport\n\
             listen calls\n \
             mode http\n \
             http-reuse always\n \
             timeout connect 1m\n \
             timeout client 10m\n \
             timeout server 10m\n \
             bind 127.0.0.1:{port} proto h2\n \
             server leader {upstream} proto h2\n"
        );
        fs::write(&path, config).expect("failed to write the configuration");
        // `-db` keeps HAProxy in the foreground, so that it remains a child of the test.
        vec!["-db".into(), "-f".into(), path.into_os_string()]
    };
    Server::start(Recipe::new(needs::program("haproxy", "haproxy"), Ready::Port, args)).await
}
