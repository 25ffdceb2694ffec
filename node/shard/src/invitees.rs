//! Hides invited users from each other. One system message names all users whom one request has
//! invited. They are no members, and may be strangers to each other.
//!
//! Members see all names. For a read of an inbox, `hide_others` changes the decoded message. For a
//! push, `InvitationDelivery` decodes the *delivery*, an envelope and the encoded message, once for
//! all invited users.

use bytes::Bytes;
use carillon_api::convert::Envelope;
use carillon_core::UserId;
use carillon_proto::v1::{self, message::Body, system_message::Change};
use prost::Message as _;

/// The users whom a system message about invitations names; `None` for all other messages.
fn named(message: &mut v1::Message) -> Option<&mut Vec<String>> {
    let Some(Body::System(system_message)) = &mut message.body else {
        return None;
    };
    match &mut system_message.change {
        Some(Change::MembersInvited(invited)) => Some(&mut invited.user_ids),
        Some(Change::InvitationsEnded(ended)) => Some(&mut ended.user_ids),
        _ => None,
    }
}

/// Leaves only `reader` in a system message about their own invitation. A reader whom it does not
/// name is a member, and sees all of it.
pub(crate) fn hide_others(message: &mut v1::Message, reader: &UserId) {
    if let Some(ids) = named(message)
        && ids.iter().any(|id| id == reader.as_str())
    {
        ids.retain(|id| id == reader.as_str());
    }
}

/// The delivery of a system message about invitations, for pushes to the users whom it names.
pub(crate) struct InvitationDelivery {
    envelope: Envelope,
    /// The message without any users.
    message: v1::Message,
    /// In byte order.
    user_ids: Vec<String>,
}

impl InvitationDelivery {
    /// Decodes a delivery; `None` if it is about anything else.
    pub fn decode(delivery: &[u8]) -> Option<Self> {
        let (envelope, message) = Envelope::open(delivery)?;
        let mut message = v1::Message::decode(message).ok()?;
        let mut user_ids = std::mem::take(named(&mut message)?);
        user_ids.sort_unstable();
        Some(Self {
            envelope,
            message,
            user_ids,
        })
    }

    /// Whether the system message names the user.
    pub fn names(&self, user: &UserId) -> bool {
        let found = self
            .user_ids
            .binary_search_by(|id| id.as_str().cmp(user.as_str()));
        found.is_ok()
    }

    /// Encodes the delivery so that it names only this user.
    /// The caller must check [`Self::names`] first, because this adds any user.
    pub fn encode_for(&self, user: &UserId) -> Bytes {
        let mut message = self.message.clone();
        if let Some(ids) = named(&mut message) {
            ids.push(user.as_str().to_owned());
        }
        let mut out = self.envelope.encoded();
        message.encode_raw(&mut out);
        out.into()
    }
}
