//! Newtypes for ids and numbers, so that the compiler rejects a mix-up. [`Replica`] and
//! [`LogPosition`] combine some of them.
//!
//! Text ids share a reference-counted buffer (`bytes::Bytes`). A clone does not copy, and an id
//! decoded from a command shares the command's memory.
//!
//! Invariant: a text id is non-empty ASCII within its maximum length. Ids from clients (`parse`)
//! contain only allowed characters. Ids from the codec were parsed before they were written.
//!
//! User ids contain neither ',' nor '/', so texts and keys that combine ids separate them with
//! these characters: `direct:a,b` names exactly one pair of users.
//!
//! A *slot* is one of 4,096 hash values of an id, and decides which shard stores its data. A
//! *thread* has the replies to one message, its *root*, in another conversation, its *parent*.
//! A thread is in the slot of its parent, posts in that of their author, and a support conversation
//! in that of its team.

mod numbers;

use std::fmt;

use bytes::{Bytes, BytesMut};
use carillon_codec::{Decode, DecodeError, Encode, Reader};
use thiserror::Error;

pub use self::numbers::{
    Epoch, InboxSeq, LogPosition, MessageId, NodeId, Replica, ReplicaId, Seq, ShardId, TimestampMs,
};
use crate::slots::{PAIR_SEPARATOR, POSTS_PREFIX, SUPPORT_PREFIX, THREAD_PREFIX, split_pair};
pub use crate::slots::{SLOTS, Slot, SlotRange};
use crate::version::ClusterVersion;

/// The maximum length of a user id, in bytes.
pub const USER_ID_BYTES_MAX: usize = 128;
/// The maximum length of a group, device, message or request id, or of a tag, in bytes.
pub const ID_BYTES_MAX: usize = 64;
/// The maximum length of a conversation id, in bytes: that of a thread in a direct conversation.
pub const CONVERSATION_ID_BYTES_MAX: usize =
    // The two single bytes are the commas in `thread:7,direct:a,b`.
    THREAD_PREFIX.len() + ROOT_DIGITS_MAX + 1 + DIRECT_PREFIX.len() + 2 * USER_ID_BYTES_MAX + 1;
/// The maximum number of digits of the root in a thread's id. It bounds the length of the id.
const ROOT_DIGITS_MAX: usize = 16;
/// The maximum length of a conversation name, in bytes.
pub const NAME_BYTES_MAX: usize = 256;
/// The zero point of message ids, in milliseconds since the Unix epoch: 2025-01-01 00:00:00 UTC.
pub const MESSAGE_ID_EPOCH_MS: i64 = 1_735_689_600_000;

const DIRECT_PREFIX: &str = "direct:";
/// The beginning of the id of a broadcast.
pub const BROADCAST_PREFIX: &str = "broadcast:";
/// The tag that all users have.
const EVERYONE: &str = "everyone";

/// Why a text is not a valid id. Safe to show to the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ParseIdError {
    /// The id is empty.
    #[error("the {what} is empty; use 1 to {max} characters")]
    Empty { what: &'static str, max: usize },
    /// The id has too many bytes.
    #[error("the {what} has {actual} bytes; at most {max} are allowed")]
    TooLong {
        what: &'static str,
        max: usize,
        actual: usize,
    },
    /// The id contains a character that is not allowed.
    #[error("the {what} has an invalid character at byte {at}; use {allowed}")]
    Character {
        what: &'static str,
        at: usize,
        /// The allowed characters.
        allowed: &'static str,
    },
    /// The id contains a ':' but is not `direct:a,b`, `support:team,a`, `posts:a`, `broadcast:tag`
    /// or a thread.
    #[error(
        "the conversation id has a ':' but is not of the form direct:<user>,<user>, support:<team>,<user>, posts:<user>, broadcast:<tag> or thread:<seq>,<conversation>; choose an id without ':'"
    )]
    NotDirect,
    /// The id of a thread has no valid root, or a parent that has no threads.
    #[error(
        "the id of a thread is thread:<seq>,<conversation>, with a seq from 1 on; threads, support conversations and broadcasts have no threads"
    )]
    NotThread,
    /// The two users are not in ascending order, as in `direct:b,a`.
    #[error(
        "the direct conversation id has its users in the wrong order; put the smaller id first"
    )]
    DirectOrder,
    /// The id is `@b`, which the gateway replaces in the calls of users.
    #[error(
        "@<user> is a direct conversation of the calling user, but no user makes this call; use direct:<user>,<user>"
    )]
    NoCaller,
    /// The conversation name is not UTF-8.
    #[error("the conversation name is not UTF-8; send it as UTF-8")]
    NameNotUtf8,
}

