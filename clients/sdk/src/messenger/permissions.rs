//! What a user may do. It follows `node/core/src/groups/permissions.rs`.
//!
//! An app asks for the permissions to decide which buttons it shows. `Chat::facts` reads the inputs
//! from the cluster, and the rest computes without I/O. The cluster checks each call again, so a
//! wrong guess here costs only a rejected call or a missing button.
//!
//! A closed app reserves some calls for its backend, and users may not make them. An action is
//! offered only if the call that undoes it is allowed, too. A room has no member list, and a
//! broadcast reaches all users. `posts:ann` has the posts of Ann, and a comment is a reply in the
//! thread of a post.

use std::time::SystemTime;

use carillon_client::ConversationId;
use carillon_proto::limits::PAGE_ENTRIES_MAX;
use carillon_proto::v1::{self, ConversationKind as Kind, GroupPermission, MemberRole};

use crate::chat::Chat;
use crate::error::Result;

/// The pages of members, or of blocked users, that one call reads.
/// More pages find more admins and blocks, and each costs a round trip. An admin who is not found
/// counts as a member.
const PAGES_MAX: usize = 4;
/// The kinds of conversations whose admins manage the members.
const GROUP_KINDS: &[Kind] = &[Kind::Group, Kind::Channel, Kind::Room, Kind::SupportTeam];

/// Why a user may not send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendDenied {
    /// The user is no member.
    NotMember,
    /// The user must first accept the invitation.
    Invited,
    /// Only admins, only the author, or only the backend of a closed app may write.
    ReadOnly,
    /// An admin has muted the user.
    Muted,
    /// The user blocks the other user.
    Blocked,
}

/// What a user may do in a conversation. The cluster still decides: a change may be in flight.
#[derive(Debug, Clone, PartialEq)]
pub struct Permissions {
    /// The role. `None` for a user who is no member.
    pub role: Option<MemberRole>,
    /// Send and schedule messages.
    pub send: bool,
    /// Why `send` is false.
    pub send_denied: Option<SendDenied>,
    /// When a mute ends, in milliseconds since the Unix epoch.
    pub muted_until_ms: Option<i64>,
    /// Mention all members.
    pub mention_all: bool,
    /// Send without the pauses of slow mode.
    pub skip_slow_mode: bool,
    /// List the members.
    pub list_members: bool,
    /// Add members, list invitations, and decide about join requests.
    pub add_members: bool,
    /// Change the group's profile, rules and invite code.
    pub change_settings: bool,
    /// Change the roles of others.
    pub change_roles: bool,
    /// Delete the group.
    pub delete_conversation: bool,
    /// Leave the group.
    pub leave: bool,
    /// Follow and unfollow this thread.
    pub follow: bool,
    facts: Facts,
}

/// What a user may do with a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MessagePermissions {
    /// Reply to it.
    pub reply: bool,
    /// Reply in its thread.
    pub reply_in_thread: bool,
    /// Repost it.
    pub repost: bool,
    /// Add and delete a reaction.
    pub react: bool,
    /// Edit it.
    pub edit: bool,
    /// Delete it for all members.
    pub delete: bool,
    /// Pin and unpin it.
    pub pin: bool,
    /// Forward it.
    pub forward: bool,
    /// Report it.
    pub report: bool,
    /// See who has reacted.
    pub list_reactions: bool,
    /// See who has read it.
    pub list_readers: bool,
}

/// What a user may do with another member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberPermissions {
    /// Remove the member.
    pub remove: bool,
    /// Mute and unmute the member.
    pub mute: bool,
    /// Change the member's role.
    pub change_role: bool,
}

/// What the cluster has reported.
#[derive(Debug, Clone, Default, PartialEq)]
struct Facts {
    user: String,
    /// For a thread, this and the members are those of its parent.
    conversation: v1::Conversation,
    is_thread: bool,
    /// Whether the cluster has the feature `threads`.
    has_threads: bool,
    /// Whether the app has turned threads off.
    reserves_threads: bool,
    /// The user's membership, and those of the owner and the admins that are known.
    members: Vec<v1::Member>,
    /// Whether the user blocks the other user of a direct conversation.
    is_blocked: bool,
    /// The calls that only the application backend makes.
    reserved_calls: Vec<String>,
    /// The attributes that only the application backend sets.
    reserved_attributes: Vec<String>,
    /// Whether the application backend must first begin the conversation.
    awaits_backend: bool,
    /// How long a sender may change a message. `None` if the cluster has not said so.
    change_window_ms: Option<u64>,
}

