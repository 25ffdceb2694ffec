//! The settings of a group that was a channel in Slack or Mattermost.
//!
//! The readers of both formats use it, so that an imported channel has the same access rules as its
//! source, as far as Carillon has them.

use carillon_proto::v1;

/// What a file says about a channel.
pub(crate) struct Channel {
    pub is_public: bool,
    pub is_archived: bool,
    /// Its topic and its purpose.
    pub announcement: String,
}

impl Channel {
    /// As in these chats, new members read the whole history, also that of a private channel.
    /// Carillon cannot make a group read-only, so only admins can write to an archived one.
    pub fn settings(self) -> Box<v1::ConversationUpdate> {
        let mut settings = v1::ConversationUpdate {
            announcement: Some(self.announcement).filter(|text| !text.is_empty()),
            ..Default::default()
        };
        settings.set_history_visibility(v1::HistoryVisibility::FromStart);
        settings.set_join_rule(if self.is_public {
            v1::JoinRule::Public
        } else {
            v1::JoinRule::Invite
        });
        if self.is_archived {
            settings.set_send_permission(v1::GroupPermission::Admins);
        }
        Box::new(settings)
    }
}
