//! One request to the review webhook, and what its response means.
//!
//! The application backend *reviews* a message before it is stored. Its *verdict* accepts, changes
//! or rejects the message. The module `review` decides by the [`FailureKind`] whether a failure is
//! an outage. During one, the configured *failure policy* may accept a message, which the backend
//! then reviews *late*.
//!
//! Has no state.

use std::sync::LazyLock;

use anyhow::Context as _;
use bytes::Bytes;
use carillon_proto::json::descriptor;
use carillon_proto::v1;
use http::StatusCode;
use prost_reflect::{DynamicMessage, MessageDescriptor};

use crate::client::{PostOutcome, WebhookClient, outcome_of};
use crate::events::json;

static REVIEW: LazyLock<MessageDescriptor> = LazyLock::new(|| descriptor("ReviewRequest"));
static VERDICT: LazyLock<MessageDescriptor> = LazyLock::new(|| descriptor("ReviewResponse"));

/// Why a request has brought no verdict.
#[derive(Debug, Clone)]
pub(crate) struct RequestFailure {
    pub kind: FailureKind,
    pub why: String,
}

/// How a request has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// There was no connection, so the backend has not seen the request.
    NoConnection,
    /// The connection broke, or there was no response in time.
    NoResponse,
    /// The status says that the same request will fail again, as 400 and 413 do.
    Rejected,
    /// The status is 503, as from a proxy that has no backend.
    Unavailable,
    /// Any other status, or an invalid body.
    Error,
}

/// The outcome of a review.
#[derive(Debug, PartialEq)]
pub enum ReviewOutcome {
    /// The message is accepted unchanged.
    Accepted,
    /// The backend is down, and the failure policy accepts the message. It needs a late review.
    Unreviewed,
    /// The message is accepted with this content.
    Changed(v1::Content),
    /// The message is rejected for this reason.
    Rejected(String),
    /// The backend works, but has not reviewed the message for this reason. A retry may succeed.
    Failed(&'static str),
    /// The message is rejected because the backend did not respond.
    Unavailable,
}

/// The body of a request.
pub(crate) fn encode(message: &v1::ReviewRequest) -> anyhow::Result<Bytes> {
    json(&REVIEW, message)
}

/// Posts a body once, and reads the verdict.
pub(crate) async fn request(
    client: &WebhookClient,
    body: &Bytes,
) -> Result<ReviewOutcome, RequestFailure> {
    let failure = |kind, error: anyhow::Error| RequestFailure {
        kind,
        why: format!("{error:#}"),
    };
    // The client needs an id for each request. A review has no stored event that could supply one.
    let id = format!("{:032x}", rand::random::<u128>());
    let answer = client.ask(&id, body).await;
    let (status, answer) = answer.map_err(|error| {
        let of_client = error.downcast_ref::<hyper_util::client::legacy::Error>();
        if of_client.is_some_and(|error| error.is_connect()) {
            failure(FailureKind::NoConnection, error)
        } else {
            failure(FailureKind::NoResponse, error)
        }
    })?;
    let kind = match outcome_of(status) {
        // This is only about the HTTP status. The body may still reject the message.
        PostOutcome::Accepted => {
            let answer = answer.context("the response body is too long or incomplete");
            let outcome = answer.and_then(|answer| verdict(&answer));
            return outcome.map_err(|error| failure(FailureKind::Error, error));
        }
        PostOutcome::Rejected(_) => FailureKind::Rejected,
        PostOutcome::Retry(..) if status == StatusCode::SERVICE_UNAVAILABLE => {
            FailureKind::Unavailable
        }
        PostOutcome::Retry(..) => FailureKind::Error,
    };
    let why = format!("the application backend returned {status}");
    Err(RequestFailure { kind, why })
}

/// Reads the body of a successful response. An empty one accepts the message. An unknown field is
/// an error, so a misspelled rejection does not accept a message.
fn verdict(answer: &Bytes) -> anyhow::Result<ReviewOutcome> {
    if answer.trim_ascii().is_empty() {
        return Ok(ReviewOutcome::Accepted);
    }
    let mut json = serde_json::Deserializer::from_slice(answer);
    let verdict = DynamicMessage::deserialize(VERDICT.clone(), &mut json);
    let verdict = verdict.context("the response is not a valid ReviewResponse")?;
    let verdict: v1::ReviewResponse = verdict.transcode_to()?;
    // A response with both a reason and a content rejects the message.
    Ok(match (verdict.rejection_reason, verdict.content) {
        (rejected, _) if !rejected.is_empty() => ReviewOutcome::Rejected(rejected),
        (_, Some(content)) => ReviewOutcome::Changed(content),
        (_, None) => ReviewOutcome::Accepted,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_json_and_empty_review_responses() {
        let of = |answer: &'static str| verdict(&Bytes::from_static(answer.as_bytes()));
        for accepted in ["", "\n", "{}"] {
            assert_eq!(of(accepted).expect("an answer"), ReviewOutcome::Accepted);
        }
        let rejected = of(r#"{"rejection_reason": "no"}"#).expect("an answer");
        assert_eq!(rejected, ReviewOutcome::Rejected("no".to_owned()));
        let changed = of(r#"{"content": {"text": "d***"}}"#).expect("an answer");
        assert!(matches!(changed, ReviewOutcome::Changed(_)), "{changed:?}");
        assert!(of("yes").is_err() && of(r#"{"accepted": true}"#).is_err());
    }
}
