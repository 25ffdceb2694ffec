//! Reports: what users, or filters, bring to the attention of moderators.
//!
//! A report is one item of the moderators' queue. It is in the slot of its conversation, or else of
//! its user. While it is open, further reporters of the same subject join it.
//!
//! A *filter* matches forbidden words or domains. A report copies its messages as evidence, and
//! each reporter adds a *statement*. Large copies are charged to the reporter's daily budget of
//! stored bytes. A *slot* is the hash of an id, and selects the shard.

use std::fmt;

use bytes::{Bytes, BytesMut};
use carillon_codec::{Decode, Encode};
use xxhash_rust::xxh3::xxh3_64;

use crate::files::{Holder, MediaId};
use crate::groups::settings::Profile;
use crate::ids::{
    ConversationId, ConversationName, MessageId, RequestId, SLOTS, Seq, Slot, TimestampMs, UserId,
};
use crate::text::Text;

/// The maximum number of messages in a report.
pub const REPORT_MESSAGES_MAX: usize = 20;
/// The maximum size of the former contents in a report, in bytes. All those of one message fit, and
/// the whole report stays below the 4 MiB that gRPC libraries accept by default.
pub const REPORT_EDITS_BYTES_MAX: usize = 2 << 20;
/// The maximum size of the copies for which a reporter does not pay, in bytes. So a user without a
/// budget of stored bytes can still report ordinary messages.
pub const FREE_COPIES_BYTES_MAX: usize = 16_384;
/// The maximum number of statements in a report. Further reporters are only counted.
pub const STATEMENTS_MAX: usize = 20;
/// The maximum number of these that filters make, so that the reported user cannot crowd out the
/// reporters. A further one begins a new report.
pub const FILTER_STATEMENTS_MAX: usize = STATEMENTS_MAX / 2;
/// The maximum size of the unverified texts of a statement, in bytes.
pub const UNVERIFIED_BYTES_MAX: usize = 16_384;
/// How long a resolved report stays, in milliseconds: 30 days.
pub const RESOLVED_RETENTION_MS: i64 = 30 * 24 * 60 * 60 * 1000;

/// The explanation of a reporter or a moderator.
pub type ReportComment = Text<1_024>;
/// The name of a moderator, or of an API key.
pub type ModeratorName = Text<128>;

/// The id of a report. Ids sort by the time of creation. The text form is `SLOT-NUMBER`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Decode, Encode)]
pub struct ReportId {
    /// Unique in the cluster. It is made like the id of a message, but names no message.
    pub number: MessageId,
    /// The slot that has the report.
    pub slot: Slot,
}

impl ReportId {
    /// The id with these parts; none if the slot does not exist.
    pub fn new(slot: u32, number: MessageId) -> Option<ReportId> {
        let slot = Slot(u16::try_from(slot).ok().filter(|slot| *slot < SLOTS)?);
        Some(ReportId { number, slot })
    }

    /// Parses the text form; none when it is not an id.
    pub fn parse(text: &str) -> Option<ReportId> {
        let (slot, number) = text.split_once('-')?;
        let id = ReportId::new(slot.parse().ok()?, MessageId(number.parse().ok()?))?;
        // Each id has one spelling, although numbers also parse with `+` or leading zeros.
        (id.to_string() == text).then_some(id)
    }

    /// The slot that has the report.
    pub fn slot(self) -> Slot {
        self.slot
    }
}

impl fmt::Display for ReportId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.slot.0, self.number)
    }
}

/// Whether a moderator has decided on a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportState {
    /// It waits for a decision.
    Open = 1,
    /// It has its decision.
    Resolved = 2,
}

/// What is reported.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum ReportSubject {
    /// A user.
    #[codec(tag = 1)]
    User(UserId),
    /// A conversation.
    #[codec(tag = 2)]
    Conversation(ConversationId),
    /// What a user has done in a conversation.
    #[codec(tag = 3)]
    Messages {
        /// The conversation.
        conversation: ConversationId,
        /// The user.
        user: UserId,
        /// At most [`REPORT_MESSAGES_MAX`] distinct messages, in ascending order. Unless there are
        /// none, one of them is the user's.
        seqs: Vec<Seq>,
    },
}

impl ReportSubject {
    /// The slot of its reports.
    pub fn slot(&self) -> Slot {
        match self {
            Self::User(user) => user.slot(),
            Self::Conversation(conversation) | Self::Messages { conversation, .. } => {
                conversation.slot()
            }
        }
    }

