//! A channel that records the progress of responses, so that a slow network causes no timeout.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::transport::{Channel, Error};
use tower_service::Service;

/// A response that takes longer than this delays the other traffic of its connection.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The time at which a part of a response last arrived. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress(Arc<Mutex<Option<Instant>>>);

impl Progress {
    pub(crate) fn last_at(&self) -> Option<Instant> {
        *self.0.lock()
    }

    fn record(&self, now: Instant) {
        *self.0.lock() = Some(now);
    }
}

/// The channel of one attempt of a call.
#[derive(Debug, Clone)]
pub(crate) struct Transport {
    pub(crate) channel: Channel,
    /// The progress of this attempt's response.
    pub(crate) response: Progress,
    /// The progress of all slow responses of the endpoint.
    pub(crate) slow_responses: Progress,
}

impl Service<http::Request<Body>> for Transport {
    type Response = http::Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Self::Response, Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let headers = self.channel.call(request);
        let (progress, slow_responses) = (self.response.clone(), self.slow_responses.clone());
        Box::pin(async move {
            let response = headers.await?;
            let began_at = Instant::now();
            progress.record(began_at);
            Ok(response.map(|body| {
                Body::new(body.map_frame(move |frame| {
                    let now = Instant::now();
                    progress.record(now);
                    if now >= began_at + SLOW_AFTER {
                        slow_responses.record(now);
                    }
                    frame
                }))
            }))
        })
    }
}
