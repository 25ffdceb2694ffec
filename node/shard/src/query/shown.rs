//! Converts stored timeline entries into the messages that one user, the [`Reader`], sees. An entry may
//! be hidden from the user, or *concealed*: shown without the members whom it names.
//!
//! A hidden entry becomes a placeholder with its seq, so the client sees no gap. *Annotations* are
//! a message's reactions, pin and summary of replies. A *thread* has the replies to one message,
//! its *root*.

use carillon_api::concealment::ConcealedEntry;
use carillon_api::convert;
use carillon_core::read::{self, Reader, Visibility};
use carillon_core::records::MessageRecord;
use carillon_core::view::ReadView;
use carillon_core::{MessageId, Seq};
use carillon_proto::v1::{self, deletion};

use crate::invitees;

/// Converts an entry of the reader's timeline or feed.
pub(super) fn message(
    reader: &mut Reader<'_, impl ReadView>,
    seq: Seq,
    entry: MessageRecord,
) -> v1::Message {
    let visibility = reader.visibility(seq, &entry);
    with_visibility(reader, seq, entry, visibility)
}

/// Reads an entry of the reader's inbox. A former member gets no reactions, pin and replies.
pub(super) fn delivered(
    reader: &mut Reader<'_, impl ReadView>,
    seq: Seq,
) -> Option<(MessageId, v1::Message)> {
    let (entry, visibility) = reader.delivered(seq)?;
    let (id, changed) = (entry.message_id, reader.changed_by(&entry));
    let mut shown = with_visibility(reader, seq, entry, visibility);
    // An invited user cannot read the timeline, and gets the invitation only here. They must not
    // learn who else was invited.
    invitees::hide_others(&mut shown, reader.user());
    // Annotations are current, so they would show what has happened since the user left. `may_read`
    // comes last, so that it reads the state only if there is something to hide.
    shown.annotations.take_if(|all| {
        (all.pinned || !all.reactions.is_empty() || all.thread.is_some()) && !reader.may_read(seq)
    });
    // An entry about an edit or a deletion carries the changed message.
    if let Some((seq, changed)) = changed {
        convert::embed(&mut shown, message(reader, seq, changed));
    }
    Some((id, shown))
}

/// Reads the root of the reader's thread; none for other conversations, and without access.
pub(super) fn root(reader: &Reader<'_, impl ReadView>) -> Option<Box<v1::Message>> {
    let (parent, seq) = reader.conversation().root()?;
    let mut reader = reader.beside(&parent);
    let entry = reader.timeline().ok()?.entry(seq);
    Some(Box::new(match entry {
        Some(entry) => message(&mut reader, seq, entry),
        None if reader.has_hidden(seq) => convert::hidden_message(&parent, seq),
        // The thread has outlived its root, which the parent's retention has removed.
        None => convert::removed_message(parent.as_str(), seq, deletion::Reason::Retention),
    }))
}

fn with_visibility(
    reader: &Reader<'_, impl ReadView>,
    seq: Seq,
    entry: MessageRecord,
    visibility: Visibility,
) -> v1::Message {
    let whole =
        |entry| convert::annotated_message(reader.view(), reader.conversation(), seq, entry);
    match visibility {
        Visibility::Hidden => v1::Message {
            unlisted: entry.is_unlisted,
            ..convert::hidden_message(reader.conversation(), seq)
        },
        Visibility::Concealed => ConcealedEntry::of(whole(entry)).for_reader(reader.user()),
        Visibility::Whole => {
            let mut shown = whole(entry);
            let own = own_reactions(reader, &shown);
            let reactions = shown
                .annotations
                .iter_mut()
                .flat_map(|all| &mut all.reactions);
            for (reaction, is_own) in reactions.zip(own) {
                reaction.own = Some(is_own);
            }
            shown
        }
    }
}

/// For each reaction to a message, whether the user has it.
pub(super) fn own_reactions(
    reader: &Reader<'_, impl ReadView>,
    message: &v1::Message,
) -> Vec<bool> {
    if message.reactions().is_empty() {
        return Vec::new();
    }
    let own = read::own_reactions(
        reader.view(),
        reader.conversation(),
        Seq(message.seq),
        reader.user(),
    );
    let has = |shown: &v1::Reaction| own.iter().any(|own| own.as_str() == shown.reaction);
    message.reactions().iter().map(has).collect()
}