impl Facts {
    fn member(&self, user: &str) -> Option<&v1::Member> {
        self.members.iter().find(|member| member.user_id == user)
    }

    fn rank(&self, user: &str) -> u8 {
        self.member(user).map_or(0, |member| rank(member.role()))
    }

    fn may_call(&self, name: &str) -> bool {
        !self.reserved_calls.iter().any(|call| call == name)
    }

    fn has_reserved_attribute(&self, message: &v1::Message) -> bool {
        let reserved = &self.reserved_attributes;
        message.content().is_some_and(|content| {
            let mut names = content.attributes.keys();
            names.any(|name| reserved.iter().any(|one| one.eq_ignore_ascii_case(name)))
        })
    }

    /// Whether the user's role allows it. Mutes and blocks do not count here.
    fn may_reply_in_threads(&self) -> bool {
        self.has_threads
            && !self.reserves_threads
            && match self.conversation.reply_permission() {
                GroupPermission::Everyone => true,
                GroupPermission::Admins => self.rank(&self.user) > 0,
                GroupPermission::Nobody | GroupPermission::Unspecified => false,
            }
    }

    fn is(&self, kinds: &[Kind]) -> bool {
        kinds.contains(&self.conversation.kind())
    }
}

/// Orders the roles: 0 for a member, 1 for an admin, 2 for the owner.
fn rank(role: MemberRole) -> u8 {
    match role {
        MemberRole::Owner => 2,
        MemberRole::Admin => 1,
        MemberRole::Member | MemberRole::Unspecified => 0,
    }
}

fn now_ms() -> i64 {
    let since_epoch = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    since_epoch.as_millis() as i64
}

impl Permissions {
    fn of(facts: Facts) -> Self {
        let (conversation, member) = (&facts.conversation, facts.member(&facts.user));
        let rank = facts.rank(&facts.user);
        let is_group = member.is_some() && facts.is(GROUP_KINDS);
        let (is_admin, is_owner) = (is_group && rank > 0, is_group && rank > 1);
        let allows = |rule: GroupPermission| {
            member.is_some() && (rank > 0 || rule != GroupPermission::Admins)
        };

        let muted_until_ms = member
            .map(|member| member.muted_until_ms)
            .filter(|until_ms| *until_ms > now_ms());
        // In a broadcast and in posts, a user without a role only reads. An author is the owner.
        let is_reader = facts.is(&[Kind::Broadcast, Kind::Posts]) && rank == 0;
        let may_write = if facts.is_thread {
            facts.may_reply_in_threads()
        } else {
            !is_reader && allows(conversation.send_permission())
        };
        let can = |call: &str| facts.may_call(call);
        // A thread has no settings, roles or invitations of its own.
        let can_end = |call: &str| !facts.is_thread && can(call);
        // A muted admin may only remove and delete.
        let can_manage = |call: &str| can_end(call) && muted_until_ms.is_none();

        let send_denied = match member {
            None if conversation.inviter_id.is_empty() => Some(SendDenied::NotMember),
            None => Some(SendDenied::Invited),
            Some(_) if facts.is_blocked => Some(SendDenied::Blocked),
            Some(_) if muted_until_ms.is_some() => Some(SendDenied::Muted),
            Some(_) if facts.awaits_backend || !can("SendMessage") => Some(SendDenied::ReadOnly),
            Some(_) => (!may_write).then_some(SendDenied::ReadOnly),
        };
        let send = send_denied.is_none();

        let list_members =
            !facts.is(&[Kind::Broadcast]) && allows(conversation.list_members_permission());
        // The participants of a room have no membership to end.
        let has_joined = !facts.is(&[Kind::Room]) || member.is_some_and(|one| one.joined_seq > 0);
        // The owner of a large group must first make another member the owner.
        let needs_successor = is_owner && conversation.large && conversation.member_count > 1;

        Self {
            role: member.map(v1::Member::role),
            send,
            send_denied,
            muted_until_ms,
            mention_all: send && is_group && allows(conversation.mention_all_permission()),
            skip_slow_mode: is_admin,
            list_members: list_members && can("ListMembers"),
            add_members: can_manage("AddMembers")
                && is_group
                && list_members
                && allows(conversation.add_members_permission()),
            change_settings: can_manage("UpdateConversation") && is_admin,
            change_roles: can_manage("UpdateMember") && is_owner,
            delete_conversation: can_end("DeleteConversation") && is_owner,
            leave: can_end("RemoveMembers") && is_group && has_joined && !needs_successor,
            follow: facts.is_thread
                && member.is_some()
                && can("JoinConversation")
                && can("RemoveMembers"),
            facts,
        }
    }

