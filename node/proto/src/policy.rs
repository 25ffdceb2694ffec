//! The policy of each method: its audit class, its rate limit, and who may call it.
//!
//! Each public `rpc` declares its policy in one line below its signature:
//!
//! ```text
//! rpc BanUser(BanUserRequest) returns (BanUserResponse);
//! // policy: audit=Strict console=moderator subjects=user_id
//! ```
//!
//! The keys are the fields of [`Policy`]. A method without `audit` or `console` does not build.
//! Commas separate the items of a list, and `none` is the empty list. Leave a blank line before the
//! next method, or the policy becomes part of its description.

/// The policy of a method.
#[derive(Debug)]
pub struct Policy {
    /// How the audit log records a call.
    pub audit: AuditClass,
    /// The names of the roles that may call the method in the console.
    ///
    /// No role gets secrets, quorum recovery, promotion, erasure or backups: they need a
    /// certificate. A call about backups names any store, which the node opens with its own
    /// credentials. Viewers get no plans, because a rejection may name the conversation of a rule.
    pub console: &'static [&'static str],
    /// The content that the console leaves in a response.
    pub content: Content,
    /// The rate limits that a call counts against.
    pub quota: Quota,
    /// For `Chat`: the callers whose limit to certain conversations does not apply.
    pub exempt: Exempt,
    /// For `Backend` and `Moderation`: the fields of the request whose ids must all be in the lists
    /// of a bound API key. Without any, such a key may not call the method.
    ///
    /// `conversation_id` names a conversation, and all other fields name users. A dot leads into a
    /// nested message. A field that ends with `?` may be empty.
    pub subjects: &'static [&'static str],
    /// The rights that a caller needs.
    pub rights: Rights,
}

/// The values of omitted keys.
const DEFAULTS: Policy = Policy {
    audit: AuditClass::Strict,
    console: &[],
    content: Content::Hidden,
    quota: Quota::Calls,
    exempt: Exempt::Nobody,
    subjects: &[],
    rights: Rights::OfService,
};

/// The path and the policy of each public method.
pub(crate) static POLICIES: &[(&str, Policy)] = &include!(concat!(env!("OUT_DIR"), "/policies.rs"));

/// How the calls of a method are recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuditClass {
    /// A call runs only after its record is stored.
    Strict,
    /// The same, for methods that an application calls for each of its users. The number of
    /// records is limited, and only the first call of a record waits.
    Frequent,
    /// A call waits for its record only for a short time, because it must work without a quorum
    /// and on full disks. This includes calls that explain the shard that would store their record.
    Repair,
    /// A call changes no data and returns no content, and monitors repeat it all day. Its record
    /// is stored at the end of the window.
    Status,
}

/// The content that the responses of a method keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    /// None.
    Hidden,
    /// That of support conversations.
    OfSupport,
    /// All.
    Shown,
    /// All, but the call needs a reason.
    WithReason,
}

/// The rate limits of a user that a call counts against.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quota {
    /// No class. Each message on the stream counts separately.
    None,
    /// The limits of messages.
    Sends,
    /// The limits of other calls.
    Calls,
}

/// The callers for whom the conversation of a call of `Chat` is not checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exempt {
    /// It is checked for all callers.
    Nobody,
    /// API keys with a list of conversations. The call names none, and a bot needs it.
    BoundKeys,
    /// Agents in the console. They look at their team with the call, which returns no messages.
    Agents,
}

/// The rights that a caller needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rights {
    /// Those of the method's service.
    OfService,
    /// For `Admin`: those of a viewer, although the method is not a read.
    Viewer,
    /// For `Backend`: also the right to read chats.
    ReadChats,
    /// For `Backend`: also the right to write as the users of the request.
    WriteChats,
}

#[cfg(test)]
mod tests;