/// The characters that ids of one kind may contain.
struct Characters {
    allowed: [bool; 256],
    /// The same in words.
    description: &'static str,
}

/// Identity providers use nearly all printable characters: `auth0|5f7`, `f:1f3:ann`,
/// `ann#EXT#@acme.com`.
static USER_CHARACTERS: Characters = Characters {
    allowed: {
        let mut allowed = [false; 256];
        let mut byte = 0x21;
        while byte <= 0x7E {
            allowed[byte] = byte != b',' as usize && byte != b'/' as usize;
            byte += 1;
        }
        allowed
    },
    description: "printable ASCII characters without spaces, ',' and '/'",
};
static GROUP_CHARACTERS: Characters = Characters::letters_digits_and(b"._-", "A-Z a-z 0-9 . _ -");
static OTHER_CHARACTERS: Characters =
    Characters::letters_digits_and(b"._-@+=", "A-Z a-z 0-9 . _ - @ + =");

impl Characters {
    const fn letters_digits_and(more: &[u8], description: &'static str) -> Characters {
        let mut allowed = [false; 256];
        let mut byte = 0;
        while byte < allowed.len() {
            allowed[byte] = (byte as u8).is_ascii_alphanumeric();
            byte += 1;
        }
        let mut at = 0;
        while at < more.len() {
            allowed[more[at] as usize] = true;
            at += 1;
        }
        Characters {
            allowed,
            description,
        }
    }

    fn check(&self, what: &'static str, id: &[u8], max: usize) -> Result<(), ParseIdError> {
        if id.is_empty() {
            return Err(ParseIdError::Empty { what, max });
        }
        if id.len() > max {
            return Err(ParseIdError::TooLong {
                what,
                max,
                actual: id.len(),
            });
        }
        match id.iter().position(|byte| !self.allowed[usize::from(*byte)]) {
            None => Ok(()),
            Some(at) => Err(ParseIdError::Character {
                what,
                at,
                allowed: self.description,
            }),
        }
    }
}

fn check_user(id: &[u8]) -> Result<(), ParseIdError> {
    USER_CHARACTERS.check("user id", id, USER_ID_BYTES_MAX)
}

// Declares a text id from its name, its name in errors, its maximum length and its check. The
// optional last argument is a method that returns the cluster version which an id needs.
macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident, $what:literal, $max:expr, $check:expr $(, $version:ident)?) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Encode)]
        pub struct $name(Bytes);

        impl $name {
            /// Validates an id.
            ///
            /// # Errors
            /// [`ParseIdError`] when the id is invalid.
            pub fn parse(id: impl Into<Bytes>) -> Result<Self, ParseIdError> {
                let id = id.into();
                let check: fn(&[u8]) -> Result<(), ParseIdError> = $check;
                check(&id)?;
                Ok($name(id))
            }

            /// Validates and copies an id.
            ///
            /// # Errors
            /// [`ParseIdError`] when the id is invalid.
            pub fn copied(id: &str) -> Result<Self, ParseIdError> {
                $name::parse(Bytes::copy_from_slice(id.as_bytes()))
            }

            /// The id as text.
            pub fn as_str(&self) -> &str {
                std::str::from_utf8(&self.0).expect("ids are checked to be ASCII when created")
            }

            /// The id as bytes.
            #[inline]
            pub fn as_bytes(&self) -> &[u8] {
                &self.0
            }

            /// The id as shared bytes.
            pub fn to_bytes(&self) -> Bytes {
                self.0.clone()
            }

            /// Creates an id from stored bytes. They were parsed before they were stored, so this
            /// checks only the type's own invariants: ASCII and length.
            pub fn from_stored(id: Bytes) -> Option<Self> {
                let fits = !id.is_empty() && id.len() <= $max && id.is_ascii();
                fits.then_some($name(id))
            }
        }

        impl Decode for $name {
            #[inline]
            fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
                // Values from outside the state, such as page tokens, get the full check. They are
                // copied, so that an id does not keep a large buffer alive.
                let id = if reader.checks_ids() {
                    $name::parse(Bytes::copy_from_slice(reader.slice()?)).ok()
                } else {
                    $name::from_stored(reader.bytes()?)
                };
                // Tell the reader if only a newer cluster version knows this kind of id.
                $(reader.need_version(id.as_ref().map_or(0, |id| id.$version().0));)?
                id.ok_or_else(|| reader.corrupt(concat!("the ", $what, " is invalid")))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl AsRef<[u8]> for $name {
            fn as_ref(&self) -> &[u8] {
                &self.0
            }
        }

        impl std::str::FromStr for $name {
            type Err = ParseIdError;
            fn from_str(id: &str) -> Result<Self, ParseIdError> {
                $name::copied(id)
            }
        }
    };
}

