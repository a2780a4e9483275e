//! The leader's end of a [stream of calls](crate::wire::stream).
//!
//! One task reads the calls and awaits their answers. It waits for no actor, so one that is stuck holds up no other.

use super::{Caller, Server, admission::Admission};
use crate::{
    CallError::{self, NotDelivered},
    Reason,
    budget::Charge,
    lock,
    reply::Answer,
    unary::Charged,
    wire::{
        self,
        outbox::{Contents, Lane, Trip},
        stream::{self, Message, Request, UNASKED_BYTES, tag},
    },
};
use bytes::{Buf, Bytes};
use futures_util::{
    FutureExt, StreamExt,
    future::{AbortHandle, abortable},
    stream::FuturesUnordered,
};
use hyper::body::Incoming;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, HashMap, btree_map::Entry},
    future::poll_fn,
    ops::Range,
    pin::pin,
    sync::{Arc, Mutex, Weak},
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{sync::oneshot, task::unconstrained, time::Instant};

/// While so many answers are unwritten, no more calls are read. Refusals have no other limit.
const UNWRITTEN: usize = wire::STREAMS as usize;
/// The time for the refusal of a request whose own deadline is not known.
const REFUSAL_WITHIN: Duration = crate::limits::DEFAULT_TIMEOUT;
/// How many recipients a stream remembers.
const RECIPIENTS: usize = 8192;

/// What is still to be written.
struct Answers {
    lane: Arc<Lane>,
    /// Those that are not yet offered to the outbox, each with its call, the tag of its last item, and its deadline.
    new: Vec<(u64, u8, Answer, Instant)>,
    in_line: InLine,
    /// Whether the process shuts down, and no call is running. It is reset when that is written.
    is_ending: bool,
    /// Whether the caller has ended its requests.
    is_over: bool,
    writer: Option<Waker>,
    reader: Option<Waker>,
}

#[derive(Default)]
struct InLine {
    /// Each with the tag of its last item.
    answers: BTreeMap<u64, (u8, Answer)>,
    /// Those of the replies that end in the present message.
    charges: Vec<Charge>,
}

/// A request of which parts are still to come.
struct Arriving {
    json: Vec<u8>,
    size: usize,
    whole: oneshot::Sender<Bytes>,
}

/// Ends the response when it is dropped.
struct Reader {
    server: Arc<Server>,
    lane: Arc<Lane>,
    answers: Arc<Mutex<Answers>>,
    /// By the JSON of the recipient.
    terms: HashMap<Box<[u8]>, Weak<Admission>>,
    running: BTreeMap<u64, AbortHandle>,
    arriving: BTreeMap<u64, Arriving>,
}

/// Serves the calls in `requests`, and returns the body of the response.
pub(super) fn serve(
    server: Arc<Server>,
    caller: Arc<Caller>,
    lane: Lane,
    requests: Incoming,
) -> tonic::body::Body {
    let lane = Arc::new(lane);
    let (new, in_line, is_ending, is_over, writer, reader) = Default::default();
    let answers = Arc::new(Mutex::new(Answers {
        lane: lane.clone(),
        new,
        in_line,
        is_ending,
        is_over,
        writer,
        reader,
    }));
    let (terms, running, arriving) = Default::default();
    let reader = Reader { server, lane, answers: answers.clone(), terms, running, arriving };
    tokio::spawn(reader.run(caller, requests));
    stream::response(move |cx| lock(&answers).poll_write(cx))
}

