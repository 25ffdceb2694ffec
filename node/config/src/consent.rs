//! The keys of `[clients]` that protect users from strangers: the defaults of consent, the limits
//! of new contacts, groups and stored bytes, and the calls, ids and kinds that are reserved for
//! application backends.
//!
//! *Consent* is a user's choice of who may send them a first message (`can_message`), or add them
//! to groups (`can_add`). An *application backend* is the app's own server, with an API key.
//! `Caller::Anyone` is a client in development mode, which has no authentication. The gateway asks
//! [`ConsentRules`] for each call.

use carillon_auth::caller::Caller;
use carillon_proto::methods::{CHAT, Method};
use carillon_proto::twin;
use carillon_types::ConversationId;
use carillon_types::configured::ConversationKind;
use carillon_types::configured::Who;
use serde::Deserialize;

use crate::{ClientConfig, ConfigError};

/// Default budget of new contacts per day of a user with a token.
const NEW_CONTACTS_DEFAULT: u32 = 50;
/// Default limit of the groups of such a user.
const GROUPS_DEFAULT: u32 = 2_000;
/// Default budget of stored bytes per day of such a user.
const STORED_BYTES_DEFAULT: u64 = 100 << 20;
/// Maximum number of reserved attributes.
const RESERVED_ATTRIBUTES_MAX: usize = 100;
/// Maximum number of reserved prefixes.
const RESERVED_PREFIXES_MAX: usize = 1_000;

/// The users whom a setting allows something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WhoConfig {
    /// All users.
    Everyone,
    /// The user's contacts.
    Contacts,
    /// No user.
    Nobody,
}

/// A kind of conversation that can be reserved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KindConfig {
    /// A group.
    Group,
    /// A channel.
    Channel,
    /// A room.
    Room,
    /// A support team.
    SupportTeam,
    /// A direct conversation of two users.
    Direct,
    /// The posts of a user.
    Posts,
    /// A thread. Users then reply in none, also if it exists.
    Thread,
}

/// What users may do to strangers, and what they may create.
#[derive(Debug, Clone, Default)]
pub struct ConsentRules {
    /// The `can_message` of users who have not chosen one.
    pub can_message: Who,
    can_add: Option<Who>,
    groups_max: Option<u32>,
    stored_bytes_per_day: Option<u64>,
    /// The `searchable` of users who have not chosen one.
    pub searchable: bool,
    /// The calls of `Chat` that only application backends make.
    pub reserved_calls: Vec<String>,
    /// The kinds of conversations that only application backends begin.
    pub reserved_kinds: Vec<ConversationKind>,
    /// The attributes that only application backends set.
    pub reserved_attributes: Vec<String>,
    new_contacts_per_day: Option<u32>,
    /// In lower case.
    reserved_prefixes: Vec<String>,
}

impl ConsentRules {
    /// Whether the rules apply to a caller: to all but application backends and operators.
    /// `Console` is a person in the web console. Such a caller has no default limits, only
    /// configured ones.
    pub fn apply_to(caller: &Caller) -> bool {
        match caller {
            Caller::User(_) | Caller::Tenant(..) | Caller::Console(_) | Caller::Anyone => true,
            Caller::Backend(_) | Caller::Operator(_) | Caller::Local => false,
        }
    }

    /// The number of strangers whom a caller may contact in a day; `None`: no limit. Without
    /// authentication, only a configured budget applies.
    pub fn budget(&self, caller: &Caller) -> Option<u32> {
        Self::limit(caller, self.new_contacts_per_day, NEW_CONTACTS_DEFAULT)
    }

    /// The same for work that a user has left for later, in a cluster with or without authentication.
    pub fn budget_of_users(&self, has_authentication: bool) -> Option<u32> {
        let usual = has_authentication.then_some(NEW_CONTACTS_DEFAULT);
        self.new_contacts_per_day.or(usual).filter(|max| *max > 0)
    }

    /// The same for the number of groups that a user may be in after a call of this caller.
    pub fn groups_max(&self, caller: &Caller) -> Option<u32> {
        Self::limit(caller, self.groups_max, GROUPS_DEFAULT)
    }

    /// The same for the bytes that a caller may store in a day.
    pub fn stored_bytes_per_day(&self, caller: &Caller) -> Option<u64> {
        Self::limit(caller, self.stored_bytes_per_day, STORED_BYTES_DEFAULT)
    }

    /// The limit for a caller. The default `usual` holds only for users with a token, and 0 means no limit.
    fn limit<N: Copy + Into<u64>>(caller: &Caller, configured: Option<N>, usual: N) -> Option<N> {
        let limit = configured.or(caller.is_user().then_some(usual));
        limit.filter(|max| Into::<u64>::into(*max) > 0 && Self::apply_to(caller))
    }

    /// The `can_add` of users who have not chosen one. In development mode each caller can act as
    /// any user, so an invitation would protect no user.
    pub fn can_add(&self, caller: &Caller) -> Who {
        self.can_add.unwrap_or(match caller {
            Caller::Anyone => Who::Everyone,
            _ => Who::Contacts,
        })
    }

    /// Whether only application backends create conversations of this kind.
    pub fn reserves_kind(&self, kind: ConversationKind) -> bool {
        self.reserved_kinds.contains(&kind)
    }

    /// Whether the caller may not make the call of `Chat` with this name.
    pub fn denies_call(&self, caller: &Caller, name: &str) -> bool {
        self.reserved_calls.iter().any(|call| call == name) && Self::apply_to(caller)
    }

    /// The attributes that the caller may not set.
    pub fn denied_attributes(&self, caller: &Caller) -> &[String] {
        if Self::apply_to(caller) {
            &self.reserved_attributes
        } else {
            &[]
        }
    }

