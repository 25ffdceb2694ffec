//! Which requests name a `seq`. After a change of the history generation, that `seq` may name
//! another message.
//!
//! A `seq` is the position of a message in its conversation. The history generation is a text that
//! changes when the cluster may have lost data, as in a restore.
//!
//! `Caller` sends the generation with these requests, and the cluster rejects a stale one. A change
//! then fails, because it could hit the wrong message. A reply is sent again without its reference,
//! so that the user's text is not lost. The id of a thread names its root, so a message to a thread
//! counts as a change.

use bytes::Bytes;
use carillon_proto::client::Rpc;
use carillon_proto::v1;
use prost::Message as _;

use crate::ids::ConversationId;

/// Whether a request sends or schedules a message in a thread.
pub(crate) fn is_message_to_thread(path: &str, request: &Bytes) -> bool {
    let id = match path {
        v1::SendMessageRequest::PATH => {
            v1::SendMessageRequest::decode(request.clone()).map(|one| one.conversation_id)
        }
        v1::ScheduleMessageRequest::PATH => {
            v1::ScheduleMessageRequest::decode(request.clone()).map(|one| one.conversation_id)
        }
        _ => return false,
    };
    id.is_ok_and(|id| ConversationId::from(id).thread_root().is_some())
}

/// Whether a method changes something at a `seq`.
pub(crate) fn is_change_at_seq(path: &str) -> bool {
    matches!(
        path,
        v1::EditMessageRequest::PATH
            | v1::DeleteMessageRequest::PATH
            | v1::AddReactionRequest::PATH
            | v1::DeleteReactionRequest::PATH
            | v1::PinMessageRequest::PATH
            | v1::UnpinMessageRequest::PATH
            | v1::HideMessagesRequest::PATH
            | v1::MarkReadRequest::PATH
    )
}

/// If a new message or a draft is a reply, returns its request without the `reply_to_seq`.
pub(crate) fn without_reply(path: &str, request: &Bytes) -> Option<Bytes> {
    match path {
        v1::SendMessageRequest::PATH => cleared::<v1::SendMessageRequest>(request, |request| {
            Some(&mut request.content.as_mut()?.reply_to_seq)
        }),
        v1::ScheduleMessageRequest::PATH => {
            cleared::<v1::ScheduleMessageRequest>(request, |request| {
                Some(&mut request.content.as_mut()?.reply_to_seq)
            })
        }
        v1::UpdateConversationStateRequest::PATH => {
            cleared::<v1::UpdateConversationStateRequest>(request, |request| {
                Some(&mut request.draft.as_mut()?.reply_to_seq)
            })
        }
        _ => None,
    }
}

/// Returns the request with 0 in `field`, or `None` if that changes nothing.
fn cleared<R: Rpc + Default>(
    request: &Bytes,
    field: fn(&mut R) -> Option<&mut u64>,
) -> Option<Bytes> {
    let mut request = R::decode(request.clone()).ok()?;
    let seq = std::mem::take(field(&mut request)?);
    (seq != 0).then(|| request.encoded())
}