impl Reader {
    async fn run(mut self, caller: Arc<Caller>, requests: Incoming) {
        let (server, mut messages) = (self.server.clone(), stream::messages(requests));
        let (mut closing, mut calls) = (pin!(server.wait_for_close().fuse()), FuturesUnordered::new());
        let (mut is_closing, mut has_ended, mut ended) = (false, false, Vec::new());
        poll_fn(|cx| {
            is_closing |= closing.poll_unpin(cx).is_ready();
            while lock(&self.answers).has_room(cx)
                && let Poll::Ready(message) = messages.poll_next_unpin(cx)
            {
                // Otherwise the caller has gone, or wants no further answer.
                let Some(Ok(mut message)) = message else { return Poll::Ready(()) };
                let (now, mut announced) = (Instant::now(), None);
                while let Some((tag, number, mut body)) = stream::item(&mut message) {
                    let size = announced.take();
                    match tag {
                        tag::SIZE => announced = body.try_get_u32().ok().map(|size| size as usize),
                        tag::CALL | tag::CAST if !is_closing => {
                            match self.admit(tag == tag::CAST, body, size) {
                                Ok((admission, Request { mut envelope, mut json, .. }, charge)) => {
                                    let whole = size.map(|size| self.expect_parts(number, &json, size));
                                    let (server, caller, deadline) =
                                        (&server, &caller, now + envelope.timeout());
                                    let call = async move {
                                        if let Some(whole) = whole {
                                            json = Box::pin(server.receive(whole, &mut envelope))
                                                .await
                                                .map_err(NotDelivered)?;
                                        }
                                        admission.call(caller, &envelope, json, charge).await
                                    };
                                    // With tokio's budget, a burst of answers would be polled over and over.
                                    let (call, cancel) = abortable(unconstrained(call));
                                    self.running.insert(number, cancel);
                                    calls.push(call.map(move |answer| (number, answer, deadline)));
                                }
                                Err(error) => ended.push((number, Err(error), now + REFUSAL_WITHIN)),
                            }
                        }
                        tag::PART => self.on_part(number, &body),
                        tag::CANCEL => self.cancel(number),
                        tag::MORE => self.lane.resume(number),
                        tag::MARK => self.lane.on_mark(number),
                        tag::RECEIPT => self.lane.on_receipt(number, &body),
                        _ => {}
                    }
                }
            }
            while let Poll::Ready(Some((number, answer, deadline))) = calls.poll_next_unpin(cx) {
                self.running.remove(&number);
                self.arriving.remove(&number);
                ended.extend(answer.ok().map(|answer| (number, answer, deadline)));
            }
            let is_ending = is_closing && calls.is_empty() && !std::mem::replace(&mut has_ended, true);
            if is_ending || !ended.is_empty() {
                self.change(|answers| {
                    for (number, answer, deadline) in ended.drain(..) {
                        answers.push(number, answer, deadline);
                    }
                    answers.is_ending |= is_ending;
                });
            }
            Poll::Pending
        })
        .await;
    }

    /// `size` is given if `body` has only the first part of the request.
    fn admit(
        &mut self,
        is_cast: bool,
        body: Bytes,
        size: Option<usize>,
    ) -> Result<(Arc<Admission>, Request, Charge), CallError> {
        let mut request = Request::decode(is_cast, body).map_err(NotDelivered)?;
        // It would keep its whole message in memory.
        let admission = self.find(&std::mem::take(&mut request.to)).map_err(NotDelivered)?;
        let charge = admission.reserve(request.json.len().max(size.unwrap_or(0)), &request.envelope)?;
        Ok((admission, request, charge))
    }

    fn find(&mut self, to: &[u8]) -> Result<Arc<Admission>, Reason> {
        if let Some(known) = self.terms.get(to).and_then(Weak::upgrade) {
            return Ok(known);
        }
        let admission = self.server.find(&wire::decode(to)?)?;
        if self.terms.len() >= RECIPIENTS {
            self.terms.clear();
        }
        self.terms.insert(to.into(), Arc::downgrade(&admission));
        Ok(admission)
    }

    /// Returns the future of the whole request.
    fn expect_parts(
        &mut self,
        number: u64,
        first: &[u8],
        size: usize,
    ) -> impl Future<Output = Result<Bytes, Reason>> + use<> {
        let (whole, arrived) = oneshot::channel();
        self.arriving.insert(number, Arriving { json: Vec::with_capacity(size), size, whole });
        self.on_part(number, first);
        arrived.map(|whole| {
            whole.map_err(|_| Reason::Malformed("the request is longer than it has said".into()))
        })
    }

