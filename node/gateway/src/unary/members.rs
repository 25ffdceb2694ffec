//! `AddMembers` and `RemoveMembers`, and the checks for lists of users that other calls share.

use carillon_api::convert::conversation;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::MEMBERS_CHANGED_MAX;
use carillon_core::command::{AddMembers, RemoveMembers};
use carillon_core::reply::GroupChanged;
use carillon_core::{ConversationId, UserId};
use carillon_proto::v1;

use crate::admission::work::{self, MEMBER_PRICE};
use crate::intake::consent::user_ids;
use crate::unary::Call;
use crate::unary::groups::ban_end;

impl Call {
    pub(super) async fn add_members(
        self,
        request: v1::AddMembersRequest,
    ) -> Result<v1::AddMembersResponse, Failure> {
        let conversation = ConversationId::parse(request.conversation_id)?;
        let members = named_users(request.member_ids)?;
        admit_members(members.len())?;
        // Each user's consent setting decides whether they are added or only invited. The group's
        // shard cannot read those settings, so the command carries the answers. The application
        // backend needs no consent.
        let is_new_group = false;
        let consent = self
            .gateway
            .intake
            .ask_for_consent(
                self.actor(),
                (&conversation, is_new_group),
                &members,
                self.deadline,
            )
            .await?;
        let command = AddMembers {
            conversation,
            actor: self.user.clone(),
            members,
            consent,
        };
        let reply = self.execute(&command).await?;
        let (added_ids, conversation) = changed(&reply);
        Ok(v1::AddMembersResponse {
            added_ids,
            conversation: Some(conversation),
            invited_ids: user_ids(&reply.invited),
        })
    }

    pub(super) async fn remove_members(
        self,
        request: v1::RemoveMembersRequest,
    ) -> Result<v1::RemoveMembersResponse, Failure> {
        let conversation = ConversationId::parse(request.conversation_id)?;
        let members = named_users(request.member_ids)?;
        admit_members(members.len())?;
        let command = RemoveMembers {
            conversation,
            actor: self.user.clone(),
            members,
            // A removed user cannot rejoin on their own for a while. With 0 seconds the shard
            // applies its usual ban, and other values can only lengthen that.
            banned_until: ban_end(request.ban_seconds)?,
        };
        let (removed_ids, conversation) = changed(&self.execute(&command).await?);
        Ok(v1::RemoveMembersResponse {
            removed_ids,
            conversation: Some(conversation),
        })
    }
}

/// The users whose membership has changed, and the group.
fn changed(reply: &GroupChanged) -> (Vec<String>, v1::Conversation) {
    (user_ids(&reply.changed), conversation(&reply.summary))
}

/// Parses the users to add or remove, sorted and without duplicates.
pub(super) fn named_users(ids: Vec<String>) -> Result<Vec<UserId>, Failure> {
    if ids.is_empty() {
        return Err(Failure::new(
            Reason::MemberIdsRequired,
            "the request names no user; name at least one",
        ));
    }
    distinct(ids)
}

/// Checks and charges the members that one call changes. The conversation's shard checks the size of
/// the group.
pub(super) fn admit_members(members: usize) -> Result<(), Failure> {
    if members > MEMBERS_CHANGED_MAX {
        return Err(Failure::argument_limit(
            "members_changed_max",
            MEMBERS_CHANGED_MAX as u64,
            members as u64,
        ));
    }
    // The estimated processor time counts against the caller's rate limit before the work begins.
    work::prepay(work::price(MEMBER_PRICE, members))
}

/// Parses the first members of a group except its creator, sorted and without duplicates.
pub(super) fn first_members(creator: &UserId, ids: Vec<String>) -> Result<Vec<UserId>, Failure> {
    let mut members = distinct(ids)?;
    members.retain(|member| member != creator);
    // The creator becomes a member, too.
    admit_members(members.len() + 1)?;
    Ok(members)
}

fn distinct(ids: Vec<String>) -> Result<Vec<UserId>, Failure> {
    let mut users = ids
        .into_iter()
        .map(UserId::parse)
        .collect::<Result<Vec<UserId>, _>>()?;
    users.sort_unstable();
    users.dedup();
    Ok(users)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(count: usize) -> Vec<String> {
        (0..count).map(|number| format!("user-{number}")).collect()
    }

    #[test]
    fn duplicate_member_ids_count_once() {
        let creator = UserId::copied("user-0").expect("an id");
        assert_eq!(
            first_members(&creator, ids(500)).expect("499 others").len(),
            499
        );
        let twice = [ids(499), ids(499)].concat();
        assert_eq!(named_users(twice).expect("each once").len(), 499);
    }

    #[test]
    fn members_changed_by_a_call_are_limited() {
        let caller = UserId::copied("caller").expect("an id");
        let of_limit = |failure: Failure| {
            assert_eq!(failure.reason, Reason::TooLarge);
            failure.metadata
        };
        let metadata = vec![
            ("limit", "members_changed_max".to_owned()),
            ("max", "500".to_owned()),
            ("actual", "501".to_owned()),
        ];
        first_members(&caller, ids(499)).expect("500 with the creator");
        let failure = first_members(&caller, ids(500)).expect_err("501");
        assert_eq!(of_limit(failure), metadata);
        admit_members(500).expect("500 to add or remove");
        assert_eq!(of_limit(admit_members(501).expect_err("501")), metadata);
    }

    #[test]
    fn rejects_empty_and_invalid_member_ids() {
        assert_eq!(
            named_users(vec![]).expect_err("empty").reason.name(),
            "MEMBER_IDS_REQUIRED"
        );
        assert_eq!(
            named_users(vec!["a b".into()])
                .expect_err("a space")
                .reason
                .name(),
            "INVALID_ID"
        );
        let creator = UserId::copied("alice").expect("an id");
        assert!(first_members(&creator, vec![]).expect("alone").is_empty());
    }
}
