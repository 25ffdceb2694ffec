//! Queries for user accounts and profiles.

use carillon_core::view::ReadView;
use carillon_core::{TimestampMs, UserId, read};
use carillon_proto::internal;

use crate::query::{Answerable, QueryError};
use carillon_base::convert::user;

impl Answerable for internal::UsersQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = internal::UsersAnswer::default();
        let now = TimestampMs(self.now_ms);
        let requester = match self.reader_id.as_str() {
            "" => None,
            id => Some(UserId::copied(id)?),
        };
        for id in &self.user_ids {
            let id = UserId::copied(id)?;
            let mut record = read::user(reader, &id);
            if self.is_brief {
                record.attributes.clear();
            }
            if let Some(requester) = &requester
                && read::contact(reader, &id, requester).block_mode.is_some()
            {
                record = record.without_status();
            }
            answer.users.push(user(&id, &record, now));
        }
        Ok(answer)
    }
}
