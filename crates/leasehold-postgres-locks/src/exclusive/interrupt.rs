//! Cancelling the statement of a dropped future.

use std::{fmt, pin::Pin, sync::Arc};
use tokio_postgres::{CancelToken, Client, Socket, tls::MakeTlsConnect};

type CancelFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Cancels the running statement when the future of a locked transaction is dropped.
///
/// The cancel request uses a separate connection, with the same TLS settings. Without an `Interrupt`, the
/// client stays busy until the statement finishes, the wait for the lock times out, or the server's
/// `statement_timeout` expires.
///
/// A cancel request names the session, not the statement. It is sent only if the future was dropped. If it
/// arrives late, it may cancel the next statement on the same client, which then fails with SQLSTATE 57014
/// and can be repeated. Nothing is ever committed partially.
#[derive(Clone)]
pub struct Interrupt(Arc<dyn Fn(CancelToken) -> CancelFuture + Send + Sync>);

impl Interrupt {
    /// Creates an `Interrupt` that sends cancel requests using `tls`. Pass the client's own TLS connector,
    /// such as [`tokio_postgres::NoTls`].
    #[must_use]
    pub fn by<M>(tls: M) -> Self
    where
        M: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
        M::Stream: Send,
        M::TlsConnect: Send,
        <M::TlsConnect as tokio_postgres::tls::TlsConnect<Socket>>::Future: Send,
    {
        Self(Arc::new(move |token| {
            let tls = tls.clone();
            Box::pin(async move {
                // If the server cannot be reached, the statement runs until the server ends it.
                let _ = token.cancel_query(tls).await;
            })
        }))
    }
}

impl fmt::Debug for Interrupt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Interrupt")
    }
}

/// Sends the cancel request when it is dropped, unless it was disarmed or the thread is panicking.
pub(super) struct InterruptGuard {
    /// `None` if the guard is disarmed, or if no [`Interrupt`] is configured.
    request: Option<(Interrupt, CancelToken)>,
}

impl InterruptGuard {
    pub(super) fn arm(interrupt: Option<&Interrupt>, client: &Client) -> Self {
        Self { request: interrupt.map(|interrupt| (interrupt.clone(), client.cancel_token())) }
    }

    pub(super) fn disarm(&mut self) {
        self.request = None;
    }
}

impl Drop for InterruptGuard {
    fn drop(&mut self) {
        let Some((Interrupt(cancel), token)) = self.request.take() else { return };
        // During a panic no statement is running, so the request could only cancel a later one.
        if std::thread::panicking() {
            return;
        }
        // Without a runtime, the request cannot be sent, and the connection is dead anyway.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            drop(runtime.spawn(cancel(token)));
        }
    }
}
