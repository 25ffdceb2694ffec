//! The trace of a message, as an OpenTelemetry collector receives it.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use carillon_tests::eventually;
use carillon_tests::harness::{Cluster, ClusterOptions, http_get};
use carillon_tests::rpc::{as_user, chat, direct_id, error_summary, send_request, text};
use carillon_tests::session::Session;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status};

/// Time limit until the collector has a span. Nodes send spans once a second.
const SPAN_LIMIT: Duration = Duration::from_secs(20);
/// Time limit until a metric has the expected value.
const METRIC_LIMIT: Duration = Duration::from_secs(30);

/// A span, and the node that sent it.
struct ReceivedSpan {
    node: String,
    span: Span,
}

/// Receives spans as a collector does.
struct Collector(mpsc::UnboundedSender<ReceivedSpan>);

fn attribute(attributes: &[KeyValue], key: &str) -> String {
    let found = attributes.iter().find(|attribute| attribute.key == key);
    let value = found.and_then(|found| found.value.as_ref()?.value.clone());
    match value {
        Some(any_value::Value::StringValue(text)) => text,
        Some(any_value::Value::IntValue(number)) => number.to_string(),
        Some(any_value::Value::BoolValue(truth)) => truth.to_string(),
        _ => String::new(),
    }
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        // Headers from the standard environment variable of OpenTelemetry.
        if request
            .metadata()
            .get("x-tenant")
            .is_none_or(|who| who != "im")
        {
            return Err(Status::unauthenticated("x-tenant is not im"));
        }
        for resource in request.into_inner().resource_spans {
            let of = resource.resource.unwrap_or_default().attributes;
            assert_eq!(attribute(&of, "service.name"), "carillon-node");
            assert_eq!(attribute(&of, "deployment"), "blue");
            let node = attribute(&of, "service.instance.id");
            for span in resource
                .scope_spans
                .into_iter()
                .flat_map(|scope| scope.spans)
            {
                let node = node.clone();
                // The test may already have dropped the receiver.
                let _ = self.0.send(ReceivedSpan { node, span });
            }
        }
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

/// The spans that the collector has received.
struct Spans(mpsc::UnboundedReceiver<ReceivedSpan>);

impl Spans {
    /// Starts a collector.
    async fn collect() -> Result<(SocketAddr, Self)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let (sender, spans) = mpsc::unbounded_channel();
        let service = TraceServiceServer::new(Collector(sender));
        let server = tonic::transport::Server::builder().add_service(service);
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
        Ok((address, Self(spans)))
    }

    /// Waits for a span.
    async fn find(
        &mut self,
        what: &str,
        is: impl Fn(&ReceivedSpan) -> bool,
    ) -> Result<ReceivedSpan> {
        let found = async {
            loop {
                let seen = self.0.recv().await.context("the collector ended")?;
                if is(&seen) {
                    return anyhow::Ok(seen);
                }
            }
        };
        timeout(SPAN_LIMIT, found)
            .await
            .with_context(|| format!("the collector received no {what}"))?
    }

    /// Waits for these spans of the trace of the message at `seq`, in any order.
    async fn of_message(&mut self, seq: u64, names: &[&str]) -> Result<Vec<ReceivedSpan>> {
        let mut seen: Vec<ReceivedSpan> = Vec::new();
        loop {
            seen.push(self.find(&format!("all of {names:?}"), |_| true).await?);
            let Some(send) = seen.iter().find(|seen| is_send_of(seen, seq)) else {
                continue;
            };
            let trace_id = send.span.trace_id.clone();
            let of_it = |seen: &ReceivedSpan| seen.span.trace_id == trace_id;
            let has = |name| {
                seen.iter()
                    .any(|seen| of_it(seen) && seen.span.name == name)
            };
            if names.iter().copied().all(has) {
                seen.retain(of_it);
                return Ok(seen);
            }
        }
    }
}

fn is_send_of(seen: &ReceivedSpan, seq: u64) -> bool {
    seen.span.name == "send" && attribute(&seen.span.attributes, "carillon.seq") == seq.to_string()
}

