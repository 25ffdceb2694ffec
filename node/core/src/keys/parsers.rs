//! Parsers of keys: they return the ids and numbers that a key contains.

use bytes::Bytes;
use carillon_codec::DecodeError;

use super::users::BlockKind;
use super::{
    AWAITING_READER, BLOCKER, CONTACT, CONTACTED, CONVERSATION_HEAD, CONVERSATION_ROW, DEVICE,
    DRAFT, EDIT_RECORD, ID_AT, INBOX, INVITATION, JOIN_REQUEST, LARGE, MEMBER, MESSAGE, OFFLOADED,
    OUTBOX, PIN, QUEUED, REVISION, SCHEDULED, TIMELINE_ONLY, TIMER, USER, WEBHOOK, WEBHOOK_INBOX,
    kind_of,
};
use crate::annotations::Revision;
use crate::consent::RecordOwner;
use crate::ids::{ClientMessageId, ConversationId, DeviceId, InboxSeq, Seq, TimestampMs, UserId};
use crate::timers::Timer;
use crate::webhooks::TimelineId;

pub(super) fn corrupt(why: &'static str) -> DecodeError {
    DecodeError {
        what: "key",
        why,
        at: 0,
    }
}

/// The part of a key after the id and its zero byte.
fn tail(key: &[u8], kind: u8) -> Result<&[u8], DecodeError> {
    if kind_of(key) != Some(kind) {
        return Err(corrupt("wrong kind of key"));
    }
    let rest = &key[ID_AT..];
    match rest.iter().position(|byte| *byte == 0) {
        Some(zero) => Ok(&rest[zero + 1..]),
        None => Err(corrupt("the id is not terminated")),
    }
}

/// The block number in a key of this kind.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_block(key: &[u8], kind: BlockKind) -> Result<u64, DecodeError> {
    let tail = tail(key, kind as u8)?;
    match tail.last_chunk() {
        Some(block) => Ok(u64::from_be_bytes(*block)),
        None => Err(corrupt("the block number does not have 8 bytes")),
    }
}

/// The seq in a [`PIN`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_pin(key: &[u8]) -> Result<Seq, DecodeError> {
    tail_number(key, PIN).map(Seq)
}

/// The revision in a [`REVISION`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_revision(key: &[u8]) -> Result<Revision, DecodeError> {
    tail_number(key, REVISION).map(Revision)
}

fn tail_number(key: &[u8], kind: u8) -> Result<u64, DecodeError> {
    let bytes = tail(key, kind)?;
    match bytes.try_into() {
        Ok(bytes) => Ok(u64::from_be_bytes(bytes)),
        Err(_) => Err(corrupt("the number does not have 8 bytes")),
    }
}

/// The conversation and the message in a [`MESSAGE`], [`EDIT_RECORD`] or [`OFFLOADED`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_message_position(key: &[u8]) -> Result<(ConversationId, Seq), DecodeError> {
    let Some(kind @ (MESSAGE | EDIT_RECORD | OFFLOADED)) = kind_of(key) else {
        return Err(corrupt("not the key of a message"));
    };
    let tail = tail(key, kind)?;
    let id = &key[ID_AT..key.len() - tail.len() - 1];
    match tail.first_chunk() {
        Some(seq) => Ok((conversation(id)?, Seq(u64::from_be_bytes(*seq)))),
        None => Err(corrupt("the number does not have 8 bytes")),
    }
}

/// The conversation in a [`CONVERSATION_HEAD`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_head(key: &[u8]) -> Result<ConversationId, DecodeError> {
    if !tail(key, CONVERSATION_HEAD)?.is_empty() {
        return Err(corrupt("unexpected bytes at the end"));
    }
    conversation(&key[ID_AT..key.len() - 1])
}

/// The user in a [`USER`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_user(key: &[u8]) -> Result<UserId, DecodeError> {
    if !tail(key, USER)?.is_empty() {
        return Err(corrupt("unexpected bytes at the end"));
    }
    user(&key[ID_AT..key.len() - 1])
}

/// The seq in a [`MESSAGE`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_message(key: &[u8]) -> Result<Seq, DecodeError> {
    tail_number(key, MESSAGE).map(Seq)
}

/// The inbox seq in an [`INBOX`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_inbox(key: &[u8]) -> Result<InboxSeq, DecodeError> {
    tail_number(key, INBOX).map(InboxSeq)
}

/// The user in a [`MEMBER`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_member(key: &[u8]) -> Result<UserId, DecodeError> {
    user(tail(key, MEMBER)?)
}

/// The other user in a [`CONTACT`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_contact(key: &[u8]) -> Result<UserId, DecodeError> {
    user(tail(key, CONTACT)?)
}

/// The device in a [`DEVICE`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_device(key: &[u8]) -> Result<DeviceId, DecodeError> {
    let id = Bytes::copy_from_slice(tail(key, DEVICE)?);
    DeviceId::from_stored(id).ok_or_else(|| corrupt("invalid device id"))
}

/// The user in an [`INVITATION`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_invitation(key: &[u8]) -> Result<UserId, DecodeError> {
    user(tail(key, INVITATION)?)
}

/// The other user in a [`BLOCKER`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_blocker(key: &[u8]) -> Result<UserId, DecodeError> {
    user(tail(key, BLOCKER)?)
}

