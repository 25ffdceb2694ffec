//! Properties of timeline entries that matter for their delivery: mentions, deletions and others.
//!
//! The shard of an inbox does not have the message. So each delivery carries a [`DeliveryInfo`],
//! from which that shard updates unread counts, mentions and lists. The core has no generated
//! protobuf types, so it reads the two fields of mentions from the wire format itself.

use std::collections::BTreeSet;

use bytes::Bytes;
use carillon_codec::{Decode, DecodeError, Encode, Reader};

use crate::contacts::consent::InvitationChange;
use crate::feeds::FeedDelivery;
use crate::groups::settings::GroupSize;
use crate::ids::{MessageId, Seq, UserId};
use crate::records::{LastMessage, MessageRecord};
use crate::timeline::system_message;

/// The users that a message mentions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum Mentions {
    /// No user.
    #[default]
    #[codec(tag = 0)]
    Nobody,
    /// These users. Some may not be in the conversation.
    #[codec(tag = 1)]
    Users(Vec<UserId>),
    /// All users in the conversation.
    #[codec(tag = 2)]
    Everyone,
}

impl Mentions {
    /// Whether the message mentions this user.
    pub fn include(&self, user: &UserId) -> bool {
        match self {
            Mentions::Nobody => false,
            Mentions::Users(users) => users.contains(user),
            Mentions::Everyone => true,
        }
    }
}

/// Field numbers in the protobuf message `Content`.
const MENTIONED_USER_IDS: u64 = 5;
const MENTIONS_ALL: u64 = 6;

/// A protobuf field: its number, and its bytes or its value.
enum Field<'a> {
    Bytes(u64, &'a [u8]),
    Number(u64, u64),
}

/// The next field that is a varint or has a length; none at the end. Skips fields of fixed size.
fn next_field<'a>(reader: &mut Reader<'a>) -> Result<Option<Field<'a>>, DecodeError> {
    while reader.remaining() > 0 {
        let tag = reader.varint()?;
        // A tag is the field number, and then 3 bits of wire type. 0 is a varint, 1 has 64 bits, 2
        // has a length, and 5 has 32 bits.
        match tag & 7 {
            0 => return Ok(Some(Field::Number(tag >> 3, reader.varint()?))),
            1 => reader.take(8).map(drop)?,
            2 => {
                let length = reader.count()?;
                return Ok(Some(Field::Bytes(tag >> 3, reader.take(length)?)));
            }
            5 => reader.take(4).map(drop)?,
            _ => return Err(reader.corrupt("unknown type of protobuf field")),
        }
    }
    Ok(None)
}

impl Mentions {
    /// The mentions in an encoded protobuf `Content`; none when it does not decode.
    ///
    /// The state of large groups depends on the result, so it must stay the same for the same bytes
    /// in all releases.
    pub fn of(content: &[u8]) -> Mentions {
        match Mentions::find(content, false).unwrap_or_default() {
            (_, true) => Mentions::Everyone,
            (users, false) => Mentions::from(users),
        }
    }

    /// The mentions that count in a stored message.
    pub fn of_message(message: &MessageRecord) -> Mentions {
        match &message.reached {
            Some(reached) if reached.has_all => Mentions::Everyone,
            Some(reached) => Mentions::from(reached.users.clone()),
            None => Mentions::of(&message.content),
        }
    }

    /// The distinct users whom a content names, in its order, also if it mentions all members.
    pub fn named(content: &[u8]) -> Vec<UserId> {
        let (mut users, _) = Mentions::find(content, true).unwrap_or_default();
        let mut seen = BTreeSet::new();
        users.retain(|user| seen.insert(user.clone()));
        users
    }

    /// The named users, and whether the content mentions all. That ends the search, unless `is_whole`.
    fn find(content: &[u8], is_whole: bool) -> Result<(Vec<UserId>, bool), DecodeError> {
        let mut reader = Reader::borrowed("content", content);
        let (mut users, mut mentions_all) = (Vec::new(), false);
        while (is_whole || !mentions_all)
            && let Some(field) = next_field(&mut reader)?
        {
            match field {
                Field::Bytes(MENTIONED_USER_IDS, id) => {
                    // An invalid id names no user, and is left out.
                    users.extend(UserId::from_stored(Bytes::copy_from_slice(id)));
                }
                Field::Number(MENTIONS_ALL, 1..) => mentions_all = true,
                _ => {}
            }
        }
        Ok((users, mentions_all))
    }
}

impl From<Vec<UserId>> for Mentions {
    fn from(users: Vec<UserId>) -> Mentions {
        if users.is_empty() {
            Mentions::Nobody
        } else {
            Mentions::Users(users)
        }
    }
}

/// A contact request from one user to another, or its acceptance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ContactLink {
    /// The id of its system message. Later links have larger ids.
    pub version: MessageId,
    /// True when the request was accepted, so the users are contacts.
    pub is_mutual: bool,
}

/// Properties of a delivered entry that most entries do not have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct DeliveryInfo {
    /// The users that the entry mentions.
    #[codec(default)]
    pub mentions: Mentions,
    /// The message that the entry deletes. It no longer counts as unread.
    pub deletes: Option<Seq>,
    /// The recipient's messages through this one count as read.
    pub reads: Option<Seq>,
    /// As in [`MessageRecord`].
    pub last_message: Option<LastMessage>,
    /// The group's size class from this entry on; none: unchanged.
    /// The messages of a large group enter no inbox.
    pub size: Option<GroupSize>,
    /// The contact request or acceptance that the entry reports.
    pub contact_link: Option<ContactLink>,
    /// The entry changes the invitations of those recipients who are no members after it.
    pub invitation: Option<InvitationChange>,
    /// What the entry changes in feeds. It depends on the state: see [`crate::read::feed_delivery`].
    pub feed: Option<FeedDelivery>,
}

impl DeliveryInfo {
    /// The info of an ordinary entry.
    pub const NONE: &'static DeliveryInfo = &DeliveryInfo {
        mentions: Mentions::Nobody,
        deletes: None,
        reads: None,
        last_message: None,
        size: None,
        contact_link: None,
        invitation: None,
        feed: None,
    };

    /// A copy that mentions only users in `users`; none when the entry does not mention individual
    /// users.
    /// The fan-out uses it to cut the mentions to the recipients of one delivery. `None` saves the
    /// copy, because the info then fits all recipients.
    pub fn among(&self, users: &[UserId]) -> Option<DeliveryInfo> {
        let Mentions::Users(named) = &self.mentions else {
            return None;
        };
        let mentioned_here: Vec<UserId> = named
            .iter()
            .filter(|user| users.contains(user))
            .cloned()
            .collect();
        Some(DeliveryInfo {
            mentions: Mentions::from(mentioned_here),
            ..self.clone()
        })
    }

    /// The info of a stored entry, without `feed`.
    pub fn of(record: &MessageRecord) -> DeliveryInfo {
        // `countable` is false for a system message, whose content is no `Content`. Only such a
        // message changes a size class, contacts or invitations.
        let (mentions, size, is_mutual, invitation) = if record.countable {
            (Mentions::of_message(record), None, None, None)
        } else {
            (
                Mentions::Nobody,
                system_message::size(&record.content),
                system_message::makes_contacts(&record.content),
                system_message::invitations(&record.content).map(|(change, _)| change),
            )
        };
        DeliveryInfo {
            mentions,
            deletes: record.deletes,
            reads: record.reads,
            last_message: record.last_message,
            size,
            invitation,
            feed: None,
            contact_link: is_mutual.map(|is_mutual| ContactLink {
                version: record.message_id,
                is_mutual,
            }),
        }
    }
}
