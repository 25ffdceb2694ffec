//! Revisions: each change of a message gets the conversation's next one, and an index finds the
//! messages that changed after a given one.
//!
//! A device that was offline asks for the changes after the last revision that it knows. A message
//! is in the index once, under its last revision. `head.evicted_revision` is the last revision that
//! the full index has dropped. A device with an older one must read the messages again.
//!
//! The *head* is the conversation's main record. *Annotations* are what a message gains after it is
//! sent, such as a pin. They have a record of their own.
//!
//! Invariant: the index has one record for each of the [`CHANGED_MESSAGES_MAX`] most recently
//! changed messages that are not trimmed, and no others. Further changes of these evict nothing.

use super::entries::mark_active;
use crate::apply::ApplyContext;
use crate::ids::Seq;
use crate::keys::ConversationKeys;
use crate::records::{ConversationHead, MessageAnnotations, RevisionRecord};
use crate::timeline::annotations::{CHANGED_MESSAGES_MAX, Revision};
use crate::view::View;

/// Gives a message the next revision in place of `before`. The caller saves `head`.
/// `before` is the message's last revision: 0 if it has never changed, and so is not in the index.
pub(crate) fn next_revision(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    seq: Seq,
    before: Revision,
) -> Revision {
    // A message that is in the index only moves. Another one takes a free place, or the oldest one.
    if before > head.evicted_revision {
        view.delete(&keys.revisions().key(before));
    } else if head.changed_messages < CHANGED_MESSAGES_MAX {
        head.changed_messages += 1;
    } else {
        evict_oldest(view, keys, head);
    }
    head.revision.0 += 1;
    // A change counts as activity in the index that lists conversations by their last active week.
    mark_active(view, keys, head, cx.at);
    let key = keys.revisions().key(head.revision);
    cx.save(view, &key, &RevisionRecord { seq });
    head.revision
}

/// Removes the least recently changed message from the index.
fn evict_oldest(view: &mut impl View, keys: &ConversationKeys<'_>, head: &mut ConversationHead) {
    let next = Revision(head.evicted_revision.0 + 1);
    // The next revision is missing only if its message has changed again or was trimmed. So try a
    // point read first, which is much cheaper than a scan.
    let oldest = keys.revisions().get(view, next).map(|_| next);
    let oldest = oldest.or_else(|| keys.revisions().starting_at(next).ids(view, 1).pop());
    if let Some(oldest) = oldest {
        view.delete(&keys.revisions().key(oldest));
        head.evicted_revision = oldest;
    }
}

/// Saves the annotations of a changed message with the next revision. The caller saves `head`.
pub(crate) fn revise(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    seq: Seq,
    mut annotations: MessageAnnotations,
) -> Revision {
    annotations.revision = next_revision(view, cx, keys, head, seq, annotations.revision);
    cx.save(view, &keys.annotations().key(seq), &annotations);
    annotations.revision
}

/// Gives the next revision to a message whose own record changes. The caller saves the record and
/// `head`.
pub(crate) fn revise_record(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    seq: Seq,
) -> Revision {
    let annotations = MessageAnnotations {
        // The revision that `revise` is about to assign. Readers compare it with a record that they
        // have read before, to learn that their copy is outdated.
        record_revision: Revision(head.revision.0 + 1),
        ..annotations_of(view, keys, seq)
    };
    revise(view, cx, keys, head, seq, annotations)
}

/// The annotations of a message; empty if it has none.
pub(crate) fn annotations_of(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    seq: Seq,
) -> MessageAnnotations {
    keys.annotations().get(view, seq).unwrap_or_default()
}
