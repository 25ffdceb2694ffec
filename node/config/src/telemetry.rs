//! The sections for logs and traces.

use serde::Deserialize;
use tracing_subscriber::filter::{Directive, EnvFilter, ParseError};

/// Logs.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Logging {
    /// A tracing filter, for example `info,carillon=debug`. Default:
    /// `info,openraft=error,openraft::raft::raft_inner=off`.
    pub filter: String,
    /// `text` or `json`. Default: `text`.
    pub format: LogFormat,
}

impl Logging {
    /// Parses the filter, with `debug` in place of `trace`. The program has no such events, and
    /// `EnvFilter` would warn about that with `eprintln!`, which panics on a closed pipe.
    ///
    /// # Errors
    /// When a directive is invalid.
    pub fn env_filter(&self) -> Result<EnvFilter, ParseError> {
        let mut directives = Vec::new();
        for directive in self.filter.split(',').filter(|text| !text.is_empty()) {
            let directive = directive.parse::<Directive>()?.to_string();
            directives.push(match directive.strip_suffix("trace") {
                Some(target) => format!("{target}debug"),
                None => directive,
            });
        }
        EnvFilter::try_new(directives.join(","))
    }
}

impl Default for Logging {
    fn default() -> Self {
        Self {
            // That module logs an error for each message to a replica that has stopped in order.
            filter: "info,openraft=error,openraft::raft::raft_inner=off".to_owned(),
            format: LogFormat::Text,
        }
    }
}

/// Format of the logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// OpenTelemetry traces of messages. Use the same values on all nodes, or traces have gaps.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct TracingConfig {
    /// Address of a collector that accepts OTLP over gRPC, `http://HOST:PORT`. Default: none; there
    /// are no traces.
    pub otlp_endpoint: Option<String>,
    /// Share of the messages to trace, 0 to 1. Default: 0.001.
    pub sample_ratio: f64,
}

impl Default for TracingConfig {
    fn default() -> Self {
        Self {
            otlp_endpoint: None,
            sample_ratio: 0.001,
        }
    }
}
