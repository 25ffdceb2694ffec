//! `UpdateConversation`, `DeleteConversation` and `UpdateMember`: changes of a group other than
//! adding and removing members.
//!
//! This file validates the requests, and converts them to commands. The group's shard checks the
//! caller's role. In an update, an absent field or an unspecified enum value leaves the setting
//! unchanged.

use carillon_api::convert::{conversation, enum_value};
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{BAN_SECONDS_MAX, MUTE_SECONDS_MAX, SLOW_MODE_SECONDS_MAX, text};
use carillon_clock::now;
use carillon_core::command::ChangeGroup;
use carillon_core::files::Holder;
use carillon_core::groups::settings::{
    GroupChange, GroupPermission, HistoryVisibility, JoinRule, LARGE_GROUP_THRESHOLD, Role,
    SettingsChange,
};
use carillon_core::{ConversationId, ConversationName, TimestampMs, UserId};
use carillon_proto::v1::update_member_request::Change;
use carillon_proto::{twin, v1};

use crate::accounts::attributes;
use crate::intake::file_access::Uploaders;
use crate::unary::Call;

const MS_PER_SECOND: i64 = 1_000;

impl Call {
    pub(super) async fn update_conversation(
        self,
        request: v1::UpdateConversationRequest,
    ) -> Result<v1::UpdateConversationResponse, Failure> {
        let id = ConversationId::parse(request.conversation_id)?;
        let update = request.update.unwrap_or_default();
        self.gateway
            .intake
            .check_attribute_names(&self.caller, update.attributes.keys())?;
        let change = settings(update)?;
        // The posts of an author are a conversation, too, but have only a few settings.
        if let Some(author) = id.author() {
            let conversation = Some(self.change_follow_rules(author, &change).await?);
            return Ok(v1::UpdateConversationResponse { conversation });
        }
        // An uploaded avatar gets its reference first, so the group never names a deleted file.
        // `Uploaders::User` counts only the uploads of the calling user as the call's own.
        let picture = change.avatar_url.as_ref();
        let (intake, holder) = (&self.gateway.intake, Holder::Conversation(id.clone()));
        intake
            .store_picture(holder, self.actor(), Uploaders::User, picture)
            .await?;
        let conversation = self.change_group(id, GroupChange::Settings(change)).await?;
        Ok(v1::UpdateConversationResponse {
            conversation: Some(conversation),
        })
    }

    pub(super) async fn delete_conversation(
        self,
        request: v1::DeleteConversationRequest,
    ) -> Result<v1::DeleteConversationResponse, Failure> {
        let id = ConversationId::parse(request.conversation_id)?;
        let conversation = self.change_group(id, GroupChange::Delete).await?;
        Ok(v1::DeleteConversationResponse {
            last_seq: conversation.last_seq,
        })
    }

    pub(super) async fn update_member(
        self,
        request: v1::UpdateMemberRequest,
    ) -> Result<v1::UpdateMemberResponse, Failure> {
        let id = ConversationId::parse(request.conversation_id)?;
        let member = UserId::parse(request.member_id)?;
        let change = match request.change {
            Some(Change::Role(role)) => GroupChange::Role {
                member,
                role: parse_role(role)?,
            },
            Some(Change::MuteSeconds(seconds)) => GroupChange::Mute {
                member,
                until: mute_end(seconds)?,
            },
            None => {
                let message = "the request has no change; set role or mute_seconds";
                return Err(Failure::new(Reason::InvalidRequest, message));
            }
        };
        Ok(v1::UpdateMemberResponse {
            conversation: Some(self.change_group(id, change).await?),
        })
    }

    async fn change_group(
        &self,
        id: ConversationId,
        change: GroupChange,
    ) -> Result<v1::Conversation, Failure> {
        let command = ChangeGroup {
            conversation: id,
            actor: self.user.clone(),
            change,
        };
        let changed = self.execute(&command).await?;
        Ok(conversation(&changed.summary))
    }
}

fn parse_role(role: i32) -> Result<Role, Failure> {
    let known = v1::MemberRole::try_from(role).unwrap_or_default();
    Ok(twin!(known, v1::MemberRole => Role {
        Member, Admin, Owner;
        Unspecified => {
            let message = format!("unknown role {role}; use a role of members");
            return Err(Failure::new(Reason::InvalidRole, message));
        }
    }))
}

/// When a mute of this duration ends; `None` for 0, which unmutes.
pub(crate) fn mute_end(seconds: u32) -> Result<Option<TimestampMs>, Failure> {
    end_after(seconds, "mute_seconds_max", MUTE_SECONDS_MAX)
}

/// When a ban from a group of this duration ends. `None` for 0: the shard then applies its default
/// ban.
pub(crate) fn ban_end(seconds: u32) -> Result<Option<TimestampMs>, Failure> {
    end_after(seconds, "ban_seconds_max", BAN_SECONDS_MAX)
}

fn end_after(seconds: u32, limit: &'static str, max: u32) -> Result<Option<TimestampMs>, Failure> {
    if seconds > max {
        return Err(Failure::argument_limit(limit, max.into(), seconds.into()));
    }
    let until_ms = now().0 + i64::from(seconds) * MS_PER_SECOND;
    Ok((seconds > 0).then_some(TimestampMs(until_ms)))
}

