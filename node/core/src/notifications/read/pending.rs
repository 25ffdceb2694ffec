//! The part of a push notification that the user's shard decides.
//!
//! It knows the user's *targets* (devices with a push token), read positions, settings and blocks, and
//! computes the badge. It does not have the messages: a [`SourceQuery`] asks the conversation's shard.
//!
//! A *row* is the user's record of one conversation, with read position and unread count. A
//! *request* is an entry that waits for the user's answer, such as an invitation. The *badge* is
//! the unread number on the app's icon. A *large group* delivers to no inbox, so only its own shard
//! can count its unread messages; its answer is a *summary*.
//!
//! A *subject* is what a notification is about: a conversation, or a custom notification. Its
//! record has a *span*, the range of messages to announce, and at most one request. A *candidate*
//! is the entry that the targets should show.

use super::sources::newest_in_blocks;
use crate::contacts::ContactState;
use crate::ids::{ConversationId, DeviceId, NodeId, Seq, TimestampMs, UserId};
use crate::inbox::read::conversation_rows::{badge_of, completed};
use crate::keys::UserKeys;
use crate::notifications::decision::Pending;
use crate::notifications::{
    NotificationKind, NotificationStep, RETENTION_MS, Request, RequestKind, SourceQuery, Subject,
    SummaryQuery,
};
use crate::read::{
    ContactFilter, LargeGroupSummaries, UserRows, contact, contacts_page, devices, user_settings,
};
use crate::records::{ConversationRow, NotificationRecord, PushTargetRecord, SeqBlock};
use crate::threads::read::inherited::inherited_setting;
use crate::users::settings::{NotificationLevel, NotificationSetting, UserSettings};
use crate::view::ReadView;

/// The maximum number of blocked users in a [`SourceQuery`]. The check before an attempt finds the
/// others.
const BLOCKED_MAX: usize = 1_000;

/// A user's part in a conversation, which decides what notifies.
pub(crate) struct Recipient<'a> {
    pub user: &'a UserId,
    pub conversation: &'a ConversationId,
    pub row: &'a ConversationRow,
}

impl Recipient<'_> {
    /// Whether an entry is after the read position of a member.
    pub fn is_unread(&self, seq: Seq) -> bool {
        !self.row.left && seq > self.row.read_seq
    }

    /// Whether the user's level of notifications includes an entry, as it does for the badge.
    /// Mentions and requests are personal: they notify at the level `Mentions`, and in an archived
    /// conversation.
    pub fn wants(
        &self,
        view: &impl ReadView,
        default: NotificationLevel,
        is_personal: bool,
        now: TimestampMs,
    ) -> bool {
        let settings = user_settings(view, self.user);
        let parent = inherited_setting(view, self.user, self.conversation);
        match self.row.notification_level(parent, &settings, default, now) {
            NotificationLevel::None => false,
            NotificationLevel::Mentions => is_personal,
            NotificationLevel::All => is_personal || !self.row.preferences.archived,
        }
    }

    /// Whether a request may be open. Only the conversation's shard knows whether a customer waits.
    pub fn is_open(&self, view: &impl ReadView, request: Request) -> bool {
        match (request.kind, self.conversation.direct_pair()) {
            (RequestKind::Contact, Some((first, second))) => {
                let other = if first == *self.user { second } else { first };
                self.is_unread(request.seq)
                    && contact(view, self.user, &other).state == ContactState::RequestReceived
            }
            (RequestKind::Contact, None) => false,
            (RequestKind::Invitation, _) => self.row.is_invited,
            (RequestKind::Support, _) => true,
            (RequestKind::Join | RequestKind::Mention, _) => self.is_unread(request.seq),
        }
    }

    /// The record's request, if it notifies now.
    fn request(
        &self,
        view: &impl ReadView,
        record: &NotificationRecord,
        now: TimestampMs,
    ) -> Option<Request> {
        record.request.filter(|request| {
            self.is_open(view, *request) && self.wants(view, NotificationLevel::All, true, now)
        })
    }

    /// The query for the conversation's shard; none if nothing can notify.
    fn source_query(
        &self,
        view: &impl ReadView,
        record: &NotificationRecord,
        now: TimestampMs,
    ) -> Option<SourceQuery> {
        let keys = UserKeys::new(self.user);
        let request = self.request(view, record, now);
        // Ask as for a mention, because the range may have one. `only_mentions` below narrows it.
        let span = record.messages.filter(|span| {
            self.is_unread(span.last) && self.wants(view, span.default_level, true, now)
        });
        if span.is_none() && request.is_none() {
            return None;
        }

        let unread = span.map(|span| (span.first.max(self.row.read_seq.next()), span.last));
        let mentioned = unread
            .filter(|_| self.row.mentions > 0)
            .map(|range| newest_in_blocks(view, keys.mentioned(self.conversation), range));

        // One record names the users whom this user blocks, but all of them only if they are few.
        let blocked = keys.blocked().get(view).unwrap_or_default();
        let blocked = if blocked.all().is_some() {
            blocked.named
        } else {
            let filter = ContactFilter::Blocked;
            let all = contacts_page(view, self.user, filter, None, BLOCKED_MAX).items;
            all.into_iter().map(|(other, _)| other).collect()
        };
        Some(SourceQuery {
            user: self.user.clone(),
            conversation: self.conversation.clone(),
            unread,
            only_mentions: span
                .is_some_and(|span| !self.wants(view, span.default_level, false, now)),
            mentioned: mentioned.unwrap_or_default(),
            request,
            blocked,
        })
    }
}

