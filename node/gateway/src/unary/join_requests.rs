//! `JoinConversation` and `RejectJoinRequests`: users who join a group or a thread, or ask to.
//!
//! The group's shard decides whether a user joins, but knows nothing of banned users or revoked
//! credentials. So this node first removes each invitation or invite code that has become invalid
//! for such a reason.

use carillon_api::convert::conversation;
use carillon_api::error::Failure;
use carillon_api::limits::text;
use carillon_core::ConversationId;
use carillon_core::command::{EndGrants, JoinGroup, RejectJoinRequests};
use carillon_proto::v1;
use carillon_routing::query;

use crate::unary::Call;
use crate::unary::members::{admit_members, named_users};

impl Call {
    pub(super) async fn join_conversation(
        self,
        request: v1::JoinConversationRequest,
    ) -> Result<v1::JoinConversationResponse, Failure> {
        let mut command = JoinGroup {
            conversation: ConversationId::parse(request.conversation_id)?,
            user: self.user.clone(),
            message: text("request_message_bytes_max", request.message)?,
            invite_code: text("invite_code_bytes_max", request.invite_code)?,
        };
        // A thread has no invitations or invite code, and does not count as one of the user's
        // groups.
        if !command.conversation.is_thread() {
            let intake = &self.gateway.intake;
            intake
                .check_group_limit(self.actor(), &command.conversation, self.deadline)
                .await?;
            let (group, code) = (&command.conversation, command.invite_code.as_str());
            if !self.is_invite_code_valid(group, code).await? {
                // An invalid code is no error here. The shard decides as if the caller had none,
                // because the group may be public, or may have invited the caller.
                command.invite_code = Default::default();
            }
            self.end_invalid_grants(&command).await?;
        }
        let joined = self.execute(&command).await?;
        Ok(v1::JoinConversationResponse {
            conversation: joined.map(|joined| conversation(&joined.summary)),
        })
    }

    /// Ends the invalid grants with which the caller would join. A grant is an invitation or an
    /// invite code. It is invalid if its creator is banned or deleted, or if the creator's
    /// credential has ended.
    ///
    /// The group's shard does not know that. The call fails if the shards of the creators do not
    /// answer, so that an outage does not make a grant valid.
    async fn end_invalid_grants(&self, join: &JoinGroup) -> Result<(), Failure> {
        let query = query::Grantors {
            user: self.user.clone(),
            conversation: join.conversation.clone(),
            invite_code: join.invite_code.as_str().to_owned(),
        };
        // The creators of the caller's invitation and of this code, each with the credential that
        // they used. A credential ends, for example, when its user's tokens are revoked.
        let grantors = self.query(query).await?;
        if grantors.is_empty() {
            return Ok(());
        }
        let users: Vec<_> = grantors.iter().map(|(user, _)| user.clone()).collect();
        let accounts = self.gateway.accounts.users(&users, self.deadline).await?;
        for ((grantor, credential), account) in grantors.into_iter().zip(accounts) {
            let is_active = account.restriction.is_none();
            if !is_active
                || !self.trusts_grant(&join.conversation, (&grantor, &account), credential)
            {
                let command = EndGrants {
                    conversation: join.conversation.clone(),
                    grantor,
                    // A banned or deleted creator loses all grants in the group. An ended
                    // credential ends only the caller's invitation: other grants may have valid
                    // ones.
                    invitee: is_active.then(|| self.user.clone()),
                };
                self.execute(&command).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn reject_join_requests(
        self,
        request: v1::RejectJoinRequestsRequest,
    ) -> Result<v1::RejectJoinRequestsResponse, Failure> {
        let conversation = ConversationId::parse(request.conversation_id)?;
        let users = named_users(request.user_ids)?;
        // This admits no user to the group. It limits the number of users, and charges the work.
        admit_members(users.len())?;
        let command = RejectJoinRequests {
            conversation,
            actor: self.user.clone(),
            users,
        };
        let rejected = self.execute(&command).await?.changed;
        Ok(v1::RejectJoinRequestsResponse {
            rejected_ids: rejected
                .iter()
                .map(|user| user.as_str().to_owned())
                .collect(),
        })
    }
}
