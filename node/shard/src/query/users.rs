//! Queries for user accounts, profiles and settings.

use carillon_core::view::ReadView;
use carillon_core::{ConversationId, read};
use carillon_core::{TimestampMs, UserId};
use carillon_proto::{internal, v1};

use crate::query::QueryError;
use carillon_base::convert::{user, user_settings};

pub(super) fn users(
    reader: &impl ReadView,
    query: &internal::UsersQuery,
) -> Result<internal::UsersAnswer, QueryError> {
    let mut answer = internal::UsersAnswer::default();
    let now = TimestampMs(query.now_ms);
    let requester = match query.reader_id.as_str() {
        "" => None,
        id => Some(UserId::copied(id)?),
    };
    for id in &query.user_ids {
        let id = UserId::copied(id)?;
        let mut record = read::user(reader, &id);
        if query.is_brief {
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

pub(super) fn settings(
    reader: &impl ReadView,
    query: &internal::SettingsQuery,
) -> Result<v1::UserSettings, QueryError> {
    Ok(user_settings(&read::user_settings(
        reader,
        &UserId::copied(&query.user_id)?,
    )))
}

pub(super) fn delivered(
    reader: &impl ReadView,
    query: &internal::DeliveredQuery,
) -> Result<internal::DeliveredAnswer, QueryError> {
    let user = UserId::copied(&query.user_id)?;
    let conversation = ConversationId::copied(&query.conversation_id)?;
    let contact = read::contact(reader, &user, &UserId::copied(&query.reader_id)?);
    let seq = match contact.block_mode {
        Some(_) => 0,
        None => read::delivered_through(reader, &user, &conversation).0,
    };
    Ok(internal::DeliveredAnswer { seq })
}
