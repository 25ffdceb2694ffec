//! Converts a conversation, with its settings and members, to the line that describes it in an export.

use std::collections::BTreeMap;

use carillon_client::proto as v1;
use carillon_import_export::{Conversation, Kind};
use carillon_proto::twin;

/// Converts a conversation to the export's form. The owner becomes the first member.
pub(super) fn described(
    conversation: v1::Conversation,
    mut members: Vec<v1::Member>,
    joined_after_ms: BTreeMap<String, i64>,
) -> Conversation {
    let kind = twin!(conversation.kind(), v1::ConversationKind => Kind {
        Direct, Group, Channel, Posts, Room, SupportTeam, Support, Broadcast;
        Unspecified | Thread => Kind::Group
    });

    let settings = v1::ConversationUpdate {
        name: None,
        avatar_url: Some(conversation.avatar_url).filter(|url| !url.is_empty()),
        announcement: Some(conversation.announcement).filter(|text| !text.is_empty()),
        attributes: conversation.attributes,
        send_permission: conversation.send_permission,
        add_members_permission: conversation.add_members_permission,
        history_visibility: conversation.history_visibility,
        large_group_threshold: Some(conversation.large_group_threshold),
        join_rule: conversation.join_rule,
        retention_days: Some(conversation.retention_days),
        retention_entries: Some(conversation.retention_entries),
        slow_mode_s: Some(conversation.slow_mode_s).filter(|seconds| *seconds > 0),
        mention_all_permission: conversation.mention_all_permission,
        list_members_permission: conversation.list_members_permission,
        allow_preview: conversation.allow_preview.then_some(true),
        // Unless it is set, it follows `send_permission`, also after the import.
        reply_permission: if conversation.reply_permission == conversation.send_permission {
            v1::GroupPermission::Unspecified.into()
        } else {
            conversation.reply_permission
        },
    };

    // Two stable sorts give the order owner, admins, others. An import may need another member in
    // the owner's place, and takes the first one, which should be an admin.
    members.sort_by_key(|member| member.role() != v1::MemberRole::Admin);
    members.sort_by_key(|member| member.role() != v1::MemberRole::Owner);
    let admins = members.iter();
    let admins = admins.filter(|member| member.role() == v1::MemberRole::Admin);
    let muted = members.iter().filter(|member| member.muted_until_ms > 0);
    let muted = muted.map(|member| (member.user_id.clone(), member.muted_until_ms));
    Conversation {
        id: conversation.conversation_id,
        kind,
        name: conversation.name,
        admins: admins.map(|member| member.user_id.clone()).collect(),
        muted_until_ms: muted.collect(),
        banned_until_ms: BTreeMap::new(),
        joined_after_ms,
        members: members.into_iter().map(|member| member.user_id).collect(),
        senders_are_members: false,
        settings: (kind != Kind::Direct).then(|| Box::new(settings)),
        is_archived: false,
    }
}