    /// Returns what the user may do with a message. A sender may change it only as long as the
    /// cluster allows.
    pub fn message(&self, message: &v1::Message) -> MessagePermissions {
        let facts = &self.facts;
        let is_sent = message.seq > 0 && message.content().is_some();
        let (is_member, is_own) = (self.role.is_some(), message.sender_id == facts.user);
        let rank = facts.rank(&facts.user);

        let age_ms = u64::try_from(now_ms().saturating_sub(message.sent_at_ms)).unwrap_or(0);
        let is_recent = facts.change_window_ms.is_none_or(|window| age_ms <= window);
        let may_change = is_sent && is_member && is_own && is_recent;

        let is_silenced =
            self.muted_until_ms.is_some() || facts.is_blocked || facts.is(&[Kind::Broadcast]);
        let react = is_sent && is_member && !is_silenced;

        // The sender of a comment may delete it at any time, even without access to the post.
        let is_comment = facts.is_thread && facts.is(&[Kind::Posts]);
        let may_withdraw = may_change || (is_sent && is_own && is_comment);

        // A deleted message takes replies only if it has a thread already.
        let is_root = !facts.is_thread && (is_sent || message.thread().is_some());
        // A higher rank may delete a message. An own one counts as 0, so admins can always delete
        // theirs.
        let sender_rank = if is_own {
            0
        } else {
            facts.rank(&message.sender_id)
        };

        let can = |call: &str| facts.may_call(call);
        MessagePermissions {
            reply: is_sent && self.send,
            reply_in_thread: can("SendMessage")
                && is_root
                && is_member
                && !is_silenced
                && facts.may_reply_in_threads(),
            repost: can("SendMessage")
                && facts.has_threads
                && is_sent
                && !facts.is_thread
                && facts.is(&[Kind::Posts]),
            react: react && can("AddReaction") && can("DeleteReaction"),
            edit: can("EditMessage")
                && may_change
                && self.send
                && !facts.has_reserved_attribute(message),
            delete: can("DeleteMessage") && (may_withdraw || (is_sent && rank > sender_rank)),
            pin: can("PinMessage")
                && can("UnpinMessage")
                && react
                && (rank > 0 || facts.is(&[Kind::Direct, Kind::Support])),
            forward: can("SendMessage") && is_sent,
            report: can("CreateReport") && is_sent && !is_own && !message.sender_id.is_empty(),
            list_reactions: can("ListReactions") && is_sent && self.list_members,
            list_readers: can("ListReceipts")
                && is_sent
                && self.list_members
                && !facts.is(&[Kind::Room, Kind::Posts]),
        }
    }

    /// Returns what the user may do with a member who has this role.
    pub fn member(&self, user_id: &str, role: MemberRole) -> MemberPermissions {
        let is_other = user_id != self.facts.user;
        let is_admin = self.facts.is(GROUP_KINDS) && self.facts.rank(&self.facts.user) > 0;
        let outranks = is_admin && is_other && self.facts.rank(&self.facts.user) > rank(role);
        MemberPermissions {
            remove: outranks && self.facts.may_call("RemoveMembers"),
            mute: outranks
                && !self.facts.is_thread
                && self.muted_until_ms.is_none()
                && self.facts.may_call("UpdateMember"),
            change_role: self.change_roles && is_other,
        }
    }
}

