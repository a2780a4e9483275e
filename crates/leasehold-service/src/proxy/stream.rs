//! The caller's end of a [stream of calls](crate::wire::stream).
//!
//! Many calls share one HTTP/2 stream, and are told apart by their numbers. Callers add requests with
//! [`Stream::call`], the connection pulls them with [`Stream::poll_write`], and a reader task hands out the
//! answers in [`Stream::read`]. The task that calls `poll_write` is the *writer*.
//!
//! The *outbox* is the send queue of all streams to one process. A [`Lane`] is this stream's handle to it.

use super::payload::Payload;
use crate::{
    CallError::{self, NotDelivered, Unknown},
    Reason, lock,
    wire::{
        self, Envelope,
        outbox::{Contents, Lane, Trip},
        stream::{self, Head, Item, Message, REPLY_PAUSE_BYTES, tag},
    },
};
use bytes::Bytes;
use hyper::body::{Frame, Incoming};
use std::{
    collections::BTreeMap,
    mem::{replace, take},
    ops::Range,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};
use tokio::{sync::oneshot, time::Instant};

/// The unanswered calls of one stream, shared by the callers, the request body and the reader task.
pub(super) struct Stream {
    state: Mutex<State>,
    lane: Lane,
}

#[derive(Default)]
struct State {
    calls: BTreeMap<u64, PendingCall>,
    next_number: u64,
    /// The calls from this number on are not yet offered to the outbox.
    first_unoffered: u64,
    /// The control items that wait to be sent.
    control_items: Vec<ControlItem>,
    /// Wakes the task that polls the request body.
    writer_waker: Option<Waker>,
    /// Whether the writer has already yielded once to collect more calls for the next message.
    has_yielded: bool,
    /// Whether the stream takes no more calls, and ends after the last answer.
    is_retired: bool,
}

/// Asks the leader for the rest of a paused reply (`MORE`), or cancels a call (`CANCEL`).
struct ControlItem {
    tag: u8,
    number: u64,
}

/// Progress for a caller, which is sent once the state is unlocked.
struct Notification {
    progress_tx: oneshot::Sender<Progress>,
    progress: Progress,
}

/// A call that waits for its answer.
struct PendingCall {
    head: Head,
    payload: Payload,
    deadline: Instant,
    /// The parts of the reply so far.
    parts: Vec<u8>,
    progress_tx: oneshot::Sender<Progress>,
}

/// What the reader task tells a waiting caller.
enum Progress {
    Answered(Result<Bytes, CallError>),
    /// The leader keeps the rest of the reply until the caller requests it. Further progress arrives on this
    /// receiver.
    Paused(oneshot::Receiver<Self>),
}

/// A call in a stream. Dropping it cancels the call.
pub(super) struct StreamCall {
    stream: Arc<Stream>,
    /// The number of the call, until it is answered.
    number: Option<u64>,
    progress: oneshot::Receiver<Progress>,
}

impl StreamCall {
    /// Waits for the answer. The rest of a paused reply is requested from here, so it is transferred only if
    /// the caller still polls.
    pub(super) async fn answer(mut self) -> Result<Bytes, CallError> {
        loop {
            let Ok(progress) = (&mut self.progress).await else {
                self.number = None;
                return Err(Unknown(Reason::NoReply));
            };
            match progress {
                Progress::Answered(answer) => {
                    self.number = None;
                    return answer;
                }
                Progress::Paused(rest) => {
                    self.progress = rest;
                    self.stream.update_and_wake(|state| {
                        if let Some(number) = self.number {
                            state.control_items.push(ControlItem { tag: tag::MORE, number });
                        }
                    });
                }
            }
        }
    }
}

impl Drop for StreamCall {
    fn drop(&mut self) {
        let Some(number) = self.number else { return };
        self.stream.update_and_wake(|state| {
            let was_pending = state.calls.remove(&number).is_some();
            let was_offered = number < state.first_unoffered;
            if !was_pending || !was_offered {
                return;
            }
            // The leader knows of the call only if some of its request was sent.
            let is_unsent = self.stream.lane.remove(number);
            if !is_unsent {
                state.control_items.push(ControlItem { tag: tag::CANCEL, number });
            }
        });
    }
}

