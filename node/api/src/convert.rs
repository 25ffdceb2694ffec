//! Converts core records to protobuf messages.
//!
//! Records are what the shards store. All services convert them here, so a client sees the same
//! form in a page, an inbox and a push. `twin!` is a `match` that maps each listed variant to the
//! one with the same name; the arms after a `;` are exceptions. In the protocol, 0 and "" mean
//! unset.
//!
//! A message record is `countable` if a user wrote it, and else a system message. Its annotations
//! are its reactions, its pin and its thread's summary, which are stored apart. A revision numbers
//! the changes in a conversation, and devices keep the copy of a message with the higher one.

use bytes::{Buf, BufMut, Bytes};
use carillon_core::contacts::consent::Who;
use carillon_core::contacts::{BlockMode, ContactState};
use carillon_core::groups::settings::{GroupPermission, HistoryVisibility, JoinRule, Role};
use carillon_core::ids::MessageId;
use carillon_core::inbox::conversation_state::ConversationState;
use carillon_core::notifications::push::{Address, Outcome, PushResult};
use carillon_core::records::{
    ContactRecord, ConversationKind, Deletion, EditRecord, Expires, MemberRecord, MessageRecord,
    PushTargetRecord, ScheduledRecord, SupportRecord, ThreadSummary, UserRecord,
};
use carillon_core::reply::ConversationSummary;
use carillon_core::support::SupportState;
use carillon_core::timeline::system_message::lacks_actor;
use carillon_core::users::Account;
use carillon_core::users::settings::{NotificationLevel, NotificationSetting, UserSettings};
use carillon_core::{ClientMessageId, ConversationId, ReadView, Seq, TimestampMs, UserId, read};
use carillon_proto::twin;
use carillon_proto::v1::message::Body;
use carillon_proto::v1::system_message::Change;
use carillon_proto::v1::{self, deletion, user::Restriction};
use prost::Message;

use crate::error::{Failure, Reason};

/// The fields of `v1::Message` that a user's message has until it is changed. They share the memory
/// of the record, so encoding needs no copy of it. The tags must equal those of `v1::Message`.
#[derive(Clone, PartialEq, Message)]
struct SharedMessage {
    #[prost(bytes = "bytes", tag = "1")]
    conversation_id: Bytes,
    #[prost(uint64, tag = "2")]
    seq: u64,
    #[prost(bytes = "bytes", tag = "3")]
    sender_id: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    client_message_id: Bytes,
    #[prost(int64, tag = "5")]
    sent_at_ms: i64,
    #[prost(bytes = "bytes", tag = "6")]
    content: Bytes,
    #[prost(int64, tag = "11")]
    expires_at_ms: i64,
    #[prost(uint32, tag = "12")]
    expires_after_read_s: u32,
}

/// What nodes need to know of a message that they pass to the streams of its recipients. It
/// precedes the encoded `v1::Message` in deliveries and pushes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Envelope {
    /// The id of the message, from which its trace derives.
    pub message_id: MessageId,
    /// The message is a direct one, and a user has its conversation on the screen. The recipient's
    /// node then reports the delivery, for the sender's receipt.
    pub is_watched: bool,
    /// The message has been in a delivery buffer, so its age does not count as delivery latency.
    pub was_buffered: bool,
}

impl Envelope {
    const BYTES: usize = 8 + 1 + 1;

    /// Starts a delivery or a push; the encoded message must follow.
    pub fn encoded(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(Self::BYTES);
        out.put_u64_le(self.message_id.0);
        out.put_u8(self.is_watched.into());
        out.put_u8(self.was_buffered.into());
        out
    }

    /// Returns the envelope and the encoded message; `None` if the bytes are too short.
    pub fn open(mut bytes: &[u8]) -> Option<(Self, &[u8])> {
        let envelope = Self {
            message_id: MessageId(bytes.try_get_u64_le().ok()?),
            is_watched: bytes.try_get_u8().ok()? != 0,
            was_buffered: bytes.try_get_u8().ok()? != 0,
        };
        Some((envelope, bytes))
    }
}