impl Chat {
    /// Reads what this user may do in a conversation. Read it again after a system message, and when
    /// a mute ends.
    pub async fn permissions(&self, id: &str) -> Result<Permissions> {
        let id = ConversationId::named(self.user(), id);
        let Some((parent, _)) = id.thread_root() else {
            return Ok(Permissions::of(self.facts(id.as_str()).await?));
        };
        let mut facts = self.facts(parent).await?;
        facts.is_thread = true;
        if self.find(id.as_str()).await?.conversation.is_none() {
            // The user cannot read the root.
            facts.members.clear();
        }
        Ok(Permissions::of(facts))
    }

    /// The response is empty if the user cannot read the conversation.
    async fn find(&self, id: &str) -> Result<v1::GetConversationResponse> {
        let request = v1::GetConversationRequest {
            conversation_id: id.to_owned(),
            preview: false,
        };
        match self.call(request).await {
            Err(error) if error.reason == "CONVERSATION_NOT_FOUND" => Ok(Default::default()),
            result => result,
        }
    }

    /// Reads all that the permissions in a conversation depend on.
    async fn facts(&self, id: &str) -> Result<Facts> {
        let (response, user) = (self.find(id).await?, self.user());
        let server = self.server_info().await?;
        let found = response.conversation;
        let is_new = found.is_none();
        // An invited user can read the conversation's description, but is no member yet.
        let mut is_member = found.as_ref().is_some_and(|one| one.inviter_id.is_empty());
        let mut facts = Facts {
            user: user.to_owned(),
            conversation: found.unwrap_or_default(),
            change_window_ms: response.message_change_window_ms,
            has_threads: server.features.iter().any(|name| name == "threads"),
            reserves_threads: server.reserved_kinds.contains(&Kind::Thread.into()),
            reserved_calls: server.reserved_calls,
            reserved_attributes: server.reserved_attributes,
            ..Facts::default()
        };

        let mut role = MemberRole::Member;
        if let Some((prefix, names)) = id.split_once(':') {
            // These conversations have no roles, and begin with their first message.
            let kind = format!("CONVERSATION_KIND_{}", prefix.to_ascii_uppercase());
            facts.conversation.kind = Kind::from_str_name(&kind).map_or(0, i32::from);
            let names: Vec<&str> = names.split(',').collect();
            let is_reserved = server.reserved_kinds.contains(&facts.conversation.kind);
            // A direct conversation with oneself has a user's notes, and needs no backend to begin.
            let is_notes = names == [user, user];
            facts.awaits_backend = is_new && is_reserved && !is_notes;
            is_member |= prefix == "broadcast" || names.contains(&user);
            if prefix == "posts" && names.contains(&user) {
                role = MemberRole::Owner;
            }
            facts.is_blocked = prefix == "direct" && self.blocks_any(&names).await?;
        } else if is_member && facts.may_call("ListMembers") {
            facts.members = match self.ranked_members(id).await {
                // Only admins may list the members of this group.
                Err(error) if error.reason == "INSUFFICIENT_ROLE" => Vec::new(),
                result => result?,
            };
        }

        // No list has named the user, so the role is the assumed one.
        if is_member && facts.member(user).is_none() {
            facts.members.push(v1::Member {
                user_id: user.to_owned(),
                role: role.into(),
                ..Default::default()
            });
        }
        Ok(facts)
    }

    /// Returns this user's membership, and those with a role among the first members.
    async fn ranked_members(&self, id: &str) -> Result<Vec<v1::Member>> {
        let mut request = v1::ListMembersRequest {
            conversation_id: id.to_owned(),
            page_size: PAGE_ENTRIES_MAX,
            ..Default::default()
        };
        let mut members = Vec::new();
        for _ in 0..PAGES_MAX {
            let mut page = self.call(request.clone()).await?;
            (page.members).retain(|one| one.user_id == self.user() || rank(one.role()) > 0);
            members.append(&mut page.members);
            if page.next_page_token.is_empty() {
                return Ok(members);
            }
            request.page_token = page.next_page_token;
        }

        // The user may be on a later page. A search for the user's id returns that member first.
        (request.query, request.page_token) = (self.user().to_owned(), String::new());
        request.page_size = 1;
        members.extend(self.call(request).await?.members);
        Ok(members)
    }

