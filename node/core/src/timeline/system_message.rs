//! The system messages that the core writes into timelines, as encoded protobuf `SystemMessage`
//! (`carillon.v1`, chat.proto). The core writes them because only `apply` knows which members were
//! really added or removed.
//!
//! The generated types would bring gRPC into the core. So [`bodies`] has the few shapes that the
//! kinds of system messages share.
//!
//! The encoded form is one field, whose number is the kind of change and whose value is the *body*.
//! The field `size` may follow, if the group becomes large or small with this entry. A *large*
//! group delivers its messages to no inbox. The *actor* is the user who made the change.
//!
//! The bytes are replicated state, so all releases must write the same ones for the same change.

mod bodies;

use bytes::{Bytes, BytesMut};
use carillon_codec::{Reader, put_bytes, put_varint};
use prost::Message;

use crate::contacts::RequestMessage;
use crate::contacts::consent::InvitationChange;
use crate::groups::settings::{GroupSize, Role, SettingsChange};
use crate::ids::{ConversationName, Seq, TimestampMs, UserId};
use crate::support::SupportState;
use crate::timeline::system_message::bodies::{
    Attribute, GroupLimits, GroupSettings, MemberChange, Members, MembersRemoved, NumberChange,
    TextChange, Updated,
};

/// The field numbers of `SystemMessage.created` and the other kinds.
const CREATED: u8 = 1;
const MEMBERS_ADDED: u8 = 2;
const MEMBERS_REMOVED: u8 = 3;
const UPDATED: u8 = 4;
const ROLE_CHANGED: u8 = 5;
const MUTED: u8 = 6;
const DELETED: u8 = 7;
const MESSAGE_DELETED: u8 = 8;
const EDITED: u8 = 9;

/// `SystemMessage.size`, which follows the kind.
const SIZE: u8 = 12;
const CONTACT_REQUESTED: u8 = 13;
const CONTACT_ACCEPTED: u8 = 14;
const JOIN_REQUESTED: u8 = 15;
const TRIMMED: u8 = 16;
const SUPPORT_CHANGED: u8 = 17;
const MEMBERS_INVITED: u8 = 18;
const INVITATIONS_ENDED: u8 = 19;
const USERS_MENTIONED: u8 = 20;

/// The wire type of a field that is a message.
const LENGTH_DELIMITED: u64 = 2;
/// The first byte of `actor_id`, which is the first field of each change that has one.
const ACTOR: u8 = 0x0a;

/// The parts of a system message that the core has written.
struct Parts<'a> {
    change: u8,
    body: &'a [u8],
    size: Option<GroupSize>,
}

