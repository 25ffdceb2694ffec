//! A timeline entry as the application backend gets it in the event `message_created`.

use carillon_core::records::MessageRecord;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, Seq, read};
use carillon_proto::v1;

use crate::convert;

/// Converts an entry. One about an edit or a deletion gets the changed message, as it is now.
pub fn with_changed_message(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
    record: MessageRecord,
) -> v1::Message {
    let change = record.changed;
    let mut entry = convert::message(conversation, seq, record);
    if let Some(change) = change
        && let Some(changed) = read::unrestricted::message(view, conversation, change.seq)
        && !changed.is_withheld
    {
        let changed = convert::annotated_message(view, conversation, change.seq, changed);
        convert::embed(&mut entry, changed);
    }
    entry
}
