//! The enums and settings that are parts of commands and records.

use carillon_core::contacts::{
    BlockMode, ContactChange, ContactState, ContactStatus, RelationChange,
};
use carillon_core::error::CommandError;
use carillon_core::files::{FileTimer, MediaId};
use carillon_core::groups::settings::{
    GroupChange, GroupModeration, GroupPermission, GroupRules, GroupSize, HistoryVisibility,
    JoinRule, Retention, Role, SettingsChange,
};
use carillon_core::ids::{InboxSeq, MessageId, NodeId, Seq, TimestampMs};
use carillon_core::jobs::timers::{Expiry, Timer};
use carillon_core::records::{ConversationKind, Expires};
use carillon_core::schedule::{ScheduleChange, ScheduledMessage};
use carillon_core::support::{Rating, SupportChange, SupportState};
use carillon_core::timeline::annotations::{Annotation, Reaction};
use carillon_core::timeline::delivery::Mentions;
use carillon_core::users::credential::Credential;
use carillon_core::users::devices::{ConcurrentDevices, DeviceEvent};
use carillon_core::users::settings::{NotificationLevel, NotificationSetting};
use carillon_core::users::{Account, AccountChange, ProfileField};
use carillon_core::webhooks::{DeadLetterChange, TimelineId};

use crate::stored_forms::fixture::Forms;
use crate::stored_forms::{id, name, text};

/// The default rules. A form without rules means these.
pub const RULES: GroupRules = GroupRules {
    send_permission: GroupPermission::Everyone,
    add_members_permission: GroupPermission::Everyone,
    history_visibility: HistoryVisibility::FromJoin,
    large_group_threshold: 500,
    join_rule: JoinRule::Invite,
    retention: Retention {
        days: 0,
        entries: 0,
    },
    slow_mode_s: 0,
    mention_all_permission: GroupPermission::Everyone,
    list_members_permission: GroupPermission::Everyone,
    reply_permission: None,
    tenant_retention_days: 0,
    allow_preview: false,
};

pub const NOTIFICATIONS: NotificationSetting = NotificationSetting {
    level: NotificationLevel::Mentions,
    until: Some(TimestampMs(400)),
};

pub fn rating() -> Rating {
    Rating {
        stars: 5,
        comment: text("thanks"),
    }
}

pub fn scheduled() -> ScheduledMessage {
    ScheduledMessage {
        credential: Credential::ApiKey(7_001),
        conversation: id("team"),
        at: TimestampMs(400),
        content: "hi".into(),
        expiry: Some(Expiry {
            after_s: 300,
            starts_on_read: false,
        }),
        needs_consent: true,
    }
}

pub fn add(forms: &mut Forms) {
    add_group_settings(forms);
    add_changes(forms);
    add_states(forms);
}

fn add_group_settings(forms: &mut Forms) {
    forms.add(&RULES);
    let rules = GroupRules {
        send_permission: GroupPermission::Admins,
        add_members_permission: GroupPermission::Everyone,
        history_visibility: HistoryVisibility::FromStart,
        large_group_threshold: 100,
        join_rule: JoinRule::Public,
        retention: Retention {
            days: 30,
            entries: 1_000,
        },
        slow_mode_s: 60,
        mention_all_permission: GroupPermission::Admins,
        list_members_permission: GroupPermission::Everyone,
        reply_permission: None,
        tenant_retention_days: 0,
        allow_preview: false,
    };
    forms.add(&rules);
    forms.add(&GroupRules {
        send_permission: GroupPermission::Everyone,
        add_members_permission: GroupPermission::Admins,
        ..rules
    });
    let settings = SettingsChange {
        name: Some(name("Team")),
        avatar_url: Some(text("a.png")),
        announcement: Some(text("hello")),
        attributes: [(text("size"), text("XL"))].into(),
        send_permission: Some(GroupPermission::Admins),
        add_members_permission: Some(GroupPermission::Everyone),
        history_visibility: Some(HistoryVisibility::FromStart),
        large_group_threshold: Some(100),
        join_rule: Some(JoinRule::Public),
        retention_days: Some(30),
        retention_entries: Some(1_000),
        slow_mode_s: Some(60),
        mention_all_permission: Some(GroupPermission::Admins),
        list_members_permission: Some(GroupPermission::Everyone),
        reply_permission: None,
        allow_preview: None,
    };
    forms.add_variants(&[
        GroupChange::Settings(settings.clone()),
        GroupChange::Settings(SettingsChange {
            send_permission: Some(GroupPermission::Everyone),
            add_members_permission: Some(GroupPermission::Admins),
            ..settings
        }),
        GroupChange::Role {
            member: id("bob"),
            role: Role::Admin,
        },
        GroupChange::Mute {
            member: id("bob"),
            until: Some(TimestampMs(400)),
        },
        GroupChange::Delete,
    ]);
    forms.add_variants(&[
        GroupModeration::Remove {
            member: id("bob"),
            banned_until: Some(TimestampMs(400)),
        },
        GroupModeration::Mute {
            member: id("bob"),
            until: Some(TimestampMs(400)),
        },
        GroupModeration::NewOwner(id("bob")),
        GroupModeration::Delete,
        GroupModeration::SlowMode(60),
    ]);
}

