//! The command, the records and the fields of cluster version 2.

use carillon_core::command::{BeginThread, Command, CountMentions};
use carillon_core::feeds::FollowersChange;
use carillon_core::groups::settings::{GroupPermission, GroupRules, SettingsChange};
use carillon_core::ids::{Seq, TimestampMs};
use carillon_core::records::{
    ConversationHead, ConversationRow, GuestRecord, JoinedThread, MessageAnnotations,
    RecentMentions, ThreadRecord, ThreadSummary,
};

use crate::stored_forms::changes::RULES;
use crate::stored_forms::fixture::Forms;
use crate::stored_forms::id;

pub fn commands() -> Vec<Command> {
    vec![
        Command::from(BeginThread {
            conversation: id("thread:42,team"),
            root_sender: id("ann"),
        }),
        Command::from(CountMentions {
            user: id("ann"),
            mentioned: vec![id("bob")],
            new_contacts_per_day: 300,
        }),
    ]
}

pub fn add(forms: &mut Forms) {
    let reply_permission = Some(GroupPermission::Admins);
    forms.add(&GroupRules {
        reply_permission,
        ..RULES
    });
    forms.add(&SettingsChange {
        reply_permission,
        ..SettingsChange::default()
    });
    forms.add(&GroupRules {
        allow_preview: true,
        ..RULES
    });
    forms.add(&SettingsChange {
        allow_preview: Some(true),
        ..SettingsChange::default()
    });
    forms.add(&FollowersChange::Rules {
        join_rule: None,
        large_group_threshold: None,
        reply_permission,
    });
    forms.add(&ConversationHead {
        access_epoch: 300,
        ..ConversationHead::default()
    });
    forms.add(&ConversationRow {
        expires_at: TimestampMs(400),
        ..ConversationRow::default()
    });
    forms.add(&MessageAnnotations {
        thread: Some(ThreadSummary {
            reply_count: 300,
            last_reply_at: TimestampMs(400),
            repliers: vec![id("bob")],
        }),
        ..MessageAnnotations::default()
    });
    forms.add(&ThreadRecord {
        root_sender: Some(id("ann")),
        has_replies: false,
    });
    forms.add(&ThreadRecord {
        root_sender: None,
        has_replies: true,
    });
    forms.add(&GuestRecord {
        ends_at: TimestampMs(400),
    });
    forms.add(&RecentMentions {
        since: TimestampMs(400),
        counts: [(300, 7)].into(),
    });
    forms.add(&JoinedThread {
        parent_joined_seq: Seq(300),
    });
}
