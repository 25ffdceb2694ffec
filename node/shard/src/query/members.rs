//! The members of a conversation.

use carillon_api::convert;
use carillon_api::pages::PageRequest;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, read};
use carillon_proto::v1;
use carillon_routing::query::ClientRead;

use crate::query::{Answerable, QueryError, check_may_list_members};

impl Answerable for ClientRead<v1::ListMembersRequest> {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = ConversationId::copied(&self.request.conversation_id)?;
        check_may_list_members(reader, &conversation, &self.user)?;
        let PageRequest { after, limit } = self.page()?;
        let page = read::members_page(reader, &conversation, after.as_ref(), limit);
        Ok(v1::ListMembersResponse {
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
