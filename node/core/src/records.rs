//! All values of the state. The keys are in [`crate::keys`], and [`carillon_codec`] describes the
//! binary form.
//!
//! These forms are on disk and in snapshots, so a changed form needs a new version. Only commands
//! of a newer cluster version ([`crate::version`]) may write it. So every node of the cluster can
//! read all records.

pub use carillon_codec::Record;
use carillon_codec::{Decode, Encode};
pub use carillon_types::configured::ConversationKind;
pub use carillon_types::filters::{FILTERS_SLOT, FiltersRecord};
pub use carillon_types::standby::{RoleEpoch, SourcePosition};

pub use crate::contacts::records::blocks::{BlockedUsers, BlockerRecord};
pub use crate::contacts::records::relations::{ContactRecord, Relation, Side};
pub use crate::erasure::records::{ERASURE_SLOT, ErasureProgress, ErasureRecord, FileRewrite};
pub use crate::feeds::records::{FollowCounts, FollowRecord, FollowState};
pub use crate::files::records::{FileRecord, FileState, ReferenceRecord};
pub use crate::groups::records::invitations::{
    DepartureRecord, InvitationRecord, InviteCodeRecord, Offer, RecentInviter,
};
pub use crate::groups::records::joining::JoinRecord;
use crate::ids::{MESSAGE_ID_EPOCH_MS, MessageId, ShardId, TimestampMs};
pub use crate::inbox::records::{
    ALL_TIMELINE_ONLY, ConversationPreferences, ConversationRow, CursorRecord, DRAFT_BYTES_MAX,
    Draft, DraftRecord, InboxEntry, InboxHead, InboxRecord, SEQ_BLOCK, SKIP_STRIDES, SeqBlock,
    Skips,
};
pub use crate::moderation::records::audit::AuditRecord;
pub use crate::moderation::records::reports::{
    ReportRecord, ReportedMessageRecord, ReporterRecord, StatementRecord,
};
use crate::moderation::reports::OriginalCopy;
pub use crate::notifications::records::pending::{
    Attempt, MembersMarker, NotificationRecord, TargetProgress,
};
pub use crate::notifications::records::push::{PushDevices, PushTargetRecord, TokenOwners};
use crate::retries::numbering::LastCommands;
pub use crate::retries::records::ExpiredSteps;
pub use crate::schedule::records::ScheduledRecord;
pub use crate::shards::records::{RoleRecord, ShardRole, SourceShard};
pub use crate::support::records::SupportRecord;
pub use crate::tenancy::records::{
    NodeStreams, TENANT_STREAMS_TTL_MS, TENANTS_SLOT, TenantBudgets, TenantErasure, TenantList,
    TenantPosition, TenantRecord, TenantWalk, TenantWrites,
};
pub use crate::threads::records::{GuestRecord, JoinedThread, ThreadRecord, ThreadSummary};
pub use crate::tiers::records::{OffloadedRangeRecord, SegmentUse};
pub use crate::timeline::records::annotations::{
    AnnotationRecord, MessageAnnotations, OwnReactions, RevisionRecord,
};
pub use crate::timeline::records::conversation::{
    AuthorRecord, ChangedMessage, ConversationHead, ConversationInfo, DedupRecord, Deletion,
    EDITS_MAX, EditRecord, Expires, LastMessage, MemberRecord, MembershipPeriod, MessageChanges,
    MessageRecord, OutboxRecord, OwnerRecord, Reached, ReaderRecord,
};
pub use crate::users::records::accounts::{GroupCount, UserRecord};
pub use crate::users::records::budget::{
    BudgetRecord, ContactedRecord, RecentGroup, RecentMentions,
};
pub use crate::users::records::devices::DeviceRecord;
pub use crate::users::records::ledger::LedgerPosition;
use crate::users::settings::UserSettings;
use crate::version::ClusterVersion;
pub use crate::webhooks::records::{DeadLetterRecord, WebhookRecord};

/// A value of the state.
pub trait Stored: Record {
    /// The record has no strings, so it keeps no slice of its bytes. A read then decodes it in the
    /// store's memory, without a copy.
    /// A wrong value costs only time: with `true`, the strings are copied one by one.
    const IS_PLAIN: bool;
}

impl Stored for FiltersRecord {
    const IS_PLAIN: bool = false;
}

/// Implements `Record` and `Stored` for each type. The text names the record in decoding errors.
macro_rules! records {
    ($($record:ident: $name:literal $(, plain: $is_plain:literal)?;)*) => {$(
        impl Record for $record {
            const NAME: &'static str = $name;
        }

        impl Stored for $record {
            const IS_PLAIN: bool = false $(|| $is_plain)?;
        }
    )*};
}

