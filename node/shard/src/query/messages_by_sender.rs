//! The query for all messages of some users.
//!
//! The erasure of users calls it for each *slot*, a hash value of conversation ids, that
//! `UsedSlots` names. It checks no access, because only operators erase users. *Consent records*
//! say who may write to whom, and *reports* are complaints to moderators.

use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_routing::query::{self, MessagesBySenderAnswer};

use crate::query::{Answerable, QueryError};

/// Maximum number of owners of consent records in an answer.
const RECORD_OWNERS_MAX: usize = 1_024;
/// Maximum number of reports in an answer.
const REPORTS_MAX: usize = 256;

impl Answerable for query::MessagesBySender {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let page = read::unrestricted::messages_by_sender(
            view,
            self.slot,
            &self.users,
            self.from.as_ref(),
        );
        let mut answer = MessagesBySenderAnswer {
            messages: page.messages,
            reacted: page.reacted,
            texts: page.texts,
            entries: page.entries,
            next: page.next,
            ..Default::default()
        };

        // The last page also names the other records about these users. These lists have no cursor.
        // The caller erases their items and asks again, so the limits lose nothing.
        if answer.next.is_none() {
            answer.record_owners =
                read::record_owners(view, self.slot, &self.users, RECORD_OWNERS_MAX);
            for user in &self.users {
                let limit = REPORTS_MAX - answer.reports.len();
                for report in read::reports_with(view, self.slot, user, limit) {
                    answer.reports.push((user.clone(), report));
                }
            }
        }
        Ok(answer)
    }
}

impl Answerable for query::UsedSlots {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::used_slots(view, self.slots, self.slots.first).collect())
    }
}
