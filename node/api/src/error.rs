//! Errors that clients get, for unary calls, streams and sends.
//!
//! A [`Failure`] has a stable [`Reason`], which determines the gRPC code, and metadata such as the
//! limit's name. The messages are human-readable and may change.

use std::collections::HashMap;
use std::time::Duration;

use carillon_core::{CommandError, ParseIdError};
pub use carillon_proto::errors::Reason;
use carillon_proto::errors::Retry;
use carillon_proto::{ERROR_DOMAIN, v1};
use rand::RngExt as _;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// Maximum size of the message and of each metadata value that a client gets, in bytes. They may
/// quote the request, and no budget counts the headers of a response. A status travels in headers,
/// of which gRPC libraries accept 8 KiB by default.
const TEXT_BYTES_MAX: usize = 1 << 10;
/// Replaces the middle of a longer text.
const OMISSION: &str = " ... ";

/// Why a call, a send or a stream failed, as the client sees it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    /// The reason. It determines the gRPC code.
    pub reason: Reason,
    /// Human-readable message.
    pub message: String,
    /// The `ErrorInfo` metadata.
    pub metadata: Vec<(&'static str, String)>,
    /// When a retry can succeed, if this is known exactly. Otherwise the reason determines it.
    pub succeeds_after: Option<Duration>,
}

