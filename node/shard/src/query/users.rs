//! Queries for user accounts and profiles.
//!
//! The answer has one user for each id, in the same order. `is_brief` asks only for names and
//! pictures. A user who blocks the reader appears without a status.

use carillon_api::convert::user;
use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_routing::query;

use crate::query::{Answerable, QueryError};

impl Answerable for query::Users {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = Vec::new();
        for id in &self.users {
            let mut record = read::user(view, id);
            if self.is_brief {
                record.attributes.clear();
            }
            if let Some(requester) = &self.reader
                && read::contact(view, id, requester).block_mode.is_some()
            {
                record = record.without_status();
            }
            answer.push(user(id, &record, self.now));
        }
        Ok(answer)
    }
}

/// The time of the last entry of the ledger that a user's state has. The ledger lists erasures and
/// bans outside the cluster, so that a restore can apply them again.
impl Answerable for query::LedgerPosition {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::ledger_position(view, &self.user))
    }
}
