//! Builds the contents of imported messages, within the limits of the protocol.
//!
//! Other chats allow more than Carillon, and the cluster rejects a whole message for one part that
//! is too large. So the import cuts such parts with `fit`, and reports the loss. A *content* is the
//! text of a message with its styles, attachments and attributes.

use carillon_proto::limits::{
    ATTACHMENTS_MAX, ATTRIBUTES_MAX, CONTENT_BYTES_MAX, CUSTOM_TYPE_BYTES_MAX,
    DESCRIPTION_BYTES_MAX, LABEL_BYTES_MAX, MENTIONS_MAX, NUMBER_MAX, STYLES_MAX, URL_BYTES_MAX,
};
use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;
use carillon_proto::v1::text_style::Style;
use prost::Message as _;
use unicode_segmentation::GraphemeCursor;

/// Creates an attachment with a file. `size` is in pixels.
pub(crate) fn file(media: v1::Media, size: (u32, u32), duration_ms: u32) -> v1::Attachment {
    let (width, height) = size;
    let family = media.mime_type.split('/').next().unwrap_or_default();
    let (family, media) = (family.to_owned(), Some(media));
    let kind = match family.as_str() {
        "image" => Kind::Image(Box::new(v1::Image {
            media,
            width,
            height,
            preview_url: String::new(),
        })),
        "audio" => Kind::Audio(Box::new(v1::Audio { media, duration_ms })),
        "video" => Kind::Video(Box::new(v1::Video {
            media,
            width,
            height,
            duration_ms,
        })),
        _ => Kind::File(Box::new(v1::File { media })),
    };
    v1::Attachment {
        fallback: String::new(),
        kind: Some(kind),
    }
}

/// Returns the length of a text in the unit of styles, UTF-16 code units.
pub(crate) fn style_length(text: &str) -> u32 {
    u32::try_from(text.encode_utf16().count()).unwrap_or(u32::MAX)
}

/// Whether a content has neither a text nor attachments.
pub(crate) fn is_empty(content: &v1::Content) -> bool {
    content.text.is_empty() && content.attachments.is_empty()
}

/// Removes the reference of a repost, because its original has another position after the import.
/// Returns whether the content had one.
pub(crate) fn remove_repost(content: &mut v1::Content) -> bool {
    let before = content.attachments.len();
    let is_repost = |part: &v1::Attachment| matches!(part.kind, Some(Kind::Repost(_)));
    content.attachments.retain(|part| !is_repost(part));
    content.attachments.len() < before
}

/// Shortens a text to whole characters as readers see them. Returns whether it was too long.
pub(crate) fn cut(text: &mut String, bytes_max: usize) -> bool {
    if text.len() <= bytes_max {
        return false;
    }
    let mut end = text.floor_char_boundary(bytes_max);
    let mut cursor = GraphemeCursor::new(end, text.len(), true);
    // A cut within a grapheme moves to its start. If the first grapheme is too long already, it is
    // split, so that the text does not become empty.
    if cursor.is_boundary(text, 0) == Ok(false)
        && let Ok(Some(start @ 1..)) = cursor.prev_boundary(text, 0)
    {
        end = start;
    }
    text.truncate(end);
    true
}

