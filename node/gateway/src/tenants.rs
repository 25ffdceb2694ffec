//! Keeps each call and frame within the tenant of its user (decision 0158). A tenant is a prefix of
//! ids: with the separator `.`, the user `acme.ann` may name only ids that begin with `acme.`.
//!
//! It walks the encoded request with the method's descriptor. So a new call is checked without any
//! code of its own.
//!
//! The check reads only the request, so its answer does not tell whether an id exists. It finds the
//! ids by the names of their fields, at any depth.
//!
//! Invariant: a call of `Chat` is denied if it has a text in a field that [`Field::named`] does not
//! know. A new frame does not compile until [`check_frame`] has it.
//!
//! Has no state.

use std::sync::LazyLock;

use carillon_api::error::{Failure, Reason};
use carillon_core::UserId;
use carillon_core::tenants::{TENANT_BYTES_MAX, Tenancy, Tenant, ids_in};
use carillon_proto::json;
use carillon_proto::methods::Method;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{Kind, MessageDescriptor};

use crate::session::frames::Frame;

/// Maximum depth of a request. prost rejects deeper ones.
const DEPTH_MAX: u32 = 100;

/// The fields that may name the sender of a broadcast, who can be of another tenant. A *broadcast*
/// is a conversation that reaches all users. These fields are not checked here, for the reason
/// above each.
const SENDER_FIELDS: [&str; 3] = [
    // The call returns empty profiles for other tenants.
    "carillon.v1.GetProfilesRequest.user_ids",
    // The call checks it, except for the messages of a broadcast.
    "carillon.v1.CreateReportRequest.user_id",
    // No node reads or reaches this user.
    "carillon.v1.ForwardedMessage.sender_id",
];

/// The field that the intake, which validates contents, removes from a request before any code
/// reads it. So its ids need no check.
pub(crate) const ORIGINAL_FIELD: &str = "carillon.v1.Repost.original";

static CONTENT: LazyLock<MessageDescriptor> = LazyLock::new(|| json::descriptor("Content"));

/// What a text field of a request names.
#[derive(Clone, Copy, PartialEq)]
enum Field {
    Conversation,
    /// A user, a group or a support team.
    Id,
    /// Nothing that selects the data of a tenant.
    Other,
}

impl Field {
    /// `None` for an unknown name. Such a field might hold an id, so a call of `Chat` must leave it
    /// empty.
    fn named(name: &str) -> Option<Field> {
        Some(match name {
            "conversation_id" | "conversation_ids" => Field::Conversation,
            "user_id" | "user_ids" | "member_id" | "member_ids" | "mentioned_user_ids"
            | "sender_id" | "agent_id" | "new_owner_id" | "team_id" | "support_team_ids"
            | "group_id" => Field::Id,
            // These select only within the user's own lists, or within a checked conversation.
            "page_token" | "changed_after" | "query" | "invite_code" | "client_message_id"
            | "request_id" | "device_id" => Field::Other,
            // The address of a file has no tenant. Its references decide who may use it.
            "url" | "urls" | "avatar_url" | "preview_url" => Field::Other,
            "address" | "announcement" | "app_id" | "code_language" | "comment" | "description"
            | "equals" | "fallback" | "fid" | "gt" | "gte" | "history_generation" | "key"
            | "link_url" | "lt" | "lte" | "message" | "mime_type" | "name" | "nickname"
            | "order_attribute" | "pack_id" | "prefix" | "reaction" | "scheme" | "site_name"
            | "status" | "sticker_id" | "tags" | "text" | "time_zone" | "title" | "token"
            | "type" | "value" | "web_push_url" | "webhook_token" | "words" => Field::Other,
            _ => return None,
        })
    }
}

/// The tenant of a user id or a group id. Rejects `acme.*`, which looks like all users of a tenant.
pub(crate) fn tenant_of(tenancy: Tenancy, id: &str) -> Result<Tenant<'_>, Failure> {
    let tenant = tenancy.tenant_of(id).ok_or_else(|| {
        let separator = tenancy.separator().unwrap_or_default();
        let message = format!(
            "the id {id} has no tenant; begin it like acme{separator}, with 1 to \
             {TENANT_BYTES_MAX} characters of a group id before the first '{separator}'"
        );
        Failure::new(Reason::InvalidId, message).with("field", "tenant")
    })?;
    if tenancy.separator().is_some() && id.strip_prefix(tenant.prefix()) == Some("*") {
        let message = format!(
            "{id} is a pattern, but this call needs one id; for a whole tenant, use the calls \
             UpdateTenant and EraseTenant of carillon.v1.Backend"
        );
        return Err(Failure::new(Reason::InvalidId, message).with("field", "tenant"));
    }
    Ok(tenant)
}