impl Failure {
    /// Creates a failure without metadata.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
            metadata: Vec::new(),
            succeeds_after: None,
        }
    }

    /// The gRPC code.
    pub fn code(&self) -> Code {
        self.reason.code()
    }

    /// Whether a split or a merge has moved the data. The caller must then repeat the request at
    /// once, with the current shards.
    pub fn is_moved(&self) -> bool {
        self.reason == Reason::RoutingChanged
    }

    /// INVALID_ARGUMENT: the request itself exceeds a named limit.
    pub fn argument_limit(limit: &'static str, max: u64, actual: u64) -> Self {
        Self::exceeded(Reason::TooLarge, limit, max, actual)
    }

    /// RESOURCE_EXHAUSTED: with the request, something would exceed a named limit.
    pub fn quota_reached(limit: &'static str, max: u64, actual: u64) -> Self {
        Self::exceeded(Reason::QuotaReached, limit, max, actual)
    }

    /// RESOURCE_EXHAUSTED: the caller or all callers together do too much at once. A retry can
    /// succeed.
    pub fn rate_limited(limit: &'static str, max: u64, actual: u64) -> Self {
        Self::exceeded(Reason::RateLimited, limit, max, actual)
    }

    /// Checks that the list `field` of a request has 1 to `max` items.
    ///
    /// # Errors
    /// INVALID_ARGUMENT: `INVALID_REQUEST` if it is empty, or `TOO_LARGE` with the name `limit`.
    pub fn check_list(
        field: &str,
        items: usize,
        limit: &'static str,
        max: usize,
    ) -> Result<(), Self> {
        if items == 0 {
            let message = format!("{field} is empty; give 1 to {max} items");
            return Err(Self::new(Reason::InvalidRequest, message));
        }
        if items > max {
            return Err(Self::argument_limit(limit, max as u64, items as u64));
        }
        Ok(())
    }

    fn exceeded(reason: Reason, limit: &'static str, max: u64, actual: u64) -> Self {
        Self::new(
            reason,
            format!("{limit} is {max}, but this would be {actual}"),
        )
        .with("limit", limit)
        .with("max", max)
        .with("actual", actual)
    }

    /// UNAVAILABLE: this node is draining or shutting down.
    pub fn draining() -> Self {
        Self::new(
            Reason::Draining,
            "this node is draining or shutting down; connect to another node",
        )
    }

    /// UNAVAILABLE: this cluster is a standby or demoted, and accepts no writes and no streams.
    pub fn standby() -> Self {
        Self::new(
            Reason::Standby,
            "this cluster is a standby or demoted, and accepts no writes and no streams; use the primary cluster",
        )
    }

    /// UNAVAILABLE: a standby has taken over from this cluster.
    pub fn replaced() -> Self {
        Self::new(
            Reason::Standby,
            "another cluster has replaced this one, and has the newer messages; use the primary cluster",
        )
    }

    /// UNAVAILABLE: this cluster is a standby that lacks the data for a read.
    pub fn standby_behind() -> Self {
        Self::new(
            Reason::Standby,
            "this standby is still replicating the data for the read; try again later",
        )
    }

    /// OUT_OF_RANGE: the cursor is beyond the inbox's end.
    pub fn cursor_beyond_head(cursor: u64, head: u64) -> Self {
        let message = format!("the inbox cursor {cursor} is beyond the inbox's end, {head}");
        Self::new(Reason::CursorBeyondHead, message)
            .with("cursor", cursor)
            .with("inbox_head", head)
    }

    /// INTERNAL: a bug.
    pub fn internal(message: impl Into<String>) -> Self {
        Self::new(Reason::Internal, message)
    }

    /// Sets the time after which a retry can succeed.
    #[must_use]
    pub fn after(mut self, wait: Duration) -> Self {
        self.succeeds_after = Some(wait);
        self
    }

    /// How long the client should wait before a retry. `None` if a retry fails, too. The usual time
    /// of a reason varies by up to 50 %, so that rejected clients do not return together.
    pub fn retry_delay(&self) -> Option<Duration> {
        let Retry::After(usual_ms) = self.reason.retry() else {
            return None;
        };
        Some(self.succeeds_after.unwrap_or_else(|| {
            let usual = Duration::from_millis(usual_ms.into());
            usual.mul_f64(rand::rng().random_range(0.5..1.5))
        }))
    }

    /// Adds a metadata entry.
    #[must_use]
    pub fn with(mut self, key: &'static str, value: impl ToString) -> Self {
        self.metadata.push((key, value.to_string()));
        self
    }

    /// The value of a metadata key.
    pub fn value(&self, key: &str) -> Option<&str> {
        let found = self.metadata.iter().find(|(name, _)| *name == key);
        found.map(|(_, value)| value.as_str())
    }

    /// Converts the failure to the status of a call.
    pub fn into_status(self) -> Status {
        let retry_delay = self.retry_delay();
        let metadata: HashMap<String, String> = shortened_values(self.metadata);
        let reason = self.reason.name();
        let mut details = ErrorDetails::with_error_info(reason, ERROR_DOMAIN, metadata);
        if retry_delay.is_some() {
            details.set_retry_info(retry_delay);
        }
        Status::with_error_details(self.reason.code(), shortened(self.message), details)
    }

    /// Converts the failure to the answer to a frame on a stream.
    pub fn into_request_error(self, request_id: u64) -> v1::RequestError {
        v1::RequestError {
            request_id,
            retry_delay_ms: self.retry_delay().map(millis),
            code: self.reason.code() as i32,
            reason: self.reason.name().to_owned(),
            message: shortened(self.message),
            metadata: shortened_values(self.metadata),
        }
    }
}

/// Cuts a text to [`TEXT_BYTES_MAX`]. Keeps its end, which says what to do.
fn shortened(text: String) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text;
    }
    let half = (TEXT_BYTES_MAX - OMISSION.len()) / 2;
    let start = &text[..text.floor_char_boundary(half)];
    let end = &text[text.ceil_char_boundary(text.len() - half)..];
    [start, OMISSION, end].concat()
}

fn shortened_values<M: FromIterator<(String, String)>>(metadata: Vec<(&str, String)>) -> M {
    let entries = metadata.into_iter();
    entries
        .map(|(key, value)| (key.to_owned(), shortened(value)))
        .collect()
}

/// The `ErrorInfo` reason of a status; empty if it has none.
pub fn reason(status: &Status) -> String {
    let info = status.get_details_error_info();
    info.map(|info| info.reason).unwrap_or_default()
}

