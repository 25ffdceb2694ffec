//! The pending invitations of a group.

use carillon_base::pages::Page;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, read};
use carillon_proto::v1;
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
            inviter_id: record.inviter.as_str().to_owned(),
            invited_at_ms: record.at.0,
        });
        Ok(v1::ListInvitationsResponse {
            invitations: invitations.collect(),
            next_page_token: Self::TOKEN.after(last.map(|(user, _)| user)),
        })
    }
}
