//! The commands about reports, and those of moderators.

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, Seq, UserId};
use crate::reports::{ProfileCopy, ReportDecision, ReportId, ReportSubject, Reporter, Statement};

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
