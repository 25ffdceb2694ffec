//! What the leader of a shard pushes to the nodes that subscribe to its topics: new entries of
//! inboxes and timelines, live messages, new revisions, and changes of presence.
//!
//! A node subscribes for its connected clients, and passes each push to their streams. An *inbox*
//! is a user's list of everything new. The messages of large groups and rooms are in no inbox, so
//! nodes subscribe to their *timelines*. *Watchers* have a conversation on their screen. They get
//! *live messages*, early copies of new ones, and *revisions*, which number edits and reactions.
//!
//! The body of a [`PUSH`] frame, little-endian. [`put_id`] describes the form of an id.
//!
//! - entry of inboxes: [`EntryKind`] (u8), length (u32) and encoded subject; then for each user:
//!   id, inbox_seq (u64), unread (u32), mentions (u32)
//! - entry of a timeline: `TIMELINE` or `CONCEALED_TIMELINE` (u8), id of the group, seq (u64),
//!   for a thread its access epoch (u32),
//!   [`RemainingMembers`] (u16, and the ids of removed users), seq of the changed message (u64, 0:
//!   none), with that the length (u32) and encoding of the entry that carries it, encoded message
//! - revision: `REVISION` (u8), id of the conversation, revision (u64), and the bytes of the id of
//!   the user who has reacted, if any
//! - live message: `LIVE` (u8), id of the conversation, revision (u64), length (u32) and encoded
//!   message; then the id of each user
//! - presence: `PRESENCE` (u8), and the bytes of the user's id
//! - feed: `FEED` or `FEED_SOURCE` (u8), and the bytes of the id of the user or conversation
//! - position: `POSITION` (u8), shard (u32), term (u64), log index (u64)
//!
//! Has no state.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use carillon_codec::{Decode, Encode};
use carillon_core::ids::{ConversationId, Seq, ShardId, UserId};
use carillon_core::timeline::annotations::Revision;
use carillon_raft::Link;

use crate::frames::{PUSH, close_full};

/// The subject of a pushed inbox entry. Its number is the first byte of the push, so it must differ
/// from the constants below. That explains the gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EntryKind {
    /// An `Envelope` and an encoded `v1.Message`.
    Message = 0,
    /// An encoded `v1.ConversationState`.
    State = 1,
    /// Like `Message`, for a message that adds the users to a large group, or that makes their group
    /// large. Their node must then subscribe to the group's timeline.
    Enlarging = 2,
    /// An encoded `v1.Contact`.
    Contact = 3,
    /// Not an inbox entry: the id of a device whose stream must end.
    DeviceEnded = 4,
    /// Not an inbox entry: an encoded `v1.User` whose streams must all end.
    UserDisconnected = 7,
    /// Not an inbox entry: an encoded `v1.User` whose streams with revoked tokens must end.
    TokensRevoked = 10,
}

/// The first byte of a push with an entry of a timeline.
const TIMELINE: u8 = 5;
/// The same for a system message that names members of a group with hidden members. The receiving
/// node removes the ids that a reader may not see.
const CONCEALED_TIMELINE: u8 = 16;
/// The first byte of a push about a user's presence.
const PRESENCE: u8 = 6;
/// The first byte of a push with a new revision.
const REVISION: u8 = 8;
/// The first byte of a push with a live message.
const LIVE: u8 = 9;
/// The first byte of a push about a user's feed.
const FEED: u8 = 11;
/// The first byte of a push about a source of feeds.
const FEED_SOURCE: u8 = 12;
/// The first byte of a push with a [`PushPosition`].
const POSITION: u8 = 17;

/// The log entry through which a leader has pushed all changes. With it, a node can resume its
/// subscriptions at the next leader, and read only the topics that have changed since.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Decode, Encode)]
pub struct PushPosition {
    /// The term of the entry, which identifies the leader.
    pub term: u64,
    /// The index of the entry.
    pub index: u64,
}

