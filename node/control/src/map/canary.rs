//! The canary: a node that chosen clients connect to, and that all others stay away from.
//!
//! The canary gets a change first, such as a new release, so that a fault reaches only these
//! clients. The meta group stores it, and each node redirects its own streams accordingly.

use carillon_codec::{Decode, Encode};
use carillon_types::ids::{NodeId, TimestampMs, UserId};

/// The maximum number of users that a canary names.
pub const CANARY_USERS_MAX: usize = 256;
/// The maximum number of app versions that a canary names.
pub const CANARY_APP_VERSIONS_MAX: usize = 16;
/// The maximum length of an app version, in bytes.
const APP_VERSION_BYTES_MAX: usize = carillon_types::configured::CLIENT_BYTES_MAX;

/// A canary and its clients. A client belongs to it if its user, its app version or the percentage
/// matches.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct Canary {
    /// The node. The canary has no effect while this node accepts no streams.
    pub node_id: NodeId,
    /// User ids.
    pub users: Vec<String>,
    /// App versions such as `acme-chat/2.1`, which includes `acme-chat/2.1.3`.
    pub app_versions: Vec<String>,
    /// The share of all users. A larger one includes the users of a smaller one.
    pub percent: u32,
    /// The Kubernetes operator has set the canary, and will clear it.
    pub is_managed: bool,
    /// The canary has no effect from this time on. So it also ends if its caller never clears it.
    pub expires_at: TimestampMs,
}

/// Replaces the canary, or clears it.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct SetCanary {
    /// The new canary. The proposer has checked it with [`Canary::problem`].
    pub canary: Option<Canary>,
    /// The proposer's clock.
    pub at: TimestampMs,
}

impl Canary {
    /// Whether a client belongs to the canary. `app` is the text with which it names its app and its
    /// SDK, as words of the form `name/version` between spaces.
    pub fn includes(&self, user: &UserId, app: &str) -> bool {
        // A version must end at a separator: `acme/2.1` matches `acme/2.1.3`, but not `acme/2.10`.
        let is_version = |word: &str, version: &String| {
            let rest = word.strip_prefix(version.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '/']))
        };
        let is_named = |word: &str| self.app_versions.iter().any(|one| is_version(word, one));
        // A slot is a hash of the user's id, so each node chooses the same users. Shards are ranges
        // of slots. The remainder spreads these users over all shards, which a range would not.
        u32::from(user.slot().0) % 100 < self.percent
            || self.users.iter().any(|named| named == user.as_str())
            || app.split(' ').any(is_named)
    }

    /// What is wrong with the clients, or `None`.
    pub fn problem(&self) -> Option<String> {
        let is_empty = self.users.is_empty() && self.app_versions.is_empty() && self.percent == 0;
        // The Kubernetes operator sets a canary without clients to keep all of them away from a
        // node whose change has failed.
        if is_empty && !self.is_managed {
            return Some("it has no clients; give users, app versions or a percentage".to_owned());
        }
        for (field, actual, max) in [
            ("percent", self.percent as usize, 100),
            ("the number of users", self.users.len(), CANARY_USERS_MAX),
            (
                "the number of app versions",
                self.app_versions.len(),
                CANARY_APP_VERSIONS_MAX,
            ),
        ] {
            if actual > max {
                return Some(format!("{field} is {actual}; give at most {max}"));
            }
        }

        let is_word = |version: &String| {
            (1..=APP_VERSION_BYTES_MAX).contains(&version.len())
                && version.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !self.app_versions.iter().all(is_word) {
            return Some(format!(
                "an app version must have 1 to {APP_VERSION_BYTES_MAX} visible ASCII characters, \
                 such as acme-chat/2.1"
            ));
        }
        let error = self.users.iter().find_map(|id| UserId::copied(id).err());
        error.map(|error| error.to_string())
    }
}