    /// Whether the caller may not begin this conversation, which its first use would create.
    pub fn denies_beginning(&self, caller: &Caller, id: &ConversationId) -> bool {
        // Only these two kinds begin without a call that creates them; `reserves_kind` covers the
        // others. Notes, a user's conversation with themselves, are always allowed.
        let has_kind = |kind: &ConversationKind| match kind {
            ConversationKind::Direct => id.is_direct() && !id.is_notes(),
            ConversationKind::Posts => id.is_posts(),
            _ => false,
        };
        self.reserved_kinds.iter().any(has_kind) && Self::apply_to(caller)
    }

    /// Whether this is a thread in which the caller may not reply, because the app has turned them off.
    pub fn denies_replies(&self, caller: &Caller, id: &ConversationId) -> bool {
        id.is_thread() && self.reserves_kind(ConversationKind::Thread) && Self::apply_to(caller)
    }

    /// Whether only application backends choose this id. Case does not matter, because `General`
    /// passes for `general`.
    pub fn reserves_id(&self, id: &ConversationId) -> bool {
        let id = id.as_str().to_ascii_lowercase();
        let mut prefixes = self.reserved_prefixes.iter();
        prefixes.any(|prefix| id.starts_with(prefix))
    }
}

impl ClientConfig {
    /// The rules of consent.
    ///
    /// # Errors
    /// [`ConfigError`] when a list of reserved names is invalid.
    pub fn consent_rules(&self) -> Result<ConsentRules, ConfigError> {
        if self.reserved_attributes.len() > RESERVED_ATTRIBUTES_MAX {
            return Err(ConfigError::Invalid {
                field: "clients.reserved_attributes",
                problem: format!("must have at most {RESERVED_ATTRIBUTES_MAX} entries"),
            });
        }

        // `GetServerInfo` cannot be reserved, because clients learn from it which calls are.
        let can_reserve = |name: &str| {
            name != "GetServerInfo" && Method::at(&format!("/{CHAT}/{name}")).is_some()
        };
        if let Some(name) = self.reserved_calls.iter().find(|name| !can_reserve(name)) {
            return Err(ConfigError::Invalid {
                field: "clients.reserved_calls",
                problem: format!(
                    "has {name:?}; name calls of Chat, such as AddMembers, but not GetServerInfo"
                ),
            });
        }

        let invalid = |problem| ConfigError::Invalid {
            field: "clients.reserved_prefixes",
            problem,
        };
        let prefixes = &self.reserved_prefixes;
        if prefixes.len() > RESERVED_PREFIXES_MAX {
            let count = prefixes.len();
            return Err(invalid(format!(
                "has {count} entries, must have at most {RESERVED_PREFIXES_MAX}"
            )));
        }

        // The beginning of a valid group id is a valid group id itself. The empty prefix reserves
        // all ids.
        let begins_ids = |prefix: &String| {
            prefix.is_empty() || ConversationId::copied(prefix).is_ok_and(|id| id.is_group())
        };
        if let Some(prefix) = prefixes.iter().find(|prefix| !begins_ids(prefix)) {
            return Err(invalid(format!(
                "has {prefix:?}, with which no group id begins; use letters, digits, '.', '_' and '-'"
            )));
        }

        let kinds = self.reserved_kinds.iter().map(|kind| {
            twin!(kind, KindConfig => ConversationKind {
                Group, Channel, Room, SupportTeam, Direct, Posts, Thread,
            })
        });
        Ok(ConsentRules {
            can_message: if self.allow_messages_from_non_contacts {
                Who::Everyone
            } else {
                Who::Contacts
            },
            can_add: self
                .can_add
                .map(|who| twin!(who, WhoConfig => Who { Everyone, Contacts, Nobody })),
            groups_max: self.groups_max,
            stored_bytes_per_day: self.stored_bytes_per_day,
            searchable: self.searchable,
            new_contacts_per_day: self.new_contacts_per_day,
            reserved_attributes: self.reserved_attributes.clone(),
            reserved_calls: self.reserved_calls.clone(),
            reserved_kinds: kinds.collect(),
            reserved_prefixes: prefixes
                .iter()
                .map(|prefix| prefix.to_ascii_lowercase())
                .collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(text: &str) -> Result<ConsentRules, ConfigError> {
        let config: ClientConfig = toml::from_str(text).expect("valid TOML");
        config.consent_rules()
    }

    #[test]
    fn budget_applies_in_development_mode_only_when_configured() {
        let budget = |text| rules(text).expect("valid").budget(&Caller::Anyone);
        assert_eq!(budget(""), None);
        assert_eq!(budget("new_contacts_per_day = 3"), Some(3));
        assert_eq!(budget("new_contacts_per_day = 0"), None);
    }

    #[test]
    fn only_calls_of_chat_can_be_reserved() {
        assert!(rules("reserved_calls = ['AddMembers']").is_ok());
        for name in ["addMembers", "UpdateUsers", "GetServerInfo", ""] {
            assert!(rules(&format!("reserved_calls = ['{name}']")).is_err());
        }
    }

    #[test]
    fn empty_prefix_reserves_all_ids() {
        let id = ConversationId::copied("team").expect("a valid id");
        let reserves = |text| rules(text).expect("valid").reserves_id(&id);
        assert!(reserves("reserved_prefixes = ['']"));
        assert!(!reserves("reserved_prefixes = ['teams']"));
    }

    #[test]
    fn prefix_is_rejected_when_no_id_begins_with_it() {
        assert!(rules("reserved_prefixes = ['org-*']").is_err());
    }
}
