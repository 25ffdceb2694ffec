//! The sessions of the web console: roles, and the keys that sign cookies.
//!
//! A session is only in its cookie, so a login needs no quorum. A signed text is `PAYLOAD.TAG`,
//! both in base64url: the JSON of the expiry and the value, and an HMAC.
//!
//! Invariant: a text that is signed for one *purpose*, such as `session`, is invalid for all
//! others. The HMAC covers the purpose, so no other signed value can pass for a session.

use std::fmt;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::tokens::KeyThumbprint;

/// The purpose for which sessions are signed.
pub const SESSION_PURPOSE: &str = "session";
/// Minimum length of a key, in characters.
const KEY_CHARS_MIN: usize = 32;
/// Maximum number of keys. A rotation needs two.
const KEYS_MAX: usize = 8;

/// What a person may do in the console. Roles add up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConsoleRole {
    /// Sees the cluster, without the ids of users and conversations.
    Viewer,
    /// Also sees these ids, and changes the cluster.
    Admin,
    /// Inspects users, conversations, deliveries and integrations.
    Developer,
    /// Inspects, decides reports, deletes, bans and edits filters.
    Moderator,
    /// Answers customers as their own user.
    Agent,
    /// Reads the audit log.
    Auditor,
}

impl ConsoleRole {
    /// All roles.
    pub const ALL: [Self; 6] = [
        Self::Viewer,
        Self::Admin,
        Self::Developer,
        Self::Moderator,
        Self::Agent,
        Self::Auditor,
    ];

    /// The role's name in files and messages.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Admin => "admin",
            Self::Developer => "developer",
            Self::Moderator => "moderator",
            Self::Agent => "agent",
            Self::Auditor => "auditor",
        }
    }

    /// The names of these roles, separated by commas.
    #[must_use]
    pub fn list(roles: &[Self]) -> String {
        let names: Vec<&str> = roles.iter().map(|role| role.name()).collect();
        names.join(", ")
    }
}

/// How a person has signed in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Login {
    /// Not at all, in development mode.
    Development,
    /// At the identity provider.
    Oidc,
    /// With the API key that has this digest.
    ApiKey([u8; 32]),
    /// With a link of `CreateConsoleLink`.
    Link,
}

impl fmt::Display for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Development => "development",
            Self::Oidc => "oidc",
            Self::ApiKey(_) => "api_key",
            Self::Link => "link",
        })
    }
}

/// A person who has signed in to the console.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsoleSession {
    /// The person's name, for the audit log.
    pub name: String,
    /// The user as whom an agent acts. Empty without that role.
    pub user_id: String,
    /// The person's roles.
    pub roles: Vec<ConsoleRole>,
    /// How the person has signed in.
    pub login: Login,
    /// The session is invalid from this time on, in seconds since 1970.
    pub expires_at_s: u64,
    /// The key that has signed the cookie. It is set when the cookie is verified, so that the
    /// session ends when that key is removed.
    #[serde(skip)]
    pub(crate) signer: Option<KeyThumbprint>,
}

impl ConsoleSession {
    /// Creates a session that does not expire yet: the console's `sign_in` sets the expiry before
    /// it signs the cookie. Only an agent keeps `user_id`.
    #[must_use]
    pub fn new(login: Login, name: &str, user_id: &str, roles: &[ConsoleRole]) -> Self {
        let mut roles = roles.to_vec();
        roles.sort_unstable();
        roles.dedup();
        let is_agent = roles.contains(&ConsoleRole::Agent);
        Self {
            name: name.to_owned(),
            user_id: if is_agent { user_id } else { "" }.to_owned(),
            roles,
            login,
            expires_at_s: u64::MAX,
            signer: None,
        }
    }

    /// Whether the person has one of these roles.
    #[must_use]
    pub fn has_any(&self, roles: &[ConsoleRole]) -> bool {
        roles.iter().any(|role| self.roles.contains(role))
    }

    /// Whether an agent may open this conversation: its id is `support:TEAM,CUSTOMER`, and the
    /// customer is another user. This does not check the team, because the conversation's shard
    /// admits only the members of its team.
    #[must_use]
    pub fn may_answer(&self, conversation_id: &str) -> bool {
        let pair = conversation_id.strip_prefix("support:");
        let pair = pair.and_then(|pair| pair.split_once(','));
        pair.is_some_and(|(_, customer)| customer != self.user_id)
    }
}

/// Returns the SHA-256 digest of a token in base64url.
#[must_use]
pub fn token_digest(token: &str) -> String {
    URL_SAFE_NO_PAD.encode(KeyThumbprint::of(token.as_bytes()).bytes())
}

/// Why a signed text is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// No key has signed it, or its API key has changed.
    #[error("the session is invalid; sign in to the console")]
    Invalid,
    /// It has expired.
    #[error("the session has expired; sign in to the console again")]
    Expired,
}

