//! The frame `mark_read`. Each has a short task, so that later frames of the stream do not wait.
//!
//! A read mark moves the user's own read position in a conversation. Its *receipt* tells the other
//! members. The frame does the same as the call `MarkRead`, but is answered before its receipt is
//! stored. The exception is a receipt that may start the expiry of messages: `ReadMarks::mark`
//! stores that one first, and then returns none.

use std::sync::Arc;

use carillon_api::error::Failure;
use carillon_api::limits::{CALL_TIMEOUT_MAX, READ_MARKS_IN_FLIGHT_MAX};
use carillon_core::UserId;
use carillon_proto::v1;
use carillon_proto::v1::recent_error::Kind;
use carillon_proto::v1::server_frame::Frame;
use tokio::time::Instant;

use crate::accounts::active_users::Activity;
use crate::admission::bound_keys::check_agent;
use crate::connect::{Identity, Reader, Streams};
use crate::read_marks::ReadMark;
use crate::rejections::RequestIds;
use crate::session::Session;

/// The frame shares the rate limit and the metrics of this call.
const METHOD: &str = "MarkRead";

/// A frame that counts among the unanswered ones of its stream.
struct AcceptedMark {
    streams: Arc<Streams>,
    session: Arc<Session>,
    user: UserId,
    request_id: u64,
    received_at: Instant,
    mark: ReadMark,
}

impl Reader {
    /// Starts a read mark, or answers with the error.
    pub(super) fn mark_read(
        &self,
        identity: &Identity,
        request_id: u64,
        request: v1::MarkReadRequest,
    ) {
        // The `Activity` lets a ban of the user interrupt the mark. It begins before `accept_mark`
        // checks the account. So a later ban ends the mark, and the check finds an earlier one.
        let activity = self
            .streams
            .accounts
            .cache
            .active_users
            .begin(self.session.caller(), &identity.user);
        match self.accept_mark(identity, request) {
            Ok(mark) => {
                let accepted = AcceptedMark {
                    streams: self.streams.clone(),
                    session: self.session.clone(),
                    user: identity.user.clone(),
                    request_id,
                    received_at: self.heard_at,
                    mark,
                };
                tokio::spawn(accepted.run(activity));
            }
            Err(failure) => {
                let error = counted_error(&self.streams, &self.session, failure, request_id);
                self.session.answer(Frame::Error(error));
            }
        }
    }

    /// Charges a frame to the rate limits, checks it, and counts it as unanswered. The count comes
    /// last, because only `finish_read_mark` takes it back.
    fn accept_mark(
        &self,
        identity: &Identity,
        request: v1::MarkReadRequest,
    ) -> Result<ReadMark, Failure> {
        let (caller, user) = (self.session.caller(), &identity.user);

        // Each device has a share of its user's rate limit, under this key.
        let device = Some(&*identity.share_key);
        let rate_limiter = &self.streams.admission.rate_limiter;
        rate_limiter.acquire_call(caller, user.as_bytes(), device, METHOD, self.heard_at)?;

        // The configuration may reserve a call for the application backend.
        self.streams.admission.check_not_reserved(caller, METHOD)?;
        self.streams.accounts.check_known_account(caller, user)?;

        // A support agent in the web console may use only the conversations of their teams.
        check_agent(caller, request.conversation_id.as_bytes())?;
        let mark = ReadMark::parse(user, request)?;
        if !self.session.begin_read_mark() {
            let max = u64::from(READ_MARKS_IN_FLIGHT_MAX);
            return Err(Failure::rate_limited(
                "read_marks_in_flight_max",
                max,
                max + 1,
            ));
        }
        Ok(mark)
    }
}

impl AcceptedMark {
    /// Stores the position, answers the frame, and stores the receipt.
    async fn run(self, mut activity: Activity) {
        let (streams, session, request_id) = (self.streams, self.session, self.request_id);
        let deadline = self.received_at + streams.limits.op_timeout;
        // Boxed: otherwise each future around it would hold a copy.
        let marking = Box::pin(streams.read_marks.mark(&self.mark, deadline));

        // `metered` charges the queries of the mark to its user.
        let marking = streams
            .admission
            .metered(session.caller(), &self.user, marking);
        let (response, receipt) = match activity.run(marking).await {
            Ok(marked) => marked,
            Err(failure) => {
                let error = counted_error(&streams, &session, failure, request_id);
                return session.finish_read_mark(Frame::Error(error));
            }
        };

        let took = self.received_at.elapsed();
        session.finish_read_mark(Frame::MarkReadAck(v1::MarkReadAck {
            request_id,
            read_seq: response.read_seq,
            unread: response.unread,
        }));

        // Neither a ban nor a drain waits for this task from here on.
        drop((activity, session));
        // The client has its answer and does not repeat the mark, so the receipt gets the longest
        // deadline. A failure is only counted: the user's next mark replaces a lost receipt.
        let deadline = Instant::now() + CALL_TIMEOUT_MAX;
        let stored = match receipt {
            Some(receipt) => streams.read_marks.store_receipt(receipt, deadline).await,
            None => Ok(()),
        };
        match stored {
            Ok(()) => streams.metrics.call_succeeded(METHOD, took),
            Err(failure) => {
                tracing::debug!(user = self.user.as_str(), error = %failure, "cannot store receipt");
                let error = failure.into_request_error(request_id);
                streams.metrics.call_error(METHOD, &error, None);
            }
        }
    }
}

/// Counts a failure like that of the call, and returns it as the answer to a frame.
fn counted_error(
    streams: &Streams,
    session: &Session,
    failure: Failure,
    request_id: u64,
) -> v1::RequestError {
    session.record_error(Kind::Stream, METHOD, &failure, &RequestIds::default());
    let error = failure.into_request_error(request_id);
    streams.metrics.call_error(METHOD, &error, None);
    error
}