fn traced(endpoint: SocketAddr) -> ClusterOptions {
    ClusterOptions {
        extra_config: format!(
            "\n[tracing]\notlp_endpoint = \"http://{endpoint}\"\nsample_ratio = 1.0\n"
        ),
        env: [
            ("OTEL_EXPORTER_OTLP_HEADERS", "x-tenant=im"),
            ("OTEL_RESOURCE_ATTRIBUTES", "deployment=blue"),
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into(),
        ..ClusterOptions::default()
    }
}

/// Returns the number of spans that a node has counted with this outcome.
async fn spans_counted(cluster: &Cluster, node: u64, outcome: &str) -> Result<u64> {
    let address = &cluster.node(node).addresses().http;
    let (_, page) = http_get(address, "/metrics", Duration::from_secs(5)).await?;
    let begin = format!("carillon_trace_spans_total{{outcome=\"{outcome}\"}} ");
    let line = page.lines().find_map(|line| line.strip_prefix(&begin));
    Ok(line.context("no such counter")?.parse()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn message_has_one_trace_across_nodes() -> Result<()> {
    let (endpoint, mut spans) = Spans::collect().await?;
    let cluster = Cluster::start(traced(endpoint)).await?;
    let addresses = cluster.client_addresses();
    let (mut alice, _) = Session::open(&addresses[0], "alice", "phone", None).await?;
    let (mut bob, _) = Session::open(&addresses[1], "bob", "phone", None).await?;
    let to_bob = direct_id("alice", "bob");
    let sent = alice.say(&to_bob, "m1", "hello").await?;
    bob.delivery().await?;

    let way = ["send", "replicate", "deliver", "push"];
    let seen = spans.of_message(sent.seq, &way).await?;
    let named = |name: &str| seen.iter().find(|seen| seen.span.name == name);
    let send = named("send").context("no send")?;
    assert_eq!(send.node, "1", "the node of Alice's stream");
    assert!(send.span.parent_span_id.is_empty());
    let deliver = &named("deliver").context("no deliver")?.span;
    assert_eq!(attribute(&deliver.attributes, "carillon.seq"), "1");
    let replicate = &named("replicate").context("no replicate")?.span;
    assert!(send.span.start_time_unix_nano <= replicate.start_time_unix_nano);
    assert!(replicate.end_time_unix_nano <= send.span.end_time_unix_nano);
    for ReceivedSpan { span, .. } in &seen {
        assert_eq!(span.trace_id, send.span.trace_id);
        if span.name != "send" {
            assert_eq!(span.parent_span_id, send.span.span_id, "{}", span.name);
        }
        assert!(span.start_time_unix_nano <= span.end_time_unix_nano);
    }
    let is_bobs = |seen: &ReceivedSpan| seen.span.name == "push" && seen.node == "2";
    if !seen.iter().any(is_bobs) {
        spans.find("push at bob's node", is_bobs).await?;
    }

    // A repeated send belongs to the same trace.
    let again = alice.say(&to_bob, "m1", "hello").await?;
    assert!(again.duplicate);
    let is_again = |seen: &ReceivedSpan| {
        seen.span.trace_id == send.span.trace_id
            && attribute(&seen.span.attributes, "carillon.duplicate") == "true"
    };
    let again = spans.find("second try", is_again).await?;
    assert_eq!(again.span.parent_span_id, send.span.span_id);

    // Unary sends are traced like sends on a stream, and so are rejected sends.
    let mut calls = chat(&addresses[2])?;
    let request = |conversation: &str| send_request(conversation, "m2", text("by call"));
    let sent = calls
        .send_message(as_user("alice", request(&to_bob)))
        .await?;
    let is_call = |seen: &ReceivedSpan| is_send_of(seen, sent.get_ref().seq);
    assert_eq!(spans.find("call", is_call).await?.node, "3");
    let rejected = calls
        .send_message(as_user("alice", request("nowhere")))
        .await;
    let reason = error_summary(&rejected.expect_err("there is no such group")).reason;
    let is_rejection =
        |seen: &ReceivedSpan| attribute(&seen.span.attributes, "error.type") == reason;
    let rejected = spans.find("rejection", is_rejection).await?;
    let status = rejected.span.status.context("no status")?;
    assert_eq!(status.code(), StatusCode::Error);

    // A call continues its caller's trace, and the trace of its message links to it.
    let mut request = as_user("alice", send_request(&to_bob, "m3", text("traced")));
    let traceparent = format!("00-{}-{}-01", "ab".repeat(16), "cd".repeat(8));
    request
        .metadata_mut()
        .insert("traceparent", traceparent.parse()?);
    let sent = calls.send_message(request).await?;
    let request_id = sent.metadata().get("x-request-id").context("no id")?;
    let is_send = |seen: &ReceivedSpan| is_send_of(seen, sent.get_ref().seq);
    let send = spans.find("traced send", is_send).await?.span;
    let is_callers = |seen: &ReceivedSpan| seen.span.trace_id == [0xab_u8; 16];
    let call = spans.find("traced call", is_callers).await?.span;
    assert_eq!(call.name, "SendMessage");
    assert_eq!(call.parent_span_id, [0xcd_u8; 8]);
    assert_eq!(
        attribute(&call.attributes, "carillon.request_id"),
        request_id.to_str()?
    );
    assert_eq!(send.links[0].span_id, call.span_id);
    assert!(spans_counted(&cluster, 1, "exported").await? > 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unreachable_trace_collector_does_not_block_sends() -> Result<()> {
    // No collector listens on this port.
    let nowhere = TcpListener::bind("127.0.0.1:0").await?.local_addr()?;
    let mut cluster = Cluster::start(traced(nowhere)).await?;
    let address = cluster.client_addresses()[0].clone();
    let (mut alice, _) = Session::open(&address, "alice", "phone", None).await?;
    let to_bob = direct_id("alice", "bob");
    for number in 0..50 {
        alice.say(&to_bob, &format!("m{number}"), "hello").await?;
    }
    eventually(METRIC_LIMIT, async || {
        let lost = spans_counted(&cluster, 1, "failed").await?;
        ensure!(lost > 0, "the metric does not count lost spans");
        Ok(())
    })
    .await?;
    alice.say(&to_bob, "last", "hello").await?;
    drop(alice);
    cluster.stop_gracefully(1).await?;
    ensure!(!cluster.node(1).is_up());
    Ok(())
}
