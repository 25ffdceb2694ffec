//! The requests to join a group.
//!
//! The group's shard lists them by user id, for the members who may add users and so accept a
//! request.

use carillon_api::pages::PageRequest;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, read};
use carillon_proto::v1;
use carillon_routing::query::ClientRead;

use crate::query::consent::check_may_add;
use crate::query::{Answerable, QueryError};

impl Answerable for ClientRead<v1::ListJoinRequestsRequest> {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let group = ConversationId::copied(&self.request.conversation_id)?;
        check_may_add(view, &group, &self.user)?;
        let PageRequest { after, limit } = self.page()?;
        let page = read::join_requests(view, &group, after.as_ref(), limit);
        let requests = page
            .items
            .into_iter()
            .map(|(user, record)| v1::JoinRequest {
                user_id: user.as_str().to_owned(),
                message: record.request_message.as_str().to_owned(),
                requested_at_ms: record.at.0,
            });
        Ok(v1::ListJoinRequestsResponse {
            requests: requests.collect(),
            next_page_token: Self::TOKEN.after(page.next.as_ref()),
        })
    }
}
