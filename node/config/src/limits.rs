//! `[[clients.limits]]`: rate limits of single users, conversations and methods, instead of the
//! general ones.
//!
//! [`ClientConfig::rate_limits`] checks the entries and combines them with the general limits. The
//! gateway enforces the result. Each entry names exactly one user, conversation or method.

use carillon_proto::methods::{CHAT, Method};
use carillon_proto::policy::Quota;
use carillon_types::{ConversationId, UserId};
use serde::Deserialize;

use crate::rate_limits::{RateLimits, UserRateLimits};
use crate::{ClientConfig, ConfigError};

/// Maximum number of entries. To exempt many users, use an application backend, which has no limit.
const LIMITS_MAX: usize = 10_000;
const FIELD: &str = "clients.limits";

/// Whether a method may have its own rate limit. Those that send messages may not: messages have
/// limits of their own.
/// The same holds for any other method that does not count against the quota of calls.
fn has_calls(method: &str) -> bool {
    let method = Method::at(&format!("/{CHAT}/{method}"));
    method.is_some_and(|method| method.quota() == Quota::Calls)
}

/// The rate limits of one user, conversation or method.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LimitConfig {
    /// The user whose limits these are.
    pub user: Option<String>,
    /// The conversation. The limit applies to the messages of all users together.
    pub conversation: Option<String>,
    /// A method of `carillon.v1.Chat`. The limit applies to each user.
    pub method: Option<String>,
    /// Messages per second of the user or conversation; 0: no limit.
    pub sends_per_s: Option<u32>,
    /// Other calls per second of the user, or calls of the method; 0: no limit.
    pub calls_per_s: Option<u32>,
}

impl LimitConfig {
    /// Adds this entry to the rate limits, or returns what is wrong with it.
    fn add(&self, rate_limits: &mut RateLimits) -> Result<(), String> {
        let names = (&self.user, &self.conversation, &self.method);
        let is_new = match (names, self.sends_per_s, self.calls_per_s) {
            ((Some(user), None, None), sends_per_s, calls_per_s)
                if sends_per_s.or(calls_per_s).is_some() =>
            {
                // The id is parsed only to validate it. The limits are looked up by its bytes.
                UserId::copied(user).map_err(|error| error.to_string())?;
                // A value that the entry omits falls back to the general limit.
                let share = UserRateLimits {
                    sends_per_s,
                    calls_per_s,
                };
                let before = rate_limits.users.insert(user.as_bytes().into(), share);
                before.is_none()
            }
            ((None, Some(conversation), None), Some(sends_per_s), None) => {
                ConversationId::copied(conversation).map_err(|error| error.to_string())?;
                let id = conversation.as_bytes().into();
                rate_limits.conversations.insert(id, sends_per_s).is_none()
            }
            ((None, None, Some(method)), None, Some(calls_per_s)) => {
                if !has_calls(method) {
                    let problem = "is not a unary method of carillon.v1.Chat, such as ListFeed";
                    return Err(format!("{method:?} {problem}"));
                }
                let method = method.as_str().into();
                rate_limits.methods.insert(method, calls_per_s).is_none()
            }
            _ => {
                let problem = "needs either user with sends_per_s, calls_per_s or both, or \
                               conversation with sends_per_s, or method with calls_per_s";
                return Err(problem.to_owned());
            }
        };
        if is_new {
            Ok(())
        } else {
            Err("has the same name as an earlier entry".to_owned())
        }
    }
}

impl ClientConfig {
    /// The rate limits of users.
    ///
    /// # Errors
    /// [`ConfigError`] when an entry of `clients.limits` is invalid.
    pub fn rate_limits(&self) -> Result<RateLimits, ConfigError> {
        let invalid = |problem| ConfigError::Invalid {
            field: FIELD,
            problem,
        };
        if self.limits.len() > LIMITS_MAX {
            let count = self.limits.len();
            return Err(invalid(format!(
                "has {count} entries, must have at most {LIMITS_MAX}"
            )));
        }
        let mut rate_limits = RateLimits {
            sends_per_s: self.sends_per_s,
            calls_per_s: self.calls_per_s,
            work_ms_per_s: self.work_ms_per_s,
            device_sends_per_s: self.device_sends_per_s,
            device_calls_per_s: self.device_calls_per_s,
            conversation_sends_per_s: self.conversation_sends_per_s,
            ..RateLimits::default()
        };
        for (number, limit) in (1..).zip(&self.limits) {
            let added = limit.add(&mut rate_limits);
            added.map_err(|problem| invalid(format!("entry {number}: {problem}")))?;
        }
        Ok(rate_limits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate_limits(text: &str) -> Result<RateLimits, String> {
        let clients: ClientConfig = toml::from_str(text).map_err(|error| error.to_string())?;
        clients.rate_limits().map_err(|error| error.to_string())
    }

    #[test]
    fn rate_limits_can_be_overridden() {
        let text = "
            sends_per_s = 10
            [[limits]]
            user = \"weather.bot@example\"
            sends_per_s = 200
            [[limits]]
            conversation = \"town-hall\"
            sends_per_s = 5000
            [[limits]]
            method = \"ListFeed\"
            calls_per_s = 5
        ";
        let rate_limits = rate_limits(text).expect("good limits");
        assert_eq!(rate_limits.sends_per_s, Some(10));
        let bot = &rate_limits.users[b"weather.bot@example".as_slice()];
        assert_eq!((bot.sends_per_s, bot.calls_per_s), (Some(200), None));
        assert_eq!(rate_limits.conversations[b"town-hall".as_slice()], 5_000);
        assert_eq!(rate_limits.methods["ListFeed"], 5);
    }

    #[test]
    fn rejects_invalid_rate_limit_overrides() {
        for (limits, problem) in [
            ("user = \"al\"", "needs either user"),
            ("sends_per_s = 5", "needs either user"),
            (
                "user = \"al\"\nmethod = \"ListFeed\"\ncalls_per_s = 5",
                "needs either",
            ),
            ("conversation = \"hall\"\ncalls_per_s = 5", "needs either"),
            ("user = \"a b\"\nsends_per_s = 5", "entry 1: "),
            (
                "method = \"ListFeeds\"\ncalls_per_s = 5",
                "is not a unary method",
            ),
            (
                "method = \"Send\"\ncalls_per_s = 5",
                "is not a unary method",
            ),
            ("user = \"al\"\nsends = 5", "unknown field"),
        ] {
            let error = rate_limits(&format!("[[limits]]\n{limits}")).expect_err(limits);
            assert!(error.contains(problem), "{limits}: {error}");
        }
        let one = "[[limits]]\nuser = \"al\"\nsends_per_s = 5\n";
        let twice = rate_limits(&one.repeat(2)).expect_err("it is there twice");
        assert!(twice.contains("entry 2: has the same name"), "{twice}");
    }
}