impl Stream {
    pub(super) fn new(lane: Lane) -> Self {
        Self { state: Mutex::default(), lane }
    }

    /// Adds a call to the stream. Returns `head` as the error if the stream is retired.
    pub(super) fn call(self: &Arc<Self>, head: Head, payload: &Payload) -> Result<StreamCall, Head> {
        let (progress_tx, progress) = oneshot::channel();
        let deadline = Instant::now() + Envelope::timeout_for(head.wait);
        self.update_and_wake(|state| {
            if state.is_retired {
                return Err(head);
            }
            let number = state.next_number;
            state.next_number += 1;
            state.calls.insert(
                number,
                PendingCall { head, payload: payload.clone(), deadline, parts: Vec::new(), progress_tx },
            );
            Ok(StreamCall { stream: self.clone(), number: Some(number), progress })
        })
    }

    /// Stops taking new calls. The stream ends when the pending ones are answered.
    pub(super) fn retire(&self) {
        self.update_and_wake(|state| state.is_retired = true);
    }

    /// Retires the stream, and fails all pending calls. Those that were sent may have been delivered.
    pub(super) fn abort(&self, reason: &Reason) {
        self.fail_pending(|payload| payload.abandon(reason.clone()));
    }

    /// Retires the stream, closes its lane, and fails each pending call with the result of `make_error`.
    fn fail_pending(&self, make_error: impl Fn(&Payload) -> CallError) {
        let calls = self.update_and_wake(|state| {
            state.is_retired = true;
            self.lane.close();
            take(&mut state.calls)
        });
        for PendingCall { payload, progress_tx, .. } in calls.into_values() {
            let _ = progress_tx.send(Progress::Answered(Err(make_error(&payload))));
        }
    }

