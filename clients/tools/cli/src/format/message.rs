//! Formats messages as text: contents, attachments, deletions and system messages.
//!
//! The command-line tools print these texts to terminals. So all public functions return text that
//! has passed through `printable`, which replaces control characters and keeps newlines. A *system
//! message* is an entry about a change, such as a new member. Its *actor* is the user who made the
//! change.

use carillon_client::proto as v1;
use v1::attachment::Kind;
use v1::deletion::Reason;
use v1::message::Body;
use v1::system_message::Change;
use v1::text_style::Style;

use super::{format_time, printable};

/// Stands for a message or an attachment that this release cannot show.
const UNKNOWN: &str = "[unsupported message; update carillon]";

/// Formats a message with its reactions, pin and number of replies, on one or more lines.
pub fn content(message: &v1::Message) -> String {
    let mut text = match &message.body {
        Some(Body::Content(content)) => content_text(Some(content)),
        Some(Body::System(system_message)) => {
            return format!("* {}", printable(&change(system_message)));
        }
        Some(Body::Deletion(deletion)) => {
            return deleted(deletion) + &reply_count(message).unwrap_or_default();
        }
        None => return UNKNOWN.to_owned(),
    };
    if message.edited_at_ms > 0 {
        text.push_str(" (edited)");
    }
    if is_pinned(message) {
        text.push_str(" (pinned)");
    }
    for reaction in message.reactions() {
        let symbol = printable(&reaction.reaction);
        text.push_str(&format!("  {symbol} {}", reaction.count));
    }
    text + &reply_count(message).unwrap_or_default()
}

/// Formats the number of replies in a message's thread, with the `seq` that opens it.
pub fn reply_count(message: &v1::Message) -> Option<String> {
    let count = message.annotations.as_ref()?.thread.as_ref()?.reply_count;
    let noun = if count == 1 { "reply" } else { "replies" };
    (count > 0).then(|| format!("  [{count} {noun} in thread {}]", message.seq))
}

/// Formats the last message of a conversation with its sender; empty if there is none.
pub fn preview_text(summary: &v1::ConversationSummary) -> String {
    let Some(message) = &summary.last_message else {
        return String::new();
    };
    let name = summary.last_sender.as_ref().map(|sender| &sender.name);
    let name = name.filter(|name| !name.is_empty());
    let sender = printable(name.unwrap_or(&message.sender_id));
    format!("{sender}: {}", content(message))
}

fn deleted(deletion: &v1::Deletion) -> String {
    match deletion.reason() {
        Reason::Hidden => "[hidden]".to_owned(),
        Reason::Unavailable => "[unavailable]".to_owned(),
        Reason::Retention => "[deleted by retention]".to_owned(),
        Reason::Expired => "[expired]".to_owned(),
        Reason::Moderator if deletion.actor_id.is_empty() => "[deleted by a moderator]".to_owned(),
        Reason::Moderator => format!("[deleted by {}]", printable(&deletion.actor_id)),
        Reason::Sender | Reason::Erased | Reason::Unspecified => "[deleted]".to_owned(),
    }
}

pub fn is_pinned(message: &v1::Message) -> bool {
    message.annotations.as_ref().is_some_and(|all| all.pinned)
}

/// Formats a content, and names the message that it replies to.
fn content_text(content: Option<&v1::Content>) -> String {
    let Some(content) = content else {
        return UNKNOWN.to_owned();
    };
    match content.reply_to_seq {
        0 => words(content),
        seq => format!("(reply to {seq}) {}", words(content)),
    }
}

/// Formats the attachments of a content, followed by its text and the targets of its links.
pub fn words(content: &v1::Content) -> String {
    let mut text = String::new();
    let attachments = content.attachments.iter().map(attachment);
    // A terminal shows no styles, so the target of a link would be invisible behind its label.
    let links = content.styles.iter().filter_map(|one| match &one.style {
        Some(Style::LinkUrl(url)) => Some(printable(&format!("[link {url}]"))),
        _ => None,
    });
    for part in attachments.chain([printable(&content.text)]).chain(links) {
        if !text.is_empty() && !part.is_empty() {
            // Forwarded messages have several lines. Later parts must not continue the last one.
            text.push(if text.contains('\n') { '\n' } else { ' ' });
        }
        text.push_str(&part);
    }
    text
}

