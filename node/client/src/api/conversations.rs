//! Calls about conversations, their members, and what is new in them.

use std::time::Duration;

use carillon_proto::limits::MEMBERS_CHANGED_MAX;
use carillon_proto::v1;
use carillon_proto::v1::list_conversations_request::Which;
use carillon_proto::v1::update_member_request::Change;

use crate::api::{Api, owned, present};
use crate::error::ClientError;
use crate::ids::{ConversationId, random_hex};
use crate::stubs::chat;

impl Api {
    /// Returns a page of the user's conversations that are not archived: the pinned ones first,
    /// then the most recently active ones. `page_token` is empty for the first page. `page_size` 0
    /// means the server's default of 50.
    pub async fn list_conversations(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::ListConversationsResponse, ClientError> {
        self.list_conversations_with(None, page_size, page_token)
            .await
    }

    /// Like [`Api::list_conversations`], for another part of the list, or for the changes since an
    /// earlier response (its `change_token`).
    pub async fn list_conversations_with(
        &self,
        which: Option<Which>,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::ListConversationsResponse, ClientError> {
        let request = v1::ListConversationsRequest {
            page_size,
            page_token: page_token.to_owned(),
            which,
        };
        chat::list_conversations(&self.caller, request).await
    }

    /// Changes the user's own state of a conversation: pin, archive, notifications, draft, and
    /// whether it is marked as unread. Fields that are not set in `update` stay unchanged. Its
    /// `conversation_id` is ignored.
    pub async fn update_conversation_state(
        &self,
        conversation: impl Into<ConversationId>,
        update: v1::UpdateConversationStateRequest,
    ) -> Result<v1::ConversationState, ClientError> {
        let request = v1::UpdateConversationStateRequest {
            conversation_id: conversation.into().into(),
            ..update
        };
        let answer = chat::update_conversation_state(&self.caller, request).await?;
        present(answer.state, "update_conversation_state")
    }

    /// Marks all messages through `seq` as read, on all of the user's devices. The read position
    /// never moves backward.
    pub async fn mark_read(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::MarkReadResponse, ClientError> {
        self.read(conversation.into(), seq, false).await
    }

    /// Like [`Api::mark_read`], but the other members get no receipt.
    pub async fn mark_read_privately(
        &self,
        conversation: impl Into<ConversationId>,
        seq: u64,
    ) -> Result<v1::MarkReadResponse, ClientError> {
        self.read(conversation.into(), seq, true).await
    }

    async fn read(
        &self,
        conversation: ConversationId,
        read_seq: u64,
        private: bool,
    ) -> Result<v1::MarkReadResponse, ClientError> {
        let request = v1::MarkReadRequest {
            conversation_id: conversation.into(),
            read_seq,
            private,
        };
        chat::mark_read(&self.caller, request).await
    }

    /// Creates a group with the caller as its owner. If `id` is `None`, the server generates one.
    /// [`Api::list_invitations`] returns the users who were invited instead of added.
    pub async fn create_group(
        &self,
        id: Option<ConversationId>,
        name: &str,
        members: &[&str],
    ) -> Result<v1::Conversation, ClientError> {
        self.create(v1::ConversationKind::Group, id, name, members)
            .await
    }

    /// Creates a channel with the caller as its owner. All users can join and read a channel, but
    /// only its owner and admins can send messages.
    pub async fn create_channel(
        &self,
        id: Option<ConversationId>,
        name: &str,
        members: &[&str],
    ) -> Result<v1::Conversation, ClientError> {
        self.create(v1::ConversationKind::Channel, id, name, members)
            .await
    }

    /// Creates a room with the caller as its owner. All users can enter and leave it
    /// ([`crate::Client::enter_room`]).
    pub async fn create_room(
        &self,
        id: Option<ConversationId>,
        name: &str,
    ) -> Result<v1::Conversation, ClientError> {
        self.create(v1::ConversationKind::Room, id, name, &[]).await
    }

    /// Creates a support team with the caller as its owner. Its members answer the customers who
    /// write to [`ConversationId::support`].
    pub async fn create_team(
        &self,
        id: Option<ConversationId>,
        name: &str,
        members: &[&str],
    ) -> Result<v1::Conversation, ClientError> {
        self.create(v1::ConversationKind::SupportTeam, id, name, members)
            .await
    }

    /// Assigns a support conversation to an agent, or returns it to the queue if `agent` is `None`.
    pub async fn assign_support_conversation(
        &self,
        conversation: impl Into<ConversationId>,
        agent: Option<&str>,
    ) -> Result<v1::SupportStatus, ClientError> {
        let request = v1::AssignSupportConversationRequest {
            conversation_id: conversation.into().into(),
            agent_id: agent.unwrap_or_default().to_owned(),
        };
        let answer = chat::assign_support_conversation(&self.caller, request).await?;
        present(answer.support, "assign_support_conversation")
    }

    /// Closes a support conversation.
    pub async fn close_support_conversation(
        &self,
        conversation: impl Into<ConversationId>,
    ) -> Result<v1::SupportStatus, ClientError> {
        let request = v1::CloseSupportConversationRequest {
            conversation_id: conversation.into().into(),
        };
        let answer = chat::close_support_conversation(&self.caller, request).await?;
        present(answer.support, "close_support_conversation")
    }

    /// Rates a support conversation with 1 to 5 stars.
    pub async fn rate_support_conversation(
        &self,
        conversation: impl Into<ConversationId>,
        rating: u32,
        comment: &str,
    ) -> Result<v1::SupportStatus, ClientError> {
        let request = v1::RateSupportConversationRequest {
            conversation_id: conversation.into().into(),
            rating,
            comment: comment.to_owned(),
        };
        let answer = chat::rate_support_conversation(&self.caller, request).await?;
        present(answer.support, "rate_support_conversation")
    }

    /// Returns a page of a team's support conversations in one state. The ones that have been in
    /// this state longest come first.
    pub async fn list_support_conversations(
        &self,
        team: impl Into<ConversationId>,
        state: v1::SupportState,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::ListSupportConversationsResponse, ClientError> {
        let request = v1::ListSupportConversationsRequest {
            team_id: team.into().into(),
            state: state.into(),
            page_size,
            page_token: page_token.to_owned(),
        };
        chat::list_support_conversations(&self.caller, request).await
    }

    async fn create(
        &self,
        kind: v1::ConversationKind,
        id: Option<ConversationId>,
        name: &str,
        members: &[&str],
    ) -> Result<v1::Conversation, ClientError> {
        let request = v1::CreateConversationRequest {
            conversation_id: id.map(String::from).unwrap_or_default(),
            name: name.to_owned(),
            member_ids: owned(members),
            request_id: random_hex(),
            kind: kind.into(),
            update: None,
        };
        self.create_conversation(request).await
    }

    /// Creates a conversation of any kind together with its settings. The caller becomes its owner.
    pub async fn create_conversation(
        &self,
        request: v1::CreateConversationRequest,
    ) -> Result<v1::Conversation, ClientError> {
        let answer = chat::create_conversation(&self.caller, request).await?;
        present(answer.conversation, "create_conversation")
    }

    /// Accepts an invitation, joins a group or channel, or asks to join if it requires approval.
    /// Returns `None` in the last case.
    pub async fn join_conversation(
        &self,
        conversation: impl Into<ConversationId>,
        message: &str,
    ) -> Result<Option<v1::Conversation>, ClientError> {
        let request = v1::JoinConversationRequest {
            conversation_id: conversation.into().into(),
            message: message.to_owned(),
            invite_code: String::new(),
        };
        let answer = chat::join_conversation(&self.caller, request).await?;
        Ok(answer.conversation)
    }

    /// Joins a group with its invite code. Without a valid code, it does the same as
    /// [`Api::join_conversation`].
    pub async fn join_with_code(
        &self,
        group: impl Into<ConversationId>,
        invite_code: &str,
    ) -> Result<Option<v1::Conversation>, ClientError> {
        let request = v1::JoinConversationRequest {
            conversation_id: group.into().into(),
            message: String::new(),
            invite_code: invite_code.to_owned(),
        };
        let answer = chat::join_conversation(&self.caller, request).await?;
        Ok(answer.conversation)
    }

    /// Gives a group a new invite code, and returns it. The former code stops working. Only for the
    /// owner and admins.
    pub async fn create_invite_code(
        &self,
        group: impl Into<ConversationId>,
    ) -> Result<String, ClientError> {
        let request = v1::CreateInviteCodeRequest {
            conversation_id: group.into().into(),
        };
        Ok(chat::create_invite_code(&self.caller, request)
            .await?
            .invite_code)
    }

    /// Deletes the invite code of a group. Only for the owner and admins.
    pub async fn delete_invite_code(
        &self,
        group: impl Into<ConversationId>,
    ) -> Result<(), ClientError> {
        let request = v1::DeleteInviteCodeRequest {
            conversation_id: group.into().into(),
        };
        chat::delete_invite_code(&self.caller, request)
            .await
            .map(drop)
    }

    /// Returns a page of the pending invitations of a group, for members who can add others.
    /// [`Api::remove_members`] withdraws one. `page_token` is empty for the first page.
    pub async fn list_invitations(
        &self,
        group: impl Into<ConversationId>,
        page_token: &str,
    ) -> Result<v1::ListInvitationsResponse, ClientError> {
        let request = v1::ListInvitationsRequest {
            conversation_id: group.into().into(),
            page_size: 0,
            page_token: page_token.to_owned(),
        };
        chat::list_invitations(&self.caller, request).await
    }

    /// Returns a page of the requests to join a group, for members who can add others.
    /// [`Api::add_members`] approves a request. `page_token` is empty for the first page.
    pub async fn list_join_requests(
        &self,
        group: impl Into<ConversationId>,
        page_token: &str,
    ) -> Result<v1::ListJoinRequestsResponse, ClientError> {
        let request = v1::ListJoinRequestsRequest {
            conversation_id: group.into().into(),
            page_size: 0,
            page_token: page_token.to_owned(),
        };
        chat::list_join_requests(&self.caller, request).await
    }

    /// Rejects requests to join a group.
    pub async fn reject_join_requests(
        &self,
        group: impl Into<ConversationId>,
        users: &[&str],
    ) -> Result<v1::RejectJoinRequestsResponse, ClientError> {
        let request = v1::RejectJoinRequestsRequest {
            conversation_id: group.into().into(),
            user_ids: owned(users),
        };
        chat::reject_join_requests(&self.caller, request).await
    }

    /// Returns a page of the newest messages in all of the user's channels, newest first.
    /// `page_token` is empty for the first page. `page_size` 0 means the server's default of 50.
    pub async fn list_feed(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::ListFeedResponse, ClientError> {
        self.feed(page_size, page_token, false).await
    }

    /// Returns a page of the home timeline: the newest messages from the user's inbox and large
    /// groups, newest first. Pages work as in [`Api::list_feed`], but a page may be empty although
    /// there is a next one.
    pub async fn list_home_timeline(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::ListFeedResponse, ClientError> {
        self.feed(page_size, page_token, true).await
    }

    async fn feed(
        &self,
        page_size: u32,
        page_token: &str,
        with_inbox: bool,
    ) -> Result<v1::ListFeedResponse, ClientError> {
        let request = v1::ListFeedRequest {
            page_size,
            page_token: page_token.to_owned(),
            with_inbox,
        };
        chat::list_feed(&self.caller, request).await
    }

    /// Searches for messages. A page may have fewer hits than requested, or none, although there is
    /// a next page.
    pub async fn search(
        &self,
        request: v1::SearchRequest,
    ) -> Result<v1::SearchResponse, ClientError> {
        chat::search(&self.caller, request).await
    }

    /// Returns a page of the caller's conversations whose names have words with these prefixes,
    /// sorted by name. `page_token` is empty for the first page. `page_size` 0 means the server's
    /// default of 20.
    pub async fn search_conversations(
        &self,
        query: &str,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::SearchConversationsResponse, ClientError> {
        let request = v1::SearchConversationsRequest {
            query: query.to_owned(),
            page_size,
            page_token: page_token.to_owned(),
        };
        chat::search_conversations(&self.caller, request).await
    }

    /// Returns a conversation of which the caller is a member.
    pub async fn get_conversation(
        &self,
        conversation: impl Into<ConversationId>,
    ) -> Result<v1::Conversation, ClientError> {
        let request = v1::GetConversationRequest {
            conversation_id: conversation.into().into(),
        };
        let answer = chat::get_conversation(&self.caller, request).await?;
        present(answer.conversation, "get_conversation")
    }

    /// Changes the profile and the permissions of a group. Fields that are not set in `update` stay
    /// unchanged. Only for the owner and admins.
    pub async fn update_group(
        &self,
        group: impl Into<ConversationId>,
        update: v1::ConversationUpdate,
    ) -> Result<v1::Conversation, ClientError> {
        let request = v1::UpdateConversationRequest {
            conversation_id: group.into().into(),
            update: Some(update),
        };
        let answer = chat::update_conversation(&self.caller, request).await?;
        present(answer.conversation, "update_group")
    }

    /// Deletes a group: all members leave, and none can be added. Only for the owner.
    pub async fn delete_group(
        &self,
        group: impl Into<ConversationId>,
    ) -> Result<v1::DeleteConversationResponse, ClientError> {
        let request = v1::DeleteConversationRequest {
            conversation_id: group.into().into(),
        };
        chat::delete_conversation(&self.caller, request).await
    }

    /// Changes the role of a group member. Only for the owner. Assigning the owner role transfers
    /// the ownership; the previous owner becomes an admin.
    pub async fn set_member_role(
        &self,
        group: impl Into<ConversationId>,
        member: &str,
        role: v1::MemberRole,
    ) -> Result<v1::Conversation, ClientError> {
        let change = Change::Role(role.into());
        self.update_member(group.into(), member, change).await
    }

    /// Prevents a group member from sending messages for some time, at most ten years. Zero ends
    /// this. Only for the owner and admins. The duration is rounded up to whole seconds.
    pub async fn mute_member(
        &self,
        group: impl Into<ConversationId>,
        member: &str,
        duration: Duration,
    ) -> Result<v1::Conversation, ClientError> {
        let seconds = duration.as_secs() + u64::from(duration.subsec_nanos() > 0);
        let change = Change::MuteSeconds(u32::try_from(seconds).unwrap_or(u32::MAX));
        self.update_member(group.into(), member, change).await
    }

    async fn update_member(
        &self,
        group: ConversationId,
        member: &str,
        change: Change,
    ) -> Result<v1::Conversation, ClientError> {
        let request = v1::UpdateMemberRequest {
            conversation_id: group.into(),
            member_id: member.to_owned(),
            change: Some(change),
        };
        let answer = chat::update_member(&self.caller, request).await?;
        present(answer.conversation, "update_member")
    }

    /// Adds members to a group. Existing members stay unchanged. Users who do not allow it are
    /// invited instead (`invited_ids`).
    pub async fn add_members(
        &self,
        conversation: impl Into<ConversationId>,
        members: &[&str],
    ) -> Result<v1::AddMembersResponse, ClientError> {
        let request = v1::AddMembersRequest {
            conversation_id: conversation.into().into(),
            member_ids: owned(members),
        };
        chat::add_members(&self.caller, request).await
    }

    /// Adds any number of members with several calls. Calls `added` after each of them with the
    /// number of new members. After an error, the members of the earlier calls remain, and the
    /// whole call can be repeated.
    pub async fn add_many_members(
        &self,
        conversation: impl Into<ConversationId>,
        members: impl IntoIterator<Item = String>,
        mut added: impl FnMut(usize),
    ) -> Result<(), ClientError> {
        let conversation = conversation.into();
        let mut members = members.into_iter();
        loop {
            let part: Vec<String> = members.by_ref().take(MEMBERS_CHANGED_MAX).collect();
            if part.is_empty() {
                return Ok(());
            }
            let part: Vec<&str> = part.iter().map(String::as_str).collect();
            let answer = self.add_members(&conversation, &part).await?;
            added(answer.added_ids.len());
        }
    }

    /// Removes members from a group. The owner can remove all others, admins can remove ordinary
    /// members, and members can remove themselves. It also declines and withdraws invitations.
    pub async fn remove_members(
        &self,
        conversation: impl Into<ConversationId>,
        members: &[&str],
    ) -> Result<v1::RemoveMembersResponse, ClientError> {
        let request = v1::RemoveMembersRequest {
            conversation_id: conversation.into().into(),
            member_ids: owned(members),
        };
        chat::remove_members(&self.caller, request).await
    }

    /// Returns a page of a conversation's members, sorted by user id. `page_token` is empty for the
    /// first page. `page_size` 0 means the server's default of 50.
    pub async fn list_members(
        &self,
        conversation: impl Into<ConversationId>,
        page_size: u32,
        page_token: &str,
    ) -> Result<v1::ListMembersResponse, ClientError> {
        let request = v1::ListMembersRequest {
            conversation_id: conversation.into().into(),
            page_size,
            page_token: page_token.to_owned(),
        };
        chat::list_members(&self.caller, request).await
    }
}
