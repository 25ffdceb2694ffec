//! Has the application backend review users' messages before they are accepted. Messages from the
//! backend itself are not reviewed. The files of a message are stored first, so that they cannot
//! change after the review.

use std::sync::Arc;

use bytes::Bytes;
use carillon_auth::caller::Caller;
use carillon_core::UserId;
use carillon_proto::v1;
use prost::Message as _;

use crate::Gateway;
use crate::intake::content;
use carillon_base::error::{Failure, Reason};
use carillon_webhooks::review::ReviewOutcome;

/// A message that a user wants to send or edit.
pub(crate) struct MessageUnderReview<'a> {
    pub conversation_id: &'a [u8],
    /// Empty for an edit.
    pub client_message_id: &'a [u8],
    /// The `seq` of the edited message; 0 for a new message.
    pub edited_seq: u64,
    /// The encoded `Content`, already checked.
    pub content: Bytes,
}

impl Gateway {
    /// Whether messages of this caller are reviewed.
    fn reviews(&self, caller: &Caller) -> bool {
        self.review.is_some() && !matches!(caller, Caller::Backend(_))
    }

    /// Whether a message must pass [`Gateway::reviewed`]: for a review, its files or its price.
    pub(crate) fn needs_review(&self, caller: &Caller, content: &[u8]) -> bool {
        self.reviews(caller) || self.names_media(content) || self.may_price_indexing(content)
    }

    /// Charges a long text to its sender. Returns the content to accept, which the review may have
    /// changed.
    pub(crate) async fn reviewed(
        self: &Arc<Self>,
        caller: &Caller,
        user: &UserId,
        submitted: MessageUnderReview<'_>,
    ) -> Result<Bytes, Failure> {
        self.pay_indexing(caller, user, &submitted.content)?;
        self.store_media(&submitted.content).await?;
        let Some(review) = self.review.as_ref().filter(|_| self.reviews(caller)) else {
            return Ok(submitted.content);
        };
        let text = |id: &[u8]| String::from_utf8_lossy(id).into_owned();
        let content = v1::Content::decode(submitted.content.clone());
        let message = v1::ReviewRequest {
            conversation_id: text(submitted.conversation_id),
            sender_id: user.as_str().to_owned(),
            client_message_id: text(submitted.client_message_id),
            content: Some(content.map_err(|error| Failure::internal(error.to_string()))?),
            edited_seq: submitted.edited_seq,
        };
        match review.ask(&message).await {
            ReviewOutcome::Accepted => Ok(submitted.content),
            ReviewOutcome::Changed(changed) => {
                let changed = Bytes::from(changed.encode_to_vec());
                content::check(&changed)?;
                self.store_media(&changed).await?;
                Ok(changed)
            }
            ReviewOutcome::Rejected(why) => {
                let message = format!("the review rejected the message: {why}");
                Err(Failure::new(Reason::RejectedByReview, message))
            }
            ReviewOutcome::Unavailable => {
                let message = "the review is unavailable; send the message again later";
                Err(Failure::new(Reason::ReviewUnavailable, message))
            }
        }
    }
}
