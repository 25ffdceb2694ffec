//! Events that are useful only now: read positions, presence changes, reactions and pins. The node
//! where they occur sends them once. They are lost if the node fails.
//!
//! Owner of the state: a bounded queue and the task that empties it. No caller waits for either.

use std::time::Duration;

use carillon_proto::v1::webhook_event::Event;
use carillon_proto::v1::{self, WebhookEvent};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tokio::sync::mpsc;

use crate::client::{PostOutcome, WebhookClient};
use crate::events::set_generation;
use carillon_config::{WebhookEventKind, WebhooksConfig};

/// Maximum number of waiting events; further ones are dropped.
const WAITING_MAX: usize = 10_000;
/// Maximum number of events in a request.
const EVENTS_MAX: usize = 256;
/// Delay before the first retry, doubled after each further one.
const RETRY_AFTER: Duration = Duration::from_millis(250);
/// Number of tries after which the events are dropped.
const TRIES_MAX: u32 = 6;

/// Sends events that are not stored, such as reads and presence changes, to the application
/// backend.
pub struct TransientEvents {
    queue: mpsc::Sender<WebhookEvent>,
    reads: bool,
    presence: bool,
    annotations: bool,
    dropped: Counter,
}

impl TransientEvents {
    /// Starts the sender, if webhooks with such events are configured. Must be called within a
    /// Tokio runtime.
    ///
    /// # Errors
    /// See [`WebhookClient::new`].
    pub fn start(
        config: Option<&WebhooksConfig>,
        registry: &mut Registry,
    ) -> anyhow::Result<Option<Self>> {
        let dropped = Counter::default();
        registry.register(
            "webhook_transient_events_dropped",
            "Read, presence and annotation events that the application backend did not accept in time",
            dropped.clone(),
        );
        let Some(config) = config else {
            return Ok(None);
        };
        let is_wanted = |kind| config.events.contains(&kind);
        let (reads, presence) = (
            is_wanted(WebhookEventKind::MessageRead),
            is_wanted(WebhookEventKind::PresenceChanged),
        );
        let annotations = is_wanted(WebhookEventKind::MessageAnnotated);
        if !reads && !presence && !annotations {
            return Ok(None);
        }
        let client = WebhookClient::new(&config.url, &config.secret_file, config.timeout)?;
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        tokio::spawn(send(client, waiting, dropped.clone()));
        Ok(Some(Self {
            queue,
            reads,
            presence,
            annotations,
            dropped,
        }))
    }

    /// Sends a user's new read position. `generation` is the cluster's history generation.
    pub fn read(&self, read: v1::ReadPosition, generation: &str) {
        if self.reads {
            let (user, conversation, seq) = (&read.user_id, &read.conversation_id, read.read_seq);
            let id = format!("message_read/{user}/{conversation}/{seq}");
            self.add(id, Event::MessageRead(read), generation);
        }
    }

    /// Whether the application backend gets the events of [`Self::presence`].
    pub fn sends_presence(&self) -> bool {
        self.presence
    }

    /// Sends that a device has connected or disconnected.
    pub fn presence(&self, device: v1::DevicePresence, generation: &str) {
        if self.presence {
            let (user, id, at_ms) = (&device.user_id, &device.device_id, device.occurred_at_ms);
            let id = format!("presence_changed/{user}/{id}/{at_ms}");
            self.add(id, Event::PresenceChanged(device), generation);
        }
    }

    /// Sends a changed reaction or pin.
    pub fn annotation(&self, change: v1::AnnotationChange, generation: &str) {
        if self.annotations {
            let id = format!(
                "message_annotated/{}/{}",
                change.conversation_id, change.revision
            );
            self.add(id, Event::MessageAnnotated(change), generation);
        }
    }

    fn add(&self, id: String, event: Event, generation: &str) {
        let mut event = WebhookEvent {
            id,
            event: Some(event),
            ..Default::default()
        };
        set_generation(&mut event, generation);
        if self.queue.try_send(event).is_err() {
            self.dropped.inc();
        }
    }
}

/// Posts waiting events until the node stops.
async fn send(client: WebhookClient, mut waiting: mpsc::Receiver<WebhookEvent>, dropped: Counter) {
    let mut batch = Vec::with_capacity(EVENTS_MAX);
    while waiting.recv_many(&mut batch, EVENTS_MAX).await > 0 {
        let count = batch.len() as u64;
        let id = format!("{:032x}", rand::random::<u128>());
        let mut pause = RETRY_AFTER;
        let mut is_accepted = false;
        for _ in 0..TRIES_MAX {
            match client.post(&id, &batch).await {
                PostOutcome::Accepted => {
                    is_accepted = true;
                    break;
                }
                PostOutcome::Rejected(status) => {
                    tracing::warn!(?status, count, "webhook events rejected; dropping them");
                    break;
                }
                PostOutcome::Retry(why) => {
                    tracing::debug!(error = why, retry_after = ?pause, "webhook endpoint unavailable; will retry");
                    tokio::time::sleep(pause).await;
                    pause *= 2;
                }
            }
        }
        batch.clear();
        if !is_accepted {
            dropped.inc_by(count);
        }
    }
}
