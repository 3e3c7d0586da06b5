//! Encodes and decodes messages.

use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use prost::bytes::{Buf, Bytes};
use tokio_stream::Stream;
use tonic::Status;
use tonic::codec::{DecodeBuf, EncodeBuf};

/// A message that can be sent. The implementations are not generic, so that each is compiled only
/// in this crate.
pub(crate) trait Encode: Send + Sync + 'static {
    fn encode(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError>;
}

/// A message that can be received.
pub(crate) trait Decode: Sized + Send + Sync + 'static {
    fn decode(bytes: Bytes) -> Result<Self, Status>;
}

impl Decode for Bytes {
    fn decode(bytes: Bytes) -> Result<Self, Status> {
        Ok(bytes)
    }
}

macro_rules! payloads {
    ($($message:ty,)*) => {$(
        impl Encode for $message {
            fn encode(&self, buffer: &mut EncodeBuf<'_>) -> Result<(), prost::EncodeError> {
                prost::Message::encode(self, buffer)
            }
        }

        impl Decode for $message {
            #[inline(never)]
            fn decode(bytes: Bytes) -> Result<Self, Status> {
                match prost::Message::decode(bytes) {
                    Ok(message) => Ok(message),
                    Err(error) => Err(malformed(&error)),
                }
            }
        }
    )*};
}
include!("../generated/payloads.rs");

/// gRPC prescribes this code for a message that cannot be parsed.
#[inline(never)]
fn malformed(error: &prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// A message of any type. It is encoded directly into the buffer of the connection, without a copy.
pub(crate) struct Outgoing(Box<dyn Encode>);

impl Outgoing {
    pub(super) fn new(message: impl Encode) -> Self {
        Self(Box::new(message))
    }
}

/// A stream of any type. With an alias instead, the compiler cannot prove that a future is `Send`
/// if it passes a trait object to tonic.
pub(crate) struct AnyStream<T>(Pin<Box<dyn Stream<Item = T> + Send>>);

impl<T> AnyStream<T> {
    pub(super) fn new(stream: impl Stream<Item = T> + Send + 'static) -> Self {
        Self(Box::pin(stream))
    }
}

impl<T> Stream for AnyStream<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.as_mut().poll_next(context)
    }
}

/// Sends any message, and receives messages of type `M`.
pub(super) struct Codec<M>(PhantomData<fn() -> M>);

impl<M> Codec<M> {
    pub(super) fn new() -> Self {
        Self(PhantomData)
    }
}

impl<M: Decode> tonic::codec::Codec for Codec<M> {
    type Encode = Outgoing;
    type Decode = M;
    type Encoder = Encoder;
    type Decoder = Self;

    fn encoder(&mut self) -> Encoder {
        Encoder
    }

    fn decoder(&mut self) -> Self {
        Self::new()
    }
}

impl<M: Decode> tonic::codec::Decoder for Codec<M> {
    type Item = M;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<M>, Status> {
        // Despite its name, this splits the buffer and copies nothing.
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        Ok(Some(M::decode(bytes)?))
    }
}

pub(super) struct Encoder;

impl tonic::codec::Encoder for Encoder {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.0.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}
