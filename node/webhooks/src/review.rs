//! Asks the application backend whether it accepts a message, before the message is stored.
//!
//! If the backend is down, the configured *failure policy* accepts or rejects all messages. A sender must not
//! be able to bypass the review with a message on which the backend fails. So after a failed review, the node
//! sends a fixed message, the [probe](crate::probe).
//!
//! Invariant: only a failed probe lets the failure policy decide. Any other failure
//! belongs to the message: it is not accepted, and affects no other sender. Each sender has few
//! reviews in flight, and a [`Breaker`] of their own. A message that was in flight when an outage
//! began may have caused it. So its sender is *held*: the policy accepts nothing of theirs for [`HOLD_TIME`].
//!
//! Owner of the state: [`Review`], and a task for each review in flight.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use carillon_metrics::{Counter, Gauge, Registry, metrics};
use carillon_proto::v1;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};

use crate::breaker::{Breaker, BreakerTransition};
use crate::client::WebhookClient;
use crate::probe::{Prober, RETRY_INTERVAL};
pub use crate::verdict::ReviewOutcome;
use crate::verdict::{FailureKind, RequestFailure, encode, request};
use carillon_config::{FailurePolicy, ReviewKind, WebhooksConfig};

/// Maximum number of concurrent reviews of a node. Each uses a connection; further ones wait.
const IN_FLIGHT_MAX: usize = 1_024;
/// The same for one sender. It is small, so that one sender can neither take the node's permits nor
/// overload the backend and so cause an outage.
const SENDER_IN_FLIGHT_MAX: usize = 2;
/// Number of new senders after which the idle ones are removed.
const IDLE_SENDERS_MAX: usize = 1_024;
/// Maximum time for which a sender is held. It is enough for a restart, and it ends because most
/// held senders have not caused the outage.
const HOLD_TIME: Duration = Duration::from_secs(60);
/// Why a message is rejected once the breaker of its sender is open.
const KEEPS_FAILING: &str =
    "the application backend keeps failing to review it; change the message";

/// Asks the application backend whether it accepts a message before the message is stored.
pub struct Review {
    kinds: Vec<ReviewKind>,
    shared: Arc<Shared>,
    permits: Arc<Semaphore>,
    senders: Mutex<Senders>,
}

/// What the tasks of the reviews use.
struct Shared {
    client: WebhookClient,
    /// Time limit of a request, and of the wait for its turn.
    limit: Duration,
    failure_policy: FailurePolicy,
    prober: Arc<Prober>,
    metrics: Metrics,
}

#[derive(Default)]
struct Senders {
    by_id: HashMap<String, Arc<Sender>>,
    /// The number of senders that were left when the idle ones were last removed.
    kept: usize,
}

struct Sender {
    permits: Arc<Semaphore>,
    /// Opens after several failed reviews in a row, and then pauses this sender's reviews.
    breaker: Mutex<Breaker>,
    /// Until then, only the backend accepts their messages. A verdict ends this earlier.
    held_until: Mutex<Option<Instant>>,
}

impl Sender {
    fn is_held(&self, now: Instant) -> bool {
        self.held_until.lock().is_some_and(|until| now < until)
    }
}

metrics! {
    struct Metrics {
        unanswered: Counter = ("webhook_reviews_unanswered",
            "Messages accepted or rejected without a review because the application backend did not answer");
        failed: Counter = ("webhook_reviews_failed",
            "Messages not accepted because their review failed while the application backend worked");
        paused: Gauge = ("webhook_review_breaker_open",
            "1 while the application backend fails the probes of the review webhook, else 0");
    }
}

