//! Queries for consent, invitations and the users who block a user.

use carillon_base::convert::chosen_who;
use carillon_core::consent::Admission;
use carillon_core::permissions::{Action, allows};
use carillon_core::view::ReadView;
use carillon_core::{CommandError, ConversationId, UserId, read};
use carillon_proto::{internal, v1};

use crate::query::annotations::after;
use crate::query::{QueryError, member};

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
    match allows(member.role, Action::Add, summary.rules) {
        true => Ok(()),
        false => Err(CommandError::InsufficientRole.into()),
    }
}

pub(super) fn consent(
    reader: &impl ReadView,
    query: &internal::ConsentQuery,
) -> Result<internal::ConsentAnswer, QueryError> {
    let actor = UserId::copied(&query.actor_id)?;
    let default = chosen_who(query.default_can_add()).ok_or(QueryError::Malformed)?;
    let mut answer = internal::ConsentAnswer::default();
    for id in &query.user_ids {
        match read::admission(reader, &UserId::copied(id)?, &actor, default) {
            Admission::Add => {}
            Admission::Invite => answer.invite_ids.push(id.clone()),
            Admission::Withhold => answer.withhold_ids.push(id.clone()),
        }
    }
    Ok(answer)
}

pub(super) fn candidates(
    reader: &impl ReadView,
    query: &internal::CandidatesQuery,
) -> Result<internal::CandidatesAnswer, QueryError> {
    let group = ConversationId::copied(&query.conversation_id)?;
    check_may_add(reader, &group, &query.actor_id)?;
    if !group.is_group() {
        return Err(CommandError::NotAGroup.into());
    }
    let mut answer = internal::CandidatesAnswer::default();
    for id in &query.user_ids {
        if read::needs_consent(reader, &group, &UserId::copied(id)?) {
            answer.user_ids.push(id.clone());
        }
    }
    Ok(answer)
}

pub(super) fn invitations(
    reader: &impl ReadView,
    query: &internal::InvitationsQuery,
) -> Result<v1::ListInvitationsResponse, QueryError> {
    let request = query.request.as_ref().ok_or(QueryError::Malformed)?;
    let group = ConversationId::copied(&request.conversation_id)?;
    check_may_add(reader, &group, &query.user_id)?;
    let after = after(&request.page_token)?;
    let (page, more) =
        read::invitations(reader, &group, after.as_ref(), request.page_size as usize);
    let last = page.last().filter(|_| more);
    let invitations = page.iter().map(|(user, record)| v1::Invitation {
        user_id: user.as_str().to_owned(),
        inviter_id: record.inviter.as_str().to_owned(),
        invited_at_ms: record.at.0,
    });
    Ok(v1::ListInvitationsResponse {
        invitations: invitations.collect(),
        next_page_token: last.map_or_else(String::new, |(user, _)| user.as_str().to_owned()),
    })
}

pub(super) fn blockers(
    reader: &impl ReadView,
    query: &internal::BlockersQuery,
) -> Result<internal::BlockersAnswer, QueryError> {
    let blockers = read::blockers(reader, &UserId::copied(&query.user_id)?, BLOCKERS_MAX);
    let ids = blockers.iter().flatten();
    Ok(internal::BlockersAnswer {
        user_ids: ids.map(|user| user.as_str().to_owned()).collect(),
        is_everyone: blockers.is_none(),
    })
}