impl<'a> Parts<'a> {
    /// Parses a system message; none if it is malformed.
    fn of(content: &'a [u8]) -> Option<Parts<'a>> {
        let mut reader = Reader::borrowed("system message", content);

        // A protobuf tag is the field number, and then 3 bits of wire type. The wire type of `size`
        // is 0, a varint, and its tag fits into one byte.
        let change = u8::try_from(reader.varint().ok()? >> 3).ok()?;
        let length = reader.count().ok()?;
        let body = reader.take(length).ok()?;
        let size = match reader.u8() {
            Ok(tag) if tag == SIZE << 3 => reader.read().ok(),
            _ => None,
        };
        Some(Parts { change, body, size })
    }
}

/// Whether pages leave out the system message: it is about earlier messages, or about the members
/// of a large group, who come and go all the time.
pub fn is_unlisted(content: &[u8], size: GroupSize) -> bool {
    match Parts::of(content).map(|system_message| system_message.change) {
        Some(MESSAGE_DELETED | EDITED | TRIMMED) => true,
        Some(
            MEMBERS_ADDED | MEMBERS_REMOVED | JOIN_REQUESTED | MEMBERS_INVITED | INVITATIONS_ENDED,
        ) => size == GroupSize::Large,
        _ => false,
    }
}

/// Whether the system message tells who is or wants to be a member. A reader who may not list the
/// members sees it without those names. Those about the owner and the admins do not count.
pub fn names_members(content: &[u8]) -> bool {
    matches!(
        Parts::of(content).map(|system_message| system_message.change),
        Some(
            CREATED
                | MEMBERS_ADDED
                | MEMBERS_REMOVED
                | MUTED
                | JOIN_REQUESTED
                | MEMBERS_INVITED
                | INVITATIONS_ENDED
        )
    )
}

/// Whether the system message is about a change of a group that no user has made. Its record still
/// has a sender, whom readers must not see as the actor. An expired message's `MESSAGE_DELETED` has
/// no actor either, but is no change of the group.
pub fn lacks_actor(content: &[u8]) -> bool {
    Parts::of(content).is_some_and(|Parts { change, body, .. }| {
        let may_lack = [
            MEMBERS_REMOVED,
            ROLE_CHANGED,
            MUTED,
            UPDATED,
            DELETED,
            INVITATIONS_ENDED,
        ];
        may_lack.contains(&change) && body.first() != Some(&ACTOR)
    })
}

/// The same system message without its `actor_id`.
pub(crate) fn without_actor(content: &Bytes) -> Bytes {
    let rebuilt = Parts::of(content).and_then(|Parts { change, body, size }| {
        let mut reader = Reader::borrowed("system message", body.strip_prefix(&[ACTOR])?);
        let length = reader.count().ok()?;
        reader.take(length).ok()?;
        let rest = &body[body.len() - reader.remaining()..];
        Some(with_size(&encoded_content(change, rest), size))
    });
    rebuilt.unwrap_or_else(|| content.clone())
}

/// The same system message without the texts that its actor has written; none if it has none. The
/// erasure of a user stores this form.
pub(crate) fn without_texts(content: &[u8]) -> Option<Bytes> {
    let Parts { change, body, size } = Parts::of(content)?;
    let cleared = match change {
        CREATED | CONTACT_REQUESTED | JOIN_REQUESTED => {
            let mut body = TextChange::decode(body).ok()?;
            let text = std::mem::take(&mut body.text);
            (!text.is_empty()).then(|| body.encode_to_vec())
        }
        UPDATED => {
            let mut body = Updated::decode(body).ok()?;
            // Both types decode the same bytes, and each skips the fields of the other.
            let mut settings = GroupSettings::decode(&body.update[..]).ok()?;
            let limits = GroupLimits::decode(&body.update[..]).ok()?;
            let mut had_text = !std::mem::take(&mut settings.attributes).is_empty();
            let texts = [
                &mut settings.name,
                &mut settings.avatar_url,
                &mut settings.announcement,
            ];
            for text in texts.into_iter().flatten() {
                had_text |= !std::mem::take(text).is_empty();
            }
            body.update = [settings.encode_to_vec(), limits.encode_to_vec()].concat();
            had_text.then(|| body.encode_to_vec())
        }
        _ => None,
    };
    Some(with_size(&encoded_content(change, &cleared?), size))
}

/// The same contact request or join request without its text; none for other system messages.
pub fn without_request_text(content: &Bytes) -> Option<Bytes> {
    let change = Parts::of(content)?.change;
    matches!(change, CONTACT_REQUESTED | JOIN_REQUESTED)
        .then(|| without_texts(content).unwrap_or_else(|| content.clone()))
}

/// Whether the content is a system message about trimmed entries.
pub fn is_trimming(content: &[u8]) -> bool {
    Parts::of(content).is_some_and(|system_message| system_message.change == TRIMMED)
}

/// The group's new size class, if the system message reports one.
pub fn size(content: &[u8]) -> Option<GroupSize> {
    Parts::of(content)?.size
}

/// Whether the system message makes its two users contacts: true for an accepted contact request,
/// false for a new one. None for all other content.
pub fn makes_contacts(content: &[u8]) -> Option<bool> {
    match Parts::of(content)?.change {
        CONTACT_REQUESTED => Some(false),
        CONTACT_ACCEPTED => Some(true),
        _ => None,
    }
}

/// How a system message changes invitations, and whose. None for all other content.
pub fn invitations(content: &[u8]) -> Option<(InvitationChange, Vec<UserId>)> {
    let system_message = Parts::of(content)?;
    let change = match system_message.change {
        MEMBERS_INVITED => InvitationChange::Begin,
        INVITATIONS_ENDED => InvitationChange::End,
        _ => return None,
    };
    Some((change, named(system_message.body)))
}

/// The users whom a system message in a large group affects. Only they get it in their inboxes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AffectedUsers {
    /// No user. All members can read it in the timeline.
    Nobody,
    /// These users.
    Users(Vec<UserId>),
    /// These users, who leave the group with it.
    Leaving(Vec<UserId>),
    /// All members, who leave the group with it.
    EveryoneLeaves,
}

