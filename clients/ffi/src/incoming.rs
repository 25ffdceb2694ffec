//! The handles of the incoming messages. `carillon_sdk::Incoming` documents the calls.
//!
//! A bot reads the messages of other users here, and acknowledges each one with `ack`. A message
//! without that comes again after a restart. UniFFI generates the bindings for Kotlin, Swift and
//! Python from these handles.

use std::sync::Arc;

use carillon_sdk as sdk;
use tokio::sync::{Mutex, watch};

use crate::error::Result;
use crate::model::TimelineItem;

#[derive(uniffi::Object)]
pub struct IncomingHandle {
    incoming: Mutex<sdk::Incoming>,
    // Outside of the mutex, which a waiting `next_message` holds.
    is_stopped: watch::Sender<bool>,
}

impl From<sdk::Incoming> for IncomingHandle {
    fn from(incoming: sdk::Incoming) -> Self {
        Self {
            incoming: Mutex::new(incoming),
            is_stopped: watch::Sender::new(false),
        }
    }
}

#[uniffi::export]
impl IncomingHandle {
    /// Waits for the next message. Returns nothing once the chat is closed, or after `stop`.
    pub async fn next_message(&self) -> Result<Option<Arc<IncomingMessageHandle>>> {
        let mut incoming = self.incoming.lock().await;
        let mut is_stopped = self.is_stopped.subscribe();
        // The block drops the guard that `wait_for` returns, which is not `Send`.
        let stopped = async { is_stopped.wait_for(|is_stopped| *is_stopped).await.is_ok() };
        tokio::select! {
            // A stop wins over a message that is ready, so no message is taken after it.
            biased;
            _ = stopped => Ok(None),
            next = incoming.next() => Ok(next?.map(|next| Arc::new(IncomingMessageHandle(next)))),
        }
    }

    /// Ends the wait. The generated Swift cannot cancel a call.
    pub fn stop(&self) {
        self.is_stopped.send_replace(true);
    }
}

#[derive(uniffi::Object)]
pub struct IncomingMessageHandle(sdk::IncomingMessage);

#[uniffi::export]
impl IncomingMessageHandle {
    pub fn conversation_id(&self) -> String {
        self.0.conversation_id.clone()
    }

    pub fn item(&self) -> TimelineItem {
        self.0.message.clone().into()
    }

    pub async fn ack(&self) -> Result<()> {
        Ok(self.0.ack().await?)
    }
}
