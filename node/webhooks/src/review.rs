//! Asks the application backend whether it accepts a message, before the message is stored.
//!
//! A sender waits only for a short time. A setting decides whether messages are accepted without a
//! response. While the backend does not respond, a circuit breaker skips the requests.
//!
//! Owner of the state: [`Review`], with its [`Breaker`].

use std::sync::LazyLock;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use carillon_proto::json::descriptor;
use carillon_proto::v1;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::breaker::{Breaker, BreakerTransition};
use crate::client::WebhookClient;
use crate::events::json;
use carillon_config::{FailurePolicy, ReviewKind, WebhooksConfig};

/// Maximum number of concurrent reviews of a node. Each uses a connection; further ones wait.
const IN_FLIGHT_MAX: usize = 1_024;

static REVIEW: LazyLock<MessageDescriptor> = LazyLock::new(|| descriptor("ReviewRequest"));
static VERDICT: LazyLock<MessageDescriptor> = LazyLock::new(|| descriptor("ReviewResponse"));

/// Asks the application backend whether it accepts a message before the message is stored.
pub struct Review {
    kinds: Vec<ReviewKind>,
    client: WebhookClient,
    /// Maximum time that a sender waits.
    limit: Duration,
    failure_policy: FailurePolicy,
    permits: Semaphore,
    breaker: Mutex<Breaker>,
    metrics: Metrics,
}

#[derive(Default)]
struct Metrics {
    unanswered: Counter,
    paused: Gauge,
}

/// The outcome of a review.
#[derive(Debug, PartialEq)]
pub enum ReviewOutcome {
    /// The message is accepted unchanged.
    Accepted,
    /// The message is accepted with this content.
    Changed(v1::Content),
    /// The message is rejected for this reason.
    Rejected(String),
    /// The message is rejected because the backend did not respond.
    Unavailable,
}

impl Review {
    /// Creates the review client, if `[webhooks.review]` is configured.
    ///
    /// # Errors
    /// See [`WebhookClient::new`].
    pub fn new(
        config: Option<&WebhooksConfig>,
        registry: &mut Registry,
    ) -> anyhow::Result<Option<Self>> {
        let metrics = Metrics::default();
        registry.register(
            "webhook_reviews_unanswered",
            "Messages accepted or rejected without a review because the application backend did not answer",
            metrics.unanswered.clone(),
        );
        registry.register(
            "webhook_review_breaker_open",
            "1 while reviews are skipped because the application backend does not answer, else 0",
            metrics.paused.clone(),
        );
        let Some((webhooks, review)) =
            config.and_then(|webhooks| Some((webhooks, webhooks.review.as_ref()?)))
        else {
            return Ok(None);
        };
        Ok(Some(Self {
            kinds: review.kinds.clone(),
            client: WebhookClient::new(&review.url, &webhooks.secret_file, review.timeout)?,
            limit: review.timeout,
            failure_policy: review.failure_policy,
            permits: Semaphore::new(IN_FLIGHT_MAX),
            breaker: Mutex::default(),
            metrics,
        }))
    }

    /// Whether the application backend reviews texts of this kind.
    pub fn covers(&self, kind: ReviewKind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Reviews a message.
    pub async fn ask(&self, message: &v1::ReviewRequest) -> ReviewOutcome {
        let may_ask = self.breaker.lock().may_ask(Instant::now(), self.limit);
        if may_ask {
            match self.answer(message).await {
                Ok(verdict) => {
                    self.answered();
                    return verdict;
                }
                Err(error) => self.failed(&error),
            }
        }
        self.metrics.unanswered.inc();
        match self.failure_policy {
            FailurePolicy::Accept => ReviewOutcome::Accepted,
            FailurePolicy::Reject => ReviewOutcome::Unavailable,
        }
    }

    fn answered(&self) {
        let mut breaker = self.breaker.lock();
        if breaker.answered() {
            self.metrics.paused.set(0);
            tracing::info!("message reviews resumed");
        }
    }

    fn failed(&self, error: &anyhow::Error) {
        let mut breaker = self.breaker.lock();
        let becomes = self.failure_policy;
        match breaker.failed(Instant::now()) {
            BreakerTransition::StaysClosed => {
                tracing::warn!(%error, failure_policy = ?becomes, "message review failed");
            }
            BreakerTransition::Opens => {
                self.metrics.paused.set(1);
                tracing::warn!(%error, failure_policy = ?becomes, "message reviews paused: the application backend does not respond");
            }
            BreakerTransition::StaysOpen => tracing::debug!(%error, "message reviews still paused"),
        }
    }

    async fn answer(&self, message: &v1::ReviewRequest) -> anyhow::Result<ReviewOutcome> {
        let id = format!("{:032x}", rand::random::<u128>());
        let body = json(&REVIEW, message)?;
        let answer = timeout(self.limit, async {
            let _permit = self.permits.acquire().await?;
            self.client.ask(&id, &body).await
        });
        let answer = answer.await;
        verdict(&answer.with_context(|| format!("no answer within {:?}", self.limit))??)
    }
}

fn verdict(answer: &Bytes) -> anyhow::Result<ReviewOutcome> {
    if answer.trim_ascii().is_empty() {
        return Ok(ReviewOutcome::Accepted);
    }
    let mut json = serde_json::Deserializer::from_slice(answer);
    let verdict = DynamicMessage::deserialize(VERDICT.clone(), &mut json);
    let verdict = verdict.context("the response is not a valid ReviewResponse")?;
    let verdict: v1::ReviewResponse = verdict.transcode_to()?;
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
