//! A proxy that drops one header of each request, because no real server can be configured to ignore a
//! condition.
//!
//! Tests use it to imitate an S3 service that silently ignores a conditional header such as `If-Match`.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

/// A running proxy. It has its own threads, so that it keeps running while the test blocks.
#[derive(Debug)]
pub(super) struct HeaderFilter {
    pub(super) addr: SocketAddr,
    /// Set on drop, to stop the thread that accepts connections.
    should_stop: Arc<AtomicBool>,
}

impl HeaderFilter {
    /// Listens on a free local port, and forwards requests to `server` with `header` removed.
    pub(super) fn start(server: SocketAddr, header: &str) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = Self { addr: listener.local_addr()?, should_stop: Arc::default() };
        let header = header.to_owned();
        let should_stop = proxy.should_stop.clone();
        thread::spawn(move || {
            for connection in listener.incoming() {
                if should_stop.load(Ordering::SeqCst) {
                    break;
                }
                let Ok(client) = connection else { continue };
                let header = header.clone();
                thread::spawn(move || relay(client, server, &header));
            }
        });
        Ok(proxy)
    }
}

impl Drop for HeaderFilter {
    fn drop(&mut self) {
        self.should_stop.store(true, Ordering::SeqCst);
        // Connect once, so that the thread returns from `accept` and sees the flag.
        TcpStream::connect(self.addr).ok();
    }
}

/// Forwards the HTTP/1.1 requests of one connection without `ignored_header`, and the responses unchanged.
fn relay(mut client: TcpStream, upstream: SocketAddr, ignored_header: &str) -> io::Result<()> {
    let mut server = TcpStream::connect(upstream)?;
    server.set_nodelay(true)?;
    let mut requests = BufReader::new(client.try_clone()?);
    let mut responses = server.try_clone()?;
    thread::spawn(move || {
        io::copy(&mut responses, &mut client).ok();
        client.shutdown(Shutdown::Both)
    });

    let mut line = String::new();
    let mut body_length = 0;
    while requests.read_line(&mut line)? > 0 {
        let (name, value) = line.split_once(':').unwrap_or_default();
        if name.eq_ignore_ascii_case("content-length") {
            body_length = value.trim().parse().map_err(io::Error::other)?;
        }
        if !name.eq_ignore_ascii_case(ignored_header) {
            server.write_all(line.as_bytes())?;
        }
        // An empty line ends the headers. The body follows, and is copied without being parsed.
        if line == "\r\n" {
            io::copy(&mut requests.by_ref().take(body_length), &mut server)?;
            body_length = 0;
        }
        line.clear();
    }
    server.shutdown(Shutdown::Write)
}
