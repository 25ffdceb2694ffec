//! Finds what a request is about, by the names of its fields. So a new method needs no code here.
//!
//! The audit log stores the result: the *targets* (users, conversations, nodes or shards), and the
//! other *arguments* as text. Equal calls share one record, so each recorded field that varies
//! costs records. Auditors must not learn the contents of chats. The requests of `Admin` are about
//! the cluster, so their texts are recorded.
//!
//! Invariant: of the texts in requests of `carillon.v1`, only ids and the `reason` are recorded.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use carillon_core::files::MediaId;
use carillon_core::moderation::audit::{AUDIT_TEXT_BYTES_MAX, AuditTarget};
use carillon_core::{ConversationId, NodeId, ShardId, UserId};
use carillon_proto::methods::Method;
use prost_reflect::{DynamicMessage, FieldDescriptor, ReflectMessage as _, Value};

use crate::audit::is_change;

/// Maximum number of targets that a call names. The lists of users in requests are not longer.
const TARGETS_MAX: usize = 100;
/// The fields that differ between calls that do the same.
const IGNORED: [&str; 5] = [
    "first_seq",
    "notification_id",
    "page_size",
    "page_token",
    "request_id",
];

/// The fields with which a change in `Chat` names other users.
const OTHER_USERS: [&str; 5] = ["agent_id", "member_id", "member_ids", "user_id", "user_ids"];

/// What a request is about.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Subject {
    /// Without duplicates; empty if the request names none.
    pub targets: Vec<AuditTarget>,
    /// The ids, numbers and options of a change, or the files that a moderator reads.
    pub arguments: String,
    /// The request's field `reason`.
    pub reason: String,
}

impl Subject {
    /// The subject of an encoded request of `Backend`, `Moderation` or `Admin`.
    pub fn of(method: &Method, encoded: &[u8]) -> Self {
        let mut subject = Self::default();
        // The service rejects a request that does not decode.
        if let Ok(request) = DynamicMessage::decode(method.descriptor().input(), encoded) {
            subject.add_message(&request, method.service() == "Admin");
        }
        if !is_change(method) && method.name() != "ReadMedia" {
            // A reader that moves through a list must not get a record for each page. `ReadMedia`
            // keeps its arguments, because only they name the files that were read.
            subject.arguments.clear();
        }
        subject
    }

    /// The conversations that an encoded response shows, without the targets of its request. The size
    /// of a page limits them.
    pub fn of_response(
        method: &Method,
        encoded: &[u8],
        named: &[AuditTarget],
    ) -> Result<Self, prost::DecodeError> {
        let mut shown = BTreeSet::new();
        add_shown(
            &DynamicMessage::decode(method.descriptor().output(), encoded)?,
            &mut shown,
        );
        let targets = shown.into_iter().map(AuditTarget::Conversation);
        Ok(Self {
            targets: targets.filter(|target| !named.contains(target)).collect(),
            ..Self::default()
        })
    }

    /// The subject of a call or a stream that acts as a user.
    pub fn as_user(user: UserId) -> Self {
        Self {
            targets: vec![AuditTarget::User(user)],
            ..Self::default()
        }
    }

    /// Whether the record of a call of `Chat` names more than its user. Reads do, and changes that
    /// may give other users access. A send does not: it would wait for a record of each conversation.
    pub fn has_details(method: &Method) -> bool {
        let request = method.descriptor().input();
        method.is_read()
            || OTHER_USERS
                .iter()
                .any(|name| request.get_field_by_name(name).is_some())
    }

    /// The subject of a call for which [`Self::has_details`] holds: the user, the conversation, and
    /// the other users of a change.
    pub fn with_details(user: UserId, method: &Method, encoded: &[u8]) -> Self {
        let request = DynamicMessage::decode(method.descriptor().input(), encoded).ok();
        let conversation = request.as_ref().and_then(|request| {
            let id = request.get_field_by_name("conversation_id")?;
            let id = id.as_str()?;
            // `@al` is the caller's direct conversation with `al`.
            match id.strip_prefix('@') {
                Some(other) => Some(ConversationId::direct(&user, &UserId::copied(other).ok()?)),
                None => ConversationId::copied(id).ok(),
            }
        });

        let mut subject = Self::as_user(user.clone());
        if let Some(conversation) = conversation {
            subject.add_target(Some(AuditTarget::Conversation(conversation)));
            subject.arguments = format!("user_id={user}");
        }

        let change = request.filter(|_| !method.is_read());
        for (field, value) in change.iter().flat_map(DynamicMessage::fields) {
            if OTHER_USERS.contains(&field.name()) {
                let ids = value.as_list().unwrap_or(std::slice::from_ref(value));
                for other in ids
                    .iter()
                    .filter_map(|id| UserId::copied(id.as_str()?).ok())
                {
                    subject.add_argument(format_args!("other={other}"));
                }
            }
        }
        subject
    }

