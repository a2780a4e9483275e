//! The caller's end of a [subscription](crate::wire::stream#events).
//!
//! The leader sends batches of events in parts, which are reassembled and queued here. Two kinds of feedback
//! go back in the request body. A *receipt* acknowledges that bytes have arrived, for congestion control. A
//! progress report says how many bytes the subscriber has taken from the queue, and the leader pauses while
//! too many are left. Both are sent through a [`Lane`], this stream's handle to the shared send queue, and so
//! are the changes of the stream's filter.

use super::{keys::FilterUpdates, pool::StreamPermit};
use crate::{
    lock,
    wire::{
        Batch, LARGEST_BATCH,
        filter::KeyFilter,
        outbox::Lane,
        stream::{self, Item, UNTAKEN_BYTES, tag},
    },
};
use bytes::Bytes;
use futures_util::stream::{BoxStream, StreamExt, pending, poll_fn, unfold};
use hyper::body::{Frame, Incoming};
use leasehold_core::internal::sync::AbortOnDrop;
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
    task::{Context, Poll, Waker},
};
use tokio::{runtime::Handle, sync::watch};

/// Progress is reported to the leader after this many bytes, so that small batches do not each cost a
/// message.
const REPORT_EVERY_BYTES: u64 = UNTAKEN_BYTES / 4;

/// The receiving end of a subscription. Dropping it ends the subscription.
pub(super) struct Receiver {
    shared: Arc<Shared>,
}

/// The state that the subscriber, the reader task and the request body share.
struct Shared {
    lane: Lane,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The encoded batches, each with the version of its filter.
    batches: VecDeque<(Bytes, Option<u64>)>,
    /// The parts of the next batch so far.
    parts: Vec<u8>,
    /// The bytes of batches that have arrived.
    received_bytes: u64,
    /// How many of those bytes the subscriber has taken.
    taken_bytes: u64,
    /// How many of those bytes the leader knows to be taken.
    reported_bytes: u64,
    /// Takes the versions of the filter that the leader confirms, until the stream ends.
    confirmed: Option<watch::Sender<u64>>,
    /// Whether no further batch will arrive.
    has_ended: bool,
    /// Wakes the task that polls the request body.
    body_waker: Option<Waker>,
    subscriber_waker: Option<Waker>,
}

impl Receiver {
    pub(super) fn new(lane: Lane) -> Self {
        Self { shared: Arc::new(Shared { lane, state: Mutex::default() }) }
    }

    /// Returns the body of the request, which carries receipts, progress and new filters to the leader.
    pub(super) fn feedback(&self, updates: Option<FilterUpdates>) -> tonic::body::Body {
        let shared = self.shared.clone();
        let mut filters = match updates {
            Some(FilterUpdates { changes, confirmed, .. }) => {
                lock(&shared.state).confirmed = Some(confirmed);
                let filters = unfold(changes, async |mut changes| {
                    changes.changed().await.ok()?;
                    let filter = changes.borrow_and_update().clone();
                    Some((filter, changes))
                });
                filters.fuse().boxed()
            }
            None => pending().boxed(),
        };
        stream::body(move |cx| {
            let new_filter =
                if let Poll::Ready(filter) = filters.poll_next_unpin(cx) { filter } else { None };
            shared.poll_write(cx, new_filter)
        })
    }

