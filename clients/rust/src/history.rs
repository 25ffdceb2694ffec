//! Which requests name a `seq`. After a change of the history generation, that `seq` may name
//! another message.

use std::any::Any;

use carillon_proto::v1;

/// Whether a request changes something at a `seq`.
pub(crate) fn is_change_at_seq(request: &dyn Any) -> bool {
    request.is::<v1::EditMessageRequest>()
        || request.is::<v1::DeleteMessageRequest>()
        || request.is::<v1::AddReactionRequest>()
        || request.is::<v1::DeleteReactionRequest>()
        || request.is::<v1::PinMessageRequest>()
        || request.is::<v1::UnpinMessageRequest>()
        || request.is::<v1::HideMessagesRequest>()
        || request.is::<v1::MarkReadRequest>()
}

/// Returns the `reply_to_seq` of a new message or a draft, if it is a reply.
pub(crate) fn reply_to_seq(request: &mut dyn Any) -> Option<&mut u64> {
    let seq = if request.is::<v1::SendMessageRequest>() {
        let request = request.downcast_mut::<v1::SendMessageRequest>()?;
        &mut request.content.as_mut()?.reply_to_seq
    } else if request.is::<v1::ScheduleMessageRequest>() {
        let request = request.downcast_mut::<v1::ScheduleMessageRequest>()?;
        &mut request.content.as_mut()?.reply_to_seq
    } else {
        let request = request.downcast_mut::<v1::UpdateConversationStateRequest>()?;
        &mut request.draft.as_mut()?.reply_to_seq
    };
    (*seq != 0).then_some(seq)
}