    fn add_message(&mut self, message: &DynamicMessage, is_admin: bool) {
        for (field, value) in message.fields() {
            match value {
                _ if IGNORED.contains(&field.name()) => {}
                // The patterns of filters are content.
                Value::List(items) if matches!(field.name(), "filters" | "deleted_filters") => {
                    self.add_argument(format_args!("{}={}", field.name(), items.len()));
                }
                Value::List(items) => {
                    for item in items {
                        self.add_value(&field, item, is_admin);
                    }
                }
                value => self.add_value(&field, value, is_admin),
            }
        }
    }

    fn add_value(&mut self, field: &FieldDescriptor, value: &Value, is_admin: bool) {
        let name = field.name();
        match (name, value) {
            ("user_id" | "user_ids" | "sender_id" | "member_id", Value::String(id)) => {
                self.add_target(id.parse().ok().map(AuditTarget::User));
            }
            ("conversation_id", Value::String(id)) => {
                self.add_target(id.parse().ok().map(AuditTarget::Conversation));
            }
            ("node_id", Value::U64(id)) => self.add_target(Some(AuditTarget::Node(NodeId(*id)))),
            ("shard_id", Value::U32(id)) => self.add_target(Some(AuditTarget::Shard(ShardId(*id)))),
            ("target", Value::String(target)) => self.add_target(AuditTarget::parse(target)),
            ("reason", Value::String(reason)) => self.reason = MediaId::redact(reason),
            // The updates of `UpdateUsers`. They share no arguments.
            ("users", Value::Message(update)) => {
                let id = update.get_field_by_name("user_id");
                let user = id.and_then(|id| UserId::copied(id.as_str()?).ok());
                self.add_target(user.map(AuditTarget::User));
            }
            // For example imported messages.
            (_, Value::Message(_)) if field.is_list() && !is_admin => {}
            (_, Value::Message(inner)) => {
                self.add_argument(format_args!("{name}:"));
                self.add_message(inner, is_admin);
            }
            // An invalid URL of an object store may have credentials.
            ("store", Value::String(url)) if url.contains(['@', '?']) => {}
            // The whole id would let the log's readers fetch the file.
            ("urls", Value::String(url)) if MediaId::parse(url).is_some() => {
                self.add_argument(format_args!("{name}={}", MediaId::redact(url)));
            }
            (_, Value::String(text)) if is_admin || is_id(name) || name == "tenant" => {
                self.add_argument(format_args!("{name}={text}"));
            }
            (_, Value::EnumNumber(number)) => {
                let kind = field.kind();
                if let Some(known) = kind.as_enum().and_then(|all| all.get_value(*number)) {
                    self.add_argument(format_args!("{name}={}", known.name()));
                }
            }
            (_, Value::Bool(value)) => self.add_argument(format_args!("{name}={value}")),
            (_, Value::I32(value)) => self.add_argument(format_args!("{name}={value}")),
            (_, Value::I64(value)) => self.add_argument(format_args!("{name}={value}")),
            (_, Value::U32(value)) => self.add_argument(format_args!("{name}={value}")),
            (_, Value::U64(value)) => self.add_argument(format_args!("{name}={value}")),
            _ => {}
        }
    }

    /// Adds a target, unless its id is invalid. The service rejects such a request. One target
    /// `Many` stands for all beyond [`TARGETS_MAX`].
    fn add_target(&mut self, target: Option<AuditTarget>) {
        let is_full = self.targets.len() >= TARGETS_MAX;
        let target = target.map(|target| if is_full { AuditTarget::Many } else { target });
        if let Some(target) = target.filter(|target| !self.targets.contains(target)) {
            self.targets.push(target);
        }
    }

    /// Appends an argument, unless the text is full. The record cuts it at that size anyway.
    fn add_argument(&mut self, argument: std::fmt::Arguments<'_>) {
        if self.arguments.len() < AUDIT_TEXT_BYTES_MAX {
            let separator = if self.arguments.is_empty() { "" } else { " " };
            // Writing to a string cannot fail.
            let _ = write!(self.arguments, "{separator}{argument}");
        }
    }
}

/// Whether a text field names something, and so has no content.
/// It goes by the last word of the name. So a new field that ends in `_id` is recorded, unless
/// [`IGNORED`] lists it.
fn is_id(field: &str) -> bool {
    matches!(field.rsplit('_').next(), Some("id" | "ids" | "moderator"))
}

/// Collects the conversations whose messages, or numbers of hits, a response has.
fn add_shown(message: &DynamicMessage, shown: &mut BTreeSet<ConversationId>) {
    if matches!(message.descriptor().name(), "Message" | "ConversationHits") {
        let id = message.get_field_by_name("conversation_id");
        return shown.extend(id.and_then(|id| ConversationId::copied(id.as_str()?).ok()));
    }
    for (_, value) in message.fields() {
        let items = value.as_list().unwrap_or(std::slice::from_ref(value));
        items
            .iter()
            .filter_map(Value::as_message)
            .for_each(|part| add_shown(part, shown));
    }
}

#[cfg(test)]
mod tests {
    use carillon_proto::{admin, v1};
    use prost::Message;

    use super::*;

    const SECRET: &str = "secret";

