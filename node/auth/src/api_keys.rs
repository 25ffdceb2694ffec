//! API keys of application backends. The file contains the name of each key, the digest of its
//! secret, its scopes, and its [`Restrictions`].
//!
//! A retired key makes no calls, but what it has set up, such as a scheduled message, stays valid.
//!
//! The secrets are long and random, so a plain digest is safe: a person who can read the file
//! cannot use the keys.
//!
//! A key's thumbprint is the SHA-256 of its secret. A bound key works only for the users or
//! conversations that its entry lists.

mod restrictions;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;

pub use crate::api_keys::restrictions::{IdPatterns, Restrictions};
use crate::console::ConsoleRole;
use crate::tokens::KeyThumbprint;

/// Prefix of every secret, so that leaked secrets can be recognized.
pub const SECRET_PREFIX: &str = "carillon_";
/// The secret of [`ApiKey::development`].
pub const DEVELOPMENT_SECRET: &str = "carillon_development";
/// Number of random bytes in a secret.
const SECRET_BYTES: usize = 32;
/// Maximum number of keys in one file.
pub const API_KEYS_MAX: usize = 1_024;

/// A permission of an API key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub enum Scope {
    /// Read as any user: messages, inboxes, conversations, members.
    #[serde(rename = "chat.read")]
    ChatRead,
    /// Act as any user: all calls of `carillon.v1.Chat`, including reads.
    #[serde(rename = "chat.write")]
    ChatWrite,
    /// Manage users: all calls of `carillon.v1.Backend`.
    #[serde(rename = "users")]
    Users,
    /// Moderate: all calls of `carillon.v1.Moderation`.
    #[serde(rename = "moderation")]
    Moderation,
}

impl Scope {
    /// All scopes.
    pub const ALL: [Self; 4] = [
        Self::ChatRead,
        Self::ChatWrite,
        Self::Users,
        Self::Moderation,
    ];

    /// Returns the scope with this name.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|scope| scope.to_string() == text)
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ChatRead => "chat.read",
            Self::ChatWrite => "chat.write",
            Self::Users => "users",
            Self::Moderation => "moderation",
        })
    }
}

/// The API key of an application backend.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiKey {
    /// The key's name, for logs.
    pub name: String,
    /// The key's permissions.
    pub scopes: Vec<Scope>,
    /// The roles with which the key signs in to the console.
    pub console_roles: Vec<ConsoleRole>,
    /// The digest of the secret.
    pub thumbprint: KeyThumbprint,
    /// When the key expires, and what it is bound to.
    pub restrictions: Arc<Restrictions>,
}

impl ApiKey {
    /// The only key of development mode. It lets a node tell an application backend from its users.
    #[must_use]
    pub fn development() -> Self {
        Self {
            name: "development".to_owned(),
            scopes: Scope::ALL.to_vec(),
            console_roles: Vec::new(),
            thumbprint: KeyThumbprint::of(DEVELOPMENT_SECRET.as_bytes()),
            restrictions: Arc::default(),
        }
    }
}

/// Why a file of API keys cannot be used. The text repeats nothing from the file: a secret may have
/// been pasted anywhere in it.
#[derive(Debug, thiserror::Error)]
pub enum ApiKeysError {
    /// The file does not have the right format.
    #[error(
        "not a file of API keys: see line {line}. Each [[keys]] has a name, the sha256 of its \
         secret, and scopes such as \"chat.read\", as `carillon api-key create` prints them"
    )]
    Unreadable {
        /// The line of the first mistake, counted from 1.
        line: usize,
    },
    /// A key in the file is invalid.
    #[error("key {number}: {problem}")]
    Key {
        /// The position of the key, counted from 1.
        number: usize,
        /// What is wrong with the key.
        problem: &'static str,
    },
    /// The file has too many keys.
    #[error("the file has {0} keys, the limit is {API_KEYS_MAX}")]
    Count(usize),
}

/// The API keys of application backends.
#[derive(Debug, Default)]
pub struct ApiKeys {
    /// The keys that can make calls.
    by_thumbprint: HashMap<KeyThumbprint, ApiKey>,
    /// These and the retired keys, by [`KeyThumbprint::short`]. Stored records name the key that
    /// has set them up by that number.
    listed: HashMap<u64, ApiKey>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    keys: Vec<Entry>,
}

/// One `[[keys]]` table of the file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    name: String,
    sha256: String,
    #[serde(default)]
    scopes: Vec<Scope>,
    #[serde(default)]
    console_roles: Vec<ConsoleRole>,
    #[serde(default)]
    retired: bool,
    expires_at: Option<toml::Value>,
    users: Option<Vec<String>>,
    conversations: Option<Vec<String>>,
    tenant: Option<String>,
}

