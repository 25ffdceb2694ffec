//! Explains errors to users: what failed, why, and what to do.
//!
//! All command-line programs end in `explain`. The outermost message of the error is "what", and
//! its causes are "why". The advice comes from the command (`advised`, `because`), or else from the
//! kind of the client's error.

use std::io::{self, Write};

use carillon_client::ClientError;
use carillon_proto::errors::Reason;

use crate::arguments::Output;
use crate::format::format_time;

/// Part of the HTTP/2 library's error when a node answers an unencrypted connection with TLS.
const TLS_ANSWER: &str = "frame with invalid size";

/// An error message of a command, with advice.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct ErrorWithAdvice {
    message: String,
    advice: String,
}

/// Creates an error with advice, which `explain` prints after `do:`.
pub fn advised(message: impl Into<String>, advice: impl Into<String>) -> anyhow::Error {
    anyhow::Error::new(ErrorWithAdvice {
        message: message.into(),
        advice: advice.into(),
    })
}

/// Adds a message and advice to an error.
pub fn because(
    cause: impl Into<anyhow::Error>,
    message: impl Into<String>,
    advice: impl Into<String>,
) -> anyhow::Error {
    cause.into().context(ErrorWithAdvice {
        message: message.into(),
        advice: advice.into(),
    })
}

/// The error of a resumable command: a second run continues the first. The message advises a
/// repeat, unless the input or the state of the cluster forbids the call: then the cause says what to do.
pub fn interrupted(cause: ClientError, message: &str) -> anyhow::Error {
    let message = match cause {
        ClientError::FailedPrecondition(_) | ClientError::InvalidArgument(_) => message.to_owned(),
        _ => format!("{message}; run the command again"),
    };
    anyhow::Error::new(cause).context(message)
}

/// Writes the error to stderr.
pub fn explain(error: &anyhow::Error, output: Output) {
    let mut causes: Vec<String> = Vec::new();
    for cause in error.chain().map(describe) {
        // Skip a cause that the previous message already contains.
        if !causes.last().is_some_and(|last| last.contains(&cause)) {
            causes.push(cause);
        }
    }

    // A chain has at least the error itself.
    let what = causes.remove(0);
    let why = causes.join(": ");
    let advice = advice_on(error);

    let text = match output {
        Output::Table => {
            let mut text = format!("error: {what}\n");
            if !why.is_empty() {
                text.push_str(&format!("  why: {why}\n"));
            }
            if let Some(advice) = advice {
                text.push_str(&format!("  do:  {advice}\n"));
            }
            text
        }
        Output::Json => {
            let client = error.downcast_ref::<ClientError>();
            let value = serde_json::json!({ "error": {
                "what": what,
                "cause": why,
                "action": advice,
                "reason": client.and_then(ClientError::reason),
                "request_id": client.and_then(|error| error.api_error()?.request_id.as_deref()),
            }});
            format!("{value}\n")
        }
    };
    // Ignore an error: without stderr there is no other place for the message.
    let _ = io::stderr().write_all(text.as_bytes());
}

/// Returns the text of one cause. It replaces the obscure HTTP/2 error of a missing `--ca`.
fn describe(cause: &(dyn std::error::Error + 'static)) -> String {
    match cause.downcast_ref::<ClientError>() {
        Some(ClientError::Unavailable {
            endpoint, message, ..
        }) if message.contains(TLS_ANSWER) => {
            format!("the node at {endpoint} accepts only encrypted connections (TLS)")
        }
        _ => cause.to_string(),
    }
}

/// Whether the reader of stdout has closed the pipe, as in `carillon history … | head`.
pub fn is_closed_pipe(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| {
        cause
            .downcast_ref::<io::Error>()
            .is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe)
    })
}

