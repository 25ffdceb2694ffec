//! Revisions: each change of a message gets the conversation's next one, and an index finds the
//! messages that changed after a given one.
//!
//! Invariant: the index has one record for each message whose last change is among the newest
//! [`REVISIONS_MAX`], and no others.

use super::ApplyContext;
use crate::annotations::{REVISIONS_MAX, Revision};
use crate::ids::Seq;
use crate::keys::ConversationKeys;
use crate::records::{ConversationHead, MessageAnnotations, RevisionRecord};
use crate::view::View;

/// Gives a message the next revision in place of `before`. The caller saves `head`.
pub(super) fn next_revision(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    seq: Seq,
    before: Revision,
) -> Revision {
    if before > Revision(0) && head.revision.0 - before.0 < REVISIONS_MAX {
        view.delete(&keys.revisions().key(before));
    }
    head.revision.0 += 1;
    let key = keys.revisions().key(head.revision);
    cx.save(view, &key, &RevisionRecord { seq });
    if let Some(oldest @ 1..) = head.revision.0.checked_sub(REVISIONS_MAX) {
        let key = keys.revisions().key(Revision(oldest));
        if view.get(&key).is_some() {
            view.delete(&key);
        }
    }
    head.revision
}

/// Saves the annotations of a changed message with the next revision. The caller saves `head`.
pub(super) fn revise(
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
pub(super) fn revise_record(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    seq: Seq,
) -> Revision {
    let annotations = MessageAnnotations {
        record_revision: Revision(head.revision.0 + 1),
        ..annotations_of(view, keys, seq)
    };
    revise(view, cx, keys, head, seq, annotations)
}

/// The annotations of a message; empty if it has none.
pub(super) fn annotations_of(
    view: &impl View,
    keys: &ConversationKeys<'_>,
    seq: Seq,
) -> MessageAnnotations {
    keys.annotations().get(view, seq).unwrap_or_default()
}
