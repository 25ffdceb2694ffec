//! The violations that the checker finds, one variant for each guarantee.

use crate::history::{At, ClientMessageId, ConversationId, InboxSeq, Seq, StreamNumber, UserId};

/// A guarantee that the cluster did not keep.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    // ---- timelines
    #[error("{conversation}: there is no final scan")]
    NotScanned { conversation: ConversationId },
    #[error("{conversation} via {via}: seq {found} instead of {expected}")]
    SeqNotDense {
        conversation: ConversationId,
        via: String,
        expected: Seq,
        found: Seq,
    },
    #[error("{conversation} via {via}: reports last seq {said}, but it is {found}")]
    LastSeqWrong {
        conversation: ConversationId,
        via: String,
        said: Seq,
        found: Seq,
    },
    #[error(
        "{conversation}: {client_message_id} of {sender} exists twice, at {first} and {second}"
    )]
    Duplicate {
        conversation: ConversationId,
        sender: UserId,
        client_message_id: ClientMessageId,
        first: Seq,
        second: Seq,
    },
    #[error("{conversation}: the time decreases at {seq}")]
    OrderReversed {
        conversation: ConversationId,
        seq: Seq,
    },
    #[error("{conversation} at {seq}: {who} saw a different entry")]
    OrderDiffers {
        conversation: ConversationId,
        seq: Seq,
        who: String,
    },
    #[error("{conversation} at {seq}: exactly the entries of edits and deletions must be unlisted")]
    ListingWrong {
        conversation: ConversationId,
        seq: Seq,
    },

    // ---- sends
    #[error(
        "{conversation}: {client_message_id} of {sender} was acknowledged at {seq}, but is lost"
    )]
    AcknowledgedLost {
        conversation: ConversationId,
        sender: UserId,
        client_message_id: ClientMessageId,
        seq: Seq,
    },
    #[error(
        "{conversation}: {client_message_id} of {sender} got different answers: {first} and {second}"
    )]
    AnswerChanged {
        conversation: ConversationId,
        sender: UserId,
        client_message_id: ClientMessageId,
        first: Seq,
        second: Seq,
    },
    #[error("{conversation}: {client_message_id} of {sender} was answered before it was sent")]
    AnsweredBeforeSend {
        conversation: ConversationId,
        sender: UserId,
        client_message_id: ClientMessageId,
    },
    #[error("{conversation} at {seq}: no client sent this message")]
    Invented {
        conversation: ConversationId,
        seq: Seq,
    },
    #[error("{conversation} at {seq}: the deletion was acknowledged, but the message still exists")]
    DeletionLost {
        conversation: ConversationId,
        seq: Seq,
    },
    #[error("{conversation} at {seq}: the message is deleted, but no client requested it")]
    UnrequestedDeletion {
        conversation: ConversationId,
        seq: Seq,
    },
    #[error("{conversation} at {seq}: {found} entries report a deletion instead of {expected}")]
    DeletionEntriesWrong {
        conversation: ConversationId,
        seq: Seq,
        expected: usize,
        found: usize,
    },
    #[error("{conversation} at {seq}: the content differs from the sent content")]
    Altered {
        conversation: ConversationId,
        seq: Seq,
    },
    #[error(
        "{conversation}: {client_message_id} of {sender} was rejected ({reason}), but it is valid"
    )]
    ValidSendRejected {
        conversation: ConversationId,
        sender: UserId,
        client_message_id: ClientMessageId,
        reason: String,
    },
    #[error(
        "{conversation}: {sender} sent {earlier} before {later} on stream {stream}, but the \
         timeline has them in reverse order"
    )]
    SenderOrder {
        conversation: ConversationId,
        sender: UserId,
        stream: StreamNumber,
        earlier: ClientMessageId,
        later: ClientMessageId,
    },

    // ---- reads
    #[error("{conversation}: a page of {user} at {at} has {found:?} instead of {expected:?}")]
    PageWrong {
        conversation: ConversationId,
        user: UserId,
        at: At,
        expected: Option<Seq>,
        found: Option<Seq>,
    },
    #[error(
        "{conversation}: {user} had read {known}, but a later read at {at} ended at {last_seq}"
    )]
    ReadWentBack {
        conversation: ConversationId,
        user: UserId,
        at: At,
        known: Seq,
        last_seq: Seq,
    },
    #[error(
        "{conversation}: {user} had an acknowledgement of {known}, but a later read at {at} ended at {last_seq}"
    )]
    OwnWriteMissing {
        conversation: ConversationId,
        user: UserId,
        at: At,
        known: Seq,
        last_seq: Seq,
    },
    #[error(
        "{conversation}: another device knew {known}, but a later read of {user} at {at} ended at {last_seq}"
    )]
    StaleRead {
        conversation: ConversationId,
        user: UserId,
        at: At,
        known: Seq,
        last_seq: Seq,
    },

    // ---- inboxes
    #[error("inbox of {user}: there is no final scan")]
    InboxNotScanned { user: UserId },
    #[error("inbox of {user} via {via}: entry {found} instead of {expected}")]
    InboxNotDense {
        user: UserId,
        via: String,
        expected: InboxSeq,
        found: InboxSeq,
    },
    #[error("inbox of {user} at {inbox_seq}: {who} saw a different entry")]
    InboxDiffers {
        user: UserId,
        inbox_seq: InboxSeq,
        who: String,
    },
    #[error(
        "inbox of {user} at {inbox_seq}: an entry of {conversation}, but {user} is not a member"
    )]
    InboxForeign {
        user: UserId,
        inbox_seq: InboxSeq,
        conversation: ConversationId,
    },
    #[error("inbox of {user} at {inbox_seq}: seq {found} of {conversation} instead of {expected}")]
    InboxOrder {
        user: UserId,
        inbox_seq: InboxSeq,
        conversation: ConversationId,
        expected: Seq,
        found: Seq,
    },
    #[error("inbox of {user}: {conversation} ends at {found}, but its last entry is {expected}")]
    InboxMissing {
        user: UserId,
        conversation: ConversationId,
        expected: Seq,
        found: Seq,
    },
    #[error("inbox of {user} at {inbox_seq}: the changed message is missing or wrong")]
    ChangedMessageWrong { user: UserId, inbox_seq: InboxSeq },
    #[error("stream {stream} of {user}/{device}: pushed entry {found} instead of {expected}")]
    PushNotDense {
        user: UserId,
        device: String,
        stream: StreamNumber,
        expected: InboxSeq,
        found: InboxSeq,
    },
    #[error("device {user}/{device} never got inbox entry {inbox_seq}")]
    NotDelivered {
        user: UserId,
        device: String,
        inbox_seq: InboxSeq,
    },

    // ---- live messages
    #[error("{conversation} at {seq}: {user} got the live message, but is not a member")]
    LiveForeign {
        user: UserId,
        conversation: ConversationId,
        seq: Seq,
    },
    #[error("{conversation} at {seq}: {user} got a live message that is not the stored message")]
    LiveDiffers {
        user: UserId,
        conversation: ConversationId,
        seq: Seq,
    },

    // ---- read positions and unread
    #[error("{conversation}: {user} has no conversation row")]
    SummaryMissing {
        conversation: ConversationId,
        user: UserId,
    },
    #[error("{conversation}: the preview of {user} is {found:?} instead of {expected:?}")]
    PreviewWrong {
        conversation: ConversationId,
        user: UserId,
        expected: Option<Seq>,
        found: Option<Seq>,
    },
    #[error("{conversation}: {user} has {actual} unread instead of {expected}")]
    UnreadWrong {
        conversation: ConversationId,
        user: UserId,
        expected: u64,
        actual: u64,
    },
    #[error("{user} has {actual} unread in total instead of {expected}")]
    UnreadTotalWrong {
        user: UserId,
        expected: u64,
        actual: u64,
    },
    #[error(
        "{conversation}: a push of {seq} to {user} has {actual} unread instead of {least} to {most}"
    )]
    PushedUnreadWrong {
        conversation: ConversationId,
        user: UserId,
        seq: Seq,
        least: u64,
        most: u64,
        actual: u64,
    },
    #[error("{conversation}: the read position of {user} is {found} instead of {least} to {most}")]
    ReadPositionWrong {
        conversation: ConversationId,
        user: UserId,
        least: Seq,
        most: Seq,
        found: Seq,
    },

    #[error("{user}/{device}: {what}")]
    Anomaly {
        user: UserId,
        device: String,
        what: String,
    },
}