    /// The *holder* of the files in its reports: the user or conversation that records their use.
    /// It is in the slot of the reports.
    pub fn holder(&self) -> Holder {
        match self {
            Self::User(user) => Holder::User(user.clone()),
            Self::Conversation(conversation) | Self::Messages { conversation, .. } => {
                Holder::Conversation(conversation.clone())
            }
        }
    }

    /// The conversation, if it names one.
    pub fn conversation(&self) -> Option<&ConversationId> {
        match self {
            Self::User(_) => None,
            Self::Conversation(conversation) | Self::Messages { conversation, .. } => {
                Some(conversation)
            }
        }
    }

    /// The reported user, if it names one.
    pub fn user(&self) -> Option<&UserId> {
        match self {
            Self::User(user) | Self::Messages { user, .. } => Some(user),
            Self::Conversation(_) => None,
        }
    }

    /// The reported messages.
    pub fn seqs(&self) -> &[Seq] {
        match self {
            Self::User(_) | Self::Conversation(_) => &[],
            Self::Messages { seqs, .. } => seqs,
        }
    }

    /// The number under which its reports are indexed. Other subjects may have the same. It is part
    /// of stored keys, so neither the hash nor the encoding may change.
    /// A reader compares the subject of the report that it finds, so a collision at worst costs a
    /// second report.
    pub(crate) fn fingerprint(&self) -> u64 {
        let mut encoded = BytesMut::new();
        self.write(&mut encoded);
        xxh3_64(&encoded)
    }
}

/// Why something is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum ReportReason {
    /// Unwanted advertising, or fraud.
    Spam = 1,
    /// Insults, bullying or stalking.
    Harassment = 2,
    /// Hate speech.
    Hate = 3,
    /// Sexual content.
    SexualContent = 4,
    /// Violence, threats or self-harm.
    Violence = 5,
    /// A child is in danger.
    ChildSafety = 6,
    /// Any other reason.
    Other = 7,
    /// A filter has matched, or the review webhook has not accepted the text in a *late review*.
    /// That review follows an outage of the webhook, during which the node has stored the text
    /// unchecked.
    Filter = 8,
}

/// A user who reports.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Reporter {
    /// The user.
    pub user: UserId,
    /// Identifies retries.
    pub request_id: RequestId,
    /// The reported messages that are in the user's inbox; none if the user has no row of the
    /// conversation. The conversation's shard does not know what former members have received.
    pub received: Option<Vec<Seq>>,
    /// The user has paid for the copies, so they may exceed [`FREE_COPIES_BYTES_MAX`].
    pub has_paid: bool,
}

/// What a reporter states.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Statement {
    /// The reason.
    pub reason: ReportReason,
    /// The explanation.
    pub comment: ReportComment,
    /// Texts of reported messages from the reporter's device, together at most
    /// [`UNVERIFIED_BYTES_MAX`].
    /// The server cannot check that the messages had these texts.
    pub unverified_texts: Vec<(Seq, Text<UNVERIFIED_BYTES_MAX>)>,
}

/// The copy of a reported user's profile.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ProfileCopy {
    /// When the profile had last changed.
    pub changed_at: TimestampMs,
    /// The encoded protobuf `Profile`.
    pub encoded: Bytes,
}

/// The copy of a reported group's name and profile.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct GroupCopy {
    /// The name.
    pub name: ConversationName,
    /// The avatar, the announcement and the attributes.
    pub profile: Profile,
    /// The users who have written these texts. The erasure of any of them deletes the copy.
    pub authors: Vec<UserId>,
}

/// The copy of the post that a reported repost shows.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct OriginalCopy {
    /// The author of that post.
    pub sender: UserId,
    /// When it was sent.
    pub at: TimestampMs,
    /// Its encoded protobuf `Content`.
    pub content: Bytes,
}

/// The field of the protobuf `Profile` that names a file.
#[derive(prost::Message)]
struct ProfileFiles {
    #[prost(string, tag = 3)]
    avatar_url: String,
}

impl ProfileCopy {
    /// The avatar, if it is an uploaded file.
    pub fn avatar(&self) -> Option<MediaId> {
        let files = <ProfileFiles as prost::Message>::decode(&self.encoded[..]).ok()?;
        MediaId::parse(&files.avatar_url)
    }
}

/// A moderator's decision on a report.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReportDecision {
    /// The report is justified.
    pub is_upheld: bool,
    /// The person who decided.
    pub moderator: ModeratorName,
    /// The explanation.
    pub comment: ReportComment,
    /// The API key of the call.
    pub api_key_name: ModeratorName,
}

/// The first decision on a report.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Resolution {
    /// The decision.
    pub decision: ReportDecision,
    /// When it was stored.
    pub at: TimestampMs,
}