/// Appends the encoding of [`message`], for pushes. Does not decode the content of a new message.
pub fn encode_message(
    conversation: &ConversationId,
    seq: Seq,
    record: &MessageRecord,
    out: &mut Vec<u8>,
) {
    if !record.countable || record.changes.is_some() {
        return message(conversation, seq, record.clone()).encode_raw(out);
    }
    let (expires_at_ms, expires_after_read_s) = expires(record);
    let message = SharedMessage {
        conversation_id: conversation.to_bytes(),
        seq: seq.0,
        sender_id: record.sender.to_bytes(),
        client_message_id: record
            .client_message_id
            .as_ref()
            .map(|id| id.to_bytes())
            .unwrap_or_default(),
        sent_at_ms: record.at.0,
        content: record.content.clone(),
        expires_at_ms,
        expires_after_read_s,
    };
    out.reserve_exact(message.encoded_len());
    message.encode_raw(out);
}

/// The fields `expires_at_ms` and `expires_after_read_s` of a message. An unused one is 0.
fn expires(record: &MessageRecord) -> (i64, u32) {
    match record.expires {
        None => (0, 0),
        Some(Expires::At(at)) => (at.0, 0),
        Some(Expires::AfterRead(after_s)) => (0, after_s),
    }
}

/// A message of which the reader learns only the position.
pub fn removed_message(conversation_id: &str, seq: Seq, reason: deletion::Reason) -> v1::Message {
    v1::Message {
        conversation_id: conversation_id.to_owned(),
        seq: seq.0,
        body: Some(Body::Deletion(v1::Deletion {
            reason: reason.into(),
            ..Default::default()
        })),
        ..Default::default()
    }
}

/// A message for a user who has hidden it, or may not see it.
pub fn hidden_message(conversation: &ConversationId, seq: Seq) -> v1::Message {
    removed_message(conversation.as_str(), seq, deletion::Reason::Hidden)
}

/// Parses the number of an enum's value in a request.
///
/// # Errors
/// INVALID_REQUEST if the enum has no such value. The message calls the enum `what`.
pub fn enum_value<E: TryFrom<i32>>(what: &str, number: i32) -> Result<E, Failure> {
    E::try_from(number)
        .map_err(|_| Failure::new(Reason::InvalidRequest, format!("unknown {what} {number}")))
}

/// Converts a level of notifications.
pub fn notification_level(level: NotificationLevel) -> v1::NotificationLevel {
    twin!(level, NotificationLevel => v1::NotificationLevel { All, Mentions, None })
}

/// Converts a choice of notifications.
fn notification_setting(setting: NotificationSetting) -> v1::NotificationSetting {
    v1::NotificationSetting {
        level: notification_level(setting.level).into(),
        until_ms: setting.until.unwrap_or_default().0,
    }
}

/// Converts a push target, without its token and keys.
pub fn push_target(target: &PushTargetRecord) -> v1::PushTarget {
    let transport = twin!(target.destination.address, Address => v1::PushTransport {
        Apns, WebPush, Webhook;
        FcmFid | FcmToken => v1::PushTransport::Fcm,
    });
    v1::PushTarget {
        transport: transport.into(),
        app_id: target.destination.app_id.as_str().to_owned(),
        registered_at_ms: target.registered_at.0,
        last_result: target.last_result.as_ref().map(push_result),
    }
}

fn push_result(result: &PushResult) -> v1::PushResult {
    // `Untrusted`: the node has sent nothing, because the target's credential has ended.
    let outcome = twin!(result.outcome, Outcome => v1::push_result::Outcome {
        Accepted, Unavailable, Rejected, Unregistered;
        Untrusted => v1::push_result::Outcome::Rejected,
    });
    v1::PushResult {
        outcome: outcome.into(),
        status: result.status.into(),
        message: result.message.as_str().to_owned(),
        attempted_at_ms: result.at.0,
    }
}