/// The users whom a system message affects.
pub fn affected_users(content: &[u8]) -> AffectedUsers {
    let Some(system_message) = Parts::of(content) else {
        return AffectedUsers::Nobody;
    };
    match system_message.change {
        MEMBERS_ADDED | ROLE_CHANGED | MUTED => AffectedUsers::Users(named(system_message.body)),
        MEMBERS_REMOVED => AffectedUsers::Leaving(named(system_message.body)),
        DELETED => AffectedUsers::EveryoneLeaves,
        _ => AffectedUsers::Nobody,
    }
}

/// Whether a system message about members names a user, other than as its actor.
pub(crate) fn names(content: &[u8], user: &UserId) -> bool {
    Parts::of(content).is_some_and(|Parts { change, body, .. }| match change {
        CREATED | JOIN_REQUESTED => {
            let ids = TextChange::decode(body).unwrap_or_default().member_ids;
            ids.iter().any(|id| id == user.as_str())
        }
        _ => named(body).contains(user),
    })
}

/// The users in field 2: the members that the change affects.
fn named(body: &[u8]) -> Vec<UserId> {
    // A body of another shape does not decode, and then names no user.
    let ids = Members::decode(body).unwrap_or_default().user_ids;
    let users = ids
        .into_iter()
        .flat_map(|id| UserId::from_stored(id.into()));
    users.collect()
}

/// `SystemMessage { <change>: <body> }`.
fn content(change: u8, body: impl Message) -> Bytes {
    encoded_content(change, &body.encode_to_vec())
}

fn encoded_content(change: u8, body: &[u8]) -> Bytes {
    let mut out = BytesMut::new();
    put_varint(&mut out, u64::from(change) << 3 | LENGTH_DELIMITED);
    put_bytes(&mut out, body);
    out.freeze()
}

/// The same system message, which has no size class yet, with the group's new one.
pub fn with_size(content: &Bytes, size: Option<GroupSize>) -> Bytes {
    match size {
        Some(size) => [&content[..], &[SIZE << 3, size as u8]].concat().into(),
        None => content.clone(),
    }
}

/// `ConversationCreated { actor_id, name, member_ids }`.
pub fn created<'a>(
    actor: &UserId,
    name: &ConversationName,
    members: impl Iterator<Item = &'a UserId>,
) -> Bytes {
    let mut body = TextChange::new(actor, name.as_str());
    body.member_ids = members.map(UserId::to_string).collect();
    content(CREATED, body)
}

/// `MembersAdded { actor_id, member_ids }`.
pub fn members_added(actor: &UserId, members: &[UserId]) -> Bytes {
    content(MEMBERS_ADDED, Members::new(actor, members))
}

/// `MembersInvited { actor_id, user_ids }` or `InvitationsEnded { actor_id, user_ids }`.
pub fn invitations_changed(actor: &UserId, change: InvitationChange, users: &[UserId]) -> Bytes {
    match change {
        InvitationChange::Begin => content(MEMBERS_INVITED, Members::new(actor, users)),
        InvitationChange::End => content(INVITATIONS_ENDED, Members::new(actor, users)),
    }
}

