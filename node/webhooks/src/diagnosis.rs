//! Says why requests to the application backend fail, for `TestWebhook`, `ListRecentErrors` and
//! `ListProblems`.
//!
//! Invariant: no text has a response body, or a part of the URL that may be a secret.

use std::io::ErrorKind;
use std::time::Duration;

use carillon_proto::v1::WebhookEvent;
use carillon_proto::v1::webhook_result::Outcome;
use http::{StatusCode, Uri};
use tokio::time::Instant;

/// Maximum length of a part of a path that is shown, in bytes.
const WORD_BYTES_MAX: usize = 24;
/// Maximum number of characters in such a part other than lower-case letters, `-`, `_` and `.`.
/// Words such as `v1` have few, and random secrets have more.
const ODD_CHARACTERS_MAX: usize = 2;
/// Requests that have failed for this time, without a success, are an outage. It counts from the
/// first failure to the last, so a single failure is none.
const OUTAGE_MIN: Duration = Duration::from_secs(5);
/// An outage ends if no request has failed for this time. It exceeds the pause between two retries.
const QUIET_MAX: Duration = Duration::from_secs(60);

/// A URL without its user, password and query, and with `***` for parts that look like secrets.
pub fn shown_address(url: &str) -> String {
    let Ok(url) = url.parse::<Uri>() else {
        return "an invalid URL".to_owned();
    };
    let is_odd = |byte: &u8| !byte.is_ascii_lowercase() && !b"-_.".contains(byte);
    let parts = url.path().split('/').map(|part| {
        let is_word = part.len() <= WORD_BYTES_MAX
            && part.bytes().filter(is_odd).count() <= ODD_CHARACTERS_MAX;
        if is_word { part } else { "***" }
    });
    let port = url.port_u16().map(|port| format!(":{port}"));
    format!(
        "{}://{}{}{}",
        url.scheme_str().unwrap_or_default(),
        url.host().unwrap_or_default(),
        port.unwrap_or_default(),
        Vec::from_iter(parts).join("/")
    )
}

/// What a response means, and what to do.
pub(crate) fn of_status(status: StatusCode) -> (Outcome, String) {
    let advice = match status.as_u16() {
        200..=299 => return (Outcome::Accepted, format!("the response is {status}")),
        300..=399 => "nodes follow no redirect, so configure the final URL",
        401 | 403 => "give the nodes and the application backend the same secret",
        404 | 405 => "check the path of the URL, and that it accepts POST",
        _ => "read the log of the application backend",
    };
    let message = format!("the response is {status}; {advice}");
    (Outcome::ErrorStatus, message)
}

/// Why a request has no response, and what to do.
pub(crate) fn of_error(error: &anyhow::Error, is_timeout: bool) -> (Outcome, String) {
    let text = format!("{error:#}");
    let of_client = error.downcast_ref::<hyper_util::client::legacy::Error>();
    let mut causes = error.chain();
    let of_system = causes.find_map(|cause| cause.downcast_ref::<std::io::Error>());
    // The connector's error type is private, so only its text names the step that has failed.
    // A failure to connect that names neither DNS nor TCP can only be the TLS handshake.
    let (outcome, advice) = if is_timeout {
        let advice = "check the firewalls, and the load of the application backend";
        (Outcome::TimedOut, advice)
    } else if text.contains("dns error") {
        (Outcome::DnsFailed, "check the host name of the URL")
    } else if of_system.is_some_and(|cause| cause.kind() == ErrorKind::ConnectionRefused) {
        let advice = "check the port of the URL, and that the application backend runs";
        (Outcome::ConnectionRefused, advice)
    } else if of_client.is_some_and(|error| error.is_connect()) && !text.contains(": tcp ") {
        let advice = "check that the port has TLS, and set webhooks.ca_file for a private CA";
        (Outcome::TlsFailed, advice)
    } else {
        let advice = "check the URL, the network and the secret's file";
        (Outcome::Failed, advice)
    };
    (outcome, format!("{text}; {advice}"))
}

