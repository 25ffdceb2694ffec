//! Finds the files that an encoded `Content` names.
//!
//! An uploaded file stays only while a message *holds* it, that is, names its `media:` address. The
//! structs below have those fields of `chat.proto` that lead to an address, with the same tags. The
//! gateway and `apply` both use them, so a file is accepted exactly where it is held. A new field
//! with an address must be added here.
//!
//! Each replica runs this in `apply`, so all must find the same files in a content. Nodes of two
//! releases would disagree about a field that only one of them knows.

use std::collections::BTreeMap;

use prost::Message;

use crate::files::{FileName, MediaId, SCHEME};

/// What a content states about a file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedFile {
    /// The name; empty if it states none.
    pub name: FileName,
    /// The size in bytes; 0 if it states none.
    pub size_bytes: u64,
}

/// False if an encoded content names no file for certain. Allocates nothing.
#[inline]
pub fn may_name_files(content: &[u8]) -> bool {
    let mut parts = content.windows(SCHEME.len());
    parts.any(|part| part == SCHEME.as_bytes())
}

/// The files that an encoded content names; none if it does not decode.
pub fn named_files(content: &[u8]) -> BTreeMap<MediaId, NamedFile> {
    let mut named = BTreeMap::new();
    if may_name_files(content)
        && let Ok(content) = Content::decode(content)
    {
        find(content, &mut named);
    }
    named
}

/// Adds the files of a content and of the messages that it forwards. A file that occurs twice gets
/// its largest stated size and its first name.
fn find(content: Content, named: &mut BTreeMap<MediaId, NamedFile>) {
    // Attributes may name the files of an attachment that the server cannot read.
    for attribute in content.attributes {
        named_at(&attribute.value, named);
    }
    for attachment in content.attachments {
        // An attachment has one kind, so it has its own image or that of a link, but not both.
        let image = attachment
            .image
            .or(attachment.link.and_then(|link| link.image));
        let image = image.unwrap_or_default();
        named_at(&image.preview_url, named);
        let parts = [attachment.file, attachment.audio, attachment.video];
        let others = parts.into_iter().flatten().filter_map(|part| part.media);
        for media in others.chain(image.media) {
            if let Some(file) = named_at(&media.url, named) {
                file.size_bytes = file.size_bytes.max(media.size_bytes);
                if file.name.is_empty() {
                    file.name = FileName::cut(&media.name);
                }
            }
        }
        if let Some(sticker) = attachment.sticker {
            named_at(&sticker.url, named);
        }
        let forwarded = attachment.forwarded.unwrap_or_default().messages;
        for inner in forwarded.into_iter().filter_map(|message| message.content) {
            // prost limits the nesting when it decodes, which bounds this recursion.
            find(inner, named);
        }
    }
}

/// Adds the file at an address, unless the address is not that of an upload.
fn named_at<'a>(
    url: &str,
    named: &'a mut BTreeMap<MediaId, NamedFile>,
) -> Option<&'a mut NamedFile> {
    Some(named.entry(MediaId::parse(url)?).or_default())
}

#[derive(Message)]
struct Content {
    #[prost(message, repeated, tag = "3")]
    attachments: Vec<Attachment>,
    #[prost(message, repeated, tag = "7")]
    attributes: Vec<Attribute>,
}

#[derive(Message)]
struct Attribute {
    #[prost(string, tag = "2")]
    value: String,
}

#[derive(Message)]
struct Attachment {
    #[prost(message, optional, tag = "2")]
    image: Option<Image>,
    #[prost(message, optional, tag = "3")]
    file: Option<WithMedia>,
    #[prost(message, optional, tag = "4")]
    link: Option<Link>,
    #[prost(message, optional, tag = "9")]
    audio: Option<WithMedia>,
    #[prost(message, optional, tag = "10")]
    video: Option<WithMedia>,
    #[prost(message, optional, tag = "11")]
    sticker: Option<Sticker>,
    #[prost(message, optional, tag = "14")]
    forwarded: Option<Forwarded>,
}

#[derive(Message)]
struct Image {
    #[prost(message, optional, tag = "1")]
    media: Option<Media>,
    #[prost(string, tag = "4")]
    preview_url: String,
}

#[derive(Message)]
struct WithMedia {
    #[prost(message, optional, tag = "1")]
    media: Option<Media>,
}

#[derive(Message)]
struct Media {
    #[prost(string, tag = "1")]
    url: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint64, tag = "4")]
    size_bytes: u64,
}

#[derive(Message)]
struct Link {
    #[prost(message, optional, tag = "5")]
    image: Option<Image>,
}

#[derive(Message)]
struct Sticker {
    #[prost(string, tag = "3")]
    url: String,
}

#[derive(Message)]
struct Forwarded {
    #[prost(message, repeated, tag = "2")]
    messages: Vec<ForwardedMessage>,
}

#[derive(Message)]
struct ForwardedMessage {
    #[prost(message, optional, tag = "3")]
    content: Option<Content>,
}