/// `MembersRemoved { actor_id, member_ids, new_owner_id }`.
pub fn members_removed(actor: &UserId, members: &[UserId], new_owner: Option<&UserId>) -> Bytes {
    let body = MembersRemoved {
        actor_id: actor.to_string(),
        member_ids: members.iter().map(UserId::to_string).collect(),
        new_owner_id: new_owner.map(UserId::to_string),
    };
    content(MEMBERS_REMOVED, body)
}

/// `ConversationUpdated { actor_id, update: ConversationUpdate { … } }`.
pub fn updated(actor: &UserId, change: &SettingsChange) -> Bytes {
    let attributes = change.attributes.iter().map(|(name, value)| Attribute {
        name: name.as_str().into(),
        value: value.as_str().into(),
    });
    // prost writes fields in the order of their tags, but the stored order differs and must stay.
    // So two structs make up one `ConversationUpdate`. For the enums, 0 means unchanged.
    let settings = GroupSettings {
        name: change.name.as_ref().map(|name| name.as_str().into()),
        avatar_url: change.avatar_url.as_ref().map(|url| url.as_str().into()),
        announcement: change.announcement.as_ref().map(|new| new.as_str().into()),
        attributes: attributes.collect(),
        send_permission: change.send_permission.map_or(0, |new| new as u32),
        add_members_permission: change.add_members_permission.map_or(0, |new| new as u32),
        history_visibility: change.history_visibility.map_or(0, |new| new as u32),
        join_rule: change.join_rule.map_or(0, |new| new as u32),
        mention_all_permission: change.mention_all_permission.map_or(0, |new| new as u32),
        list_members_permission: change.list_members_permission.map_or(0, |new| new as u32),
        reply_permission: change.reply_permission.map_or(0, |new| new as u32),
    };
    let limits = GroupLimits {
        large_group_threshold: change.large_group_threshold.map(u64::from),
        retention_days: change.retention_days.map(u64::from),
        retention_entries: change.retention_entries.map(u64::from),
        slow_mode_s: change.slow_mode_s.map(u64::from),
        allow_preview: change.allow_preview,
    };
    let body = Updated {
        actor_id: actor.to_string(),
        update: [settings.encode_to_vec(), limits.encode_to_vec()].concat(),
    };
    content(UPDATED, body)
}

/// `ConversationUpdated` without a change, which follows a change of an author's account.
pub(crate) fn account_changed(author: &UserId) -> Bytes {
    updated(author, &SettingsChange::default())
}

/// `MemberRoleChanged { actor_id, member_id, role }`.
pub fn role_changed(actor: &UserId, member: &UserId, role: Role) -> Bytes {
    content(ROLE_CHANGED, MemberChange::new(actor, member, role as u64))
}

/// `MemberMuted { actor_id, member_id, until_ms }`.
pub fn muted(actor: &UserId, member: &UserId, until: Option<TimestampMs>) -> Bytes {
    let until_ms = until.map_or(0, |until| until.0.unsigned_abs());
    content(MUTED, MemberChange::new(actor, member, until_ms))
}

/// `ConversationDeleted { actor_id }`.
pub fn deleted(actor: &UserId) -> Bytes {
    content(DELETED, TextChange::new(actor, ""))
}

/// `ContactRequested { actor_id, message }`.
pub fn contact_requested(actor: &UserId, message: &RequestMessage) -> Bytes {
    content(CONTACT_REQUESTED, TextChange::new(actor, message.as_str()))
}

/// `UsersMentioned { actor_id }`. It does not name the users, so it does not tell who has rejected.
pub(crate) fn users_mentioned(actor: &UserId) -> Bytes {
    content(USERS_MENTIONED, TextChange::new(actor, ""))
}