records! {
    AnnotationRecord: "annotation";
    AuditRecord: "audit record";
    AuthorRecord: "author";
    BlockedUsers: "blocked users";
    BlockerRecord: "blocker", plain: true;
    BudgetRecord: "budget";
    ContactRecord: "contact";
    ContactedRecord: "contacted user";
    ConversationHead: "conversation head", plain: true;
    ConversationInfo: "conversation info";
    ConversationRow: "conversation row", plain: true;
    CursorRecord: "cursor", plain: true;
    DeadLetterRecord: "dead letter";
    DedupRecord: "dedup record", plain: true;
    DepartureRecord: "departure";
    DeviceRecord: "device";
    DraftRecord: "draft";
    EditRecord: "edit record";
    ErasureProgress: "progress of an erasure";
    ErasureRecord: "last erasure";
    ExpiredSteps: "expired steps", plain: true;
    FileRecord: "file";
    FileRewrite: "rewrite of files";
    FollowCounts: "follow counts", plain: true;
    FollowRecord: "follow", plain: true;
    InboxEntry: "inbox entry";
    InboxHead: "inbox head", plain: true;
    InboxRecord: "inbox entry";
    GroupCount: "count of groups", plain: true;
    GuestRecord: "guest", plain: true;
    InvitationRecord: "invitation";
    InviteCodeRecord: "invite code";
    JoinRecord: "join request";
    JoinedThread: "joined thread", plain: true;
    LastCommands: "last commands", plain: true;
    LedgerPosition: "ledger position", plain: true;
    MemberRecord: "member", plain: true;
    MembersMarker: "members marker";
    MessageAnnotations: "annotations";
    MessageRecord: "message";
    NotificationRecord: "notification";
    OffloadedRangeRecord: "offloaded range", plain: true;
    SegmentUse: "segment use", plain: true;
    OriginalCopy: "copy of an original";
    OutboxRecord: "outbox marker", plain: true;
    OwnReactions: "own reactions";
    OwnerRecord: "owner";
    PushDevices: "devices with push targets";
    PushTargetRecord: "push target";
    ReaderRecord: "reader", plain: true;
    RecentMentions: "recent mentions";
    ReferenceRecord: "file reference", plain: true;
    Relation: "relation", plain: true;
    ReportRecord: "report";
    ReportedMessageRecord: "reported message";
    ReporterRecord: "reporter";
    RevisionRecord: "revision";
    RoleRecord: "shard role", plain: true;
    ScheduledRecord: "scheduled message";
    SeqBlock: "message block", plain: true;
    ShardClock: "shard clock";
    SourceShard: "source shard", plain: true;
    StatementRecord: "statement of a reporter";
    SupportRecord: "support";
    TenantRecord: "tenant";
    ThreadRecord: "thread";
    TokenOwners: "token owners";
    UserRecord: "user";
    UserSettings: "user settings";
    WebhookRecord: "webhook marker", plain: true;
}

/// The values of a shard that never go back, also with a new leader: the generator of its message
/// ids, and its cluster version. It is replicated state: the node stores it beside the shard's
/// `last_applied` and passes it to `apply`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
#[codec(check = ShardClock::check)]
pub struct ShardClock {
    /// The time of the last message. Later messages never have an earlier time.
    pub last_ms: TimestampMs,
    /// The number of messages in that millisecond, minus 1.
    pub counter: u16,
    /// The newest cluster version among the applied batches.
    pub cluster_version: ClusterVersion,
}

impl ShardClock {
    /// The time and id of the next message, when the leader's clock shows `at`.
    ///
    /// Times never go back, and never precede 2025, the zero point of message ids. Each millisecond
    /// has 1,024 ids; when they are used up, the next message gets the following millisecond.
    pub fn stamp(&mut self, shard: ShardId, at: TimestampMs) -> (TimestampMs, MessageId) {
        let at = at.max(TimestampMs(MESSAGE_ID_EPOCH_MS));
        if at > self.last_ms {
            self.last_ms = at;
            self.counter = 0;
        } else if self.counter < MessageId::COUNTER_MAX {
            self.counter += 1;
        } else {
            self.last_ms = TimestampMs(self.last_ms.0 + 1);
            self.counter = 0;
        }
        let id = MessageId::new(self.last_ms, shard, self.counter);
        (self.last_ms, id)
    }

    fn check(&self) -> Result<(), &'static str> {
        if self.counter <= MessageId::COUNTER_MAX {
            Ok(())
        } else {
            Err("the counter is out of range")
        }
    }

    /// The clock of a shard that gets the messages of another shard. The next time is not
    /// before the last time of either clock, and the next id is larger than all ids of both.
    #[must_use]
    pub fn after(self, other: ShardClock) -> ShardClock {
        let cluster_version = self.cluster_version.max(other.cluster_version);
        // An id has the time, then the shard, then the counter. So a later millisecond is enough.
        if self.last_ms > other.last_ms {
            return ShardClock {
                cluster_version,
                ..self
            };
        }
        // Within the other clock's last millisecond, an id of this shard might be smaller than one
        // of the other shard. Skip the rest of that millisecond.
        ShardClock {
            last_ms: other.last_ms,
            counter: MessageId::COUNTER_MAX,
            cluster_version,
        }
    }
}
