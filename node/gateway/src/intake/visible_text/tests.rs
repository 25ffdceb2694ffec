//! Checks that each text of a request of `Chat` is classified.

use std::collections::BTreeMap;

use carillon_proto::json::{CONTRACT, descriptor};
use prost_reflect::{Kind, MessageDescriptor};

use super::*;

/// Names of fields that refer to something, in any message. They have no text of their own.
const REFERENCES: &[&str] = &[
    "agent_id",
    "client_message_id",
    "conversation_id",
    "conversation_ids",
    "device_id",
    "group_id",
    "history_generation",
    "invite_code",
    "known_digests",
    "member_id",
    "member_ids",
    "mentioned_user_ids",
    "page_token",
    "request_id",
    "sender_id",
    "stop_client_message_id",
    "support_team_ids",
    "team_id",
    "user_id",
    "user_ids",
];

/// The other fields that no other user sees as text.
const NOT_VISIBLE: &[&str] = &[
    // Only the user and the application backend see them.
    "Apns.token",
    "Draft.text",
    "Fcm.fid",
    "Fcm.token",
    "Hello.client",
    "SetPushTargetRequest.app_id",
    "SetPushTargetRequest.auth_secret",
    "SetPushTargetRequest.public_key",
    "SetPushTargetRequest.web_push_url",
    "SetPushTargetRequest.webhook_token",
    "Tags.tags",
    "UpdateContactRequest.nickname",
    "UserSettings.time_zone",
    // Only the application backend sends them, and no filter applies to it.
    "PartialMessage.status",
    "PartialMessage.text",
    // Only moderators see them.
    "CreateReportRequest.comment",
    "UnverifiedText.text",
    // They select something, and are not stored.
    "AttributeFilter.equals",
    "AttributeFilter.name",
    "AttributeFilter.prefix",
    "AttributeFilter.words",
    "AttributeRange.gt",
    "AttributeRange.gte",
    "AttributeRange.lt",
    "AttributeRange.lte",
    "DeleteReactionRequest.reaction",
    "GetMediaUrlsRequest.urls",
    "Hello.zone",
    "ListConversationsRequest.changed_after",
    "ListMembersRequest.query",
    "ListReactionsRequest.reaction",
    "RoundTrip.zone",
    "SearchConversationsRequest.query",
    "SearchProfilesRequest.query",
    "SearchPublicGroupsRequest.query",
    "SearchFilter.query",
    "SearchRequest.order_attribute",
    "SearchRequest.query",
    "SearchRequest.time_zone",
    // Only programs read them.
    "CreateUploadRequest.mime_type",
    "Encrypted.data",
    "Encrypted.scheme",
    "Media.mime_type",
    "Media.sha256",
    "Media.thumbnail",
    "Sticker.pack_id",
    "Sticker.sticker_id",
];

fn is_text(kind: &Kind) -> bool {
    match kind {
        Kind::Message(entry) if entry.is_map_entry() => {
            entry.fields().any(|field| is_text(&field.kind()))
        }
        kind => matches!(kind, Kind::String | Kind::Bytes),
    }
}

/// Adds the fields of a message and of its parts, by their names without the package.
fn add_fields(message: &MessageDescriptor, all: &mut BTreeMap<String, FieldDescriptor>) {
    for field in message.fields().filter(|_| !message.is_map_entry()) {
        if field.full_name() == crate::tenants::ORIGINAL_FIELD {
            continue;
        }
        let name = field.full_name().replace("carillon.v1.", "");
        if all.insert(name, field.clone()).is_none()
            && let Kind::Message(part) = field.kind()
        {
            add_fields(&part, all);
        }
        if let Kind::Message(entry) = field.kind()
            && field.is_map()
            && let Kind::Message(part) = entry.map_entry_value_field().kind()
        {
            add_fields(&part, all);
        }
    }
}

fn requests() -> Vec<MessageDescriptor> {
    let chat = CONTRACT.get_service_by_name(carillon_proto::methods::CHAT);
    let chat = chat.expect("a service of the contract");
    chat.methods().map(|method| method.input()).collect()
}

