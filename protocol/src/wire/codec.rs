//! The codec of all gRPC services: Protobuf, through plain slices.
//!
//! A reply of features consists of varints. tonic's own codec passes each of their bytes through its buffer types,
//! which costs more than one copy of the whole message.

use std::any::TypeId;
use std::marker::PhantomData;

use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use super::{request_size, v1};

#[derive(Debug)]
pub(crate) struct SliceCodec<Sent, Received>(PhantomData<fn(Sent) -> Received>);

impl<Sent, Received> Default for SliceCodec<Sent, Received> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Sent: Message + 'static, Received: Message + Default + 'static> Codec for SliceCodec<Sent, Received> {
    type Encode = Sent;
    type Decode = Received;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<Sent: Message, Received> Encoder for SliceCodec<Sent, Received> {
    type Item = Sent;
    type Error = Status;

    fn encode(&mut self, message: Sent, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message.encode_to_vec());
        Ok(())
    }
}

impl<Sent, Received: Message + Default + 'static> Decoder for SliceCodec<Sent, Received> {
    type Item = Received;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Received>, Status> {
        // Shares the buffer's memory.
        let bytes = buffer.copy_to_bytes(buffer.remaining());

        // Reject pushes with too many keys, names or texts before decoding allocates memory for them.
        let is_read = false;
        if TypeId::of::<Received>() == TypeId::of::<v1::PushRequest>()
            && let Some(why) = request_size::refusal(&bytes, is_read)
        {
            return Err(Status::invalid_argument(why));
        }
        if TypeId::of::<Received>() == TypeId::of::<v1::PushManyRequest>()
            && let Some(why) = request_size::batch_refusal(&bytes)
        {
            return Err(Status::invalid_argument(why));
        }

        Received::decode(&bytes[..]).map(Some).map_err(super::malformed)
    }
}

/// Sends a message that is already encoded, so that several attempts can share it.
#[derive(Debug)]
pub(crate) struct EncodedCodec<Received>(pub(crate) PhantomData<fn() -> Received>);

impl<Received: Message + Default + 'static> Codec for EncodedCodec<Received> {
    type Encode = Bytes;
    type Decode = Received;
    type Encoder = Self;
    type Decoder = SliceCodec<(), Received>;

    fn encoder(&mut self) -> Self {
        Self(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        SliceCodec::default()
    }
}

impl<Received> Encoder for EncodedCodec<Received> {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}