/// Requests that have failed in a row.
struct Streak {
    first_at: Instant,
    last_at: Instant,
    /// Why the last one has failed.
    cause: String,
    /// The id of the first event of the last one. It stands for that request: a success with this
    /// event ends the outage.
    event_id: String,
    /// The backend has answered other requests since the outage began.
    is_partial: bool,
}

impl Streak {
    fn is_recent(&self, now: Instant) -> bool {
        now - self.last_at < QUIET_MAX
    }

    fn is_outage(&self, now: Instant) -> bool {
        self.last_at - self.first_at >= OUTAGE_MIN && self.is_recent(now)
    }
}

/// The failed requests since the last success. An outage lasts until the event that has failed last
/// is done. Otherwise each other event would end it, and the next retries would begin it again.
#[derive(Default)]
pub(crate) struct Failures(Option<Streak>);

impl Failures {
    /// Records the end of a request with these events, and its cause if it has failed.
    pub fn record(&mut self, events: &[WebhookEvent], cause: Option<String>, now: Instant) {
        let recent = self.0.take().filter(|streak| streak.is_recent(now));
        self.0 = match cause {
            Some(cause) => Some(Streak {
                first_at: recent.as_ref().map_or(now, |streak| streak.first_at),
                last_at: now,
                cause,
                event_id: events
                    .first()
                    .map_or_else(String::new, |event| event.id.clone()),
                is_partial: recent.is_some_and(|streak| streak.is_partial),
            }),
            // The backend has answered. That ends a streak, unless it is already an outage and the
            // request lacked the event that has failed last. The outage is then partial.
            None => recent
                .filter(|streak| streak.is_outage(now))
                .filter(|streak| events.iter().all(|event| event.id != streak.event_id))
                .map(|streak| Streak {
                    is_partial: true,
                    ..streak
                }),
        };
    }

    /// Describes an outage with its duration and its last cause, if there is one.
    pub fn outage(&self, now: Instant) -> Option<String> {
        let streak = self.0.as_ref().filter(|streak| streak.is_outage(now))?;
        let what = if streak.is_partial {
            "has failed on some events"
        } else {
            "has accepted no event"
        };
        let seconds = (now - streak.first_at).as_secs();
        Some(format!("{what} for {seconds} s: {}", streak.cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_has_no_secrets() {
        for (url, shown) in [
            (
                "https://ann:secret@api.example:8443/v1/chatEvents?key=secret",
                "https://api.example:8443/v1/chatEvents",
            ),
            (
                "http://[::1]/hooks/T0a9/x7Kq2LmP",
                "http://[::1]/hooks/***/***",
            ),
        ] {
            assert_eq!(shown_address(url), shown);
        }
    }

    fn request(id: &str) -> [WebhookEvent; 1] {
        [WebhookEvent {
            id: id.to_owned(),
            ..WebhookEvent::default()
        }]
    }

    #[test]
    fn outage_needs_repeated_failures_and_ends_with_a_success_or_without_requests() {
        let (mut failures, began) = (Failures::default(), Instant::now());
        let (later, events) = (began + OUTAGE_MIN, request("a"));
        failures.record(&events, Some("first".to_owned()), began);
        assert_eq!(failures.outage(later), None);
        failures.record(&events, Some("second".to_owned()), later);
        let text = "has accepted no event for 5 s: second";
        assert_eq!(failures.outage(later).as_deref(), Some(text));
        assert_eq!(failures.outage(later + QUIET_MAX), None);
        failures.record(&events, None, later);
        assert_eq!(failures.outage(later), None);
    }

    #[test]
    fn outage_stays_when_only_other_events_are_accepted() {
        let (mut failures, began) = (Failures::default(), Instant::now());
        let (later, stuck) = (began + OUTAGE_MIN, request("stuck"));
        let text = "has failed on some events for 5 s: 500";
        failures.record(&stuck, Some("500".to_owned()), began);
        for other in ["a", "b"] {
            failures.record(&stuck, Some("500".to_owned()), later);
            failures.record(&request(other), None, later);
            assert_eq!(failures.outage(later).as_deref(), Some(text));
        }
        failures.record(&stuck, None, later);
        assert_eq!(failures.outage(later), None);
    }
}