/// Converts a setting of consent.
pub fn who(who: Who) -> v1::Who {
    twin!(who, Who => v1::Who { Everyone, Contacts, Nobody })
}

/// The setting of consent that a value of the protocol names; `None` if it is unspecified.
pub fn chosen_who(who: v1::Who) -> Option<Who> {
    Some(twin!(who, v1::Who => Who { Everyone, Contacts, Nobody; Unspecified => return None }))
}

/// Converts a user's settings. Those of consent are unspecified unless the user has chosen them.
pub fn user_settings(settings: &UserSettings) -> v1::UserSettings {
    v1::UserSettings {
        can_message: settings.can_message.map(who).unwrap_or_default().into(),
        can_add: settings.can_add.map(who).unwrap_or_default().into(),
        searchable: settings.searchable,
        read_receipts: Some(!settings.hides_receipts),
        presence: Some(!settings.hides_presence),
        notifications: settings.notifications.map(notification_setting),
        quiet_hours: settings.quiet_hours.map(|hours| v1::QuietHours {
            from_minute: hours.from_minute().into(),
            to_minute: hours.to_minute().into(),
        }),
        time_zone: Some(settings.time_zone.as_str().to_owned()),
    }
}

/// Converts a user's state of a conversation for the user's devices. Its `row` is the
/// conversation's entry in the user's list.
pub fn conversation_state(
    conversation: &ConversationId,
    state: &ConversationState,
) -> v1::ConversationState {
    let ConversationState {
        row,
        draft,
        next_mention,
    } = state;
    v1::ConversationState {
        conversation_id: conversation.as_str().to_owned(),
        read_seq: row.read_seq.0,
        unread: row.unread,
        mentions: row.all_mentions(),
        unread_replies: 0,
        next_mention_seq: next_mention.0,
        marked_unread: row.preferences.marked_unread,
        pinned: row.preferences.pinned,
        archived: row.preferences.archived,
        notifications: row.preferences.notifications.map(notification_setting),
        draft: draft.as_ref().map(|kept| v1::Draft {
            text: kept.draft.text.as_str().to_owned(),
            reply_to_seq: kept.draft.reply_to.0,
            updated_at_ms: kept.at.0,
        }),
        hidden_through_seq: row.preferences.hidden_through.0,
        hidden: !row.is_listed(),
        large: row.is_large(),
        last_seq: row.last_delivered.0,
        invited: row.is_invited,
    }
}

/// Converts a user's contact for the user's devices.
pub fn contact(user: &UserId, record: &ContactRecord) -> v1::Contact {
    let state = twin!(record.state, ContactState => v1::ContactState {
        RequestSent, RequestReceived, Contact;
        Stranger => v1::ContactState::Unspecified,
    });
    let block_mode = match record.block_mode {
        None => v1::BlockMode::Unspecified,
        Some(BlockMode::Reject) => v1::BlockMode::Reject,
        Some(BlockMode::Shadow) => v1::BlockMode::Shadow,
    };
    v1::Contact {
        user_id: user.as_str().to_owned(),
        state: state.into(),
        block_mode: block_mode.into(),
        nickname: record.nickname.as_str().to_owned(),
        tags: record
            .tags
            .iter()
            .map(|tag| tag.as_str().to_owned())
            .collect(),
        state_changed_at_ms: record.since.0,
    }
}