/// Checks the requested changes of settings.
pub(super) fn settings(update: v1::ConversationUpdate) -> Result<SettingsChange, Failure> {
    let send_permission = group_permission(update.send_permission)?;
    let add_members_permission = group_permission(update.add_members_permission)?;
    let history_visibility = history_visibility(update.history_visibility)?;
    let join_rule = join_rule(update.join_rule)?;
    // A group with more members than its threshold is large: its messages go to no inbox. A group
    // may lower the default, but not raise it.
    if let Some(above) = update
        .large_group_threshold
        .filter(|above| *above > LARGE_GROUP_THRESHOLD)
    {
        let (max, actual) = (u64::from(LARGE_GROUP_THRESHOLD), u64::from(above));
        return Err(Failure::argument_limit(
            "large_group_threshold_max",
            max,
            actual,
        ));
    }
    let slow_mode_s = update.slow_mode_s.map(slow_mode).transpose()?;

    Ok(SettingsChange {
        name: update.name.map(ConversationName::parse).transpose()?,
        avatar_url: update
            .avatar_url
            .map(|url| text("avatar_url_bytes_max", url))
            .transpose()?,
        announcement: update
            .announcement
            .map(|words| text("announcement_bytes_max", words))
            .transpose()?,
        attributes: attributes(update.attributes)?,
        send_permission,
        add_members_permission,
        history_visibility,
        large_group_threshold: update.large_group_threshold,
        join_rule,
        // For these two, each value is valid, and 0 means no limit.
        retention_days: update.retention_days,
        retention_entries: update.retention_entries,
        slow_mode_s,
        mention_all_permission: group_permission(update.mention_all_permission)?,
        list_members_permission: group_permission(update.list_members_permission)?,
        reply_permission: reply_permission(update.reply_permission)?,
        allow_preview: update.allow_preview,
    })
}

/// Checks the pause of slow mode: the time that an ordinary member waits between two messages.
pub(crate) fn slow_mode(seconds: u32) -> Result<u32, Failure> {
    if seconds > SLOW_MODE_SECONDS_MAX {
        let (max, actual) = (u64::from(SLOW_MODE_SECONDS_MAX), u64::from(seconds));
        return Err(Failure::argument_limit(
            "slow_mode_seconds_max",
            max,
            actual,
        ));
    }
    Ok(seconds)
}

fn group_permission(number: i32) -> Result<Option<GroupPermission>, Failure> {
    let permission = reply_permission(number)?;
    if permission == Some(GroupPermission::Nobody) {
        let message =
            "only reply_permission takes GROUP_PERMISSION_NOBODY; use GROUP_PERMISSION_ADMINS";
        return Err(Failure::new(Reason::InvalidRequest, message));
    }
    Ok(permission)
}

fn reply_permission(number: i32) -> Result<Option<GroupPermission>, Failure> {
    let value = enum_value("group permission", number)?;
    Ok(Some(twin!(value, v1::GroupPermission => GroupPermission {
        Everyone, Admins, Nobody;
        Unspecified => return Ok(None),
    })))
}

fn history_visibility(number: i32) -> Result<Option<HistoryVisibility>, Failure> {
    let value = enum_value("history visibility", number)?;
    Ok(Some(
        twin!(value, v1::HistoryVisibility => HistoryVisibility {
            FromJoin, FromStart;
            Unspecified => return Ok(None),
        }),
    ))
}

fn join_rule(number: i32) -> Result<Option<JoinRule>, Failure> {
    let value = enum_value("join rule", number)?;
    Ok(Some(twin!(value, v1::JoinRule => JoinRule {
        Invite, OnRequest, Public;
        Unspecified => return Ok(None),
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omitted_settings_stay_unchanged() {
        let change = settings(v1::ConversationUpdate::default()).expect("an empty update is valid");
        assert_eq!(change, SettingsChange::default());
        let change = settings(v1::ConversationUpdate {
            name: Some(String::new()),
            send_permission: v1::GroupPermission::Admins.into(),
            ..Default::default()
        });
        let change = change.expect("a valid update");
        assert_eq!(change.name, Some(ConversationName::default()));
        assert_eq!(
            (change.send_permission, change.add_members_permission),
            (Some(GroupPermission::Admins), None)
        );
    }

    #[test]
    fn rejects_oversized_or_unknown_settings() {
        let long = |bytes: usize| "x".repeat(bytes);
        let attribute = |name: String, value: String| v1::ConversationUpdate {
            attributes: [(name, value)].into(),
            ..Default::default()
        };
        let cases = [
            (
                v1::ConversationUpdate {
                    avatar_url: Some(long(1_025)),
                    ..Default::default()
                },
                "avatar_url_bytes_max",
            ),
            (
                v1::ConversationUpdate {
                    announcement: Some(long(4_097)),
                    ..Default::default()
                },
                "announcement_bytes_max",
            ),
            (
                v1::ConversationUpdate {
                    slow_mode_s: Some(21_601),
                    ..Default::default()
                },
                "slow_mode_seconds_max",
            ),
            (attribute(long(65), long(1)), "attribute_name_bytes_max"),
            (attribute(long(1), long(16_385)), "attributes_bytes_max"),
        ];
        for (update, limit) in cases {
            let failure = settings(update).expect_err(limit);
            assert_eq!(failure.reason, Reason::TooLarge);
            assert!(
                failure.metadata.contains(&("limit", limit.to_owned())),
                "{failure:?}"
            );
        }
        for update in [
            attribute(String::new(), long(1)),
            v1::ConversationUpdate {
                add_members_permission: 9,
                ..Default::default()
            },
            v1::ConversationUpdate {
                history_visibility: 9,
                ..Default::default()
            },
        ] {
            let failure = settings(update).expect_err("rejected");
            assert_eq!(failure.reason, Reason::InvalidRequest);
        }
    }
}
