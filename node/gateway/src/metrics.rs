//! Metrics of the gateway, registered once and shared. Labels are static, so the number of series
//! is bounded.
//!
//! Errors fall into three classes. A *rejection* is the client's fault, or only sends it elsewhere.
//! A *failure* is a valid request that the cluster could not serve, and counts against its
//! availability. A *server error* is a failure that suggests a defect. A send counts the same
//! whether it came as a frame or as the call `SendMessage`.

use std::time::Duration;

use carillon_control::streams::RedirectReason;
use carillon_metrics::{Counter, Family, Gauge, metrics};
use carillon_process::disk;
use carillon_proto::errors::{Reason, code_name};
use carillon_proto::v1::RequestError;
use carillon_telemetry::metrics::DurationHistogram;
use tonic::Code;

/// Timeouts of calls with a shorter deadline than this do not count as server errors. Otherwise any
/// client could cause such errors with a tiny deadline.
const FAIR_TIMEOUT: Duration = Duration::from_secs(1);
/// The unary call that also counts as a send.
const SEND_METHOD: &str = "SendMessage";
/// The call that may wait for new entries. It reports its own duration, without the wait.
pub(super) const SYNC_METHOD: &str = "Sync";
/// The limits that protect a shard or a disk. Unlike the limits of a user, a client cannot avoid
/// them.
const CAPACITY_LIMITS: [&str; 7] = [
    disk::RESERVE_LIMIT,
    "proposals_waiting_max",
    "searches_waiting_max",
    "shard_bytes_in_flight_max",
    "shard_operations_in_flight_max",
    carillon_routing::router::SEND_LIMIT,
    carillon_routing::throttles::DELIVERY_LAG_LIMIT,
];

metrics! {
    /// The gateway's metrics.
    pub struct GatewayMetrics {
        pub(super) sessions: Gauge = ("gateway_sessions", "Open Connect streams");
        pub(super) streams_waiting: Gauge = ("gateway_streams_waiting",
            "New streams that wait for their start");
        sends: Family<Counter> = ("gateway_sends",
            "Messages sent on streams or with SendMessage, by outcome", ["outcome"]);
        pub(super) send_duration: DurationHistogram = ("gateway_send_duration_seconds",
            "Time from the receipt of a message to its acknowledgement, in seconds");
        pub(super) deliveries: Counter = ("gateway_deliveries", "Inbox entries queued to streams");
        pub(super) delivery_duration: DurationHistogram = ("gateway_delivery_duration_seconds",
            "Time from the proposal of a message until it is queued to a recipient's streams, in seconds");
        pub(super) live_messages: Counter = ("gateway_live_messages",
            "Live messages queued to streams");
        pub(super) skipped: Counter = ("gateway_room_messages_skipped",
            "Room messages left out of streams that were read too slowly");
        pub(super) filter_reports_dropped: Counter = ("gateway_filter_reports_dropped",
            "Reports of filters that were dropped, because of the daily limit for their user or a failure");
        pub(super) late_reviews_dropped: Counter = ("gateway_late_reviews_dropped",
            "Texts that were accepted without a review, and that get no late review");
        resyncs: Family<Counter> = ("gateway_resyncs",
            "Resync frames sent to clients, by reason", ["reason"]);
        disconnects: Family<Counter> = ("gateway_disconnects",
            "Streams ended by the server, without redirects, by reason", ["reason"]);
        redirects: Family<Counter> = ("gateway_redirects",
            "Streams sent to another node, by reason", ["reason"]);
        calls: Family<Counter, 2> = ("gateway_calls",
            "Unary calls, by method and status code", ["method", "code"]);
        calls_failed: Counter = ("gateway_calls_failed",
            "Unary calls that the cluster could not serve");
        call_duration: Family<DurationHistogram> = ("gateway_call_duration_seconds",
            "Duration of a successful unary call without the wait of Sync, by method, in seconds",
            ["method"]);
        pub(super) bytes_out: Counter = ("gateway_out_bytes", "Data written to streams, in bytes");
        pub(super) audit_records: Counter = ("gateway_audit_records",
            "Audit records that this node has begun");
        pub(super) audit_records_unstored: Counter = ("gateway_audit_records_unstored",
            "Audit records that this node has logged, but could not store");
        // These suggest a defect, not overload or the failure of another service. The operator
        // judges a new release by them.
        server_errors: Counter = ("gateway_server_errors",
            "Sends and unary calls that failed because of the server");
    }
    unregistered {
        sends_stored: Counter = sends.with(["stored"]);
        sends_duplicate: Counter = sends.with(["duplicate"]);
        sends_rejected: Counter = sends.with(["rejected"]);
        sends_failed: Counter = sends.with(["failed"]);
        // Calls other than sends.
        calls_answered: Counter = Counter::default();
    }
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

/// Why the server ended a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DisconnectReason {
    Replaced,
    Draining,
    HeartbeatTimeout,
    ProtocolError,
    CredentialInvalid,
    DeviceRemoved,
    HistoryChanged,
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
            Self::HistoryChanged => "history_changed",
        }
    }
}

