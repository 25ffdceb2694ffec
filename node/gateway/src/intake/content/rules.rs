//! The rules of a `Content` that concern several fields.
//!
//! The parent module calls [`check`] after it has checked each field alone. A style formats a range
//! of the text, counted in UTF-16 code units. A repost is an attachment that points to another
//! post.

use carillon_api::error::Failure;
use carillon_proto::errors::Reason;
use carillon_proto::v1::attachment::Kind;
use carillon_proto::v1::text_style::Style;
use carillon_proto::v1::{Attachment, Content, Emphasis, TextStyle};

/// Checks a content whose fields are valid and whose depth is limited. It calls itself for
/// forwarded messages, and only that limit ends the recursion.
pub(super) fn check(content: &Content) -> Result<(), Failure> {
    if content.text.is_empty() && content.attachments.is_empty() {
        return Err(invalid("the content has neither a text nor attachments"));
    }
    if !content.styles.is_empty() {
        let units: Vec<u16> = content.text.encode_utf16().collect();
        content
            .styles
            .iter()
            .try_for_each(|style| check_style(style, &units))?;
    }
    if repost_count(content) > 1 {
        return Err(invalid(
            "the repost is not the only one in its content; send a post for each",
        ));
    }
    content.attachments.iter().try_for_each(check_attachment)
}

fn repost_count(content: &Content) -> usize {
    let is_repost = |one: &&Attachment| matches!(one.kind, Some(Kind::Repost(_)));
    content.attachments.iter().filter(is_repost).count()
}

/// Checks the content of a forwarded message. Only a post's own repost is checked against its
/// original, so a copy must have none.
fn check_copy(content: &Content) -> Result<(), Failure> {
    if repost_count(content) > 0 {
        return Err(invalid(
            "the repost is inside a forwarded message; forward its original instead",
        ));
    }
    check(content)
}

/// `units` is the content's text in UTF-16.
fn check_style(style: &TextStyle, units: &[u16]) -> Result<(), Failure> {
    let is_boundary = |at: usize| match units.get(at) {
        // The second half of a surrogate pair.
        Some(0xdc00..=0xdfff) => false,
        _ => at <= units.len(),
    };
    let (start, length) = (style.start as usize, style.length as usize);
    if length == 0 || !is_boundary(start) || !is_boundary(start + length) {
        return Err(invalid(format!(
            "the style with start {start} and length {length} does not cover whole characters of \
             the text, which has {} UTF-16 code units",
            units.len()
        )));
    }
    match &style.style {
        Some(Style::Emphasis(emphasis)) if *emphasis == Emphasis::Unspecified as i32 => {
            Err(invalid("the style has an unspecified emphasis"))
        }
        Some(Style::LinkUrl(url)) if url.is_empty() => Err(invalid("the style has an empty link")),
        _ => Ok(()),
    }
}

fn check_attachment(attachment: &Attachment) -> Result<(), Failure> {
    match &attachment.kind {
        // Only these basic kinds need no fallback text.
        Some(Kind::Image(_) | Kind::File(_) | Kind::Audio(_) | Kind::Video(_)) => Ok(()),
        _ if attachment.fallback.is_empty() => Err(invalid(
            "the attachment lacks its fallback: the text for clients that do not know its kind",
        )),
        Some(Kind::Forwarded(forwarded)) => {
            let messages = forwarded.messages.iter();
            messages
                .filter_map(|message| message.content.as_ref())
                .try_for_each(check_copy)
        }
        _ => Ok(()),
    }
}

fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(Reason::InvalidContent, message)
}
