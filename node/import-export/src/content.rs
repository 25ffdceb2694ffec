//! Builds the contents of imported messages, within the limits of the protocol.

use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;
use prost::Message as _;

/// The limits of a content in the protocol.
const CONTENT_BYTES_MAX: usize = 65_536;
const ATTACHMENTS_MAX: usize = 30;
const STYLES_MAX: usize = 500;
const NAME_BYTES_MAX: usize = 256;
/// The bytes of a content that stay free for the reference to the answered message.
const REPLY_BYTES: usize = 11;

/// Creates an attachment with a file. The file stays at its URL.
pub(crate) fn file(media: v1::Media, (width, height): (u32, u32)) -> v1::Attachment {
    let kind = match media.mime_type.starts_with("image/") {
        true => Kind::Image(Box::new(v1::Image {
            media: Some(media),
            width,
            height,
        })),
        false => Kind::File(Box::new(v1::File { media: Some(media) })),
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

/// Drops the parts of a content that Carillon would reject as too long. Returns whether there were
/// any.
pub(crate) fn cut_to_fit(content: &mut v1::Content) -> bool {
    let mut is_cut =
        content.attachments.len() > ATTACHMENTS_MAX || content.styles.len() > STYLES_MAX;
    content.attachments.truncate(ATTACHMENTS_MAX);
    content.styles.truncate(STYLES_MAX);
    for attachment in &mut content.attachments {
        let media = match &mut attachment.kind {
            Some(Kind::Image(image)) => image.media.as_mut(),
            Some(Kind::File(file)) => file.media.as_mut(),
            _ => None,
        };
        is_cut |= media.is_some_and(|media| cut(&mut media.name, NAME_BYTES_MAX));
    }
    let excess = (content.encoded_len() + REPLY_BYTES).saturating_sub(CONTENT_BYTES_MAX);
    let text_bytes = content.text.len().saturating_sub(excess);
    if cut(&mut content.text, text_bytes) {
        let end = style_length(&content.text);
        content
            .styles
            .retain(|style| style.start.saturating_add(style.length) <= end);
        is_cut = true;
    }
    is_cut
}

fn cut(text: &mut String, bytes_max: usize) -> bool {
    let is_long = text.len() > bytes_max;
    if is_long {
        text.truncate(text.floor_char_boundary(bytes_max));
    }
    is_long
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_fits_and_keeps_valid_styles_when_it_is_too_long() {
        let style = |start| v1::TextStyle {
            start,
            length: 2,
            style: Some(v1::text_style::Style::Emphasis(v1::Emphasis::Bold.into())),
        };
        let mut long = v1::Content {
            styles: vec![style(0), style(39_000)],
            attachments: vec![file(v1::Media::default(), (0, 0)); ATTACHMENTS_MAX + 1],
            ..v1::Content::plain("ü".repeat(40_000))
        };
        assert!(cut_to_fit(&mut long) && !cut_to_fit(&mut long));
        long.reply_to_seq = u64::MAX;
        assert!(long.encoded_len() <= CONTENT_BYTES_MAX);
        assert_eq!(long.styles, [style(0)]);
        assert_eq!(long.attachments.len(), ATTACHMENTS_MAX);
    }
}