impl Entry {
    /// Checks the entry. An error says what is wrong with it, without quoting it.
    fn into_key(self) -> Result<ApiKey, &'static str> {
        let name = self.name;
        // Names appear in logs, so reject a pasted secret. A short name may have the same prefix.
        if name.starts_with(SECRET_PREFIX) && name.len() > SECRET_PREFIX.len() + SECRET_BYTES {
            return Err("the name looks like a secret; choose another one");
        }
        if !crate::identity::is_name(&name) {
            return Err("the name must have 1 to 128 letters, digits, '.', '_' or '-'");
        }

        if self.scopes.is_empty() && self.console_roles.is_empty() {
            return Err("the key has no scopes and no console_roles");
        }
        // A console session has only the key's roles, so it would escape the lists.
        let is_bound = self.users.is_some() || self.conversations.is_some();
        if !self.console_roles.is_empty() && is_bound {
            return Err("a key with console_roles cannot be bound to users or conversations");
        }

        let thumbprint = parse_hex(&self.sha256).ok_or("sha256 must have 64 hex digits")?;
        // What a retired key has set up outlasts its expiry.
        let expires_at = self.expires_at.filter(|_| !self.retired);
        let restrictions = Restrictions {
            tenant: self.tenant,
            ..Restrictions::parse(expires_at, self.users, self.conversations)?
        };
        if let Some(tenant) = &restrictions.tenant {
            if !crate::identity::is_name(tenant) {
                return Err("tenant must be the name of a tenant, such as \"acme\"");
            }
            let is_of_chat = |scope: &Scope| matches!(scope, Scope::ChatRead | Scope::ChatWrite);
            if is_bound || !self.console_roles.is_empty() || !self.scopes.iter().all(is_of_chat) {
                return Err(
                    "a key with a tenant can have only the scopes chat.read and chat.write, and \
                     no users, conversations or console_roles",
                );
            }
        }
        Ok(ApiKey {
            name,
            scopes: self.scopes,
            console_roles: self.console_roles,
            thumbprint,
            restrictions: Arc::new(restrictions),
        })
    }
}

impl ApiKeys {
    /// Parses a file: an array `keys` of tables with `name`, `sha256` and `scopes`, and optionally
    /// `console_roles`, `retired`, `expires_at`, `users`, `conversations` and `tenant`.
    ///
    /// # Errors
    /// [`ApiKeysError`].
    pub fn parse(text: &str) -> Result<Self, ApiKeysError> {
        let File { keys } = toml::from_str(text).map_err(|error| {
            let offset = error.span().map_or(0, |span| span.start);
            let line_ends = text.bytes().take(offset).filter(|byte| *byte == b'\n');
            let line = line_ends.count() + 1;
            ApiKeysError::Unreadable { line }
        })?;
        if keys.len() > API_KEYS_MAX {
            return Err(ApiKeysError::Count(keys.len()));
        }

        let mut by_thumbprint = HashMap::with_capacity(keys.len());
        let mut listed = HashMap::with_capacity(keys.len());
        for (number, entry) in (1..).zip(keys) {
            let rejected = |problem| ApiKeysError::Key { number, problem };
            let is_retired = entry.retired;
            let key = entry.into_key().map_err(rejected)?;
            let thumbprint = key.thumbprint;
            // This compares 64 bits of the digests. Secrets are random, so only a copy collides.
            if listed.insert(thumbprint.short(), key.clone()).is_some() {
                return Err(rejected("another key has the same secret"));
            }
            if !is_retired {
                by_thumbprint.insert(thumbprint, key);
            }
        }
        Ok(Self {
            by_thumbprint,
            listed,
        })
    }

    /// Finds the key with this secret. The lookup uses the digest, so its duration reveals nothing
    /// about other secrets.
    #[must_use]
    pub fn find(&self, secret: &str) -> Option<&ApiKey> {
        if !secret.starts_with(SECRET_PREFIX) {
            return None;
        }
        self.by_thumbprint
            .get(&KeyThumbprint::of(secret.as_bytes()))
    }

    pub(crate) fn get(&self, thumbprint: &KeyThumbprint) -> Option<&ApiKey> {
        self.by_thumbprint.get(thumbprint)
    }

    /// Finds a key, in use or retired, by its [`KeyThumbprint::short`].
    pub(crate) fn listed(&self, digest: u64) -> Option<&ApiKey> {
        self.listed.get(&digest)
    }

    pub(crate) fn has_console_roles(&self) -> bool {
        let mut keys = self.by_thumbprint.values();
        keys.any(|key| !key.console_roles.is_empty())
    }

    /// The name and the expiry time of each key that has one, the earliest first.
    #[must_use]
    pub fn expiries(&self) -> Vec<(String, u64)> {
        let expiry = |key: &ApiKey| Some((key.name.clone(), key.restrictions.expires_at_s?));
        let mut all: Vec<_> = self.by_thumbprint.values().filter_map(expiry).collect();
        all.sort_by(|one, other| (one.1, &one.0).cmp(&(other.1, &other.0)));
        all
    }

    /// Whether the file still has this key with the same content.
    #[must_use]
    pub fn has(&self, key: &ApiKey) -> bool {
        self.by_thumbprint.get(&key.thumbprint) == Some(key)
    }
}

