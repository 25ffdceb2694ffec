//! The configured rate limits of a node: defaults for all users, and overrides for single users,
//! conversations and methods.
//!
//! They do not change while the node runs. The gateway enforces them.

use carillon_auth::caller::Caller;
use hashbrown::HashMap;

/// Default limit of messages per second of a user with a token.
const SENDS_DEFAULT: u32 = 20;
/// Default limit of other calls per second of a user.
const CALLS_DEFAULT: u32 = 50;
/// Default limits of one device. They are lower, so that one faulty device does not block the
/// user's other devices.
const DEVICE_SENDS_DEFAULT: u32 = 15;
const DEVICE_CALLS_DEFAULT: u32 = 40;
/// Default limit of messages per second to one conversation.
const CONVERSATION_SENDS_DEFAULT: u32 = 500;
/// Default limit of a user's work, in milliseconds per second: a tenth of a core.
const WORK_MS_DEFAULT: u32 = 100;
/// The work that each call of a user's own `calls_per_s` may cause, in milliseconds.
const WORK_MS_PER_CALL: u32 = WORK_MS_DEFAULT / CALLS_DEFAULT;
/// Frames per second that a node reads from the streams of a user, besides those for messages.
/// Above the limit, the gateway pauses its reads, and rejects nothing.
const FRAMES_BASE: u32 = 1_000;
/// Further frames for each message that the user may send. The gateway counts each 4 KiB as one
/// more frame, so the largest message counts as 17.
const FRAMES_PER_SEND: u32 = 50;
/// The bytes that a user stores through a node before they count against the daily budget of stored
/// bytes. Small writes thus need no command that charges that budget in the user's shard. The rate
/// is in bytes, and amounts to about 1.3 MiB a day on each node.
const STORAGE_ALLOWANCE: Rate = Rate {
    per_second: 16,
    burst: 256 << 10,
};
/// The burst of a limit, in seconds of its rate.
pub const BURST_SECONDS: u32 = 10;
/// Separates user and device in the key of a device's limit. Ids do not contain it.
const DEVICE_SEPARATOR: u8 = b',';
/// Separates user and method in the key of a method's limit. Ids do not contain it.
const METHOD_SEPARATOR: u8 = b'/';

/// The rate and burst of a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    /// Requests per second.
    pub per_second: u32,
    /// Maximum number of requests at once.
    pub burst: u32,
}

impl Rate {
    /// A rate with a burst of [`BURST_SECONDS`].
    pub fn of(per_second: u32) -> Self {
        Self {
            per_second,
            burst: per_second.saturating_mul(BURST_SECONDS),
        }
    }
}

/// The kinds of limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RateLimitKey<'a> {
    /// Messages of a user.
    Send,
    /// Other calls of a user.
    Call,
    /// Messages of a device; see [`device_key`].
    DeviceSend,
    /// Other calls of a device.
    DeviceCall,
    /// A user's calls to this method; see [`method_key`].
    Method(&'a str),
    /// Messages to a conversation.
    ConversationSend,
    /// Estimated processor time of a user's calls, in milliseconds.
    Work,
    /// Frames that the node reads from a user's streams.
    Frame,
    /// Bytes that a user stores without a command to the user's shard.
    Storage,
}

impl RateLimitKey<'_> {
    /// The limit's name, in the configuration and in errors.
    pub fn limit(self) -> &'static str {
        match self {
            RateLimitKey::Send => "sends_per_s",
            RateLimitKey::Call => "calls_per_s",
            RateLimitKey::DeviceSend => "device_sends_per_s",
            RateLimitKey::DeviceCall => "device_calls_per_s",
            RateLimitKey::Method(_) => "method_calls_per_s",
            RateLimitKey::ConversationSend => "conversation_sends_per_s",
            RateLimitKey::Work => "work_ms_per_s",
            RateLimitKey::Frame => "frames_per_s",
            RateLimitKey::Storage => "stored_bytes_per_day",
        }
    }
}