/// Checks the user of a call of `Chat`, and all ids in its request.
pub(crate) fn check_chat_call(
    tenancy: Tenancy,
    user: &UserId,
    method: &Method,
    encoded: &[u8],
) -> Result<(), Failure> {
    check_for(tenancy, user, |tenant| {
        check_message(tenant, &method.descriptor().input(), encoded)
    })
}

/// Checks the ids in a valid content.
pub(crate) fn check_content(
    tenancy: Tenancy,
    user: &UserId,
    encoded: &[u8],
) -> Result<(), Failure> {
    check_for(tenancy, user, |tenant| {
        check_message(tenant, &CONTENT, encoded)
    })
}

/// Checks the ids in a frame. The intake checks a content, after the rate limit of sends.
pub(crate) fn check_frame(tenancy: Tenancy, user: &UserId, frame: &Frame) -> Result<(), Failure> {
    check_for(tenancy, user, |tenant| {
        let one = |name, id: &String| check_field(tenant, name, id.as_bytes());
        let all = |name, ids: &[String]| ids.iter().try_for_each(|id| one(name, id));
        match frame {
            Frame::Send(send) => check_field(tenant, "conversation_id", &send.conversation_id),
            Frame::MarkRead(mark) => one("conversation_id", &mark.conversation_id),
            Frame::EphemeralEvent(event) => {
                one("conversation_id", &event.conversation_id)?;
                one("sender_id", &event.sender_id)
            }
            Frame::Watch(watch) => {
                all("conversation_ids", &watch.conversation_ids)?;
                all("user_ids", &watch.user_ids)?;
                all("support_team_ids", &watch.support_team_ids)
            }
            Frame::Hello(_)
            | Frame::Activity(_)
            | Frame::CursorAck(_)
            | Frame::Heartbeat(_)
            | Frame::RoundTrips(_) => Ok(()),
        }
    })
}

/// Checks a write of `Backend` or `Moderation`. It may span tenants, but it must not store an id
/// without one, or bring a user into the conversation of another one.
pub(crate) fn check_backend_call(
    tenancy: Tenancy,
    method: &Method,
    encoded: &[u8],
) -> Result<(), Failure> {
    if tenancy.separator().is_none() || method.is_read() {
        return Ok(());
    }

    // First pass: each id must have a tenant. It also finds the conversation's tenant, because
    // fields may come in any order.
    let (input, mut of_conversation) = (method.descriptor().input(), None);
    for_each_text(&input, encoded, 0, &mut |name, text| {
        for id in ids_of(Field::named(name), text) {
            let tenant = tenant_of(tenancy, id)?;
            if name == "conversation_id" {
                // The last one wins. The second pass compares all other ids with it, so a request
                // with conversations of two tenants fails either way.
                of_conversation = Some(tenant);
            }
        }
        Ok(())
    })?;
    for_each_text(&input, encoded, 0, &mut |name, text| {
        // Second pass: all ids must be in the conversation's tenant, if the call names one.
        // Fields with unknown names pass, because these services have fields that `Chat` lacks.
        let tenant = of_conversation.filter(|_| Field::named(name).is_some());
        tenant.map_or(Ok(()), |tenant| check_field(tenant, name, text))
    })
}

