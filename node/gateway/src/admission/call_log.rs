//! Gives each response a request id, and reports its call in the log and in the caller's trace.
//!
//! Callers decide how many calls fail, and which ask for a trace with the header `traceparent`. So
//! lines and spans have limits, and failures beyond them are logged only at the level `debug`.
//!
//! Owner of the state: [`CallLog`] counts the lines and spans of the current minute.
//! Invariant: of a request, a line or a span has only the method and the ids in `traceparent`.

use std::sync::Arc;
use std::time::Duration;

use carillon_api::error;
use carillon_auth::caller::Caller;
use carillon_core::ids::NodeId;
use carillon_proto::REQUEST_ID_METADATA_KEY;
use carillon_proto::methods::Method;
use carillon_telemetry::trace::{CallSpan, Tracer};
use http::{HeaderValue, Request, Response};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

/// The target of the lines, for `logging.filter`.
const TARGET: &str = "carillon::calls";
/// The time in which the limits below apply.
const WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of failed calls that are logged at the level `info`, in the order of [`Source`].
const LINES_MAX: [u32; 3] = [60, 300, 300];
/// Maximum number of spans, in the order of [`Source`].
/// Callers without a credential get none, so strangers cannot fill the trace store.
const SPANS_MAX: [u32; 3] = [0, 600, 60_000];
/// Maximum size of a `traceparent`, in bytes. Its present version has 55.
const TRACEPARENT_BYTES_MAX: usize = 128;

/// The callers who share limits. So a flood of strangers or users hides no call of a backend.
#[derive(Clone, Copy)]
enum Source {
    Anonymous,
    User,
    /// Any caller that is not a user's token, such as an API key or a session of the console.
    Trusted,
}

/// The start of the current window, and the number of events in it.
#[derive(Default)]
struct Window(Mutex<Option<(Instant, u32)>>);

impl Window {
    /// Counts an event, and returns whether it is within the limit.
    fn admit(&self, max: u32) -> bool {
        let mut window = self.0.lock();
        window.take_if(|(began, _)| began.elapsed() >= WINDOW);
        let (_, count) = window.get_or_insert_with(|| (Instant::now(), 0));
        *count = count.saturating_add(1);
        *count <= max
    }
}

/// Reports the calls of a node.
pub(crate) struct CallLog {
    node: NodeId,
    tracer: Option<Arc<Tracer>>,
    lines: [Window; 3],
    spans: [Window; 3],
}

/// A request that has no response yet.
pub(crate) struct LoggedCall {
    /// `None` for a page, a file or a probe, which is not reported.
    method: Option<&'static str>,
    source: Source,
    began: Instant,
    span: Option<CallSpan>,
}

impl LoggedCall {
    /// The span of the call, if the node exports it.
    pub fn exported_span(&self) -> Option<CallSpan> {
        self.span.filter(|span| span.is_sampled)
    }
}

impl CallLog {
    pub fn new(node: NodeId, tracer: Option<Arc<Tracer>>) -> Self {
        Self {
            node,
            tracer,
            lines: Default::default(),
            spans: Default::default(),
        }
    }

    /// Begins a request, and decides whether it gets a span.
    pub fn begin<B>(
        &self,
        request: &Request<B>,
        method: Option<&'static Method>,
        caller: Option<&Caller>,
    ) -> LoggedCall {
        let source = match caller {
            None => Source::Anonymous,
            Some(Caller::User(_) | Caller::Tenant(..)) => Source::User,
            Some(_) => Source::Trusted,
        };
        let header = request.headers().get("traceparent");
        let header = header.filter(|header| header.len() <= TRACEPARENT_BYTES_MAX);
        let mut span = header.and_then(|header| CallSpan::below(header.to_str().ok()?));

        // Beyond the limit the span is not exported, but the log line still has its trace id.
        if let Some(span) = span.as_mut().filter(|span| span.is_sampled) {
            let index = source as usize;
            span.is_sampled = method.is_some() && self.spans[index].admit(SPANS_MAX[index]);
        }
        // A POST to an unknown path is reported under a fixed name, because the caller chooses the
        // path.
        let other = (request.method() == http::Method::POST).then_some("other");
        LoggedCall {
            method: method.map(Method::name).or(other),
            source,
            began: Instant::now(),
            span,
        }
    }

    /// Adds the request id to a response, and reports the call.
    pub fn end<B>(&self, call: &LoggedCall, response: &mut Response<B>) {
        let request_id = format!("{}-{:016x}", self.node, rand::random::<u64>());
        if let Some(method) = call.method {
            self.report(call, method, &request_id, reason_of(response).as_deref());
        }
        if let Ok(mut id) = HeaderValue::try_from(request_id) {
            // Otherwise it would displace useful entries from the table of the header compression.
            id.set_sensitive(true);
            response.headers_mut().insert(REQUEST_ID_METADATA_KEY, id);
        }
    }

    fn report(
        &self,
        call: &LoggedCall,
        method: &'static str,
        request_id: &str,
        reason: Option<&str>,
    ) {
        let trace_id = call.span.map(|span| tracing::field::display(span.trace));
        let (duration_ms, index) = (
            call.began.elapsed().as_millis() as u64,
            call.source as usize,
        );
        if reason.is_some() && self.lines[index].admit(LINES_MAX[index]) {
            tracing::info!(target: TARGET, request_id, method, reason, duration_ms, trace_id, "call failed");
        } else {
            tracing::debug!(target: TARGET, request_id, method, reason, duration_ms, trace_id, "call answered");
        }
        if let Some((tracer, span)) = self.tracer.as_ref().zip(call.exported_span()) {
            tracer.called(span, method, request_id, call.began.into_std(), reason);
        }
    }
}

/// The reason of an error response, or else its code; `None` for a success. It never has the
/// error's message, which may quote the request.
fn reason_of<B>(response: &Response<B>) -> Option<String> {
    let Some(status) = response.extensions().get::<Status>() else {
        let code = response.status().as_u16();
        return (code >= 400).then(|| format!("HTTP {code}"));
    };
    let reason = Some(error::reason(status)).filter(|reason| !reason.is_empty());
    reason.or_else(|| Some(format!("{:?}", status.code())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn limit_begins_again_in_the_next_window() {
        let window = Window::default();
        for _ in 0..2 {
            assert_eq!((0..100).filter(|_| window.admit(7)).count(), 7);
            tokio::time::sleep(WINDOW).await;
        }
    }

    #[tokio::test]
    async fn only_a_valid_sampled_traceparent_of_a_known_caller_gets_a_span() {
        let log = CallLog::new(NodeId(1), None);
        let method = Method::at("/carillon.v1.Chat/SendMessage");
        let (trace, parent) = ("ab".repeat(16), "cd".repeat(8));
        for (header, caller, expected) in [
            (format!("00-{trace}-{parent}-01"), Some(Caller::Local), true),
            (format!("00-{trace}-{parent}-01"), None, false),
            (
                format!("00-{trace}-{parent}-00"),
                Some(Caller::Local),
                false,
            ),
            (format!("00-text-{parent}-01"), Some(Caller::Local), false),
        ] {
            let request = Request::post("/").header("traceparent", header).body(());
            let call = log.begin(&request.expect("a request"), method, caller.as_ref());
            assert_eq!(call.exported_span().is_some(), expected);
        }
    }
}
