//! The codec for gRPC messages, with small buffers.
//!
//! The default codec allocates 16 KiB for each stream. That would be more than everything else that
//! a coordinator stores for the session of an agent.

use std::marker::PhantomData;

use prost::bytes::{Buf as _, BufMut as _};
use prost::{DecodeError, Message};
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::unary::Encoded;

/// The initial size in bytes of the buffers of each gRPC stream. They grow for larger messages.
const INITIAL_BUFFER_BYTES: usize = 256;
/// Maximum number of bytes to send in one batch when several messages are ready at once.
const MAX_BATCH_BYTES: usize = 32 << 10;

fn buffers() -> BufferSettings {
    BufferSettings::new(INITIAL_BUFFER_BYTES, MAX_BATCH_BYTES)
}

/// A codec that encodes messages of the type `T`, and decodes messages of the type `U`.
#[derive(Clone, Debug)]
pub struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Codec<T, U> {
        Codec(PhantomData)
    }
}

impl<T: Payload, U: Payload> tonic::codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = Encode<T>;
    type Decoder = Decode<U>;

    fn encoder(&mut self) -> Encode<T> {
        Encode(PhantomData)
    }

    fn decoder(&mut self) -> Decode<U> {
        Decode(PhantomData)
    }
}

/// The content of a gRPC message: a generated message type, or a message that is already encoded.
pub trait Payload: Sized + Send + 'static {
    /// Appends the message to the buffer.
    fn write(self, buffer: &mut EncodeBuf<'_>) -> Result<(), Status>;

    /// Reads the whole buffer as one message.
    fn read(buffer: &mut DecodeBuf<'_>) -> Result<Self, Status>;
}

impl<T: Message + Default + Send + 'static> Payload for T {
    fn write(self, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(self.encoded_len());
        self.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }

    fn read(buffer: &mut DecodeBuf<'_>) -> Result<T, Status> {
        T::decode(buffer).map_err(|error| invalid_message(&error))
    }
}

impl Payload for Encoded {
    fn write(self, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&self.0);
        Ok(())
    }

    fn read(buffer: &mut DecodeBuf<'_>) -> Result<Encoded, Status> {
        Ok(Encoded(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Returns the status that the gRPC specification requires for a message that cannot be decoded.
pub(crate) fn invalid_message(error: &DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// Writes each outgoing `T` as the bytes of a gRPC message.
#[derive(Clone, Debug)]
pub struct Encode<T>(PhantomData<T>);

impl<T: Payload> Encoder for Encode<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.write(buffer)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers()
    }
}

/// Converts the bytes of each received gRPC message to a `T`.
#[derive(Clone, Debug)]
pub struct Decode<T>(PhantomData<T>);

impl<T: Payload> Decoder for Decode<T> {
    type Item = T;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<T>, Status> {
        T::read(buffer).map(Some)
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers()
    }
}
