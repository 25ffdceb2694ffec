//! Generators of ids, texts, settings and records.

use bytes::Bytes;
use carillon_core::contacts::{BlockMode, ContactState, ContactStatus, Tag};
use carillon_core::groups::settings::{
    Attributes, GroupPermission, GroupRules, HistoryVisibility, JoinRule, LARGE_GROUP_THRESHOLD,
    Profile, Retention, Role,
};
use carillon_core::inbox::conversation_state::ConversationState;
use carillon_core::jobs::timers::Expiry;
use carillon_core::records::{
    ContactRecord, ConversationPreferences, ConversationRow, Draft, DraftRecord, LastMessage,
    ScheduledRecord, SupportRecord, UserRecord,
};
use carillon_core::schedule::ScheduledMessage;
use carillon_core::support::{Rating, STARS_MAX, SupportState};
use carillon_core::text::Text;
use carillon_core::timeline::annotations::Reaction;
use carillon_core::users::credential::Credential;
use carillon_core::users::settings::{
    NotificationLevel, NotificationSetting, QuietHours, UserSettings,
};
use carillon_core::users::{Account, ProfileField, Status};
use carillon_core::{
    ClientMessageId, CommandError, ConversationId, ConversationName, DeviceId, InboxSeq, MessageId,
    RequestId, Seq, TimestampMs, UserId, UserTag,
};
use proptest::prelude::*;

pub fn any_user() -> impl Strategy<Value = UserId> {
    // All printable characters but ',' and '/'.
    "[!-+.0-~-]{1,128}".prop_map(|id| UserId::copied(&id).expect("a valid id"))
}

pub fn any_client_message_id() -> impl Strategy<Value = ClientMessageId> {
    "[A-Za-z0-9._@+=-]{1,64}".prop_map(|id| ClientMessageId::copied(&id).expect("a valid id"))
}

pub fn any_group() -> impl Strategy<Value = ConversationId> {
    "[A-Za-z0-9._-]{1,64}".prop_map(|id| ConversationId::copied(&id).expect("a valid id"))
}

pub fn any_conversation() -> impl Strategy<Value = ConversationId> {
    let direct = (any_user(), any_user()).prop_map(|(a, b)| ConversationId::direct(&a, &b));
    let support = (any_group(), any_user()).prop_map(|(team, customer)| {
        ConversationId::support(&team, &customer).expect("the team is a group")
    });
    let parent = prop_oneof![
        any_group(),
        (any_user(), any_user()).prop_map(|(a, b)| ConversationId::direct(&a, &b)),
        any_user().prop_map(|author| ConversationId::posts(&author)),
    ];
    let thread = (parent, 1..1_u64 << 53).prop_map(|(parent, root)| {
        ConversationId::thread(&parent, Seq(root)).expect("the parent can have threads")
    });
    prop_oneof![any_group(), direct, support, thread]
}

pub fn any_users() -> impl Strategy<Value = Vec<UserId>> {
    prop::collection::vec(any_user(), 0..6)
}

pub fn any_bytes() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..200).prop_map(Bytes::from)
}

pub fn any_name() -> impl Strategy<Value = ConversationName> {
    "\\PC{0,40}".prop_map(|name| ConversationName::parse(name).expect("a valid name"))
}

pub fn any_request() -> impl Strategy<Value = RequestId> {
    "[a-z]{1,64}".prop_map(|id| RequestId::copied(&id).expect("a valid id"))
}

pub fn any_text<const MAX: usize>() -> impl Strategy<Value = Text<MAX>> {
    "\\PC{0,20}".prop_map(|text| Text::parse(text).expect("a valid text"))
}

pub fn any_rating() -> impl Strategy<Value = Rating> {
    (1..=STARS_MAX, any_text()).prop_map(|(stars, comment)| Rating { stars, comment })
}

pub fn any_support() -> impl Strategy<Value = SupportRecord> {
    let state = prop_oneof![
        Just(SupportState::Waiting),
        Just(SupportState::Open),
        Just(SupportState::Closed),
    ];
    let (agent, rating) = (prop::option::of(any_user()), prop::option::of(any_rating()));
    (state, any::<i64>(), agent, rating).prop_map(|(state, since, agent, rating)| SupportRecord {
        state,
        since: TimestampMs(since),
        agent,
        rating,
    })
}

pub fn any_attributes() -> impl Strategy<Value = Attributes> {
    prop::collection::btree_map(any_text(), any_text(), 0..4)
}

pub fn any_group_permission() -> impl Strategy<Value = GroupPermission> {
    prop_oneof![
        Just(GroupPermission::Everyone),
        Just(GroupPermission::Admins)
    ]
}