/// Whether the content is the system message that tells users of their mention in a post.
pub(crate) fn is_users_mentioned(content: &[u8]) -> bool {
    Parts::of(content).is_some_and(|system_message| system_message.change == USERS_MENTIONED)
}

/// `ContactAccepted { actor_id }`.
pub fn contact_accepted(actor: &UserId) -> Bytes {
    content(CONTACT_ACCEPTED, TextChange::new(actor, ""))
}

/// `MessageDeleted { actor_id, seq }`; without an actor, the message expired.
pub fn message_deleted(actor: Option<&UserId>, seq: Seq) -> Bytes {
    content(MESSAGE_DELETED, NumberChange::new(actor, seq.0))
}

/// `MessagesTrimmed { through_seq }`.
pub fn trimmed(through: Seq) -> Bytes {
    // prost encodes a number as field 1 of a message.
    content(TRIMMED, through.0)
}

/// `SupportChanged { actor_id, state, agent_id }`.
pub fn support_changed(actor: &UserId, state: SupportState, agent: Option<&UserId>) -> Bytes {
    let mut body = NumberChange::new(Some(actor), state as u64);
    body.agent_id = agent.map(UserId::to_string);
    content(SUPPORT_CHANGED, body)
}

/// `JoinRequested { actor_id, message }`.
pub fn join_requested(actor: &UserId, message: &RequestMessage) -> Bytes {
    content(JOIN_REQUESTED, TextChange::new(actor, message.as_str()))
}

