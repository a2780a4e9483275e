//! Forwards one connection of a [`Proxy`](super::Proxy), and applies the faults to both directions.
//!
//! `Up` is the direction from the client to the server, and a *lane* is the faults of one direction. Upward
//! bytes are split into commands, so that a *trigger* can break the connection at a chosen command.

use super::{
    Shared,
    line::DelayedReader,
    settings::{Counts, ReplyFault, Settings, Way},
};
use leasehold_core::internal::sync::lock;
use std::{
    io,
    ops::ControlFlow,
    sync::{Arc, OnceLock},
};
use tokio::{
    io::AsyncWriteExt,
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::watch,
};

/// How one direction of a connection ended.
enum End {
    /// The sender closed it, or it failed by itself.
    Closed,
    /// The proxy closes both sides gracefully, so the bytes that it has forwarded still arrive.
    GracefulClose,
    /// The proxy resets the client. The server sees an orderly close, so that it reads all earlier bytes.
    ResetClient,
    /// The proxy resets both sides.
    ResetBoth,
}

/// Serves one client until either side is done, or a fault breaks the connection.
pub(super) async fn serve(mut client: TcpStream, shared: Arc<Shared>) {
    let mut settings = shared.settings.subscribe();
    let reset_epoch = settings.borrow_and_update().reset_epoch;
    if settings.borrow().refuse {
        Counts::add(&shared.counts.broken, 1);
        return reset_on_close(&client);
    }

    if let Some(answer) = take_rejection(&shared) {
        Counts::add(&shared.counts.broken, 1);
        return tokio::select! {
            _ = reject(&mut client, &answer) => {}
            _ = settings.wait_for(|settings| settings.reset_epoch != reset_epoch) => reset_on_close(&client),
        };
    }

    let Ok(mut server) = TcpStream::connect(shared.upstream).await else { return reset_on_close(&client) };
    // Disable Nagle's algorithm, so that the proxy does not delay small commands.
    let _ = client.set_nodelay(true);
    let _ = server.set_nodelay(true);

    let reply_fault = OnceLock::new();
    let end = {
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        let forwarder = |way| Forwarder {
            way,
            shared: &shared,
            settings: shared.settings.subscribe(),
            reply_fault: &reply_fault,
            forget_epoch: shared.settings.borrow().forget_epoch,
            truncate_epoch: shared.settings.borrow().truncate_epoch,
            bytes_forwarded: 0,
        };
        let up = forwarder(Way::Up).run(from_client, to_server);
        let down = forwarder(Way::Down).run(from_server, to_client);

        tokio::select! {
            end = run_both_directions(up, down) => end,
            _ = settings.wait_for(|settings| settings.reset_epoch != reset_epoch) => End::ResetBoth,
        }
    };

    if !matches!(end, End::Closed) {
        Counts::add(&shared.counts.broken, 1);
    }
    if matches!(end, End::ResetClient | End::ResetBoth) {
        reset_on_close(&client);
    }
    if matches!(end, End::ResetBoth) {
        reset_on_close(&server);
    }
}

/// Runs both directions until a fault ends one, or both have closed. After one side has closed, the other may
/// finish, as on a half-closed connection.
async fn run_both_directions(up: impl Future<Output = End>, down: impl Future<Output = End>) -> End {
    tokio::pin!(up, down);
    let (end, way) = tokio::select! {
        end = &mut up => (end, Way::Up),
        end = &mut down => (end, Way::Down),
    };
    match (end, way) {
        (End::Closed, Way::Up) => down.await,
        (End::Closed, Way::Down) => up.await,
        (broken, _) => broken,
    }
}

/// Consumes one of the rejections that `Proxy::turn_away` has set, if any is left, and returns its answer.
fn take_rejection(shared: &Shared) -> Option<Vec<u8>> {
    let mut answer = None;
    shared.settings.send_if_modified(|settings| {
        answer = settings.take_rejection();
        // Report no change, because open connections need not wake up for this.
        false
    });
    answer
}

/// Waits for the client's first byte, sends `answer`, and closes the connection gracefully. Returns how many
/// of the client's bytes were discarded.
async fn reject(client: &mut TcpStream, answer: &[u8]) -> io::Result<u64> {
    client.peek(&mut [0]).await?;
    client.write_all(answer).await?;
    client.shutdown().await?;
    // A close with unread bytes would send RST, and the client might lose the answer.
    tokio::io::copy(client, &mut tokio::io::sink()).await
}

/// Makes the close of `stream` send RST instead of FIN.
fn reset_on_close(stream: &TcpStream) {
    let _ = stream.set_zero_linger();
}

/// Forwards one direction of a connection.
struct Forwarder<'a> {
    way: Way,
    shared: &'a Shared,
    settings: watch::Receiver<Settings>,
    /// Set by the upward forwarder when the trigger fires, and applied by the downward one to its next chunk.
    reply_fault: &'a OnceLock<ReplyFault>,
    /// The value of `Settings::forget_epoch` when the connection was opened.
    forget_epoch: u64,
    /// The value of `Settings::truncate_epoch` when `bytes_forwarded` was last reset.
    truncate_epoch: u64,
    bytes_forwarded: usize,
}

