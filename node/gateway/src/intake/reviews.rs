//! Has the application backend review a message or another text before it is accepted.
//!
//! The backend gets a request at its review webhook, and accepts, replaces or rejects the text. The
//! intake calls [`ask`] for a message, and [`ask_about_texts`] for names, profiles and other texts.
//! If the webhook is down, the configuration decides whether a text fails, or passes and gets a
//! *late review* once the webhook works again.

use carillon_api::error::{Failure, Reason};
use carillon_config::ReviewKind;
use carillon_core::UserId;
use carillon_proto::{twin, v1};
use carillon_webhooks::review::{Review, ReviewOutcome};
use prost::Message as _;
use prost_reflect::DynamicMessage;

use crate::intake::visible_text::{conversation_of, for_each_visible_text};
use crate::intake::{Draft, Purpose};

/// How a text has passed the review.
pub(super) enum Passed {
    /// The webhook has accepted it as it is.
    Unchanged,
    /// The webhook has replaced it with this content, which is not checked yet.
    Changed(Box<v1::Content>),
    /// The webhook is down, and the configuration accepts texts meanwhile. This encoded request
    /// needs a late review.
    Unreviewed(Vec<u8>),
}

/// Asks the webhook about a checked draft.
pub(super) async fn ask(
    webhook: &Review,
    draft: &Draft<'_, impl Purpose>,
) -> Result<Passed, Failure> {
    let content = v1::Content::decode(draft.content.clone());
    let mut request = v1::ReviewRequest {
        conversation_id: draft.conversation.to_string(),
        sender_id: draft.actor.user.to_string(),
        content: Some(content.map_err(|error| Failure::internal(error.to_string()))?),
        kind: v1::ReviewKind::Message.into(),
        ..Default::default()
    };

    // The purpose, such as a new message or an edit, adds the fields that name the message.
    draft.purpose.identify(&mut request);
    outcome(webhook, &request).await
}

/// Asks the webhook about the visible texts of a request without a content, if it has any.
/// Returns the encoded request if it needs a late review.
pub(super) async fn ask_about_texts(
    webhook: &Review,
    user: &UserId,
    kind: ReviewKind,
    message: &mut DynamicMessage,
) -> Result<Option<Vec<u8>>, Failure> {
    let mut texts = Vec::new();
    for_each_visible_text(message, &mut |visible| {
        let (field, text) = (visible.field.to_owned(), visible.text.to_owned());
        texts.push(v1::ReviewText { field, text });
        Ok(None)
    })?;
    if texts.is_empty() {
        return Ok(None);
    }

    // The texts also form a plain content, one on each line. So a backend can review them like a
    // message.
    let lines: Vec<&str> = texts.iter().map(|one| one.text.as_str()).collect();
    let lines = lines.join("\n");
    let conversation = conversation_of(message).map(|id| id.to_string());
    let request = v1::ReviewRequest {
        conversation_id: conversation.unwrap_or_default(),
        sender_id: user.to_string(),
        content: Some(v1::Content::plain(lines.clone())),
        kind: to_proto(kind).into(),
        texts,
        ..Default::default()
    };

    match outcome(webhook, &request).await? {
        // The lines of a replacement cannot be assigned to the fields, so any change is a
        // rejection.
        Passed::Changed(changed) if changed.text != lines => {
            let message = "the review does not accept the text; change it";
            Err(Failure::new(Reason::RejectedByReview, message))
        }
        Passed::Unchanged | Passed::Changed(_) => Ok(None),
        Passed::Unreviewed(request) => Ok(Some(request)),
    }
}

fn to_proto(kind: ReviewKind) -> v1::ReviewKind {
    twin!(kind, ReviewKind => v1::ReviewKind {
        Message, Profile, Conversation, ContactRequest, JoinRequest, Reaction, SupportRating,
    })
}

/// Asks the webhook.
async fn outcome(webhook: &Review, request: &v1::ReviewRequest) -> Result<Passed, Failure> {
    match webhook.ask(request).await {
        ReviewOutcome::Accepted => Ok(Passed::Unchanged),
        ReviewOutcome::Unreviewed => Ok(Passed::Unreviewed(request.encode_to_vec())),
        ReviewOutcome::Changed(changed) => Ok(Passed::Changed(Box::new(changed))),
        ReviewOutcome::Rejected(why) => {
            let message = format!("the review rejected the message: {why}");
            Err(Failure::new(Reason::RejectedByReview, message))
        }
        // `Failed` is about this request or its sender, and `Unavailable` is an outage of the
        // webhook.
        ReviewOutcome::Failed(why) => Err(Failure::new(Reason::ReviewFailed, why)),
        ReviewOutcome::Unavailable => {
            let message = "the review is unavailable; send the message again later";
            Err(Failure::new(Reason::ReviewUnavailable, message))
        }
    }
}