/// Converts the status with which a stream ends to a frame, for clients that cannot read a status.
pub fn stream_error(status: &Status) -> v1::RequestError {
    let info = status.get_details_error_info();
    let (reason, metadata) = info
        .map(|info| (info.reason, info.metadata))
        .unwrap_or_default();
    // Each error of a node has details. So a status without any comes from a failed connection, and
    // the client may retry at once.
    let retry_delay = match status.details() {
        [] => Some(Duration::ZERO),
        _ => status
            .get_details_retry_info()
            .map(|info| info.retry_delay.unwrap_or_default()),
    };
    v1::RequestError {
        request_id: 0,
        code: status.code() as i32,
        reason,
        message: status.message().to_owned(),
        metadata,
        retry_delay_ms: retry_delay.map(millis),
    }
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        failure.into_status()
    }
}

impl From<ParseIdError> for Failure {
    fn from(error: ParseIdError) -> Self {
        // A conversation's name shares the parser of ids, but for clients it is a text with a
        // limit.
        let message = error.to_string();
        match error {
            ParseIdError::TooLong {
                what: what @ "conversation name",
                max,
                actual,
            } => {
                let limit = "conversation_name_bytes_max";
                Self::argument_limit(limit, max as u64, actual as u64).with("field", what)
            }
            ParseIdError::NameNotUtf8 => Self::new(Reason::InvalidRequest, message),
            ParseIdError::TooLong { what, max, actual } => Self::new(Reason::InvalidId, message)
                .with("field", what)
                .with("max", max)
                .with("actual", actual),
            ParseIdError::Empty { what, .. } | ParseIdError::Character { what, .. } => {
                Self::new(Reason::InvalidId, message).with("field", what)
            }
            ParseIdError::NotDirect
            | ParseIdError::NotThread
            | ParseIdError::DirectOrder
            | ParseIdError::NoCaller => {
                Self::new(Reason::InvalidId, message).with("field", "conversation id")
            }
        }
    }
}

impl From<CommandError> for Failure {
    #[expect(clippy::too_many_lines, reason = "a table with one row for each error")]
    fn from(error: CommandError) -> Self {
        let of = |reason| Self::new(reason, error.to_string());
        let quota = |limit: &'static str, max: &u32| {
            of(Reason::QuotaReached)
                .with("limit", limit)
                .with("max", max)
        };

