//! The codec for gRPC messages, with small buffers.
//!
//! The default codec allocates 16 KiB for each stream. That would be more than everything else that
//! a coordinator stores for the session of an agent.

use std::marker::PhantomData;

use prost::Message;
use tonic::Status;
use tonic::codec::{BufferSettings, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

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

impl<T, U> tonic::codec::Codec for Codec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = Encode<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Encode<T> {
        Encode(PhantomData)
    }

    fn decoder(&mut self) -> ProstDecoder<U> {
        ProstDecoder::new(buffers())
    }
}

/// The encoder for messages of the type `T`.
#[derive(Clone, Debug)]
pub struct Encode<T>(PhantomData<T>);

impl<T: Message> Encoder for Encode<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(item.encoded_len());
        item.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }

    fn buffer_settings(&self) -> BufferSettings {
        buffers()
    }
}
