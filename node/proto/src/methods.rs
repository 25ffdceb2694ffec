//! The methods of the API and their properties, from the `.proto` files.
//!
//! There, `option idempotency_level = NO_SIDE_EFFECTS` marks the methods that only read.
//!
//! Each service has a macro such as `chat_methods!` or `peer_methods!`. It gives the list at compile
//! time, without methods whose requests are a stream. The node finds its handlers with it, and so
//! does `call_json` of the SDK. `chat_methods!(callback)` expands to:
//!
//! ```text
//! callback! {
//!     unary { "SendMessage" send_message(v1::SendMessageRequest) -> v1::SendMessageResponse; … }
//!     server_streaming { … }
//! }
//! ```

use std::collections::HashMap;
use std::sync::LazyLock;

use prost_reflect::MethodDescriptor;
use prost_reflect::prost_types::method_options::IdempotencyLevel;

use crate::json::CONTRACT;
use crate::policy::{POLICIES, Policy, Quota};

include!(concat!(env!("OUT_DIR"), "/methods.rs"));

/// The full name of the service for users.
pub const CHAT: &str = "carillon.v1.Chat";
/// The full name of the service for application backends.
pub const BACKEND: &str = "carillon.v1.Backend";
/// The full name of the service for moderators' tools.
pub const MODERATION: &str = "carillon.v1.Moderation";
/// The full name of the service for operators.
pub const ADMIN: &str = "carillon.admin.v1.Admin";

/// All methods, by their path.
static METHODS: LazyLock<HashMap<&str, Method>> = LazyLock::new(|| {
    let mut methods = HashMap::new();
    for service in CONTRACT.services() {
        for descriptor in service.methods() {
            let path = format!("/{}/{}", service.full_name(), descriptor.name());
            // Only the methods between nodes have no policy.
            if let Some((path, policy)) = POLICIES.iter().find(|(known, _)| *known == path) {
                methods.insert(*path, Method { descriptor, policy });
            }
        }
    }
    methods
});

/// A method of the API.
#[derive(Debug)]
pub struct Method {
    descriptor: MethodDescriptor,
    policy: &'static Policy,
}

impl Method {
    /// The method of an HTTP path such as `/carillon.v1.Chat/SendMessage`.
    pub fn at(path: &str) -> Option<&'static Self> {
        METHODS.get(path)
    }

    /// All methods, in the order of the contract.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        POLICIES.iter().filter_map(|(path, _)| Self::at(path))
    }

    /// The policy that the method declares.
    pub fn policy(&self) -> &Policy {
        self.policy
    }

    /// The name of the method's service, without its package.
    pub fn service(&self) -> &str {
        self.descriptor.parent_service().name()
    }

    /// The method's name, for example `ListMessages`.
    pub fn name(&self) -> &str {
        self.descriptor.name()
    }

    /// Whether the method belongs to a service such as [`CHAT`].
    pub fn is_of(&self, service: &str) -> bool {
        self.descriptor().parent_service().full_name() == service
    }

    /// The descriptor, with the types of the request and the response.
    pub fn descriptor(&self) -> &MethodDescriptor {
        &self.descriptor
    }

    /// Whether the method only reads. Viewers may call such methods of the admin API, so none of
    /// them returns a secret.
    pub fn is_read(&self) -> bool {
        let options = self.descriptor.method_descriptor_proto().options.as_ref();
        options.is_some_and(|all| all.idempotency_level() == IdempotencyLevel::NoSideEffects)
    }

    /// Whether a standby or a demoted cluster answers calls of the method. It changes nothing, and
    /// does not push new entries.
    /// A *standby* is a read-only copy of a cluster. A *demoted* cluster has stopped its writes.
    pub fn works_on_standby(&self) -> bool {
        self.is_read() && !self.descriptor.is_server_streaming()
    }

    /// The rate limits that a call counts against.
    pub fn quota(&self) -> Quota {
        self.policy.quota
    }
}

/// Whether a method of `carillon.v1` takes an idempotency key. Reads need none, messages have their
/// own id, and a read position only grows. All SDKs decide this by the name.
/// So a method that changes something must not begin with a verb of `READS`. The first test below
/// checks that.
pub fn takes_idempotency_key(name: &str) -> bool {
    const READS: [&str; 7] = [
        "Check", "Explain", "Get", "Inspect", "List", "Search", "Sync",
    ];
    !READS.iter().any(|verb| name.starts_with(verb))
        && !matches!(name, "MarkRead" | "SendMessage" | "SendPartialMessage")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_changes_take_an_idempotency_key_except_sends_and_read_marks() {
        let methods = Method::all().filter(|method| !method.is_of(ADMIN));
        let unexpected = methods.filter(|one| takes_idempotency_key(one.name()) == one.is_read());
        assert_eq!(
            unexpected.map(Method::name).collect::<Vec<_>>(),
            ["SendMessage", "SendPartialMessage", "MarkRead"]
        );
    }

    /// Methods whose names sound like reads, but that viewers may not call.
    const FOR_ADMINS: [&str; 3] = ["GetJoinToken", "ListAuditRecords", "ListBackups"];

    #[test]
    fn methods_that_only_read_are_marked() {
        for method in METHODS.values() {
            let name = method.name();
            let verbs = [
                "CheckToken",
                "Explain",
                "Get",
                "Inspect",
                "List",
                "Plan",
                "Search",
                "Sync",
            ];
            let sounds_like_read = verbs.iter().any(|verb| name.starts_with(verb));
            let expected = sounds_like_read && !FOR_ADMINS.contains(&name);
            assert_eq!(method.is_read(), expected, "{name}");
        }
    }

    #[test]
    fn standby_answers_only_reads() {
        let works = |name| {
            let method = Method::at(&format!("/carillon.v1.Chat/{name}"));
            method.expect("a method").works_on_standby()
        };
        for name in ["ListMessages", "Search", "Sync"] {
            assert!(works(name), "{name}");
        }
        for name in ["Connect", "SendMessage"] {
            assert!(!works(name), "{name}");
        }
    }

    #[test]
    fn methods_that_create_a_message_count_as_sends() {
        for method in METHODS.values() {
            let request = method.descriptor().input();
            let has = |field| request.get_field_by_name(field).is_some();
            let creates_message = has("client_message_id") && has("content");
            let name = method.name();
            assert_eq!(method.quota() == Quota::Sends, creates_message, "{name}");
        }
    }
}