fn attachment(attachment: &v1::Attachment) -> String {
    let text = match &attachment.kind {
        Some(Kind::Image(image)) => media("image", image.media.as_ref()),
        Some(Kind::Audio(audio)) => media("audio", audio.media.as_ref()),
        Some(Kind::Video(video)) => media("video", video.media.as_ref()),
        Some(Kind::File(file)) => media("file", file.media.as_ref()),
        Some(Kind::Link(link)) if link.title.is_empty() => format!("[link {}]", link.url),
        Some(Kind::Link(link)) => format!("[link {}: {}]", link.url, link.title),
        Some(Kind::Sticker(sticker)) => format!("[sticker {}]", sticker.sticker_id),
        Some(Kind::Location(place)) => {
            let (north, east) = (place.latitude, place.longitude);
            format!("[{north:.5}, {east:.5}] {}", place.name)
        }
        Some(Kind::Contact(contact)) => format!("[contact {}]", contact.user_id),

        Some(Kind::Forwarded(forwarded)) => {
            let messages = forwarded.messages.iter().map(|message| {
                let said = content_text(message.content.as_ref());
                // The deeper indent keeps a further line of the text from posing as another
                // sender's message.
                let said = said.replace('\n', "\n    ");
                // A copy is verified if the cluster has found it equal to its original. The
                // forwarder may have invented any other.
                let doubt = if message.verified {
                    ""
                } else {
                    " (unverified)"
                };
                format!("\n  {}{doubt}: {said}", message.sender_id)
            });

            let messages: String = messages.collect();
            format!(
                "[forwarded] {}{messages}",
                forwarded.title.replace('\n', " ")
            )
        }

        Some(Kind::Repost(repost)) => match repost.original.as_deref() {
            Some(original) => match original.content() {
                Some(said) => {
                    let said = words(said).replace('\n', "\n    ");
                    format!("[repost]\n  {}: {said}", original.sender_id)
                }
                None => "[repost of a post that is deleted or private]".to_owned(),
            },
            None => format!("[repost of {} in {}]", repost.seq, repost.conversation_id),
        },

        // This program cannot show these, so it shows the text that the sender has provided.
        Some(Kind::Custom(_) | Kind::Encrypted(_)) | None => match attachment.fallback.as_str() {
            "" => UNKNOWN.to_owned(),
            fallback => format!("[{fallback}]"),
        },
    };

    // Other users wrote these texts, so they must not control the terminal.
    printable(text.trim_end())
}

/// Formats a file: its kind, URL and name.
fn media(kind: &str, media: Option<&v1::Media>) -> String {
    let url = media.map_or("", |media| &media.url);
    match media.map_or("", |media| media.name.as_str()) {
        "" => format!("[{kind} {url}]"),
        name => format!("[{kind} {url} “{name}”]"),
    }
}

/// Names the actor of a change. The id is empty if one of the application's moderators made it.
fn actor_or_moderator(actor_id: &str) -> &str {
    match actor_id {
        "" => "a moderator",
        user => user,
    }
}

/// Describes a change whose users the group hides from the reader; `None` for any other. The
/// cluster then sends the change with empty ids.
fn concealed(change: &Change) -> Option<&'static str> {
    Some(match change {
        Change::Created(change) if change.actor_id.is_empty() => "the group was created",
        Change::MembersAdded(change) if change.member_ids.is_empty() => "members joined",
        Change::MembersRemoved(change) if change.member_ids.is_empty() => "members left",
        Change::Muted(change) if change.member_id.is_empty() => "the mute of a member changed",
        Change::JoinRequested(change) if change.actor_id.is_empty() => "a user requests to join",
        Change::MembersInvited(change) if change.user_ids.is_empty() => "users were invited",
        Change::InvitationsEnded(change) if change.user_ids.is_empty() => "invitations ended",
        _ => return None,
    })
}

