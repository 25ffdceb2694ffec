//! The queries of erasures: what users have left, and how far their erasures are.
//!
//! An erasure reads the places that the *footprint index* has for a user. While that index is incomplete, it
//! scans each *slot*, a hash value of conversation ids, that `UsedSlots` names. The queries check no access,
//! because only operators and the application backend erase users. *Consent records* say who may write to
//! whom, and *reports* are complaints to moderators.

use carillon_core::read::{self, MessagesBySenderPage};
use carillon_core::view::ReadView;
use carillon_routing::query::{self, MessagesBySenderAnswer};

use crate::query::{Answerable, QueryError};

/// Maximum number of owners of consent records in an answer.
const RECORD_OWNERS_MAX: usize = 1_024;
/// Maximum number of reports in an answer.
const REPORTS_MAX: usize = 256;

fn to_answer(page: MessagesBySenderPage) -> MessagesBySenderAnswer {
    MessagesBySenderAnswer {
        messages: page.messages,
        reacted: page.reacted,
        texts: page.texts,
        record_owners: page.record_owners,
        reports: page.reports,
        entries: page.entries,
        ranges_lost: 0,
        next: page.next,
    }
}

impl Answerable for query::MessagesBySender {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let (slot, users) = (self.slot, &self.users);
        let mut page =
            read::unrestricted::messages_by_sender(view, slot, users, self.from.as_ref());

        // The last page also names the other records about these users. These lists have no cursor.
        // The caller erases their items and asks again, so the limits lose nothing.
        if page.next.is_none() {
            page.record_owners = read::record_owners(view, slot, users, RECORD_OWNERS_MAX);
            for user in users {
                let limit = REPORTS_MAX - page.reports.len();
                for report in read::reports_with(view, slot, user, limit) {
                    page.reports.push((user.clone(), report));
                }
            }
        }
        Ok(to_answer(page))
    }
}

impl Answerable for query::UsedSlots {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::used_slots(view, self.slots, self.slots.first).collect())
    }
}

impl Answerable for query::Footprints {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::footprints(
            view,
            self.slots,
            &self.user,
            self.after.clone(),
        ))
    }
}

impl Answerable for query::LeftAtFootprint {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        if self.footprint.slot() != self.slot {
            return Err(QueryError::Malformed);
        }
        let page = read::unrestricted::left_at(view, &self.user, &self.footprint, self.from);
        Ok(to_answer(page))
    }
}

impl Answerable for query::StaleFootprints {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::unrestricted::stale_footprints(
            view, self.slot, &self.from,
        ))
    }
}

impl Answerable for query::Erasure {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::erasure(view, &self.user))
    }
}

impl Answerable for query::UnfinishedErasures {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::unfinished_erasures(view))
    }
}