/// Whether a user blocks a sender, who then causes no notification and no `message_missed`.
pub fn is_blocked(view: &impl ReadView, user: &UserId, sender: &UserId) -> bool {
    let blocked = UserKeys::new(user).blocked().get(view).unwrap_or_default();
    match blocked.all() {
        Some(all) => all.contains(sender),
        None => contact(view, user, sender).block_mode.is_some(),
    }
}

/// Whether the rules of the user's shard allow the attempts of a decision now. The command that
/// begins them checks this, because the user may have read or blocked since the leader decided.
pub(crate) fn holds(
    view: &impl ReadView,
    step: &NotificationStep,
    record: &NotificationRecord,
    now: TimestampMs,
) -> bool {
    let (user, keys) = (&step.user, UserKeys::new(&step.user));
    if crate::read::user(view, user).account.check(now).is_err() {
        return false;
    }
    // Without a candidate, the attempts only clear a notification.
    let Some(candidate) = &step.candidate else {
        return true;
    };
    let seq = candidate.seq;
    let Subject::Conversation(conversation) = &step.subject else {
        // A custom notification holds while the record has this content or a newer one.
        let number = record.custom.as_ref().map(|(number, _)| *number);
        return number.is_some_and(|number| number >= seq);
    };

    let recipient = Recipient {
        user,
        conversation,
        row: &keys.rows().get(view, conversation).unwrap_or_default(),
    };
    // A mention in a post is stored as a request, and not in the range of messages.
    let is_of_post = |request: Request| request.kind == RequestKind::Mention && request.seq == seq;
    let notifies = match candidate.kind {
        NotificationKind::Mention if record.request.is_some_and(is_of_post) => {
            recipient.request(view, record, now).is_some()
        }
        NotificationKind::Message | NotificationKind::Mention => {
            let is_mention = candidate.kind == NotificationKind::Mention;
            // A discounted message was deleted or hidden after it had been counted as unread.
            let discounted = keys.discounted(conversation).get(view, SeqBlock::of(seq));
            recipient.is_unread(seq)
                && !discounted.is_some_and(|block| block.contains(seq))
                && record
                    .messages
                    .is_some_and(|span| recipient.wants(view, span.default_level, is_mention, now))
        }
        NotificationKind::Request | NotificationKind::Support | NotificationKind::JoinRequest => {
            let request = recipient.request(view, record, now);
            request.is_some_and(|request| request.seq == seq)
        }
        // The subject is a conversation here, which has no custom notification.
        NotificationKind::Custom => false,
    };

    let sender = candidate.sender.as_ref();
    notifies && !sender.is_some_and(|sender| is_blocked(view, user, sender))
}

/// The confirmed push targets of a user, by device id.
/// A target is confirmed once it is the only owner of its token.
pub fn push_targets(view: &impl ReadView, user: &UserId) -> Vec<(DeviceId, PushTargetRecord)> {
    let keys = UserKeys::new(user);
    let listed = keys.push_devices().get(view).unwrap_or_default();
    let targets = listed.devices.into_iter().filter_map(|device| {
        let target = keys.push_targets().get(view, &device)?;
        target.is_confirmed.then_some((device, target))
    });
    targets.collect()
}