pub fn any_joining() -> impl Strategy<Value = JoinRule> {
    prop_oneof![
        Just(JoinRule::Invite),
        Just(JoinRule::OnRequest),
        Just(JoinRule::Public)
    ]
}

pub fn any_history() -> impl Strategy<Value = HistoryVisibility> {
    prop_oneof![
        Just(HistoryVisibility::FromJoin),
        Just(HistoryVisibility::FromStart)
    ]
}

pub fn any_role() -> impl Strategy<Value = Role> {
    prop_oneof![Just(Role::Member), Just(Role::Admin), Just(Role::Owner)]
}

pub fn any_rules() -> impl Strategy<Value = GroupRules> {
    let numbers = (
        0..=LARGE_GROUP_THRESHOLD,
        any::<u32>(),
        any::<u32>(),
        any::<u32>(),
    );
    let may = (
        any_group_permission(),
        any_group_permission(),
        any_joining(),
        any_group_permission(),
        any_group_permission(),
    );
    (may, any_history(), numbers).prop_map(
        |(
            (send_permission, add_members_permission, join_rule, mention_all, list_members),
            history_visibility,
            (large_group_threshold, days, entries, slow_mode_s),
        )| GroupRules {
            send_permission,
            add_members_permission,
            history_visibility,
            large_group_threshold,
            join_rule,
            retention: Retention { days, entries },
            slow_mode_s,
            mention_all_permission: mention_all,
            list_members_permission: list_members,
            reply_permission: (days % 2 == 0).then_some(mention_all),
            tenant_retention_days: entries % 3,
            allow_preview: entries % 2 == 0,
        },
    )
}

pub fn any_profile() -> impl Strategy<Value = Profile> {
    (any_text(), any_text(), any_attributes()).prop_map(|(avatar_url, announcement, attributes)| {
        Profile {
            avatar_url,
            announcement,
            attributes,
        }
    })
}

pub fn any_expiry() -> impl Strategy<Value = Option<Expiry>> {
    let expiry = any::<Option<(u32, bool)>>();
    expiry.prop_map(|expiry| {
        expiry.map(|(after_s, starts_on_read)| Expiry {
            after_s,
            starts_on_read,
        })
    })
}

pub fn any_scheduled() -> impl Strategy<Value = ScheduledMessage> {
    (any_conversation(), any::<i64>(), any_bytes(), any_expiry()).prop_map(
        |(conversation, at, content, expiry)| ScheduledMessage {
            credential: Credential::ApiKey(7_001),
            conversation,
            at: TimestampMs(at),
            content,
            expiry,
            needs_consent: true,
        },
    )
}

pub fn any_reaction() -> impl Strategy<Value = Reaction> {
    "\\PC{1,16}".prop_map(|text| Reaction::parse(text).expect("a valid reaction"))
}

pub fn any_block() -> impl Strategy<Value = Option<BlockMode>> {
    prop::option::of(prop_oneof![
        Just(BlockMode::Reject),
        Just(BlockMode::Shadow)
    ])
}

fn any_contact_state() -> impl Strategy<Value = ContactState> {
    prop_oneof![
        Just(ContactState::Stranger),
        Just(ContactState::RequestSent),
        Just(ContactState::RequestReceived),
        Just(ContactState::Contact),
    ]
}

pub fn any_contact_status() -> impl Strategy<Value = ContactStatus> {
    (any::<u64>(), any_contact_state(), any_block()).prop_map(|(version, state, block_mode)| {
        ContactStatus {
            version: MessageId(version),
            state,
            block_mode,
        }
    })
}

pub fn any_tags() -> impl Strategy<Value = Vec<Tag>> {
    prop::collection::vec(any_text(), 0..4)
}

pub fn any_contact() -> impl Strategy<Value = ContactRecord> {
    let notes = (any_text(), any_tags());
    (any_contact_status(), any::<(u64, i64)>(), notes).prop_map(
        |(status, (version, since), (nickname, tags))| ContactRecord {
            state: status.state,
            state_version: status.version,
            block_mode: status.block_mode,
            block_version: MessageId(version),
            since: TimestampMs(since),
            nickname,
            tags,
        },
    )
}

pub fn any_device() -> impl Strategy<Value = DeviceId> {
    "[a-z]{1,64}".prop_map(|id| DeviceId::copied(&id).expect("a valid id"))
}

pub fn any_status() -> impl Strategy<Value = Status> {
    (any_text(), any::<Option<i64>>()).prop_map(|(text, until)| Status {
        text,
        until: until.map(TimestampMs),
    })
}

pub fn any_last_message() -> impl Strategy<Value = LastMessage> {
    any::<(u64, i64)>().prop_map(|(seq, at)| LastMessage {
        seq: Seq(seq),
        at: TimestampMs(at),
    })
}