/// The key of a device's limits.
pub fn device_key(user: &[u8], device: &[u8]) -> Box<[u8]> {
    [user, &[DEVICE_SEPARATOR], device].concat().into()
}

/// The key of a user's limit for one method.
pub fn method_key(user: &[u8], method: &str) -> Box<[u8]> {
    [user, &[METHOD_SEPARATOR], method.as_bytes()]
        .concat()
        .into()
}

/// Rate limits of a single user; `None` keeps the default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct UserRateLimits {
    /// Messages per second, also from a single device; 0: no limit.
    pub sends_per_s: Option<u32>,
    /// Other calls per second, also from a single device; 0: no limit.
    pub calls_per_s: Option<u32>,
}

/// The configured rate limits. `None` means the default, 0 means no limit.
#[derive(Debug, Clone, Default)]
pub struct RateLimits {
    /// Messages per second of a user.
    pub sends_per_s: Option<u32>,
    /// Other calls per second of a user.
    pub calls_per_s: Option<u32>,
    /// Milliseconds of work per second of a user.
    pub work_ms_per_s: Option<u32>,
    /// Messages per second from a device.
    pub device_sends_per_s: Option<u32>,
    /// Other calls per second from a device.
    pub device_calls_per_s: Option<u32>,
    /// Messages per second to a conversation.
    pub conversation_sends_per_s: Option<u32>,
    /// Overrides for single users, by user id.
    pub users: HashMap<Box<[u8]>, UserRateLimits>,
    /// Messages per second to single conversations, by conversation id.
    pub conversations: HashMap<Box<[u8]>, u32>,
    /// Calls per second of each user to single methods.
    pub methods: HashMap<Box<str>, u32>,
}

impl RateLimits {
    /// The rate for a caller; `None` means no limit. `id` is the user's or the conversation's id, a
    /// [`device_key`] or a [`method_key`]. Without authentication, only configured limits apply.
    /// Application backends and operators have no limits.
    pub fn rate(&self, what: RateLimitKey<'_>, caller: &Caller, id: &[u8]) -> Option<Rate> {
        let is_user = match caller {
            Caller::User(_) | Caller::Tenant(..) | Caller::Console(_) => true,
            Caller::Anyone => false,
            Caller::Backend(_) | Caller::Operator(_) | Caller::Local => return None,
        };

        // `usual` is the default for users with a token. In both values, 0 means no limit. `own` is
        // meaningless if `id` is a conversation's id or a method's key, so those arms do not use
        // it.
        let own = self.user_overrides(id);
        let (configured, usual) = match what {
            RateLimitKey::Send => (own.sends_per_s.or(self.sends_per_s), SENDS_DEFAULT),
            RateLimitKey::Call => (own.calls_per_s.or(self.calls_per_s), CALLS_DEFAULT),
            // An override replaces the device's limit, so one device may use the user's whole rate.
            RateLimitKey::DeviceSend if own.sends_per_s.is_some() => return None,
            RateLimitKey::DeviceCall if own.calls_per_s.is_some() => return None,
            RateLimitKey::DeviceSend => (self.device_sends_per_s, DEVICE_SENDS_DEFAULT),
            RateLimitKey::DeviceCall => (self.device_calls_per_s, DEVICE_CALLS_DEFAULT),
            RateLimitKey::Method(method) => (self.methods.get(method).copied(), 0),
            RateLimitKey::ConversationSend => {
                let own = self.conversations.get(id).copied();
                let configured = own.or(self.conversation_sends_per_s);
                (configured, CONVERSATION_SENDS_DEFAULT)
            }
            RateLimitKey::Work => {
                // Without authentication, the default applies only if calls have a limit, too.
                let limits_calls = own.calls_per_s.or(self.calls_per_s).is_some_and(|n| n > 0);
                let default = (is_user || limits_calls).then_some(WORK_MS_DEFAULT);
                let general = self.work_ms_per_s.or(default)?;
                // A user with an override of calls gets enough work for them. If the calls or the
                // work have no limit, that user's work has none.
                let scaled = match own.calls_per_s {
                    Some(calls) if calls == 0 || general == 0 => 0,
                    Some(calls) => general.max(calls.saturating_mul(WORK_MS_PER_CALL)),
                    None => general,
                };
                (Some(scaled), 0)
            }
            RateLimitKey::Storage => return Some(STORAGE_ALLOWANCE),
            RateLimitKey::Frame => {
                // A user whose messages have no limit has none for frames.
                let sends = self.rate(RateLimitKey::Send, caller, id)?.per_second;
                let frames = sends.saturating_mul(FRAMES_PER_SEND);
                (Some(frames.saturating_add(FRAMES_BASE)), 0)
            }
        };

        let per_second = configured.unwrap_or(if is_user { usual } else { 0 });
        (per_second > 0).then(|| Rate::of(per_second))
    }

