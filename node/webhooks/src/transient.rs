//! Events that are useful only now: read positions, presence changes, reactions and pins. The node
//! where they occur sends them, with a few retries. It does not store them, so they are lost if
//! the node fails.
//!
//! The events of all users share requests. After a failed or slow request, each of its users has a
//! queue of their own for a while, so that the user who has caused it delays only their own events.
//!
//! Owner of the state: bounded queues and the tasks that empty them. No caller waits for either.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use carillon_metrics::{Counter, Registry, metrics};
use carillon_proto::backoff::Backoff;
use carillon_proto::v1::webhook_event::Event;
use carillon_proto::v1::{self, WebhookEvent};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::time::{Instant, timeout_at};

use crate::client::{PostOutcome, WebhookClient};
use crate::events::set_generation;
use carillon_config::{WebhookEventKind, WebhooksConfig};

/// Maximum number of waiting events; further ones are dropped.
const WAITING_MAX: usize = 10_000;
/// Maximum number of events in a request.
const EVENTS_MAX: usize = 256;
/// The wait before a retry.
const BACKOFF: Backoff = Backoff::from_millis(250, 4_000);
/// Number of tries after which the events are dropped.
const TRIES_MAX: u32 = 6;
/// Maximum number of users with a queue of their own. Each holds up to [`EVENTS_MAX`] events.
const OWN_QUEUES_MAX: usize = 1_024;
/// How long a user keeps their own queue after a failed or slow request. A request is slow if it
/// takes at least half of its timeout.
const OWN_QUEUE_TIME: Duration = Duration::from_secs(60);

metrics! {
    struct Metrics {
        dropped: Counter = ("webhook_transient_events_dropped",
            "Read, presence and annotation events that the application backend did not accept in time");
    }
}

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
    pub fn start(
        webhook: Option<(&WebhooksConfig, Arc<WebhookClient>)>,
        registry: &mut Registry,
    ) -> Option<Self> {
        let dropped = Metrics::register(registry).dropped;
        let (config, client) = webhook?;
        let is_wanted = |kind| config.events.contains(&kind);
        let (reads, presence) = (
            is_wanted(WebhookEventKind::MessageRead),
            is_wanted(WebhookEventKind::PresenceChanged),
        );
        let annotations = is_wanted(WebhookEventKind::MessageAnnotated);
        if !reads && !presence && !annotations {
            return None;
        }
        let (queue, waiting) = mpsc::channel(WAITING_MAX);
        let poster = Arc::new(Poster {
            client,
            dropped: dropped.clone(),
        });
        tokio::spawn(poster.send_shared(waiting));
        Some(Self {
            queue,
            reads,
            presence,
            annotations,
            dropped,
        })
    }

    /// Sends a user's new read position. `generation` is the cluster's history generation: a text
    /// that changes when a restore rewinds the data. It becomes part of the event's id, because
    /// positions then repeat, and backends drop events with a known id.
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

/// The user who has caused an event.
fn user_of(event: &WebhookEvent) -> &str {
    match &event.event {
        Some(Event::MessageRead(read)) => &read.user_id,
        Some(Event::PresenceChanged(device)) => &device.user_id,
        Some(Event::MessageAnnotated(change)) => &change.user_id,
        _ => "",
    }
}

/// The queues of single users. A queue closes when its task ends.
type OwnQueues = HashMap<String, mpsc::Sender<WebhookEvent>>;

/// What the tasks that post events share.
struct Poster {
    client: Arc<WebhookClient>,
    dropped: Counter,
}

impl Poster {
    /// Posts waiting events until the node stops.
    async fn send_shared(self: Arc<Self>, mut waiting: mpsc::Receiver<WebhookEvent>) {
        let (mut own, mut batch) = (OwnQueues::new(), Vec::new());
        while waiting.recv_many(&mut batch, EVENTS_MAX).await > 0 {
            let shared = self.divert(&own, std::mem::take(&mut batch));
            if shared.is_empty() {
                continue;
            }
            let began = Instant::now();
            // One try only: retries here would delay the events of all users.
            let is_accepted = self.post(&shared, 1).await;
            if is_accepted && !self.client.is_slow(began.elapsed()) {
                continue;
            }
            // Any user of the request may be the cause, so each gets their own queue.
            own.retain(|_, queue| !queue.is_closed());
            for user in shared.iter().map(user_of) {
                if own.len() < OWN_QUEUES_MAX && !own.contains_key(user) {
                    let (queue, waiting) = mpsc::channel(EVENTS_MAX);
                    own.insert(user.to_owned(), queue);
                    tokio::spawn(self.clone().send_own(waiting));
                }
            }
            if !is_accepted {
                // The failed events are retried in these queues. Some remain only if
                // `OWN_QUEUES_MAX` is reached, as in an outage. They are retried here, together.
                let rest = self.divert(&own, shared);
                if !rest.is_empty() && !self.post(&rest, TRIES_MAX).await {
                    self.dropped.inc_by(rest.len() as u64);
                }
            }
        }
    }

    /// Moves events to the queues of their users. Returns those of users without one.
    fn divert(&self, own: &OwnQueues, events: Vec<WebhookEvent>) -> Vec<WebhookEvent> {
        let mut rest = Vec::new();
        for event in events {
            let Some(queue) = own.get(user_of(&event)) else {
                rest.push(event);
                continue;
            };
            match queue.try_send(event) {
                Ok(()) => {}
                // The user's task has ended, so they share requests again.
                Err(TrySendError::Closed(event)) => rest.push(event),
                Err(TrySendError::Full(_)) => {
                    self.dropped.inc();
                }
            }
        }
        rest
    }

    /// Posts the events of one user, until their requests have worked for a while.
    async fn send_own(self: Arc<Self>, mut waiting: mpsc::Receiver<WebhookEvent>) {
        let (mut until, mut batch) = (Instant::now() + OWN_QUEUE_TIME, Vec::new());
        loop {
            let received = timeout_at(until, waiting.recv_many(&mut batch, EVENTS_MAX)).await;
            match received {
                Ok(0) => return,
                Ok(_) => {}
                Err(_) => {
                    // No request has failed or been slow for a while. Closing the queue returns the
                    // user to the shared requests.
                    waiting.close();
                    // An event may have arrived just before.
                    if waiting.recv_many(&mut batch, EVENTS_MAX).await == 0 {
                        return;
                    }
                }
            }
            let began = Instant::now();
            let is_accepted = self.post(&batch, TRIES_MAX).await;
            if !is_accepted {
                self.dropped.inc_by(batch.len() as u64);
            }
            if !is_accepted || self.client.is_slow(began.elapsed()) {
                until = Instant::now() + OWN_QUEUE_TIME;
            }
            batch.clear();
        }
    }

    /// Posts events up to `tries` times. Returns whether the backend has accepted them.
    /// A rejection ends the tries. Unlike stored events, these become no dead letters.
    async fn post(&self, events: &[WebhookEvent], tries: u32) -> bool {
        let id = format!("{:032x}", rand::random::<u128>());
        let mut backoff = BACKOFF;
        for attempt in 0..tries {
            if attempt > 0 {
                tokio::time::sleep(backoff.next_wait()).await;
            }
            match self.client.post(&id, events).await {
                PostOutcome::Accepted => return true,
                PostOutcome::Rejected(status) => {
                    tracing::warn!(?status, count = events.len(), "webhook events rejected");
                    return false;
                }
                PostOutcome::Retry(_, why) => {
                    tracing::debug!(error = why, "webhook endpoint unavailable");
                }
            }
        }
        false
    }
}
