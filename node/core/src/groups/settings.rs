//! A group's profile and rules, and changes to them.
//!
//! These are pure values with their binary forms. [`crate::apply`] changes them, and
//! [`crate::groups::permissions`] decides who may.
//!
//! Discriminants, tags and the order of fields are stored, and must not change. A field with
//! `#[codec(default)]` takes no bytes while it has its default.

use std::collections::BTreeMap;

use carillon_codec::{Decode, Encode};
pub use carillon_types::configured::ATTRIBUTE_NAME_BYTES_MAX;

use crate::ids::{ConversationName, TimestampMs, UserId};
use crate::text::Text;

/// The maximum length of an avatar URL, in bytes.
pub const AVATAR_URL_BYTES_MAX: usize = 1_024;
/// The maximum length of a group's announcement, in bytes.
pub const ANNOUNCEMENT_BYTES_MAX: usize = 4_096;
/// The maximum total length of a group's attributes, names and values, in bytes.
pub const ATTRIBUTES_BYTES_MAX: usize = 16_384;
/// The default and maximum of [`GroupRules::large_group_threshold`]. It bounds the inbox writes
/// that one message causes.
pub const LARGE_GROUP_THRESHOLD: u32 = 500;

/// The URL of an avatar.
pub type AvatarUrl = Text<AVATAR_URL_BYTES_MAX>;
/// The announcement that a group shows to its members.
pub type Announcement = Text<ANNOUNCEMENT_BYTES_MAX>;
/// The application's own values by name. Their total length is limited, too.
pub type Attributes = BTreeMap<Text<ATTRIBUTE_NAME_BYTES_MAX>, Text<ATTRIBUTES_BYTES_MAX>>;

/// The length that attributes count against [`ATTRIBUTES_BYTES_MAX`].
pub fn attributes_bytes(attributes: &Attributes) -> usize {
    let sizes = attributes
        .iter()
        .map(|(name, value)| name.len() + value.len());
    sizes.sum()
}

/// Sets attributes to new values; an empty value removes the attribute.
pub(crate) fn merge_attributes(attributes: &mut Attributes, new: &Attributes) {
    for (name, value) in new {
        if value.is_empty() {
            attributes.remove(name);
        } else {
            attributes.insert(name.clone(), value.clone());
        }
    }
}

/// The role of a member. [`crate::groups::permissions::allows`] defines what it permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum Role {
    /// An ordinary member.
    Member = 1,
    /// The owner, who may do everything. Every group with members has exactly one.
    Owner = 2,
    /// An admin, who moderates the group with its owner.
    Admin = 3,
}

/// The members who have a permission.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum GroupPermission {
    /// All members.
    #[default]
    Everyone = 1,
    /// The owner and the admins.
    Admins = 2,
    /// No member. Only [`GroupRules::reply_permission`] has this value, which turns threads off.
    Nobody = 3,
}

/// The part of the timeline that a member sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum HistoryVisibility {
    /// From the system message that added the member.
    #[default]
    FromJoin = 1,
    /// From the beginning.
    FromStart = 2,
}

/// How users can join a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub enum JoinRule {
    /// Only members can add them.
    #[default]
    Invite = 1,
    /// They send a join request, and the members who may add members decide.
    OnRequest = 2,
    /// Anyone can join.
    Public = 3,
}

/// The retention of a conversation's entries; unlimited by default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Retention {
    /// The maximum age of entries, in days; 0: unlimited.
    pub days: u32,
    /// The maximum number of entries; 0: unlimited.
    pub entries: u32,
}

/// How a group's messages reach its members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub enum GroupSize {
    /// Fan-out on write: each message is written into the inbox of every member.
    Small = 1,
    /// Fan-out on read: messages are in no inbox, and members read the timeline.
    Large = 2,
}

/// The configurable rules of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Decode, Encode)]
pub struct GroupRules {
    /// The members who may send messages.
    pub send_permission: GroupPermission,
    /// The members who may add members.
    pub add_members_permission: GroupPermission,
    /// The history that new members see.
    pub history_visibility: HistoryVisibility,
    /// With more members than this, the group is [`GroupSize::Large`]. At most
    /// [`LARGE_GROUP_THRESHOLD`].
    pub large_group_threshold: u32,
    /// How users can join.
    pub join_rule: JoinRule,
    /// The retention of entries.
    pub retention: Retention,
    /// The time that an ordinary member waits between two messages, in seconds; 0: none.
    #[codec(default)]
    pub slow_mode_s: u32,
    /// The members who may mention all members.
    #[codec(default)]
    pub mention_all_permission: GroupPermission,
    /// The members who may see who the members are.
    #[codec(default)]
    pub list_members_permission: GroupPermission,
    /// The members who may reply in threads; none: those who may send. A [`SettingsChange`] cannot
    /// set it back to none.
    pub reply_permission: Option<GroupPermission>,
    /// The maximum age of entries that the tenant allows, in days; 0: unlimited. No member changes it.
    #[codec(default)]
    pub tenant_retention_days: u32,
    /// The admins let users read before they join. [`Self::has_preview`] says whether that applies.
    pub allow_preview: bool,
}

