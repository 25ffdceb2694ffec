//! What the device of a stream reports to the user's shard and to the application backend: its
//! connection, and the inbox position that it has acknowledged.
//!
//! The stream's [`Reader`] calls these. No report waits for a reply, so a slow shard delays no
//! stream.

use std::sync::Arc;
use std::time::Duration;

use carillon_clock::now;
use carillon_core::Reply;
use carillon_core::command::{RoutedCommand, UpdateDevice};
use carillon_core::text::Text;
use carillon_core::users::devices::DeviceEvent;
use carillon_proto::v1;
use carillon_routing::operation::{CommandSink, OperationError, RequestContext};
use tokio::time::Instant;

use crate::connect::{Identity, Reader, Streams};

/// Time limit of a command while the node stops. The other nodes may have stopped, too.
const STOPPING_TIMEOUT: Duration = Duration::from_secs(1);

/// Discards the replies to commands that nothing waits for.
pub(super) struct DiscardReplies;

impl CommandSink for DiscardReplies {
    fn complete(&self, _context: RequestContext, _result: Result<Reply, OperationError>) {}
}

impl Reader {
    /// The event that tells the user's shard of this stream. A platform or client text that cannot
    /// be stored becomes empty, and the stream goes on.
    pub(super) fn connected_event(&self, identity: &Identity) -> DeviceEvent {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        // Other users see the platform in the presence, so it must pass the word filters. These
        // find texts by message type and field, which is why it is put into a `Hello`.
        let mut hello = v1::Hello {
            platform: text(&identity.platform),
            ..Default::default()
        };
        let intake = &self.streams.intake;
        if !intake.allows_at_once(self.session.caller(), &hello) {
            hello.platform.clear();
        }
        DeviceEvent::Connected {
            // The lossy conversion can make a text longer than its limit.
            platform: Text::parse(hello.platform).unwrap_or_default(),
            client: Text::parse(text(&identity.client)).unwrap_or_default(),
            node: self.streams.node,
            // The shard disconnects the user's other devices by this limit.
            concurrent_devices: self.streams.limits.concurrent_devices,
        }
    }

    /// Tells the application backend that the device has connected or disconnected.
    pub(super) fn notify_presence(&self, identity: &Identity, online: bool) {
        if let Some(transient_events) = &self.streams.transient_events {
            let presence = v1::DevicePresence {
                user_id: identity.user.as_str().to_owned(),
                device_id: identity.device.as_str().to_owned(),
                platform: String::from_utf8_lossy(&identity.platform).into_owned(),
                online,
                occurred_at_ms: now().0,
                client: String::from_utf8_lossy(&identity.client).into_owned(),
            };
            transient_events.presence(presence, &identity.history_generation);
        }
    }

    /// Tells the user's shard that the device has connected or disconnected. Nothing waits for the
    /// reply.
    pub(super) fn report_device(&self, identity: &Identity, device_event: DeviceEvent) {
        let command = UpdateDevice {
            user: identity.user.clone(),
            device: identity.device.clone(),
            device_event,
        };
        self.streams.submit(&command, self.discard.clone());
    }

    /// Stores the waiting cursor of a stream that ends, without waiting for the next periodic
    /// round. A cursor is the last inbox entry that the device has acknowledged.
    pub(super) fn store_last_cursor(&self, identity: &Identity) {
        let streams = &self.streams;
        // The history generation changes when data is rewound, as by a restore. Positions are then
        // used again, so the old cursor would skip entries that the device has not seen.
        if let Some(cursor) = streams.cursors.take(self.number, &identity.user)
            && *identity.history_generation == *streams.history_generation()
        {
            streams.submit(&cursor, self.discard.clone());
        }
    }
}

impl Streams {
    /// Submits a command to its shard, and ignores the result. So it suits only reports that a
    /// later one replaces, such as a cursor or the state of a device.
    pub(super) fn submit(&self, command: &impl RoutedCommand, sink: Arc<DiscardReplies>) {
        let now = Instant::now();
        let deadline = if self.sessions.is_stopping() {
            now + STOPPING_TIMEOUT
        } else {
            now + self.limits.op_timeout
        };

        // Only the sink reads the context, and it discards it. So the request needs no id.
        let context = RequestContext {
            request: 0,
            at: now,
        };
        let router = &self.shards.router;
        router.submit(command.slot(), command.encoded(), deadline, sink, context);
    }
}
