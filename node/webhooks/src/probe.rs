//! Finds out whether the review webhook works, with a request that no sender can influence.
//!
//! The backend reviews messages before they are stored. While it is down, the failure policy may
//! accept them unreviewed. A sender could craft a message on which the backend fails, so a failed
//! review proves no outage. Only a failed *probe*, a fixed harmless message, does.
//!
//! A probe follows each failed review. While probes fail, they are repeated.
//!
//! Owner of the state: the task of [`Prober::run`], which sends one probe at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use carillon_metrics::Gauge;
use carillon_proto::v1;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::client::WebhookClient;
use crate::verdict::{FailureKind, RequestFailure, encode, request};

/// The sender of the probe.
const SENDER: &str = "carillon-probe";
/// Pause after a failed probe.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The result of a probe.
#[derive(Default)]
struct Probe {
    /// Its value of [`Prober::begun`]. 0 means that no probe has ended, which counts as working.
    number: u64,
    failure: Option<RequestFailure>,
}

/// Sends probes, and knows the result of the last one.
pub(crate) struct Prober {
    /// The number of the last probe that has begun.
    begun: AtomicU64,
    wanted: Notify,
    last: watch::Sender<Probe>,
}

impl Prober {
    /// Starts the task. `client` must serve no other requests, because they could break its
    /// connections. `limit` is the timeout of a probe. `is_failing` is 1 while probes fail.
    pub fn start(
        client: WebhookClient,
        limit: Duration,
        is_failing: Gauge,
    ) -> anyhow::Result<Arc<Self>> {
        let body = encode(&v1::ReviewRequest {
            conversation_id: format!("direct:{SENDER},{SENDER}"),
            sender_id: SENDER.to_owned(),
            client_message_id: "probe".to_owned(),
            content: Some(v1::Content::plain("hello")),
            kind: v1::ReviewKind::Message.into(),
            ..Default::default()
        })?;
        let prober = Arc::new(Self {
            begun: AtomicU64::new(0),
            wanted: Notify::new(),
            last: watch::Sender::new(Probe::default()),
        });
        tokio::spawn(prober.clone().run(client, body, limit, is_failing));
        Ok(prober)
    }

    /// Why the last probe has failed, if it has.
    pub fn failure(&self) -> Option<RequestFailure> {
        self.last.borrow().failure.clone()
    }

    /// Why the webhook fails now, if it does. Waits for a new probe unless a failure is known.
    pub async fn check(&self) -> Option<RequestFailure> {
        let begun = self.begun.load(Ordering::Acquire);
        let mut last = self.last.subscribe();
        // If a probe is running, `Notify` keeps this request, so another probe follows it.
        self.wanted.notify_one();
        // A success counts only if its probe began after this call. An earlier one may precede the
        // outage.
        let is_recent = |probe: &Probe| probe.failure.is_some() || probe.number > begun;
        let probe = last.wait_for(is_recent).await;
        probe.ok().and_then(|probe| probe.failure.clone())
    }

    /// Waits until no failure is known.
    pub async fn wait_until_working(&self) {
        let mut last = self.last.subscribe();
        // `self` has the sender, so the channel stays open.
        let _ = last.wait_for(|probe| probe.failure.is_none()).await;
    }

    /// Sends probes until the node stops.
    async fn run(
        self: Arc<Self>,
        client: WebhookClient,
        body: Bytes,
        limit: Duration,
        is_failing: Gauge,
    ) {
        let mut has_failed = false;
        loop {
            if has_failed {
                sleep(RETRY_INTERVAL).await;
            } else {
                self.wanted.notified().await;
            }
            let number = self.begun.fetch_add(1, Ordering::AcqRel) + 1;
            let failure = probe(&client, &body, limit).await;
            match (&failure, has_failed) {
                (Some(failure), false) => {
                    tracing::warn!(
                        error = failure.why,
                        "review webhook fails; applying the failure policy"
                    );
                }
                (None, true) => tracing::info!("review webhook works again"),
                _ => {}
            }
            has_failed = failure.is_some();
            is_failing.set(i64::from(has_failed));
            self.last.send_replace(Probe { number, failure });
        }
    }
}

/// Makes two attempts, because the backend may just have closed an idle connection.
/// `limit` is the timeout of both together. `None` means success.
async fn probe(client: &WebhookClient, body: &Bytes, limit: Duration) -> Option<RequestFailure> {
    let attempts = async {
        // The `?` returns `None` if the first attempt succeeds.
        request(client, body).await.err()?;
        request(client, body).await.err()
    };
    timeout(limit, attempts).await.unwrap_or_else(|_| {
        Some(RequestFailure {
            kind: FailureKind::NoResponse,
            why: format!("no answer within {limit:?}"),
        })
    })
}