    fn on_part(&mut self, number: u64, part: &[u8]) {
        let Some(mut request) = self.arriving.remove(&number) else { return };
        request.json.extend_from_slice(part);
        match request.json.len().cmp(&request.size) {
            Ordering::Less => _ = self.arriving.insert(number, request),
            Ordering::Equal => _ = request.whole.send(request.json.into()),
            Ordering::Greater => {}
        }
    }

    fn cancel(&mut self, number: u64) {
        if let Some(call) = self.running.remove(&number) {
            call.abort();
        } else {
            self.change(|answers| {
                answers.lane.remove(number);
                answers.in_line.answers.remove(&number);
                answers.new.retain(|(call, ..)| *call != number);
            });
        }
    }

    /// Changes the answers, and wakes the writer.
    fn change<T>(&self, change: impl FnOnce(&mut Answers) -> T) {
        let mut answers = lock(&self.answers);
        change(&mut answers);
        let writer = answers.writer.take();
        drop(answers);
        writer.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.change(|answers| {
            answers.lane.close();
            (answers.new, answers.in_line) = Default::default();
            (answers.is_ending, answers.is_over) = (false, true);
        });
    }
}

impl Answers {
    fn is_full(&self) -> bool {
        self.new.len() + self.in_line.answers.len() >= UNWRITTEN
    }

    fn has_room(&mut self, cx: &Context<'_>) -> bool {
        self.reader = self.is_full().then(|| cx.waker().clone());
        self.reader.is_none()
    }

    fn push(&mut self, number: u64, answer: Result<Answer, CallError>, deadline: Instant) {
        let (tag, answer) = match answer {
            Ok(answer) => (tag::REPLY, answer),
            Err(error) => (tag::FAILURE, Answer { json: wire::encode_failure(&error).into(), charge: None }),
        };
        self.new.push((number, tag, answer, deadline));
    }

    /// The next message to the caller. The charges of its replies last until it is written.
    fn poll_write(&mut self, cx: &Context<'_>) -> Poll<Option<Bytes>> {
        if self.is_full() {
            // Their receipts are not read.
            self.lane.forget_marks();
        }
        let mut writer = self.lane.writer(cx);
        for (number, tag, answer, deadline) in self.new.drain(..) {
            if writer.offer(number, answer.json.len(), deadline) {
                writer.message.push(tag, number, &answer.json);
                self.in_line.charges.extend(answer.charge);
            } else {
                self.in_line.answers.insert(number, (tag, answer));
            }
        }
        let mut message = writer.finish(&mut self.in_line);
        let charges = std::mem::take(&mut self.in_line.charges);
        if self.is_ending && self.in_line.answers.is_empty() {
            self.is_ending = false;
            message.push(tag::END, 0, &[]);
        }
        self.reader.take().into_iter().for_each(Waker::wake);
        match message.finish() {
            Some(bytes) => Poll::Ready(Some(Bytes::from_owner(Charged(bytes, charges)))),
            None if self.is_over => Poll::Ready(None),
            None => {
                self.writer = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Contents for InLine {
    const PAUSE_AT: Option<usize> = Some(UNASKED_BYTES);

    fn write_part(&mut self, message: &mut Message, call: u64, part: Range<usize>, _: Trip) {
        let Entry::Occupied(entry) = self.answers.entry(call) else { return };
        match entry.get() {
            (tag::REPLY, answer) if part.end < answer.json.len() => {
                message.push(tag::PART, call, &answer.json[part]);
            }
            // A failure cannot have parts, so all of it goes with the first.
            _ => {
                let (tag, answer) = entry.remove();
                message.push(tag, call, &answer.json[part.start..]);
                self.charges.extend(answer.charge);
            }
        }
    }

    /// Its call has run, and a refusal would say otherwise.
    fn refuse(&mut self, _: u64) -> bool {
        false
    }
}
