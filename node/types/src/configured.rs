//! The values and limits of the chat that a node's configuration names or is checked against.
//!
//! For example, `clients.locked_profile_fields` lists at most [`LOCKED_FIELDS_MAX`] values of
//! [`ProfileField`]. The rules that give these values a meaning are in `carillon-core`.
//!
//! They are in this crate so that the configuration need not depend on `carillon-core`. The numbers
//! of the variants are their stored form, and must not change.

use std::fmt;

use carillon_codec::{Decode, Encode};

use crate::text::Text;

/// The minimum time for which a client message id is remembered, in milliseconds. It is shorter in
/// conversations that keep their entries for a shorter time. A retry within it stores no second
/// message.
pub const DEDUP_WINDOW_MS: i64 = 7 * 24 * 60 * 60 * 1_000;
/// The maximum of `audit.window`, in milliseconds: one day. One audit record stands for the similar
/// calls within that time.
pub const WINDOW_MS_MAX: i64 = 24 * 60 * 60 * 1_000;
/// The maximum length of the names of an application and its SDK, in bytes.
pub const CLIENT_BYTES_MAX: usize = 128;
/// The maximum length of an app id, in bytes: the bundle id or package name in a push target.
pub const APP_ID_BYTES_MAX: usize = 255;
/// The maximum number of locked fields of a user, and of the configuration.
pub const LOCKED_FIELDS_MAX: usize = 100;
/// The maximum length of an attribute's name, in bytes.
pub const ATTRIBUTE_NAME_BYTES_MAX: usize = 64;

/// The kind of a conversation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum ConversationKind {
    /// Two users, or a user's notes to themselves. Created by the first message.
    Direct = 1,
    /// A conversation with members. Its rules define who may write.
    Group = 2,
    /// A group that most members only read. As in any group, the rules define who may write.
    Channel = 3,
    /// Any user can enter and leave without being a member. The
    /// members moderate it.
    Room = 4,
    /// A group whose members handle support conversations.
    SupportTeam = 5,
    /// A customer's conversation with a support team.
    Support = 6,
    /// Messages from the application backend to many users. It has no members, and its recipients
    /// can read it.
    Broadcast = 7,
    /// The posts of a user, whose followers are the other members.
    Posts = 8,
    /// The replies to a message of another conversation.
    Thread = 9,
}

/// The users whom a setting allows something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum Who {
    /// All users.
    #[default]
    Everyone = 1,
    /// The user's contacts, and users to whom the user has sent a contact request.
    Contacts = 2,
    /// No user.
    Nobody = 3,
}

impl Who {
    /// Whether the setting includes another user.
    pub fn includes(self, is_contact: bool) -> bool {
        match self {
            Who::Everyone => true,
            Who::Contacts => is_contact,
            Who::Nobody => false,
        }
    }
}

/// How many devices of a user may be connected at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum ConcurrentDevices {
    /// Any number.
    #[default]
    Unlimited = 0,
    /// One per platform: the last one that connected.
    OnePerPlatform = 1,
    /// One: the last one that connected.
    One = 2,
}

/// A part of a profile that the application backend can lock, so that its user cannot change it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Decode, Encode)]
pub enum ProfileField {
    /// The name.
    #[codec(tag = 1)]
    Name,
    /// The URL of the avatar.
    #[codec(tag = 2)]
    AvatarUrl,
    /// The status with its end.
    #[codec(tag = 3)]
    Status,
    /// All attributes.
    #[codec(tag = 4)]
    Attributes,
    /// The attribute with this name.
    #[codec(tag = 5)]
    Attribute(Text<ATTRIBUTE_NAME_BYTES_MAX>),
}

impl ProfileField {
    /// The texts that [`Self::parse`] accepts, for errors.
    pub const FORMS: &'static str = "name, avatar_url, status, attributes or attributes.NAME";

    /// Parses the form that `Display` writes; none for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "name" => Self::Name,
            "avatar_url" => Self::AvatarUrl,
            "status" => Self::Status,
            "attributes" => Self::Attributes,
            _ => {
                let name = text
                    .strip_prefix("attributes.")
                    .filter(|name| !name.is_empty())?;
                Self::Attribute(Text::parse(name.to_owned()).ok()?)
            }
        })
    }
}

impl fmt::Display for ProfileField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name => f.write_str("name"),
            Self::AvatarUrl => f.write_str("avatar_url"),
            Self::Status => f.write_str("status"),
            Self::Attributes => f.write_str("attributes"),
            Self::Attribute(name) => write!(f, "attributes.{}", name.as_str()),
        }
    }
}
