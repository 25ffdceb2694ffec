//! Queries on reactions and pins.

use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::ConversationKeys;
use crate::page::Page;
use crate::records::{AnnotationRecord, MessageAnnotations};
use crate::timeline::annotations::Reaction;
use crate::view::ReadView;

/// The annotations of a message; none if it has never changed, or is deleted.
pub fn annotations(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
) -> Option<MessageAnnotations> {
    let keys = ConversationKeys::new(conversation);
    keys.annotations().get(view, seq)
}

/// The reactions of a user to a message. Those to a deleted message may remain for a while.
pub fn own_reactions(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
    user: &UserId,
) -> Vec<Reaction> {
    let own = ConversationKeys::new(conversation).own_reactions(seq);
    own.get(view, user).unwrap_or_default().reactions
}

/// Reads at most `limit` members with this reaction to a message, by user id, after `after`.
pub fn reactions_page(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
    reaction: &Reaction,
    after: Option<&UserId>,
    limit: usize,
) -> Page<AnnotationRecord, UserId> {
    let members = ConversationKeys::new(conversation).reactions(seq, reaction);
    let range = members.after(after);
    range.page(view, limit, |entry| Some(entry.record()))
}

/// The pinned messages of a conversation, newest message first.
pub fn pins(view: &impl ReadView, conversation: &ConversationId) -> Vec<(Seq, AnnotationRecord)> {
    let pins = ConversationKeys::new(conversation).pins().all();
    pins.reversed(true).records(view, usize::MAX)
}
