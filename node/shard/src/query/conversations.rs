//! One conversation, as a member or an invited user sees it.

use carillon_base::convert::{conversation, support};
use carillon_core::records::ConversationKind;
use carillon_core::view::ReadView;
use carillon_core::{CommandError, ConversationId, UserId, read};
use carillon_proto::{internal, v1};

use crate::query::{Answerable, QueryError, consent, member, messages};

impl Answerable for internal::ConversationQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let id = ConversationId::copied(&self.conversation_id)?;
        let (mut inviter_id, mut invite_code) = (String::new(), None);
        if !self.user_id.is_empty() {
            let membership = member(reader, &id, &self.user_id);
            if self.with_invitations
                && let Some(invited) =
                    messages::for_invitee(reader, &id, &UserId::copied(&self.user_id)?)
            {
                // A user who is invited to moderate a room sees all of it, as every visitor does.
                if membership.is_err() {
                    return Ok(invited);
                }
                inviter_id = invited.inviter_id;
            }
            membership?;
            if self.with_invitations {
                let may_add = |_: &_| consent::check_may_add(reader, &id, &self.user_id).is_ok();
                invite_code = read::invite_code(reader, &id).filter(may_add);
            }
        }
        let summary = read::conversation(reader, &id).ok_or(CommandError::ConversationNotFound)?;
        // A code opens all customers' conversations of a team, and ends only with its creator's right.
        let invite_code = invite_code.filter(|known| {
            summary.kind != ConversationKind::SupportTeam || known.creator.as_str() == self.user_id
        });
        Ok(v1::Conversation {
            support: read::support(reader, &id).map(|record| Box::new(support(&record))),
            inviter_id,
            invite_code: invite_code
                .map_or_else(String::new, |known| known.code.as_str().to_owned()),
            ..conversation(&summary)
        })
    }
}

impl Answerable for internal::ReadCheckQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let id = ConversationId::copied(&self.conversation_id)?;
        let check = read::read_check(reader, &id, &UserId::copied(&self.user_id)?)?;
        Ok(internal::ReadCheckAnswer {
            last_seq: check.last_seq.0,
            delivered_through: check.delivered_through.0,
            awaits_readers: check.awaits_readers,
        })
    }
}
