//! Ephemeral events that the application defines. Their data is JSON.
//!
//! An ephemeral event goes only to the users who have the conversation open, and is never stored.
//! So it bypasses the outbox, and nothing retries it.

use carillon_proto::limits::CUSTOM_TYPE_BYTES_MAX;
use carillon_proto::v1;
use carillon_proto::v1::ephemeral_event::Kind;
use prost::Message as _;
use serde_json::Value;
use tokio::sync::broadcast;

use super::io::Effect;
use super::outbox::check_size;
use super::timelines::OpenConversation;
use super::{Engine, ViewId};
use crate::error::{Error, Result};
use crate::model::ChatEvent;

/// The cluster drops a larger event without an error. It must equal `CUSTOM_BYTES_MAX` in the
/// gateway's `live/ephemeral.rs`, which also measures the encoded `Custom`.
const EVENT_BYTES_MAX: usize = 1_024;
/// Events that wait for a reader. Beyond it, the reader loses the oldest.
const EVENTS_WAITING_MAX: usize = 256;

impl OpenConversation {
    /// Drops an event whose data is not JSON.
    pub(super) fn deliver_event(&self, sender: String, custom: v1::Custom) {
        let json: &[u8] = if custom.data.is_empty() {
            b"null"
        } else {
            &custom.data[..]
        };
        let Ok(data) = serde_json::from_slice::<Value>(json) else {
            return;
        };
        let event = ChatEvent {
            sender,
            kind: custom.r#type,
            data,
        };
        for events in self.views.values().filter_map(|view| view.events.as_ref()) {
            // The app may have dropped its readers.
            let _ = events.send(event.clone());
        }
    }
}

impl Engine {
    pub(crate) fn events(&mut self, view: ViewId) -> Result<broadcast::Receiver<ChatEvent>> {
        let (_, timeline) = self.timeline(view)?;
        let create = || broadcast::Sender::new(EVENTS_WAITING_MAX);
        Ok(timeline.events.get_or_insert_with(create).subscribe())
    }

    /// Returns false if the event is dropped because there is no connection. Checks the sizes here,
    /// because the cluster would not report them.
    pub(crate) fn send_event(&mut self, view: ViewId, custom: v1::Custom) -> Result<bool> {
        let (conversation, _) = self.timeline(view)?;
        if custom.r#type.is_empty() {
            return Err(Error::invalid("the event has no kind; give it a name"));
        }
        check_size("event's kind", custom.r#type.len(), CUSTOM_TYPE_BYTES_MAX)?;
        check_size("event", custom.encoded_len(), EVENT_BYTES_MAX)?;
        if self.is_connected() {
            let kind = Kind::Custom(custom);
            self.effects.push(Effect::Ephemeral { conversation, kind });
        }
        Ok(self.is_connected())
    }
}