/// The file is not a list of keys. The text repeats nothing from it.
#[derive(Debug, thiserror::Error)]
#[error(
    "it must have 1 to {KEYS_MAX} lines, each with a key of at least {KEY_CHARS_MIN} characters; \
     create one with `openssl rand -base64 32`"
)]
pub struct SessionKeysError;

/// The keys that sign what the console gives to browsers. The first one signs, and all verify.
pub struct SessionKeys(Vec<(hmac::Key, KeyThumbprint)>);

impl SessionKeys {
    /// Parses a file with one key in each line.
    ///
    /// # Errors
    /// [`SessionKeysError`].
    pub fn parse(text: &str) -> Result<Self, SessionKeysError> {
        let mut keys = Vec::new();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            if line.len() < KEY_CHARS_MIN || keys.len() == KEYS_MAX {
                return Err(SessionKeysError);
            }
            let key = hmac::Key::new(hmac::HMAC_SHA256, line.as_bytes());
            keys.push((key, KeyThumbprint::of(line.as_bytes())));
        }
        if keys.is_empty() {
            return Err(SessionKeysError);
        }
        Ok(Self(keys))
    }

    /// Signs a value. The result fits into cookies and URLs, and its holder can read it.
    ///
    /// # Panics
    /// If the value has no JSON form.
    pub fn sign(&self, purpose: &str, expires_at_s: u64, value: &impl Serialize) -> String {
        let json = serde_json::to_vec(&(expires_at_s, value)).expect("a value with a JSON form");
        let payload = URL_SAFE_NO_PAD.encode(json);

        // `parse` guarantees that there is a first key. Base64url has no space, so the signed text
        // splits into a purpose and a payload in only one way.
        let tag = hmac::sign(&self.0[0].0, format!("{purpose} {payload}").as_bytes());
        format!("{payload}.{}", URL_SAFE_NO_PAD.encode(tag.as_ref()))
    }

    /// Returns a signed value, and the key that has signed it.
    ///
    /// # Errors
    /// If the text is not signed for this purpose, or has expired.
    pub fn verify<T: DeserializeOwned>(
        &self,
        purpose: &str,
        text: &str,
        now_s: u64,
    ) -> Result<(T, KeyThumbprint), SessionError> {
        // All faults give the same error. The JSON is parsed only after its HMAC has matched.
        let verified = || {
            let (payload, tag) = text.split_once('.')?;
            let tag = URL_SAFE_NO_PAD.decode(tag).ok()?;
            let message = format!("{purpose} {payload}");
            let mut keys = self.0.iter();
            let (_, signer) =
                keys.find(|(key, _)| hmac::verify(key, message.as_bytes(), &tag).is_ok())?;
            let json = URL_SAFE_NO_PAD.decode(payload).ok()?;
            let (expires_at_s, value) = serde_json::from_slice::<(u64, T)>(&json).ok()?;
            Some((expires_at_s, value, *signer))
        };
        let (expires_at_s, value, signer) = verified().ok_or(SessionError::Invalid)?;
        if expires_at_s <= now_s {
            return Err(SessionError::Expired);
        }
        Ok((value, signer))
    }

    pub(crate) fn has(&self, thumbprint: &KeyThumbprint) -> bool {
        self.0.iter().any(|(_, own)| own == thumbprint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(letters: &str) -> SessionKeys {
        let lines = letters.chars().map(|letter| letter.to_string().repeat(32));
        SessionKeys::parse(&lines.collect::<Vec<_>>().join("\n")).expect("keys")
    }

    #[test]
    fn signed_text_is_valid_only_with_its_key_and_purpose_and_in_time() {
        let text = keys("ab").sign("one", 10, &7);
        let check = |letters, purpose, text: &str, now_s| {
            let verified = keys(letters).verify::<u8>(purpose, text, now_s);
            verified.map(|(value, _)| value)
        };
        assert_eq!(check("ca", "one", &text, 9), Ok(7));
        let expired = Err(SessionError::Expired);
        assert_eq!(check("a", "one", &text, 10), expired);
        let invalid = Err(SessionError::Invalid);
        assert_eq!(check("b", "one", &text, 9), invalid);
        assert_eq!(check("a", "two", &text, 9), invalid);
        let (_, tag) = text.split_once('.').expect("two parts");
        let forged = format!("{}.{tag}", URL_SAFE_NO_PAD.encode("[10,8]"));
        assert_eq!(check("a", "one", &forged, 9), invalid);
        assert!(SessionKeys::parse("short").is_err() && SessionKeys::parse("\n").is_err());
    }

    #[test]
    fn agent_answers_only_the_support_conversations_of_others() {
        let ann = ConsoleSession::new(Login::Oidc, "Ann", "ann", &[ConsoleRole::Agent]);
        assert!(ann.may_answer("support:desk,bob"));
        for other in ["support:desk,ann", "desk", "direct:ann,bob", ""] {
            assert!(!ann.may_answer(other), "{other}");
        }
    }
}