impl Forwarder<'_> {
    /// Forwards until the sender closes the stream, an I/O error occurs, or a fault ends the connection.
    async fn run(mut self, from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> End {
        let mut reader = DelayedReader::new(from, self.way, self.settings.clone());
        // The received part of an incomplete command.
        let mut pending = Vec::new();
        loop {
            let Some(chunk) = reader.next().await else { return self.close(to, &pending).await };
            let result = match self.way {
                // The trigger has fired, so discard this reply. Send its replacement if there is one, and
                // otherwise reset the client.
                Way::Down if self.reply_fault.get().is_some() => {
                    Counts::add(&self.shared.counts.swallowed, chunk.len());
                    let Some(ReplyFault::Replaced(answer)) = self.reply_fault.get() else {
                        return End::ResetClient;
                    };
                    let _ = to.write_all(answer).await;
                    return End::GracefulClose;
                }
                Way::Down => self.forward(&chunk, &mut to).await,
                Way::Up => {
                    pending.extend_from_slice(&chunk);
                    self.forward_commands(&mut pending, &mut to).await
                }
            };
            match result {
                Ok(ControlFlow::Continue(())) => {}
                Ok(ControlFlow::Break(end)) => return end,
                Err(_) => return End::Closed,
            }
        }
    }

    /// Returns whether `Proxy::forget` was called since the connection was opened.
    fn is_silenced(&self) -> bool {
        self.settings.borrow().forget_epoch != self.forget_epoch
    }

    /// Forwards the incomplete command in `pending` and the end of the stream, once no fault blocks this
    /// direction. On a silenced connection it never returns, so that the peer does not see the close.
    async fn close(mut self, mut to: WriteHalf<'_>, pending: &[u8]) -> End {
        let way = self.way;
        if self.is_silenced() {
            return std::future::pending().await;
        }
        let is_unblocked = |settings: &Settings| !settings.lane(way).blackhole && !settings.lane(way).hold;
        drop(self.settings.wait_for(is_unblocked).await);
        let _ = to.write_all(pending).await;
        let _ = to.shutdown().await;
        End::Closed
    }

    /// Drains and forwards each complete command of `pending`. Returns `Break` if a fault ends the
    /// connection.
    async fn forward_commands(
        &mut self,
        pending: &mut Vec<u8>,
        to: &mut WriteHalf<'_>,
    ) -> io::Result<ControlFlow<End>> {
        while let Some(len) = self.shared.framing.first_command_len(pending) {
            let command: Vec<u8> = pending.drain(..len).collect();
            let mut is_cut = false;
            match self.count_and_check_trigger(&command) {
                Some(ReplyFault::Cut) => is_cut = true,
                // Set before the command is sent, because its reply may come back at once.
                Some(fault) => drop(self.reply_fault.set(fault)),
                None => {}
            }

            let flow = self.forward(&command, to).await?;
            if flow.is_break() {
                return Ok(flow);
            }
            if is_cut {
                return Ok(ControlFlow::Break(End::ResetClient));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Counts a command, and counts the trigger down if it matches. If the trigger fires, removes it and
    /// returns what to do with the reply.
    fn count_and_check_trigger(&self, command: &[u8]) -> Option<ReplyFault> {
        Counts::add(&self.shared.counts.commands, 1);
        let mut trigger = lock(&self.shared.trigger);
        let active_trigger = trigger.as_mut()?;
        if !active_trigger.matches(command) {
            return None;
        }
        active_trigger.remaining = active_trigger.remaining.saturating_sub(1);
        if active_trigger.remaining > 0 {
            return None;
        }
        trigger.take().map(|fired| fired.reply)
    }

    /// Forwards bytes under the present faults. Returns `Break` if one of them ends the connection.
    async fn forward(&mut self, bytes: &[u8], to: &mut WriteHalf<'_>) -> io::Result<ControlFlow<End>> {
        let way = self.way;
        let delay = self.settings.borrow().lane(way).delay;
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }

        let lane = match self.settings.wait_for(|settings| !settings.lane(way).hold).await {
            Ok(settings) => {
                if settings.truncate_epoch != self.truncate_epoch {
                    self.truncate_epoch = settings.truncate_epoch;
                    self.bytes_forwarded = 0;
                }
                settings.lane(way).clone()
            }
            // The proxy is gone.
            Err(_) => return Ok(ControlFlow::Break(End::ResetBoth)),
        };

        if lane.blackhole || self.is_silenced() {
            Counts::add(&self.shared.counts.swallowed, bytes.len());
            return Ok(ControlFlow::Continue(()));
        }

        let allowed_len =
            lane.truncate_after.map_or(usize::MAX, |after| after.saturating_sub(self.bytes_forwarded));
        let prefix = &bytes[..bytes.len().min(allowed_len)];
        to.write_all(prefix).await?;
        self.bytes_forwarded += prefix.len();
        // Cut exactly at the limit, so that a test can cut after every byte of a message, the last one
        // included.
        let is_at_limit = lane.truncate_after.is_some_and(|after| self.bytes_forwarded >= after);
        if is_at_limit { Ok(ControlFlow::Break(End::GracefulClose)) } else { Ok(ControlFlow::Continue(())) }
    }
}