/// Drops the parts of a content that exceed Carillon's limits. Returns whether there were any.
pub fn fit(content: &mut v1::Content) -> bool {
    let counts = |content: &v1::Content| {
        let (styles, attributes) = (content.styles.len(), content.attributes.len());
        let mentions = content.mentioned_user_ids.len();
        [content.attachments.len(), styles, attributes, mentions]
    };
    // Duplicates go before `before` is measured, because dropping them loses nothing.
    if content.mentioned_user_ids.len() > MENTIONS_MAX as usize {
        content.mentioned_user_ids.sort_unstable();
        content.mentioned_user_ids.dedup();
    }

    let before = (counts(content), content.encoded_len());
    content.mentioned_user_ids.truncate(MENTIONS_MAX as usize);
    content.attachments.retain_mut(fit_attachment);
    content.attachments.truncate(ATTACHMENTS_MAX as usize);
    content.styles.retain_mut(fit_style);
    content.styles.truncate(STYLES_MAX as usize);
    let mut attributes = 0;
    content.attributes.retain(|name, value| {
        cut(value, DESCRIPTION_BYTES_MAX);
        attributes += 1;
        attributes <= ATTRIBUTES_MAX as usize && (1..=LABEL_BYTES_MAX).contains(&name.len())
    });

    // Each round makes the content smaller. The text is worth more than its styles, so styles go if
    // that is enough. Else the text is cut, if some of it remains. Else styles, attachments and
    // attributes go, in this order.
    while let excess @ 1.. = content.encoded_len().saturating_sub(CONTENT_BYTES_MAX) {
        let styles = content.styles.iter().map(v1::TextStyle::encoded_len);
        if excess <= styles.sum() {
            content.styles.pop();
        } else if excess < content.text.len() {
            let bytes_max = content.text.len() - excess;
            cut(&mut content.text, bytes_max);
        } else if content.styles.pop().is_none()
            && content.attachments.pop().is_none()
            && content.attributes.pop_last().is_none()
        {
            break;
        }
    }

    // A shortened text may end before some of its styles.
    if !content.styles.is_empty() {
        let end = style_length(&content.text);
        let is_within = |style: &v1::TextStyle| style.start.saturating_add(style.length) <= end;
        content.styles.retain(is_within);
    }

    // A cut text changes no count, so the encoded size is compared, too.
    before != (counts(content), content.encoded_len())
}

/// Drops a style's language if it is too long. Returns whether the style is usable.
fn fit_style(style: &mut v1::TextStyle) -> bool {
    match &mut style.style {
        None => return false,
        Some(Style::LinkUrl(url)) if !(1..=URL_BYTES_MAX).contains(&url.len()) => return false,
        Some(Style::CodeLanguage(name)) if name.len() > CUSTOM_TYPE_BYTES_MAX => name.clear(),
        Some(_) => {}
    }
    style.length > 0
}

/// Shortens the texts of an attachment to their limits. Returns whether the attachment is usable.
fn fit_attachment(attachment: &mut v1::Attachment) -> bool {
    cut(&mut attachment.fallback, DESCRIPTION_BYTES_MAX);
    let Some(kind) = &mut attachment.kind else {
        return false;
    };
    match kind {
        Kind::Location(location) => {
            cut(&mut location.name, LABEL_BYTES_MAX);
            cut(&mut location.address, DESCRIPTION_BYTES_MAX);
            return location.latitude.abs() <= 90.0 && location.longitude.abs() <= 180.0;
        }
        Kind::Link(link) => {
            cut(&mut link.title, LABEL_BYTES_MAX);
            cut(&mut link.site_name, LABEL_BYTES_MAX);
            cut(&mut link.description, DESCRIPTION_BYTES_MAX);
            if link.url.len() > URL_BYTES_MAX {
                return false;
            }
        }
        Kind::Contact(contact) => _ = cut(&mut contact.name, LABEL_BYTES_MAX),
        Kind::Forwarded(forwarded) => _ = cut(&mut forwarded.title, LABEL_BYTES_MAX),
        _ => {}
    }

    let Some(media) = media_of(kind) else {
        return true;
    };
    cut(&mut media.name, LABEL_BYTES_MAX);
    cut(&mut media.mime_type, LABEL_BYTES_MAX);
    // The protocol cannot carry such a number. 0 means an unknown size.
    if media.size_bytes > NUMBER_MAX {
        media.size_bytes = 0;
    }
    (1..=URL_BYTES_MAX).contains(&media.url.len())
}

fn media_of(kind: &mut Kind) -> Option<&mut v1::Media> {
    match kind {
        Kind::Image(image) => image.media.as_mut(),
        Kind::Audio(audio) => audio.media.as_mut(),
        Kind::Video(video) => video.media.as_mut(),
        Kind::File(file) => file.media.as_mut(),
        Kind::Link(link) => link.image.as_mut()?.media.as_mut(),
        Kind::Sticker(_)
        | Kind::Forwarded(_)
        | Kind::Repost(_)
        | Kind::Encrypted(_)
        | Kind::Custom(_)
        | Kind::Location(_)
        | Kind::Contact(_) => None,
    }
}

