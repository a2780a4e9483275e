//! An idle timeout that closes a connection when the peer goes silent.
//!
//! A timeout on HTTP/2 pings would also end healthy connections, because on a slow link the ping or its
//! answer waits behind data. So any received byte counts as a sign of life here, and each end must send
//! something regularly. hyper pings while a connection is idle, and a caller that only reads sends [empty
//! requests](IdleTimeoutIo::keep_alives).

use super::KEEP_ALIVE;
use crate::transport::Io;
use std::{
    io::{self, IoSlice},
    mem::replace,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    sync::mpsc,
    time::{Instant, Sleep, sleep},
};

/// The timeout of hyper's pings. It cannot be disabled, so it is very long.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_hours(24);
/// The unit in which silence is counted. Counting ticks saves reading the clock for each read. It also makes
/// a pause of this process count as one tick, so that the pause is not blamed on the peer.
const TICK: Duration = Duration::from_secs(2);
/// A connection ends after this many ticks of silence. A ping is sent after half of them.
const MAX_SILENT_TICKS: u64 = 2 * KEEP_ALIVE.as_secs() / TICK.as_secs();
/// A caller that only reads sends an empty request after this many ticks. They must add up to less than
/// [`KEEP_ALIVE`]: a leader of release 0.1.5 would otherwise send a ping, and close the connection if the
/// answer is slow.
const KEEP_ALIVE_TICKS: u64 = 3;

/// A connection whose reads and writes fail once the peer has been silent for too long.
pub(crate) struct IdleTimeoutIo {
    io: Box<dyn Io>,
    tick: Pin<Box<Sleep>>,
    /// The ticks since the peer's last sign of life.
    silent_ticks: u64,
    ticks_since_write: u64,
    /// Whether the last write, flush or shutdown returned `Pending`.
    is_write_blocked: bool,
    /// Asks for a keep-alive request. `None` until [`Self::keep_alives`] is called.
    keep_alive_tx: Option<mpsc::Sender<()>>,
}

impl IdleTimeoutIo {
    pub(crate) fn new(io: Box<dyn Io>) -> Self {
        let tick = Box::pin(sleep(TICK));
        Self { io, tick, silent_ticks: 0, ticks_since_write: 0, is_write_blocked: false, keep_alive_tx: None }
    }

    /// Returns a channel that signals when something should be sent, because the other end is sending and has
    /// not heard from this one for a while.
    pub(crate) fn keep_alives(&mut self) -> mpsc::Receiver<()> {
        let (keep_alive_tx, keep_alives) = mpsc::channel(1);
        self.keep_alive_tx = Some(keep_alive_tx);
        keep_alives
    }

    /// Counts the ticks that pass while a read or write is pending. Fails once the peer has been silent for
    /// too long, and is `Pending` until then.
    fn poll_silence<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        while self.tick.as_mut().poll(cx).is_ready() {
            self.tick.as_mut().reset(Instant::now() + TICK);
            self.silent_ticks += 1;
            self.ticks_since_write += 1;
        }
        if self.silent_ticks < MAX_SILENT_TICKS {
            return Poll::Pending;
        }
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the connection has fallen silent")))
    }

    /// Records a sign of life, and asks for a keep-alive request if this end has not written for a while.
    fn on_read(&mut self) {
        self.silent_ticks = 0;
        if let Some(keep_alive_tx) = &self.keep_alive_tx
            && self.ticks_since_write >= KEEP_ALIVE_TICKS
        {
            let _ = keep_alive_tx.try_send(());
            self.ticks_since_write = 0;
        }
    }

    /// Applies the idle timeout to a blocked write. Counts a write that is no longer blocked as a sign of
    /// life, because h2 may not read while it cannot write.
    fn on_write<T>(&mut self, cx: &mut Context<'_>, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        let was_blocked = replace(&mut self.is_write_blocked, result.is_pending());
        if result.is_pending() {
            return self.poll_silence(cx);
        }
        if was_blocked {
            self.silent_ticks = 0;
        }
        result
    }
}

impl AsyncRead for IdleTimeoutIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.io).poll_read(cx, buffer);
        if read.is_pending() {
            return self.poll_silence(cx);
        }
        self.on_read();
        read
    }
}

impl AsyncWrite for IdleTimeoutIo {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.ticks_since_write = 0;
        let result = Pin::new(&mut self.io).poll_write(cx, bytes);
        self.on_write(cx, result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.ticks_since_write = 0;
        let result = Pin::new(&mut self.io).poll_write_vectored(cx, slices);
        self.on_write(cx, result)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.io).poll_flush(cx);
        self.on_write(cx, result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.io).poll_shutdown(cx);
        self.on_write(cx, result)
    }
}
