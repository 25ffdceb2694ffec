//! Queries for pages of messages, for their changes, and for the previews of conversation lists.
//!
//! A conversation's *timeline* numbers its entries by *seq*. A *revision* numbers the later changes
//! of its messages: edits, deletions, reactions and pins. A `Reader` decides what one user may see.
//! A *row* is one conversation in a user's list, and its *preview* is the newest message.
//! *Watchers* have the conversation on their screen.
//!
//! The gateway has prepared each `ListMessagesRequest` (`prepare` in its `unary/messages.rs`). So
//! `page_size` is within the limit, `seqs` ascend without duplicates, and a page token has become
//! `start` or `min_seq`.

use carillon_api::convert;
use carillon_api::limits::{PAGE_BYTES_MAX, PAGE_ENTRIES_MAX};
use carillon_clock::now;
use carillon_core::read::{self, PageLimit, PageQuery, PageStart, Reader};
use carillon_core::records::Side;
use carillon_core::reply::ConversationSummary;
use carillon_core::timeline::annotations::Revision;
use carillon_core::{CommandError, ConversationId, ReadView, Seq, UserId};
use carillon_proto::v1::list_messages_request::Start;
use carillon_proto::v1::{self, deletion};
use carillon_routing::query::{self, ChangesAnswer, MessageRef, MessagesByRefAnswer, WatcherView};

use super::{Answerable, QueryError, shown};

/// The maximum size of the changes in one frame. It fits into the queue of a stream.
const UPDATE_LIMIT: PageLimit = PageLimit {
    messages: PAGE_ENTRIES_MAX as usize,
    bytes: 128 << 10,
};

impl Answerable for query::Messages {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let Self {
            user,
            conversation,
            request,
        } = self;
        let mut reader = Reader::new(view, conversation, user, now()).with_preview(request.preview);
        let mut timeline = match reader.timeline() {
            // A direct conversation and the posts of a user need no creation, so they are only empty.
            Err(CommandError::ConversationNotFound)
                if conversation.is_posts() || Side::of(conversation, user).is_some() =>
            {
                // The client knows a revision that does not exist here, so its copy is invalid.
                let reset = matches!(request.start, Some(Start::ChangedAfterRevision(1..)));
                let page = v1::ListMessagesResponse {
                    first_seq: 1,
                    reset,
                    ..Default::default()
                };
                return Ok((page, None));
            }
            timeline => timeline?,
        };

        let mut page = v1::ListMessagesResponse {
            first_seq: timeline.first_seq().0,
            last_seq: timeline.last_seq().0,
            revision: timeline.revision().0,
            ..Default::default()
        };
        let limit = PageLimit {
            messages: request.page_size as usize,
            bytes: PAGE_BYTES_MAX as usize,
        };
        let min_seq = Seq(request.min_seq);

        let mut listed = |start| {
            let found = timeline.page(&PageQuery {
                start,
                limit,
                min_seq,
                without_deleted: request.without_deleted,
            });
            // The client may take this range as complete, although the page omits some entries.
            let (from, to) = found.covered.unwrap_or_default();
            (page.covered_from, page.covered_to) = (from.0, to.0);
            (found.messages, found.next.map(|next| next.seq().0))
        };

        // `next` is where the next page starts: a seq, or for changes a revision.
        let (records, next) = match &request.start {
            None => listed(PageStart::Before(Seq(u64::MAX))),
            Some(Start::BeforeSeq(seq)) => listed(PageStart::Before(Seq(*seq))),
            Some(Start::AfterSeq(seq)) => listed(PageStart::After(Seq(*seq))),
            Some(Start::AroundSeq(seq)) => listed(PageStart::Around(Seq(*seq))),
            Some(Start::ChangedAfterRevision(after)) => {
                match timeline.changes(Revision(*after), min_seq, limit) {
                    Some(changes) => {
                        page.revision = changes.revision.0;
                        (changes.messages, changes.more.then_some(page.revision))
                    }
                    None => {
                        // The changes since that revision are unknown. The client must read its
                        // messages again.
                        page.reset = true;
                        (Vec::new(), None)
                    }
                }
            }
            Some(Start::Seqs(requested)) => {
                let seqs = requested.seqs.iter().map(|seq| Seq(*seq));
                let mut seqs = Vec::from_iter(seqs.filter(|seq| *seq >= min_seq));
                // `select` drops the seqs that the user may not fetch, or that lie beyond the end.
                // `passed` is the number of the others that this page settles.
                let (records, passed) = timeline.select(&mut seqs, limit);
                let first_stored = records.first().map(|(seq, _)| *seq);
                let trimmed = trimmed_messages(conversation, &seqs[..passed], first_stored);
                page.messages.extend(trimmed);
                (records, seqs.get(passed).map(|seq| seq.0))
            }
        };

        page.messages.extend(
            records
                .into_iter()
                .map(|(seq, record)| shown::message(&mut reader, seq, record)),
        );
        Ok((page, next))
    }
}

/// Placeholders for those of `seqs` that the retention has removed. It removes the oldest
/// entries, so they are the ones before the first that is still stored.
fn trimmed_messages(
    conversation: &ConversationId,
    seqs: &[Seq],
    first_stored: Option<Seq>,
) -> impl Iterator<Item = v1::Message> {
    let end = first_stored.unwrap_or(Seq(u64::MAX));
    seqs.iter()
        .take_while(move |seq| **seq < end)
        .map(move |seq| {
            convert::removed_message(conversation.as_str(), *seq, deletion::Reason::Retention)
        })
}