    /// Changes the state, and wakes the writer.
    fn update_and_wake<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = lock(&self.state);
        let result = change(&mut state);
        let waker = state.writer_waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        result
    }

    /// Polls for the next message to the leader. Once the stream is retired and has nothing left to send or
    /// await, closes the lane and returns `None`.
    pub(super) fn poll_write(&self, cx: &Context<'_>) -> Poll<Option<Frame<Bytes>>> {
        let state = &mut *lock(&self.state);
        let has_new_calls = state.first_unoffered < state.next_number;
        // Yield once if there are other callers, so that those which are ready can add their calls to the
        // same message.
        if has_new_calls && state.calls.len() > 1 && !state.has_yielded {
            state.has_yielded = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        state.has_yielded = false;

        let mut writer = self.lane.writer(cx);
        while !writer.message.is_full()
            && let Some(ControlItem { tag, number }) = state.control_items.pop()
        {
            writer.message.push(tag, number, &[]);
        }

        if has_new_calls {
            let trip = writer.trip();
            let first_unoffered = state.first_unoffered;
            state.first_unoffered = state.next_number;
            for (&number, call) in state.calls.range_mut(first_unoffered..) {
                let can_write_now = writer.offer(number, call.payload.size, call.deadline);
                if can_write_now {
                    call.write(&mut writer.message, number, 0..call.payload.size, trip);
                }
            }
        }

        let message = writer.finish(state);
        match message.finish() {
            Some(bytes) => Poll::Ready(Some(Frame::data(bytes.into()))),
            None if state.is_retired && state.calls.is_empty() => {
                self.lane.close();
                Poll::Ready(None)
            }
            None => {
                state.writer_waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Dispatches answers to their callers until the stream ends. It never waits for a caller.
    pub(super) async fn read(&self, body: Incoming) -> Result<(), tonic::Status> {
        let mut messages = stream::messages(body);
        let mut notifications = Vec::new();
        while let Some(mut message) = messages.message().await? {
            let mut state = lock(&self.state);
            let mut has_ended = false;
            while let Some(Item { tag, number, body }) = stream::next_item(&mut message) {
                // Apply the item to the stream and its congestion control here, and to its call below.
                match tag {
                    tag::END => has_ended = true,
                    tag::MARK => self.lane.on_mark(number),
                    tag::RECEIPT => self.lane.on_receipt(number, &body),
                    // The rest of a refused request is not sent.
                    tag::FAILURE => _ = self.lane.remove(number),
                    _ => {}
                }
                if let Some(notification) = state.receive(tag, number, body) {
                    notifications.push(notification);
                }
            }
            let is_done = state.is_retired && state.calls.is_empty();
            drop(state);

            for Notification { progress_tx, progress } in notifications.drain(..) {
                let _ = progress_tx.send(progress);
            }
            if has_ended || is_done {
                // A leader sends `END` only after it has answered every call that it accepted, so the rest
                // were not delivered.
                self.fail_pending(|_| NotDelivered(Reason::NotReady));
            }
        }
        Ok(())
    }
}

impl PendingCall {
    /// Writes one part of the request, unless the caller has abandoned it. The first part carries the head.
    fn write(&mut self, message: &mut Message, number: u64, part: Range<usize>, trip: Trip) {
        let Some(bytes) = self.payload.part(part.clone()) else { return };
        if part.start > 0 {
            message.push(tag::PART, number, &bytes);
            return;
        }
        if part.end < self.payload.size {
            message.push(tag::SIZE, number, &(self.payload.size as u32).to_be_bytes());
        }
        // Shorten the leader's timeout by the round trip, so that its answer arrives before the deadline. The
        // round trip is only an estimate, so at most half of the remaining time is subtracted.
        let remaining = self.deadline - trip.sent_at;
        self.head.wait = Envelope::wait_for(remaining - trip.round_trip.min(remaining / 2));
        message.push_request(number, &self.head, &bytes);
    }
}

impl Contents for State {
    const PAUSE_AT: Option<usize> = None;

    fn write_part(&mut self, message: &mut Message, call: u64, part: Range<usize>, trip: Trip) {
        if let Some(pending) = self.calls.get_mut(&call) {
            pending.write(message, call, part, trip);
        }
    }

    fn refuse(&mut self, call: u64) -> bool {
        if let Some(PendingCall { progress_tx, .. }) = self.calls.remove(&call) {
            let _ = progress_tx.send(Progress::Answered(Err(NotDelivered(Reason::Overloaded))));
        }
        true
    }
}

impl State {
    /// Handles an item from the leader. Returns the caller to notify, if any, so that this can happen outside
    /// the lock.
    fn receive(&mut self, tag: u8, number: u64, body: Bytes) -> Option<Notification> {
        match tag {
            tag::PART => self.on_part(number, &body),
            tag::REPLY | tag::FAILURE => self.on_answer(tag, number, body),
            _ => None,
        }
    }

    /// Appends a part to a reply. The caller is notified if the reply is too large, or has reached the size
    /// at which the leader pauses it.
    fn on_part(&mut self, number: u64, part: &[u8]) -> Option<Notification> {
        let call = self.calls.get_mut(&number)?;
        let was_below_pause = call.parts.len() < REPLY_PAUSE_BYTES;
        call.parts.extend_from_slice(part);
        if call.parts.len() > wire::LARGEST_MESSAGE {
            let reason = Reason::TooLarge { bytes: call.parts.len(), limit: wire::LARGEST_MESSAGE };
            let progress_tx = self.calls.remove(&number)?.progress_tx;
            return Some(Notification { progress_tx, progress: Progress::Answered(Err(Unknown(reason))) });
        }
        if was_below_pause && call.parts.len() >= REPLY_PAUSE_BYTES {
            let (next_tx, rest) = oneshot::channel();
            let progress_tx = replace(&mut call.progress_tx, next_tx);
            return Some(Notification { progress_tx, progress: Progress::Paused(rest) });
        }
        None
    }

    /// Completes a call with the last part of its reply, or with a failure. Returns `None` if the call is no
    /// longer pending.
    fn on_answer(&mut self, tag: u8, number: u64, body: Bytes) -> Option<Notification> {
        let PendingCall { mut parts, progress_tx, .. } = self.calls.remove(&number)?;
        let answer = match tag {
            tag::REPLY if parts.is_empty() => Ok(body),
            tag::REPLY => {
                parts.extend_from_slice(&body);
                Ok(parts.into())
            }
            _ => {
                // The text stands in for a reason that this release cannot decode.
                let error = wire::decode_failure(&body, "a reason of a later release");
                Err(error.unwrap_or(Unknown(Reason::NoReply)))
            }
        };
        Some(Notification { progress_tx, progress: Progress::Answered(answer) })
    }
}
