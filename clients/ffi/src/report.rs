//! The plain data of a report.
//!
//! A user reports abuse to the cluster's moderators. UniFFI generates the bindings for Kotlin,
//! Swift and Python from these records. `seq` is the position of a message in its conversation.
//! `twin!` maps variants to those of the same name.

use std::collections::BTreeMap;

use carillon_proto::twin;
use carillon_sdk::{self as sdk, proto};

use crate::error::{HandleError, Result};
use crate::input::unsigned;

/// Why a user reports something.
#[derive(uniffi::Enum)]
pub enum ReportReason {
    /// Unwanted advertising, or fraud.
    Spam,
    /// Insults, bullying or stalking.
    Harassment,
    Hate,
    SexualContent,
    /// Violence, threats or self-harm.
    Violence,
    /// A child is in danger.
    ChildSafety,
    /// Any other reason, which the comment explains.
    Other,
}

/// A reported message.
#[derive(uniffi::Record)]
pub struct ReportedMessage {
    pub seq: i64,
    /// The text that the user has seen. For an encrypted message, the decrypted text.
    pub text: String,
}

/// A report of messages, a user or a conversation.
#[derive(uniffi::Record)]
pub struct NewReport {
    pub reason: ReportReason,
    /// The reported user. Empty only to report a conversation.
    #[uniffi(default = "")]
    pub user_id: String,
    /// The conversation; `@bob` is the direct one with bob. Empty only to report a user.
    #[uniffi(default = "")]
    pub conversation_id: String,
    /// At most 20 messages.
    #[uniffi(default = [])]
    pub messages: Vec<ReportedMessage>,
    /// The user's explanation: at most 1,024 bytes.
    #[uniffi(default = "")]
    pub comment: String,
}

impl TryFrom<NewReport> for sdk::NewReport {
    type Error = HandleError;

    fn try_from(report: NewReport) -> Result<Self> {
        // A message that is listed twice counts once, with its last text.
        let mut messages = BTreeMap::new();
        for message in report.messages {
            messages.insert(unsigned::<u64>("seq", message.seq)?, message.text);
        }
        Ok(Self {
            reason: twin!(report.reason, ReportReason => proto::ReportReason {
                Spam, Harassment, Hate, SexualContent, Violence, ChildSafety, Other
            }),
            user_id: report.user_id,
            conversation_id: report.conversation_id,
            messages,
            comment: report.comment,
        })
    }
}