text_id!(
    /// A user, named by the application or its identity provider.
    UserId,
    "user id",
    USER_ID_BYTES_MAX,
    check_user
);
text_id!(
    /// One of a user's devices.
    DeviceId,
    "device id",
    ID_BYTES_MAX,
    |id| OTHER_CHARACTERS.check("device id", id, ID_BYTES_MAX)
);
text_id!(
    /// The id that the sender chose for a message. Retries use the same one.
    ClientMessageId,
    "client message id",
    ID_BYTES_MAX,
    |id| OTHER_CHARACTERS.check("client message id", id, ID_BYTES_MAX)
);
text_id!(
    /// The id that the caller chose for a request that creates something. Retries use the same one.
    RequestId,
    "request id",
    ID_BYTES_MAX,
    |id| OTHER_CHARACTERS.check("request id", id, ID_BYTES_MAX)
);
text_id!(
    /// The id that the application backend chose for a custom notification.
    NotificationId,
    "notification id",
    ID_BYTES_MAX,
    |id| OTHER_CHARACTERS.check("notification id", id, ID_BYTES_MAX)
);
text_id!(
    /// A tag that the application backend gives to users, to address them with broadcasts.
    UserTag,
    "tag",
    ID_BYTES_MAX,
    |id| OTHER_CHARACTERS.check("tag", id, ID_BYTES_MAX)
);
text_id!(
    /// A conversation: a name of at most 64 bytes without ':', `direct:a,b` with `a ≤ b`,
    /// `support:team,a`, `posts:a`, `broadcast:tag`, or `thread:seq,parent`.
    /// `direct:a,a` has the notes of a user to themselves.
    ConversationId,
    "conversation id",
    CONVERSATION_ID_BYTES_MAX,
    check_conversation,
    required_version
);

/// The root and the parent in the id of a thread; none for all other ids.
#[inline]
fn split_thread(id: &[u8]) -> Option<(Seq, &[u8])> {
    let (digits, parent) = split_pair(id, THREAD_PREFIX)?;
    // A thread has only one id, so the number has no sign and no leading zero.
    let is_canonical = matches!(digits, [b'1'..=b'9', ..]) && digits.len() <= ROOT_DIGITS_MAX;
    let root = std::str::from_utf8(digits).ok()?.parse().ok()?;
    let has_threads = [THREAD_PREFIX, SUPPORT_PREFIX, BROADCAST_PREFIX]
        .iter()
        .all(|prefix| !parent.starts_with(prefix.as_bytes()));
    (is_canonical && has_threads).then_some((Seq(root), parent))
}

/// The parent in the id of a thread; any other id itself.
pub fn parent_of(id: &str) -> &str {
    split_thread(id.as_bytes()).map_or(id, |(_, parent)| &id[id.len() - parent.len()..])
}

