//! Queries for user accounts, profiles and settings.

use carillon_core::view::ReadView;
use carillon_core::{ConversationId, read};
use carillon_core::{TimestampMs, UserId};
use carillon_proto::{internal, v1};

use crate::query::{Answerable, QueryError};
use carillon_base::convert::{user, user_settings};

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

impl Answerable for internal::SettingsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(user_settings(&read::user_settings(
            reader,
            &UserId::copied(&self.user_id)?,
        )))
    }
}

impl Answerable for internal::DeliveredQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = UserId::copied(&self.user_id)?;
        let conversation = ConversationId::copied(&self.conversation_id)?;
        let contact = read::contact(reader, &user, &UserId::copied(&self.reader_id)?);
        let seq = match contact.block_mode {
            Some(_) => 0,
            None => read::delivered_through(reader, &user, &conversation).0,
        };
        Ok(internal::DeliveredAnswer { seq })
    }
}