/// Converts a message, without its reactions and pin.
pub fn message(conversation: &ConversationId, seq: Seq, record: MessageRecord) -> v1::Message {
    // A placeholder for a message that the cluster cannot read. Only its time is known.
    if record.is_unavailable() {
        return v1::Message {
            sent_at_ms: record.at.0,
            ..removed_message(conversation.as_str(), seq, deletion::Reason::Unavailable)
        };
    }

    let (expires_at_ms, expires_after_read_s) = expires(&record);
    let changes = record.changes();

    // A record that is not `countable` is a system message.
    let body = match &changes.deleted {
        Some(deleted) => Some(Body::Deletion(deletion(&record, deleted))),
        None if record.countable => {
            decode_content(conversation, seq, record.content.clone()).map(Body::Content)
        }
        None => decode_content(conversation, seq, record.content.clone()).map(Body::System),
    };
    let annotations = v1::Annotations {
        revision: changes.revision.0,
        ..Default::default()
    };

    v1::Message {
        conversation_id: conversation.as_str().to_owned(),
        seq: seq.0,
        // A record names a user as its sender even if the cluster has made the change. Clients must
        // not take that user for the actor.
        sender_id: if !record.countable && lacks_actor(&record.content) {
            String::new()
        } else {
            record.sender.as_str().to_owned()
        },
        client_message_id: record
            .client_message_id
            .as_ref()
            .map(|id| id.as_str().to_owned())
            .unwrap_or_default(),
        sent_at_ms: record.at.0,
        body,
        edited_at_ms: changes.edited_at.0,
        annotations: (annotations.revision > 0).then(|| Box::new(annotations)),
        expires_at_ms,
        expires_after_read_s,
        unlisted: record.is_unlisted,
    }
}

/// Converts a message with its annotations, for no particular reader.
///
/// The annotations are read after `record`. If the message was edited in between, it gets the
/// revision of `record`, so that its old content never replaces the new one on a device.
pub fn annotated_message(
    view: &impl ReadView,
    conversation: &ConversationId,
    seq: Seq,
    record: MessageRecord,
) -> v1::Message {
    let may_have_annotations = record.countable && !record.is_unavailable();
    let is_deleted = record.changes().deleted.is_some();
    // Of a deleted message's annotations only the thread remains, so they matter only with one.
    let stored = may_have_annotations
        .then(|| read::annotations(view, conversation, seq))
        .flatten()
        .filter(|stored| !is_deleted || stored.thread.is_some());

    let record_revision = record.changes().revision;
    let mut message = message(conversation, seq, record);
    if let Some(stored) = stored {
        let reactions = stored
            .reactions
            .iter()
            .map(|(reaction, count)| v1::Reaction {
                reaction: reaction.as_str().to_owned(),
                count: *count,
                own: None,
            });
        let is_current = stored.record_revision == record_revision;
        message.annotations = Some(Box::new(v1::Annotations {
            revision: if is_current {
                stored.revision.0
            } else {
                record_revision.0
            },
            pinned: stored.pinned,
            reactions: reactions.collect(),
            thread: stored.thread.as_ref().map(thread_summary),
        }));
    }
    message
}

fn thread_summary(summary: &ThreadSummary) -> v1::ThreadSummary {
    v1::ThreadSummary {
        reply_count: summary.reply_count,
        last_reply_at_ms: summary.last_reply_at.0,
        replier_ids: summary.repliers.iter().map(UserId::to_string).collect(),
    }
}

/// Puts the changed message into the system message about its edit or deletion.
pub fn embed(system_message: &mut v1::Message, changed: v1::Message) {
    let Some(Body::System(system)) = &mut system_message.body else {
        return;
    };
    match &mut system.change {
        Some(Change::MessageEdited(edited)) => edited.message = Some(Box::new(changed)),
        Some(Change::MessageDeleted(deleted)) => deleted.message = Some(Box::new(changed)),
        _ => {}
    }
}

/// Derives why a message is deleted. Without a user in `by`, the cause is a moderation call, the
/// message's expiry, or else an erasure.
fn deletion(record: &MessageRecord, deleted: &Deletion) -> v1::Deletion {
    let reason = match (&deleted.by, record.expires) {
        (Some(by), _) if *by == record.sender => deletion::Reason::Sender,
        (Some(_), _) => deletion::Reason::Moderator,
        (None, _) if deleted.is_moderated => deletion::Reason::Moderator,
        (None, Some(Expires::At(at))) if at <= deleted.at => deletion::Reason::Expired,
        (None, _) => deletion::Reason::Erased,
    };
    v1::Deletion {
        reason: reason.into(),
        actor_id: deleted
            .by
            .as_ref()
            .map_or_else(String::new, |user| user.as_str().to_owned()),
        deleted_at_ms: deleted.at.0,
    }
}