impl GatewayMetrics {
    /// The number of messages that were sent to this node and stored.
    pub fn sends_stored(&self) -> u64 {
        self.sends_stored.get()
    }

    /// The number of inbox entries queued to streams.
    pub fn deliveries(&self) -> u64 {
        self.deliveries.get()
    }

    /// The times until sends were acknowledged.
    pub fn send_duration(&self) -> &DurationHistogram {
        &self.send_duration
    }

    /// The times until messages were queued to streams.
    pub fn delivery_duration(&self) -> &DurationHistogram {
        &self.delivery_duration
    }

    /// The number of answered sends and calls, including errors.
    pub fn requests(&self) -> u64 {
        let sends = [
            &self.sends_stored,
            &self.sends_duplicate,
            &self.sends_rejected,
            &self.sends_failed,
        ];
        sends.map(Counter::get).iter().sum::<u64>() + self.calls_answered.get()
    }

    /// The number of sends and calls that failed because of the server, not the client.
    pub fn server_errors(&self) -> u64 {
        self.server_errors.get()
    }

    /// Counts an acknowledged send.
    pub(super) fn send_acknowledged(&self, is_duplicate: bool) {
        if is_duplicate {
            self.sends_duplicate.inc()
        } else {
            self.sends_stored.inc()
        };
    }

    /// Counts a send that gets an error. `timeout` is the caller's deadline.
    pub(super) fn send_error(&self, error: &RequestError, timeout: Option<Duration>) {
        if is_failure(error, timeout) {
            self.sends_failed.inc()
        } else {
            self.sends_rejected.inc()
        };
        self.count_server_error(error, timeout);
    }

    fn count_server_error(&self, error: &RequestError, timeout: Option<Duration>) {
        if is_server_error(error, timeout) {
            self.server_errors.inc();
        }
    }

    pub(super) fn resync(&self, reason: ResyncReason) {
        self.resyncs.with([reason.label()]).inc();
    }

    pub(super) fn disconnect(&self, reason: DisconnectReason) {
        self.disconnects.with([reason.label()]).inc();
    }

    pub(super) fn redirect(&self, reason: RedirectReason) {
        let reason = match reason {
            RedirectReason::Balance => "balance",
            RedirectReason::Proximity => "proximity",
            RedirectReason::Canary => "canary",
        };
        self.redirects.with([reason]).inc();
    }

    /// Counts a successful call. The handler of a send counts its outcome, which only it knows.
    pub(super) fn call_succeeded(&self, method: &'static str, took: Duration) {
        self.count_call(method, Code::Ok);
        if method == SEND_METHOD {
            // 1 is the number of events that took this long.
            self.send_duration.observe(took, 1);
        }
        if method != SYNC_METHOD {
            self.call_took(method, took);
        }
    }

    /// Records the duration of a successful call.
    pub(super) fn call_took(&self, method: &'static str, took: Duration) {
        self.call_duration.with([method]).observe(took, 1);
    }

    /// Counts a call that gets an error. `timeout` is the caller's deadline.
    pub(super) fn call_error(
        &self,
        method: &'static str,
        error: &RequestError,
        timeout: Option<Duration>,
    ) {
        self.count_call(method, Code::from_i32(error.code));
        if is_failure(error, timeout) {
            self.calls_failed.inc();
        }
        match method {
            SEND_METHOD => self.send_error(error, timeout),
            _ => self.count_server_error(error, timeout),
        }
    }

    fn count_call(&self, method: &'static str, code: Code) {
        // `requests` adds the sends by their outcomes, and must not count this call twice.
        if method != SEND_METHOD {
            self.calls_answered.inc();
        }
        self.calls.with([method, code_name(code)]).inc();
    }
}