/// Describes a system message. The result is not yet [`printable`].
#[expect(
    clippy::too_many_lines,
    reason = "one row for each kind of system message"
)]
fn change(system_message: &v1::SystemMessage) -> String {
    // This comes first, because the rows below would take an empty id for a moderator or for no
    // user.
    if let Some(text) = system_message.change.as_ref().and_then(concealed) {
        return text.to_owned();
    }
    match &system_message.change {
        Some(Change::Created(created)) => {
            let others = others(&created.member_ids, &created.actor_id);
            let with = if others.is_empty() {
                String::new()
            } else {
                format!(" with {others}")
            };
            format!("{} created “{}”{with}", created.actor_id, created.name)
        }
        Some(Change::MembersAdded(added)) if added.member_ids == [added.actor_id.clone()] => {
            format!("{} joined", added.actor_id)
        }
        Some(Change::MembersAdded(added)) => {
            format!("{} added {}", added.actor_id, others(&added.member_ids, ""))
        }
        Some(Change::UsersMentioned(mention)) => {
            format!("{} mentioned you in a post", mention.actor_id)
        }
        Some(Change::MembersRemoved(removed)) => {
            let left = removed.member_ids == [removed.actor_id.clone()];
            let mut text = if left {
                format!("{} left", removed.actor_id)
            } else {
                format!(
                    "{} removed {}",
                    actor_or_moderator(&removed.actor_id),
                    others(&removed.member_ids, "")
                )
            };
            if !removed.new_owner_id.is_empty() {
                text.push_str(&format!(", {} is now the owner", removed.new_owner_id));
            }
            text
        }
        Some(Change::Updated(changed)) => {
            let actor = &changed.actor_id;
            let update = changed.update.clone().unwrap_or_default();
            format!("{actor} {}", updated(&update))
        }
        Some(Change::RoleChanged(changed)) => format!(
            "{} made {} {}",
            actor_or_moderator(&changed.actor_id),
            changed.member_id,
            match changed.role() {
                v1::MemberRole::Owner => "the owner",
                v1::MemberRole::Admin => "an admin",
                v1::MemberRole::Member | v1::MemberRole::Unspecified => "a member again",
            }
        ),
        Some(Change::Muted(muted)) => {
            let (actor, member) = (actor_or_moderator(&muted.actor_id), &muted.member_id);
            match muted.until_ms {
                0 => format!("{actor} unmuted {member}"),
                until_ms => format!("{actor} muted {member} until {}", format_time(until_ms)),
            }
        }
        Some(Change::Deleted(ended)) => {
            format!("{} deleted the group", actor_or_moderator(&ended.actor_id))
        }
        Some(Change::MessageDeleted(change)) => match change.actor_id.as_str() {
            "" => format!("message {} has expired or was erased", change.seq),
            actor => format!("{actor} deleted message {}", change.seq),
        },
        Some(Change::JoinRequested(asked)) => {
            let actor = &asked.actor_id;
            match asked.message.as_str() {
                "" => format!("{actor} requests to join"),
                message => format!("{actor} requests to join: {message}"),
            }
        }
        Some(Change::MembersInvited(invited)) => {
            format!(
                "{} invited {}",
                invited.actor_id,
                others(&invited.user_ids, "")
            )
        }
        Some(Change::InvitationsEnded(ended)) => {
            let actor = &ended.actor_id;
            match others(&ended.user_ids, &ended.actor_id).as_str() {
                "" => format!("{actor} declined the invitation"),
                users if actor.is_empty() => format!("the invitation of {users} ended"),
                users => format!("{actor} withdrew the invitation of {users}"),
            }
        }
        Some(Change::Trimmed(change)) => {
            format!(
                "the retention rule deleted messages through {}",
                change.through_seq
            )
        }
        Some(Change::SupportChanged(change)) => {
            let (actor, agent) = (&change.actor_id, &change.agent_id);
            match change.state() {
                v1::SupportState::Open => format!("assigned to {agent}"),
                v1::SupportState::Closed => format!("{actor} closed the conversation"),
                _ => format!("{actor} returned the conversation to the queue"),
            }
        }
        Some(Change::MessageEdited(change)) => {
            let (actor, seq) = (&change.actor_id, change.seq);
            match change.message.as_deref().and_then(v1::Message::content) {
                Some(content) => format!("{actor} edited message {seq}: {}", words(content)),
                None => format!("{actor} edited message {seq}"),
            }
        }
        Some(Change::ContactRequested(asked)) => {
            let actor = &asked.actor_id;
            match asked.message.as_str() {
                "" => format!("{actor} sent a contact request"),
                message => format!("{actor} sent a contact request: {message}"),
            }
        }
        Some(Change::ContactAccepted(accepted)) => {
            format!("{} accepted the contact request", accepted.actor_id)
        }
        None => "the conversation changed".to_owned(),
    }
}

/// Describes the changes of a group, without the actor.
fn updated(update: &v1::ConversationUpdate) -> String {
    let mut parts = Vec::new();
    match update.name.as_deref() {
        None => {}
        Some("") => parts.push("removed the group's name".to_owned()),
        Some(name) => parts.push(format!("named the group “{name}”")),
    }
    match update.announcement.as_deref() {
        None => {}
        Some("") => parts.push("removed the announcement".to_owned()),
        Some(words) => parts.push(format!("announced: {words}")),
    }
    if update.avatar_url.is_some() {
        parts.push("changed the picture".to_owned());
    }
    if !update.attributes.is_empty() {
        parts.push("changed attributes".to_owned());
    }

    for (permission, action) in [
        (update.send_permission(), "send messages"),
        (update.add_members_permission(), "add members"),
        (update.reply_permission(), "reply in threads"),
        (update.mention_all_permission(), "mention all members"),
        (update.list_members_permission(), "see the members"),
    ] {
        match permission {
            v1::GroupPermission::Unspecified => {}
            v1::GroupPermission::Everyone => parts.push(format!("allowed everyone to {action}")),
            v1::GroupPermission::Admins => parts.push(format!("allowed only admins to {action}")),
            v1::GroupPermission::Nobody => parts.push(format!("allowed no one to {action}")),
        }
    }

    match update.slow_mode_s {
        None => {}
        Some(0) => parts.push("ended slow mode".to_owned()),
        Some(seconds) => parts.push(format!("set slow mode to {seconds} s")),
    }
    match update.allow_preview {
        None => {}
        Some(true) => parts.push("allowed a preview before joining".to_owned()),
        Some(false) => parts.push("ended the preview before joining".to_owned()),
    }
    match update.history_visibility() {
        v1::HistoryVisibility::Unspecified => {}
        v1::HistoryVisibility::FromJoin => {
            parts.push("hid earlier messages from new members".to_owned())
        }
        v1::HistoryVisibility::FromStart => {
            parts.push("made all messages visible to new members".to_owned())
        }
    }
    match update.join_rule() {
        v1::JoinRule::Unspecified => {}
        v1::JoinRule::Invite => parts.push("made the group invite-only".to_owned()),
        v1::JoinRule::OnRequest => parts.push("allowed users to request to join".to_owned()),
        v1::JoinRule::Public => parts.push("allowed everyone to join".to_owned()),
    }
    if update.retention_days.is_some() || update.retention_entries.is_some() {
        parts.push("changed the message retention".to_owned());
    }
    parts.join(", ")
}