#[test]
fn each_text_of_a_request_is_classified() {
    let mut fields = BTreeMap::new();
    for request in requests() {
        add_fields(&request, &mut fields);
    }
    fields.retain(|_, field| is_text(&field.kind()));
    let visible = VISIBLE.iter().map(|(name, _)| name);
    for name in visible.chain(NOT_VISIBLE) {
        let is_known = fields.remove(*name).is_some();
        assert!(is_known, "{name} is listed twice, or no request has it");
    }
    fields.retain(|_, field| !REFERENCES.contains(&field.name()));
    assert!(
        fields.is_empty(),
        "add these fields to VISIBLE if other users see them, else to NOT_VISIBLE: {:?}",
        fields.keys()
    );
}

#[test]
fn each_request_with_visible_text_is_screened() {
    for request in requests() {
        let mut fields = BTreeMap::new();
        add_fields(&request, &mut fields);
        let name = request.name();
        // The stream screens its frames, and a draft its content.
        let own_steps: &[&str] = match name {
            "ClientFrame" => &["Content", "Hello"],
            "EditMessageRequest" | "ScheduleMessageRequest" | "SendMessageRequest" => &["Content"],
            _ => &[],
        };
        let mut screened = BTreeMap::new();
        for part in own_steps {
            add_fields(&descriptor(part), &mut screened);
        }
        fields.retain(|name, field| row_of(field).is_some() && !screened.contains_key(name));
        assert_eq!(
            kind_of(name).is_some(),
            !fields.is_empty(),
            "kind_of must have {name} if it has visible text: {:?}",
            fields.keys()
        );
    }
}

#[test]
fn texts_of_all_parts_are_listed_and_replaced() {
    let json = |text: &str| {
        serde_json::json!({
            "attributes": {"b": text, "a": ""},
            "mentioned_user_ids": ["bob"],
            "attachments": [
                {"forwarded": {"messages": [{"content": {"text": text}}]}},
                {"custom": {"data": "aGk="}},
                {"custom": {"data": "/w=="}},
            ],
        })
    };
    let content = |text: &str| {
        DynamicMessage::deserialize(descriptor("Content"), json(text)).expect("a content")
    };
    let (mut message, mut listed) = (content("old"), Vec::new());
    let visited = for_each_visible_text(&mut message, &mut |VisibleText { field, class, text }| {
        listed.push(format!("{field} {class:?} {text}"));
        Ok((text == "old").then(|| "new".to_owned()))
    });
    let expected = [
        "Content.text Prose old",
        "Custom.data Label hi",
        "Content.attributes Label a",
        "Content.attributes Label b",
        "Content.attributes Prose old",
    ];
    assert_eq!(visited, Ok(()));
    assert_eq!(listed, expected);
    assert_eq!(message, content("new"));
}

#[test]
fn escapes_in_custom_json_hide_no_text() {
    for (data, expected) in [
        (r#"{"a":"hi\nd\u0061rn"}"#, r#"{"a":"hi darn"}"#),
        (r#"["\u8d4c\ud83d\ude00\/"]"#, r#"["赌😀/"]"#),
        (r"[\\n \é \u000é \", r"[\n \é \u000é \"),
        (r"no JSON: \new", r"no JSON: \new"),
    ] {
        let mut custom = DynamicMessage::new(descriptor("Custom"));
        custom.set_field_by_name("data", Value::Bytes(data.into()));
        let mut listed = Vec::new();
        let visited = for_each_visible_text(&mut custom, &mut |VisibleText { text, .. }| {
            listed.push(text.to_owned());
            Ok(None)
        });
        assert_eq!(visited, Ok(()));
        assert_eq!(listed, [expected]);
    }
}

#[test]
fn user_ids_that_a_sender_can_invent_are_visible() {
    let copies = serde_json::json!([
        {"sender_id": "visit:spam.example"},
        {"sender_id": "ann", "verified": true, "content": {"text": "hi"}},
    ]);
    let json = serde_json::json!({"attachments": [
        {"forwarded": {"messages": copies}},
        {"contact": {"user_id": "jackpot"}},
    ]});
    let content: v1::Content = carillon_proto::json::from_value(json).expect("a content");
    let mut message = DynamicMessage::new(descriptor("Content"));
    message.transcode_from(&content).expect("the same type");
    let mut texts = Vec::new();
    let visited = for_each_visible_text(&mut message, &mut |visible| {
        texts.push(visible.text.to_owned());
        Ok(None)
    });
    assert!(visited.is_ok());
    assert_eq!(texts, ["visit:spam.example", "hi", "jackpot"]);
}
