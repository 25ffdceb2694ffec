//! Removes from a response what a person must not see. It goes by types and by the names of fields,
//! so a new method needs no code here.
//!
//! Within a closed type, a text is hidden unless its name says that it is an id. So a field that is
//! added later is hidden by default.
//!
//! *Content* is what users have written. A conversation is *open* if the person may read its content, such as
//! a support conversation for its agents. A *closed* type or field has content.

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, ReflectMessage as _, Value};

/// The type of what a user has sent. It is removed as a whole.
const CONTENT: &str = "carillon.v1.Content";
/// Within these types, all texts and bytes are content, except ids.
const CLOSED_TYPES: [&str; 6] = [
    "carillon.v1.Contact",
    "carillon.v1.ConversationState",
    "carillon.v1.EphemeralEvent",
    "carillon.v1.Message",
    "carillon.v1.SupportStatus",
    "carillon.v1.WebhookEvent",
];
/// In other types, these fields are content or give access to it. A short name matches in every
/// type, and a full name only in one.
const CLOSED_FIELDS: [&str; 4] = [
    "announcement",
    "carillon.v1.Conversation.attributes",
    "carillon.v1.ConversationSummary.attributes",
    "invite_code",
];

/// Whether a field can hold what a user wrote. A map counts, because its keys can, too.
fn is_text(field: &FieldDescriptor) -> bool {
    field.is_map() || matches!(field.kind(), Kind::String | Kind::Bytes)
}

fn is_id(field: &FieldDescriptor) -> bool {
    matches!(field.name().rsplit('_').next(), Some("id" | "ids"))
}

/// Clears the fields for which `is_hidden` holds, and passes the remaining messages to `visit`.
fn clear(
    message: &mut DynamicMessage,
    is_hidden: impl Fn(&FieldDescriptor) -> bool,
    visit: &dyn Fn(&mut DynamicMessage),
) {
    let fields: Vec<FieldDescriptor> = message.fields().map(|(field, _)| field).collect();
    for field in fields {
        if is_hidden(&field) {
            message.clear_field(&field);
            continue;
        }
        let values: Vec<&mut Value> = match message.get_field_mut(&field) {
            Value::List(items) => items.iter_mut().collect(),
            Value::Map(entries) => entries.values_mut().collect(),
            one => vec![one],
        };
        for value in values {
            if let Value::Message(inner) = value {
                visit(inner);
            }
        }
    }
}

/// Removes all content, except that of the conversations for which `is_open` holds.
pub(crate) fn hide_content(message: &mut DynamicMessage, is_open: &dyn Fn(&str) -> bool) {
    hide_within(message, false, is_open);
}

/// Whether a message belongs to a conversation for which `is_open` holds.
pub(crate) fn is_about(message: &DynamicMessage, is_open: &dyn Fn(&str) -> bool) -> bool {
    let id = message.get_field_by_name("conversation_id");
    id.is_some_and(|id| id.as_str().is_some_and(is_open))
}

/// `is_closed` says that an enclosing message has a closed type, which extends to all within it.
fn hide_within(message: &mut DynamicMessage, is_closed: bool, is_open: &dyn Fn(&str) -> bool) {
    // A message of an open conversation stays whole. The messages within it are not checked.
    if is_about(message, is_open) {
        return;
    }
    let is_closed = is_closed || CLOSED_TYPES.contains(&message.descriptor().full_name());
    let is_hidden = |field: &FieldDescriptor| {
        matches!(field.kind(), Kind::Message(kind) if kind.full_name() == CONTENT)
            || CLOSED_FIELDS.contains(&field.name())
            || CLOSED_FIELDS.contains(&field.full_name())
            || (is_closed && is_text(field) && !is_id(field))
    };
    let visit = |inner: &mut DynamicMessage| hide_within(inner, is_closed, is_open);
    clear(message, is_hidden, &visit);
}