/// Something whose changes a stream needs while it watches its feed or a support team. A *feed* has
/// the posts and channels that a user follows. The push names only the topic, without content.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub enum FeedTopic {
    /// What is delivered to a user: posts of ordinary authors, follows, blocks and channels.
    #[codec(tag = 1)]
    User(UserId),
    /// The messages of a channel, posts that are not delivered, or a support team's conversations.
    #[codec(tag = 2)]
    Source(ConversationId),
}

impl FeedTopic {
    /// The id of the user or the conversation.
    pub fn id(&self) -> &str {
        match self {
            FeedTopic::User(user) => user.as_str(),
            FeedTopic::Source(conversation) => conversation.as_str(),
        }
    }
}

impl EntryKind {
    /// Decodes the number that nodes use for a kind.
    fn numbered(number: u8) -> Option<EntryKind> {
        let all = [
            EntryKind::Message,
            EntryKind::State,
            EntryKind::Enlarging,
            EntryKind::Contact,
            EntryKind::DeviceEnded,
            EntryKind::UserDisconnected,
            EntryKind::TokensRevoked,
        ];
        all.into_iter().find(|kind| *kind as u8 == number)
    }
}

/// A recipient of an inbox entry, with the entry's numbers for this user.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target<'a> {
    /// The user's id.
    pub user: &'a [u8],
    /// The entry's position in the user's inbox.
    pub inbox_seq: u64,
    /// The user's unread messages in the conversation, including this entry.
    pub unread: u32,
    /// The unread messages that mention the user.
    pub mentions: u32,
}

/// Size of an encoded target after its id.
const TARGET_NUMBERS_BYTES: usize = 8 + 4 + 4;

/// Iterates over the recipients of an inbox entry. Ends at the first malformed one.
#[derive(Debug, Clone)]
pub enum Targets<'a> {
    /// The recipients that a leader has listed.
    Listed(&'a [Target<'a>]),
    /// The recipients in a received push.
    Encoded(&'a [u8]),
}

impl<'a> Iterator for Targets<'a> {
    type Item = Target<'a>;

    fn next(&mut self) -> Option<Target<'a>> {
        match self {
            Targets::Listed(listed) => {
                let (target, rest) = listed.split_first()?;
                *listed = rest;
                Some(*target)
            }
            Targets::Encoded(encoded) => {
                let (length, rest) = encoded.split_first()?;
                let (user, rest) = rest.split_at_checked(usize::from(*length))?;
                let (mut numbers, rest) = rest.split_at_checked(TARGET_NUMBERS_BYTES)?;
                *encoded = rest;
                Some(Target {
                    user,
                    inbox_seq: numbers.get_u64_le(),
                    unread: numbers.get_u32_le(),
                    mentions: numbers.get_u32_le(),
                })
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Targets::Listed(listed) => (listed.len(), Some(listed.len())),
            Targets::Encoded(_) => (0, None),
        }
    }
}

/// An entry of a timeline, for the members or participants on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimelineUpdate {
    /// The large group, the room or the thread.
    pub group: ConversationId,
    /// The entry's position in the timeline.
    pub seq: Seq,
    /// The members that remain after the entry.
    pub remaining: RemainingMembers,
    /// The encoded `v1.Message`.
    pub message: Bytes,
    /// For an entry about an edit or a deletion: the seq of the changed message, and the entry with
    /// that message in it, for users who may see it.
    pub with_changed: Option<(Seq, Bytes)>,
    /// The entry names members whom the group hides, so the node must conceal them.
    pub conceals_members: bool,
    /// For a thread, its [`carillon_core::read::access_epoch`]: a number that changes whenever
    /// users may have lost access to it. 0 for other conversations.
    pub access_epoch: u32,
}

/// A new revision of a conversation, for a node with watchers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionUpdate {
    /// The conversation.
    pub conversation: ConversationId,
    /// Its last revision.
    pub revision: Revision,
    /// The user whose reaction has changed with this revision, if any.
    pub reactor: Option<UserId>,
}

/// A new message of a watched conversation, for the watchers on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveMessage {
    /// The conversation.
    pub conversation: ConversationId,
    /// Its revision when the message was stored.
    pub revision: Revision,
    /// The encoded `v1.Message`.
    pub message: Bytes,
    /// The watchers who may get the message.
    pub users: Vec<UserId>,
}