/// Runs a check with the tenant of a user, if the cluster has tenants.
fn check_for(
    tenancy: Tenancy,
    user: &UserId,
    check: impl FnOnce(Tenant<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    match tenancy.separator() {
        Some(_) => check(tenant_of(tenancy, user.as_str())?),
        None => Ok(()),
    }
}

fn check_message(
    tenant: Tenant<'_>,
    kind: &MessageDescriptor,
    encoded: &[u8],
) -> Result<(), Failure> {
    for_each_text(kind, encoded, 0, &mut |name, text| {
        check_field(tenant, name, text)
    })
}

/// Checks the ids in a field with this name.
pub(crate) fn check_field(tenant: Tenant<'_>, name: &str, text: &[u8]) -> Result<(), Failure> {
    let field = Field::named(name);
    if field.is_none() {
        let message = format!("{name} cannot be limited to a tenant; leave the field empty");
        return Err(Failure::new(Reason::NotAllowed, message));
    }
    if ids_of(field, text).all(|id| tenant.has(id)) {
        return Ok(());
    }
    let prefix = tenant.prefix();
    let message =
        format!("{name} has an id outside the tenant; use ids that begin with {prefix:?}");
    Err(Failure::new(Reason::InvalidId, message).with("field", name))
}

/// The user ids and group ids in a field. An empty field has none.
fn ids_of(field: Option<Field>, text: &[u8]) -> impl Iterator<Item = &str> {
    // Bytes that are no text become the empty id, which no tenant has.
    let text_of = |wanted| {
        let is_set = field == Some(wanted) && !text.is_empty();
        is_set.then(|| std::str::from_utf8(text).unwrap_or_default())
    };
    // A conversation id can contain several ids, such as both users of a direct conversation.
    // `ids_in` also reads the short form `@bob`, and finds none in a broadcast, which so passes.
    let in_conversation = text_of(Field::Conversation).into_iter().flat_map(ids_in);
    in_conversation.chain(text_of(Field::Id))
}

/// Passes each text of an encoded message to `visit`, with the name of its field. That includes the
/// occurrences that a decoder would overwrite. Leaves out [`SENDER_FIELDS`] and [`ORIGINAL_FIELD`].
fn for_each_text<'a>(
    kind: &MessageDescriptor,
    mut rest: &'a [u8],
    depth: u32,
    visit: &mut impl FnMut(&str, &'a [u8]) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let malformed = || {
        let message = "request is not a valid protobuf message: a field is malformed";
        Failure::new(Reason::InvalidRequest, message)
    };
    while !rest.is_empty() {
        let (number, value) = next_field(&mut rest).ok_or_else(malformed)?;
        let Some(field) = kind.get_field(number) else {
            continue;
        };
        match (field.kind(), value) {
            (Kind::String, _) if SENDER_FIELDS.contains(&field.full_name()) => {}
            (Kind::Message(_), Some(_)) if field.full_name() == ORIGINAL_FIELD => {}
            (Kind::String, Some(text)) => visit(field.name(), text)?,
            (Kind::Message(inner), Some(part)) if depth < DEPTH_MAX => {
                for_each_text(&inner, part, depth + 1, visit)?;
            }
            // prost reads a map whatever its wire type is, and would then see other fields.
            (Kind::Message(_), _) => return Err(malformed()),
            _ => {}
        }
    }
    Ok(())
}

/// Reads the number of a field, and its bytes if it has a length. None if it is malformed.
fn next_field<'a>(rest: &mut &'a [u8]) -> Option<(u32, Option<&'a [u8]>)> {
    let (number, wire_type) = decode_key(rest).ok()?;
    if wire_type != WireType::LengthDelimited {
        skip_field(wire_type, number, rest, DecodeContext::default()).ok()?;
        return Some((number, None));
    }
    let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
    Some((number, Some(rest.split_off(..length)?)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use carillon_proto::methods::CHAT;

    use super::*;

    #[test]
    fn each_text_field_of_a_call_is_known() {
        let calls = Method::all().filter(|one| one.is_of(CHAT) && one.name() != "Connect");
        let mut next = Vec::from_iter(calls.map(|method| method.descriptor().input()));
        let (mut seen, mut unknown) = (BTreeSet::new(), Vec::new());
        while let Some(message) = next.pop() {
            for field in message.fields() {
                match field.kind() {
                    _ if field.full_name() == ORIGINAL_FIELD => {}
                    Kind::Message(part) if seen.insert(part.full_name().to_owned()) => {
                        next.push(part);
                    }
                    Kind::String if Field::named(field.name()).is_none() => {
                        unknown.push(field.full_name().to_owned());
                    }
                    _ => {}
                }
            }
        }
        assert!(unknown.is_empty(), "add to Field::named: {unknown:?}");
    }

    #[test]
    fn no_encoding_hides_an_id() {
        let tenancy = Tenancy::with_separator('.').expect("a separator");
        let tenant = tenant_of(tenancy, "a.eve").expect("a tenant");
        let check = |name: &str, encoded: &[u8]| {
            check_message(tenant, &json::descriptor(name), encoded).map_err(|why| why.reason)
        };
        let send = |encoded: &[u8]| check("SendMessageRequest", encoded);
        assert_eq!(send(b"\x0a\x03a.g"), Ok(()));
        assert_eq!(send(b"\x0a\x03a.g\x0a\x03b.g"), Err(Reason::InvalidId));
        assert_eq!(send(b"\x1a\x02\x38\x00"), Err(Reason::InvalidRequest));
        assert_eq!(send(b"\x1a\x02\x2a\x03b.x"), Err(Reason::InvalidRequest));
        assert_eq!(check("Welcome", b"\x0a\x01x"), Err(Reason::NotAllowed));
    }
}