/// Reads all that the user's shard knows about a pending notification; none if it has ended.
pub fn pending_notification(
    view: &impl ReadView,
    user: &UserId,
    subject: &Subject,
    now: TimestampMs,
) -> Option<Pending> {
    let keys = UserKeys::new(user);
    // It is read first, so that each later change of the state also changes its version.
    let record = keys.notifications().get(view, subject)?;
    let targets = push_targets(view, user);
    let may_notify = !targets.is_empty() && !record.is_older_than(RETENTION_MS, now);
    let source_query = match subject {
        Subject::Conversation(conversation) if may_notify => {
            let recipient = Recipient {
                user,
                conversation,
                row: &keys.rows().get(view, conversation).unwrap_or_default(),
            };
            recipient.source_query(view, &record, now)
        }
        _ => None,
    };

    // Node 0 in a device's record means that the device is offline.
    let nodes = devices(view, user).into_iter();
    let nodes = nodes.map(|(device, record)| (device, record.node));
    Some(Pending {
        user: user.clone(),
        subject: subject.clone(),
        source_query,
        connected: nodes.filter(|(_, node)| *node != NodeId(0)).collect(),
        settings: user_settings(view, user),
        record,
        targets,
        is_paused: crate::read::user(view, user).account.check(now).is_err(),
        at: now,
    })
}

/// What a user's shard knows about the user's badge: the rows that may count in it.
#[derive(Clone, Debug)]
pub struct UnreadRows {
    settings: UserSettings,
    rows: Vec<UnreadRow>,
}

/// A row, with the choice of notifications that it inherits.
type UnreadRow = (ConversationId, ConversationRow, Option<NotificationSetting>);

impl UnreadRows {
    /// Reads them; none if the user has more than `rows_max` rows.
    pub fn read(view: &impl ReadView, user: &UserId, rows_max: usize) -> Option<Self> {
        // One further row shows whether the list exceeds the limit.
        let all = UserKeys::new(user).rows().all().records(view, rows_max + 1);
        (all.len() <= rows_max).then(|| Self::select(view, user, all.iter()))
    }

    /// Selects them from all rows of a user.
    pub fn of(view: &impl ReadView, user: &UserId, all: &UserRows) -> Self {
        Self::select(view, user, all.iter())
    }

    fn select<'a>(
        view: &impl ReadView,
        user: &UserId,
        all: impl Iterator<Item = &'a (ConversationId, ConversationRow)>,
    ) -> Self {
        // `timeline_only_through` is not 0 if the group is large, or has been.
        let may_count = |row: &ConversationRow| {
            let has_news = row.unread > 0 || row.mentions > 0 || row.preferences.marked_unread;
            // A new message of a large group lists a hidden row again. Only the summary shows that.
            (row.is_listed() && has_news) || (!row.left && row.timeline_only_through != Seq(0))
        };
        let rows = all.filter(|(_, row)| may_count(row));
        let rows =
            rows.map(|(id, row)| (id.clone(), row.clone(), inherited_setting(view, user, id)));
        Self {
            settings: user_settings(view, user),
            rows: rows.collect(),
        }
    }

    /// The queries whose answers [`Self::badge`] needs: one for each large group.
    pub fn summary_queries(&self, user: &UserId) -> impl Iterator<Item = SummaryQuery> {
        let rows = self.rows.iter();
        let large = rows.filter(|(_, row, _)| row.timeline_only_through != Seq(0));
        large.map(|(conversation, row, _)| SummaryQuery {
            user: user.clone(),
            conversation: conversation.clone(),
            read_seq: row.read_seq,
        })
    }

    /// The badge of the user's conversation list.
    pub fn badge(&self, summaries: &LargeGroupSummaries, now: TimestampMs) -> u64 {
        let of_row = |(conversation, row, parent): &UnreadRow| {
            let (row, default_level, _) = completed(conversation, row, summaries);
            let level = row.notification_level(*parent, &self.settings, default_level, now);
            row.is_listed().then(|| u64::from(badge_of(&row, level)))
        };
        self.rows.iter().filter_map(of_row).sum()
    }
}