/// Removes the ids of users and conversations from a response of the admin API. The ids of nodes
/// and shards are numbers, so they stay. So do those of clusters.
/// The caller applies it to each session without the admin role.
pub(crate) fn hide_chat_ids(message: &mut DynamicMessage) {
    let is_hidden = |field: &FieldDescriptor| {
        let name = field.name();
        is_text(field) && (name == "users" || (is_id(field) && !name.ends_with("cluster_id")))
    };
    clear(message, is_hidden, &hide_chat_ids);
    // The flag tells the page that ids are missing on purpose. Only some types have it.
    let _ = message.try_set_field_by_name("ids_hidden", Value::Bool(true));
}

#[cfg(test)]
mod tests {
    use carillon_proto::json::{self, CONTRACT};
    use serde_json::json;

    use super::*;

    fn redacted(
        name: &str,
        value: serde_json::Value,
        redact: impl Fn(&mut DynamicMessage),
    ) -> String {
        let kind = CONTRACT.get_message_by_name(name).expect("a type");
        let mut message = DynamicMessage::deserialize(kind, value).expect("a message");
        redact(&mut message);
        String::from_utf8(json::write(&message).expect("JSON")).expect("text")
    }

    #[test]
    fn dead_letters_keep_only_ids_and_numbers() {
        let message = json!({"conversation_id": "team", "seq": 7, "content": {"text": "secret"}});
        let update = json!({"system": {"updated": {"update": {"announcement": "secret"}}}});
        let push = json!({"user_id": "bob", "webhook_token": "secret", "payload": "secretAA"});
        let letters = json!({"events": [
            {"event": {"id": "e1", "message_created": message}},
            {"event": {"message_created": update}},
            {"event": {"notification_created": push}},
        ]});
        let hide = |message: &mut DynamicMessage| hide_content(message, &|_| false);
        let shown = redacted("carillon.v1.ListDeadLettersResponse", letters, hide);
        assert!(!shown.contains("secret"), "{shown}");
        for kept in ["e1", "team", "bob", "7"] {
            assert!(shown.contains(kept), "{shown}");
        }
    }

    #[test]
    fn previews_remain_only_in_open_conversations() {
        let row = |id: &str, text: &str| {
            let message = json!({"content": {"text": text}});
            json!({"conversation_id": id, "last_message": message})
        };
        let list = json!({"conversations": [row("open", "help"), row("team", "secret")]});
        let hide = |message: &mut DynamicMessage| hide_content(message, &|id| id == "open");
        let shown = redacted("carillon.v1.ListConversationsResponse", list, hide);
        assert!(
            shown.contains("help") && !shown.contains("secret"),
            "{shown}"
        );
    }

    #[test]
    fn groups_keep_their_names_but_not_what_only_members_read() {
        let group = json!({
            "name": "Team", "announcement": "a", "attributes": {"b": "c"}, "invite_code": "d",
        });
        let hide = |message: &mut DynamicMessage| hide_content(message, &|_| false);
        let shown = redacted("carillon.v1.Conversation", group, hide);
        assert_eq!(shown, r#"{"name":"Team"}"#);
    }

    #[test]
    fn viewers_get_no_chat_ids() {
        let cluster = json!({"cluster_id": "c1", "canary": {"node_id": 2, "users": ["secret"]}});
        let shown = redacted(
            "carillon.admin.v1.GetClusterResponse",
            cluster,
            hide_chat_ids,
        );
        assert_eq!(shown, r#"{"cluster_id":"c1","canary":{"node_id":2}}"#);
        let rules = json!({"rules": [{"name": "big", "conversation_id": "secret"}]});
        let shown = redacted("carillon.admin.v1.ClusterSettings", rules, hide_chat_ids);
        assert_eq!(shown, r#"{"rules":[{"name":"big"}]}"#);
    }

    #[test]
    fn closed_types_exist() {
        for name in CLOSED_TYPES.into_iter().chain([CONTENT]) {
            assert!(CONTRACT.get_message_by_name(name).is_some(), "{name}");
        }
    }
}
