//! Queries for reports, and for the messages that moderators read and delete.
//!
//! A *report* is a user's complaint about messages, a user or a conversation. Its number grows with
//! time. Only the gateway sends these queries, after it has checked the caller's rights, so they
//! check no access.

use carillon_api::limits::PAGE_BYTES_MAX;
use carillon_api::{convert, reports};
use carillon_core::apply::received;
use carillon_core::moderation::reports::{ReportId, ReportState};
use carillon_core::read::{self, PageLimit, PageQuery};
use carillon_core::{CommandError, ConversationId, Page, ReadView, Seq, UserId};
use carillon_proto::v1;
use carillon_routing::query::{self, SentSinceAnswer};

use crate::query::{Answerable, QueryError};

/// Maximum number of reports that a query with filters checks. It bounds the time of a query
/// whose filters match little. It is more than a page, so that common matches still fill one.
const REPORTS_CHECKED_MAX: usize = 2_000;

/// Those of the reported messages that are in the reporter's inbox; `None` if the conversation is
/// not in the user's list.
impl Answerable for query::Received {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(received(
            view,
            &self.user,
            &self.conversation,
            self.seqs.clone(),
        ))
    }
}

/// The oldest matching reports of some slots. `next` is not the end of a full page: the gateway
/// asks for one more report to detect that. It is the number at which the filters stopped checking,
/// because the gateway must not merge the shards' results beyond it.
impl Answerable for query::ReportIds {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let filters = &self.filters;
        let state = if filters.resolved {
            ReportState::Resolved
        } else {
            ReportState::Open
        };
        // Reason 0 is the unset value, and matches all reasons.
        let has_filter = filters.reason != 0
            || !filters.conversation_id.is_empty()
            || !filters.user_id.is_empty();
        let checked_max = if has_filter {
            REPORTS_CHECKED_MAX
        } else {
            self.limit
        };

        let ids = read::report_ids(view, self.slots, state, self.after, checked_max);
        let last = ids
            .last()
            .filter(|_| has_filter && ids.len() == checked_max);
        let found = ids
            .iter()
            .filter(|id| !has_filter || matches_filters(view, filters, **id));
        Ok(Page {
            items: found.take(self.limit).copied().collect(),
            next: last.map(|id| id.number.0),
        })
    }
}

/// Whether a report passes the filters of a query.
fn matches_filters(view: &impl ReadView, query: &v1::ListReportsRequest, id: ReportId) -> bool {
    let is = |wanted: &str, id: Option<&str>| wanted.is_empty() || id == Some(wanted);
    read::report(view, id).is_some_and(|report| {
        let (conversation, user) = (report.subject.conversation(), report.subject.user());
        // The filter for a conversation also matches the reports about its threads.
        let parent = conversation.and_then(|one| Some(one.root()?.0));
        (query.reason == 0 || query.reason() == reports::reason(report.reason))
            && [conversation, parent.as_ref()]
                .into_iter()
                .any(|one| is(&query.conversation_id, one.map(ConversationId::as_str)))
            && is(&query.user_id, user.map(UserId::as_str))
    })
}

impl Answerable for query::Report {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(reports::report(view, self.id))
    }
}

impl Answerable for query::ModeratedMessages {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let query = PageQuery {
            start: self.start,
            limit: PageLimit {
                messages: self.limit as usize,
                bytes: PAGE_BYTES_MAX as usize,
            },
            // Moderators see the whole history, with its deleted messages.
            min_seq: Seq(0),
            without_deleted: false,
        };
        let page = read::unrestricted::moderated_page(view, &self.conversation, &query);
        let page = page.ok_or(CommandError::ConversationNotFound)?;
        let records = page.messages.into_iter();
        Ok(Page {
            items: records
                .map(|(seq, record)| {
                    convert::annotated_message(view, &self.conversation, seq, record)
                })
                .collect(),
            next: page.next.map(|next| next.seq().0),
        })
    }
}

/// A *row* is a conversation's entry in a user's list. To delete a user's recent messages, the
/// gateway needs the conversations with a row, and those in which the user can write without one.
impl Answerable for query::ConversationsWithoutRow {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let sender = (&self.user, self.since);
        Ok(read::conversations_without_row(
            view,
            self.slots,
            sender,
            self.after.as_ref(),
        ))
    }
}

impl Answerable for query::ConversationsWithRow {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::conversations_with_row(
            view,
            &self.user,
            self.after.as_ref(),
        ))
    }
}

/// One page of a user's messages and reactions since a time. Both scans go backward, each from its
/// own `…_before` position. The answer has their next positions; 0 says that a scan has ended.
impl Answerable for query::SentSince {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let sender = (&self.user, self.since);
        let (seqs, messages_before) =
            read::sent_since(view, &self.conversation, sender, Seq(self.messages_before));
        let (reacted, reactions_before) =
            read::reacted_since(view, &self.conversation, sender, Seq(self.reactions_before));
        Ok(SentSinceAnswer {
            seqs: seqs.into_iter().map(Seq::get).collect(),
            reacted_seqs: reacted.into_iter().map(Seq::get).collect(),
            messages_before: messages_before.0,
            reactions_before: reactions_before.0,
            // The caller that reads the cold tier sets this number of unreadable ranges.
            ranges_lost: 0,
        })
    }
}
