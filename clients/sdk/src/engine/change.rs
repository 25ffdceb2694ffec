//! What an outbox entry does to a message or a row before the cluster reports it. Applying an entry
//! twice is the same as applying it once, because the report may come before the response.
//!
//! An outbox entry is a write of the user that the cluster has not confirmed. A row is one
//! conversation in the user's list. Views apply the entries on top of the stored data, so that the
//! user sees a change at once.

use carillon_proto::v1;
use carillon_proto::v1::message::Body;

use crate::store::{Action, OutboxEntry, StoredRow};

/// Returns the position of the message that an action changes.
pub(super) fn target(action: &Action) -> Option<u64> {
    match action {
        Action::Edit { seq, .. }
        | Action::Delete { seq }
        | Action::React { seq, .. }
        | Action::Unreact { seq, .. } => Some(*seq),
        Action::Send(_) | Action::MarkRead { .. } | Action::Draft { .. } => None,
    }
}

/// Whether an action changes the user's state of a conversation.
pub(super) fn is_state(action: &Action) -> bool {
    matches!(action, Action::MarkRead { .. } | Action::Draft { .. })
}

/// Applies an edit, a deletion or a reaction, if the entry is for this message.
pub(super) fn apply_to_message(entry: &OutboxEntry, user: &str, message: &mut v1::Message) {
    if target(&entry.action) != Some(message.seq) || message.content().is_none() {
        return;
    }
    match &entry.action {
        // If the contents are equal, the report may have come, and its edit time must stay.
        Action::Edit { content, .. } if message.content() != Some(content) => {
            message.body = Some(Body::Content(content.clone()));
            message.edited_at_ms = entry.written_at_ms;
        }
        Action::Delete { .. } => {
            let reason = if message.sender_id == user {
                v1::deletion::Reason::Sender
            } else {
                v1::deletion::Reason::Moderator
            };
            message.body = Some(Body::Deletion(v1::Deletion {
                reason: reason.into(),
                actor_id: user.to_owned(),
                deleted_at_ms: entry.written_at_ms,
            }));
            if let Some(annotations) = &mut message.annotations {
                annotations.pinned = false;
                annotations.reactions.clear();
            }
        }
        Action::React { reaction, .. } => set_reaction(message, reaction, true),
        Action::Unreact { reaction, .. } => set_reaction(message, reaction, false),
        _ => {}
    }
}

fn set_reaction(message: &mut v1::Message, name: &str, own: bool) {
    let reactions = &mut message.annotations.get_or_insert_default().reactions;
    match reactions
        .iter_mut()
        .find(|known| is_same_reaction(&known.reaction, name))
    {
        Some(known) if known.own() == own => {}
        Some(known) => {
            known.own = Some(own);
            known.count = known.count.saturating_add_signed(if own { 1 } else { -1 });
        }
        None => reactions.push(v1::Reaction {
            reaction: name.to_owned(),
            count: own.into(),
            own: Some(own),
        }),
    }
    // This also removes what the last arm adds for the deletion of an unknown reaction.
    reactions.retain(|reaction| reaction.count > 0);
}

/// Marks a reaction as the user's own or not, in a message whose count has the change already. The
/// cluster's report of that change may lack `own`.
pub(super) fn set_own(action: &Action, message: &mut v1::Message) {
    let (name, own) = match action {
        Action::React { reaction, .. } => (reaction, true),
        Action::Unreact { reaction, .. } => (reaction, false),
        _ => return,
    };
    let reactions = message
        .annotations
        .iter_mut()
        .flat_map(|all| &mut all.reactions);
    for known in reactions.filter(|known| is_same_reaction(&known.reaction, name)) {
        known.own = Some(own);
    }
}

/// Compares two reactions without their variation selectors, as the cluster does.
/// They only choose between the text form and the emoji form of the same character.
fn is_same_reaction(one: &str, other: &str) -> bool {
    let is_kept = |character: &char| !matches!(character, '\u{fe0e}' | '\u{fe0f}');
    one.chars()
        .filter(is_kept)
        .eq(other.chars().filter(is_kept))
}

/// Applies a read position or a draft.
pub(super) fn apply_to_row(entry: &OutboxEntry, row: &mut StoredRow) {
    let state = &mut row.state;
    match &entry.action {
        Action::MarkRead { seq } => {
            state.marked_unread = false;
            if *seq > state.read_seq {
                // An upper bound: the cluster reports the exact counts.
                let newest = row.summary.last_message.as_ref().map_or(0, |last| last.seq);
                let later = u32::try_from(newest.saturating_sub(*seq)).unwrap_or(u32::MAX);
                state.read_seq = *seq;
                state.unread = state.unread.min(later);
                state.mentions = state.mentions.min(later);
            }
            // Each read ends a mention in the root of a thread, which is no unread message.
            state.mentions = state.mentions.min(state.unread);
        }
        Action::Draft { text } => {
            state.draft = (!text.is_empty()).then(|| v1::Draft {
                text: text.clone(),
                // The SDK sends only the text of a draft, so the cluster's copy has no reply
                // either.
                reply_to_seq: 0,
                updated_at_ms: entry.written_at_ms,
            });
        }
        _ => {}
    }
}