impl Review {
    /// Creates the review client, if `[webhooks.review]` is configured. Must be called within a
    /// Tokio runtime.
    ///
    /// # Errors
    /// See [`WebhookClient::new`].
    pub fn new(
        config: Option<&WebhooksConfig>,
        registry: &mut Registry,
    ) -> anyhow::Result<Option<Self>> {
        let metrics = Metrics::register(registry);
        let Some((webhooks, review)) =
            config.and_then(|webhooks| Some((webhooks, webhooks.review.as_ref()?)))
        else {
            return Ok(None);
        };
        let ca_file = webhooks.ca_file.as_deref();
        let client =
            || WebhookClient::new(&review.url, &webhooks.secret_file, ca_file, review.timeout);
        let shared = Arc::new(Shared {
            client: client()?,
            limit: review.timeout,
            failure_policy: review.failure_policy,
            // A second client, so that probes do not share connections with the reviews.
            prober: Prober::start(client()?, review.timeout, metrics.paused.clone())?,
            metrics,
        });
        Ok(Some(Self {
            kinds: review.kinds.clone(),
            shared,
            permits: Arc::new(Semaphore::new(IN_FLIGHT_MAX)),
            senders: Mutex::default(),
        }))
    }

    /// Whether the application backend reviews texts of this kind.
    pub fn covers(&self, kind: ReviewKind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Reviews a message.
    pub async fn ask(&self, message: &v1::ReviewRequest) -> ReviewOutcome {
        let shared = self.shared.clone();
        let sender = self.senders.lock().get(&message.sender_id);

        // A probe has failed already. Each request would only delay its sender until the timeout.
        if shared.is_unreachable() {
            return shared.by_policy(&sender);
        }

        let deadline = Instant::now() + shared.limit;
        // The sender's permit comes first, so that one sender takes few of the node's permits.
        let Ok(Ok(own)) = timeout_at(deadline, sender.permits.clone().acquire_owned()).await else {
            return ReviewOutcome::Failed(
                "earlier messages of the caller are still being reviewed; send this one again",
            );
        };
        if !sender.breaker.lock().may_ask(Instant::now(), shared.limit) {
            return ReviewOutcome::Failed(
                "the reviews of the caller's last messages have failed; wait some seconds",
            );
        }
        // Senders can use up the node's permits on purpose. So their lack is no outage, and the
        // failure policy must not accept the message.
        let Ok(Ok(of_node)) = timeout_at(deadline, self.permits.clone().acquire_owned()).await
        else {
            return ReviewOutcome::Unavailable;
        };

        let Ok(body) = encode(message) else {
            return ReviewOutcome::Rejected("it has no JSON form".to_owned());
        };
        let sender_id = message.sender_id.clone();
        // In a task, so that a sender cannot free their permit by cancelling the call.
        let review = tokio::spawn(async move {
            let _permits = (own, of_node);
            shared.review(&sender_id, &sender, &body).await
        });
        review.await.unwrap_or(ReviewOutcome::Unavailable)
    }

    /// Waits until no outage is known.
    pub async fn wait_until_working(&self) {
        self.shared.prober.wait_until_working().await;
    }

    /// Reviews a message that was accepted without a review. Waits until the backend works.
    ///
    /// # Errors
    /// Why the backend gave no verdict. Do not ask again: the message may stop the backend.
    pub async fn ask_late(&self, message: &v1::ReviewRequest) -> Result<ReviewOutcome, String> {
        let Shared { client, prober, .. } = &*self.shared;
        let body = encode(message).map_err(|error| error.to_string())?;
        loop {
            prober.wait_until_working().await;
            let failure = match request(client, &body).await {
                Ok(verdict) => return Ok(verdict),
                Err(failure) => failure,
            };
            // The next message must wait if this failure begins an outage.
            prober.check().await;
            // Only without a connection has the backend not seen the message, so a retry is
            // harmless.
            if failure.kind != FailureKind::NoConnection {
                return Err(failure.why);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// What happens to messages and why, while probes fail.
    pub fn outage(&self) -> Option<String> {
        let why = self.shared.prober.failure()?.why;
        let effect = match self.shared.failure_policy {
            FailurePolicy::Accept => "accepted without a review",
            FailurePolicy::Reject => "rejected",
        };
        Some(format!(
            "the review webhook fails, so messages are {effect}: {why}"
        ))
    }
}

impl Shared {
    /// Whether a request would only wait in vain. A backend that responds with errors is still
    /// asked: it may fail on the probe alone.
    fn is_unreachable(&self) -> bool {
        let failure = self.prober.failure();
        failure.is_some_and(|failure| {
            matches!(
                failure.kind,
                FailureKind::NoConnection | FailureKind::NoResponse
            )
        })
    }

    /// Decides on a message during an outage, without the backend.
    fn by_policy(&self, sender: &Sender) -> ReviewOutcome {
        self.metrics.unanswered.inc();
        match self.failure_policy {
            FailurePolicy::Accept if !sender.is_held(Instant::now()) => ReviewOutcome::Unreviewed,
            FailurePolicy::Accept | FailurePolicy::Reject => ReviewOutcome::Unavailable,
        }
    }

    /// Sends the request. After a failure, a probe decides whether the backend or the message is
    /// the cause.
    async fn review(&self, sender_id: &str, sender: &Sender, body: &Bytes) -> ReviewOutcome {
        let was_working = self.prober.failure().is_none();
        let RequestFailure { kind, why } = match request(&self.client, body).await {
            Ok(verdict) => {
                sender.breaker.lock().answered();
                *sender.held_until.lock() = None;
                return verdict;
            }
            Err(failure) => failure,
        };

        // A failed probe excuses the message only if both have failed alike: both with a final
        // status such as 400, or both otherwise. A backend that is down does not explain a 413 for
        // the message. A 400 for the probe does not explain a 500 for the message.
        let is_rejected = kind == FailureKind::Rejected;
        let probe = self.prober.check().await;
        if probe.is_some_and(|probe| (probe.kind == FailureKind::Rejected) == is_rejected) {
            // Without a connection, or with a proxy's 503, the backend has not seen the message.
            let was_seen = !matches!(kind, FailureKind::NoConnection | FailureKind::Unavailable);
            // The message may have caused the outage, so its sender is held.
            if was_working && was_seen {
                tracing::warn!(
                    sender = sender_id,
                    error = why,
                    "review in flight when the outage began"
                );
                let now = Instant::now();
                *sender.held_until.lock() = Some(now + HOLD_TIME);
                // SDKs retry until they get a rejection. Without one, a message that crashes the
                // backend would do so again after each restart.
                if sender.breaker.lock().failed(now) != BreakerTransition::StaysClosed {
                    return ReviewOutcome::Rejected(KEEPS_FAILING.to_owned());
                }
            }
            return self.by_policy(sender);
        }

        // The backend works, so the failure belongs to this message.
        self.metrics.failed.inc();
        tracing::warn!(sender = sender_id, error = why, "message review failed");
        if is_rejected {
            return ReviewOutcome::Rejected(format!("{why}; shorten or change the message"));
        }
        let transition = sender.breaker.lock().failed(Instant::now());
        match transition {
            BreakerTransition::StaysClosed => ReviewOutcome::Failed(
                "the application backend has failed to review the message; send it again",
            ),
            // Otherwise an SDK would repeat the message without end.
            BreakerTransition::Opens | BreakerTransition::StaysOpen => {
                ReviewOutcome::Rejected(KEEPS_FAILING.to_owned())
            }
        }
    }
}

impl Senders {
    /// Returns the state of a sender, and creates it if needed.
    fn get(&mut self, id: &str) -> Arc<Sender> {
        if let Some(sender) = self.by_id.get(id) {
            return sender.clone();
        }
        if self.by_id.len() >= self.kept + IDLE_SENDERS_MAX {
            let now = Instant::now();
            // Keep senders with a review in flight (which has a reference), and those whose removal
            // would lift a hold or an open breaker.
            self.by_id.retain(|_, sender| {
                Arc::strong_count(sender) > 1
                    || sender.is_held(now)
                    || sender.breaker.lock().is_pausing(now)
            });
            self.kept = self.by_id.len();
        }
        let sender = Arc::new(Sender {
            permits: Arc::new(Semaphore::new(SENDER_IN_FLIGHT_MAX)),
            breaker: Mutex::default(),
            held_until: Mutex::default(),
        });
        self.by_id.insert(id.to_owned(), sender.clone());
        sender
    }
}
