//! Exports the path of a sample of messages as OpenTelemetry spans.
//!
//! The path has four *stages*, often on different nodes: send, replicate, deliver (to the inboxes)
//! and push (to the streams). The send is the root span, and the others are its children.
//!
//! Messages carry no trace context. The trace id, the id of the root span and the sampling decision
//! derive from the message id, so all nodes agree without communication. An unsampled message costs
//! one hash at each stage. A span is created when its stage has ended.
//!
//! A call can also have a span in its caller's trace. The span of its send links to that one.
//!
//! Owner of the state: the queue of the batch processor, which is drained by its own thread.
//! Invariants: no task waits for a span; spans that do not fit into the queue are dropped and
//! counted.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use carillon_config::Config;
use carillon_metrics::{Counter, Family, Registry, metrics};
use carillon_types::ids::{MessageId, Seq, ShardId};
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::{
    Link, SpanContext, SpanId, SpanKind, Status, TraceContextExt as _, TraceFlags, TraceId,
    TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{ExporterBuildError, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SpanData, SpanEvents, SpanExporter, SpanLinks,
    SpanProcessor,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Maximum number of spans in the queue.
const QUEUE_SPANS_MAX: usize = 8_192;
/// Maximum number of spans in one export.
const BATCH_SPANS_MAX: usize = 512;
/// Maximum delay of a span while a batch fills.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of an export. Its spans are lost after that.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node that stops waits for the last export.
const LAST_EXPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The random part of a trace id in W3C Trace Context level 2: its last 56 bits. OpenTelemetry's
/// consistent probability sampling selects traces at or above a threshold. So a collector with a
/// lower rate keeps whole traces.
const RANDOM_BITS: u32 = 56;
const RANDOM_MASK: u64 = (1 << RANDOM_BITS) - 1;

metrics! {
    struct Metrics {
        spans: Family<Counter> = ("trace_spans", "Trace spans, by outcome", ["outcome"]);
    }
}

/// Selects the sampled messages and derives their trace ids, equally on all nodes.
#[derive(Debug, Clone, Copy)]
struct Sampler {
    /// Traces whose random part is below this are not sampled.
    threshold: u64,
    /// Derived from the cluster's name, so that traces of two clusters differ.
    seed: u64,
}

impl Sampler {
    fn new(cluster: &str, sample_ratio: f64) -> Self {
        let unsampled = (1.0 - sample_ratio.clamp(0.0, 1.0)) * (1u64 << RANDOM_BITS) as f64;
        Self {
            // From 0 to 2^56, with the precision of a float.
            threshold: unsampled as u64,
            seed: xxh3_64_with_seed(cluster.as_bytes(), 0),
        }
    }

    /// The trace id of a message if it is sampled: the message id, followed by the random part.
    fn trace(&self, message: MessageId) -> Option<TraceId> {
        let random = xxh3_64_with_seed(&message.0.to_be_bytes(), self.seed);
        (random & RANDOM_MASK >= self.threshold).then(|| trace_id(message.0, random))
    }

    /// The id of the root span, which represents the send.
    fn root(&self, message: MessageId) -> SpanId {
        // Another seed than in `trace` makes the two ids independent. The span id 0 is invalid.
        let hash = xxh3_64_with_seed(&message.0.to_be_bytes(), self.seed.wrapping_add(1));
        SpanId::from_bytes(hash.max(1).to_be_bytes())
    }
}

fn trace_id(high: u64, low: u64) -> TraceId {
    TraceId::from_bytes((u128::from(high) << 64 | u128::from(low)).to_be_bytes())
}

fn random_span() -> SpanId {
    SpanId::from_bytes(rand::random::<u64>().max(1).to_be_bytes())
}

tokio::task_local! {
    /// The span of the call that this task runs.
    static CALL: CallSpan;
}

/// The span of a call in its caller's trace.
#[derive(Debug, Clone, Copy)]
pub struct CallSpan {
    /// The caller's trace.
    pub trace: TraceId,
    /// Whether the caller records that trace. The gateway clears it beyond its limit of spans, and
    /// exports the call only if it is set. The [`Tracer`] does not check it.
    pub is_sampled: bool,
    parent: SpanId,
    span: SpanId,
}

impl CallSpan {
    /// Creates a child of the span in a `traceparent` header, if that is valid.
    pub fn below(traceparent: &str) -> Option<Self> {
        let headers = HashMap::from([("traceparent".to_owned(), traceparent.to_owned())]);
        let context = TraceContextPropagator::new().extract(&headers);
        let parent = context.span().span_context().clone();
        parent.is_valid().then(|| Self {
            trace: parent.trace_id(),
            is_sampled: parent.is_sampled(),
            parent: parent.span_id(),
            span: random_span(),
        })
    }

    /// Runs the call. The spans that end in it link to this one.
    pub fn scope<F: Future>(self, call: F) -> impl Future<Output = F::Output> {
        CALL.scope(self, call)
    }
}

fn sampled(trace: TraceId, span: SpanId) -> SpanContext {
    SpanContext::new(trace, span, TraceFlags::SAMPLED, false, TraceState::NONE)
}

/// A completed call, or stage in the path of a message.
struct Stage {
    name: &'static str,
    kind: SpanKind,
    trace: TraceId,
    span: SpanId,
    parent: SpanId,
    began: Instant,
    status: Status,
    attributes: Vec<KeyValue>,
}

/// Exports the path of a sample of messages as OpenTelemetry spans.
#[derive(Debug)]
pub struct Tracer {
    sampler: Sampler,
    processor: BatchSpanProcessor,
    scope: InstrumentationScope,
    /// Number of spans that are neither exported nor lost.
    waiting: Arc<AtomicUsize>,
    dropped: Counter,
}

impl Tracer {
    /// Starts the exporter; returns `None` if no endpoint is configured. Must be called within the
    /// async runtime.
    ///
    /// # Errors
    /// When the endpoint is not a valid address.
    pub fn start(
        config: &Config,
        registry: &mut Registry,
    ) -> Result<Option<Arc<Self>>, ExporterBuildError> {
        let Some(endpoint) = &config.tracing.otlp_endpoint else {
            return Ok(None);
        };

        let exporter = opentelemetry_otlp::SpanExporter::builder()
            .with_tonic()
            .with_endpoint(endpoint)
            .with_timeout(EXPORT_TIMEOUT)
            .build()?;
        let spans = Metrics::register(registry).spans;
        let waiting = Arc::<AtomicUsize>::default();
        let counter = |outcome| spans.with([outcome]);
        let exporter = CountingExporter {
            exporter,
            waiting: waiting.clone(),
            exported: counter("exported"),
            failed: counter("failed"),
        };

        let batches = BatchConfigBuilder::default()
            .with_max_queue_size(QUEUE_SPANS_MAX)
            .with_max_export_batch_size(BATCH_SPANS_MAX)
            .with_scheduled_delay(BATCH_INTERVAL)
            .build();
        let mut processor = BatchSpanProcessor::builder(exporter)
            .with_batch_config(batches)
            .build();
        processor.set_resource(
            &Resource::builder()
                .with_service_name("carillon-node")
                .with_attributes([
                    KeyValue::new("service.namespace", config.cluster_name.clone()),
                    KeyValue::new("service.instance.id", config.node_id.to_string()),
                    KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
                    KeyValue::new("carillon.zone", config.placement.zone.clone()),
                ])
                .build(),
        );

        tracing::info!(
            endpoint,
            sample_ratio = config.tracing.sample_ratio,
            "message tracing enabled"
        );
        Ok(Some(Arc::new(Self {
            sampler: Sampler::new(&config.cluster_name, config.tracing.sample_ratio),
            processor,
            scope: InstrumentationScope::builder("carillon").build(),
            waiting,
            dropped: counter("dropped"),
        })))
    }

    /// Records an answered call. `reason` is that of its error.
    pub fn called(
        &self,
        call: CallSpan,
        method: &'static str,
        request_id: &str,
        began: Instant,
        reason: Option<&str>,
    ) {
        let mut attributes = vec![KeyValue::new("carillon.request_id", request_id.to_owned())];
        attributes.extend(reason.map(|reason| KeyValue::new("error.type", reason.to_owned())));
        self.queue_span(Stage {
            name: method,
            kind: SpanKind::Server,
            trace: call.trace,
            span: call.span,
            parent: call.parent,
            began,
            status: reason.map_or(Status::Unset, |reason| Status::error(reason.to_owned())),
            attributes,
        });
    }

    /// Records a successful send: the message is stored. A duplicate adds a span for the retry.
    pub fn sent(&self, message: MessageId, seq: Seq, began: Instant, duplicate: bool) {
        let Some(trace) = self.sampler.trace(message) else {
            return;
        };
        let root = self.sampler.root(message);
        // Only the first send has the root's id: a trace must not have two spans with one id.
        let (span, parent) = if duplicate {
            (random_span(), root)
        } else {
            (root, SpanId::INVALID)
        };
        self.queue_span(Stage {
            name: "send",
            kind: SpanKind::Server,
            trace,
            span,
            parent,
            began,
            status: Status::Unset,
            attributes: vec![
                KeyValue::new("carillon.seq", seq.0 as i64),
                KeyValue::new("carillon.duplicate", duplicate),
            ],
        });
    }

    /// Records a rejected send. It has no message, so it gets a trace of its own.
    pub fn rejected(&self, began: Instant, reason: &str) {
        // The random id makes rejected sends as likely to be sampled as messages.
        let message = MessageId(rand::random());
        let Some(trace) = self.sampler.trace(message) else {
            return;
        };
        self.queue_span(Stage {
            name: "send",
            kind: SpanKind::Server,
            trace,
            span: self.sampler.root(message),
            parent: SpanId::INVALID,
            began,
            status: Status::error(reason.to_owned()),
            attributes: vec![KeyValue::new("error.type", reason.to_owned())],
        });
    }

    /// Records that a shard's leader has applied the message, after a quorum stored it on disk.
    pub fn replicated(&self, shard: ShardId, message: MessageId, proposed: Instant) {
        self.stage("replicate", SpanKind::Internal, message, proposed, || {
            vec![KeyValue::new("carillon.shard", i64::from(shard.0))]
        });
    }

    /// Records that a quorum has stored the message in the inboxes of a shard's users.
    pub fn delivered(
        &self,
        shard: ShardId,
        message: MessageId,
        seq: Seq,
        proposed: Instant,
        users: usize,
    ) {
        self.stage("deliver", SpanKind::Internal, message, proposed, || {
            vec![
                KeyValue::new("carillon.shard", i64::from(shard.0)),
                KeyValue::new("carillon.seq", seq.0 as i64),
                KeyValue::new("carillon.users", users as i64),
            ]
        });
    }

    /// Records that the message was queued for the streams of this node's users.
    pub fn pushed(&self, message: MessageId, began: Instant, users: usize) {
        self.stage("push", SpanKind::Producer, message, began, || {
            vec![KeyValue::new("carillon.users", users as i64)]
        });
    }

    /// Records a child of the message's root span. Only a sampled message builds its attributes.
    fn stage(
        &self,
        name: &'static str,
        kind: SpanKind,
        message: MessageId,
        began: Instant,
        attributes: impl FnOnce() -> Vec<KeyValue>,
    ) {
        let Some(trace) = self.sampler.trace(message) else {
            return;
        };
        self.queue_span(Stage {
            name,
            kind,
            trace,
            span: random_span(),
            parent: self.sampler.root(message),
            began,
            status: Status::Unset,
            attributes: attributes(),
        });
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "traces must match the machine's logs"
    )]
    fn queue_span(&self, stage: Stage) {
        // The processor would drop a span without counting it if its queue is full. `waiting` is at
        // least the length of that queue, so this check drops and counts the span first.
        if self.waiting.fetch_add(1, Ordering::Relaxed) >= QUEUE_SPANS_MAX {
            self.waiting.fetch_sub(1, Ordering::Relaxed);
            self.dropped.inc();
            return;
        }

        let end_time = SystemTime::now();
        let mut links = SpanLinks::default();
        // Link to the call that this task runs. Outside of a traced call there is none.
        let call = CALL.try_with(|call| Link::with_context(sampled(call.trace, call.span)));
        links.links.extend(call.ok());
        self.processor.on_end(SpanData {
            span_context: sampled(stage.trace, stage.span),
            parent_span_id: stage.parent,
            parent_span_is_remote: stage.parent != SpanId::INVALID,
            span_kind: stage.kind,
            name: Cow::Borrowed(stage.name),
            start_time: end_time - stage.began.elapsed(),
            end_time,
            attributes: stage.attributes,
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links,
            status: stage.status,
            instrumentation_scope: self.scope.clone(),
        });
    }

    /// Exports the remaining spans. Blocks until done, for at most 2 seconds.
    pub fn stop(&self) {
        if let Err(error) = self.processor.shutdown_with_timeout(LAST_EXPORT_TIMEOUT) {
            tracing::warn!(%error, "cannot export the last trace spans");
        }
    }
}

/// An exporter that counts exported and failed spans.
#[derive(Debug)]
struct CountingExporter<E> {
    exporter: E,
    waiting: Arc<AtomicUsize>,
    exported: Counter,
    failed: Counter,
}

impl<E: SpanExporter> SpanExporter for CountingExporter<E> {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        let exported = self.exporter.export(batch).await;
        self.waiting.fetch_sub(spans, Ordering::Relaxed);
        match &exported {
            Ok(()) => self.exported.inc_by(spans as u64),
            Err(_) => self.failed.inc_by(spans as u64),
        };
        exported
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.exporter.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampling_is_consistent_across_nodes_and_ratios() {
        let all = Sampler::new("prod", 1.0);
        let (some, few) = (Sampler::new("prod", 0.3), Sampler::new("prod", 0.1));
        let none = Sampler::new("prod", 0.0);
        let mut taken = 0;
        for id in (0..10_000).map(|number| MessageId(number << 10)) {
            let trace = all.trace(id).expect("all are taken");
            assert!(none.trace(id).is_none());
            assert!(few.trace(id).is_none_or(|few| few == trace));
            if let Some(some) = some.trace(id) {
                assert_eq!(some, trace);
                taken += 1;
            } else {
                assert!(few.trace(id).is_none());
            }
            assert_eq!(Sampler::new("prod", 1.0).trace(id), Some(trace));
            assert_ne!(Sampler::new("test", 1.0).trace(id), Some(trace));
            assert_eq!(some.root(id), all.root(id));
        }
        assert!((2_700..3_300).contains(&taken), "{taken} of 10000");
    }

    #[test]
    fn trace_id_begins_with_message_id() {
        let id = MessageId(0x0123_4567_89ab_cdef);
        let trace = Sampler::new("prod", 1.0).trace(id).expect("taken");
        assert!(trace.to_string().starts_with("0123456789abcdef"));
    }
}
