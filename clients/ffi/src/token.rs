//! How the chat asks the app for a token.
//!
//! The library does not call into the app. Instead a task of the Kotlin, Swift or Python SDK loops
//! over `next_request`, runs the app's callback, and answers with `succeed` or `fail`. A request
//! that is dropped without an answer counts as failed.

use std::sync::Arc;

use carillon_sdk as sdk;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

/// The capacity of the queue of requests. If it is full, the chat waits until the app takes one.
const WAITING_REQUESTS_MAX: usize = 1;

/// The requests of a chat for tokens. It does not hold the chat, so a task may wait here without
/// keeping a released chat open.
#[derive(uniffi::Object)]
pub struct TokenRequests(tokio::sync::Mutex<mpsc::Receiver<Arc<TokenRequest>>>);

#[uniffi::export]
impl TokenRequests {
    /// Waits until the chat needs a token. Returns nothing once the chat is released.
    pub async fn next_request(&self) -> Option<Arc<TokenRequest>> {
        self.0.lock().await.recv().await
    }
}

/// One request for the user's token. The first response counts.
#[derive(uniffi::Object)]
pub struct TokenRequest(Mutex<Option<oneshot::Sender<Result<String, String>>>>);

#[uniffi::export]
impl TokenRequest {
    pub fn succeed(&self, token: String) {
        self.respond(Ok(token));
    }

    /// Reports that the app's callback failed, with a human-readable text.
    pub fn fail(&self, message: String) {
        self.respond(Err(message));
    }
}

impl TokenRequest {
    fn respond(&self, result: Result<String, String>) {
        if let Some(sender) = self.0.lock().take() {
            // The chat may have stopped waiting.
            let _ = sender.send(result);
        }
    }
}

/// Returns a source of tokens, and the requests that it makes.
pub(crate) fn source() -> (sdk::TokenSource, TokenRequests) {
    let (requests, receiver) = mpsc::channel(WAITING_REQUESTS_MAX);
    let source = sdk::TokenSource::new(move || {
        let requests = requests.clone();
        async move {
            let (sender, response) = oneshot::channel();
            let request = Arc::new(TokenRequest(Some(sender).into()));
            // A failure drops the request, which ends the wait below.
            drop(requests.send(request).await);
            let cancelled = |_| Err("the callback was cancelled".to_owned());
            response.await.unwrap_or_else(cancelled)
        }
    });
    (source, TokenRequests(receiver.into()))
}