/// The owner of a key of [`super::consent_records_of_slot`], and the user at its end.
pub(crate) fn parse_consent_record(key: &[u8]) -> Result<(RecordOwner, UserId), DecodeError> {
    let kind = kind_of(key).ok_or_else(|| corrupt("wrong kind of key"))?;
    let tail = tail(key, kind)?;
    let (id, named) = (&key[ID_AT..key.len() - tail.len() - 1], user(tail)?);
    let owner = match kind {
        CONTACTED | BLOCKER => RecordOwner::User(user(id)?),
        _ => RecordOwner::Group {
            group: conversation(id)?,
            outsider: named.clone(),
        },
    };
    Ok((owner, named))
}

/// The user in a [`JOIN_REQUEST`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_join_request(key: &[u8]) -> Result<UserId, DecodeError> {
    user(tail(key, JOIN_REQUEST)?)
}

/// The seq in an [`AWAITING_READER`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_awaiting_reader(key: &[u8]) -> Result<Seq, DecodeError> {
    tail_number(key, AWAITING_READER).map(Seq)
}

/// The customer in a [`QUEUED`] key, and the time since when they are in this state.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_queued(key: &[u8]) -> Result<(TimestampMs, UserId), DecodeError> {
    const BEFORE_CUSTOMER: usize = 1 + 8;
    let tail = tail(key, QUEUED)?;
    let Some((before, customer)) = tail.split_at_checked(BEFORE_CUSTOMER) else {
        return Err(corrupt("the key is too short"));
    };
    let since = before[1..].try_into().map(i64::from_be_bytes);
    Ok((TimestampMs(since.unwrap_or_default()), user(customer)?))
}

/// The message id in a [`SCHEDULED`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_scheduled(key: &[u8]) -> Result<ClientMessageId, DecodeError> {
    client_message_id(tail(key, SCHEDULED)?)
}

/// The time and the timer in a [`TIMER`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_timer(key: &[u8]) -> Result<(TimestampMs, Timer), DecodeError> {
    const AT_BYTES: usize = 8;
    if kind_of(key) != Some(TIMER) || key.len() <= ID_AT + AT_BYTES {
        return Err(corrupt("not a timer key"));
    }
    let (at, rest) = key[ID_AT..].split_at(AT_BYTES);
    let at = at.try_into().map(i64::from_be_bytes).unwrap_or_default();
    let Some(zero) = rest.iter().position(|byte| *byte == 0) else {
        return Err(corrupt("the id is not terminated"));
    };
    let (what, id, more) = (rest[0], &rest[1.min(zero)..zero], &rest[zero + 1..]);
    let number = || match more.try_into() {
        Ok(number) => Ok(u64::from_be_bytes(number)),
        Err(_) => Err(corrupt("the number does not have 8 bytes")),
    };
    let timer = match what {
        Timer::EXPIRE => Timer::Expire(conversation(id)?, Seq(number()?)),
        Timer::PURGE_REACTIONS => Timer::PurgeReactions(conversation(id)?, Seq(number()?)),
        Timer::EXPIRE_INBOX => Timer::ExpireInbox(user(id)?, InboxSeq(number()?)),
        Timer::TRIM if more.is_empty() => Timer::Trim(conversation(id)?),
        Timer::SEND => Timer::Send(user(id)?, client_message_id(more)?),
        _ => return Err(corrupt("unknown kind of timer")),
    };
    Ok((TimestampMs(at), timer))
}

fn client_message_id(id: &[u8]) -> Result<ClientMessageId, DecodeError> {
    ClientMessageId::from_stored(Bytes::copy_from_slice(id))
        .ok_or_else(|| corrupt("invalid client message id"))
}

pub(super) fn user(id: &[u8]) -> Result<UserId, DecodeError> {
    let id = Bytes::copy_from_slice(id);
    UserId::from_stored(id).ok_or_else(|| corrupt("invalid user id"))
}

/// The block number in a [`TIMELINE_ONLY`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_timeline_only(key: &[u8]) -> Result<u64, DecodeError> {
    tail_number(key, TIMELINE_ONLY)
}

/// The conversation in a [`DRAFT`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_draft(key: &[u8]) -> Result<ConversationId, DecodeError> {
    conversation(tail(key, DRAFT)?)
}

/// The conversation in a [`LARGE`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_large(key: &[u8]) -> Result<ConversationId, DecodeError> {
    conversation(tail(key, LARGE)?)
}

/// The bytes of the conversation id in a [`CONVERSATION_ROW`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_row(key: &[u8]) -> Result<&[u8], DecodeError> {
    tail(key, CONVERSATION_ROW)
}

/// The conversation in an [`OUTBOX`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_outbox(key: &[u8]) -> Result<ConversationId, DecodeError> {
    let after = tail(key, OUTBOX)?;
    if !after.is_empty() {
        return Err(corrupt("unexpected bytes at the end"));
    }
    conversation(&key[ID_AT..key.len() - 1])
}

/// The timeline in a [`WEBHOOK`] or [`WEBHOOK_INBOX`] key.
///
/// # Errors
/// [`DecodeError`] for any other key.
pub fn parse_webhook(key: &[u8]) -> Result<TimelineId, DecodeError> {
    let kind = kind_of(key).unwrap_or_default();
    if !tail(key, kind)?.is_empty() {
        return Err(corrupt("unexpected bytes at the end"));
    }
    let id = &key[ID_AT..key.len() - 1];
    match kind {
        WEBHOOK => conversation(id).map(TimelineId::Conversation),
        WEBHOOK_INBOX => user(id).map(TimelineId::Inbox),
        _ => Err(corrupt("wrong kind of key")),
    }
}

/// A conversation id from a stored key.
pub(crate) fn conversation(id: &[u8]) -> Result<ConversationId, DecodeError> {
    ConversationId::from_stored(Bytes::copy_from_slice(id))
        .ok_or_else(|| corrupt("invalid conversation id"))
}
