//! Has the application backend review a message before it is accepted.

use bytes::Bytes;
use carillon_base::error::{Failure, Reason};
use carillon_proto::v1;
use carillon_webhooks::review::{Review, ReviewOutcome};
use prost::Message as _;

use crate::intake::{Draft, Purpose};

/// Asks the webhook about a checked draft. Returns the encoded content that replaces the draft's,
/// if there is one. That content is not checked yet.
pub(super) async fn ask(
    webhook: &Review,
    draft: &Draft<'_, impl Purpose>,
) -> Result<Option<Bytes>, Failure> {
    let content = v1::Content::decode(draft.content.clone());
    let mut request = v1::ReviewRequest {
        conversation_id: draft.conversation.to_string(),
        sender_id: draft.actor.user.to_string(),
        content: Some(content.map_err(|error| Failure::internal(error.to_string()))?),
        ..Default::default()
    };
    draft.purpose.identify(&mut request);
    match webhook.ask(&request).await {
        ReviewOutcome::Accepted => Ok(None),
        ReviewOutcome::Changed(changed) => Ok(Some(changed.encode_to_vec().into())),
        ReviewOutcome::Rejected(why) => {
            let message = format!("the review rejected the message: {why}");
            Err(Failure::new(Reason::RejectedByReview, message))
        }
        ReviewOutcome::Failed(why) => Err(Failure::new(Reason::ReviewFailed, why)),
        ReviewOutcome::Unavailable => {
            let message = "the review is unavailable; send the message again later";
            Err(Failure::new(Reason::ReviewUnavailable, message))
        }
    }
}
