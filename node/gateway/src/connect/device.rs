//! What the device of a stream reports to the user's shard and to the application backend: its
//! connection, and the inbox position that it has acknowledged.

use std::time::Duration;

use carillon_core::command::{AckCursor, RoutedCommand, UpdateDevice};
use carillon_core::devices::DeviceEvent;
use carillon_core::text::Text;
use carillon_core::{InboxSeq, Reply};
use carillon_proto::v1;
use tokio::time::Instant;

use crate::connect::{AcknowledgedCursor, Identity, Reader};
use carillon_base::clock::now;
use carillon_routing::operation::{CommandSink, OperationError, RequestContext};

/// Time limit of a command while the node stops. The other nodes may have stopped, too.
const STOPPING_TIMEOUT: Duration = Duration::from_secs(1);

/// Discards the replies to commands that nothing waits for.
pub(super) struct DiscardReplies;

impl CommandSink for DiscardReplies {
    fn complete(&self, _context: RequestContext, _result: Result<Reply, OperationError>) {}
}

impl Reader {
    pub(super) fn connected_event(&self, identity: &Identity) -> DeviceEvent {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        DeviceEvent::Connected {
            // The lossy conversion can make a text longer than its limit.
            platform: Text::parse(text(&identity.platform)).unwrap_or_default(),
            client: Text::parse(text(&identity.client)).unwrap_or_default(),
            node: self.streams.node,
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
        self.submit(&command, Instant::now());
    }

    /// Submits a command to its shard. Its loss is harmless.
    fn submit(&self, command: &impl RoutedCommand, now: Instant) {
        let deadline = if self.streams.sessions.is_stopping() {
            now + STOPPING_TIMEOUT
        } else {
            now + self.streams.limits.op_timeout
        };
        let context = RequestContext {
            request: 0,
            at: now,
        };
        let (slot, command, sink) = (command.slot(), command.encoded(), self.discard.clone());
        self.streams
            .shards
            .router
            .submit(slot, command, deadline, sink, context);
    }

    /// Stores the acknowledged position of the device, if it has changed.
    pub(super) fn store_cursor(
        &self,
        identity: &Identity,
        acknowledged: &mut AcknowledgedCursor,
        now: Instant,
    ) {
        let pending = std::mem::take(&mut acknowledged.pending);
        if pending == 0 {
            return;
        }
        acknowledged.stored_at = Some(now);
        let command = AckCursor {
            user: identity.user.clone(),
            device: identity.device.clone(),
            inbox_seq: InboxSeq(pending),
        };
        // If this command is lost, the device only re-reads some entries at its next start.
        self.submit(&command, now);
    }
}