    /// The overrides of the user to which the key `id` belongs, also if it is a device's key.
    fn user_overrides(&self, id: &[u8]) -> UserRateLimits {
        if self.users.is_empty() {
            return UserRateLimits::default();
        }
        let mut parts = id.split(|byte| *byte == DEVICE_SEPARATOR);
        let user = parts.next().unwrap_or_default();
        self.users.get(user).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn per_second(rate_limits: &RateLimits, what: RateLimitKey<'_>, id: &[u8]) -> u32 {
        let rate = rate_limits.rate(what, &Caller::Anyone, id);
        rate.map_or(0, |rate| rate.per_second)
    }

    #[test]
    fn overrides_replace_default_limits() {
        let bot = UserRateLimits {
            sends_per_s: Some(200),
            calls_per_s: None,
        };
        let rate_limits = RateLimits {
            sends_per_s: Some(20),
            calls_per_s: Some(50),
            work_ms_per_s: None,
            device_sends_per_s: Some(15),
            device_calls_per_s: Some(40),
            conversation_sends_per_s: Some(500),
            users: HashMap::from_iter([(b"bot".as_slice().into(), bot)]),
            conversations: HashMap::from_iter([(b"hall".as_slice().into(), 5_000)]),
            methods: HashMap::from_iter([("ListFeed".into(), 5)]),
        };
        let of = |what, id: &[u8]| per_second(&rate_limits, what, id);
        assert_eq!(
            (of(RateLimitKey::Send, b"al"), of(RateLimitKey::Call, b"al")),
            (20, 50)
        );
        assert_eq!(
            (
                of(RateLimitKey::Send, b"bot"),
                of(RateLimitKey::Call, b"bot")
            ),
            (200, 50)
        );
        let (al, bot) = (
            device_key(b"f:1:al", b"phone"),
            device_key(b"bot", b"server"),
        );
        assert_eq!(
            (
                of(RateLimitKey::DeviceSend, &al),
                of(RateLimitKey::DeviceCall, &al)
            ),
            (15, 40)
        );
        assert_eq!(
            of(RateLimitKey::DeviceSend, &bot),
            0,
            "the override replaces the device's limit"
        );
        assert_eq!(of(RateLimitKey::DeviceCall, &bot), 40);
        assert_eq!(of(RateLimitKey::Work, b"al"), 100);
        assert_eq!(of(RateLimitKey::Frame, b"al"), 2_000);
        assert_eq!(of(RateLimitKey::Frame, b"bot"), 11_000);
        assert_eq!(of(RateLimitKey::ConversationSend, b"hall"), 5_000);
        assert_eq!(
            of(RateLimitKey::ConversationSend, b"bot"),
            500,
            "a group with the id of a user"
        );
        let feed = method_key(b"al", "ListFeed");
        assert_eq!(of(RateLimitKey::Method("ListFeed"), &feed), 5);
        assert_eq!(of(RateLimitKey::Method("ListMessages"), &feed), 0);
    }
}
