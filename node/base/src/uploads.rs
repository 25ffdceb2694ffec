//! The uploaded files that the content of a message names.

use std::collections::BTreeMap;
use std::fmt;

use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;

/// The prefix of an upload's URL in messages.
pub const SCHEME: &str = "media:";
const ID_DIGITS: usize = 32;

/// The id of an uploaded file: 128 random bits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MediaId(pub u128);

impl MediaId {
    /// Parses the URL of an upload. Returns `None` for any other URL.
    pub fn parse(url: &str) -> Option<Self> {
        let digits = url.strip_prefix(SCHEME)?;
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let is_id = digits.len() == ID_DIGITS && digits.bytes().all(is_digit);
        let id = is_id.then(|| u128::from_str_radix(digits, 16));
        id?.ok().map(Self)
    }
}

/// Formats the URL of the upload.
impl fmt::Display for MediaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{:032x}", self.0)
    }
}

/// The uploads that a content names.
pub fn uploads(content: &v1::Content) -> Vec<MediaId> {
    sizes(content).into_keys().collect()
}

/// The uploads that a content names, with the sizes in bytes that it states; 0 if it states none.
pub fn sizes(content: &v1::Content) -> BTreeMap<MediaId, u64> {
    let mut named = BTreeMap::new();
    find(content, &mut named);
    named
}

/// Collects the uploads that a content names, with the sizes that it states.
fn find(content: &v1::Content, named: &mut BTreeMap<MediaId, u64>) {
    // Attributes may name the files of an attachment that the server cannot read.
    for value in content.attributes.values() {
        add(value, 0, named);
    }
    for kind in content
        .attachments
        .iter()
        .filter_map(|attachment| attachment.kind.as_ref())
    {
        let media = match kind {
            Kind::Image(image) => image.media.as_ref(),
            Kind::Audio(audio) => audio.media.as_ref(),
            Kind::Video(video) => video.media.as_ref(),
            Kind::File(file) => file.media.as_ref(),
            Kind::Link(link) => link.image.as_ref().and_then(|image| image.media.as_ref()),
            Kind::Sticker(sticker) => {
                add(&sticker.url, 0, named);
                None
            }
            Kind::Forwarded(forwarded) => {
                let contents = forwarded
                    .messages
                    .iter()
                    .filter_map(|message| message.content.as_ref());
                contents.for_each(|content| find(content, named));
                None
            }
            Kind::Encrypted(_) | Kind::Custom(_) | Kind::Location(_) | Kind::Contact(_) => None,
        };
        if let Some(media) = media {
            add(&media.url, media.size_bytes, named);
        }
    }
}

fn add(url: &str, size_bytes: u64, named: &mut BTreeMap<MediaId, u64>) {
    if let Some(id) = MediaId::parse(url) {
        let known = named.entry(id).or_default();
        *known = size_bytes.max(*known);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "media:000102030405060708090a0b0c0d0e0f";
    const OTHER: &str = "media:f00102030405060708090a0b0c0d0e0f";

    fn found(content: &v1::Content) -> Vec<(String, u64)> {
        let named = sizes(content).into_iter();
        named.map(|(id, size)| (id.to_string(), size)).collect()
    }

    fn file(url: &str, size_bytes: u64) -> v1::Content {
        let media = v1::Media {
            url: url.to_owned(),
            size_bytes,
            ..Default::default()
        };
        with(Kind::File(Box::new(v1::File { media: Some(media) })))
    }

    fn with(kind: Kind) -> v1::Content {
        let attachment = v1::Attachment {
            kind: Some(kind),
            ..Default::default()
        };
        v1::Content {
            attachments: vec![attachment],
            ..Default::default()
        }
    }

    #[test]
    fn finds_uploads_in_all_parts_of_a_message() {
        assert_eq!(found(&file(ONE, 7)), [(ONE.to_owned(), 7)]);
        for elsewhere in ["https://example.com/a.png", "media:7", &ONE.to_uppercase()] {
            assert!(found(&file(elsewhere, 7)).is_empty(), "{elsewhere}");
        }
        let forwarded = |content| v1::ForwardedMessage {
            content: Some(content),
            ..Default::default()
        };
        let messages = vec![
            forwarded(file(ONE, 0)),
            forwarded(file(OTHER, 3)),
            forwarded(file(ONE, 7)),
        ];
        let content = with(Kind::Forwarded(v1::Forwarded {
            title: String::new(),
            messages,
        }));
        let both = [(ONE.to_owned(), 7), (OTHER.to_owned(), 3)];
        assert_eq!(found(&content), both);
        let mut album = file(ONE, 7);
        album.attachments.extend(file(OTHER, 3).attachments);
        assert_eq!(found(&album), both);
        let mut secret = with(Kind::Encrypted(v1::Encrypted::default()));
        let attribute = ("file".to_owned(), ONE.to_owned());
        secret.attributes.extend([attribute]);
        assert_eq!(found(&secret), [(ONE.to_owned(), 0)]);
    }
}