/// Which subscribers of a large group are still members after an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemainingMembers {
    /// All of them.
    All,
    /// All but these.
    AllBut(Vec<UserId>),
    /// None: the group was deleted or is no longer large. Members get this entry through their
    /// inboxes.
    Nobody,
}

/// Values for [`RemainingMembers::All`] and [`RemainingMembers::Nobody`]. Other values are the
/// number of users in [`RemainingMembers::AllBut`]. One entry removes far fewer than `u16::MAX`.
const ALL_REMAIN: u16 = 0;
const NONE_REMAIN: u16 = u16::MAX;

/// A push to a node that subscribes to a topic.
#[derive(Clone, Debug)]
pub enum Push<'a> {
    /// A committed entry of inboxes.
    Inbox {
        /// What `subject` holds.
        kind: EntryKind,
        /// The encoded entry.
        subject: &'a Bytes,
        /// The users on the node who get the entry.
        targets: Targets<'a>,
    },
    /// The next entry of a timeline.
    Timeline(&'a TimelineUpdate),
    /// Messages of a watched conversation have changed.
    Revision(&'a RevisionUpdate),
    /// A new message of a watched conversation.
    Live(&'a LiveMessage),
    /// The presence of the user with this id may have changed.
    Presence(&'a [u8]),
    /// A part of feeds has changed.
    Feed(&'a FeedTopic),
    /// The leader of this shard has pushed all changes through a position.
    Position(ShardId, PushPosition),
}

impl Push<'_> {
    fn write(self, buffer: &mut BytesMut) {
        // The module's header has the format. The last part of a push needs no length or count,
        // because it ends with the frame.
        match self {
            Push::Inbox {
                kind,
                subject,
                targets,
            } => {
                buffer.put_u8(kind as u8);
                buffer.put_u32_le(subject.len() as u32);
                buffer.put_slice(subject);

                for target in targets {
                    put_id(buffer, target.user);
                    buffer.put_u64_le(target.inbox_seq);
                    buffer.put_u32_le(target.unread);
                    buffer.put_u32_le(target.mentions);
                }
            }

            Push::Timeline(update) => write_timeline_update(buffer, update),
            Push::Revision(update) => {
                buffer.put_u8(REVISION);
                put_id(buffer, update.conversation.as_bytes());
                buffer.put_u64_le(update.revision.0);
                buffer.put_slice(update.reactor.as_ref().map_or(b"", UserId::as_bytes));
            }

            Push::Live(live) => {
                buffer.put_u8(LIVE);
                put_id(buffer, live.conversation.as_bytes());
                buffer.put_u64_le(live.revision.0);
                buffer.put_u32_le(live.message.len() as u32);
                buffer.put_slice(&live.message);
                for user in &live.users {
                    put_id(buffer, user.as_bytes());
                }
            }

            Push::Feed(topic) => {
                buffer.put_u8(match topic {
                    FeedTopic::User(_) => FEED,
                    FeedTopic::Source(_) => FEED_SOURCE,
                });
                buffer.put_slice(topic.id().as_bytes());
            }
            Push::Presence(user) => {
                buffer.put_u8(PRESENCE);
                buffer.put_slice(user);
            }

            Push::Position(shard, position) => {
                buffer.put_u8(POSITION);
                buffer.put_u32_le(shard.0);
                buffer.put_u64_le(position.term);
                buffer.put_u64_le(position.index);
            }
        }
    }
}

fn write_timeline_update(buffer: &mut BytesMut, update: &TimelineUpdate) {
    buffer.put_u8(if update.conceals_members {
        CONCEALED_TIMELINE
    } else {
        TIMELINE
    });
    put_id(buffer, update.group.as_bytes());
    buffer.put_u64_le(update.seq.0);
    if update.group.is_thread() {
        buffer.put_u32_le(update.access_epoch);
    }

    match &update.remaining {
        RemainingMembers::All => buffer.put_u16_le(ALL_REMAIN),
        RemainingMembers::Nobody => buffer.put_u16_le(NONE_REMAIN),
        RemainingMembers::AllBut(users) => {
            buffer.put_u16_le(users.len() as u16);
            for user in users {
                put_id(buffer, user.as_bytes());
            }
        }
    }

    match &update.with_changed {
        None => buffer.put_u64_le(0),
        Some((seq, entry)) => {
            buffer.put_u64_le(seq.0);
            buffer.put_u32_le(entry.len() as u32);
            buffer.put_slice(entry);
        }
    }

    // The message is last, so it needs no length.
    buffer.put_slice(&update.message);
}

/// Stands for the length of an id with over 255 bytes. No id is empty, and release 0.4 drops a push
/// with an empty one.
const LONG_ID: u8 = 0;

/// Appends an id after its length.
///
/// One byte holds the length of a user id. A direct conversation has two user ids, so its id can be
/// longer than 255 bytes. Then [`LONG_ID`] and two bytes hold the length.
pub(crate) fn put_id(buffer: &mut BytesMut, id: &[u8]) {
    if let Ok(length) = u8::try_from(id.len()) {
        buffer.put_u8(length);
    } else {
        buffer.put_u8(LONG_ID);
        buffer.put_u16_le(u16::try_from(id.len()).expect("an id has less than 64 KiB"));
    }
    buffer.put_slice(id);
}

/// Sends a push to a subscribed node. If the link's buffer is full, closes the link: the other node
/// then subscribes again, and learns from the answers what it has missed. Live messages are dropped
/// instead, because inboxes have them. So is a position, which the next one replaces.
pub fn send_push(link: &Link, shard: ShardId, push: Push<'_>) {
    let may_drop = matches!(push, Push::Live(_) | Push::Position(..));
    // A push has no answer, so its correlation number is 0.
    let sent = link.send(PUSH, shard, 0, |buffer| push.write(buffer));
    if !sent && !may_drop {
        close_full(link, "a push");
    }
}

/// A push from another node.
#[derive(Debug)]
pub enum ReceivedPush {
    /// An entry of inboxes.
    Inbox {
        /// What `subject` holds.
        kind: EntryKind,
        /// The encoded entry.
        subject: Bytes,
        /// The encoded recipients.
        targets: Bytes,
    },
    /// An entry of a timeline.
    Timeline(TimelineUpdate),
    /// A new revision.
    Revision(RevisionUpdate),
    /// A live message.
    Live(LiveMessage),
    /// The id of a user whose presence may have changed.
    Presence(Bytes),
    /// A part of feeds that has changed.
    Feed(FeedTopic),
    /// How far the leader of a shard has pushed.
    Position(ShardId, PushPosition),
}

impl ReceivedPush {
    /// Reads the body of a [`PUSH`]; `None` if it is malformed or of an unknown kind.
    pub fn read(mut body: Bytes) -> Option<Self> {
        Some(match body.try_get_u8().ok()? {
            TIMELINE => ReceivedPush::Timeline(read_timeline_update(body, false)?),
            CONCEALED_TIMELINE => ReceivedPush::Timeline(read_timeline_update(body, true)?),
            REVISION => ReceivedPush::Revision(RevisionUpdate {
                conversation: ConversationId::parse(take_id(&mut body)?).ok()?,
                revision: Revision(body.try_get_u64_le().ok()?),
                // Without a reactor the rest is empty, which is no valid id.
                reactor: UserId::parse(body).ok(),
            }),
            LIVE => ReceivedPush::Live(read_live_message(body)?),
            PRESENCE => ReceivedPush::Presence(body),
            FEED => ReceivedPush::Feed(FeedTopic::User(UserId::parse(body).ok()?)),
            FEED_SOURCE => ReceivedPush::Feed(FeedTopic::Source(ConversationId::parse(body).ok()?)),
            POSITION => {
                let shard = ShardId(body.try_get_u32_le().ok()?);
                let (term, index) = (body.try_get_u64_le().ok()?, body.try_get_u64_le().ok()?);
                ReceivedPush::Position(shard, PushPosition { term, index })
            }
            number => {
                let kind = EntryKind::numbered(number)?;
                let length = body.try_get_u32_le().ok()? as usize;
                if length > body.len() {
                    return None;
                }
                ReceivedPush::Inbox {
                    kind,
                    subject: body.split_to(length),
                    targets: body,
                }
            }
        })
    }

    /// The push for the sessions of this node.
    pub fn as_push(&self) -> Push<'_> {
        match self {
            ReceivedPush::Inbox {
                kind,
                subject,
                targets,
            } => Push::Inbox {
                kind: *kind,
                subject,
                targets: Targets::Encoded(targets),
            },
            ReceivedPush::Timeline(update) => Push::Timeline(update),
            ReceivedPush::Revision(update) => Push::Revision(update),
            ReceivedPush::Live(live) => Push::Live(live),
            ReceivedPush::Presence(user) => Push::Presence(user),
            ReceivedPush::Feed(topic) => Push::Feed(topic),
            ReceivedPush::Position(shard, position) => Push::Position(*shard, *position),
        }
    }
}

/// Reads what [`put_id`] has written; `None` if bytes are missing.
pub(crate) fn take_id(body: &mut Bytes) -> Option<Bytes> {
    let length = match body.try_get_u8().ok()? {
        LONG_ID => usize::from(body.try_get_u16_le().ok()?),
        length => usize::from(length),
    };
    (length <= body.len()).then(|| body.split_to(length))
}

fn read_live_message(mut body: Bytes) -> Option<LiveMessage> {
    let conversation = ConversationId::parse(take_id(&mut body)?).ok()?;
    let revision = Revision(body.try_get_u64_le().ok()?);
    let length = body.try_get_u32_le().ok()? as usize;
    let message = (length <= body.len()).then(|| body.split_to(length))?;
    let mut users = Vec::new();
    while !body.is_empty() {
        users.push(UserId::parse(take_id(&mut body)?).ok()?);
    }
    Some(LiveMessage {
        conversation,
        revision,
        message,
        users,
    })
}

fn read_timeline_update(mut body: Bytes, conceals_members: bool) -> Option<TimelineUpdate> {
    let group = ConversationId::parse(take_id(&mut body)?).ok()?;
    let seq = Seq(body.try_get_u64_le().ok()?);
    let access_epoch = if group.is_thread() {
        body.try_get_u32_le().ok()?
    } else {
        0
    };

    let remaining = match body.try_get_u16_le().ok()? {
        ALL_REMAIN => RemainingMembers::All,
        NONE_REMAIN => RemainingMembers::Nobody,
        count => {
            let users = (0..count).map(|_| UserId::parse(take_id(&mut body)?).ok());
            RemainingMembers::AllBut(users.collect::<Option<_>>()?)
        }
    };

    let with_changed = match body.try_get_u64_le().ok()? {
        0 => None,
        changed => {
            let length = body.try_get_u32_le().ok()? as usize;
            Some((length <= body.len()).then(|| (Seq(changed), body.split_to(length)))?)
        }
    };

    Some(TimelineUpdate {
        group,
        seq,
        remaining,
        message: body,
        with_changed,
        conceals_members,
        access_epoch,
    })
}

#[cfg(test)]
mod tests {
    use carillon_core::ids::NodeId;

    use super::*;

    fn encoded(push: Push<'_>) -> Bytes {
        let mut buffer = BytesMut::new();
        push.write(&mut buffer);
        buffer.freeze()
    }

    #[test]
    fn ids_of_each_length_round_trip() {
        for length in 1..=carillon_core::CONVERSATION_ID_BYTES_MAX {
            let (id, mut buffer) = (vec![b'a'; length], BytesMut::new());
            put_id(&mut buffer, &id);
            let mut body = buffer.freeze();
            assert_eq!(take_id(&mut body).as_deref(), Some(&id[..]));
            assert!(body.is_empty());
        }
    }

    #[test]
    fn inbox_pushes_round_trip_and_end_at_malformed_target() {
        let bob = |mentions| Target {
            user: b"bob",
            inbox_seq: 9,
            unread: 2,
            mentions,
        };
        let listed = [bob(1), bob(0)];
        for sent in [
            EntryKind::Message,
            EntryKind::State,
            EntryKind::Enlarging,
            EntryKind::Contact,
            EntryKind::DeviceEnded,
            EntryKind::UserDisconnected,
            EntryKind::TokensRevoked,
        ] {
            let body = encoded(Push::Inbox {
                kind: sent,
                subject: &Bytes::from_static(b"subject"),
                targets: Targets::Listed(&listed),
            });
            for (body, count) in [(body.clone(), 2), (body.slice(..body.len() - 1), 1)] {
                let received = ReceivedPush::read(body).expect("a complete subject");
                let Push::Inbox {
                    kind,
                    subject,
                    targets,
                } = received.as_push()
                else {
                    panic!("not an entry of an inbox");
                };
                assert_eq!((kind, &subject[..]), (sent, &b"subject"[..]));
                assert_eq!(targets.collect::<Vec<_>>(), listed[..count]);
            }
            assert!(ReceivedPush::read(body.slice(..8)).is_none());
        }
        assert!(ReceivedPush::read(Bytes::new()).is_none());
        assert!(ReceivedPush::read(Bytes::from_static(b"\xff")).is_none());
    }

    #[test]
    fn timeline_pushes_round_trip() {
        let users = ["al", "bo"].map(|id| UserId::copied(id).expect("an id"));
        for remaining in [
            RemainingMembers::All,
            RemainingMembers::Nobody,
            RemainingMembers::AllBut(users.to_vec()),
        ] {
            let is_thread = remaining == RemainingMembers::All;
            let id = if is_thread { "thread:1,team" } else { "team" };
            let update = TimelineUpdate {
                group: ConversationId::copied(id).expect("an id"),
                access_epoch: is_thread.into(),
                seq: Seq(7),
                with_changed: (remaining == RemainingMembers::All)
                    .then(|| (Seq(3), Bytes::from_static(b"edit"))),
                conceals_members: remaining == RemainingMembers::Nobody,
                remaining,
                message: Bytes::from_static(b"message"),
            };
            let body = encoded(Push::Timeline(&update));
            let received = ReceivedPush::read(body.clone()).expect("intact");
            assert!(matches!(received.as_push(), Push::Timeline(other) if *other == update));
            assert!(ReceivedPush::read(body.slice(..7)).is_none());
        }
    }

    fn live(message: Bytes) -> LiveMessage {
        let users = ["al", "bo"].map(|id| UserId::copied(id).expect("an id"));
        LiveMessage {
            conversation: ConversationId::copied("team").expect("an id"),
            revision: Revision(3),
            message,
            users: users.to_vec(),
        }
    }

    #[test]
    fn live_messages_round_trip() {
        let live = live(Bytes::from_static(b"message"));
        let body = encoded(Push::Live(&live));
        let received = ReceivedPush::read(body.clone()).expect("intact");
        assert!(matches!(received.as_push(), Push::Live(other) if *other == live));
        for length in [7, 20, body.len() - 1] {
            assert!(ReceivedPush::read(body.slice(..length)).is_none());
        }
    }

    #[tokio::test]
    async fn full_link_drops_only_positions_and_live_messages() {
        let long = Bytes::from(vec![b'x'; 200]);
        let closes_link = |push| {
            let link = Link::new(NodeId(2), 10);
            let _out = link.open();
            send_push(&link, ShardId(3), push);
            !link.watch().borrow().up
        };
        let live = live(long.clone());
        assert!(!closes_link(Push::Live(&live)));
        assert!(!closes_link(Push::Position(
            ShardId(3),
            PushPosition::default()
        )));
        assert!(closes_link(Push::Presence(&long)));
        assert!(closes_link(Push::Inbox {
            kind: EntryKind::Message,
            subject: &long,
            targets: Targets::Listed(&[]),
        }));
    }
}
