//! The encoding of a single request and its answer.

use crate::rpc::Request;
use std::marker::PhantomData;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// The initial size of a buffer, which grows for a larger message. With tonic's 8 KiB, twice for each request,
/// a busy node spends much of its time in the allocator.
const BUFFER_BYTES: usize = 768;
/// After so many bytes, tonic sends what it has encoded. This is its default.
const YIELD_BYTES: usize = 32 * 1024;

/// Protocol Buffers, with small buffers.
pub(crate) struct UnaryCodec<R>(PhantomData<R>);

impl<R> UnaryCodec<R> {
    pub(crate) const fn new() -> Self {
        Self(PhantomData)
    }
}

impl<R: Request> Codec for UnaryCodec<R> {
    type Encode = R;
    type Decode = R::Response;
    type Encoder = ProstEncoder<R>;
    type Decoder = ProstDecoder<R::Response>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, YIELD_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, YIELD_BYTES))
    }
}
