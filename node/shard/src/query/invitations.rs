//! The pending invitations of a group, and the members who let a user in.

use carillon_base::pages::Page;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, UserId, read};
use carillon_proto::{internal, v1};
use carillon_routing::query::ClientRead;

use crate::query::consent::check_may_add;
use crate::query::{Answerable, QueryError};

impl Answerable for ClientRead<v1::ListInvitationsRequest> {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let group = ConversationId::copied(&self.request.conversation_id)?;
        check_may_add(reader, &group, &self.user_id)?;
        let Page { after, limit } = self.page()?;
        let (page, more) = read::invitations(reader, &group, after.as_ref(), limit);
        let last = page.last().filter(|_| more);
        let invitations = page.iter().map(|(user, record)| v1::Invitation {
            user_id: user.as_str().to_owned(),
            inviter_id: record.last().user.as_str().to_owned(),
            invited_at_ms: record.last().at.0,
        });
        Ok(v1::ListInvitationsResponse {
            invitations: invitations.collect(),
            next_page_token: Self::TOKEN.after(last.map(|(user, _)| user)),
        })
    }
}

impl Answerable for internal::GrantorsQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let group = ConversationId::copied(&self.conversation_id)?;
        let user = UserId::copied(&self.user_id)?;
        let grantors = read::grantors(reader, &group, &user, &self.invite_code);
        Ok(internal::GrantorsAnswer {
            user_ids: grantors.iter().map(UserId::to_string).collect(),
        })
    }
}