/// Decodes a stored content. Logs the error and returns `None` if the bytes are invalid.
fn decode_content<M: Message + Default>(
    conversation: &ConversationId,
    seq: Seq,
    encoded: Bytes,
) -> Option<M> {
    M::decode(encoded)
        .inspect_err(|error| {
            tracing::error!(%conversation, %seq, %error, "cannot decode stored message content");
        })
        .ok()
}

/// Converts the former content of an edited message.
pub fn edit(conversation: &ConversationId, seq: Seq, former: EditRecord) -> v1::Edit {
    v1::Edit {
        content: decode_content(conversation, seq, former.content),
        replaced_at_ms: former.until.0,
    }
}

/// Converts the kind of a conversation.
pub fn conversation_kind(kind: ConversationKind) -> v1::ConversationKind {
    twin!(kind, ConversationKind => v1::ConversationKind {
        Direct, Group, Channel, Room, SupportTeam, Support, Broadcast, Posts, Thread,
    })
}

/// Converts a conversation for clients.
pub fn conversation(summary: &ConversationSummary) -> v1::Conversation {
    let kind = conversation_kind(summary.kind);
    let history = summary.rules.history_visibility;
    let history_visibility = twin!(history, HistoryVisibility => v1::HistoryVisibility {
        FromJoin, FromStart,
    });
    // The permission to write in threads. These kinds have no threads.
    let reply_permission = match summary.kind {
        ConversationKind::Room
        | ConversationKind::Support
        | ConversationKind::Broadcast
        | ConversationKind::Thread => v1::GroupPermission::Unspecified,
        _ => group_permission(summary.rules.of_threads().send_permission),
    };

    v1::Conversation {
        conversation_id: summary.conversation.as_str().to_owned(),
        kind: kind.into(),
        name: summary.name.as_str().to_owned(),
        creator_id: summary
            .creator
            .as_ref()
            .map(|user| user.as_str().to_owned())
            .unwrap_or_default(),
        created_at_ms: summary.created_at.0,
        last_seq: summary.last_seq.0,
        member_count: summary.member_count,
        avatar_url: summary.profile.avatar_url.as_str().to_owned(),
        announcement: summary.profile.announcement.as_str().to_owned(),
        attributes: summary
            .profile
            .attributes
            .iter()
            .map(|(name, value)| (name.as_str().to_owned(), value.as_str().to_owned()))
            .collect(),
        send_permission: group_permission(summary.rules.send_permission).into(),
        add_members_permission: group_permission(summary.rules.add_members_permission).into(),
        history_visibility: history_visibility.into(),
        large: summary.is_large,
        large_group_threshold: summary.rules.large_group_threshold,
        join_rule: twin!(summary.rules.join_rule, JoinRule => v1::JoinRule {
            Invite, OnRequest, Public,
        })
        .into(),
        retention_days: summary.rules.retention.days,
        retention_entries: summary.rules.retention.entries,
        slow_mode_s: summary.rules.slow_mode_s,
        mention_all_permission: group_permission(summary.rules.mention_all_permission).into(),
        list_members_permission: group_permission(summary.rules.list_members_permission).into(),
        reply_permission: reply_permission.into(),
        allow_preview: summary.rules.allow_preview,
        // It depends on the reader.
        root: None,
        first_seq: summary.trimmed_through.next().0,
        join_requests: summary.join_requests,
        // Only the leader knows this number.
        participant_count: 0,
        // Set only when a single conversation is requested.
        support: None,
        inviter_id: String::new(),
        invite_code: String::new(),
    }
}