/// Validates any form of a conversation id. A thread is valid if its parent is.
fn check_conversation(mut id: &[u8]) -> Result<(), ParseIdError> {
    if id.starts_with(THREAD_PREFIX.as_bytes()) {
        (_, id) = split_thread(id).ok_or(ParseIdError::NotThread)?;
    }
    let check_group = |id| GROUP_CHARACTERS.check("conversation id", id, ID_BYTES_MAX);
    // `@bob` is a short form that the gateway expands. It is never valid here, but gets its own
    // error.
    if let Some(user) = id.strip_prefix(b"@") {
        check_user(user)?;
        return Err(ParseIdError::NoCaller);
    }
    if !id.contains(&b':') {
        return check_group(id);
    }
    if let Some(tag) = id.strip_prefix(BROADCAST_PREFIX.as_bytes()) {
        return OTHER_CHARACTERS.check("tag", tag, ID_BYTES_MAX);
    }
    if let Some(author) = id.strip_prefix(POSTS_PREFIX.as_bytes()) {
        return check_user(author);
    }
    if let Some((team, customer)) = split_pair(id, SUPPORT_PREFIX) {
        check_group(team)?;
        return check_user(customer);
    }
    let (first, second) = split_pair(id, DIRECT_PREFIX).ok_or(ParseIdError::NotDirect)?;
    check_user(first)?;
    check_user(second)?;
    if first <= second {
        Ok(())
    } else {
        Err(ParseIdError::DirectOrder)
    }
}

impl UserId {
    /// The slot of the user's inbox, conversation rows and cursors.
    #[inline]
    pub fn slot(&self) -> Slot {
        Slot::of(&self.0)
    }
}

impl ConversationId {
    /// The slot of the conversation's timeline and members.
    #[inline]
    pub fn slot(&self) -> Slot {
        Slot::of(&self.0)
    }

    /// True for an id without ':': a group, channel, room or support team.
    pub fn is_group(&self) -> bool {
        !self.0.contains(&b':')
    }

    /// The direct conversation of two users, in any order. If both are the same, the user's notes
    /// to themselves.
    pub fn direct(one: &UserId, other: &UserId) -> Self {
        let (first, second) = (one.min(other), one.max(other));
        let length = DIRECT_PREFIX.len() + first.0.len() + 1 + second.0.len();
        let mut id = BytesMut::with_capacity(length);
        id.extend_from_slice(DIRECT_PREFIX.as_bytes());
        id.extend_from_slice(&first.0);
        id.extend_from_slice(&[PAIR_SEPARATOR]);
        id.extend_from_slice(&second.0);
        ConversationId(id.freeze())
    }

    /// True for `direct:a,b`.
    pub fn is_direct(&self) -> bool {
        self.0.starts_with(DIRECT_PREFIX.as_bytes())
    }

    /// True for `direct:a,a`: the notes of a user to themselves.
    pub fn is_notes(&self) -> bool {
        split_pair(&self.0, DIRECT_PREFIX).is_some_and(|(first, second)| first == second)
    }

    /// The two users of a direct conversation, in ascending order; none for other conversations.
    /// They are the same for notes to oneself.
    pub fn direct_pair(&self) -> Option<(UserId, UserId)> {
        let (first, second) = split_pair(&self.0, DIRECT_PREFIX)?;
        Some((
            UserId::from_stored(self.0.slice_ref(first))?,
            UserId::from_stored(self.0.slice_ref(second))?,
        ))
    }

    /// The broadcast for all users with a tag; without a tag, for all users.
    pub fn broadcast(tag: Option<&UserTag>) -> Self {
        let tag = tag.map_or(EVERYONE, UserTag::as_str);
        ConversationId(format!("{BROADCAST_PREFIX}{tag}").into())
    }

    /// True for `broadcast:tag`.
    #[inline]
    pub fn is_broadcast(&self) -> bool {
        self.0.starts_with(BROADCAST_PREFIX.as_bytes())
    }

    /// The conversation with the posts of a user.
    pub fn posts(author: &UserId) -> Self {
        ConversationId([POSTS_PREFIX.as_bytes(), author.as_bytes()].concat().into())
    }

    /// True for `posts:a`.
    #[inline]
    pub fn is_posts(&self) -> bool {
        self.0.starts_with(POSTS_PREFIX.as_bytes())
    }

    /// The user whose posts the conversation has; none for other conversations.
    #[inline]
    pub fn author(&self) -> Option<UserId> {
        let author = self.0.strip_prefix(POSTS_PREFIX.as_bytes())?;
        UserId::from_stored(self.0.slice_ref(author))
    }

    /// The thread of a message. None if the conversation can have no thread there.
    pub fn thread(parent: &ConversationId, root: Seq) -> Option<Self> {
        let separator = char::from(PAIR_SEPARATOR);
        let id = format!("{THREAD_PREFIX}{root}{separator}{parent}");
        split_thread(id.as_bytes())?;
        ConversationId::from_stored(id.into())
    }

