//! Messages of the contract as parts of values with a binary form, such as the answers to queries.
//! The form of a message is a byte string with its protobuf encoding.
//!
//! The *contract* is the `.proto` files, and the *binary form* is the encoding of `carillon-codec`.
//! With these implementations, a type that derives that form can have a protobuf message as a
//! field. build.rs generates one `embed!` for each top-level message of `carillon.v1`.

use carillon_codec::{BytesMut, Decode, DecodeError, Encode, Reader};
use prost::Message;

// The methods are `inline`, so that only those in use become machine code.
macro_rules! embed {
    ($message:ty) => {
        impl Encode for $message {
            #[inline]
            fn write(&self, out: &mut BytesMut) {
                write(self, out);
            }
        }

        impl Decode for $message {
            #[inline]
            fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
                read(reader)
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/embedded.rs"));
embed!(crate::admin::AuditRecord);

fn write(message: &impl Message, out: &mut BytesMut) {
    let length = message.encoded_len();
    length.write(out);
    out.reserve(length);
    // `encode` would compute the length again.
    message.encode_raw(out);
}

fn read<M: Message + Default>(reader: &mut Reader<'_>) -> Result<M, DecodeError> {
    M::decode(reader.bytes()?).map_err(|_| reader.corrupt("a protobuf message is invalid"))
}
