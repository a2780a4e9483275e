//! Accepts connections, and closes them gracefully.
//!
//! A connection beyond `max_connections` is a *spare* one. It serves only reachability checks, and any other
//! request closes it. Without spare connections, a full listener would look unreachable, and its replica
//! would give up its leases.

use super::{Caller, Server, grpc};
use crate::{
    TARGET, Transport,
    transport::{Io, Listener},
    wire::{
        KEEP_ALIVE, MAX_STREAMS, STREAM_WINDOW,
        liveness::{IdleTimeoutIo, PING_TIMEOUT},
    },
};
use futures_util::FutureExt;
use hyper::{server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use std::{convert::Infallible, future::pending, io, net::SocketAddr, pin::pin, sync::Arc, time::Duration};
use tokio::{
    sync::Notify,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

/// The timeout for the TLS handshake, and separately for the first request. A spare connection is closed
/// after that time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time to flush the last replies and events at shutdown. Only a peer that does not read uses all of it.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);
/// The HTTP/2 window of a connection. h2 charges an unread frame up to 256 bytes, and closes the connection
/// if that exceeds half of its window. This allows four such frames for each stream.
const CONNECTION_WINDOW: u32 = MAX_STREAMS * 4 * 256 * 2;
/// How many spare connections there may be at a time. Few are enough, because most end with their first
/// request.
const MAX_SPARE_CONNECTIONS: usize = 64;
const FULL_MESSAGE: &str = "`max_connections` is reached";
/// The pause after an error of `accept`. The process is probably out of file descriptors, so an immediate
/// retry would fail too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The interval between two warnings of refused connections. Unauthenticated clients must not be able to fill
/// the log.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// Accepts connections until the server closes, and then waits for them to flush.
pub(crate) async fn run(mut socket: Listener, transport: Transport, server: Arc<Server>) {
    let mut connections = JoinSet::new();
    let mut spare_connections = JoinSet::new();
    let mut warned_at: Option<Instant> = None;
    loop {
        // Each branch yields the reason for a warning, or continues the loop if there is nothing to report.
        let why = tokio::select! {
            biased;
            () = server.wait_for_close() => break,
            Some(result) = connections.join_next() => match result {
                Ok(Some(why)) => why,
                _ => continue,
            },
            Some(result) = spare_connections.join_next() => match result {
                Ok(Some(why)) => why,
                _ => continue,
            },
            accepted = socket.accept() => match accepted {
                Ok((stream, peer)) => {
                    let is_spare = connections.len() >= server.max_connections;
                    if is_spare && spare_connections.len() >= MAX_SPARE_CONNECTIONS {
                        format!("{peer}: {FULL_MESSAGE}")
                    } else {
                        let connection = serve(stream, transport.clone(), server.clone(), is_spare);
                        let tasks = if is_spare { &mut spare_connections } else { &mut connections };
                        tasks.spawn(connection.map(move |result| refusal_message(peer, result)));
                        continue;
                    }
                }
                Err(error) => {
                    sleep(ACCEPT_PAUSE).await;
                    error.to_string()
                }
            },
        };

        if warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
            warned_at = Some(Instant::now());
            tracing::warn!(target: TARGET, why, "a connection was refused");
        }
    }

    drop(socket);
    let _ = timeout(FLUSH_TIMEOUT, async { while connections.join_next().await.is_some() {} }).await;
}

/// Returns the warning for a connection that has ended with `result`, if it was refused. TLS failures and
/// misused spare connections are both reported as `InvalidData`. Other errors are not logged, because health
/// checks routinely connect and disconnect.
fn refusal_message(peer: SocketAddr, result: io::Result<()>) -> Option<String> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Some(format!("{peer}: {error}")),
        _ => None,
    }
}

fn http2_builder() -> http2::Builder<TokioExecutor> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(PING_TIMEOUT)
        .auto_date_header(false)
        .max_concurrent_streams(MAX_STREAMS)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .initial_stream_window_size(STREAM_WINDOW)
        // Cancelled calls and unread refusals are normal, and must not cost the other calls their connection.
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .max_local_error_reset_streams(None);
    builder
}

/// Runs the handshake of one connection, and serves its requests until it ends. A spare connection fails with
/// `InvalidData` at its first request that is not a reachability check.
async fn serve(
    stream: Box<dyn Io>,
    transport: Transport,
    server: Arc<Server>,
    is_spare: bool,
) -> io::Result<()> {
    let (stream, certificate) = timeout(HANDSHAKE_TIMEOUT, transport.accept(stream)).await??;
    let caller = Arc::new(Caller::new(certificate, Some(server.replies.share())));

    // A spare connection never notifies `first_request`, so the timeout below limits its lifetime.
    let first_request = Notify::new();
    let spare_refusal = Notify::new();
    let service = service_fn(|request| {
        if !is_spare {
            first_request.notify_one();
        } else if !grpc::is_reachability_check(&request) {
            // Close the connection without an answer, because the caller would take any answer as proof that
            // the connection is usable.
            spare_refusal.notify_one();
            return pending().boxed();
        }
        grpc::answer(server.clone(), caller.clone(), request).map(Ok::<_, Infallible>).boxed()
    });

    let connection = http2_builder().serve_connection(TokioIo::new(IdleTimeoutIo::new(stream)), service);

    let mut connection = pin!(connection);
    tokio::select! {
        biased;
        result = &mut connection => return result.map_err(io::Error::other),
        () = spare_refusal.notified() => return Err(io::Error::new(io::ErrorKind::InvalidData, FULL_MESSAGE)),
        Err(elapsed) = timeout(HANDSHAKE_TIMEOUT, first_request.notified()) => return Err(elapsed.into()),
        () = server.wait_for_close() => connection.as_mut().graceful_shutdown(),
    }
    connection.await.map_err(io::Error::other)
}
