//! The query that scans groups for names and attributes, or lists users.

use std::ops::ControlFlow;

use carillon_core::names::NameQuery;
use carillon_core::records::{ConversationKind, UserRecord};
use carillon_core::settings::Attributes;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, SlotRange, TimestampMs, UserId, read};
use carillon_proto::internal;

use crate::query::{Answerable, QueryError};
use carillon_base::convert::{conversation, user};
use carillon_routing::query::slot;

/// Number of conversations that are read at a time.
const CONVERSATIONS_TOGETHER: usize = 256;

fn values(attributes: &Attributes) -> impl Iterator<Item = &str> {
    attributes.values().map(|value| value.as_str())
}

impl Answerable for internal::SearchNamesQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let slot = slot(self.slot).ok_or(QueryError::Malformed)?;
        let (name_query, limit) = (NameQuery::new(&self.query), self.limit as usize);
        let mut answer = internal::SearchNamesAnswer::default();
        if self.groups {
            let mut after = match self.after_id.as_str() {
                "" => None,
                id => Some(ConversationId::copied(id)?),
            };
            let slots = SlotRange {
                first: slot,
                last: slot,
            };
            loop {
                let ids =
                    read::conversations(reader, slots, after.as_ref(), CONVERSATIONS_TOGETHER);
                let is_last = ids.len() < CONVERSATIONS_TOGETHER;
                after = ids.last().cloned();
                for id in ids {
                    let Some(summary) = read::conversation(reader, &id) else {
                        continue;
                    };
                    let is_group = matches!(
                        summary.kind,
                        ConversationKind::Group
                            | ConversationKind::Channel
                            | ConversationKind::Room
                    );
                    let texts = [summary.name.as_str(), id.as_str()].into_iter();
                    let texts = texts.chain(values(&summary.profile.attributes));
                    if is_group && name_query.is_in(texts) {
                        if answer.conversations.len() == limit {
                            answer.more = true;
                            return Ok(answer);
                        }
                        answer.conversations.push(conversation(&summary));
                    }
                }
                if is_last {
                    return Ok(answer);
                }
            }
        }
        let after = match self.after_id.as_str() {
            "" => None,
            id => Some(UserId::copied(id)?),
        };
        let now = TimestampMs(self.now_ms);
        let callback = &mut |id: UserId, record: UserRecord| {
            if answer.users.len() == limit {
                answer.more = true;
                return ControlFlow::Break(());
            }
            answer.users.push(user(&id, &record, now));
            ControlFlow::Continue(())
        };
        read::each_user(reader, slot, after.as_ref(), callback);
        Ok(answer)
    }
}
