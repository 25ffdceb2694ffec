//! Turns the contract's values into rows and items.
//!
//! The contract is the cluster's protobuf API. A row is one conversation in the app's list, and an
//! item is one line of a timeline or a feed. Views call these functions at each refresh. One
//! [`Expiry`] sees all messages of a refresh, and tells when the next refresh is due.

use carillon_client::ConversationId;
use carillon_proto::v1;
use carillon_proto::v1::message::Body;

use super::time::Clock;
use crate::model::{ConversationRow, Delivery, ItemKind, Reaction, TimelineItem, User};

/// Shows messages as deleted once they expire, also without a network.
pub(super) struct Expiry<'a> {
    clock: &'a Clock,
    next_unix_ms: Option<i64>,
}

impl<'a> Expiry<'a> {
    pub(super) fn new(clock: &'a Clock) -> Self {
        Self {
            clock,
            next_unix_ms: None,
        }
    }

    /// An `expires_at_ms` of 0 means that the message never expires.
    pub(super) fn has_expired(&self, message: &v1::Message) -> bool {
        message.content().is_some()
            && (1..=self.clock.cluster_ms()).contains(&message.expires_at_ms)
    }

    /// Removes the content of a message that has expired.
    pub(super) fn apply(&mut self, message: &mut v1::Message) {
        if self.has_expired(message) {
            // The reactions and the pin go. The summary of the thread stays, because its replies
            // remain.
            message.annotations = message.thread().cloned().map(|thread| {
                Box::new(v1::Annotations {
                    thread: Some(thread),
                    ..Default::default()
                })
            });
            message.body = Some(Body::Deletion(v1::Deletion {
                reason: v1::deletion::Reason::Expired.into(),
                actor_id: String::new(),
                deleted_at_ms: message.expires_at_ms,
            }));
        }
        self.note(message);
    }

    /// Notes when a message expires.
    pub(super) fn note(&mut self, message: &v1::Message) {
        let at = message.expires_at_ms;
        if message.content().is_some() && at > 0 {
            self.next_unix_ms = Some(self.next_unix_ms.map_or(at, |next| next.min(at)));
        }
    }

    /// Returns when the first noted message expires, and lets the engine's loop wake up then.
    pub(super) fn next_ms(&self) -> Option<i64> {
        self.next_unix_ms.inspect(|at_ms| {
            // Only the side effect matters: a test of a future time sets the engine's timer.
            self.clock.has_reached_unix(*at_ms);
        })
    }
}

pub(crate) fn user(profile: &v1::Profile) -> User {
    User {
        id: profile.user_id.clone(),
        name: first_of([&profile.name, &profile.user_id]),
        avatar_url: profile.avatar_url.clone(),
    }
}

pub(crate) fn row(summary: v1::ConversationSummary) -> ConversationRow {
    let other = summary.other_user.as_ref().map(user).unwrap_or_default();
    let state = summary.state.clone().unwrap_or_default();
    let content = summary.last_message.as_ref().and_then(v1::Message::content);
    let preview = content.map(|content| match content.attachments.first() {
        Some(attachment) => first_of([&content.preview_text(), &attachment.fallback]),
        None => content.preview_text(),
    });
    let id = ConversationId::from(summary.conversation_id.as_str());
    let parent = id.thread_root().map(|(parent, _)| parent.to_owned());
    // The last choice for the title is an id: that of the conversation, or of a thread's parent.
    let unnamed = parent.as_ref().unwrap_or(&summary.conversation_id);
    ConversationRow {
        id: summary.conversation_id.clone(),
        title: first_of([&summary.name, &other.name, unnamed]),
        avatar_url: first_of([&summary.avatar_url, &other.avatar_url]),
        preview: preview.unwrap_or_default(),
        unread: state.unread,
        // Only the list knows the other rows.
        unread_replies: 0,
        mentions: state.mentions,
        pinned: state.pinned,
        draft: state.draft.unwrap_or_default().text,
        active_at_ms: summary.active_at_ms,
        summary,
    }
}

/// `user` is the id of the signed-in user. Only a sent message has a `seq`; the cluster assigns it.
pub(crate) fn item(
    id: String,
    message: v1::Message,
    sender: User,
    user: &str,
    delivery: Delivery,
) -> TimelineItem {
    let reactions = message.reactions().iter().map(|reaction| Reaction {
        reaction: reaction.reaction.clone(),
        count: reaction.count,
        own: reaction.own(),
    });
    let content = message.content();
    TimelineItem {
        id,
        seq: (delivery == Delivery::Sent).then_some(message.seq),
        is_own: sender.id == user,
        sender,
        sent_at_ms: message.sent_at_ms,
        kind: match message.body {
            Some(Body::Content(_)) => ItemKind::Content,
            Some(Body::System(_)) => ItemKind::System,
            Some(Body::Deletion(_)) | None => ItemKind::Deleted,
        },
        text: content
            .map(|content| content.text.clone())
            .unwrap_or_default(),
        edited: content.is_some() && message.edited_at_ms != 0,
        reactions: reactions.collect(),
        delivery,
        // A message has neither local files nor a partial text. A caller that has them sets them.
        local_paths: Vec::new(),
        partial: None,
        message,
    }
}

/// Returns the first text that is not empty.
fn first_of<const N: usize>(texts: [&String; N]) -> String {
    let found = texts.into_iter().find(|text| !text.is_empty());
    found.cloned().unwrap_or_default()
}
