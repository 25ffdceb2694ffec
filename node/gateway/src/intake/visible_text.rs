//! Lists all text of a request that other users see, for the filters and the review webhook.
//!
//! A test fails when a request of `Chat` has a field of the type `string` or `bytes` that is neither
//! in [`VISIBLE`] nor in the test's lists of other fields.
//!
//! [`for_each_visible_text`] walks any protobuf message by reflection, and looks up each field in
//! that table. Its result for a field is a *row*: the name and the class, or `None` for a hidden
//! field. *Marks* are the characters around a styled part, as in `b**a**d`, which readers do not
//! see. A filter rejects a text, or *masks* a word in it by replacing it with stars.

use std::borrow::Cow;

use carillon_api::error::Failure;
use carillon_config::ReviewKind;
use carillon_core::ConversationId;
use carillon_proto::v1;
use prost_reflect::{DynamicMessage, FieldDescriptor, Value};

use self::TextClass::{Label, Link, Prose};
use crate::intake::rendering::without_marks;

/// How a text is used, which decides what a filter may do with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TextClass {
    /// People read it, so a mask may change it.
    Prose,
    /// Programs depend on its exact value, so a mask would break it.
    Label,
    /// A URL. Only its domains count, and a mask would break it.
    Link,
}

/// The fields that other users see. The names in a map are labels.
const VISIBLE: &[(&str, TextClass)] = &[
    // Contents
    ("Attachment.fallback", Prose),
    ("ContactCard.name", Prose),
    ("ContactCard.user_id", Label),
    ("Content.attributes", Prose),
    ("Content.text", Prose),
    ("Custom.data", Label),
    ("Custom.type", Label),
    ("Forwarded.title", Prose),
    ("ForwardedMessage.sender_id", Label),
    ("Image.preview_url", Link),
    ("LinkPreview.description", Prose),
    ("LinkPreview.site_name", Prose),
    ("LinkPreview.title", Prose),
    ("LinkPreview.url", Link),
    ("Location.address", Prose),
    ("Location.name", Prose),
    ("Media.name", Prose),
    ("Media.url", Link),
    ("Sticker.url", Link),
    ("TextStyle.code_language", Label),
    ("TextStyle.link_url", Link),
    // Users
    ("Hello.platform", Label),
    ("ProfileUpdate.attributes", Prose),
    ("ProfileUpdate.avatar_url", Link),
    ("ProfileUpdate.name", Prose),
    ("UserStatus.text", Prose),
    // Groups, also in invitations
    ("ConversationUpdate.announcement", Prose),
    ("ConversationUpdate.attributes", Prose),
    ("ConversationUpdate.avatar_url", Link),
    ("ConversationUpdate.name", Prose),
    ("CreateConversationRequest.conversation_id", Label),
    ("CreateConversationRequest.name", Prose),
    // Other requests
    ("AddContactRequest.message", Prose),
    ("AddReactionRequest.reaction", Label),
    ("JoinConversationRequest.message", Prose),
    ("RateSupportConversationRequest.comment", Prose),
];

/// The kind of a unary request that has visible text. Requests with a message's content have none
/// here: the intake checks that content on the path of messages.
pub(crate) fn kind_of(request: &str) -> Option<ReviewKind> {
    Some(match request {
        "AddContactRequest" => ReviewKind::ContactRequest,
        "AddReactionRequest" => ReviewKind::Reaction,
        "CreateConversationRequest" | "UpdateConversationRequest" => ReviewKind::Conversation,
        "JoinConversationRequest" => ReviewKind::JoinRequest,
        "RateSupportConversationRequest" => ReviewKind::SupportRating,
        "UpdateProfileRequest" => ReviewKind::Profile,
        _ => return None,
    })
}

/// The conversation that a request names, if any.
pub(super) fn conversation_of(request: &DynamicMessage) -> Option<ConversationId> {
    let id = request.get_field_by_name("conversation_id")?;
    ConversationId::copied(id.as_str()?).ok()
}

/// A text that other users see. It is not empty.
#[derive(Clone, Copy)]
pub(super) struct VisibleText<'a> {
    /// Its message type and field, such as `ProfileUpdate.name`.
    pub field: &'static str,
    pub class: TextClass,
    pub text: &'a str,
}

/// Gets each text, and may return a replacement for [`TextClass::Prose`].
type Visit<'a> = dyn FnMut(VisibleText<'_>) -> Result<Option<String>, Failure> + 'a;

