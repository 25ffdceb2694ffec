//! Sends read positions to the server. There is one call at a time, with the newest position of
//! each conversation.

use std::collections::HashMap;
use std::time::Duration;

use carillon_client::proto as v1;
use carillon_client::{Client, ClientError};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// The last read entry of each conversation that was open here.
type ReadPositions = HashMap<String, u64>;

/// Sends the user's read positions to the server, one call at a time.
#[derive(Debug)]
pub struct ReadMarker {
    positions: watch::Sender<ReadPositions>,
    task: JoinHandle<()>,
    reader: Reader,
}

#[derive(Debug, Clone)]
struct Reader {
    client: Client,
    /// The other members get no receipts.
    is_private: bool,
}

impl Reader {
    async fn mark(
        &self,
        conversation: &str,
        seq: u64,
    ) -> Result<v1::MarkReadResponse, ClientError> {
        let api = self.client.api();
        match self.is_private {
            true => api.mark_read_privately(conversation, seq).await,
            false => api.mark_read(conversation, seq).await,
        }
    }
}

impl ReadMarker {
    pub fn new(client: Client, is_private: bool) -> Self {
        let (positions, receiver) = watch::channel(ReadPositions::new());
        let reader = Reader { client, is_private };
        let task = tokio::spawn(mark(reader.clone(), receiver));
        Self {
            positions,
            task,
            reader,
        }
    }

    /// Sends a read position at once, and returns the response.
    pub async fn mark_read_now(
        &self,
        conversation: &str,
        seq: u64,
    ) -> Result<v1::MarkReadResponse, ClientError> {
        self.reader.mark(conversation, seq).await
    }

    /// Records that the user has read everything through `seq`.
    pub fn mark_read(&self, conversation: &str, seq: u64) {
        self.positions.send_modify(|positions| {
            positions.insert(conversation.to_owned(), seq);
        });
    }

    /// Drops the positions of an earlier history generation, which may name other messages now.
    pub fn forget(&self) {
        self.positions.send_modify(ReadPositions::clear);
    }

    /// Waits until the server has stored all positions, at most for `limit`.
    pub async fn finish(self, limit: Duration) {
        let Self {
            positions, task, ..
        } = self;
        // The task ends after it has sent the last change.
        drop(positions);
        let abort = task.abort_handle();
        if timeout(limit, task).await.is_err() {
            abort.abort();
        }
    }
}

async fn mark(reader: Reader, mut positions: watch::Receiver<ReadPositions>) {
    let mut marked = ReadPositions::new();
    while positions.changed().await.is_ok() {
        let newest = positions.borrow_and_update().clone();
        for (conversation, seq) in newest {
            // After a change of the history, a lower position is news, too.
            if marked.get(&conversation) == Some(&seq) {
                continue;
            }
            match reader.mark(&conversation, seq).await {
                Ok(_) => drop(marked.insert(conversation, seq)),
                // Retried with the next change.
                Err(error) => tracing::debug!(%error, "cannot mark conversation as read"),
            }
        }
    }
}
