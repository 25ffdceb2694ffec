//! What narrows an API key beyond its scopes: an expiry time, users and conversations, or a tenant.
//!
//! An *entry* is a key's part of the TOML file of API keys. Errors repeat nothing from that file,
//! because a secret may have been pasted anywhere in it.

use std::fmt;
use std::time::{Duration, UNIX_EPOCH};

/// Maximum number of users of a key, and of conversations.
/// `contains` searches the list linearly. The error text of `IdPatterns::new` repeats the number.
const PATTERNS_MAX: usize = 1_000;

/// When an API key expires, and what it is bound to. `Display` writes the lines of its entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Restrictions {
    /// The key is invalid from this time on, in seconds since 1970. It is before the year 10000.
    pub expires_at_s: Option<u64>,
    /// The only users as whom the key acts, and whom it manages.
    pub users: Option<IdPatterns>,
    /// The only conversations that the key can use.
    pub conversations: Option<IdPatterns>,
    /// The name of the tenant whose key this is. The key then has only the rights of that tenant's users.
    pub tenant: Option<String>,
}

/// A list of ids. One that ends with `*` stands for all ids that begin with the rest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdPatterns(Vec<String>);

impl IdPatterns {
    /// Checks a list.
    ///
    /// # Errors
    /// What is wrong with the list. The text repeats nothing from it.
    pub fn new(patterns: Vec<String>) -> Result<Self, &'static str> {
        if !(1..=PATTERNS_MAX).contains(&patterns.len()) {
            return Err(
                "users and conversations must have 1 to 1000 ids each; leave out the \
                        list to allow all",
            );
        }
        let is_id = |id: &String| !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_graphic());
        if !patterns.iter().all(is_id) {
            return Err(
                "an id in users or conversations is empty, or has a space or a character \
                        beyond ASCII",
            );
        }
        Ok(Self(patterns))
    }

    /// Whether the list has this id. No list has the empty id, with which calls mean all
    /// conversations, or a new one.
    #[must_use]
    pub fn contains(&self, id: &str) -> bool {
        let matches = |pattern: &String| match pattern.strip_suffix('*') {
            Some(prefix) => id.starts_with(prefix),
            None => pattern == id,
        };
        !id.is_empty() && self.0.iter().any(matches)
    }
}

impl Restrictions {
    /// Reads the fields of an entry. The error repeats nothing from them.
    pub(super) fn parse(
        expires_at: Option<toml::Value>,
        users: Option<Vec<String>>,
        conversations: Option<Vec<String>>,
    ) -> Result<Self, &'static str> {
        let invalid = "expires_at must be a time in UTC, such as 2027-06-30T00:00:00Z";
        let expires_at_s = expires_at.map(|time| seconds(time).ok_or(invalid));
        Ok(Self {
            expires_at_s: expires_at_s.transpose()?,
            users: users.map(IdPatterns::new).transpose()?,
            conversations: conversations.map(IdPatterns::new).transpose()?,
            tenant: None,
        })
    }

    /// Whether the key is bound to users or conversations.
    #[must_use]
    pub fn is_bound(&self) -> bool {
        self.users.is_some() || self.conversations.is_some()
    }

    /// Whether the key has expired at this time, in seconds since 1970.
    #[must_use]
    pub fn has_expired(&self, now_s: u64) -> bool {
        self.expires_at_s.is_some_and(|at_s| at_s <= now_s)
    }
}

/// Reads a time with or without quotes.
fn seconds(time: toml::Value) -> Option<u64> {
    let text = match time {
        toml::Value::String(text) => text,
        toml::Value::Datetime(time) => time.to_string(),
        _ => return None,
    };
    let time = humantime::parse_rfc3339(&text).ok()?;
    Some(time.duration_since(UNIX_EPOCH).ok()?.as_secs())
}

impl fmt::Display for Restrictions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(at_s) = self.expires_at_s {
            let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(at_s));
            writeln!(f, "expires_at = \"{time}\"")?;
        }
        if let Some(tenant) = &self.tenant {
            writeln!(f, "tenant = {tenant:?}")?;
        }
        for (field, patterns) in [
            ("users", &self.users),
            ("conversations", &self.conversations),
        ] {
            if let Some(IdPatterns(patterns)) = patterns {
                // For printable ASCII, Rust and TOML have the same escapes.
                writeln!(f, "{field} = {patterns:?}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api_keys::{ApiKeys, Scope, make};

    fn parse(lines: &str) -> Result<Restrictions, String> {
        let (secret, entry) = make("bot", &[Scope::ChatWrite]).expect("random");
        let keys = ApiKeys::parse(&format!("{entry}{lines}")).map_err(|error| error.to_string())?;
        Ok(Restrictions::clone(
            &keys.find(&secret).expect("known").restrictions,
        ))
    }

    fn patterns(ids: &[&str]) -> IdPatterns {
        IdPatterns::new(ids.iter().map(|id| (*id).to_owned()).collect()).expect("valid")
    }

    #[test]
    fn restrictions_are_read_as_they_are_written() {
        let restrictions = Restrictions {
            expires_at_s: Some(86_400),
            users: Some(patterns(&["bot", "o'hara\"\\"])),
            conversations: Some(patterns(&["support:shop,*"])),
            tenant: None,
        };
        assert_eq!(parse(&restrictions.to_string()), Ok(restrictions));
        assert_eq!(parse(""), Ok(Restrictions::default()));
        let unquoted = parse("expires_at = 1970-01-02T00:00:00Z").expect("a time");
        assert!(!unquoted.has_expired(86_399) && unquoted.has_expired(86_400));
    }

    #[test]
    fn unclear_restriction_is_rejected() {
        for (lines, says) in [
            ("users = []", "1 to 1000 ids"),
            ("tenant = 'acme.*'", "the name of a tenant"),
            ("tenant = 'acme'\nusers = ['acme.*']", "only the scopes"),
            ("conversations = ['a b']", "has a space"),
            ("expires_at = 'tomorrow'", "a time in UTC"),
            ("expires_at = 2027-06-30", "a time in UTC"),
        ] {
            let error = parse(lines).expect_err(lines);
            assert!(error.contains(says), "{lines}: {error}");
        }
    }

    #[test]
    fn only_a_final_star_matches_other_ids() {
        let list = patterns(&["team", "shop-*", "a*c"]);
        for (id, expected) in [
            ("team", true),
            ("team2", false),
            ("shop-1", true),
            ("abc", false),
        ] {
            assert_eq!(list.contains(id), expected, "{id}");
        }
        assert!(!patterns(&["*"]).contains(""));
    }
}
