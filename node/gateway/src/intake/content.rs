//! Checks the encoded `Content` of a message without copying it.
//!
//! Content is stored as the sender encoded it, and every reader decodes it. So it must be the plain
//! encoding: no singular field twice, no unknown fields, and text in UTF-8.
//! Otherwise a reader's protobuf library could reject a message that the server accepted. [`parts`]
//! lists the fields and limits of each part, and [`rules`] checks how the fields fit together.
//!
//! The intake calls [`check`] for each content. Nearly all have only a text ("plain"), and those
//! are never decoded. The other functions expect a content that has passed [`check`].

mod parts;
mod rules;

use bytes::{Buf, Bytes};
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::CONTENT_BYTES_MAX;
use carillon_core::{ConversationId, UserId};
use carillon_proto::v1::{self, attachment, text_style};
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};

use crate::intake::content::parts::{
    CONTENT, FIELDS_MAX, FORWARDS_DEPTH_MAX, Field, Kind, Part, Times,
};

/// Checks an encoded `Content` that a client wants to send.
///
/// # Errors
/// INVALID_ARGUMENT with the reason INVALID_CONTENT or TOO_LARGE.
pub(crate) fn check(encoded: &[u8]) -> Result<(), Failure> {
    if encoded.len() > CONTENT_BYTES_MAX {
        return Err(Failure::argument_limit(
            "content_bytes_max",
            CONTENT_BYTES_MAX as u64,
            encoded.len() as u64,
        ));
    }
    walk(&CONTENT, encoded, 0)?;
    if is_plain(encoded) {
        Ok(())
    } else {
        rules::check(&v1::Content::decode(encoded).map_err(malformed)?)
    }
}

/// Whether a checked content has only a text. Then its single field is number 1 and fills the whole
/// encoding. An empty text does not count, so that [`rules`] rejects it.
pub(crate) fn is_plain(mut encoded: &[u8]) -> bool {
    let first = decode_key(&mut encoded).map(|(number, _)| number);
    let length = decode_varint(&mut encoded);
    first == Ok(1) && !encoded.is_empty() && length == Ok(encoded.len() as u64)
}

/// Decodes a checked content. For one that has only a text, it returns an empty content at no cost.
pub(crate) fn unless_plain(encoded: &Bytes) -> v1::Content {
    if is_plain(encoded) {
        return v1::Content::default();
    }
    v1::Content::decode(encoded.clone()).unwrap_or_default()
}

/// The text of a checked content that has nothing else.
pub(crate) fn plain_text(encoded: &[u8]) -> Option<&str> {
    let mut text = is_plain(encoded).then_some(encoded)?;
    decode_key(&mut text).ok()?;
    decode_varint(&mut text).ok()?;
    std::str::from_utf8(text).ok()
}

/// A `Content` of which a decoder skips all other fields.
/// Its tag must equal that of `Content.markdown` in the contract.
#[derive(Message)]
struct MarkdownField {
    #[prost(bool, tag = "8")]
    markdown: bool,
}

/// Whether a checked content sets `markdown` outside of its forwarded copies.
pub(crate) fn is_markdown(encoded: &[u8]) -> bool {
    !is_plain(encoded) && MarkdownField::decode(encoded).is_ok_and(|content| content.markdown)
}

/// Whether a checked content, or one of its forwarded copies, has a link to a group.
pub(crate) fn has_group_link(content: &v1::Content) -> bool {
    let is_link = |one: &v1::TextStyle| matches!(one.style, Some(text_style::Style::GroupId(_)));
    let forwards_link = |one: &v1::Attachment| match &one.kind {
        Some(attachment::Kind::Forwarded(forwarded)) => {
            let copies = forwarded.messages.iter();
            copies
                .filter_map(|copy| copy.content.as_ref())
                .any(has_group_link)
        }
        _ => false,
    };
    content.styles.iter().any(is_link) || content.attachments.iter().any(forwards_link)
}

