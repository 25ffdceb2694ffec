//! The records of reports.
//!
//! A report is an item of the moderators' queue. Users make one, and so do *filters*, which match
//! forbidden words or domains. It copies its messages and the profile, so that an edit or a
//! deletion cannot destroy the evidence. Further reporters of the same subject join the open
//! report.

use carillon_codec::{Decode, Encode};

use crate::ids::{RequestId, TimestampMs, UserId};
use crate::moderation::reports::{
    GroupCopy, ProfileCopy, ReportReason, ReportSubject, Resolution, Statement,
};
use crate::records::{EditRecord, MessageRecord};

/// A report, without its statements and its copies of messages.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReportRecord {
    /// What is reported.
    pub subject: ReportSubject,
    /// The reason of the first reporter.
    pub reason: ReportReason,
    /// When it was created.
    pub created_at: TimestampMs,
    /// The number of users who have reported it.
    pub reporter_count: u32,
    /// The authors of all copied messages and texts, so that an erasure need not read the copies.
    pub senders: Vec<UserId>,
    /// The profile of the reported user; none once that user is erased.
    pub profile: Option<ProfileCopy>,
    /// The decision; none while the report is open.
    pub resolution: Option<Resolution>,
    /// The group, if a user has reported no message of it; none once an author of its texts is erased.
    pub group: Option<Box<GroupCopy>>,
}

/// The copy of a reported message.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReportedMessageRecord {
    /// The message when it was last reported.
    pub message: MessageRecord,
    /// Its first former contents, as many as fit.
    pub edits: Vec<EditRecord>,
}

/// A user who has reported, and counts once.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct ReporterRecord {
    /// The user's last request, to recognise its retries.
    pub request_id: RequestId,
}

/// The last statement of a reporter, or one of a filter.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct StatementRecord {
    /// The reporter; none for a filter.
    pub reporter: Option<UserId>,
    /// When it was stored.
    pub at: TimestampMs,
    /// What the reporter has stated.
    pub statement: Statement,
}