    fn method(name: &str) -> &'static Method {
        Method::at(&format!("/carillon.{name}")).expect("a method")
    }

    fn shown(subject: &Subject) -> String {
        let targets: Vec<String> = subject.targets.iter().map(ToString::to_string).collect();
        let (targets, arguments) = (targets.join(" "), &subject.arguments);
        format!("{targets}|{arguments}|{}", subject.reason)
    }

    fn of(name: &str, request: &impl Message) -> String {
        shown(&Subject::of(method(name), &request.encode_to_vec()))
    }

    #[test]
    fn change_has_its_targets_options_and_reason() {
        let ban = v1::BanUserRequest {
            user_id: "eve".into(),
            seconds: 60,
            reason: "spam".into(),
        };
        assert_eq!(of("v1.Backend/BanUser", &ban), "user/eve|seconds=60|spam");
        let lost = admin::SetNodeStateRequest {
            node_id: 3,
            state: admin::NodeState::Lost.into(),
            force: true,
        };
        assert_eq!(
            of("admin.v1.Admin/SetNodeState", &lost),
            "node/3|state=NODE_STATE_LOST force=true|"
        );
    }

    #[test]
    fn update_of_filters_has_their_numbers_and_no_words() {
        let filter = v1::Filter {
            pattern: Some(v1::filter::Pattern::Word(SECRET.into())),
            ..Default::default()
        };
        let update = v1::UpdateFiltersRequest {
            filters: vec![filter.clone(), filter.clone()],
            deleted_filters: vec![filter],
            replace_all: true,
        };
        assert_eq!(
            of("v1.Moderation/UpdateFilters", &update),
            "|filters=2 deleted_filters=1 replace_all=true|"
        );
    }

    #[test]
    fn read_and_deletion_of_files_name_them_without_their_addresses() {
        let file = MediaId(7).to_string();
        let urls = vec![file.clone(), SECRET.into()];
        let read = v1::ReadMediaRequest { urls: urls.clone() };
        let deletion = v1::DeleteMediaRequest { urls };
        let expected = "|urls=media:0000000000…|";
        let path = file.replace("media:", "GET https://store/files/") + "-01: 503";
        assert_eq!(
            MediaId::redact(&path),
            "GET https://store/files/0000000000…-01: 503"
        );
        assert_eq!(of("v1.Moderation/ReadMedia", &read), expected);
        assert_eq!(of("v1.Moderation/DeleteMedia", &deletion), expected);
    }

    #[test]
    fn subject_has_no_content_and_no_search_words() {
        let search = v1::SearchRequest {
            query: SECRET.into(),
            conversation_id: "team".into(),
            ..Default::default()
        };
        let subject = of("v1.Backend/SearchMessages", &search);
        assert_eq!(subject, "conversation/team||");
        let import = v1::ImportMessagesRequest {
            conversation_id: "team".into(),
            first_seq: 501,
            messages: vec![v1::ImportedMessage {
                sender_id: "al".into(),
                client_message_id: SECRET.into(),
                ..Default::default()
            }],
        };
        let subject = of("v1.Backend/ImportMessages", &import);
        assert_eq!(subject, "conversation/team||");
        let notification = v1::SendNotificationRequest {
            user_ids: ["al", "bo", "al", "no id"].map(str::to_owned).into(),
            notification_id: SECRET.into(),
            title: SECRET.into(),
            text: SECRET.into(),
            data: SECRET.into(),
            urgent: false,
        };
        let subject = of("v1.Backend/SendNotification", &notification);
        assert_eq!(subject, "user/al user/bo||");
    }

    #[test]
    fn read_as_a_user_names_the_user_and_the_conversation() {
        let request = v1::GetConversationRequest {
            conversation_id: "@al".into(),
            preview: false,
        };
        let user = UserId::copied("bo").expect("an id");
        let method = method("v1.Chat/GetConversation");
        let subject = Subject::with_details(user, method, &request.encode_to_vec());
        let expected = "user/bo conversation/direct:al,bo|user_id=bo|";
        assert_eq!(shown(&subject), expected);
    }

    #[test]
    fn change_of_members_names_the_group_and_the_users() {
        let request = v1::AddMembersRequest {
            conversation_id: "team".into(),
            member_ids: ["eve", "no id", "al"].map(str::to_owned).into(),
        };
        let user = UserId::copied("bo").expect("an id");
        assert!(!Subject::has_details(method("v1.Chat/SendMessage")));
        let method = method("v1.Chat/AddMembers");
        let subject = Subject::with_details(user, method, &request.encode_to_vec());
        let expected = "user/bo conversation/team|user_id=bo other=eve other=al|";
        assert_eq!(shown(&subject), expected);
    }

    #[test]
    fn number_of_targets_is_limited() {
        let user_ids = (0..1_000).map(|number| format!("u{number}")).collect();
        let request = v1::GetUsersRequest { user_ids }.encode_to_vec();
        let targets = Subject::of(method("v1.Backend/GetUsers"), &request).targets;
        assert_eq!(targets[TARGETS_MAX..], [AuditTarget::Many]);
    }
}