    /// Reads the response in a task of its own, so that a slow subscriber does not delay receipts.
    pub(super) fn read(
        self,
        body: Incoming,
        permit: StreamPermit,
        runtime: &Handle,
    ) -> BoxStream<'static, Batch> {
        // The task owns a second `Receiver`, whose drop ends the subscription when the response ends.
        let reader = Self { shared: self.shared.clone() };
        let reader_task = AbortOnDrop::from(runtime.spawn(async move {
            let _permit = permit;
            let mut messages = stream::messages(body);
            while let Ok(Some(message)) = messages.message().await {
                let is_within_limit = reader.shared.on_message(message);
                if !is_within_limit {
                    break;
                }
            }
        }));
        let batches = poll_fn(move |cx| {
            // Move the handle into the stream, so that dropping the stream aborts the task.
            let _reader_task = &reader_task;
            self.poll_batch(cx)
        });
        batches.boxed()
    }

    /// Takes the next batch from the queue, and wakes the request body if a progress report is due.
    fn poll_batch(&self, cx: &Context<'_>) -> Poll<Option<Batch>> {
        let mut state = lock(&self.shared.state);
        let Some((batch, filter_version)) = state.batches.pop_front() else {
            state.subscriber_waker = Some(cx.waker().clone());
            return if state.has_ended { Poll::Ready(None) } else { Poll::Pending };
        };
        state.taken_bytes += batch.len() as u64;
        if state.is_report_due() {
            wake(&mut state.body_waker);
        }
        Poll::Ready(Batch::decode(batch).map(|batch| Batch { filter_version, ..batch }))
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        self.shared.lane.close();
        lock(&self.shared.state).end();
    }
}

impl Shared {
    /// Handles a message from the leader. Returns false if the leader has overrun the flow-control window.
    /// The reader task must then stop, to keep memory bounded.
    fn on_message(&self, mut message: Bytes) -> bool {
        let mut state = lock(&self.state);
        while let Some(Item { tag, number, body }) = stream::next_item(&mut message) {
            match tag {
                tag::PART => state.on_part(&body),
                tag::REPLY => state.on_last_part(body),
                tag::FILTER => {
                    if let Some(confirmed) = &state.confirmed {
                        confirmed.send_replace(number);
                    }
                }
                tag::MARK => self.lane.on_mark(number),
                tag::RECEIPT => self.lane.on_receipt(number, &body),
                // The wire format requires unknown tags to be skipped.
                _ => {}
            }
        }
        state.received_bytes - state.taken_bytes <= UNTAKEN_BYTES + LARGEST_BATCH as u64
    }

    /// Polls for the next message to the leader.
    fn poll_write(&self, cx: &Context<'_>, new_filter: Option<KeyFilter>) -> Poll<Option<Frame<Bytes>>> {
        let mut state = lock(&self.state);
        if state.has_ended {
            self.lane.close();
            return Poll::Ready(None);
        }
        state.body_waker = Some(cx.waker().clone());
        let mut writer = self.lane.writer(cx);
        if state.is_report_due() {
            state.reported_bytes = state.taken_bytes;
            writer.message.push(tag::TAKEN, state.taken_bytes, &[]);
        }
        if let Some(filter) = new_filter {
            writer.message.push(tag::FILTER, filter.version, &filter.bits);
        }
        // Events flow only from the leader, so this end has no batch to add.
        match writer.finish_events(&mut Bytes::new()).finish() {
            Some(message) => Poll::Ready(Some(Frame::data(message.into()))),
            None => Poll::Pending,
        }
    }
}

impl State {
    const fn is_report_due(&self) -> bool {
        self.taken_bytes - self.reported_bytes >= REPORT_EVERY_BYTES
    }

    fn on_part(&mut self, part: &[u8]) {
        self.received_bytes += part.len() as u64;
        self.parts.extend_from_slice(part);
    }

    /// Completes a batch, and queues it for the subscriber. A batch that has only one part is not copied.
    fn on_last_part(&mut self, part: Bytes) {
        self.received_bytes += part.len() as u64;
        let encoded_batch = if self.parts.is_empty() {
            part
        } else {
            self.parts.extend_from_slice(&part);
            Bytes::from(std::mem::take(&mut self.parts))
        };
        // The leader ends its term's events with an empty batch.
        let is_end_of_term = Batch::decode(encoded_batch.clone()).is_none_or(|batch| batch.events.is_empty());
        let filter_version = self.confirmed.as_ref().map(|confirmed| *confirmed.borrow());
        self.batches.push_back((encoded_batch, filter_version));
        wake(&mut self.subscriber_waker);
        if is_end_of_term {
            self.end();
        }
    }

    fn end(&mut self) {
        self.has_ended = true;
        self.confirmed = None;
        wake(&mut self.body_waker);
        wake(&mut self.subscriber_waker);
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}
