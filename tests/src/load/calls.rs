//! The unary calls of a device: reads, syncs and marks. Each runs in its own task beside the
//! stream.

use std::ops::RangeInclusive;

use carillon_proto::v1;
use carillon_proto::v1::list_messages_request::Start;
use tonic::{Code, Status};

use crate::history::{At, ConversationId, Entry, InboxSeq, Seq};
use crate::rpc::{self, Chat};

/// Entries in a page that is read forward.
const FORWARD_LIMIT: u32 = 100;
/// Entries in a page that is read backward.
const BACKWARD_LIMIT: u32 = 20;
/// Entries in a page of the inbox.
const SYNC_LIMIT: u32 = 200;

/// The result of a call.
#[derive(Debug)]
pub(super) enum CallResult {
    Read {
        started: At,
        conversation: ConversationId,
        outcome: Result<Page, Status>,
    },
    Synced {
        after: InboxSeq,
        /// The last inbox position that the device knew before the call.
        known: InboxSeq,
        /// The page, and the last position of the inbox.
        outcome: Result<(Vec<(InboxSeq, Entry)>, InboxSeq), Status>,
    },
    MarkedRead {
        started: At,
        conversation: ConversationId,
        requested: Seq,
        /// The read position and the unread count.
        outcome: Result<(Seq, u32), Status>,
    },
    Deleted {
        conversation: ConversationId,
        seq: Seq,
        outcome: Result<(), Status>,
    },
}

/// A page of a timeline.
#[derive(Debug)]
pub(super) struct Page {
    /// The messages, in `seq` order.
    pub entries: Vec<Entry>,
    /// The positions of which the page must have all listed entries.
    pub covered: RangeInclusive<Seq>,
    /// The last `seq` of the conversation.
    pub last_seq: Seq,
}

impl Page {
    /// Returns the page of a response. It covers what the response claims, and at least everything
    /// from its start to its farthest message. The last page covers the rest of the timeline.
    fn of(mut answer: v1::ListMessagesResponse, after: Option<Seq>) -> Self {
        let farthest = answer.messages.last().map(|message| message.seq);
        let is_last = answer.next_page_token.is_empty();
        let (mut from, mut to) = match (after, is_last) {
            (Some(after), true) => (after.0 + 1, answer.last_seq),
            (Some(after), false) => (after.0 + 1, farthest.unwrap_or(after.0)),
            (None, true) => (1, answer.last_seq),
            (None, false) => (farthest.unwrap_or(u64::MAX), answer.last_seq),
        };
        if answer.covered_to > 0 {
            (from, to) = (from.min(answer.covered_from), to.max(answer.covered_to));
        }
        if after.is_none() {
            answer.messages.reverse();
        }
        Self {
            entries: answer.messages.iter().map(Entry::of).collect(),
            covered: Seq(from)..=Seq(to),
            last_seq: Seq(answer.last_seq),
        }
    }
}

/// Reads a page of a timeline: forward after a `seq`, or backward from the end.
pub(super) async fn read(
    mut chat: Chat,
    user: String,
    started: At,
    conversation: ConversationId,
    after: Option<Seq>,
) -> CallResult {
    let start = after.map(|after| Start::AfterSeq(after.0));
    let request = v1::ListMessagesRequest {
        page_size: after.map_or(BACKWARD_LIMIT, |_| FORWARD_LIMIT),
        ..rpc::list_request(conversation.as_str(), start)
    };
    let answer = chat.list_messages(rpc::as_user(&user, request)).await;
    CallResult::Read {
        started,
        conversation,
        outcome: answer.map(|answer| Page::of(answer.into_inner(), after)),
    }
}

/// Reads a page of the inbox.
pub(super) async fn sync(
    mut chat: Chat,
    user: String,
    after: InboxSeq,
    known: InboxSeq,
) -> CallResult {
    let request = v1::SyncRequest {
        inbox_cursor: after.0,
        page_size: SYNC_LIMIT,
        wait_ms: 0,
        ..Default::default()
    };
    let answer = chat.sync(rpc::as_user(&user, request)).await;
    let outcome = answer.map(|answer| {
        let answer = answer.into_inner();
        let entries = answer.entries.iter().filter_map(inbox_entry).collect();
        (entries, InboxSeq(answer.inbox_head))
    });
    CallResult::Synced {
        after,
        known,
        outcome,
    }
}

/// Marks messages as read.
pub(super) async fn mark_read(
    mut chat: Chat,
    user: String,
    started: At,
    conversation: ConversationId,
    requested: Seq,
) -> CallResult {
    let request = rpc::mark_read_request(conversation.as_str(), requested.0);
    let answer = chat.mark_read(rpc::as_user(&user, request)).await;
    let outcome = answer.map(|answer| (Seq(answer.get_ref().read_seq), answer.get_ref().unread));
    CallResult::MarkedRead {
        started,
        conversation,
        requested,
        outcome,
    }
}

/// Deletes a message.
pub(super) async fn delete(
    mut chat: Chat,
    user: String,
    conversation: ConversationId,
    seq: Seq,
) -> CallResult {
    let request = v1::DeleteMessageRequest {
        conversation_id: conversation.to_string(),
        seq: seq.0,
    };
    let answer = chat.delete_message(rpc::as_user(&user, request)).await;
    CallResult::Deleted {
        conversation,
        seq,
        outcome: answer.map(drop),
    }
}

/// Returns the position and the content of an inbox entry; `None` if it has no content.
pub(crate) fn inbox_entry(entry: &v1::InboxEntry) -> Option<(InboxSeq, Entry)> {
    let told = match (&entry.message, &entry.state) {
        (Some(message), None) => Entry::of(message),
        (None, Some(state)) => Entry::of_state(state),
        _ => return None,
    };
    Some((InboxSeq(entry.inbox_seq), told))
}

/// Whether a node failure explains the error, so that the client should retry.
pub(crate) fn is_transient(code: Code) -> bool {
    // tonic reports a connection that breaks during a call as Unknown, Internal or Cancelled.
    matches!(
        code,
        Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Aborted
            | Code::ResourceExhausted
            | Code::Cancelled
            | Code::Unknown
            | Code::Internal
    )
}
