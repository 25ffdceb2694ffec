//! The queries that prepare notifications: the members with targets, the message, and the unread
//! counts of large groups.
//!
//! A *target* is where the notifications of one device go. A message is in the conversation's
//! shard, and the targets are in the user's, so a notification needs queries to both. Messages of
//! large groups update no unread count of a user, so the badge needs `MemberSummaries`.
//!
//! Each query is for many users. A `MemoizingView` prefetches their records together, and answers
//! the later reads from memory.

use std::collections::BTreeMap;

use carillon_api::convert;
use carillon_clock::now;
use carillon_core::keys::UserKeys;
use carillon_core::notifications::{NotificationKind, SourceQuery};
use carillon_core::read::{self, NotificationSource, prefetch};
use carillon_core::records::MessageRecord;
use carillon_core::view::ReadView;
use carillon_core::{ConversationId, Seq, UserId};
use carillon_proto::v1::notification::Kind;
use carillon_proto::v1::system_message::Change;
use carillon_proto::v1::text_style::Style;
use carillon_proto::v1::{attachment, message::Body};
use carillon_proto::{twin, v1};
use carillon_routing::query;
use carillon_store::MemoizingView;

use crate::query::{Answerable, QueryError};

/// The maximum length of a notification's text, in bytes. A lock screen shows less.
const TEXT_BYTES_MAX: usize = 1_000;

/// The results of [`preview`]. All recipients of a message in one query share it. That is safe
/// because `read::notification_source` checks each user's access before it returns the message.
type Previews = BTreeMap<(ConversationId, Seq), (String, &'static str)>;

impl Answerable for query::NotifiableMembers {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let view = &MemoizingView::new(view);
        let devices = |user: &UserId| UserKeys::new(user).push_devices();
        view.prefetch(self.users.iter().map(|user| devices(user).to_vec()));

        let mut notified = self.users.clone();
        notified.retain(|user| view.get(&devices(user)).is_some());

        // This answer does not need these records. The read fills the store's caches for the
        // command `NotifyMembers`, which follows for these users and must not delay the shard's
        // log.
        view.prefetch(
            notified
                .iter()
                .flat_map(|user| prefetch::member(user, &self.conversation)),
        );
        Ok(notified)
    }
}

impl Answerable for query::NotificationSources {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = Vec::new();
        let (view, mut previews) = (&MemoizingView::new(view), Previews::new());
        view.prefetch(self.queries.iter().flat_map(prefetch::source));
        for query in &self.queries {
            let source = read::notification_source(view, query, now());
            let found = source.map(|source| notification(query, source, &mut previews));
            // Answers match queries by position. An empty one means that nothing notifies the user.
            answer.push(found.unwrap_or_default());
        }
        Ok(answer)
    }
}

/// Builds the part of a notification that the conversation's shard knows.
fn notification(
    query: &SourceQuery,
    source: NotificationSource,
    previews: &mut Previews,
) -> v1::Notification {
    let (candidate, info) = (source.candidate, source.info);
    let kind = twin!(candidate.kind, NotificationKind => Kind {
        Message, Mention, Request, Support, Custom, JoinRequest,
    });

    let shown = |record: MessageRecord| {
        let known = previews.entry((query.conversation.clone(), candidate.seq));
        let known = known.or_insert_with(|| {
            let expires = record.expires.is_some();
            let body = convert::message(&query.conversation, candidate.seq, record).body;
            let (mut text, kind) = body.map(|body| preview(body, expires)).unwrap_or_default();
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            (text, kind)
        });
        known.clone()
    };
    let (text, attachment_kind) = source.message.map(shown).unwrap_or_default();

    let sender_id = candidate.sender.map(|sender| sender.as_str().to_owned());
    v1::Notification {
        kind: kind.into(),
        user_id: query.user.as_str().to_owned(),
        conversation_id: query.conversation.as_str().to_owned(),
        conversation_kind: convert::conversation_kind(info.kind).into(),
        conversation_name: info.name.as_str().to_owned(),
        seq: candidate.seq.0,
        sender_id: sender_id.unwrap_or_default(),
        text,
        attachment_kind: attachment_kind.to_owned(),
        ..Default::default()
    }
}

/// The text that a lock screen may show, and the kind of the first attachment.
fn preview(body: Body, expires: bool) -> (String, &'static str) {
    match body {
        Body::Content(content) => {
            let spoiler = Some(Style::Emphasis(v1::Emphasis::Spoiler.into()));
            // A notification would reveal a spoiler, and would outlast an expiring message.
            let is_secret = expires || content.styles.iter().any(|part| part.style == spoiler);
            let first = content.attachments.first();
            let kind = first.and_then(|first| first.kind.as_ref());
            let kind = kind.map_or("", attachment_kind);
            let text = if is_secret {
                String::new()
            } else {
                content.preview_text()
            };
            (text, kind)
        }
        Body::System(system) => match system.change {
            Some(Change::ContactRequested(request)) => (request.message, ""),
            _ => Default::default(),
        },
        Body::Deletion(_) => Default::default(),
    }
}

fn attachment_kind(kind: &attachment::Kind) -> &'static str {
    match kind {
        attachment::Kind::Image(_) => "image",
        attachment::Kind::File(_) => "file",
        attachment::Kind::Link(_) => "link",
        attachment::Kind::Encrypted(_) => "encrypted",
        attachment::Kind::Custom(_) => "custom",
        attachment::Kind::Audio(_) => "audio",
        attachment::Kind::Video(_) => "video",
        attachment::Kind::Sticker(_) => "sticker",
        attachment::Kind::Location(_) => "location",
        attachment::Kind::Contact(_) => "contact",
        attachment::Kind::Forwarded(_) => "forwarded",
        attachment::Kind::Repost(_) => "repost",
    }
}

impl Answerable for query::MemberSummaries {
    fn answer(&self, view: &impl ReadView) -> Result<Self::Answer, QueryError> {
        let mut answer = Vec::new();
        let view = &MemoizingView::new(view);
        view.prefetch(
            self.queries
                .iter()
                .flat_map(|query| prefetch::summary(view, query)),
        );
        for query in &self.queries {
            let (group, user) = (&query.conversation, &query.user);
            answer.push(read::large_group_summary(view, group, user, query.read_seq));
        }
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markdown_gives_only_its_words() {
        let body = Body::Content(v1::Content {
            text: "**Build** failed".to_owned(),
            markdown: true,
            ..Default::default()
        });
        assert_eq!(preview(body, false).0, "Build failed");
    }

    #[test]
    fn spoilers_and_expiring_messages_give_no_text() {
        let styled = |emphasis: v1::Emphasis| {
            Body::Content(v1::Content {
                text: "the butler".to_owned(),
                styles: vec![v1::TextStyle {
                    start: 4,
                    length: 6,
                    style: Some(Style::Emphasis(emphasis.into())),
                }],
                ..Default::default()
            })
        };
        assert_eq!(preview(styled(v1::Emphasis::Bold), false).0, "the butler");
        assert_eq!(preview(styled(v1::Emphasis::Bold), true).0, "");
        assert_eq!(preview(styled(v1::Emphasis::Spoiler), false).0, "");
    }
}