        match &error {
            CommandError::ConversationNotFound => of(Reason::ConversationNotFound),
            // Outsiders must not learn that the conversation exists.
            CommandError::NotAMember => CommandError::ConversationNotFound.into(),
            CommandError::ConversationExists => of(Reason::ConversationExists),
            CommandError::InsufficientRole => of(Reason::InsufficientRole),
            CommandError::MembersLimit { max, actual } => {
                quota("members_max", max).with("actual", actual)
            }
            CommandError::NotAGroup | CommandError::NoThreads => of(Reason::NotAGroup),
            CommandError::SeqBeyondEnd { end } => of(Reason::SeqBeyondEnd).with("end", end),
            CommandError::NotDeliveredYet => of(Reason::NotDeliveredYet),
            CommandError::AttributesLimit { max, actual } => {
                quota("attributes_bytes_max", max).with("actual", actual)
            }
            CommandError::Muted { until } => of(Reason::Muted).with("until_ms", until),
            CommandError::SlowMode { until } => of(Reason::SlowMode).with("until_ms", until),
            // An ordinary member tried to add a removed user, which only an admin or the owner may
            // do.
            CommandError::UserRemoved { user } => {
                of(Reason::InsufficientRole).with("user_id", user)
            }
            CommandError::UserNotAMember => of(Reason::UserNotAMember),
            CommandError::OwnerRequired => of(Reason::OwnerRequired),
            CommandError::MessageNotFound => of(Reason::MessageNotFound),
            CommandError::NotSender => of(Reason::NotSender),
            CommandError::MessageDeleted => of(Reason::MessageDeleted),
            CommandError::ChangeWindowExpired => of(Reason::ChangeWindowExpired),
            CommandError::ReactionsLimit { max } => quota("reactions_max", max),
            CommandError::OwnReactionsLimit { max } => quota("own_reactions_max", max),
            CommandError::BansLimit { max } => quota("bans_max", max),
            CommandError::PinsLimit { max } => quota("pins_max", max),
            CommandError::BlockedByRecipient => of(Reason::BlockedByRecipient),
            CommandError::RecipientBlocked => of(Reason::RecipientBlocked),
            CommandError::NotAContact => of(Reason::NotAContact),
            CommandError::UserNotAContact => of(Reason::UserNotAContact),
            CommandError::Banned { until, .. } => match until {
                Some(until) => of(Reason::Banned).with("until_ms", until),
                None => of(Reason::Banned),
            },
            CommandError::UserDeleted => of(Reason::UserDeleted),
            CommandError::ProfileFieldLocked { field } => {
                of(Reason::ProfileFieldLocked).with("field", field)
            }
            CommandError::JoinRequestRejected { until } => {
                of(Reason::JoinRequestRejected).with("until_ms", until)
            }
            CommandError::ConversationNotEmpty => of(Reason::ConversationNotEmpty),
            CommandError::ImportOutOfOrder { next } => {
                of(Reason::ImportOutOfOrder).with("next", next)
            }
            CommandError::AwaitingReadersLimit { max } => quota("awaiting_readers_max", max),
            CommandError::ScheduledLimit { max } => quota("scheduled_max", max),
            CommandError::NotScheduled => of(Reason::NotScheduled),
            CommandError::AlreadySending => of(Reason::AlreadySending),
            CommandError::CredentialRevoked => of(Reason::CredentialInvalid),
            CommandError::AssignedToAnotherAgent { agent } => {
                of(Reason::AssignedToAnotherAgent).with("agent_id", agent)
            }
            CommandError::SupportConversationOpen => of(Reason::SupportConversationOpen),
            // A node fetches an offloaded message from the cold tier and retries. So the error gets
            // here only if that tier is unavailable.
            CommandError::Offloaded { .. } => of(Reason::ColdTierUnavailable),
            CommandError::SegmentLost { segment } => {
                of(Reason::SegmentLost).with("segment", segment)
            }
            CommandError::EditsLimit { max } => quota("edits_max", max),
            CommandError::RetryTooOld => of(Reason::RetryTooOld),
            CommandError::IdempotencyKeyExpired { now } => {
                of(Reason::IdempotencyKeyExpired).with("server_time_ms", now)
            }
            CommandError::AlreadyApplied { .. } => of(Reason::AlreadyApplied),
            CommandError::AlreadyRejected => of(Reason::AlreadyRejected),
            CommandError::ReservedKind => of(Reason::NotAllowed),
            // With these a shard asks the gateway for another attempt, so no client should get
            // them.
            CommandError::NeedsLookup
            | CommandError::MentionsUnchecked
            | CommandError::CopiesUnpaid { .. } => of(Reason::Internal),
            CommandError::InvitationsLimit { max } => quota("invitations_max", max),
            CommandError::NewContactsLimit { max, until } => {
                quota("new_contacts_per_day", max).with("until_ms", until)
            }
            CommandError::ReportNotFound => of(Reason::ReportNotFound),
            CommandError::NotReportable => of(Reason::MessageNotFound),
            CommandError::ReportsLimit { max, until } => {
                quota("reports_per_day", max).with("until_ms", until)
            }
            CommandError::LargeGroupsLimit { max } => quota("large_groups_max", max),
            CommandError::BroadcastsLimit { max } => quota("broadcasts_max", max),
            // The maximum of these two limits is in bytes, and does not fit the `u32` of `quota`.
            CommandError::StorageLimit { max, until } => of(Reason::QuotaReached)
                .with("limit", "stored_bytes_per_day")
                .with("max", max)
                .with("until_ms", until),
            CommandError::UploadsLimit { max, until } => of(Reason::QuotaReached)
                .with("limit", "upload_bytes_per_day")
                .with("max", max)
                .with("until_ms", until),
            CommandError::FileNotFound { file } => of(Reason::MediaNotFound).with("url", file),
            CommandError::InvitedTooOften { user, max, until } => {
                quota("invitations_per_week", max)
                    .with("user_id", user)
                    .with("until_ms", until)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::{ConversationId, UserId};

    use super::*;

    #[test]
    fn status_has_code_reason_and_retry_time() {
        let status = Failure::standby().into_status();
        assert_eq!(status.code(), Code::Unavailable);
        let info = status.get_details_error_info().expect("an ErrorInfo");
        assert_eq!((&*info.reason, &*info.domain), ("STANDBY", "carillon"));
        assert!(status.get_details_retry_info().is_some());
    }

    #[test]
    fn only_errors_that_a_retry_can_avoid_have_a_retry_time() {
        for reason in Reason::CLIENT.iter().chain(Reason::ADMIN).copied() {
            let expected = matches!(reason.retry(), Retry::After(_));
            let failure = Failure::new(reason, "the text");
            let status = failure.clone().into_status();
            let retry_info = status.get_details_retry_info();
            assert_eq!(retry_info.is_some(), expected, "{reason:?}");
            let frame = failure.into_request_error(9);
            assert_eq!(frame.retry_delay_ms.is_some(), expected, "{reason:?}");
            let last = stream_error(&status);
            assert_eq!((last.request_id, last.code), (0, frame.code));
            assert_eq!((last.reason, last.message), (frame.reason, frame.message));
            assert_eq!(last.retry_delay_ms.is_some(), expected, "{reason:?}");
        }
        let exact =
            Failure::rate_limited("sends_per_s", 20, 21).after(Duration::from_millis(1_300));
        assert_eq!(exact.into_request_error(9).retry_delay_ms, Some(1_300));
        let broken = stream_error(&Status::cancelled("the connection broke"));
        assert_eq!(broken.retry_delay_ms, Some(0));
    }

    #[test]
    fn limit_errors_name_the_limit() {
        let status = Failure::from(CommandError::MembersLimit {
            max: 500,
            actual: 501,
        })
        .into_status();
        let info = status.get_details_error_info().expect("an ErrorInfo");
        assert_eq!(info.metadata["limit"], "members_max");
        assert_eq!(info.metadata["max"], "500");
        assert_eq!(info.metadata["actual"], "501");
    }

    #[test]
    fn invalid_ids_return_invalid_argument() {
        let failures = [
            UserId::copied("").expect_err("empty"),
            UserId::copied("a b").expect_err("a space"),
            UserId::copied(&"a".repeat(129)).expect_err("long"),
            ConversationId::copied("direct:b,a").expect_err("wrong order of users"),
            ConversationId::copied("a:b").expect_err("a colon in a group id"),
        ];
        for error in failures {
            let failure = Failure::from(error);
            assert_eq!(failure.reason, Reason::InvalidId);
            assert!(failure.metadata.iter().any(|(key, _)| *key == "field"));
        }
    }

    #[test]
    fn request_errors_contain_reason_and_metadata() {
        let error = Failure::rate_limited("sends_in_flight_max", 256, 257).into_request_error(9);
        assert_eq!(
            (error.request_id, error.code, error.reason.as_str()),
            (9, 8, "RATE_LIMITED")
        );
        assert_eq!(error.metadata["limit"], "sends_in_flight_max");
    }

    #[test]
    fn error_is_small_when_it_quotes_a_large_request() {
        let quoted = "é\u{1}".repeat(300_000);
        let message = format!("the url {quoted} is invalid; use another");
        let failure = Failure::new(Reason::InvalidId, message).with("url", quoted);
        let error = failure.clone().into_request_error(1);
        assert!(error.message.len() <= TEXT_BYTES_MAX);
        assert!(error.metadata["url"].len() <= TEXT_BYTES_MAX);
        assert!(error.message.starts_with("the url é"));
        assert!(error.message.ends_with("is invalid; use another"));
        let response = failure.into_status().into_http::<()>();
        let bytes: usize = response.headers().values().map(|value| value.len()).sum();
        // gRPC libraries accept 8 KiB by default.
        assert!(bytes < 7 << 10, "{bytes} bytes");
    }
}
