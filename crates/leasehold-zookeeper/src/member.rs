//! Asks one server of the ensemble for its status, on a separate connection.

use crate::tunnel;
use leasehold_core::driver::address::Host;
use leasehold_net::{Dialer, TlsClient};
use std::{io, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

/// The size limit for an answer, not counting the first read.
const MAX_ANSWER_BYTES: u64 = 64 * 1024;

/// Returns the answer to `srvr`, the only four-letter command that is allowed by default.
pub(crate) async fn status(
    member: &Host,
    tls: Option<&TlsClient>,
    time_limit: Duration,
) -> io::Result<String> {
    let dialer = Dialer::default();
    let request = async {
        match tls {
            Some(tls) => {
                Box::pin(async { send_srvr(tunnel::connect(member, tls, &dialer).await?, time_limit).await })
                    .await
            }
            None => send_srvr(tunnel::dial(member, &dialer).await?, time_limit).await,
        }
    };
    timeout(time_limit, request)
        .await
        .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "timed out")))
}

async fn send_srvr(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    time_limit: Duration,
) -> io::Result<String> {
    stream.write_all(b"srvr").await?;
    stream.flush().await?;
    let mut answer = Vec::new();

    // A TLS port waits for the five bytes of a record header, and the command has only four. If no answer
    // begins early in the time limit, send a fifth byte, so that such a port fails instead of timing out.
    let first_byte_timeout = time_limit / 4;
    if let Ok(read_result) = timeout(first_byte_timeout, stream.read_buf(&mut answer)).await {
        read_result?;
    } else {
        let _ = stream.write_all(b"\n").await;
    }

    match stream.take(MAX_ANSWER_BYTES).read_to_end(&mut answer).await {
        // A member may close without TLS's `close_notify`, so an error after an answer is ignored.
        Err(error) if answer.is_empty() => Err(error),
        // A port for TLS answers plain text with nothing, or with an alert.
        _ if !answer.first().is_some_and(u8::is_ascii_graphic) => Err(io::Error::other(
            "the member hangs up: it has reached maxClientCnxns, or this port is for TLS, which needs zookeepers://",
        )),
        _ => Ok(String::from_utf8_lossy(&answer).into_owned()),
    }
}