    /// True for `thread:seq,parent`.
    #[inline]
    pub fn is_thread(&self) -> bool {
        split_thread(&self.0).is_some()
    }

    /// The parent of a thread and the position of its root; none for other conversations.
    #[inline]
    pub fn root(&self) -> Option<(ConversationId, Seq)> {
        let (root, parent) = split_thread(&self.0)?;
        Some((ConversationId::from_stored(self.0.slice_ref(parent))?, root))
    }

    /// The parent of a thread; any other conversation itself.
    #[must_use]
    pub fn parent_or_self(&self) -> ConversationId {
        self.root()
            .map_or_else(|| self.clone(), |(parent, _)| parent)
    }

    /// The oldest cluster version that knows ids of this kind. Older ones compute another slot.
    #[inline]
    pub fn required_version(&self) -> ClusterVersion {
        if self.is_thread() {
            ClusterVersion::V2
        } else {
            ClusterVersion::V1
        }
    }

    /// A customer's conversation with a support team. None when `team` is not a group id.
    pub fn support(team: &ConversationId, customer: &UserId) -> Option<Self> {
        if !team.is_group() {
            return None;
        }
        let separator = char::from(PAIR_SEPARATOR);
        let id = format!("{SUPPORT_PREFIX}{team}{separator}{customer}");
        Some(ConversationId(id.into()))
    }

    /// True for `support:team,a`.
    #[inline]
    pub fn is_support(&self) -> bool {
        self.0.starts_with(SUPPORT_PREFIX.as_bytes())
    }

    /// The team and the customer of a support conversation; none for other conversations.
    pub fn support_pair(&self) -> Option<(ConversationId, UserId)> {
        let (team, customer) = split_pair(&self.0, SUPPORT_PREFIX)?;
        Some((
            ConversationId::from_stored(self.0.slice_ref(team))?,
            UserId::from_stored(self.0.slice_ref(customer))?,
        ))
    }
}

/// The display name of a conversation: UTF-8, at most 256 bytes, may be empty.
#[derive(Clone, Default, PartialEq, Eq, Hash, Encode)]
pub struct ConversationName(Bytes);

impl ConversationName {
    /// Validates a name.
    ///
    /// # Errors
    /// [`ParseIdError::TooLong`] or [`ParseIdError::NameNotUtf8`].
    pub fn parse(name: impl Into<Bytes>) -> Result<Self, ParseIdError> {
        let name = name.into();
        if name.len() > NAME_BYTES_MAX {
            return Err(ParseIdError::TooLong {
                what: "conversation name",
                max: NAME_BYTES_MAX,
                actual: name.len(),
            });
        }
        if std::str::from_utf8(&name).is_err() {
            return Err(ParseIdError::NameNotUtf8);
        }
        Ok(ConversationName(name))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("names are checked to be UTF-8 when created")
    }
}

impl Decode for ConversationName {
    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let name = reader.bytes()?;
        ConversationName::parse(name).map_err(|_| reader.corrupt("invalid conversation name"))
    }
}

impl fmt::Debug for ConversationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self.as_str(), f)
    }
}

