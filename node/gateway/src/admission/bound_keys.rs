//! The calls that an API key may make if it is bound to users or conversations, and the
//! conversations of an agent in the console.
//!
//! Invariant: such a key is denied each call that this module does not know to stay within its
//! lists. So a new call is denied until it is added here, or has a field `conversation_id` in `Chat`.
//!
//! Has no state.

use carillon_auth::caller::{AuthorizationError, Caller};
use carillon_auth::keys::ApiKey;
use carillon_base::error::Failure;
use carillon_base::security::denied;
use carillon_proto::methods::Method;
use carillon_proto::v1;
use prost::{Message as _, Name as _};

/// The requests of `Chat` that name no conversation, and that a bot needs in its conversations.
const WITHOUT_CONVERSATION: [&str; 3] = [
    v1::CreateUploadRequest::NAME,
    v1::GetMediaUrlsRequest::NAME,
    v1::GetProfilesRequest::NAME,
];

/// The requests with which an agent in the console looks at their team. They return no messages.
const ABOUT_TEAMS: [&str; 2] = [
    v1::GetConversationRequest::NAME,
    v1::ListMembersRequest::NAME,
];

/// Checks the conversation of a call or a frame, if the caller is an agent in the console.
pub(crate) fn check_agent(caller: &Caller, conversation_id: &[u8]) -> Result<(), Failure> {
    if !matches!(caller, Caller::Console(_)) {
        return Ok(());
    }
    let id = std::str::from_utf8(conversation_id).unwrap_or_default();
    let allowed = caller.may_use_conversation(Some(id));
    allowed.map_err(|why| denied(&why))
}

/// Checks the conversation of a call of `Chat`. Its user is checked before it is decoded.
pub(crate) fn check_chat_call(
    caller: &Caller,
    method: &Method,
    conversation: Option<&str>,
) -> Result<(), Failure> {
    let request = method.descriptor().input();
    if let Some(id) = conversation
        && !ABOUT_TEAMS.contains(&request.name())
    {
        check_agent(caller, id.as_bytes())?;
    }
    if caller.bound_key().is_none() || WITHOUT_CONVERSATION.contains(&request.name()) {
        return Ok(());
    }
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

fn names_subjects(key: &ApiKey, method: &Method, encoded: &[u8]) -> Result<(), AuthorizationError> {
    macro_rules! check {
        ($($name:ident: $($kind:ident)|+ => $check:expr;)+) => {
            $($(if method.descriptor().input().name() == v1::$kind::NAME
                && let Ok($name) = v1::$kind::decode(encoded)
            {
                return $check;
            })+)+
        };
    }
    check! {
        one: BanUserRequest | ReactivateUserRequest | DeleteUserRequest | SignOutUserRequest
            | RevokeTokensRequest | TestPushTargetsRequest
            => key.names_user(&one.user_id);
        many: GetUsersRequest | SendNotificationRequest
            => many.user_ids.iter().try_for_each(|id| key.names_user(id));
        update: UpdateUsersRequest
            => update.users.iter().try_for_each(|user| key.names_user(&user.user_id));
        within: SearchRequest | ImportMessagesRequest | ImportAnnotationsRequest
            => key.names_conversation(&within.conversation_id);
        inspected: InspectUserRequest => key.names_user(&inspected.user_id);
        inspected: InspectConversationRequest => key.names_conversation(&inspected.conversation_id);
        // The answer has the recipient's devices, and the sender's restriction.
        asked: ExplainDeliveryRequest => key.names_conversation(&asked.conversation_id)
            .and_then(|()| key.names_user(&asked.user_id))
            .and_then(|()| match asked.sender_id.as_str() {
                "" => Ok(()),
                sender => key.names_user(sender),
            });
    }
    Err(key.bound("this call cannot be limited to its users and conversations"))
}