impl GroupRules {
    /// Whether users can read before they join. A preview shows only what joining would show.
    pub fn has_preview(&self) -> bool {
        self.allow_preview
            && self.join_rule == JoinRule::Public
            && self.history_visibility == HistoryVisibility::FromStart
    }

    /// The retention that applies: the conversation's own, or its tenant's if that is shorter.
    pub fn effective_retention(&self) -> Retention {
        let days = match (self.retention.days, self.tenant_retention_days) {
            (0, days) | (days, 0) => days,
            (own, of_tenant) => own.min(of_tenant),
        };
        Retention {
            days,
            ..self.retention
        }
    }

    /// The rules of the threads of a conversation with these rules.
    /// A thread's members see all its replies. The rules that are not inherited keep their
    /// defaults.
    #[must_use]
    pub fn of_threads(self) -> GroupRules {
        GroupRules {
            send_permission: self.reply_permission.unwrap_or(self.send_permission),
            history_visibility: HistoryVisibility::FromStart,
            retention: self.retention,
            tenant_retention_days: self.tenant_retention_days,
            slow_mode_s: self.slow_mode_s,
            mention_all_permission: self.mention_all_permission,
            list_members_permission: self.list_members_permission,
            ..GroupRules::default()
        }
    }
}

impl Default for GroupRules {
    fn default() -> Self {
        GroupRules {
            send_permission: GroupPermission::default(),
            add_members_permission: GroupPermission::default(),
            history_visibility: HistoryVisibility::default(),
            large_group_threshold: LARGE_GROUP_THRESHOLD,
            join_rule: JoinRule::default(),
            retention: Retention::default(),
            slow_mode_s: 0,
            mention_all_permission: GroupPermission::default(),
            list_members_permission: GroupPermission::default(),
            reply_permission: None,
            tenant_retention_days: 0,
            allow_preview: false,
        }
    }
}

/// A group's profile, without its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct Profile {
    /// The URL of its avatar.
    pub avatar_url: AvatarUrl,
    /// The announcement to its members.
    pub announcement: Announcement,
    /// The application's own values.
    pub attributes: Attributes,
}

/// A text of a group that a user has written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupText {
    /// The name.
    Name,
    /// The URL of the avatar.
    AvatarUrl,
    /// The announcement.
    Announcement,
    /// The attribute with this name.
    Attribute(Text<ATTRIBUTE_NAME_BYTES_MAX>),
}

/// New settings of a group. Fields that are none stay unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Decode, Encode)]
pub struct SettingsChange {
    /// The name.
    pub name: Option<ConversationName>,
    /// The URL of the avatar.
    pub avatar_url: Option<AvatarUrl>,
    /// The announcement to the members.
    pub announcement: Option<Announcement>,
    /// New values of attributes; an empty value removes the attribute.
    pub attributes: Attributes,
    /// The members who may send messages.
    pub send_permission: Option<GroupPermission>,
    /// The members who may add members.
    pub add_members_permission: Option<GroupPermission>,
    /// The history that new members see.
    pub history_visibility: Option<HistoryVisibility>,
    /// With more members than this, the group is large.
    pub large_group_threshold: Option<u32>,
    /// How users can join.
    pub join_rule: Option<JoinRule>,
    /// The maximum age of entries, in days; 0: unlimited.
    pub retention_days: Option<u32>,
    /// The maximum number of entries; 0: unlimited.
    pub retention_entries: Option<u32>,
    /// The time that an ordinary member waits between two messages, in seconds; 0: none.
    pub slow_mode_s: Option<u32>,
    /// The members who may mention all members.
    pub mention_all_permission: Option<GroupPermission>,
    /// The members who may see who the members are.
    pub list_members_permission: Option<GroupPermission>,
    /// The members who may reply in threads. Needs cluster version 2.
    pub reply_permission: Option<GroupPermission>,
    /// Whether users may read before they join. Needs cluster version 2.
    pub allow_preview: Option<bool>,
}

impl SettingsChange {
    /// Whether it has a field that cluster version 1 lacks.
    pub(crate) fn needs_version_2(&self) -> bool {
        self.reply_permission.is_some() || self.allow_preview.is_some()
    }

