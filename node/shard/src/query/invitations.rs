//! The pending invitations of a group, and the members who let a user in.
//!
//! Clients call only the list, so only it checks a right. The gateway uses the other two queries
//! for its own checks.

use carillon_api::pages::PageRequest;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, read};
use carillon_proto::v1;
use carillon_routing::query::{self, ClientRead};

use crate::query::consent::check_may_add;
use crate::query::{Answerable, QueryError};

impl Answerable for ClientRead<v1::ListInvitationsRequest> {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let group = ConversationId::copied(&self.request.conversation_id)?;
        check_may_add(view, &group, &self.user)?;
        let PageRequest { after, limit } = self.page()?;
        let page = read::invitations(view, &group, after.as_ref(), limit);
        // Several members may have invited a user. The list shows the latest one.
        let invitations = page.items.iter().map(|(user, record)| v1::Invitation {
            user_id: user.as_str().to_owned(),
            inviter_id: record.last().user.as_str().to_owned(),
            invited_at_ms: record.last().at.0,
        });
        Ok(v1::ListInvitationsResponse {
            invitations: invitations.collect(),
            next_page_token: Self::TOKEN.after(page.next.as_ref()),
        })
    }
}

/// The members on whose right a user would join: the inviters, and the creator of the code.
impl Answerable for query::Grantors {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::grantors(
            view,
            &self.conversation,
            &self.user,
            &self.invite_code,
        ))
    }
}

impl Answerable for query::GroupInviteCode {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(read::invite_code(view, &self.conversation))
    }
}
