//! Metrics of the gateway, registered once and shared. Labels are static, so the number of series
//! is bounded.

use std::time::Duration;

use carillon_proto::errors::code_name;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use tonic::Code;

/// Timeouts of calls with a shorter deadline than this do not count as server errors.
const FAIR_TIMEOUT: Duration = Duration::from_secs(1);

/// The gateway's metrics.
#[derive(Debug)]
pub struct GatewayMetrics {
    pub(super) sessions: Gauge,
    pub(super) deliveries: Counter,
    /// Room messages that newer ones replaced in a stream's queue.
    pub(super) skipped: Counter,
    pub(super) bytes_out: Counter,
    /// The outcomes of sends. They are looked up once, because they are counted for each message.
    pub(super) sends_stored: Counter,
    pub(super) sends_duplicate: Counter,
    pub(super) sends_failed: Counter,
    sends: Family<SendLabels, Counter>,
    resyncs: Family<ResyncLabels, Counter>,
    disconnects: Family<DisconnectLabels, Counter>,
    calls: Family<CallLabels, Counter>,
    calls_answered: Counter,
    /// Sends and calls that failed because of the server, not the client.
    server_errors: Counter,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct SendLabels {
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResyncLabels {
    reason: &'static str,
}

/// Why entries were left out of a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ResyncReason {
    SlowConsumer,
    Gap,
}

impl ResyncReason {
    const fn label(self) -> &'static str {
        match self {
            Self::SlowConsumer => "slow_consumer",
            Self::Gap => "gap",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct DisconnectLabels {
    reason: &'static str,
}

/// Why the server ended a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DisconnectReason {
    Replaced,
    Draining,
    HeartbeatTimeout,
    ProtocolError,
    CredentialInvalid,
    DeviceRemoved,
}

impl DisconnectReason {
    const fn label(self) -> &'static str {
        match self {
            Self::Replaced => "replaced",
            Self::Draining => "draining",
            Self::HeartbeatTimeout => "heartbeat_timeout",
            Self::ProtocolError => "protocol_error",
            Self::CredentialInvalid => "credential_invalid",
            Self::DeviceRemoved => "device_removed",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CallLabels {
    method: &'static str,
    code: &'static str,
}

impl Default for GatewayMetrics {
    fn default() -> Self {
        let sends = Family::<SendLabels, Counter>::default();
        Self {
            sessions: Gauge::default(),
            deliveries: Counter::default(),
            skipped: Counter::default(),
            bytes_out: Counter::default(),
            sends_stored: sends.get_or_create_owned(&SendLabels { outcome: "stored" }),
            sends_duplicate: sends.get_or_create_owned(&SendLabels {
                outcome: "duplicate",
            }),
            sends_failed: sends.get_or_create_owned(&SendLabels { outcome: "failed" }),
            sends,
            resyncs: Family::default(),
            disconnects: Family::default(),
            calls: Family::default(),
            calls_answered: Counter::default(),
            server_errors: Counter::default(),
        }
    }
}

impl GatewayMetrics {
    /// Registers all metrics with the prefix `gateway`.
    pub fn register(&self, registry: &mut Registry) {
        let registry = registry.sub_registry_with_prefix("gateway");
        registry.register("sessions", "Open Connect streams", self.sessions.clone());
        registry.register(
            "sends",
            "Messages sent on streams, by outcome",
            self.sends.clone(),
        );
        registry.register(
            "deliveries",
            "Inbox entries queued to streams",
            self.deliveries.clone(),
        );
        registry.register(
            "room_messages_skipped",
            "Room messages left out of streams that were read too slowly",
            self.skipped.clone(),
        );
        registry.register(
            "resyncs",
            "Resync frames sent to clients, by reason",
            self.resyncs.clone(),
        );
        registry.register(
            "disconnects",
            "Streams ended by the server, by reason",
            self.disconnects.clone(),
        );
        registry.register(
            "calls",
            "Unary calls, by method and status code",
            self.calls.clone(),
        );
        registry.register_with_unit(
            "out",
            "Data written to streams, in bytes",
            Unit::Bytes,
            self.bytes_out.clone(),
        );
        registry.register(
            "server_errors",
            "Sends and unary calls that failed because of the server",
            self.server_errors.clone(),
        );
    }

    /// The number of messages sent on this node's streams and stored.
    pub fn sends_stored(&self) -> u64 {
        self.sends_stored.get()
    }

    /// The number of inbox entries queued to streams.
    pub fn deliveries(&self) -> u64 {
        self.deliveries.get()
    }

    /// The number of answered sends and calls, including errors.
    pub fn requests(&self) -> u64 {
        let sends = [
            &self.sends_stored,
            &self.sends_duplicate,
            &self.sends_failed,
        ];
        sends.map(Counter::get).iter().sum::<u64>() + self.calls_answered.get()
    }

    /// The number of sends and calls that failed because of the server, not the client.
    pub fn server_errors(&self) -> u64 {
        self.server_errors.get()
    }

    /// Counts a failed send or call.
    pub(super) fn failed(&self, code: Code) {
        if is_server_error(code) {
            self.server_errors.inc();
        }
    }

    /// Counts a request that was rejected because its shard does not answer. Its status code
    /// alone does not count as a server error.
    pub(super) fn shard_unreachable(&self) {
        self.server_errors.inc();
    }

    pub(super) fn resync(&self, reason: ResyncReason) {
        let reason = reason.label();
        self.resyncs.get_or_create(&ResyncLabels { reason }).inc();
    }

    pub(super) fn disconnect(&self, reason: DisconnectReason) {
        let reason = reason.label();
        self.disconnects
            .get_or_create(&DisconnectLabels { reason })
            .inc();
    }

    /// Counts a call. `method` is a method of the service, `timeout` the caller's deadline.
    pub(super) fn call(&self, method: &'static str, code: Code, timeout: Option<Duration>) {
        self.calls_answered.inc();
        let was_hurried = timeout.is_some_and(|timeout| timeout < FAIR_TIMEOUT);
        if code != Code::DeadlineExceeded || !was_hurried {
            self.failed(code);
        }
        self.calls
            .get_or_create(&CallLabels {
                method,
                code: code_name(code),
            })
            .inc();
    }
}

/// Whether a status code means that this node or a shard failed. `UNAVAILABLE` does not: a node
/// that is shutting down returns it too.
const fn is_server_error(code: Code) -> bool {
    matches!(
        code,
        Code::Internal | Code::Unknown | Code::DataLoss | Code::DeadlineExceeded
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_are_exported_by_name() {
        let metrics = GatewayMetrics::default();
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        metrics.sends_stored.inc();
        metrics.resync(ResyncReason::SlowConsumer);
        metrics.disconnect(DisconnectReason::Replaced);
        metrics.call("SendMessage", Code::NotFound, None);
        metrics.call("Sync", Code::Internal, None);
        assert_eq!((metrics.requests(), metrics.server_errors()), (3, 1));
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry)
            .expect("writing to a string cannot fail");
        for line in [
            "gateway_sessions 0",
            "gateway_sends_total{outcome=\"stored\"} 1",
            "gateway_resyncs_total{reason=\"slow_consumer\"} 1",
            "gateway_disconnects_total{reason=\"replaced\"} 1",
            "gateway_calls_total{method=\"SendMessage\",code=\"NOT_FOUND\"} 1",
            "gateway_out_bytes_total 0",
            "gateway_server_errors_total 1",
        ] {
            assert!(text.contains(line), "{line} in\n{text}");
        }
    }

    #[test]
    fn short_deadline_is_not_a_server_error() {
        let metrics = GatewayMetrics::default();
        for (timeout_ms, errors) in [(Some(5), 0), (Some(3_000), 1), (None, 2)] {
            let timeout = timeout_ms.map(Duration::from_millis);
            metrics.call("Sync", Code::DeadlineExceeded, timeout);
            assert_eq!(metrics.server_errors(), errors, "{timeout:?}");
        }
    }
}
