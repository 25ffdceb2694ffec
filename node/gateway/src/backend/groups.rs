//! `ModerateGroup`: changes of any group by the application's moderators.
//!
//! A moderator needs no membership and no role in the group. So the command names no actor; the
//! dispatcher has already checked that the caller may moderate.

use carillon_api::convert::conversation;
use carillon_api::error::{Failure, Reason};
use carillon_core::command::ModerateGroup;
use carillon_core::groups::settings::GroupModeration;
use carillon_core::{ConversationId, UserId};
use carillon_proto::v1::{self, moderate_group_request::Action};

use crate::backend::Call;
use crate::unary::groups::{ban_end, mute_end, slow_mode};

impl Call {
    pub(super) async fn moderate_group(
        &self,
        request: v1::ModerateGroupRequest,
    ) -> Result<v1::ModerateGroupResponse, Failure> {
        let command = ModerateGroup {
            conversation: ConversationId::parse(request.conversation_id)?,
            action: parse_action(request.action)?,
        };
        let changed = self.gateway.execute(&command, self.deadline).await?;
        Ok(v1::ModerateGroupResponse {
            conversation: Some(conversation(&changed.summary)),
        })
    }
}

fn parse_action(action: Option<Action>) -> Result<GroupModeration, Failure> {
    Ok(match action {
        Some(Action::Remove(removal)) => GroupModeration::Remove {
            member: UserId::parse(removal.member_id)?,
            banned_until: ban_end(removal.ban_seconds)?,
        },
        Some(Action::Mute(mute)) => GroupModeration::Mute {
            member: UserId::parse(mute.member_id)?,
            until: mute_end(mute.mute_seconds)?,
        },
        Some(Action::NewOwnerId(id)) => GroupModeration::NewOwner(UserId::parse(id)?),
        Some(Action::SlowModeS(seconds)) => GroupModeration::SlowMode(slow_mode(seconds)?),
        Some(Action::DeleteGroup(true)) => GroupModeration::Delete,
        Some(Action::DeleteGroup(false)) | None => {
            let message = "the request has no action; set remove, mute, slow_mode_s, new_owner_id or delete_group";
            return Err(Failure::new(Reason::InvalidRequest, message));
        }
    })
}
