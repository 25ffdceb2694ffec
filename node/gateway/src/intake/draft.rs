//! A [`Draft`] is a content that a request has, before it becomes a command. Its [`Purpose`] says
//! what the request does with it: send, schedule, edit or import.
//!
//! For each purpose, this file has the constructor of the draft, and the command that the
//! [`Accepted`] draft becomes.
//!
//! The types enforce the order: only the intake's checks turn a draft into an [`Accepted`] one. So
//! no call can store a content that has skipped them. "The filters" are the moderators' word lists,
//! and "the webhook" is the application backend's review.
//!
//! A *broadcast* is a conversation that reaches all users. A *price* is the work that a request is
//! charged against its user's budget.

use std::sync::Arc;

use bytes::Bytes;
use carillon_api::error::Failure;
use carillon_api::limits;
use carillon_clock::now;
use carillon_config::consent::ConsentRules;
use carillon_core::command::{
    ChangeMessage, ChangeSchedule, ImportMessage, ImportedEdits, SendMessageRef,
};
use carillon_core::contacts::consent::Who;
use carillon_core::files::Holder;
use carillon_core::jobs::timers::Expiry;
use carillon_core::schedule::{SCHEDULE_AHEAD_MS_MAX, ScheduleChange, ScheduledMessage};
use carillon_core::{ClientMessageId, ConversationId, Seq, TimestampMs};
use carillon_ports::security::credential_of;
use carillon_proto::v1;
use prost::Message as _;

use crate::intake::filter_reports::Flagged;
use crate::intake::{Accepted, Actor, is_exempt};
use crate::session::frames;

/// A content that is not checked yet, with the parsed fields of its request. Its constructors fail
/// with INVALID_ARGUMENT when one of these fields is invalid.
pub(crate) struct Draft<'a, P> {
    pub(super) actor: Actor<'a>,
    pub(super) conversation: ConversationId,
    pub(super) purpose: P,
    /// The encoded `Content`.
    pub(super) content: Bytes,
    /// What a filter reports once the content is stored.
    pub(super) flagged: Option<Arc<Flagged>>,
}

impl<P: Purpose> Draft<'_, P> {
    /// Whether neither the filters nor the webhook see the content.
    pub(super) fn is_exempt(&self) -> bool {
        P::IS_HISTORY || is_exempt(self.actor.caller)
    }
}

impl<P> Accepted<'_, P> {
    /// What the caller must report after the command has succeeded.
    pub fn flagged(&self) -> Option<Arc<Flagged>> {
        self.0.flagged.clone()
    }
}

/// What a request does with its content. It selects the steps that apply.
pub(crate) trait Purpose {
    /// Whether the content is a new message of its sender. Then the conversation's rate limit
    /// applies, and so does the rule that no user writes to a broadcast.
    const HAS_CONVERSATION_LIMIT: bool;
    /// Whether another system has accepted the content already. Then it has no price, and neither
    /// the filters nor the webhook see it.
    const IS_HISTORY: bool = false;
    /// Whether the content is stored with its sender instead of its conversation.
    const IS_STORED_WITH_USER: bool = false;

    /// Names the message in the request to the webhook.
    fn identify(&self, request: &mut v1::ReviewRequest);

    /// The message whose content this one replaces.
    fn edited_seq(&self) -> Option<Seq> {
        None
    }
}

impl<P: Purpose> Draft<'_, P> {
    /// The holder of the content's files: the user or conversation whose reference keeps them
    /// stored.
    pub(super) fn holder(&self) -> Holder {
        if P::IS_STORED_WITH_USER {
            Holder::User(self.actor.user.clone())
        } else {
            Holder::Conversation(self.conversation.clone())
        }
    }
}

/// A message to send now, from a stream or from `SendMessage`.
pub(crate) struct NewMessage {
    id: ClientMessageId,
    expiry: Option<Expiry>,
    /// When the client first sent it. The shard rejects a retry that is too old to be recognized.
    first_attempt: Option<TimestampMs>,
}

impl Purpose for NewMessage {
    const HAS_CONVERSATION_LIMIT: bool = true;

    fn identify(&self, request: &mut v1::ReviewRequest) {
        request.client_message_id = self.id.to_string();
    }
}

