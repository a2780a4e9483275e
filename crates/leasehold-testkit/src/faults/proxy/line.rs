//! Adds latency to one direction of a proxied connection.

use super::settings::{Settings, Way};
use std::collections::VecDeque;
use tokio::{
    io::AsyncReadExt,
    net::tcp::ReadHalf,
    sync::watch,
    time::{Instant, sleep},
};

const READ_BUFFER_BYTES: usize = 16 * 1024;

/// The result of one read, waiting for the latency to pass.
struct InTransit {
    read_at: Instant,
    /// `None` is the end of the stream, which is delayed like data.
    chunk: Option<Vec<u8>>,
}

/// A reader that delays each chunk. It keeps reading while earlier chunks wait, so that their delays overlap.
/// Without latency, it does not read ahead.
pub(super) struct DelayedReader<'a> {
    socket: ReadHalf<'a>,
    /// The direction whose latency applies.
    way: Way,
    settings: watch::Receiver<Settings>,
    buffer: Vec<u8>,
    /// The reads that are not yet delivered, oldest first.
    in_transit: VecDeque<InTransit>,
}

impl<'a> DelayedReader<'a> {
    pub(super) fn new(socket: ReadHalf<'a>, way: Way, settings: watch::Receiver<Settings>) -> Self {
        Self { socket, way, settings, buffer: vec![0; READ_BUFFER_BYTES], in_transit: VecDeque::new() }
    }

    /// Returns the next chunk when it is due, or `None` at the end of the stream. A read error is treated as
    /// the end of the stream.
    #[allow(
        clippy::disallowed_methods,
        reason = "it must be the clock of the timer, and no lease depends on it"
    )]
    pub(super) async fn next(&mut self) -> Option<Vec<u8>> {
        loop {
            let latency = self.settings.borrow_and_update().lane(self.way).latency;
            let remaining =
                self.in_transit.front().map(|oldest| latency.saturating_sub(oldest.read_at.elapsed()));
            if remaining.is_some_and(|remaining| remaining.is_zero()) {
                return self.in_transit.pop_front()?.chunk;
            }
            let reached_eof = self.in_transit.back().is_some_and(|newest| newest.chunk.is_none());
            tokio::select! {
                read = self.socket.read(&mut self.buffer), if !reached_eof => {
                    let read_at = Instant::now();
                    let chunk = match read {
                        Ok(0) | Err(_) => None,
                        Ok(len) => Some(self.buffer[..len].to_vec()),
                    };
                    self.in_transit.push_back(InTransit { read_at, chunk });
                }
                () = sleep(remaining.unwrap_or_default()), if remaining.is_some() => {}
                // A new latency also applies to the chunks in transit, so recompute the wait.
                Ok(()) = self.settings.changed() => {}
            }
        }
    }
}