/// Creates a key. Returns its secret, and the entry for the file of API keys. The lines of
/// [`Restrictions`] may follow the entry.
///
/// # Errors
/// [`RandomSourceError`].
pub fn make(name: &str, scopes: &[Scope]) -> Result<(String, String), RandomSourceError> {
    let secret = format!("{SECRET_PREFIX}{}", random_token()?);
    let thumbprint = KeyThumbprint::of(secret.as_bytes());
    let hex: String = thumbprint
        .bytes()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    let scopes = scopes.iter().map(|scope| format!("\"{scope}\""));
    let scopes = scopes.collect::<Vec<_>>().join(", ");
    let entry = format!("[[keys]]\nname = {name:?}\nsha256 = \"{hex}\"\nscopes = [{scopes}]\n");
    Ok((secret, entry))
}

/// Returns 32 random bytes in base64url.
///
/// # Errors
/// [`RandomSourceError`].
pub fn random_token() -> Result<String, RandomSourceError> {
    let mut bytes = [0; SECRET_BYTES];
    rand::fill(&mut bytes).map_err(|_| RandomSourceError)?;
    Ok(URL_SAFE_NO_PAD.encode(bytes))
}

/// The operating system returned no random bytes.
#[derive(Debug, thiserror::Error)]
#[error("the operating system returned no random bytes")]
pub struct RandomSourceError;

fn parse_hex(text: &str) -> Option<KeyThumbprint> {
    if text.len() != 64 || !text.is_ascii() {
        return None;
    }
    let mut bytes = [0; 32];
    for (index, byte) in bytes.iter_mut().enumerate() {
        *byte = u8::from_str_radix(&text[2 * index..2 * index + 2], 16).ok()?;
    }
    Some(KeyThumbprint(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn api_key_is_found_only_by_its_secret() {
        let (secret, entry) = make("billing", &[Scope::ChatRead]).expect("random");
        let (other, _) = make("billing", &[Scope::ChatRead]).expect("random");
        let keys = ApiKeys::parse(&entry).expect("a file");
        let found = keys.find(&secret).expect("known");
        assert_eq!(
            (found.name.as_str(), &found.scopes[..]),
            ("billing", &[Scope::ChatRead][..])
        );
        assert_eq!(keys.find(&other), None);
        let digest = entry.split('"').nth(3).expect("the digest");
        assert_eq!(
            keys.find(digest),
            None,
            "the digest must not work as a secret"
        );
        assert!(!entry.contains(&secret));
    }

    #[test]
    fn api_key_with_changed_scopes_is_a_different_key() {
        let (secret, entry) = make("billing", &Scope::ALL).expect("random");
        let before = ApiKeys::parse(&entry).expect("a file");
        let key = before.find(&secret).expect("known").clone();
        assert!(before.has(&key));
        let less = entry.replace(", \"chat.write\"", "");
        assert_ne!(less, entry);
        assert!(!ApiKeys::parse(&less).expect("a file").has(&key));
        assert!(!ApiKeys::default().has(&key));
    }

    #[test]
    fn error_does_not_repeat_pasted_secret() {
        let (secret, entry) = make("app", &[Scope::ChatRead]).expect("a key");
        for text in [
            secret.clone(),
            format!("{entry}{secret}"),
            format!("{entry}{secret} = 1"),
            format!("keys = {secret:?}"),
            entry.replace("chat.read", &secret),
            entry.replace("\"app\"", &format!("{secret:?}")),
        ] {
            let error = ApiKeys::parse(&text).expect_err("rejected");
            assert!(!format!("{error} {error:?}").contains(&secret), "{error}");
        }
    }

    #[test]
    fn invalid_api_key_file_is_rejected_with_reason() {
        let hex = "0".repeat(64);
        for (text, says) in [
            (
                format!("[[keys]]\nname='a b'\nsha256='{hex}'\nscopes=['chat.read']"),
                "the name must",
            ),
            (
                format!("[[keys]]\nname='a'\nsha256='{hex}'\nscopes=[]"),
                "no scopes",
            ),
            (
                "[[keys]]\nname='a'\nsha256='00'\nscopes=['chat.read']".to_owned(),
                "64 hex",
            ),
            (
                format!("[[keys]]\nname='a'\nsha256='{hex}'\nscopes=['root']"),
                "chat.read",
            ),
            (
                format!("[[keys]]\nname='a'\nsecret='x'\nsha256='{hex}'\nscopes=[]"),
                "line 3",
            ),
        ] {
            let error = ApiKeys::parse(&text).expect_err("rejected").to_string();
            assert!(error.contains(says), "{error}");
        }
        let one = format!("[[keys]]\nname='a'\nsha256='{hex}'\nscopes=['chat.read']\n");
        let error = ApiKeys::parse(&format!("{one}{one}")).expect_err("rejected");
        assert!(error.to_string().contains("same secret"), "{error}");
    }
}
