//! Checks the calls of callers who are limited to some users or conversations.
//!
//! An API key is "bound" if its entry lists `users` or `conversations`. An agent in the console is
//! limited to support conversations.
//!
//! A method's *policy* is declared in the protobuf contract. Its `subjects` are the request's
//! fields with ids that a key must list. Its `exempt` names callers whose limit does not apply:
//! bound keys for calls that a bot needs, or agents who look at their team.
//!
//! Invariant: a bound key is denied each call that is not known to stay within its lists. So a new
//! call is denied unless its policy allows it, or it has a field `conversation_id` in `Chat`.
//!
//! Has no state.

use carillon_api::error::Failure;
use carillon_auth::api_keys::ApiKey;
use carillon_auth::caller::{AuthorizationError, Caller};
use carillon_ports::security::denied;
use carillon_proto::methods::Method;
use carillon_proto::policy::Exempt;
use prost_reflect::{DynamicMessage, Value};

const NOT_LIMITED: &str = "this call cannot be limited to its users and conversations";

/// Checks the conversation of a call or a frame, if the caller is an agent in the console.
pub(crate) fn check_agent(caller: &Caller, conversation_id: &[u8]) -> Result<(), Failure> {
    if !matches!(caller, Caller::Console(_)) {
        return Ok(());
    }
    // Invalid text becomes the empty id, which is no support conversation.
    let id = std::str::from_utf8(conversation_id).unwrap_or_default();
    let allowed = caller.may_use_conversation(Some(id));
    allowed.map_err(|why| denied(&why))
}

/// Checks the conversation of a call of `Chat`. The dispatcher has checked the call's user already.
/// A key that lists only users passes, because the shard checks that user's memberships.
pub(crate) fn check_chat_call(
    caller: &Caller,
    method: &Method,
    conversation: Option<&str>,
) -> Result<(), Failure> {
    let exempt = method.policy().exempt;
    if let Some(id) = conversation
        && exempt != Exempt::Agents
    {
        check_agent(caller, id.as_bytes())?;
    }
    if caller.bound_key().is_none() || exempt == Exempt::BoundKeys {
        return Ok(());
    }
    // A key with a list of conversations is also denied a call that names none.
    caller
        .may_use_conversation(conversation)
        .map_err(|why| denied(&why))
}

/// Checks a call that acts as no user: one of `Backend` or `Moderation`. No membership limits such a
/// call, so the key must name its users or its conversation.
pub(crate) fn check_backend_call(
    caller: &Caller,
    method: &Method,
    encoded: &[u8],
) -> Result<(), Failure> {
    match caller.bound_key() {
        Some(key) => names_subjects(key, method, encoded).map_err(|why| denied(&why)),
        None => Ok(()),
    }
}

/// Checks all `subjects` of a method. Denies a method without any, and a request that does not
/// decode.
fn names_subjects(key: &ApiKey, method: &Method, encoded: &[u8]) -> Result<(), AuthorizationError> {
    let subjects = method.policy().subjects;
    match DynamicMessage::decode(method.descriptor().input(), encoded) {
        Ok(request) if !subjects.is_empty() => subjects
            .iter()
            .try_for_each(|path| names_field(key, &request, path)),
        _ => Err(key.bound(NOT_LIMITED)),
    }
}

/// Checks that the key names each id at `path`, which is one of the `subjects` in the method's
/// policy. Dots separate nested fields, and a field that ends with `?` may be empty.
fn names_field(
    key: &ApiKey,
    message: &DynamicMessage,
    path: &str,
) -> Result<(), AuthorizationError> {
    let (name, rest) = path.split_once('.').unwrap_or((path, ""));
    let field = name.trim_end_matches('?');
    let value = message
        .get_field_by_name(field)
        .ok_or_else(|| key.bound(NOT_LIMITED))?;

    // An empty list names no id, and passes. A string counts as a user id unless its field is
    // `conversation_id`. A key that lacks the list for that kind of id is denied.
    let items = value.as_list().unwrap_or(std::slice::from_ref(&*value));
    items.iter().try_for_each(|item| match item {
        Value::Message(part) => names_field(key, part, rest),
        Value::String(id) if id.is_empty() && name.ends_with('?') => Ok(()),
        Value::String(id) if field == "conversation_id" => key.names_conversation(id),
        Value::String(id) => key.names_user(id),
        _ => Err(key.bound(NOT_LIMITED)),
    })
}

#[cfg(test)]
mod tests {
    use carillon_auth::api_keys::{self, ApiKeys};
    use prost::Message as _;
    use serde_json::json;

    use super::*;

    #[test]
    fn bound_key_must_list_each_subject() {
        let scope = api_keys::Scope::parse("chat.read").expect("a scope");
        let (secret, entry) = api_keys::make("shop", &[scope]).expect("a key");
        let file = format!("{entry}\nusers = ['bot']\nconversations = ['shop']\n");
        let all = ApiKeys::parse(&file).expect("a valid file");
        let key = all.find(&secret).expect("the key");
        let allows = |name: &str, body: serde_json::Value| {
            let method = Method::at(&format!("/carillon.v1.Backend/{name}")).expect("a method");
            let request = DynamicMessage::deserialize(method.descriptor().input(), body);
            names_subjects(key, method, &request.expect("a request").encode_to_vec()).is_ok()
        };
        for (user, expected) in [("bot", true), ("bob", false), ("", false)] {
            let body = json!({"users": [{"user_id": "bot"}, {"user_id": user}]});
            assert_eq!(allows("UpdateUsers", body), expected, "{user}");
        }
        for (sender, expected) in [("bot", true), ("bob", false), ("", true)] {
            let body = json!({"conversation_id": "shop", "user_id": "bot", "sender_id": sender});
            assert_eq!(allows("ExplainDelivery", body), expected, "{sender}");
        }
        assert!(!allows("ExplainDelivery", json!({"user_id": "bot"})));
        assert!(!allows("SearchUsers", json!({})));
    }
}
