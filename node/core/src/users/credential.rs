//! The credential that has set up a push target, a scheduled message, an invitation or an invite
//! code.
//!
//! These records act after their call has ended. Each stores its [`Credential`], and a node asks
//! [`TrustedKeys`] before it uses the record. The keys are not part of the state, so a restore
//! brings no removed key back.

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, TimestampMs, UserId};

/// The credential of a call. It has only digests, and no secret.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum Credential {
    /// No key. Only development mode trusts it.
    #[default]
    #[codec(tag = 1)]
    Anonymous,
    /// An API key, by the digest of its secret.
    #[codec(tag = 2)]
    ApiKey(u64),
    /// A user's token.
    #[codec(tag = 3)]
    Token {
        /// The digest of its issuer's name.
        issuer: u64,
        /// The digest of its signing key.
        thumbprint: u64,
        /// The digest of that key's `kid`.
        key_id: u64,
        /// The key came from a URL, not from a file.
        is_fetched: bool,
        /// Its `iat`; 0 if it has none.
        issued_at: TimestampMs,
    },
}

impl Credential {
    /// Whether this is a token that `RevokeTokens` has revoked.
    pub fn is_revoked(self, tokens_revoked_before: Option<TimestampMs>) -> bool {
        // `Some` is never less than `None`, so no token is revoked without such a time.
        matches!(self, Self::Token { issued_at, .. } if Some(issued_at) < tokens_revoked_before)
    }
}

/// The keys that a node trusts now.
pub trait TrustedKeys: Send + Sync {
    /// Whether a record that this credential has set up for a user may still act. `conversation` is
    /// `None` if the record is not limited to one.
    fn trusts(
        &self,
        credential: Credential,
        user: &UserId,
        conversation: Option<&ConversationId>,
    ) -> bool;
}