    /// Whether the user blocks one of `users`. A block beyond `PAGES_MAX` pages is not found, which
    /// bounds the cost of the call.
    async fn blocks_any(&self, users: &[&str]) -> Result<bool> {
        let mut request = v1::ListContactsRequest {
            filter: v1::ContactFilter::Blocked.into(),
            page_size: PAGE_ENTRIES_MAX,
            page_token: String::new(),
        };
        for _ in 0..PAGES_MAX {
            let page = self.call(request.clone()).await?;
            let is_found = (page.contacts.iter()).any(|one| users.contains(&one.user_id.as_str()));
            if is_found || page.next_page_token.is_empty() {
                return Ok(is_found);
            }
            request.page_token = page.next_page_token;
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn action_is_not_offered_if_its_reversal_is_reserved() {
        let message = v1::Message {
            seq: 1,
            body: Some(v1::message::Body::Content(Default::default())),
            ..Default::default()
        };
        for (call, expected) in [
            ("UnpinMessage", (false, true)),
            ("DeleteReaction", (true, false)),
        ] {
            let mut facts = Facts::default();
            facts.conversation.set_kind(Kind::Direct);
            facts.members.push(v1::Member::default());
            facts.reserved_calls.push(call.to_owned());
            let may = Permissions::of(facts).message(&message);
            assert_eq!((may.pin, may.react), expected, "{call}");
        }
    }

    #[test]
    fn edit_is_not_offered_if_the_message_has_a_reserved_attribute() {
        let mut facts = Facts::default();
        facts.members.push(v1::Member::default());
        facts.reserved_attributes.push("status".to_owned());
        let permissions = Permissions::of(facts);
        for (name, may_edit) in [("Status", false), ("colour", true)] {
            let mut content = v1::Content::default();
            content.attributes.insert(name.to_owned(), "x".to_owned());
            let may = permissions.message(&v1::Message {
                seq: 1,
                body: Some(v1::message::Body::Content(content)),
                ..Default::default()
            });
            assert_eq!((may.edit, may.delete), (may_edit, true), "{name}");
        }
    }

    #[test]
    fn reader_of_posts_comments_only_if_the_author_allows_it() {
        let post = v1::Message {
            seq: 1,
            sender_id: "ann".to_owned(),
            body: Some(v1::message::Body::Content(Default::default())),
            ..Default::default()
        };
        for (rule, has_threads, reserves_threads, expected) in [
            (GroupPermission::Everyone, true, false, true),
            (GroupPermission::Admins, true, false, false),
            (GroupPermission::Nobody, true, false, false),
            (GroupPermission::Everyone, false, false, false),
            (GroupPermission::Everyone, true, true, false),
        ] {
            let mut facts = Facts {
                has_threads,
                reserves_threads,
                members: vec![v1::Member::default()],
                ..Facts::default()
            };
            facts.conversation.set_kind(Kind::Posts);
            facts.conversation.set_reply_permission(rule);
            let posts = Permissions::of(facts.clone());
            assert!(!posts.send && !posts.follow);
            assert_eq!(posts.message(&post).reply_in_thread, expected);
            facts.is_thread = true;
            let thread = Permissions::of(facts);
            assert_eq!(thread.send, expected);
            assert!(thread.follow && !thread.message(&post).reply_in_thread);
        }
    }

    #[test]
    fn muted_owner_only_removes_and_deletes() {
        let mut facts = Facts::default();
        facts.conversation.set_kind(Kind::Group);
        facts.members.push(v1::Member {
            role: MemberRole::Owner.into(),
            muted_until_ms: i64::MAX,
            ..Default::default()
        });
        let may = Permissions::of(facts);
        assert!(!may.add_members && !may.change_settings && !may.change_roles);
        let member = may.member("ann", MemberRole::Member);
        assert!(may.delete_conversation && may.leave && member.remove && !member.mute);
    }

    #[test]
    fn reserved_calls_remove_only_their_own_permissions() {
        let mut facts = Facts::default();
        facts.conversation.set_kind(Kind::Group);
        facts.members.push(v1::Member {
            role: MemberRole::Owner.into(),
            ..Default::default()
        });
        let reserved = ["SendMessage", "UpdateConversation", "RemoveMembers"];
        facts.reserved_calls.extend(reserved.map(String::from));
        let may = Permissions::of(facts);
        assert!(may.add_members && !may.send && !may.change_settings && !may.leave);
        let member = may.member("ann", MemberRole::Member);
        assert!(member.mute && !member.remove);
    }
}