/// A place in a content that may refer to a file.
pub enum FileReference<'a> {
    Media(&'a mut v1::Media),
    /// The address of a sticker, an avatar, or the small version of a picture.
    Picture(&'a mut String),
    /// The value of an attribute, which may be the address of an upload.
    Attribute(&'a mut String),
}

impl FileReference<'_> {
    pub fn url(&mut self) -> &mut String {
        match self {
            Self::Media(media) => &mut media.url,
            Self::Picture(url) | Self::Attribute(url) => url,
        }
    }
}

/// Calls `visit` for each place in a content that may refer to a file.
pub fn visit_files<'a>(content: &'a mut v1::Content, visit: &mut impl FnMut(FileReference<'a>)) {
    for value in content.attributes.values_mut() {
        visit(FileReference::Attribute(value));
    }
    let attachments = content.attachments.iter_mut();
    for kind in attachments.filter_map(|attachment| attachment.kind.as_mut()) {
        match kind {
            Kind::Sticker(sticker) => visit(FileReference::Picture(&mut sticker.url)),
            Kind::Forwarded(forwarded) => {
                let messages = forwarded.messages.iter_mut();
                for content in messages.filter_map(|message| message.content.as_mut()) {
                    visit_files(content, visit);
                }
            }
            Kind::Image(image) => visit_image(image, visit),
            Kind::Link(link) => {
                if let Some(image) = &mut link.image {
                    visit_image(image, visit);
                }
            }
            kind => media_of(kind).map_or((), |media| visit(FileReference::Media(media))),
        }
    }
}

fn visit_image<'a>(image: &'a mut v1::Image, visit: &mut impl FnMut(FileReference<'a>)) {
    if let Some(media) = &mut image.media {
        visit(FileReference::Media(media));
    }
    if !image.preview_url.is_empty() {
        visit(FileReference::Picture(&mut image.preview_url));
    }
}

/// Calls `visit` for each user id in a content.
pub(crate) fn visit_users(content: &mut v1::Content, visit: &mut impl FnMut(&mut String)) {
    content.mentioned_user_ids.iter_mut().for_each(&mut *visit);
    for style in &mut content.styles {
        if let Some(Style::UserId(user)) = &mut style.style {
            visit(user);
        }
    }
    for attachment in &mut content.attachments {
        match &mut attachment.kind {
            Some(Kind::Contact(contact)) => visit(&mut contact.user_id),
            Some(Kind::Forwarded(forwarded)) => {
                for message in &mut forwarded.messages {
                    visit(&mut message.sender_id);
                    if let Some(content) = &mut message.content {
                        visit_users(content, visit);
                    }
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_whole_when_dropping_styles_is_enough() {
        let link = v1::TextStyle {
            start: 0,
            length: 1,
            style: Some(Style::LinkUrl("u".repeat(URL_BYTES_MAX))),
        };
        let mut content = v1::Content::plain("x".repeat(4_000));
        content.styles = vec![link; 40];
        assert!(fit(&mut content) && content.encoded_len() <= CONTENT_BYTES_MAX);
        assert_eq!((content.text.len(), content.styles.len()), (4_000, 29));
    }

    #[test]
    fn content_fits_and_keeps_valid_styles_when_it_is_too_long() {
        let style = |start| v1::TextStyle {
            start,
            length: 2,
            style: Some(Style::Emphasis(v1::Emphasis::Bold.into())),
        };
        let media = v1::Media {
            url: "https://a.example".to_owned(),
            ..Default::default()
        };
        let mut long = v1::Content {
            styles: vec![style(0), style(39_000)],
            attachments: vec![file(media, (0, 0), 0); ATTACHMENTS_MAX as usize + 1],
            reply_to_seq: NUMBER_MAX,
            ..v1::Content::plain("ü".repeat(40_000))
        };
        assert!(fit(&mut long) && !fit(&mut long));
        assert!(long.encoded_len() <= CONTENT_BYTES_MAX);
        assert_eq!(long.styles, [style(0)]);
        assert_eq!(long.attachments.len(), ATTACHMENTS_MAX as usize);
    }
}
