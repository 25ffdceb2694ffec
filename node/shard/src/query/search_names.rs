//! The queries that scan groups for names and attributes, and that list users.
//!
//! They serve the application backend, which may read everything, so they check no access. A *slot*
//! is one of 4,096 hash values of ids, and the gateway asks for one after the other. An answer is
//! sorted by id, and is shorter than the limit only at the end of its slot. No index is used, so
//! the scan for groups may read the whole slot.

use std::ops::ControlFlow;

use carillon_api::convert::{conversation, user};
use carillon_core::groups::settings::Attributes;
use carillon_core::names::NameQuery;
use carillon_core::records::{ConversationKind, UserRecord};
use carillon_core::view::ReadView;
use carillon_core::{UserId, read};
use carillon_routing::query;

use crate::query::{Answerable, QueryError};

/// Number of conversations that are read at a time.
const CONVERSATIONS_TOGETHER: usize = 256;

fn values(attributes: &Attributes) -> impl Iterator<Item = &str> {
    attributes.values().map(|value| value.as_str())
}

impl Answerable for query::GroupsOfSlot {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let name_query = NameQuery::new(&self.query);
        let mut found = Vec::new();
        let mut after = self.page.after.clone();
        loop {
            let ids = read::conversations(
                view,
                self.slot.into(),
                after.as_ref(),
                CONVERSATIONS_TOGETHER,
            );
            let is_last = ids.len() < CONVERSATIONS_TOGETHER;
            after = ids.last().cloned();
            for id in ids {
                let Some(summary) = read::conversation(view, &id) else {
                    continue;
                };
                let is_group = matches!(
                    summary.kind,
                    ConversationKind::Group | ConversationKind::Channel | ConversationKind::Room
                );
                let texts = [summary.name.as_str(), id.as_str()].into_iter();
                if is_group && name_query.is_in(texts.chain(values(&summary.profile.attributes))) {
                    found.push((id.clone(), conversation(&summary)));
                    // The rest of this batch is not lost: the next query names the id after which
                    // `read::conversations` continues.
                    if found.len() >= self.page.limit {
                        return Ok(found);
                    }
                }
            }
            if is_last {
                return Ok(found);
            }
        }
    }
}

impl Answerable for query::UsersOfSlot {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut found = Vec::new();
        let visit = &mut |id: UserId, record: UserRecord| {
            found.push((id.clone(), user(&id, &record, self.now)));
            if found.len() < self.page.limit {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        read::each_user(view, self.slot, self.page.after.as_ref(), visit);
        Ok(found)
    }
}