/// `MessageEdited { actor_id, seq }`.
pub fn edited(actor: &UserId, seq: Seq) -> Bytes {
    content(EDITED, NumberChange::new(Some(actor), seq.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::groups::settings::{GroupPermission, HistoryVisibility, JoinRule};
    use crate::text::Text;

    fn user(id: &str) -> UserId {
        UserId::copied(id).expect("a valid user id")
    }

    // The expected bytes are encoded by hand, following the protobuf encoding guide.

    #[test]
    fn created_matches_protobuf() {
        let name = ConversationName::parse("Team").expect("a valid name");
        let (al, bo) = (user("al"), user("bo"));
        let wire = created(&al, &name, [&al, &bo].into_iter());
        assert_eq!(
            wire[..],
            *b"\x0a\x12\x0a\x02al\x12\x04Team\x1a\x02al\x1a\x02bo"
        );
        let unnamed = created(&al, &ConversationName::default(), [&al].into_iter());
        assert_eq!(unnamed[..], *b"\x0a\x08\x0a\x02al\x1a\x02al");
    }

    #[test]
    fn members_added_matches_protobuf() {
        let wire = members_added(&user("al"), &[user("bo"), user("cy")]);
        assert_eq!(wire[..], *b"\x12\x0c\x0a\x02al\x12\x02bo\x12\x02cy");
    }

    #[test]
    fn members_removed_matches_protobuf() {
        let (al, bo) = (user("al"), user("bo"));
        let wire = members_removed(&al, std::slice::from_ref(&al), Some(&bo));
        assert_eq!(wire[..], *b"\x1a\x0c\x0a\x02al\x12\x02al\x1a\x02bo");
        let wire = members_removed(&al, std::slice::from_ref(&bo), None);
        assert_eq!(wire[..], *b"\x1a\x08\x0a\x02al\x12\x02bo");
    }

    #[test]
    fn group_changes_match_protobuf() {
        let (al, bo) = (user("al"), user("bo"));
        let change = SettingsChange {
            name: Some(ConversationName::default()),
            announcement: Some(Text::parse("hi").expect("a text")),
            attributes: [(
                Text::parse("k").expect("a name"),
                Text::parse("").expect("no value"),
            )]
            .into(),
            send_permission: Some(GroupPermission::Admins),
            ..SettingsChange::default()
        };
        assert_eq!(
            updated(&al, &change)[..],
            *b"\x22\x13\x0a\x02al\x12\x0d\x0a\x00\x1a\x02hi\x22\x03\x0a\x01k\x28\x02"
        );
        assert_eq!(
            role_changed(&al, &bo, Role::Admin)[..],
            *b"\x2a\x0a\x0a\x02al\x12\x02bo\x18\x03"
        );
        assert_eq!(
            muted(&al, &bo, Some(TimestampMs(300)))[..],
            *b"\x32\x0b\x0a\x02al\x12\x02bo\x18\xac\x02"
        );
        assert_eq!(muted(&al, &bo, None)[..], *b"\x32\x08\x0a\x02al\x12\x02bo");
        assert_eq!(
            message_deleted(Some(&al), Seq(300))[..],
            *b"\x42\x07\x0a\x02al\x10\xac\x02"
        );
        assert_eq!(
            message_deleted(None, Seq(300))[..],
            *b"\x42\x03\x10\xac\x02"
        );
        assert_eq!(trimmed(Seq(300))[..], *b"\x82\x01\x03\x08\xac\x02");
        assert_eq!(edited(&al, Seq(1))[..], *b"\x4a\x06\x0a\x02al\x10\x01");
        assert_eq!(deleted(&al)[..], *b"\x3a\x04\x0a\x02al");
        assert_eq!(
            support_changed(&al, SupportState::Open, Some(&bo))[..],
            *b"\x8a\x01\x0a\x0a\x02al\x10\x02\x1a\x02bo"
        );
        let hello = RequestMessage::parse("hi").expect("a message");
        assert_eq!(
            join_requested(&al, &hello)[..],
            *b"\x7a\x08\x0a\x02al\x12\x02hi"
        );
        let requested = contact_requested(&al, &hello);
        assert_eq!(requested[..], *b"\x6a\x08\x0a\x02al\x12\x02hi");
        let accepted = contact_accepted(&al);
        assert_eq!(accepted[..], *b"\x72\x04\x0a\x02al");
        let links = [&requested, &accepted, &deleted(&al)]
            .map(|system_message| makes_contacts(system_message));
        assert_eq!(links, [Some(false), Some(true), None]);
    }

    #[test]
    fn update_of_all_settings_keeps_its_field_order() {
        let attribute = (
            Text::parse("k").expect("a name"),
            Text::parse("v").expect("a value"),
        );
        let change = SettingsChange {
            name: Some(ConversationName::parse("n").expect("a name")),
            avatar_url: Some(Text::parse("u").expect("a text")),
            announcement: Some(Text::default()),
            attributes: [attribute].into(),
            send_permission: Some(GroupPermission::Admins),
            add_members_permission: Some(GroupPermission::Admins),
            history_visibility: Some(HistoryVisibility::FromStart),
            large_group_threshold: Some(300),
            join_rule: Some(JoinRule::Public),
            retention_days: Some(0),
            retention_entries: Some(5),
            ..SettingsChange::default()
        };
        let wire = with_size(&updated(&user("al"), &change), Some(GroupSize::Small));
        let expected: [&[u8]; 5] = [
            b"\x22\x25\x0a\x02al\x12\x1f\x0a\x01n\x12\x01u\x1a\x00\x22\x06\x0a\x01k\x12\x01v",
            &[0x28, 2, 0x30, 2, 0x38, HistoryVisibility::FromStart as u8],
            // Field 9 comes before field 8.
            &[0x48, JoinRule::Public as u8, 0x40, 0xac, 0x02],
            b"\x50\x00\x58\x05",
            b"\x60\x01",
        ];
        assert_eq!(wire[..], expected.concat());
        let empty = updated(&user("al"), &SettingsChange::default());
        assert_eq!(empty[..], *b"\x22\x06\x0a\x02al\x12\x00");
    }

    #[test]
    fn invitations_match_protobuf() {
        let (al, users) = (user("al"), vec![user("bo")]);
        let begun = invitations_changed(&al, InvitationChange::Begin, &users);
        assert_eq!(begun[..], *b"\x92\x01\x08\x0a\x02al\x12\x02bo");
        let ended = invitations_changed(&al, InvitationChange::End, &users);
        assert_eq!(ended[..], *b"\x9a\x01\x08\x0a\x02al\x12\x02bo");
        assert_eq!(invitations(&ended), Some((InvitationChange::End, users)));
        // The size follows the change, although its field number is smaller.
        let sized = with_size(&begun, Some(GroupSize::Large));
        assert_eq!(sized[..], [&begun[..], b"\x60\x02"].concat());
    }

    #[test]
    fn member_changes_are_unlisted_in_large_groups_only() {
        let (al, hello) = (user("al"), RequestMessage::default());
        let one = std::slice::from_ref(&al);
        let cases = [
            (edited(&al, Seq(1)), [true, true]),
            (message_deleted(None, Seq(1)), [true, true]),
            (trimmed(Seq(1)), [true, true]),
            (members_added(&al, one), [false, true]),
            (members_removed(&al, one, None), [false, true]),
            (join_requested(&al, &hello), [false, true]),
            (role_changed(&al, &al, Role::Admin), [false, false]),
            (deleted(&al), [false, false]),
            (Bytes::new(), [false, false]),
        ];
        for (content, expected) in cases {
            let sizes = [GroupSize::Small, GroupSize::Large];
            let found = sizes.map(|size| is_unlisted(&content, size));
            assert_eq!(found, expected, "{content:?}");
        }
    }

    #[test]
    fn group_size_and_affected_users_read_back() {
        let (al, bo, cy) = (user("al"), user("bo"), user("cy"));
        let added = members_added(&al, &[bo.clone(), cy.clone()]);
        assert_eq!(size(&added), None);
        let large = with_size(&added, Some(GroupSize::Large));
        assert_eq!(
            large[..],
            *b"\x12\x0c\x0a\x02al\x12\x02bo\x12\x02cy\x60\x02"
        );
        assert_eq!(size(&large), Some(GroupSize::Large));
        assert_eq!(with_size(&large, None), large);
        let both = vec![bo.clone(), cy];
        assert_eq!(affected_users(&large), AffectedUsers::Users(both.clone()));
        let removed = members_removed(&al, &both, Some(&al));
        assert_eq!(affected_users(&removed), AffectedUsers::Leaving(both));
        let muted = muted(&al, &bo, Some(TimestampMs(300)));
        assert_eq!(affected_users(&muted), AffectedUsers::Users(vec![bo]));
        assert_eq!(affected_users(&deleted(&al)), AffectedUsers::EveryoneLeaves);
        assert_eq!(affected_users(&edited(&al, Seq(2))), AffectedUsers::Nobody);
        assert_eq!(
            affected_users(b"not a system message"),
            AffectedUsers::Nobody
        );
    }

    #[test]
    fn system_message_without_actor_keeps_its_other_fields() {
        let (al, bo) = (user("al"), user("bo"));
        let removed = members_removed(&al, std::slice::from_ref(&bo), None);
        let removed = with_size(&removed, Some(GroupSize::Small));
        let wire = without_actor(&removed);
        assert_eq!(wire[..], *b"\x1a\x04\x12\x02bo\x60\x01");
        assert!(lacks_actor(&wire) && !lacks_actor(&removed));
        assert_eq!(without_actor(&deleted(&al))[..], *b"\x3a\x00");
        assert!(!lacks_actor(&message_deleted(None, Seq(1))));
    }

    #[test]
    fn lengths_above_127_use_two_bytes() {
        let long = user(&"x".repeat(64));
        let wire = members_added(&long, &[long.clone(), long.clone()]);
        // The body has 3 × (2 + 64) = 198 bytes: 0xc6 0x01.
        assert_eq!(wire[..3], *b"\x12\xc6\x01");
        assert_eq!(wire.len(), 3 + 198);
        assert!(is_unlisted(&wire, GroupSize::Large));
    }
}