impl<'a> Draft<'a, NewMessage> {
    /// The draft of a stream's frame. Its ids and content stay slices of the receive buffer.
    pub fn from_frame(actor: Actor<'a>, send: frames::Send) -> Result<Self, Failure> {
        Ok(Self {
            actor,
            conversation: ConversationId::parse(send.conversation_id)?,
            purpose: NewMessage {
                id: ClientMessageId::parse(send.client_message_id)?,
                expiry: limits::expiry(send.expiry)?,
                first_attempt: limits::first_attempt(send.first_attempt_ms, now().0),
            },
            content: send.content,
            flagged: None,
        })
    }

    pub fn send(actor: Actor<'a>, request: v1::SendMessageRequest) -> Result<Self, Failure> {
        let send = frames::Send {
            conversation_id: request.conversation_id.into(),
            client_message_id: request.client_message_id.into(),
            content: encoded(request.content),
            expiry: request.expiry,
            first_attempt_ms: request.first_attempt_ms,
        };
        Self::from_frame(actor, send)
    }

    pub fn ids(&self) -> (&ConversationId, &ClientMessageId) {
        (&self.conversation, &self.purpose.id)
    }
}

impl Accepted<'_, NewMessage> {
    pub fn command(&self) -> SendMessageRef<'_> {
        let Self(draft) = self;
        let needs_consent = ConsentRules::apply_to(draft.actor.caller);
        SendMessageRef {
            conversation: &draft.conversation,
            sender: draft.actor.user,
            client_message_id: &draft.purpose.id,
            content: &draft.content,
            // This is the recipient's setting of who may write first. With `None`, the shard
            // rejects a first direct message until this node has read that setting. A caller who
            // needs no consent passes `Everyone`.
            can_message: (!needs_consent).then_some(Who::Everyone),
            expiry: draft.purpose.expiry,
            first_attempt: draft.purpose.first_attempt,
            consenting: None,
        }
    }
}

/// A message to send later.
pub(crate) struct Schedule {
    id: ClientMessageId,
    expiry: Option<Expiry>,
    at: TimestampMs,
}

impl Purpose for Schedule {
    const HAS_CONVERSATION_LIMIT: bool = true;
    const IS_STORED_WITH_USER: bool = true;

    fn identify(&self, request: &mut v1::ReviewRequest) {
        request.client_message_id = self.id.to_string();
    }
}

impl<'a> Draft<'a, Schedule> {
    pub fn schedule(
        actor: Actor<'a>,
        request: v1::ScheduleMessageRequest,
    ) -> Result<Self, Failure> {
        Ok(Self {
            actor,
            conversation: ConversationId::parse(request.conversation_id)?,
            purpose: Schedule {
                id: ClientMessageId::parse(request.client_message_id)?,
                expiry: limits::expiry(request.expiry)?,
                at: send_time(request.send_at_ms)?,
            },
            content: encoded(request.content),
            flagged: None,
        })
    }
}

/// Checks the time of a scheduled message. A time in the past means now.
fn send_time(send_at_ms: i64) -> Result<TimestampMs, Failure> {
    let now_ms = now().0;
    let ahead_ms = send_at_ms.saturating_sub(now_ms);
    if ahead_ms > SCHEDULE_AHEAD_MS_MAX {
        let (max, actual) = (SCHEDULE_AHEAD_MS_MAX as u64, ahead_ms as u64);
        return Err(Failure::argument_limit(
            "schedule_ahead_ms_max",
            max,
            actual,
        ));
    }
    Ok(TimestampMs(send_at_ms.max(now_ms)))
}

impl Accepted<'_, Schedule> {
    pub fn conversation(&self) -> &ConversationId {
        &self.0.conversation
    }

    pub fn command(self) -> ChangeSchedule {
        let Self(draft) = self;
        let message = ScheduledMessage {
            needs_consent: ConsentRules::apply_to(draft.actor.caller),
            credential: credential_of(draft.actor.caller),
            conversation: draft.conversation,
            at: draft.purpose.at,
            content: draft.content,
            expiry: draft.purpose.expiry,
        };
        ChangeSchedule {
            user: draft.actor.user.clone(),
            id: draft.purpose.id,
            change: ScheduleChange::Set(Box::new(message)),
        }
    }
}

/// The new content of a sent message.
pub(crate) struct Edit {
    seq: Seq,
}

impl Purpose for Edit {
    const HAS_CONVERSATION_LIMIT: bool = false;

    fn identify(&self, request: &mut v1::ReviewRequest) {
        request.edited_seq = self.seq.0;
    }

    fn edited_seq(&self) -> Option<Seq> {
        Some(self.seq)
    }
}

