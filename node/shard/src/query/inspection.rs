//! Queries that inspect users, conversations and deliveries. No answer has content.

use carillon_base::convert;
use carillon_base::pages::INSPECTED_MEMBERS;
use carillon_core::explain;
use carillon_core::explanation::{Explanation, Question};
use carillon_core::keys::ConversationKeys;
use carillon_core::read::{self, BadgeRow};
use carillon_core::records::Record as _;
use carillon_core::view::ReadView;
use carillon_core::{CommandError, ConversationId, DeviceId, TimestampMs, UserId};
use carillon_proto::{internal, v1};

use crate::query::notifications::decoded;
use crate::query::{Answerable, QueryError, large};

/// Maximum number of rows behind a badge in an answer.
const BADGE_ROWS_MAX: usize = 100;

/// The devices have only their ids and cursors. `DevicesQuery` has the rest.
impl Answerable for internal::InspectUserQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let (user, now) = (UserId::copied(&self.user_id)?, TimestampMs(self.now_ms));
        let summaries = large::from_wire(&self.large_group_summaries)?;
        let rows = read::badge_rows(reader, &user, &summaries, now);
        let devices = read::devices(reader, &user).into_iter();
        let devices = devices.map(|(device, _)| v1::InspectedDevice {
            device: Some(v1::Device {
                device_id: device.as_str().to_owned(),
                ..Default::default()
            }),
            cursor: read::cursor(reader, &user, &device).0,
            node_id: 0,
        });
        Ok(Box::new(v1::InspectUserResponse {
            user: Some(convert::user(&user, &read::user(reader, &user), now)),
            settings: Some(convert::user_settings(&read::user_settings(reader, &user))),
            devices: devices.collect(),
            inbox_head: read::inbox_head(reader, &user).0,
            inbox_expired_through: read::expired_through(reader, &user).0,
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
        mentions: one.row.mentions,
        level: convert::notification_level(one.level).into(),
        archived: one.row.preferences.archived,
        marked_unread: one.row.preferences.marked_unread,
        read_seq: one.row.read_seq.0,
    }
}

impl Answerable for internal::InspectConversationQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let id = ConversationId::copied(&self.conversation_id)?;
        let summary = read::conversation(reader, &id).ok_or(CommandError::ConversationNotFound)?;
        let after = self.after_user_id.as_deref().map(UserId::copied);
        let after = after.transpose()?;
        let page = read::members_page(reader, &id, after.as_ref(), self.limit as usize);
        let keys = ConversationKeys::new(&id);
        let members = page.members.iter().map(|(user, record)| {
            let positions = keys.readers().get(reader, user).unwrap_or_default();
            v1::InspectedMember {
                member: Some(convert::member(user, record)),
                read_seq: positions.read_seq.0,
                hidden_through_seq: positions.hidden_through.0,
            }
        });
        let mut conversation = convert::conversation(&summary);
        conversation.announcement.clear();
        conversation.attributes.clear();
        let delivered = read::outbox_marker(reader, &id).unwrap_or(summary.last_seq);
        Ok(Box::new(v1::InspectConversationResponse {
            conversation: Some(conversation),
            location: None,
            last_entry_at_ms: keys.head().get(reader).unwrap_or_default().last_at.0,
            outbox_lag: summary.last_seq.0.saturating_sub(delivered.0),
            offloaded_through_seq: read::offloaded_through(reader, &id).0,
            members: members.collect(),
            next_page_token: INSPECTED_MEMBERS.after(page.next.as_ref()),
        }))
    }
}

impl Answerable for internal::ExplainInConversationQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let question: Question = decoded(&self.question)?;
        let explanation = explain::explain_in_conversation(reader, &question).encoded();
        Ok(internal::ExplanationAnswer { explanation })
    }
}

impl Answerable for internal::ExplainForUserQuery {
    fn answer(&self, reader: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let question: Question = decoded(&self.question)?;
        let begun: Explanation = decoded(&self.explanation)?;
        let online = self.online_device_ids.iter().map(|id| DeviceId::copied(id));
        let online: Vec<DeviceId> = online.collect::<Result<_, _>>()?;
        let explanation = explain::explain_for_user(reader, &question, &online, begun).encoded();
        Ok(internal::ExplanationAnswer { explanation })
    }
}
