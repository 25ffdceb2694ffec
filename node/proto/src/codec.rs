//! The gRPC codecs. Calls use [`BytesCodec`]. Generated clients and the streams between nodes use
//! [`ProtoCodec`], which reports a message that cannot be decoded as INVALID_ARGUMENT.

use std::marker::PhantomData;

use prost::Message;
use prost::bytes::Buf;
use prost::encoding::{DecodeContext, decode_key, decode_varint, skip_field};
use prost_reflect::{Kind, MessageDescriptor};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// Size of the prefix of each gRPC message, in bytes: a compression flag and a length.
pub const GRPC_PREFIX_BYTES: usize = 5;

/// The codec that encodes `T` and decodes `U`.
#[derive(Debug, Clone)]
pub struct ProtoCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for ProtoCodec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for ProtoCodec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ProtoEncoder<T>;
    type Decoder = ProtoDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProtoEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProtoDecoder(PhantomData)
    }
}

/// The encoder of [`ProtoCodec`].
#[derive(Debug, Clone)]
pub struct ProtoEncoder<T>(PhantomData<T>);

impl<T: Message> Encoder for ProtoEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        item.encode(buffer)
            .map_err(|error| Status::internal(format!("cannot encode the message: {error}")))
    }
}

/// The decoder of [`ProtoCodec`].
#[derive(Debug, Clone)]
pub struct ProtoDecoder<U>(PhantomData<U>);

impl<U: Message + Default> Decoder for ProtoDecoder<U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let encoded = buffer.copy_to_bytes(buffer.remaining());
        let message = U::decode(encoded).map_err(|error| {
            Status::invalid_argument(format!("request is not a valid protobuf message: {error}"))
        })?;
        Ok(Some(message))
    }
}

/// Whether a message that prost has decoded has an unknown field within a `Content`. `None` if
/// it is malformed.
///
/// A `Content` is what a user sends in a message. prost drops unknown fields silently, so the node
/// would lose a part that a newer client has sent. It rejects such a request instead.
///
/// `rest` is the encoded message, and callers pass `false` for `is_in_content`. prost must have
/// accepted the bytes: its limit on nesting also bounds this recursion.
pub fn has_unknown_content(
    kind: &MessageDescriptor,
    mut rest: &[u8],
    is_in_content: bool,
) -> Option<bool> {
    let is_in_content = is_in_content || kind.name() == "Content";
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        match kind.get_field(number).map(|field| field.kind()) {
            None if is_in_content => return Some(true),
            Some(Kind::Message(inner)) => {
                let length = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
                if has_unknown_content(&inner, rest.split_off(..length)?, is_in_content)? {
                    return Some(true);
                }
            }
            _ => skip_field(wire_type, number, &mut rest, DecodeContext::default()).ok()?,
        }
    }
    Some(false)
}

/// The codec for messages that are already encoded. With it, all methods share one copy of tonic's
/// framing.
#[derive(Debug, Clone, Copy, Default)]
pub struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = bytes::Bytes;
    type Decode = bytes::Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = bytes::Bytes;
    type Error = Status;

    fn encode(&mut self, item: Self::Item, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put_slice(buffer, &item);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = bytes::Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Self::Item>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