fn add_changes(forms: &mut Forms) {
    let reaction = Reaction::parse("+1").expect("a valid reaction");
    forms.add_variants(&[Annotation::Reaction(reaction), Annotation::Pin]);
    forms.add_variants(&[
        RelationChange::Request(text("hello")),
        RelationChange::Delete,
        RelationChange::Block(Some(BlockMode::Shadow)),
    ]);
    forms.add_variants(&[
        ContactChange::Status(ContactStatus {
            version: MessageId(300),
            state: ContactState::Contact,
            block_mode: Some(BlockMode::Shadow),
        }),
        ContactChange::Notes {
            nickname: Some(text("Bo")),
            tags: Some(vec![text("work")]),
        },
    ]);
    let node = NodeId(5);
    forms.add_variants(&[
        DeviceEvent::Connected {
            platform: text("ios"),
            node,
            concurrent_devices: ConcurrentDevices::One,
            client: text("acme/2"),
        },
        DeviceEvent::StillConnected { node },
        DeviceEvent::Disconnected { node },
    ]);
    forms.add_variants(&[
        AccountChange::Reactivate,
        AccountChange::Ban {
            until: Some(TimestampMs(400)),
            reason: text("spam"),
        },
        AccountChange::Delete,
        AccountChange::SignOut,
        AccountChange::Erase,
        AccountChange::RevokeTokens {
            issued_before: TimestampMs(400),
        },
    ]);
    forms.add_variants(&[
        ProfileField::Name,
        ProfileField::AvatarUrl,
        ProfileField::Status,
        ProfileField::Attributes,
        ProfileField::Attribute(text("role")),
    ]);
    forms.add_variants(&[
        ScheduleChange::Set(Box::new(scheduled())),
        ScheduleChange::Cancel,
        ScheduleChange::Sent,
        ScheduleChange::Rejected(CommandError::NotAMember),
    ]);
    forms.add_variants(&[
        SupportChange::Assign(Some(id("bob"))),
        SupportChange::Close,
        SupportChange::Rate(rating()),
    ]);
    forms.add_variants(&[
        DeadLetterChange::Store { status: 404 },
        DeadLetterChange::Remove,
    ]);
}

fn add_states(forms: &mut Forms) {
    forms.add_variants(&[
        Account::Active,
        Account::Banned {
            until: Some(TimestampMs(400)),
            reason: text("spam"),
        },
        Account::Deleted {
            at: TimestampMs(400),
        },
    ]);
    forms.add_variants(&[Expires::At(TimestampMs(400)), Expires::AfterRead(300)]);
    forms.add_variants(&[
        Mentions::Nobody,
        Mentions::Users(vec![id("bob")]),
        Mentions::Everyone,
    ]);
    forms.add_variants(&[
        TimelineId::Conversation(id("team")),
        TimelineId::Inbox(id("ann")),
        TimelineId::Report(crate::stored_forms::reports::REPORT),
    ]);
    forms.add_variants(&[
        Timer::Expire(id("team"), Seq(300)),
        Timer::Trim(id("team")),
        Timer::PurgeGroup(id("team")),
        Timer::ExpireJoinRecord(id("team"), id("ann")),
        Timer::DeleteReport(crate::stored_forms::reports::REPORT),
        Timer::File(FileTimer::Delete(MediaId(300))),
        crate::stored_forms::audit::timer(),
        Timer::ExpireSteps(carillon_core::Slot(300)),
        Timer::Send(id("ann"), id("m-1")),
        Timer::ExpireInbox(id("ann"), InboxSeq(300)),
        Timer::PruneDedups(id("team"), Seq(300)),
        Timer::PurgeReactions(id("team"), Seq(300)),
        Timer::CheckThreads(id("team"), Seq(300), Some(id("ann"))),
        Timer::AddMentioned(id("thread:42,posts:ann")),
        Timer::CheckGuests(id("thread:42,posts:ann"), Some(id("bob"))),
        Timer::ExpireRow(id("ann"), id("thread:42,team")),
    ]);
    forms.add_variants(&[
        NotificationLevel::None,
        NotificationLevel::Mentions,
        NotificationLevel::All,
    ]);
    forms.add_variants(&[
        ConversationKind::Direct,
        ConversationKind::Group,
        ConversationKind::Channel,
        ConversationKind::Room,
        ConversationKind::SupportTeam,
        ConversationKind::Support,
        ConversationKind::Broadcast,
        ConversationKind::Posts,
        ConversationKind::Thread,
    ]);
    forms.add_variants(&[Role::Member, Role::Owner, Role::Admin]);
    forms.add_variants(&[
        GroupPermission::Everyone,
        GroupPermission::Admins,
        GroupPermission::Nobody,
    ]);
    forms.add_variants(&[HistoryVisibility::FromJoin, HistoryVisibility::FromStart]);
    forms.add_variants(&[JoinRule::Invite, JoinRule::OnRequest, JoinRule::Public]);
    forms.add_variants(&[GroupSize::Small, GroupSize::Large]);
    forms.add_variants(&[BlockMode::Reject, BlockMode::Shadow]);
    forms.add_variants(&[
        ContactState::Stranger,
        ContactState::RequestSent,
        ContactState::RequestReceived,
        ContactState::Contact,
    ]);
    forms.add_variants(&[
        ConcurrentDevices::Unlimited,
        ConcurrentDevices::OnePerPlatform,
        ConcurrentDevices::One,
    ]);
    forms.add_variants(&[
        SupportState::Waiting,
        SupportState::Open,
        SupportState::Closed,
    ]);
}
