//! One conversation, as a member or an invited user sees it.
//!
//! A `Reader` decides the user's access. With `with_invitations`, an invited user who is no member
//! gets a short description, and a member who may add others gets the invite code. A *thread* has
//! the replies to one message, its *root*. A *room* is open to all users, its *visitors*.

use carillon_api::convert::{conversation, support};
use carillon_clock::now;
use carillon_core::read::Reader;
use carillon_core::records::ConversationKind;
use carillon_core::view::ReadView;
use carillon_core::{CommandError, read};
use carillon_proto::v1;
use carillon_routing::query;

use crate::query::{Answerable, QueryError, consent, messages, name_index, shown};

impl Answerable for query::Conversation {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let id = &self.conversation;
        let mut inviter_id = String::new();
        let mut invite_code = None;
        let reader = Reader::new(view, id, &self.user, now()).with_preview(self.with_preview);
        if id.is_thread() {
            // A thread needs no creation, and has no invitations.
            let summary = reader.timeline()?.summary();
            return Ok(v1::Conversation {
                root: shown::root(&reader),
                ..conversation(&summary.ok_or(CommandError::ConversationNotFound)?)
            });
        }

        let access = reader.access();
        if self.with_invitations
            && let Some(invited) = messages::for_invitee(view, id, &self.user)
        {
            // An invited user normally has no access yet. One who is invited to moderate a room has
            // it as a visitor, and so sees all of it, together with the inviter.
            if access.is_err() {
                return Ok(invited);
            }
            inviter_id = invited.inviter_id;
        }
        if access.is_err() && self.with_preview && reader.is_public_group() {
            let summary = read::conversation(view, id).ok_or(CommandError::ConversationNotFound)?;
            // If the group has a preview, then not for this user.
            return Ok(v1::Conversation {
                allow_preview: false,
                ..name_index::public_group(&summary)
            });
        }
        access?;

        if self.with_invitations {
            let may_add = |_: &_| consent::check_may_add(view, id, &self.user).is_ok();
            invite_code = read::invite_code(view, id).filter(may_add);
        }
        let summary = read::conversation(view, id).ok_or(CommandError::ConversationNotFound)?;
        // Only its creator sees the code of a support team. It opens the conversations of all
        // customers, and stays valid as long as its creator has the right to add members.
        let invite_code = invite_code.filter(|known| {
            summary.kind != ConversationKind::SupportTeam || known.creator == self.user
        });

        Ok(v1::Conversation {
            support: read::support(view, id).map(|record| Box::new(support(&record))),
            inviter_id,
            invite_code: invite_code
                .map_or_else(String::new, |known| known.code.as_str().to_owned()),
            ..conversation(&summary)
        })
    }
}

/// What the gateway must know of a conversation before it moves a user's read position.
/// That is its last entry, how far it is delivered, and whether an expiry waits for a reader.
impl Answerable for query::ReadCheck {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(Reader::new(view, &self.conversation, &self.user, now()).read_check()?)
    }
}
