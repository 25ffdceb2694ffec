//! The protobuf shapes of system messages. chat.proto has their names and describes their fields.
//!
//! The core cannot use the generated types, which would bring gRPC into it. Kinds whose fields have
//! the same numbers and types share one struct here. A field without a `tag` has the number after
//! the previous one. The encoded bytes are replicated state, so they must not change.
//!
//! prost omits an empty field unless it is `optional` or `required`. So a kind can use a struct
//! with more fields than it has, and a change of these labels changes the bytes.

use prost::Message;

use crate::ids::UserId;

/// `MembersAdded`, `MembersInvited` and `InvitationsEnded`.
#[derive(Message)]
pub struct Members {
    #[prost(string, tag = 1)]
    pub actor_id: String,
    #[prost(string, repeated)]
    pub user_ids: Vec<String>,
}

impl Members {
    pub fn new(actor: &UserId, users: &[UserId]) -> Self {
        Self {
            actor_id: actor.to_string(),
            user_ids: users.iter().map(UserId::to_string).collect(),
        }
    }
}

#[derive(Message)]
pub struct MembersRemoved {
    #[prost(string, tag = 1)]
    pub actor_id: String,
    #[prost(string, repeated)]
    pub member_ids: Vec<String>,
    #[prost(string, optional)]
    pub new_owner_id: Option<String>,
}

/// `ConversationCreated`, where the text is the name, and the requests for a contact or to join.
/// Changes with only an actor leave the text empty.
#[derive(Message)]
pub struct TextChange {
    #[prost(string, tag = 1)]
    pub actor_id: String,
    #[prost(string)]
    pub text: String,
    #[prost(string, repeated)]
    pub member_ids: Vec<String>,
}

impl TextChange {
    pub fn new(actor: &UserId, text: &str) -> Self {
        Self {
            actor_id: actor.to_string(),
            text: text.to_owned(),
            member_ids: Vec::new(),
        }
    }
}

/// `MessageEdited` and `MessageDeleted` with a `seq`, and `SupportChanged` with a state.
#[derive(Message)]
pub struct NumberChange {
    #[prost(string, optional, tag = 1)]
    pub actor_id: Option<String>,
    #[prost(uint64)]
    pub number: u64,
    #[prost(string, optional)]
    pub agent_id: Option<String>,
}

impl NumberChange {
    pub fn new(actor: Option<&UserId>, number: u64) -> Self {
        Self {
            actor_id: actor.map(UserId::to_string),
            number,
            agent_id: None,
        }
    }
}

/// `MemberRoleChanged` with a role, and `MemberMuted` with the end of the mute.
#[derive(Message)]
pub struct MemberChange {
    #[prost(string, tag = 1)]
    pub actor_id: String,
    #[prost(string)]
    pub member_id: String,
    #[prost(uint64)]
    pub value: u64,
}

impl MemberChange {
    pub fn new(actor: &UserId, member: &UserId, value: u64) -> Self {
        Self {
            actor_id: actor.to_string(),
            member_id: member.to_string(),
            value,
        }
    }
}

/// `ConversationUpdated`.
#[derive(Message)]
pub struct Updated {
    #[prost(string, tag = 1)]
    pub actor_id: String,
    /// [`GroupSettings`], and then [`GroupLimits`]. The stored bytes have field 9 before field 8.
    #[prost(bytes, required)]
    pub update: Vec<u8>,
}

/// The first part of `ConversationUpdate`. The numbers are enums, and 0 means unchanged. prost
/// writes fields in the order of their tags, so the stored order needs two structs.
#[derive(Message)]
pub struct GroupSettings {
    #[prost(string, optional, tag = 1)]
    pub name: Option<String>,
    #[prost(string, optional)]
    pub avatar_url: Option<String>,
    #[prost(string, optional)]
    pub announcement: Option<String>,
    #[prost(message, repeated)]
    pub attributes: Vec<Attribute>,
    #[prost(uint32)]
    pub send_permission: u32,
    #[prost(uint32)]
    pub add_members_permission: u32,
    #[prost(uint32)]
    pub history_visibility: u32,
    #[prost(uint32, tag = 9)]
    pub join_rule: u32,
    #[prost(uint32, tag = 13)]
    pub mention_all_permission: u32,
    #[prost(uint32)]
    pub list_members_permission: u32,
    #[prost(uint32)]
    pub reply_permission: u32,
}

/// The second part of `ConversationUpdate`.
#[derive(Message)]
pub struct GroupLimits {
    #[prost(uint64, optional, tag = 8)]
    pub large_group_threshold: Option<u64>,
    #[prost(uint64, optional, tag = 10)]
    pub retention_days: Option<u64>,
    #[prost(uint64, optional)]
    pub retention_entries: Option<u64>,
    #[prost(uint64, optional)]
    pub slow_mode_s: Option<u64>,
    #[prost(bool, optional, tag = 16)]
    pub allow_preview: Option<bool>,
}

#[derive(Message)]
pub struct Attribute {
    #[prost(string, tag = 1)]
    pub name: String,
    #[prost(string)]
    pub value: String,
}
