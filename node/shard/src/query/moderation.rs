//! Queries for reports, and for the messages that moderators read and delete.

use carillon_base::limits::PAGE_BYTES_MAX;
use carillon_base::{convert, reports};
use carillon_core::apply::received;
use carillon_core::read::{self, PageLimit, PageQuery, PageStart, SenderConversations};
use carillon_core::reports::{ReportId, ReportState};
use carillon_core::{
    CommandError, ConversationId, MessageId, ReadView, Seq, SlotRange, TimestampMs, UserId,
};
use carillon_proto::internal;
use carillon_proto::internal::moderated_messages_query::Start;
use carillon_routing::query::slot;

use crate::query::{Answerable, QueryError};

/// Maximum number of reports that a query with filters checks. It is more than a page.
const REPORTS_CHECKED_MAX: usize = 2_000;

impl Answerable for internal::ReceivedQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let conversation = ConversationId::copied(&self.conversation_id)?;
        let seqs = self.seqs.iter().copied().map(Seq).collect();
        let seqs = received(reader, &user, &conversation, seqs);
        Ok(internal::ReceivedAnswer {
            has_row: seqs.is_some(),
            seqs: seqs.into_iter().flatten().map(Seq::get).collect(),
        })
    }
}

impl Answerable for internal::ReportIdsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let slots = slot_range(self.first_slot, self.last_slot)?;
        let state = if self.resolved {
            ReportState::Resolved
        } else {
            ReportState::Open
        };
        let after = MessageId(self.after_number);
        let limit = self.limit as usize;
        let has_filter =
            self.reason != 0 || !self.conversation_id.is_empty() || !self.user_id.is_empty();
        let checked_max = if has_filter {
            REPORTS_CHECKED_MAX
        } else {
            limit
        };
        let ids = read::report_ids(reader, slots, state, after, checked_max);
        let last = ids
            .last()
            .filter(|_| has_filter && ids.len() == checked_max);
        let found = ids
            .iter()
            .filter(|id| !has_filter || passes(reader, self, **id));
        Ok(internal::ReportIdsAnswer {
            report_ids: found.take(limit).map(ToString::to_string).collect(),
            checked_through: last.map(|id| id.number.0),
        })
    }
}

/// Whether a report passes the filters of a query.
fn passes(reader: &impl ReadView, query: &internal::ReportIdsQuery, id: ReportId) -> bool {
    let is = |wanted: &str, id: Option<&str>| wanted.is_empty() || id == Some(wanted);
    read::report(reader, id).is_some_and(|report| {
        let (conversation, user) = (report.subject.conversation(), report.subject.user());
        (query.reason == 0 || query.reason() == reports::reason(report.reason))
            && is(
                &query.conversation_id,
                conversation.map(ConversationId::as_str),
            )
            && is(&query.user_id, user.map(UserId::as_str))
    })
}

impl Answerable for internal::ReportQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let id = ReportId::new(self.slot, MessageId(self.number));
        Ok(internal::ReportAnswer {
            report: reports::report(reader, id.ok_or(QueryError::Malformed)?),
        })
    }
}

impl Answerable for internal::ModeratedMessagesQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = ConversationId::copied(&self.conversation_id)?;
        let query = PageQuery {
            start: match self.start {
                None => PageStart::Before(Seq(u64::MAX)),
                Some(Start::BeforeSeq(seq)) => PageStart::Before(Seq(seq)),
                Some(Start::AfterSeq(seq)) => PageStart::After(Seq(seq)),
                Some(Start::AroundSeq(seq)) => PageStart::Around(Seq(seq)),
            },
            limit: PageLimit {
                messages: self.limit as usize,
                bytes: PAGE_BYTES_MAX as usize,
            },
            min_seq: Seq(0),
            without_deleted: false,
        };
        let page = read::moderated_page(reader, &conversation, &query);
        let page = page.ok_or(CommandError::ConversationNotFound)?;
        let records = page.messages.into_iter();
        Ok(internal::ModeratedMessagesAnswer {
            messages: records
                .map(|(seq, record)| convert::annotated_message(reader, &conversation, seq, record))
                .collect(),
            next_seq: page.next.map(
                |(PageStart::Before(seq) | PageStart::After(seq) | PageStart::Around(seq))| seq.0,
            ),
        })
    }
}

impl Answerable for internal::ConversationsWithoutRowQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let slots = slot_range(self.first_slot, self.last_slot)?;
        let user = UserId::copied(&self.user_id)?;
        let after = optional_conversation(&self.after_conversation_id)?;
        let sender = (&user, TimestampMs(self.since_ms));
        let page = read::conversations_without_row(reader, slots, sender, after.as_ref());
        Ok(conversations(&page))
    }
}

impl Answerable for internal::ConversationsWithRowQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let after = optional_conversation(&self.after_conversation_id)?;
        let page = read::conversations_with_row(reader, &user, after.as_ref());
        Ok(conversations(&page))
    }
}

impl Answerable for internal::SentSinceQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = ConversationId::copied(&self.conversation_id)?;
        let user = UserId::copied(&self.user_id)?;
        let sender = (&user, TimestampMs(self.since_ms));
        let (seqs, messages_before) =
            read::sent_since(reader, &conversation, sender, Seq(self.messages_before));
        let (reacted, reactions_before) =
            read::reacted_since(reader, &conversation, sender, Seq(self.reactions_before));
        Ok(internal::SentSinceAnswer {
            seqs: seqs.into_iter().map(Seq::get).collect(),
            reacted_seqs: reacted.into_iter().map(Seq::get).collect(),
            messages_before: messages_before.0,
            reactions_before: reactions_before.0,
            ranges_lost: 0,
        })
    }
}

pub(super) fn slot_range(first: u32, last: u32) -> Result<SlotRange, QueryError> {
    match (slot(first), slot(last)) {
        (Some(first), Some(last)) if first <= last => Ok(SlotRange { first, last }),
        _ => Err(QueryError::Malformed),
    }
}

fn optional_conversation(id: &str) -> Result<Option<ConversationId>, QueryError> {
    match id {
        "" => Ok(None),
        id => Ok(Some(ConversationId::copied(id)?)),
    }
}

fn conversations(page: &SenderConversations) -> internal::SenderConversationsAnswer {
    let next_after = page.next_after.as_ref();
    internal::SenderConversationsAnswer {
        conversation_ids: page.conversations.iter().map(ToString::to_string).collect(),
        next_after_conversation_id: next_after.map(ToString::to_string).unwrap_or_default(),
    }
}