impl<'a> Draft<'a, Edit> {
    pub fn edit(actor: Actor<'a>, request: v1::EditMessageRequest) -> Result<Self, Failure> {
        Ok(Self {
            actor,
            conversation: ConversationId::parse(request.conversation_id)?,
            purpose: Edit {
                seq: Seq(request.seq),
            },
            content: encoded(request.content),
            flagged: None,
        })
    }
}

impl Accepted<'_, Edit> {
    /// `window_ms` is how long after sending a message its sender may edit it.
    pub fn command(self, window_ms: u64) -> ChangeMessage {
        let Self(draft) = self;
        ChangeMessage {
            conversation: draft.conversation,
            actor: draft.actor.user.clone(),
            seq: draft.purpose.seq,
            content: Some(draft.content),
            window_ms,
        }
    }
}

/// A message from the history of another system.
pub(crate) struct Import {
    id: ClientMessageId,
    /// Its position in this cluster, which must be the conversation's next one.
    seq: Seq,
    sent_at: TimestampMs,
    edited_at: Option<TimestampMs>,
    /// Only its sender sees it.
    is_withheld: bool,
    expiry: Option<Expiry>,
}

impl Purpose for Import {
    const HAS_CONVERSATION_LIMIT: bool = false;
    const IS_HISTORY: bool = true;

    fn identify(&self, request: &mut v1::ReviewRequest) {
        request.client_message_id = self.id.to_string();
    }
}

impl<'a> Draft<'a, Import> {
    /// The user of `actor` is the message's sender. Each of its `edits` needs a draft of its own.
    pub fn import(
        actor: Actor<'a>,
        conversation: ConversationId,
        seq: Seq,
        message: v1::ImportedMessage,
    ) -> Result<Self, Failure> {
        let now_ms = now().0;

        // The other system's clock may be wrong, so times are corrected instead of rejected. An
        // `edited_at_ms` of 0 means that the message was never edited.
        let sent_at_ms = message.sent_at_ms.clamp(0, now_ms);
        let edited_at = TimestampMs(message.edited_at_ms.clamp(sent_at_ms, now_ms));
        let expiry = imported_expiry(&message, sent_at_ms)?;
        Ok(Self {
            actor,
            conversation,
            purpose: Import {
                id: ClientMessageId::parse(message.client_message_id)?,
                seq,
                sent_at: TimestampMs(sent_at_ms),
                edited_at: (message.edited_at_ms != 0).then_some(edited_at),
                is_withheld: message.withheld,
                expiry,
            },
            content: encoded(message.content),
            flagged: None,
        })
    }
}

/// The expiry of an imported message, counted from the time at which it was sent.
fn imported_expiry(
    message: &v1::ImportedMessage,
    sent_at_ms: i64,
) -> Result<Option<Expiry>, Failure> {
    // Without a fixed time, the expiry has not started: it waits for a reader, or there is none.
    if message.expires_at_ms == 0 {
        let after_seconds = message.expires_after_read_s;
        return limits::expiry((after_seconds > 0).then_some(v1::Expiry {
            after_seconds,
            starts_on_read: true,
        }));
    }

    // The time is rounded up to at least one second, so that no message expires early.
    let after_ms = message.expires_at_ms.saturating_sub(sent_at_ms).max(1);
    Ok(Some(Expiry {
        after_s: u32::try_from(after_ms.unsigned_abs().div_ceil(1_000)).unwrap_or(u32::MAX),
        starts_on_read: false,
    }))
}

impl Accepted<'_, Import> {
    /// The command, without former contents. The caller adds those, and sets `is_continuation` for
    /// each message of a call but the first.
    pub fn command(self) -> ImportMessage {
        let Self(draft) = self;
        let edited = |at| {
            let former = Vec::new();
            Box::new(ImportedEdits { at, former })
        };
        ImportMessage {
            conversation: draft.conversation,
            seq: draft.purpose.seq,
            sender: draft.actor.user.clone(),
            client_message_id: draft.purpose.id,
            sent_at: draft.purpose.sent_at,
            content: draft.content,
            edits: draft.purpose.edited_at.map(edited),
            expiry: draft.purpose.expiry,
            is_continuation: false,
            is_withheld: draft.purpose.is_withheld,
        }
    }
}

/// A missing content becomes an empty one, which the intake's check rejects.
fn encoded(content: Option<v1::Content>) -> Bytes {
    content
        .map(|content| content.encode_to_vec().into())
        .unwrap_or_default()
}