/// Joins the user ids with commas, without `except`. No id is empty, so `""` keeps all.
fn others(members: &[String], except: &str) -> String {
    let names: Vec<&str> = members
        .iter()
        .filter(|member| *member != except)
        .map(String::as_str)
        .collect();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attachments_show_their_fallback_when_their_kind_is_unknown() {
        let attachment = |fallback: &str, kind| v1::Attachment {
            fallback: fallback.into(),
            kind,
        };
        let file = Kind::File(Box::new(v1::File {
            media: Some(v1::Media {
                url: "media:1".into(),
                ..Default::default()
            }),
        }));
        let content = v1::Content {
            attachments: vec![
                attachment("unused", Some(file)),
                attachment("A poll\x1b", None),
                attachment("An order", Some(Kind::Custom(v1::Custom::default()))),
            ],
            ..v1::Content::plain("Look")
        };
        assert_eq!(
            words(&content),
            "[file media:1] [A poll\u{fffd}] [An order] Look"
        );
    }

    #[test]
    fn content_shows_link_targets_and_unverified_forwards() {
        let copies = [true, false].map(|verified| {
            serde_json::json!({"sender_id": "ann", "content": {"text": "a"}, "verified": verified})
        });
        let json = serde_json::json!({
            "text": "here",
            "styles": [{"length": 4, "link_url": "https://spam.example"}],
            "attachments": [{"forwarded": {"messages": copies}}],
        });
        let content: v1::Content = carillon_proto::json::from_value(json).expect("a content");
        assert_eq!(
            words(&content),
            "[forwarded] \n  ann: a\n  ann (unverified): a\nhere\n[link https://spam.example]"
        );
    }

    #[test]
    fn system_messages_are_formatted_as_sentences() {
        let system_message = |change| v1::Message {
            body: Some(Body::System(Box::new(v1::SystemMessage {
                change: Some(change),
                ..Default::default()
            }))),
            ..Default::default()
        };
        let created = system_message(Change::Created(v1::ConversationCreated {
            actor_id: "alice".into(),
            name: "Team".into(),
            member_ids: vec!["alice".into(), "bob".into()],
        }));
        assert_eq!(content(&created), "* alice created “Team” with bob");
        let left = system_message(Change::MembersRemoved(v1::MembersRemoved {
            actor_id: "alice".into(),
            member_ids: vec!["alice".into()],
            new_owner_id: "bob".into(),
        }));
        assert_eq!(content(&left), "* alice left, bob is now the owner");
        let updated = system_message(Change::Updated(Box::new(v1::ConversationUpdated {
            actor_id: "alice".into(),
            update: Some(v1::ConversationUpdate {
                name: Some("Choir".into()),
                announcement: Some(String::new()),
                send_permission: v1::GroupPermission::Admins.into(),
                ..Default::default()
            }),
        })));
        assert_eq!(
            content(&updated),
            "* alice named the group “Choir”, removed the announcement, allowed only admins to \
             send messages"
        );
        let muted = system_message(Change::Muted(v1::MemberMuted {
            actor_id: "alice".into(),
            member_id: "bob".into(),
            until_ms: 0,
        }));
        assert_eq!(content(&muted), "* alice unmuted bob");
        let removed = |member_ids| {
            system_message(Change::MembersRemoved(v1::MembersRemoved {
                member_ids,
                ..Default::default()
            }))
        };
        assert_eq!(
            content(&removed(vec!["eve".into()])),
            "* a moderator removed eve"
        );
        assert_eq!(content(&removed(Vec::new())), "* members left");
    }
}