/// Passes each visible text of a message and of its parts to `visit`, until that fails. A text
/// with marks comes again without them, as a label.
pub(super) fn for_each_visible_text(
    message: &mut DynamicMessage,
    visit: &mut Visit<'_>,
) -> Result<(), Failure> {
    // A forwarded copy is verified if the node has found it equal to its original; the node resets
    // any other claim. The user who forwards such a copy has not chosen the id of its sender.
    // `has_field_by_name` is true only if the message has such a field, and it is set.
    let is_verified = message.has_field_by_name("verified");
    for (field, value) in message.fields_mut() {
        if is_verified && field.name() == "sender_id" {
            continue;
        }
        visit_value(row_of(&field), value, visit)?;
    }
    if message.has_field_by_name("styles") {
        // Only a `Content` has styles. Its text is checked again as readers see it, after the
        // masks, because their stars can become marks. It counts as a label, because a mask in this
        // form could not be written back.
        let content: v1::Content = message
            .transcode_to()
            .map_err(|error| Failure::internal(format!("cannot read a styled text: {error}")))?;
        let shown = without_marks(&content.text, &content.styles);
        visit_text(
            Some(("Content.text", Label)),
            &shown.unwrap_or_default(),
            visit,
        )?;
    }
    Ok(())
}

fn row_of(field: &FieldDescriptor) -> Option<(&'static str, TextClass)> {
    let name = field.full_name().strip_prefix("carillon.v1.")?;
    VISIBLE.iter().find(|(known, _)| *known == name).copied()
}

fn visit_value(
    row: Option<(&'static str, TextClass)>,
    value: &mut Value,
    visit: &mut Visit<'_>,
) -> Result<(), Failure> {
    match value {
        Value::Message(part) => for_each_visible_text(part, visit)?,
        Value::List(items) => {
            for item in items {
                visit_value(row, item, visit)?;
            }
        }
        Value::Map(entries) => {
            // A map has no order. Sorting makes the first error and the reviewed texts repeatable.
            let mut entries: Vec<_> = entries.iter_mut().collect();
            entries.sort_unstable_by_key(|(name, _)| *name);
            for (name, value) in entries {
                let of_name = row.map(|(field, _)| (field, Label));
                visit_text(of_name, name.as_str().unwrap_or_default(), visit)?;
                visit_value(row, value, visit)?;
            }
        }
        Value::String(text) => {
            if let Some(replacement) = visit_text(row, text, visit)? {
                *text = replacement;
            }
        }
        // An app's own data counts if it is text, such as JSON.
        Value::Bytes(data) if row.is_some() => {
            let text = unescaped(std::str::from_utf8(data).unwrap_or_default());
            visit_text(row, &text, visit)?;
        }
        _ => {}
    }
    Ok(())
}

/// Decodes the escapes of JSON, behind which a word would hide. Many encoders escape all but ASCII.
fn unescaped(data: &str) -> Cow<'_, str> {
    if !data.trim_start().starts_with(['{', '[', '"']) || !data.contains('\\') {
        return Cow::Borrowed(data);
    }
    let (mut units, mut rest) = (Vec::<u16>::new(), data);
    while let Some((before, escape)) = rest.split_once('\\') {
        let digits = escape.strip_prefix('u').and_then(|after| after.get(..4));
        let code = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());

        // The UTF-16 unit that the escape means, and its length after the backslash. Escaped blanks
        // become a space, and an invalid escape stays as it is.
        let (unit, bytes) = match (code, escape.bytes().next()) {
            (Some(unit), _) => (unit, "u0000".len()),
            (None, Some(b'b')) => (u16::from(b'\x08'), 1),
            (None, Some(b'f' | b'n' | b'r' | b't')) => (u16::from(b' '), 1),
            (None, Some(byte @ (b'"' | b'/' | b'\\'))) => (u16::from(byte), 1),
            (None, _) => (u16::from(b'\\'), 0),
        };
        units.extend(before.encode_utf16().chain([unit]));
        rest = &escape[bytes..];
    }
    units.extend(rest.encode_utf16());
    Cow::Owned(String::from_utf16_lossy(&units))
}

fn visit_text(
    row: Option<(&'static str, TextClass)>,
    text: &str,
    visit: &mut Visit<'_>,
) -> Result<Option<String>, Failure> {
    match row {
        Some((field, class)) if !text.is_empty() => visit(VisibleText { field, class, text }),
        _ => Ok(None),
    }
}

#[cfg(test)]
mod tests;
