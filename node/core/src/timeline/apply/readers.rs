//! The state that a conversation stores for each reader: the read position that others see, and the
//! messages that the reader has hidden.
//!
//! A message may expire some time after its first read, and *awaits readers* until then. So a user
//! who hides receipts still reports reads, as *private* ones. Hidden messages are in bitmaps,
//! called *blocks*. A *large* group delivers to no inbox, and `head.resized_seq` is the entry that
//! last made the group large or small.
//!
//! Invariant: a reader's positions never go back.
//!
//! A *room* and a *broadcast* have no list of members. A *visitor* is in a room although no member
//! has added them. A user's *row* is the conversation's entry in their list, with the unread count.

use super::entries::{current_member, delivered_through};
use super::revisions::revise_record;
use crate::apply::{Apply, ApplyContext, HIDDEN_MAX, SideEffect};
use crate::command::{HideMessages, UpdateReceipt};
use crate::error::CommandError;
use crate::groups::apply::large_groups;
use crate::ids::{Seq, UserId};
use crate::jobs::timers::Expiry;
use crate::keys::ConversationKeys;
use crate::kinds;
use crate::records::{ConversationHead, Expires, ReaderRecord, SeqBlock};
use crate::reply::MessagesHidden;
use crate::threads::apply::triggers as thread_triggers;
use crate::view::View;

impl Apply for UpdateReceipt {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let UpdateReceipt {
            conversation,
            user,
            seq,
            is_private,
        } = self;
        let keys = ConversationKeys::new(&conversation);
        let mut head = keys.head().get(view).unwrap_or_default();
        let member = current_member(view, &keys, &head, &user)?;
        if !kinds::stores_receipts(&head) {
            return Ok(());
        }
        if seq > head.last_seq {
            return Err(CommandError::SeqBeyondEnd { end: head.last_seq });
        }

        let key = keys.readers().key(&user);
        let mut reader = key.get(view).unwrap_or_default();
        // The first entry that this read covers for the first time.
        let first = reader.read_seq.max(reader.private_read_seq).next();
        // A member has not read the messages that they may not see.
        let first = first.max(member.sees_from(head.rules));
        let starts_expiries = head.awaiting_readers > 0 && first <= seq;

        // No other user sees a private read, so it is stored only if it starts the expiry of messages.
        if !is_private && seq > reader.read_seq {
            reader.read_seq = seq;
        } else if is_private && starts_expiries {
            reader.private_read_seq = seq;
        } else {
            return Ok(());
        }
        cx.save(view, &key, &reader);
        if starts_expiries {
            begin_expiry(view, cx, &keys, &mut head, &user, (first, seq));
        }
        Ok(())
    }
}

/// Starts the expiry of the messages from `first` to `last` that waited for a reader. There are at
/// most [`crate::jobs::timers::AWAITING_READERS_MAX`]. A sender's own read starts nothing. Earlier
/// reads have started all other messages before `first`.
fn begin_expiry(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    head: &mut ConversationHead,
    reader: &UserId,
    (first, last): (Seq, Seq),
) {
    let waiting = keys.awaiting_readers().between(first, last);
    let before = head.awaiting_readers;
    for seq in waiting.ids(view, usize::MAX) {
        let message = keys.messages().get(view, seq);
        let Some(mut message) = message.filter(|message| message.sender != *reader) else {
            continue;
        };
        let Some(Expires::AfterRead(after_s)) = message.expires else {
            continue;
        };
        let expiry = Expiry {
            after_s,
            starts_on_read: true,
        };
        let at = expiry.ends(cx.at);
        message.expires = Some(Expires::At(at));
        message.changes_mut().revision = revise_record(view, cx, keys, head, seq);
        cx.save(view, &keys.messages().key(seq), &message);
        cx.set_job(view, &keys.expiring(at, seq));
        view.delete(&keys.awaiting_readers().key(seq));
        head.awaiting_readers -= 1;
    }
    if head.awaiting_readers != before {
        cx.save(view, &keys.head(), head);
        cx.side_effect = Some(SideEffect::Revised {
            conversation: keys.conversation(),
            revision: head.revision,
            reactor: None,
        });
    }
}

impl Apply for HideMessages {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<MessagesHidden, CommandError> {
        let HideMessages {
            conversation,
            user,
            mut seqs,
            through,
        } = self;
        let keys = ConversationKeys::new(&conversation);
        let head = keys.head().get(view);
        let head = head.ok_or(CommandError::ConversationNotFound)?;
        let member = current_member(view, &keys, &head, &user)?;
        if head.is_room && member.is_visitor() {
            // Visitors have no conversation list, so they have no use for hidden messages.
            return Err(CommandError::NotAMember);
        }
        let exist = |seq: &Seq| (Seq(1)..=head.last_seq).contains(seq);
        if seqs.len() > HIDDEN_MAX || !seqs.iter().all(exist) {
            return Err(CommandError::MessageNotFound);
        }
        // Until the group's return to small is delivered, the user's row cannot tell that a later
        // message will arrive in the inbox. That message would stay unread.
        let is_for_inbox = |seq: &Seq| !head.is_large && *seq > head.resized_seq;
        if seqs.iter().any(is_for_inbox) && delivered_through(view, &keys, &head) < head.resized_seq
        {
            return Err(CommandError::NotDeliveredYet);
        }

        seqs.sort_unstable();
        for seqs in seqs.chunk_by(|a, b| SeqBlock::of(*a) == SeqBlock::of(*b)) {
            let key = keys.hidden(&user).key(SeqBlock::of(seqs[0]));
            // Before it begins a new block, this deletes the user's blocks of entries that the
            // retention has removed. The retention would have to scan the blocks of all users.
            large_groups::delete_trimmed_blocks(view, &head, keys.hidden(&user), &key);
            let mut block = key.get(view).unwrap_or_default();
            let before = block.clone();
            for seq in seqs {
                block.add(*seq);
            }
            if block != before {
                cx.save(view, &key, &block);
            }
        }

        // Besides the single `seqs`, the command hides all entries through this one.
        let through = through.min(head.last_seq);
        let key = keys.readers().key(&user);
        let before = key.get(view).unwrap_or_default();
        let reader = ReaderRecord {
            hidden_through: before.hidden_through.max(through),
            // Tells reads whether the user has any blocks.
            hides: before.hides || !seqs.is_empty(),
            ..before
        };
        if reader != before {
            cx.save(view, &key, &reader);
        }

        // A user who hides the root of a thread loses access to that thread.
        let is_joined = |root: &Seq| keys.joined_threads(&user).get(view, root).is_some();
        if head.has_threads && (through > before.hidden_through || seqs.iter().any(is_joined)) {
            thread_triggers::plan_check(view, cx, &conversation, Some(&user));
        }
        let last = seqs.last().copied().unwrap_or_default();
        Ok(MessagesHidden {
            through: through.max(last),
        })
    }
}
