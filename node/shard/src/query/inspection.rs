//! Queries that inspect users, conversations and deliveries. No answer has content.
//!
//! They serve operators who ask why a user has a count or lacks a message, and the gateway checks
//! their rights. A *row* is one conversation in a user's list. The *badge* is the count on the
//! app's icon. The gateway adds what a shard does not know, such as nodes and locations.

use carillon_api::convert;
use carillon_api::pages::INSPECTED_MEMBERS;
use carillon_core::CommandError;
use carillon_core::explanation::explain;
use carillon_core::keys::ConversationKeys;
use carillon_core::read::{self, BadgeRow};
use carillon_core::view::ReadView;
use carillon_proto::v1;
use carillon_routing::query;

use crate::query::{Answerable, QueryError};

/// Maximum number of rows behind a badge in an answer.
/// The sums still cover all rows.
const BADGE_ROWS_MAX: usize = 100;

/// The devices have only their ids and cursors. The query `Devices` has the rest.
impl Answerable for query::InspectUser {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let user = &self.user;
        // The messages of large groups are in no inbox, so the query brings their summaries.
        let rows = read::badge_rows(view, user, &self.summaries, self.now);
        let devices = read::devices(view, user).into_iter();
        let devices = devices.map(|(device, _)| v1::InspectedDevice {
            device: Some(v1::Device {
                device_id: device.as_str().to_owned(),
                ..Default::default()
            }),
            cursor: read::cursor(view, user, &device).0,
            node_id: 0,
        });
        Ok(Box::new(v1::InspectUserResponse {
            user: Some(convert::user(user, &read::user(view, user), self.now)),
            settings: Some(convert::user_settings(&read::user_settings(view, user))),
            devices: devices.collect(),
            inbox_head: read::inbox_head(view, user).0,
            inbox_expired_through: read::expired_through(view, user).0,
            badge: rows.iter().map(|one| u64::from(one.badge)).sum(),
            unread_total: rows.iter().map(|one| u64::from(one.row.unread)).sum(),
            badge_rows: rows.iter().take(BADGE_ROWS_MAX).map(badge_row).collect(),
            omitted_badge_rows: rows.len().saturating_sub(BADGE_ROWS_MAX) as u32,
            ..Default::default()
        }))
    }
}

fn badge_row(one: &BadgeRow) -> v1::BadgeRow {
    v1::BadgeRow {
        conversation_id: one.conversation.as_str().to_owned(),
        badge: one.badge,
        unread: one.row.unread,
        mentions: one.row.all_mentions(),
        level: convert::notification_level(one.level).into(),
        archived: one.row.preferences.archived,
        marked_unread: one.row.preferences.marked_unread,
        read_seq: one.row.read_seq.0,
    }
}

impl Answerable for query::InspectConversation {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let id = &self.conversation;
        let summary = read::conversation(view, id).ok_or(CommandError::ConversationNotFound)?;
        let page = read::members_page(view, id, self.page.after.as_ref(), self.page.limit);
        let keys = ConversationKeys::new(id);
        let members = page.items.iter().map(|(user, record)| {
            let positions = keys.readers().get(view, user).unwrap_or_default();
            v1::InspectedMember {
                member: Some(convert::member(user, record)),
                read_seq: positions.read_seq.0,
                hidden_through_seq: positions.hidden_through.0,
            }
        });

        // Users have written these two fields, so they count as content.
        let mut conversation = convert::conversation(&summary);
        conversation.announcement.clear();
        conversation.attributes.clear();
        // The marker is the last entry that is in all members' inboxes. Without one, all are.
        let delivered = read::outbox_marker(view, id).unwrap_or(summary.last_seq);
        Ok(Box::new(v1::InspectConversationResponse {
            conversation: Some(conversation),
            location: None,
            last_entry_at_ms: keys.head().get(view).unwrap_or_default().last_at.0,
            outbox_lag: summary.last_seq.0.saturating_sub(delivered.0),
            offloaded_through_seq: read::offloaded_through(view, id).0,
            members: members.collect(),
            next_page_token: INSPECTED_MEMBERS.after(page.next.as_ref()),
        }))
    }
}

/// The first steps of a message's delivery, in the conversation's shard.
impl Answerable for query::ExplainInConversation {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(explain::explain_in_conversation(view, &self.question))
    }
}

/// Continues that explanation in the recipient's shard.
/// `begun` is the answer of the conversation's shard, and `online` has the devices with a stream.
impl Answerable for query::ExplainForUser {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        Ok(explain::explain_for_user(
            view,
            &self.question,
            &self.online,
            self.begun.clone(),
        ))
    }
}