/// Converts a scheduled message for its sender.
pub fn scheduled(id: &ClientMessageId, record: ScheduledRecord) -> v1::ScheduledMessage {
    let scheduled = record.scheduled;
    v1::ScheduledMessage {
        // It has no `seq` yet. The 0 appears only in the log of a decoding error.
        content: decode_content(&scheduled.conversation, Seq(0), scheduled.content),
        conversation_id: scheduled.conversation.as_str().to_owned(),
        client_message_id: id.as_str().to_owned(),
        expiry: scheduled.expiry.map(|expiry| v1::Expiry {
            after_seconds: expiry.after_s,
            starts_on_read: expiry.starts_on_read,
        }),
        send_at_ms: scheduled.at.0,
        failure_reason: record.rejected.map_or_else(String::new, |error| {
            Failure::from(error).reason.name().to_owned()
        }),
    }
}

fn group_permission(group_permission: GroupPermission) -> v1::GroupPermission {
    twin!(group_permission, GroupPermission => v1::GroupPermission { Everyone, Admins, Nobody })
}

/// Converts a member of a group for clients.
pub fn member(user: &UserId, record: &MemberRecord) -> v1::Member {
    let role = twin!(record.role, Role => v1::MemberRole { Member, Owner, Admin });
    v1::Member {
        user_id: user.as_str().to_owned(),
        role: role.into(),
        joined_seq: record.joined_seq.0,
        muted_until_ms: record.muted_until.unwrap_or_default().0,
    }
}

/// Converts the status of a support conversation for clients.
pub fn support(record: &SupportRecord) -> v1::SupportStatus {
    let state = twin!(record.state, SupportState => v1::SupportState { Waiting, Open, Closed });
    let rating = record.rating.as_ref();
    v1::SupportStatus {
        state: state.into(),
        state_changed_at_ms: record.since.0,
        agent_id: record
            .agent
            .as_ref()
            .map_or_else(String::new, |agent| agent.as_str().to_owned()),
        rating: rating.map_or(0, |rating| rating.stars.into()),
        comment: rating.map_or_else(String::new, |rating| rating.comment.as_str().to_owned()),
    }
}

/// Converts a user record for the application backend. Leaves out an expired ban.
pub fn user(id: &UserId, record: &UserRecord, now: TimestampMs) -> v1::User {
    let restriction = match &record.account {
        // This covers an expired ban. The next arm only completes the match.
        account if account.check(now).is_ok() => None,
        Account::Active => None,
        Account::Banned { until, reason } => Some(Restriction::Ban(v1::Ban {
            until_ms: until.unwrap_or_default().0,
            reason: reason.as_str().to_owned(),
        })),
        Account::Deleted { at } => Some(Restriction::DeletedAtMs(at.0)),
    };
    v1::User {
        profile: Some(profile(id, record, now)),
        restriction,
        tags: record
            .tags
            .iter()
            .map(|tag| tag.as_str().to_owned())
            .collect(),
        locked_fields: record
            .locked_fields
            .iter()
            .map(ToString::to_string)
            .collect(),
        tokens_revoked_before_ms: record.tokens_revoked_before.unwrap_or_default().0,
    }
}

/// Converts a user's profile for the user. Leaves out an expired status.
pub fn profile(id: &UserId, record: &UserRecord, now: TimestampMs) -> v1::Profile {
    let status = record.status.at(now);
    v1::Profile {
        user_id: id.as_str().to_owned(),
        name: record.name.as_str().to_owned(),
        avatar_url: record.avatar_url.as_str().to_owned(),
        status: (!status.is_empty()).then(|| v1::UserStatus {
            text: status.to_owned(),
            until_ms: record.status.until.unwrap_or_default().0,
        }),
        attributes: record
            .attributes
            .iter()
            .map(|(name, value)| (name.as_str().to_owned(), value.as_str().to_owned()))
            .collect(),
        changed_at_ms: record.changed_at.0,
        // The gateway sets this when it shows a deleted user's profile to another user.
        deleted: false,
    }
}