    /// The change without the values that are already set. If nothing remains, it equals the
    /// default, and the caller appends no system message.
    #[must_use]
    pub(crate) fn differing(
        self,
        name: &ConversationName,
        profile: &Profile,
        rules: GroupRules,
    ) -> Self {
        let mut attributes = self.attributes;
        attributes.retain(|name, value| match profile.attributes.get(name) {
            Some(now) => now != value,
            None => !value.is_empty(),
        });
        SettingsChange {
            name: self.name.filter(|new| new != name),
            avatar_url: self.avatar_url.filter(|new| *new != profile.avatar_url),
            announcement: self.announcement.filter(|new| *new != profile.announcement),
            attributes,
            send_permission: self
                .send_permission
                .filter(|new| *new != rules.send_permission),
            add_members_permission: self
                .add_members_permission
                .filter(|new| *new != rules.add_members_permission),
            history_visibility: self
                .history_visibility
                .filter(|new| *new != rules.history_visibility),
            large_group_threshold: self
                .large_group_threshold
                .filter(|new| *new != rules.large_group_threshold),
            join_rule: self.join_rule.filter(|new| *new != rules.join_rule),
            retention_days: self
                .retention_days
                .filter(|new| *new != rules.retention.days),
            retention_entries: self
                .retention_entries
                .filter(|new| *new != rules.retention.entries),
            slow_mode_s: self.slow_mode_s.filter(|new| *new != rules.slow_mode_s),
            mention_all_permission: self
                .mention_all_permission
                .filter(|new| *new != rules.mention_all_permission),
            list_members_permission: self
                .list_members_permission
                .filter(|new| *new != rules.list_members_permission),
            reply_permission: self
                .reply_permission
                .filter(|new| Some(*new) != rules.reply_permission),
            allow_preview: self.allow_preview.filter(|new| *new != rules.allow_preview),
        }
    }

    /// The texts that the change sets, each with whether it becomes empty. The group records their
    /// authors, so that the erasure of a user finds them.
    pub(crate) fn texts(&self) -> Vec<(GroupText, bool)> {
        let (name, avatar) = (self.name.as_ref(), self.avatar_url.as_ref());
        let announcement = self.announcement.as_ref();
        let fields = [
            name.map(|new| (GroupText::Name, new.as_str().is_empty())),
            avatar.map(|new| (GroupText::AvatarUrl, new.is_empty())),
            announcement.map(|new| (GroupText::Announcement, new.is_empty())),
        ];
        let mut texts: Vec<_> = fields.into_iter().flatten().collect();
        for (name, value) in &self.attributes {
            texts.push((GroupText::Attribute(name.clone()), value.is_empty()));
        }
        texts
    }

    /// Applies the change.
    pub(crate) fn apply_to(
        &self,
        name: &mut ConversationName,
        profile: &mut Profile,
        rules: &mut GroupRules,
    ) {
        fn set<T: Clone>(now: &mut T, new: Option<&T>) {
            if let Some(new) = new {
                *now = new.clone();
            }
        }
        set(name, self.name.as_ref());
        set(&mut profile.avatar_url, self.avatar_url.as_ref());
        set(&mut profile.announcement, self.announcement.as_ref());
        merge_attributes(&mut profile.attributes, &self.attributes);
        set(&mut rules.send_permission, self.send_permission.as_ref());
        set(
            &mut rules.add_members_permission,
            self.add_members_permission.as_ref(),
        );
        set(
            &mut rules.history_visibility,
            self.history_visibility.as_ref(),
        );
        set(
            &mut rules.large_group_threshold,
            self.large_group_threshold.as_ref(),
        );
        set(&mut rules.join_rule, self.join_rule.as_ref());
        set(&mut rules.retention.days, self.retention_days.as_ref());
        set(
            &mut rules.retention.entries,
            self.retention_entries.as_ref(),
        );
        set(&mut rules.slow_mode_s, self.slow_mode_s.as_ref());
        set(
            &mut rules.mention_all_permission,
            self.mention_all_permission.as_ref(),
        );
        set(
            &mut rules.list_members_permission,
            self.list_members_permission.as_ref(),
        );
        rules.reply_permission = self.reply_permission.or(rules.reply_permission);
        set(&mut rules.allow_preview, self.allow_preview.as_ref());
    }
}

/// A change of a group that does not add or remove members.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum GroupChange {
    /// Changes the profile or the rules.
    #[codec(tag = 1)]
    Settings(SettingsChange),
    /// Changes a member's role. An owner who transfers the ownership becomes an admin.
    #[codec(tag = 2)]
    Role {
        /// The member.
        member: UserId,
        /// The new role.
        role: Role,
    },
    /// Mutes or unmutes a member.
    #[codec(tag = 3)]
    Mute {
        /// The member.
        member: UserId,
        /// The end of the mute; none: unmute. This is a point in time, not a duration, so that
        /// repeating the command changes nothing.
        until: Option<TimestampMs>,
    },
    /// Removes all members and deletes the group permanently.
    #[codec(tag = 4)]
    Delete,
}

/// What the application's moderators do in a group, as no user.
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub enum GroupModeration {
    /// Removes a user.
    #[codec(tag = 1)]
    Remove {
        /// The user.
        member: UserId,
        /// As in [`crate::command::RemoveMembers`].
        banned_until: Option<TimestampMs>,
    },
    /// Mutes or unmutes a user.
    #[codec(tag = 2)]
    Mute {
        /// The user.
        member: UserId,
        /// As in [`GroupChange::Mute`].
        until: Option<TimestampMs>,
    },
    /// Makes a member the owner. The former owner becomes an admin.
    #[codec(tag = 3)]
    NewOwner(UserId),
    /// Removes all members and deletes the group permanently.
    #[codec(tag = 4)]
    Delete,
    /// Sets [`SettingsChange::slow_mode_s`].
    #[codec(tag = 5)]
    SlowMode(u32),
}