/// Answers for rows of a user's conversation list: each conversation, and its newest message of a
/// user through the reference that the reader can see.
///
/// `messages`, `message_ids` and `ends` have one element for each reference, in the same order. So
/// a row without a preview gets an empty message and the id 0.
pub(super) fn previews(
    view: &impl ReadView,
    user: &UserId,
    refs: &[MessageRef],
) -> MessagesByRefAnswer {
    let mut answer = MessagesByRefAnswer::default();
    for (id, seq) in refs {
        answer.ends.push(end_of(view, id));
        let reader = Reader::new(view, id, user, now());
        let mut timeline = reader.timeline().ok();
        let preview = timeline
            .as_mut()
            .and_then(|timeline| timeline.preview(*seq));
        let message_id = preview.as_ref().map(|(_, record)| record.message_id.0);
        answer.message_ids.push(message_id.unwrap_or_default());
        let message = preview.map(|(seq, record)| v1::Message {
            annotations: None,
            ..convert::message(id, seq, record)
        });
        answer.messages.push(message.unwrap_or_default());

        // Without a timeline the user has no access: they are invited, or a former member.
        let about =
            match timeline {
                Some(timeline) => timeline
                    .summary()
                    .map(with_attributes)
                    .map(|group| match group.kind() {
                        // An invited user is a visitor of a room.
                        v1::ConversationKind::Room => for_invitee(view, id, user).unwrap_or(group),
                        _ => v1::Conversation {
                            root: shown::root(&reader),
                            ..group
                        },
                    }),
                None => for_invitee(view, id, user)
                    .or_else(|| read::conversation(view, id).map(listed).map(for_outsider)),
            };
        answer.conversations.extend(about);
    }
    answer
}

/// The last entry of a conversation; 0 if the conversation does not exist.
pub(super) fn end_of(view: &impl ReadView, conversation: &ConversationId) -> MessageRef {
    (conversation.clone(), read::timeline_end(view, conversation))
}

/// A conversation as lists show it.
pub(super) fn listed(mut summary: ConversationSummary) -> v1::Conversation {
    summary.profile.attributes = Default::default();
    with_attributes(summary)
}

/// A conversation as the row of a member shows it. The announcement may be large.
fn with_attributes(mut summary: ConversationSummary) -> v1::Conversation {
    summary.profile.announcement = Default::default();
    convert::conversation(&summary)
}

/// A conversation for a former member, who learns nothing that has happened since.
pub(super) fn for_outsider(conversation: v1::Conversation) -> v1::Conversation {
    v1::Conversation {
        conversation_id: conversation.conversation_id,
        kind: conversation.kind,
        ..Default::default()
    }
}

/// A group as a user sees it who is invited to it; `None` for all other users.
pub(super) fn for_invitee(
    view: &impl ReadView,
    group: &ConversationId,
    user: &UserId,
) -> Option<v1::Conversation> {
    let offer = read::offer(view, group, user)?;
    let whole = listed(read::conversation(view, group)?);
    Some(v1::Conversation {
        conversation_id: whole.conversation_id,
        kind: whole.kind,
        name: whole.name,
        avatar_url: whole.avatar_url,
        member_count: whole.member_count,
        inviter_id: offer.inviter.as_str().to_owned(),
        ..Default::default()
    })
}

/// Reads changes for watchers. The shard's leader adds their total number.
impl Answerable for query::Changes {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let conversation = &self.conversation;
        // One read serves all watchers, so it checks no access. `views` then says what each of them
        // may see, and the receiver must apply it.
        let changes = self.after.and_then(|after| {
            read::unrestricted::changes(view, conversation, after, UPDATE_LIMIT, |_| true)
        });
        let mut answer = ChangesAnswer::default();
        match changes {
            Some(changes) => {
                (answer.revision, answer.more) = (changes.revision.0, changes.more);
                let records = changes.messages.into_iter();
                answer.messages = records
                    .map(|(seq, record)| {
                        convert::annotated_message(view, conversation, seq, record)
                    })
                    .collect();
            }
            // The query asks only for the revision, or the changes since `after` are unknown.
            None => (answer.revision, answer.is_gap) = (read::revision(view, conversation).0, true),
        }

        // Memberships are read after the messages, so a removed user gets no later change.
        let views = self
            .watchers
            .iter()
            .map(|watcher| watcher_view(view, conversation, watcher, &answer.messages));
        answer.views = views.collect();
        Ok(answer)
    }
}

/// How one watcher's view differs from the common `messages`. The flag asks for the watcher's own
/// reactions.
fn watcher_view(
    view: &impl ReadView,
    conversation: &ConversationId,
    (user, has_reacted): &(UserId, bool),
    messages: &[v1::Message],
) -> WatcherView {
    let reader = Reader::new(view, conversation, user, now());
    let Ok(mut timeline) = reader.timeline() else {
        return WatcherView {
            // Both users of a direct conversation may watch it before it exists.
            is_member: Side::of(conversation, user).is_some(),
            ..WatcherView::default()
        };
    };
    let mut seen = WatcherView {
        is_member: true,
        ..WatcherView::default()
    };
    for (index, message) in (0..).zip(messages) {
        if !timeline.is_visible(Seq(message.seq)) {
            seen.hidden.push(index);
        }
        if *has_reacted {
            // Bit n stands for the message's reaction n. A message has at most 20 different ones.
            let own = shown::own_reactions(&reader, message).into_iter();
            seen.own_reactions.push(
                own.rev()
                    .fold(0, |bits, is_own| bits << 1 | u32::from(is_own)),
            );
        }
    }
    seen
}
