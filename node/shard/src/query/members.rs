//! The members of a conversation.
//!
//! The conversation's shard lists them by user id, unless the group hides them from the asking
//! user.

use carillon_api::convert;
use carillon_api::pages::PageRequest;
use carillon_clock::now;
use carillon_core::read::Reader;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, read};
use carillon_proto::v1;
use carillon_routing::query::ClientRead;

use crate::query::{Answerable, QueryError, check_may_list_members};

impl Answerable for ClientRead<v1::ListMembersRequest> {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = ConversationId::copied(&self.request.conversation_id)?;
        check_may_list_members(&Reader::new(view, &conversation, &self.user, now()))?;
        let PageRequest { after, limit } = self.page()?;
        let page = read::members_page(view, &conversation, after.as_ref(), limit);
        Ok(v1::ListMembersResponse {
            // The profiles are in the users' own shards, so this shard cannot add them.
            profiles: Vec::new(),
            members: page
                .items
                .iter()
                .map(|(user, record)| convert::member(user, record))
                .collect(),
            next_page_token: Self::TOKEN.after(page.next.as_ref()),
        })
    }
}
