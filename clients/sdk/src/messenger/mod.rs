//! What a messenger has besides its list and its timelines. These calls need a network, and fail
//! like [`Chat::call`].
//!
//! `changes.rs` has the calls without a result, and `lists.rs` those that read pages. This file has
//! the rest, and invite links. Only forwarding works offline, because it sends through the outbox.

mod changes;
mod lists;
mod permissions;

use carillon_proto::limits::{CONTENT_BYTES_MAX, FORWARDS_MAX, MEDIA_MAX};
use carillon_proto::v1;
use carillon_proto::v1::attachment::Kind;
use carillon_proto::v1::list_messages_request::Start;
use prost::Message as _;

pub use self::lists::Page;
pub use self::permissions::{MemberPermissions, MessagePermissions, Permissions, SendDenied};
use crate::chat::Chat;
use crate::error::{Error, Result};
use crate::model::NewMessage;
use crate::timeline::Timeline;

/// Lists show the fallback of forwarded messages as their preview.
const FALLBACK_CHARACTERS_MAX: usize = 200;

impl Timeline {
    /// Like [`Timeline::send`], with copies of up to 100 messages of any conversation as the first
    /// attachment. The comment may be empty. The cluster marks each copy that still equals its
    /// original as `verified`.
    ///
    /// # Errors
    /// `INVALID_CONTENT` without messages, or if one is unsent or has no content.
    pub async fn forward_messages(
        &self,
        messages: Vec<v1::Message>,
        comment: impl Into<NewMessage>,
    ) -> Result<String> {
        let mut message: NewMessage = comment.into();
        let attachment = forwarded(&messages)?;
        message.content.attachments.insert(0, attachment);
        self.send(message).await
    }
}

impl Chat {
    /// Creates a group that this user owns, and returns its id. [`Chat::call`] creates other kinds.
    pub async fn create_conversation(&self, name: &str, member_ids: Vec<String>) -> Result<String> {
        let request = v1::CreateConversationRequest {
            name: name.to_owned(),
            member_ids,
            request_id: random_id(),
            ..Default::default()
        };
        let created = self.call(request).await?.conversation;
        Ok(created.unwrap_or_default().conversation_id)
    }

    /// Reads the original of a repost, for an item of a timeline, which lacks it. The result is `None`
    /// or a deleted message if the user cannot read the original.
    pub async fn original(&self, repost: &v1::Repost) -> Result<Option<v1::Message>> {
        let seqs = vec![repost.seq];
        let request = v1::ListMessagesRequest {
            conversation_id: repost.conversation_id.clone(),
            start: Some(Start::Seqs(v1::Seqs { seqs })),
            ..Default::default()
        };
        match self.call(request).await {
            Err(error) if error.reason == "CONVERSATION_NOT_FOUND" => Ok(None),
            page => Ok(page?.messages.pop()),
        }
    }

    /// Adds up to 500 users to a group. Returns those who are invited instead, because they have not
    /// consented or have left it.
    pub async fn add_members(&self, id: &str, user_ids: Vec<String>) -> Result<Vec<String>> {
        let request = v1::AddMembersRequest {
            conversation_id: id.to_owned(),
            member_ids: user_ids,
        };
        Ok(self.call(request).await?.invited_ids)
    }

    /// Joins a group, or follows a thread. Returns false if a member must approve the request,
    /// which has `message`. The code and the message may be empty.
    pub async fn join_conversation(
        &self,
        id: &str,
        invite_code: &str,
        message: &str,
    ) -> Result<bool> {
        let request = v1::JoinConversationRequest {
            conversation_id: id.to_owned(),
            message: message.to_owned(),
            invite_code: invite_code.to_owned(),
        };
        Ok(self.call(request).await?.conversation.is_some())
    }

    /// Leaves a group, or stops following a thread.
    pub async fn leave_conversation(&self, id: &str) -> Result<()> {
        let own = vec![self.user().to_owned()];
        // To leave is to remove oneself. 0 is `ban_seconds`.
        self.remove_members(id, own, 0).await
    }

    /// Ends this user's invitation to a group.
    pub async fn decline_invitation(&self, id: &str) -> Result<()> {
        self.leave_conversation(id).await
    }

    /// Gives a group a new invite code for [`invite_link`]. The former one stops working.
    pub async fn create_invite_code(&self, id: &str) -> Result<String> {
        let request = v1::CreateInviteCodeRequest {
            conversation_id: id.to_owned(),
        };
        Ok(self.call(request).await?.invite_code)
    }

    /// Lets the cluster send a message at a time since the Unix epoch. Returns the message's id.
    pub async fn schedule_message(
        &self,
        id: &str,
        message: impl Into<NewMessage>,
        send_at_ms: i64,
    ) -> Result<String> {
        let message: NewMessage = message.into();
        let message_id = random_id();
        let request = v1::ScheduleMessageRequest {
            conversation_id: self.full_id(id),
            client_message_id: message_id.clone(),
            content: Some(message.content),
            expiry: message.expiry,
            send_at_ms,
        };
        self.call(request).await.map(|_| message_id)
    }
}

