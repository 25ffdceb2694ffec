//! The handle of the incoming messages.
//!
//! The engine stores a queue of them, numbered by position. An iterator keeps its own position only
//! in memory, and starts at 0. Only an acknowledgement deletes a message, so a new iterator repeats
//! all that the app has not handled. A position here numbers the queue, and is not a `seq`.

use crate::engine::NextIncoming;
use crate::error::{Error, Result};
use crate::model::{Status, TimelineItem};
use crate::worker::Worker;

/// The messages of other users in all conversations, each at least once. See
/// [`Chat::incoming`](crate::Chat::incoming).
#[derive(Debug)]
pub struct Incoming {
    worker: Worker,
    /// The position of the last returned message.
    position: u64,
}

/// A message that comes again after a restart, until it is acknowledged.
#[derive(Debug, Clone)]
pub struct IncomingMessage {
    /// The full id of the conversation.
    pub conversation_id: String,
    /// The message. It does not change with later edits.
    pub message: TimelineItem,
    worker: Worker,
    position: u64,
}

impl Incoming {
    pub(crate) fn new(worker: Worker) -> Self {
        let position = 0;
        Self { worker, position }
    }

    /// Waits for the next message. Returns `None` once the app has closed the chat. Cancel-safe.
    ///
    /// # Errors
    /// The reason for which the chat has closed, such as `DEVICE_REMOVED`.
    pub async fn next(&mut self) -> Result<Option<IncomingMessage>> {
        let mut progress = self.worker.progress().clone();
        loop {
            let after = self.position;
            match self
                .worker
                .run(move |engine| engine.next_incoming(after))
                .await
            {
                Ok(NextIncoming::Message { position, item }) => {
                    self.position = position;
                    return Ok(Some(IncomingMessage {
                        conversation_id: item.message.conversation_id.clone(),
                        message: *item,
                        worker: self.worker.clone(),
                        position,
                    }));
                }
                Ok(NextIncoming::Wait { last_position }) => {
                    // `wait_for` tests the present value first, so a message since the command is
                    // not missed.
                    let changed = progress.wait_for(|now| {
                        now.incoming_position > last_position
                            || matches!(now.status, Status::Closed { .. })
                    });
                    // If the chat has closed, the next command tells why.
                    let _ = changed.await.is_ok();
                }
                Err(error) if error.reason == Error::CLOSED => {
                    let status = progress.borrow().status.clone();
                    return match status {
                        Status::Closed { error: Some(error) } => Err(error),
                        _ => Ok(None),
                    };
                }
                Err(error) => return Err(error),
            }
        }
    }
}

impl IncomingMessage {
    /// Records on disk that the app has handled the message, so that it does not come again. It
    /// does not mark the message as read.
    pub async fn ack(&self) -> Result<()> {
        let position = self.position;
        let ack = self.worker.run(move |engine| engine.ack_incoming(position));
        ack.await
    }
}
