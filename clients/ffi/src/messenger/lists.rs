//! The records that the `Messenger` returns: members, invitations, contacts, devices and their pages.
//!
//! UniFFI generates the bindings for Kotlin, Swift and Python from these records. `twin!` maps each
//! listed variant of an enum to the one with the same name.

use carillon_proto::twin;
use carillon_sdk::{self as sdk, proto};

use crate::model::{ConversationRow, TimelineItem, User};

/// The role of a member.
#[derive(uniffi::Enum)]
pub enum MemberRole {
    Member,
    Admin,
    Owner,
}

#[derive(uniffi::Record)]
pub struct Member {
    pub user: User,
    pub role: MemberRole,
    /// When a mute ends, in milliseconds since the Unix epoch; 0: never muted.
    pub muted_until_ms: i64,
}

/// A user who is invited to a group.
#[derive(uniffi::Record)]
pub struct Invitation {
    pub user: User,
    pub inviter_id: String,
    pub invited_at_ms: i64,
}

/// A user who asks to join a group.
#[derive(uniffi::Record)]
pub struct JoinRequest {
    pub user: User,
    pub message: String,
    pub requested_at_ms: i64,
}

/// A part of the user's contact list.
#[derive(uniffi::Enum)]
pub enum ContactFilter {
    Contacts,
    /// The users who wait for this user's answer.
    Received,
    /// The users for whose answer this user waits.
    Sent,
    Blocked,
}

#[derive(uniffi::Record)]
pub struct Contact {
    pub user: User,
    /// This user's own name for the contact; may be empty.
    pub nickname: String,
    pub tags: Vec<String>,
    pub is_blocked: bool,
}

#[derive(uniffi::Record)]
pub struct ScheduledMessage {
    pub id: String,
    pub conversation_id: String,
    pub text: String,
    pub send_at_ms: i64,
    /// Why the cluster could not send it; empty while it waits.
    pub failure_reason: String,
}

/// A device of the user.
#[derive(uniffi::Record)]
pub struct UserDevice {
    pub id: String,
    pub platform: String,
    /// The application and the SDK, with their versions.
    pub client: String,
    pub online: bool,
    pub last_seen_ms: i64,
}

impl From<MemberRole> for proto::MemberRole {
    fn from(role: MemberRole) -> Self {
        twin!(role, MemberRole => Self { Member, Admin, Owner })
    }
}

impl From<proto::MemberRole> for MemberRole {
    fn from(role: proto::MemberRole) -> Self {
        // A role that this SDK does not know gets the fewest rights.
        twin!(role, proto::MemberRole => Self { Member, Admin, Owner; Unspecified => Self::Member })
    }
}

/// Defines the page of each kind of item. UniFFI has no generic types.
macro_rules! pages {
    ($($page:ident($item:ident)),*) => {$(
        /// A part of a list: at most 50 items. A page may be empty although there is a next one.
        #[derive(uniffi::Record)]
        pub struct $page {
            pub items: Vec<$item>,
            /// The token of the next page; empty on the last page.
            pub next_page_token: String,
        }

        impl $page {
            pub(super) fn of<T>(page: sdk::Page<T>, convert: impl FnMut(T) -> $item) -> Self {
                Self {
                    items: page.items.into_iter().map(convert).collect(),
                    next_page_token: page.next_page_token,
                }
            }
        }
    )*};
}

// The SDK asks for no page size, so the 50 items are the default of the cluster.
pages!(
    RowPage(ConversationRow),
    ItemPage(TimelineItem),
    UserPage(User),
    MemberPage(Member),
    InvitationPage(Invitation),
    JoinRequestPage(JoinRequest),
    ContactPage(Contact),
    ScheduledPage(ScheduledMessage)
);
