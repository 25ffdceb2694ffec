//! The commands about reports, filters and the audit log, and those of moderators.
//!
//! Users and *filters*, which match forbidden words or domains, create reports. A report copies its
//! messages as evidence, and waits for a moderator's decision. An *audit record* counts equal calls
//! of an API key or an operator, and is stored again as its counts grow.

use carillon_codec::{Decode, Encode};

use crate::groups::settings::GroupModeration;
use crate::ids::{ConversationId, Seq, UserId};
use crate::moderation::audit::AuditId;
use crate::moderation::reports::{
    OriginalCopy, ProfileCopy, ReportDecision, ReportId, ReportSubject, Reporter, Statement,
};
use crate::records::{AuditRecord, FiltersRecord};

/// Stores an audit record, or a later version of it. It may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct StoreAuditRecord {
    /// The record's id.
    pub id: AuditId,
    /// The whole record.
    pub record: Box<AuditRecord>,
    /// How long a new record is kept, in seconds.
    pub retention_s: u32,
}

/// Replaces the filters, unless they have changed since the proposer has read them. The reply has
/// one item: whether the shard has these filters now.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SaveFilters {
    /// The version that the proposer has read.
    pub replaces: u64,
    /// The new filters, with a later version. Or the present ones, if nothing changes.
    pub filters: FiltersRecord,
}

/// Changes a group for the application's moderators, who need no membership.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ModerateGroup {
    /// The group.
    pub conversation: ConversationId,
    /// The change.
    pub action: GroupModeration,
}

/// Creates a report and copies its messages, or adds a reporter to the open report of the subject.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct CreateReport {
    /// What is reported.
    pub subject: Box<ReportSubject>,
    /// The reporter; none for a filter, which may report all messages.
    pub reporter: Option<Box<Reporter>>,
    /// What the reporter states.
    pub statement: Box<Statement>,
    /// The profile of the subject's user.
    pub profile: Option<Box<ProfileCopy>>,
    /// A new report causes a webhook event.
    pub has_webhook: bool,
    /// The originals of the reported reposts, by the position of the repost. Other shards have them.
    #[codec(default)]
    pub originals: Vec<(Seq, OriginalCopy)>,
}

/// Stores the decision on a report, unless it has one.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ResolveReport {
    /// The report.
    pub report: ReportId,
    /// The decision.
    pub decision: Box<ReportDecision>,
}

/// Deletes from a report what a user has written, because the user is being erased.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct EraseFromReport {
    /// The report.
    pub report: ReportId,
    /// The user to erase.
    pub user: UserId,
}

/// Deletes a message of any age, or a user's reactions to it. A contact request or a join request
/// loses its text. Checks no permissions.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ModerateMessage {
    /// The conversation of the message.
    pub conversation: ConversationId,
    /// The message.
    pub seq: Seq,
    /// The user whose reactions are deleted; none deletes the message.
    pub reactor: Option<UserId>,
}
