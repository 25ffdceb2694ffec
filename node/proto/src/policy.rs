//! The policy of each method: its audit class, its rate limit, and who may call it.
//!
//! Each public `rpc` declares its policy in an option:
//!
//! ```text
//! rpc BanUser(BanUserRequest) returns (BanUserResponse) {
//!   option (policy) = {
//!     audit: AUDIT_CLASS_STRICT
//!     console: [CONSOLE_ROLE_MODERATOR]
//!     subjects: ["user_id"]
//!   };
//! }
//! ```
//!
//! [`MethodPolicy`](crate::v1::MethodPolicy) describes the fields. A method without `audit` does
//! not build.
//!
//! The build script turns these options into the table `POLICIES`, and the node reads it for each
//! call. A *bound* API key works only for the users or conversations that its entry lists.

pub use crate::v1::method_policy::{AuditClass, Content, Exempt, Quota, Rights};

/// The policy of a method of any package, as constants.
#[derive(Debug)]
pub struct Policy {
    /// How the audit log records a call.
    pub audit: AuditClass,
    /// The names of the roles that may call the method in the console, such as `moderator`.
    pub console: &'static [&'static str],
    /// The content that the console leaves in a response.
    pub content: Content,
    /// The rate limits that a call counts against.
    pub quota: Quota,
    /// For `Chat`: the callers whose limit to certain conversations does not apply.
    pub exempt: Exempt,
    /// The fields of the request whose ids must all be in the lists of a bound API key.
    pub subjects: &'static [&'static str],
    /// The rights that a caller needs.
    pub rights: Rights,
}

/// The path and the policy of each public method.
pub(crate) static POLICIES: &[(&str, Policy)] = &include!(concat!(env!("OUT_DIR"), "/policies.rs"));

#[cfg(test)]
mod tests;