pub fn any_quiet_hours() -> impl Strategy<Value = Option<QuietHours>> {
    (0u16..1_440, 0u16..1_440).prop_map(|(from, to)| QuietHours::new(from, to))
}

pub fn any_notifications() -> impl Strategy<Value = Option<NotificationSetting>> {
    let level = prop_oneof![
        Just(NotificationLevel::None),
        Just(NotificationLevel::Mentions),
        Just(NotificationLevel::All),
    ];
    let setting = (level, any::<Option<i64>>()).prop_map(|(level, until)| NotificationSetting {
        level,
        until: until.map(TimestampMs),
    });
    prop::option::of(setting)
}

pub fn any_user_settings() -> impl Strategy<Value = UserSettings> {
    (
        any::<[bool; 2]>(),
        any_notifications(),
        any_quiet_hours(),
        any_text(),
    )
        .prop_map(
            |([hides_receipts, hides_presence], notifications, quiet_hours, time_zone)| {
                UserSettings {
                    hides_receipts,
                    hides_presence,
                    notifications,
                    quiet_hours,
                    time_zone,
                    can_message: None,
                    can_add: None,
                    searchable: hides_receipts.then_some(hides_presence),
                }
            },
        )
}

pub fn any_user_record() -> impl Strategy<Value = UserRecord> {
    let account = prop_oneof![
        Just(Account::Active),
        (any::<Option<i64>>(), any_text()).prop_map(|(until, reason)| Account::Banned {
            until: until.map(TimestampMs),
            reason,
        }),
        any::<i64>().prop_map(|at| Account::Deleted {
            at: TimestampMs(at)
        }),
    ];
    let words = (any_text(), any_text(), any_status(), any_attributes());
    (words, account, any::<i64>()).prop_map(
        |((name, avatar_url, status, attributes), account, at)| UserRecord {
            name,
            avatar_url,
            status,
            attributes,
            account,
            changed_at: TimestampMs(at),
            changed_without_status_at: TimestampMs(at / 2),
            locked_fields: vec![ProfileField::Status],
            tokens_revoked_before: Some(TimestampMs(at / 3)),
            tags: vec![UserTag::copied("vip").expect("a valid tag")],
        },
    )
}

pub fn any_draft() -> impl Strategy<Value = Draft> {
    (any_text(), any::<u64>()).prop_map(|(text, reply_to)| Draft {
        text,
        reply_to: Seq(reply_to),
    })
}

fn any_row() -> impl Strategy<Value = ConversationRow> {
    (
        any::<(u64, u64, u32, u64, i64, bool)>(),
        any::<(u64, u64, [u64; 2])>(),
        any::<(Option<u64>, u32, u64, [bool; 5], u64)>(),
        any_notifications(),
    )
        .prop_map(|(first, counts, more, notifications)| {
            let (last_delivered, last_inbox_seq, unread, read_seq, last_at, left) = first;
            let (delivered, counted, skips) = counts;
            let (active, mentions, changed, flags, hidden_through) = more;
            let [pinned, archived, marked_unread, hidden, has_draft] = flags;
            ConversationRow {
                last_delivered: Seq(last_delivered),
                newest_at: TimestampMs(last_at),
                last_inbox_seq: InboxSeq(last_inbox_seq),
                unread,
                read_seq: Seq(read_seq),
                last_at: TimestampMs(last_at),
                left,
                delivered,
                counted,
                skips: skips.map(InboxSeq),
                active_seq: Seq(active.unwrap_or(last_delivered)),
                mentions,
                changed: InboxSeq(changed),
                timeline_only_through: Seq(last_inbox_seq),
                preferences: ConversationPreferences {
                    is_root_mentioned: false,
                    pinned,
                    archived,
                    marked_unread,
                    hidden,
                    has_draft,
                    notifications,
                    hidden_through: Seq(hidden_through),
                },
                is_invited: false,
                expires_at: TimestampMs(last_at % 2 * last_at),
            }
        })
}

pub fn any_row_state() -> impl Strategy<Value = ConversationState> {
    let draft = (any::<i64>(), any_draft()).prop_map(|(at, draft)| DraftRecord {
        at: TimestampMs(at),
        draft,
    });
    (any_row(), prop::option::of(draft), any::<u64>()).prop_map(|(row, draft, next)| {
        ConversationState {
            row,
            draft,
            next_mention: Seq(next),
        }
    })
}

pub fn any_scheduled_record() -> impl Strategy<Value = ScheduledRecord> {
    (any_scheduled(), any::<[bool; 2]>()).prop_map(|(scheduled, [is_being_sent, is_rejected])| {
        ScheduledRecord {
            scheduled,
            is_being_sent,
            rejected: is_rejected.then_some(CommandError::NotAMember),
        }
    })
}