/// Returns what the user can do: the advice of the command, else the usual one for the client's error.
fn advice_on(error: &anyhow::Error) -> Option<String> {
    // `anyhow` also searches the contexts and the cause, so the advice may be at any depth.
    if let Some(advised) = error.downcast_ref::<ErrorWithAdvice>() {
        return Some(advised.advice.clone());
    }

    // `Unavailable` has no reason code, so parts of the node's message tell its cases apart. They
    // must match the node's wording, and precede the general arm, whose advice applies otherwise.
    // The wording for standbys is in node/api/src/error.rs, and that for formats in node/backup.
    let text = match error.downcast_ref::<ClientError>()? {
        ClientError::Unavailable { message, .. } if message.contains(TLS_ANSWER) => {
            "set --ca (CARILLON_CA) to the file with the cluster's CA certificate"
        }
        ClientError::Unavailable { message, .. } if message.contains("release reads format") => {
            "use the release that wrote these backups, or set --store to another place"
        }
        ClientError::Unavailable { message, .. } if message.contains("cold tier") => {
            "try again later; `carillon admin status` shows the error of the object store"
        }
        ClientError::Unavailable { message, .. } if message.contains("use the primary cluster") => {
            "set --endpoint to the primary cluster; `carillon admin status` shows this one's role"
        }
        ClientError::Unavailable { message, .. } if message.contains("this standby") => {
            "try again later, or set --endpoint to the primary cluster"
        }
        ClientError::FailedPrecondition(rejection)
            if rejection.reason == Reason::SegmentLost.name() =>
        {
            "ask the operator to run `carillon admin backup repair --store URL`; if no backup has \
             the segment, `carillon admin abandon-segment` turns its messages into deleted ones"
        }
        ClientError::FailedPrecondition(rejection)
            if rejection.reason == Reason::SlowMode.name() =>
        {
            let until_ms = rejection.metadata.get("until_ms")?.parse().ok()?;
            return Some(format!("try again after {}", format_time(until_ms)));
        }
        ClientError::Timeout { .. } => {
            "a change may still take effect, so read before you repeat it; \
             `carillon admin status` shows what the cluster lacks; if that fails too, check \
             --endpoint, and read the node's log: a new cluster waits for `carillon-node init`"
        }
        ClientError::Unavailable { .. } => {
            "start a cluster with `carillon dev`, or set the addresses of its nodes with \
             --endpoint; outside of development mode also set --ca; `carillon admin status` shows \
             the cluster's health"
        }
        ClientError::ConversationNotFound(_) => {
            "check the ID with `carillon conversation list --as MEMBER`; a user who is not a member \
             must be added: carillon group add --as MEMBER GROUP USER"
        }
        ClientError::ConversationExists(_) => "choose another --id, or omit it",
        ClientError::Unauthenticated(_) => {
            "for chat commands set --token-file; for admin commands set --certificate and --key"
        }
        ClientError::Rejected(rejection) if rejection.code == tonic::Code::Unimplemented => {
            "use another port of the nodes: listen.client for chat commands, and listen.admin, if \
             it is configured, for admin commands"
        }
        ClientError::LimitExceeded { api_error, .. } => {
            let until_ms = api_error.metadata.get("until_ms")?.parse().ok()?;
            return Some(format!("try again after {}", format_time(until_ms)));
        }
        ClientError::Config(_) => {
            "check --endpoint, --ca, --certificate, --key and --token-file, and the variables that \
             set them: env | grep CARILLON_"
        }
        ClientError::CursorBeyondHead(_) => "start again with --cursor 0",
        _ => return None,
    };
    Some(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_found_in_any_error_chain() {
        let own = advised("node is down", "restart it");
        assert_eq!(advice_on(&own).as_deref(), Some("restart it"));
        let cause = io::Error::other("no route");
        let caused = because(cause, "node is down", "restart it").context("all failed");
        assert_eq!(advice_on(&caused).as_deref(), Some("restart it"));
        assert!(caused.downcast_ref::<io::Error>().is_some());
    }

    #[test]
    fn advice_for_lost_segment_is_a_repair() {
        let error = ClientError::FailedPrecondition(Box::new(carillon_client::ApiError {
            code: Reason::SegmentLost.code(),
            reason: Reason::SegmentLost.name().to_owned(),
            message: String::new(),
            metadata: Default::default(),
            retry_delay: None,
            request_id: None,
        }));
        let advice = advice_on(&anyhow::Error::new(error));
        assert!(advice.is_some_and(|advice| advice.contains("backup repair")));
    }

    #[test]
    fn repeat_is_advised_only_if_it_can_help() {
        let contested = ClientError::FailedPrecondition(Box::new(carillon_client::ApiError {
            code: Reason::StoreContested.code(),
            reason: Reason::StoreContested.name().to_owned(),
            message: String::new(),
            metadata: Default::default(),
            retry_delay: None,
            request_id: None,
        }));
        let down = ClientError::Unavailable {
            what: "delete_backups",
            endpoint: String::new(),
            message: String::new(),
        };
        assert_eq!(interrupted(contested, "failed").to_string(), "failed");
        assert!(interrupted(down, "failed").to_string().ends_with("again"));
    }

    #[test]
    fn advice_in_slow_mode_has_the_end_of_the_pause() {
        let error = ClientError::FailedPrecondition(Box::new(carillon_client::ApiError {
            code: Reason::SlowMode.code(),
            reason: Reason::SlowMode.name().to_owned(),
            message: String::new(),
            metadata: [("until_ms".to_owned(), "90000".to_owned())].into(),
            retry_delay: None,
            request_id: None,
        }));
        let expected = format!("try again after {}", format_time(90_000));
        assert_eq!(advice_on(&anyhow::Error::new(error)), Some(expected));
    }

    #[test]
    fn unencrypted_connection_to_tls_port_is_explained() {
        let error = ClientError::Unavailable {
            what: "list_nodes",
            endpoint: "127.0.0.1:7401".to_owned(),
            message: format!("h2 protocol error: http2 error: {TLS_ANSWER}"),
        };
        let error = anyhow::Error::new(error).context("cannot list the nodes");
        let causes: Vec<String> = error.chain().map(describe).collect();
        assert!(causes[1].contains("TLS"), "{causes:?}");
        assert!(advice_on(&error).is_some_and(|advice| advice.contains("--ca")));
    }
}
