//! Counts the requests and the bytes that pass a relay, whichever client sends them.

use crate::{holds::relay::Tap, server::Kind, sync::lock};
use std::sync::{Arc, Mutex};

const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HTTP2_HEADER_BYTES: usize = 9;
const HTTP2_DATA: u8 = 0;

#[derive(Default)]
pub(super) struct Totals {
    pub(super) requests: usize,
    /// In both directions, without the headers of TCP.
    pub(super) bytes: usize,
}

/// Clones share their totals.
#[derive(Clone)]
pub(super) struct Traffic {
    kind: Kind,
    totals: Arc<Mutex<Totals>>,
    /// The beginning of a frame of this connection.
    incomplete: Vec<u8>,
}

impl Traffic {
    pub(super) fn new(kind: Kind) -> Self {
        Self { kind, totals: Arc::default(), incomplete: Vec::new() }
    }

    /// The totals since the last call.
    pub(super) fn take(&self) -> Totals {
        std::mem::take(&mut lock(&self.totals))
    }
}

impl Tap for Traffic {
    fn on_request(&mut self, chunk: &[u8]) {
        let mut totals = lock(&self.totals);
        totals.bytes += chunk.len();
        self.incomplete.extend(chunk);
        while let Some(frame) = first_frame(self.kind, &self.incomplete)
            && frame.length <= self.incomplete.len()
        {
            totals.requests += usize::from(frame.is_request);
            self.incomplete.drain(..frame.length);
        }
    }

    fn on_reply(&mut self, chunk: &[u8]) {
        lock(&self.totals).bytes += chunk.len();
    }
}

struct Frame {
    length: usize,
    /// Whether it is of the sort that each request has once.
    is_request: bool,
}

fn first_frame(kind: Kind, bytes: &[u8]) -> Option<Frame> {
    let number = |digits: &[u8]| digits.iter().fold(0, |number, digit| number * 256 + usize::from(*digit));
    Some(match kind {
        // No argument of these clients has a line that looks like the header of an array.
        Kind::Redis => Frame {
            length: bytes.iter().position(|byte| *byte == b'\n')? + 1,
            is_request: matches!(bytes, [b'*', b'1'..=b'9', ..]),
        },
        // Messages before the login have no tag.
        Kind::Postgres if bytes.starts_with(&[0]) => {
            Frame { length: number(bytes.get(..4)?), is_request: true }
        }
        // A request ends with `Query` or `Sync`.
        Kind::Postgres => {
            Frame { length: 1 + number(bytes.get(1..5)?), is_request: matches!(bytes[0], b'Q' | b'S') }
        }
        Kind::Etcd if bytes.starts_with(&HTTP2_PREFACE[..4]) => {
            Frame { length: HTTP2_PREFACE.len(), is_request: false }
        }
        // Unlike its headers, the data of a call also show the requests on the stream of a watch.
        Kind::Etcd => {
            let payload = number(bytes.get(..3)?);
            Frame {
                length: HTTP2_HEADER_BYTES + payload,
                is_request: *bytes.get(3)? == HTTP2_DATA && payload > 0,
            }
        }
    })
}

#[test]
fn requests_are_counted_however_they_are_cut() {
    let call = b"\0\0\x01\x01\x04\0\0\0\x01h\0\0\x01\0\0\0\0\0\x01d\0\0\0\0\x01\0\0\0\x01";
    let streams = [
        (Kind::Redis, b"*2\r\n$4\r\nKEYS\r\n$1\r\n*\r\n*1\r\n$4\r\nPING\r\n".to_vec()),
        (Kind::Postgres, b"\0\0\0\x08\0\x03\0\0B\0\0\0\x05SS\0\0\0\x04".to_vec()),
        (Kind::Etcd, [HTTP2_PREFACE, call, call].concat()),
    ];
    for (kind, stream) in streams {
        for size in 1..=stream.len() {
            let mut traffic = Traffic::new(kind);
            stream.chunks(size).for_each(|chunk| traffic.on_request(chunk));
            let totals = traffic.take();
            assert_eq!((totals.requests, totals.bytes), (2, stream.len()), "{stream:?} in chunks of {size}");
        }
    }
}