/// Returns a link to a page that joins a group. The code is in the fragment, which no server sees.
pub fn invite_link(page_url: &str, id: &str, code: &str) -> String {
    let page = page_url.split_once('#').map_or(page_url, |(page, _)| page);
    let mut fields = form_urlencoded::Serializer::new(String::new());
    fields.append_pair("join", id).append_pair("code", code);
    format!("{page}#{}", fields.finish())
}

/// Returns the group's id and the code of an [`invite_link`].
pub fn parse_invite_link(url: &str) -> Option<(String, String)> {
    let (_, fragment) = url.split_once('#')?;
    let field = |name: &str| {
        let mut fields = form_urlencoded::parse(fragment.as_bytes());
        let (_, value) = fields.find(|(key, value)| *key == name && !value.is_empty())?;
        Some(value.into_owned())
    };
    field("join").zip(field("code"))
}

fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Returns the attachment with copies of messages.
fn forwarded(messages: &[v1::Message]) -> Result<v1::Attachment> {
    let copy = |message: &v1::Message| {
        // An unsent message has the `seq` 0.
        let content = message.content().filter(|_| message.seq > 0)?;
        Some(v1::ForwardedMessage {
            sender_id: message.sender_id.clone(),
            sent_at_ms: message.sent_at_ms,
            // These fields name a message and members of the other conversation.
            content: Some(v1::Content {
                reply_to_seq: 0,
                mentioned_user_ids: Vec::new(),
                mentions_all: false,
                ..content.clone()
            }),
            source: Some(v1::ForwardSource {
                conversation_id: message.conversation_id.clone(),
                seq: message.seq,
            }),
            verified: false,
        })
    };

    let copies: Option<Vec<_>> = messages.iter().map(copy).collect();
    let copies = copies.filter(|all| (1..=FORWARDS_MAX as usize).contains(&all.len()));
    let (Some(copies), Some(first)) = (copies, messages.first().and_then(v1::Message::content))
    else {
        let message = format!(
            "cannot forward the messages; give 1 to {FORWARDS_MAX} sent ones with a content"
        );
        return Err(Error::new("INVALID_CONTENT", message));
    };

    let fallbacks = first.attachments.iter().map(|one| one.fallback.as_str());
    let mut texts = std::iter::once(first.text.as_str()).chain(fallbacks);
    let text = texts.find(|text| !text.is_empty()).unwrap_or("↪");
    let mut all = v1::Forwarded {
        title: String::new(),
        messages: copies,
    };

    // Small versions and thumbnails must not cause a rejection. The comment needs room, too.
    // A content may name only `MEDIA_MAX` files, and each small version is one. Counting `media:`
    // in the bytes also finds those of nested forwards. A false match only costs the small
    // versions.
    let encoded = all.encode_to_vec();
    let addresses = encoded.windows(6).filter(|part| *part == b"media:");
    let drops_previews = addresses.count() > MEDIA_MAX;
    let drops_thumbnails = encoded.len() > CONTENT_BYTES_MAX / 2;
    lighten(&mut all, drops_previews, drops_thumbnails);
    Ok(v1::Attachment {
        fallback: text.chars().take(FALLBACK_CHARACTERS_MAX).collect(),
        kind: Some(Kind::Forwarded(all)),
    })
}

/// Removes the small versions or the thumbnails of all forwarded pictures.
fn lighten(all: &mut v1::Forwarded, drops_previews: bool, drops_thumbnails: bool) {
    for content in all.messages.iter_mut().flat_map(|copy| &mut copy.content) {
        for attachment in &mut content.attachments {
            match &mut attachment.kind {
                Some(Kind::Forwarded(inner)) => lighten(inner, drops_previews, drops_thumbnails),
                Some(Kind::Image(image)) => {
                    if drops_previews {
                        image.preview_url.clear();
                    }
                    if drops_thumbnails && let Some(media) = &mut image.media {
                        media.thumbnail.clear();
                    }
                }
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use carillon_proto::v1::message::Body;

    use super::*;

    fn picture(thumbnail_bytes: usize, has_preview: bool) -> v1::Message {
        let image = v1::Image {
            media: Some(v1::Media {
                url: "media:a".to_owned(),
                thumbnail: std::iter::repeat_n(0_u8, thumbnail_bytes).collect(),
                ..Default::default()
            }),
            preview_url: if has_preview { "media:b" } else { "" }.to_owned(),
            ..Default::default()
        };
        let mut content = v1::Content::default();
        content.attachments.push(v1::Attachment {
            kind: Some(Kind::Image(Box::new(image))),
            ..Default::default()
        });
        v1::Message {
            seq: 1,
            body: Some(Body::Content(content)),
            ..Default::default()
        }
    }

    #[test]
    fn forwarded_pictures_lose_thumbnails_and_small_versions_when_they_are_many() {
        for (count, expected) in [
            (2, picture(3_000, true)),
            (50, picture(0, true)),
            (51, picture(0, false)),
        ] {
            let attachment = forwarded(&vec![picture(3_000, true); count]).expect("accepted");
            let Some(Kind::Forwarded(all)) = attachment.kind else {
                panic!("the attachment has no copies");
            };
            assert_eq!(all.messages[0].content.as_ref(), expected.content());
        }
    }
}
