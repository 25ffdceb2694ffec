//! Keeps a slow network from causing timeouts: records the progress of responses, and estimates
//! the time of requests.
//!
//! A client leaves a node that does not answer in time. On a slow network, a healthy node looks the
//! same. So calls and the stream extend their time limits while response bytes arrive
//! ([`Progress`]), and while a large request may still be leaving ([`Uplink`]).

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
/// The slowest uplink that a request must pass: 64 kbit/s, as on a throttled mobile plan.
const UPLINK_BYTES_PER_S: u64 = 8_000;
/// Maximum time for one request on that uplink. The largest content of a message has 65,536 bytes,
/// which take 8 whole seconds.
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(8);
/// Maximum time for all requests that may still be leaving.
const BACKLOG_MAX: Duration = Duration::from_secs(60);

/// Estimates when a client's large requests have left over the slowest uplink. A client cannot see
/// them leave, because the operating system buffers them. Clones share the estimate.
/// The value is the time at which the uplink will be idle.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uplink(Arc<Mutex<Option<Instant>>>);

impl Uplink {
    /// Records that a request is being sent. Returns its own time, in whole seconds.
    pub(crate) fn add(&self, request_bytes: usize) -> Duration {
        // Rounding down is intended: a request below 8,000 bytes fits the ordinary time limits.
        let seconds = request_bytes as u64 / UPLINK_BYTES_PER_S;
        let time = Duration::from_secs(seconds).min(UPLOAD_TIME_MAX);
        if !time.is_zero() {
            let (now, mut idle_at) = (Instant::now(), self.0.lock());
            let begin = idle_at.unwrap_or(now).max(now);
            *idle_at = Some((begin + time).min(now + BACKLOG_MAX));
        }
        time
    }

    /// Returns how long after `since` the next request may still be leaving.
    /// The result is capped, so that a client with many large requests still leaves a failed node.
    pub(crate) fn delay(&self, since: Instant) -> Duration {
        let idle_at = self.0.lock().unwrap_or(since);
        idle_at
            .saturating_duration_since(since)
            .min(UPLOAD_TIME_MAX)
    }
}

/// The time at which a part of a response last arrived. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress(Arc<Mutex<Option<Instant>>>);

impl Progress {
    pub(crate) fn last_at(&self) -> Option<Instant> {
        *self.0.lock()
    }

    pub(crate) fn record(&self, now: Instant) {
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
    /// Frames of the stream may wait behind them, so the stream counts this as a sign of life.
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise a client that repeats large messages would never leave an unresponsive node.
    #[tokio::test(start_paused = true)]
    async fn delay_is_limited_and_ends() {
        let (uplink, now) = (Uplink::default(), Instant::now());
        uplink.add(7_000);
        assert_eq!(uplink.delay(now), Duration::ZERO);
        for _ in 0..100 {
            uplink.add(40_000);
        }
        let delays = [0, 55, 60].map(|s| uplink.delay(now + Duration::from_secs(s)).as_secs());
        assert_eq!(delays, [8, 5, 0]);
    }
}
