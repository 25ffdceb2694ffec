//! Queries for a user's scheduled messages and for the join requests of a group.

use carillon_core::read;
use carillon_core::view::ReadView;
use carillon_core::{ClientMessageId, ConversationId, UserId};
use carillon_proto::{internal, v1};

use crate::query::QueryError;
use crate::query::annotations::after;
use crate::query::consent::check_may_add;
use carillon_base::convert;

/// Maximum size of the message contents on a page, in bytes.
const SCHEDULED_BYTES_MAX: usize = 256 << 10;

pub(super) fn scheduled(
    reader: &impl ReadView,
    query: &internal::ScheduledQuery,
) -> Result<v1::ListScheduledMessagesResponse, QueryError> {
    let user = UserId::copied(&query.user_id)?;
    let after = match query.after_client_message_id.as_str() {
        "" => None,
        id => Some(ClientMessageId::copied(id)?),
    };
    let limit = query.limit as usize;
    let (page, next) = read::scheduled(reader, &user, after.as_ref(), limit, SCHEDULED_BYTES_MAX);
    let messages = page.into_iter();
    Ok(v1::ListScheduledMessagesResponse {
        messages: messages
            .map(|(id, record)| convert::scheduled(&id, record))
            .collect(),
        next_page_token: next.map_or_else(String::new, |id| id.as_str().to_owned()),
    })
}

pub(super) fn join_requests(
    reader: &impl ReadView,
    query: &internal::JoinRequestsQuery,
) -> Result<v1::ListJoinRequestsResponse, QueryError> {
    let request = query.request.as_ref().ok_or(QueryError::Malformed)?;
    let group = ConversationId::copied(&request.conversation_id)?;
    check_may_add(reader, &group, &query.user_id)?;
    let after = after(&request.page_token)?;
    let limit = request.page_size as usize;
    let (page, next) = read::join_requests(reader, &group, after.as_ref(), limit);
    let requests = page.into_iter().map(|(user, record)| v1::JoinRequest {
        user_id: user.as_str().to_owned(),
        message: record.request_message.as_str().to_owned(),
        requested_at_ms: record.at.0,
    });
    Ok(v1::ListJoinRequestsResponse {
        requests: requests.collect(),
        next_page_token: next.map_or_else(String::new, |user| user.as_str().to_owned()),
    })
}
