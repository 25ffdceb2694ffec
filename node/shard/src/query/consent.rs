//! Queries for consent, and for the users who block a user.

use carillon_base::convert::chosen_who;
use carillon_core::consent::Admission;
use carillon_core::permissions::{Action, allows};
use carillon_core::view::ReadView;
use carillon_core::{CommandError, ConversationId, UserId, read};
use carillon_proto::internal;

use crate::query::{Answerable, QueryError, member};

/// Maximum number of blockers in an answer. A user with more sees no read positions at all.
const BLOCKERS_MAX: usize = 1_000;

/// Rejects a user who may not add members to the group.
pub(super) fn check_may_add(
    reader: &impl ReadView,
    group: &ConversationId,
    user: &str,
) -> Result<(), QueryError> {
    let member = member(reader, group, user)?;
    let summary = read::conversation(reader, group).ok_or(CommandError::ConversationNotFound)?;
    if allows(member.role, Action::Add, summary.rules) {
        Ok(())
    } else {
        Err(CommandError::InsufficientRole.into())
    }
}

impl Answerable for internal::ConsentQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let actor = UserId::copied(&self.actor_id)?;
        let default = chosen_who(self.default_can_add()).ok_or(QueryError::Malformed)?;
        let mut answer = internal::ConsentAnswer::default();
        for id in &self.user_ids {
            match read::admission(reader, &UserId::copied(id)?, &actor, default) {
                Admission::Add => {}
                Admission::Invite => answer.invite_ids.push(id.clone()),
                Admission::Withhold => answer.withhold_ids.push(id.clone()),
            }
        }
        Ok(answer)
    }
}

impl Answerable for internal::CandidatesQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let group = ConversationId::copied(&self.conversation_id)?;
        check_may_add(reader, &group, &self.actor_id)?;
        if !group.is_group() {
            return Err(CommandError::NotAGroup.into());
        }
        let mut answer = internal::CandidatesAnswer::default();
        for id in &self.user_ids {
            if read::needs_consent(reader, &group, &UserId::copied(id)?) {
                answer.user_ids.push(id.clone());
            }
        }
        Ok(answer)
    }
}

impl Answerable for internal::BlockersQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let blockers = read::blockers(reader, &UserId::copied(&self.user_id)?, BLOCKERS_MAX);
        let ids = blockers.iter().flatten();
        Ok(internal::BlockersAnswer {
            user_ids: ids.map(|user| user.as_str().to_owned()).collect(),
            is_everyone: blockers.is_none(),
        })
    }
}