/// Whether an error means that this node or a shard failed. `timeout` is `None` if the caller has
/// set no deadline.
fn is_server_error(error: &RequestError, timeout: Option<Duration>) -> bool {
    match Code::from_i32(error.code) {
        Code::Internal | Code::Unknown | Code::DataLoss => true,
        Code::DeadlineExceeded => timeout.is_none_or(|timeout| timeout >= FAIR_TIMEOUT),
        _ => error.reason == Reason::NoLeader.name(),
    }
}

/// Whether the cluster could not serve a valid request. Such errors use up the error budget. A
/// drain, a standby or a split only sends the client elsewhere.
fn is_failure(error: &RequestError, timeout: Option<Duration>) -> bool {
    let unavailable = [
        Reason::Overloaded,
        Reason::FiltersUnavailable,
        Reason::ReviewUnavailable,
        Reason::MediaUnavailable,
        Reason::ColdTierUnavailable,
        Reason::SegmentLost,
    ];
    let limit = error.metadata.get("limit");
    is_server_error(error, timeout)
        || unavailable
            .map(Reason::name)
            .contains(&error.reason.as_str())
        || limit.is_some_and(|limit| CAPACITY_LIMITS.contains(&limit.as_str()))
}

#[cfg(test)]
mod tests {
    use carillon_api::error::Failure;

    use super::*;

    fn error(reason: Reason) -> RequestError {
        Failure::new(reason, "").into_request_error(0)
    }

    #[test]
    fn metrics_are_exported_by_name() {
        let mut registry = carillon_metrics::Registry::default();
        let metrics = GatewayMetrics::register(&mut registry);
        metrics.send_acknowledged(false);
        metrics.call_succeeded("SendMessage", Duration::from_millis(30));
        metrics.resync(ResyncReason::SlowConsumer);
        metrics.disconnect(DisconnectReason::Replaced);
        metrics.call_error("SendMessage", &error(Reason::ConversationNotFound), None);
        metrics.call_error("Sync", &error(Reason::Internal), None);
        assert_eq!((metrics.requests(), metrics.server_errors()), (3, 1));
        let mut text = String::new();
        carillon_metrics::encode(&mut text, &registry).expect("writing to a string cannot fail");
        assert!(!text.contains("gateway_redirects"), "it has no series");
        for line in [
            "gateway_sessions 0",
            "gateway_sends_total{outcome=\"stored\"} 1",
            "gateway_resyncs_total{reason=\"slow_consumer\"} 1",
            "gateway_disconnects_total{reason=\"replaced\"} 1",
            "gateway_calls_total{method=\"SendMessage\",code=\"NOT_FOUND\"} 1",
            "gateway_sends_total{outcome=\"rejected\"} 1",
            "gateway_calls_failed_total 1",
            "gateway_send_duration_seconds_bucket{le=\"0.05\"} 1",
            "gateway_call_duration_seconds_count{method=\"SendMessage\"} 1",
            "gateway_delivery_duration_seconds_count 0",
            "gateway_out_bytes_total 0",
            "gateway_server_errors_total 1",
        ] {
            assert!(text.contains(line), "{line} in\n{text}");
        }
    }

    #[test]
    fn only_errors_of_the_cluster_are_failures() {
        let limited = |limit| Failure::rate_limited(limit, 1, 2).into_request_error(0);
        assert!(is_failure(&error(Reason::NoLeader), None));
        assert!(is_failure(&error(Reason::Overloaded), None));
        assert!(is_failure(&limited(disk::RESERVE_LIMIT), None));
        assert!(!is_failure(&limited("sends_in_flight_max"), None));
        assert!(!is_failure(&error(Reason::Draining), None));
        assert!(!is_failure(&error(Reason::Muted), None));
    }

    #[test]
    fn wait_of_sync_is_not_measured() {
        let metrics = GatewayMetrics::default();
        metrics.call_succeeded(SYNC_METHOD, Duration::from_secs(30));
        assert_eq!(
            metrics.call_duration.with([SYNC_METHOD]).counts().count(),
            0
        );
    }

    #[test]
    fn short_deadline_is_not_a_server_error() {
        let metrics = GatewayMetrics::default();
        for (timeout_ms, errors) in [(Some(5), 0), (Some(3_000), 1), (None, 2)] {
            let timeout = timeout_ms.map(Duration::from_millis);
            metrics.call_error("Sync", &error(Reason::Timeout), timeout);
            assert_eq!(metrics.server_errors(), errors, "{timeout:?}");
        }
    }
}