/// Checks a part (a protobuf message inside of the content) and all parts in it. `depth` is the
/// number of forwarded messages around it.
fn walk(part: &Part, mut rest: &[u8], depth: u32) -> Result<(), Failure> {
    // How often each field of `part.fields` has occurred, by its index.
    // `FIELDS_MAX` must be at least the number of fields of the largest part.
    let mut found = [0_u32; FIELDS_MAX];
    while !rest.is_empty() {
        let (number, wire_type) = decode_key(&mut rest).map_err(malformed)?;
        let field = part.fields.iter().position(|field| field.number == number);
        let Some(index) = field else {
            return Err(invalid(part, "has a field that this server does not know"));
        };
        let field = &part.fields[index];
        found[index] += 1;
        if found[index] > field.times.max() {
            return Err(invalid(
                part,
                &format!("has more than {} {}", field.times.max(), field.name),
            ));
        }
        check_value(part, field, wire_type, &mut rest, depth)?;
    }

    for (field, found) in part.fields.iter().zip(found) {
        if field.times.is_needed() && found == 0 {
            return Err(invalid(part, &format!("lacks its {}", field.name)));
        }
    }

    // A part with a `oneof` must set exactly one of its fields.
    let kinds = part.fields.iter().zip(found);
    let kinds = kinds.filter(|(field, _)| field.times == Times::OneOf);
    match kinds.map(|(_, found)| found).sum::<u32>() {
        1 => Ok(()),
        0 if !part.fields.iter().any(|field| field.times == Times::OneOf) => Ok(()),
        0 => Err(invalid(part, "has no kind; set exactly one")),
        _ => Err(invalid(part, "has more than one kind; set exactly one")),
    }
}

/// Removes a field's value from `rest` and checks it.
fn check_value(
    part: &Part,
    field: &Field,
    wire_type: WireType,
    rest: &mut &[u8],
    depth: u32,
) -> Result<(), Failure> {
    let wrong = |what: &str| invalid(part, &format!("has a {} that {what}", field.name));
    if wire_type != field.kind.wire_type() {
        return Err(wrong("has the wrong wire type"));
    }

    // A number is checked here. All other kinds have a length, and are checked below.
    let value = match wire_type {
        WireType::Varint => {
            let number = decode_varint(rest).map_err(malformed)?;
            return match field.kind {
                Kind::Number { max } if number > max => Err(wrong("is too large")),
                _ => Ok(()),
            };
        }
        WireType::SixtyFourBit => {
            let bits = rest.try_get_u64_le().map_err(malformed)?;
            let number = f64::from_bits(bits);
            return match field.kind {
                Kind::Degrees { max } if number.is_finite() && number.abs() <= max => Ok(()),
                _ => Err(wrong("is not a valid angle")),
            };
        }
        _ => {
            let length = decode_varint(rest).map_err(malformed)?;
            if length > rest.len() as u64 {
                return Err(invalid(part, "ends in the middle of a field"));
            }
            let (value, after) = rest.split_at(length as usize);
            *rest = after;
            value
        }
    };

    // Required fields must not be empty. An empty part is left to `walk`, which knows what it
    // needs.
    if value.is_empty() && field.times == Times::Required && !matches!(field.kind, Kind::Part(_)) {
        return Err(wrong("is empty"));
    }
    match field.kind {
        Kind::Text { bytes_max } if value.len() > bytes_max => Err(wrong("is too long")),
        Kind::Text { .. } if std::str::from_utf8(value).is_err() => Err(wrong("is not UTF-8")),
        Kind::User if !is_user(value) => Err(wrong("is not a valid user id")),
        Kind::Group if !is_group(value) => Err(wrong("is not a valid group id")),
        Kind::Bytes { bytes_max } if value.len() > bytes_max => Err(wrong("is too long")),
        // The size of a SHA-256 hash.
        Kind::Hash if value.len() != 32 => Err(wrong("is not 32 bytes long")),
        Kind::Part(inner) => walk(inner, value, depth),
        Kind::Content if depth >= FORWARDS_DEPTH_MAX => Err(wrong("is forwarded too deeply")),
        Kind::Content => walk(&CONTENT, value, depth + 1),
        _ => Ok(()),
    }
}

fn is_user(id: &[u8]) -> bool {
    std::str::from_utf8(id).is_ok_and(|id| UserId::copied(id).is_ok())
}

fn is_group(id: &[u8]) -> bool {
    std::str::from_utf8(id).is_ok_and(|id| ConversationId::copied(id).is_ok_and(|id| id.is_group()))
}

fn malformed(_: impl std::error::Error) -> Failure {
    Failure::new(
        Reason::InvalidContent,
        "the content is not a valid protobuf message",
    )
}

fn invalid(part: &Part, what: &str) -> Failure {
    Failure::new(Reason::InvalidContent, format!("the {} {what}", part.name))
}

#[cfg(test)]
mod tests;