impl fmt::Display for ConversationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_accept_only_allowed_characters() {
        let [group, long, too_long] = [64, 128, 129].map(|length| "a".repeat(length));
        // Each with whether it is a user id, a group id and a device id.
        let cases: [(&str, [bool; 3]); 17] = [
            ("alice", [true, true, true]),
            ("A.b_c-0", [true, true, true]),
            ("a@b+c=d", [true, false, true]),
            ("auth0|5f7c8ec7c33c6c004bbafe82", [true, false, false]),
            ("f:1f3c5e7a-0d2b:ann", [true, false, false]),
            ("ann_acme.com#EXT#@example.com", [true, false, false]),
            ("~!\"$%&'()*;<>?[\\]^`{}", [true, false, false]),
            (&group, [true, true, true]),
            (&long, [true, false, false]),
            (&too_long, [false; 3]),
            ("", [false; 3]),
            ("a b", [false; 3]),
            ("a,b", [false; 3]),
            ("a/b", [false; 3]),
            ("ü", [false; 3]),
            ("a\0", [false; 3]),
            ("a\x7f", [false; 3]),
        ];
        for (id, expected) in cases {
            let valid = [
                UserId::copied(id).is_ok(),
                ConversationId::copied(id).is_ok(),
                DeviceId::copied(id).is_ok(),
            ];
            assert_eq!(valid, expected, "{id:?}");
        }
        assert!(UserId::parse(&b"\xff\xfe"[..]).is_err());
    }

    #[test]
    fn conversation_ids_are_validated() {
        let character = |what, at, characters: &Characters| {
            let allowed = characters.description;
            Some(ParseIdError::Character { what, at, allowed })
        };
        let empty = |what, max| Some(ParseIdError::Empty { what, max });
        let cases = [
            ("direct:alice,bob", None),
            ("direct:alice,alice", None),
            ("direct:a:b,a:b:c", None),
            ("direct:direct:a,direct:b", None),
            ("direct:bob,alice", Some(ParseIdError::DirectOrder)),
            ("direct:alice", Some(ParseIdError::NotDirect)),
            ("direct:alice:bob", Some(ParseIdError::NotDirect)),
            ("group:alice,bob", Some(ParseIdError::NotDirect)),
            ("support:desk,alice", None),
            ("support:desk,f:1:alice", None),
            ("broadcast:everyone", None),
            ("posts:f:1:alice", None),
            ("posts:", empty("user id", USER_ID_BYTES_MAX)),
            ("broadcast:a:b", character("tag", 1, &OTHER_CHARACTERS)),
            ("support:desk", Some(ParseIdError::NotDirect)),
            (
                "support:a:b,c",
                character("conversation id", 1, &GROUP_CHARACTERS),
            ),
            ("direct:a,b,c", character("user id", 1, &USER_CHARACTERS)),
            ("direct:,b", empty("user id", USER_ID_BYTES_MAX)),
            ("@bob", Some(ParseIdError::NoCaller)),
            ("@f:1,bob", character("user id", 3, &USER_CHARACTERS)),
        ];
        for (id, error) in cases {
            assert_eq!(ConversationId::copied(id).err(), error, "{id}");
        }
        let (alice, bob) = (
            UserId::copied("alice").expect("valid"),
            UserId::copied("bob").expect("valid"),
        );
        let id = ConversationId::direct(&bob, &alice);
        assert_eq!(id.as_str(), "direct:alice,bob");
        assert_eq!(id.direct_pair(), Some((alice.clone(), bob)));
        assert!(id.is_direct() && !id.is_notes());
        let notes = ConversationId::direct(&alice, &alice);
        assert_eq!(notes.as_str(), "direct:alice,alice");
        assert!(notes.is_direct() && notes.is_notes());
        let longest = UserId::copied(&"a".repeat(USER_ID_BYTES_MAX)).expect("valid");
        let other = UserId::copied(&"b".repeat(USER_ID_BYTES_MAX)).expect("valid");
        let direct = ConversationId::direct(&longest, &other);
        let id = ConversationId::thread(&direct, Seq(10_u64.pow(16) - 1)).expect("a thread");
        assert_eq!(id.as_bytes().len(), CONVERSATION_ID_BYTES_MAX);
        assert!(ConversationId::parse(id.to_bytes()).is_ok());
    }

    #[test]
    fn support_conversations_are_in_the_slot_of_their_team() {
        let team = ConversationId::copied(&"t".repeat(ID_BYTES_MAX)).expect("valid");
        let customer = UserId::copied(&"c".repeat(USER_ID_BYTES_MAX)).expect("valid");
        let id = ConversationId::support(&team, &customer).expect("a group");
        assert_eq!(ConversationId::parse(id.to_bytes()), Ok(id.clone()));
        assert_eq!(id.support_pair(), Some((team.clone(), customer.clone())));
        assert_eq!(id.slot(), team.slot());
        assert_eq!((id.is_direct(), id.direct_pair()), (false, None));
        assert_eq!(ConversationId::support(&id, &customer), None);
    }

    #[test]
    fn message_ids_sort_by_time_then_counter() {
        let at = TimestampMs(MESSAGE_ID_EPOCH_MS + 5);
        let first = MessageId::new(at, ShardId(3), 1);
        let second = MessageId::new(at, ShardId(3), 2);
        let later = MessageId::new(TimestampMs(at.0 + 1), ShardId(3), 0);
        assert!(first < second && second < later);
        assert_eq!(first.at(), at);
        assert_eq!(first.0, 5 << 22 | 3 << 10 | 1);
    }
}
