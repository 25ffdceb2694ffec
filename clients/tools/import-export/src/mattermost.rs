//! Mattermost's bulk export: a JSON object on each line.
//! <https://docs.mattermost.com/onboard/bulk-loading-data.html>
//!
//! For `carillon import`, this reader turns each line into items for an [`ItemSink`], which checks
//! limits and sorts. A bad line never ends the import: `entry.skip` and `entry.omit_part` count
//! what is left out, and the report names it.
//!
//! The format has no ids. Users keep their user names, and the ids of conversations and messages
//! are derived from their data. So each run gets the same ids, and a repeated import finds its
//! messages.

use std::collections::HashSet;
use std::io::{self, BufRead};
use std::path::Path;

use carillon_cli::commands::media::mime_type;
use carillon_proto::v1;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::channels::Channel;
use crate::entries::{Entry, each_line, first_text, joined, text};
use crate::ids::{direct, group_id};
use crate::markup::Markup;
use crate::times::milliseconds;
use crate::{
    Conversation, Item, ItemSink, Kind, Message, Omission, ReadError, User, content, emoji, slack,
};

/// The fields of a line that this reader knows. A line has one of them.
const LINE_KINDS: [&str; 7] = [
    "user",
    "bot",
    "channel",
    "post",
    "direct_channel",
    "direct_post",
    "version",
];

/// The levels of notifications by their names, the highest first.
const LEVELS: [(&str, v1::NotificationLevel); 3] = [
    ("all", v1::NotificationLevel::All),
    ("mention", v1::NotificationLevel::Mentions),
    ("none", v1::NotificationLevel::None),
];

/// Passes the items of each line to `sink`. Fails if no line looks like one of Mattermost.
pub(crate) fn read(input: impl BufRead, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    // `known` has the ids of the direct conversations and private groups so far. `users` has the user
    // names, which precede the posts that mention them.
    let (mut known, mut users) = (HashSet::new(), HashSet::new());
    let (mut is_export, mut has_team) = (false, false);
    each_line(input, sink, |line, entry| {
        let kind = LINE_KINDS.into_iter().find(|kind| !line[*kind].is_null());
        let Some(kind) = kind else {
            let kind = text(&line["type"]).unwrap_or_default();
            let what = match kind.as_str() {
                "emoji" => Omission::CustomEmoji,
                // A channel was public only within its team. From the second team on, that limit is
                // lost.
                "team" if std::mem::replace(&mut has_team, true) => Omission::AccessLimit,
                // The line names a known type, but lacks the field with its data.
                _ if LINE_KINDS.contains(&kind.as_str()) => Omission::UnreadableEntry,
                _ => Omission::OtherData,
            };
            entry.omit_part(what, &kind);
            return Ok(());
        };

        let value = &line[kind];
        // Other formats have a field `user`, too, so it proves this format only with its `type`.
        is_export |= line["type"] == kind || kind != "user";
        match kind {
            "user" | "bot" => {
                users.extend(text(&value["username"]));
                person(value, entry)
            }
            "channel" => channel(value, entry),
            "post" => {
                let conversation = channel_id(&value["team"], &value["channel"]);
                thread(value, conversation.as_deref(), &users, entry)
            }
            "direct_channel" => {
                // Newer versions describe each member.
                let participants = entry.list(value, "participants");
                let mut members = entry.ids(value, "members");
                members.extend(
                    participants
                        .iter()
                        .filter_map(|member| text(&member["username"])),
                );
                match between(members, text(&value["header"]), &mut known, entry)? {
                    Some(id) => direct_choices(value, participants, &id, entry),
                    None => entry.skip(Omission::EmptyConversation),
                }
            }
            "direct_post" => {
                let members = entry.ids(value, "channel_members");
                let conversation = between(members, None, &mut known, entry)?;
                thread(value, conversation.as_deref(), &users, entry)
            }
            // The line with the version has nothing to import.
            _ => Ok(()),
        }
    })?;

    if is_export {
        Ok(())
    } else {
        Err(ReadError::WrongFormat {
            expected: "import.jsonl from the zip file of a Mattermost export",
            why: "no line has a version, a user, a channel or a post".to_owned(),
        })
    }
}

/// Returns the group's id. The name of a channel is unique only within its team.
fn channel_id(team: &Value, name: &Value) -> Option<String> {
    Some(group_id(&format!("{}.{}", text(team)?, text(name)?)))
}

/// Converts a user or a bot, and the memberships that its line lists.
fn person(user: &Value, entry: &mut Entry<'_>) -> io::Result<()> {
    let Some(id) = text(&user["username"]) else {
        entry.omit_part(Omission::UnreadableEntry, "the user has no name");
        return Ok(());
    };
    let mut name = joined(user, &["first_name", "last_name"], " ");
    if name.is_empty() {
        name = first_text([&user["nickname"], &user["display_name"]]).unwrap_or_default();
    }
    let mut account = described(User::named(id.clone(), name), user);

    // Carillon has one level for all devices. The higher one loses no notification.
    let levels = ["mobile", "desktop"].map(|device| level(&user["notify_props"][device]));
    let is_chosen = |level: &v1::NotificationLevel| levels.contains(&Some(*level));
    let account_level = LEVELS.map(|(_, level)| level).into_iter().find(is_chosen);
    if account_level == Some(v1::NotificationLevel::None) {
        account.settings = Some(Box::new(v1::UserSettings {
            notifications: account_level.map(setting),
            ..Default::default()
        }));
    }
    // At the level `Mentions`, Mattermost still notifies of all direct messages. The user's setting
    // would silence those, so this level goes to each of the user's channels instead.
    let channel_level = account_level.filter(|level| *level == v1::NotificationLevel::Mentions);
    entry.sink.push(Item::User(account))?;

    if text(&user["email"]).is_some() {
        entry.omit_part(Omission::Account, &id);
    }
    if has_role(user, "system_guest") {
        entry.omit_part(Omission::AccessLimit, &id);
    }

    for team in entry.list(user, "teams") {
        for channel in entry.list(team, "channels") {
            let Some(conversation) = channel_id(&team["name"], &channel["name"]) else {
                entry.omit_part(Omission::UnreadablePart, "channels");
                continue;
            };
            choices(channel, &conversation, &id, channel_level, entry)?;
            entry.sink.push(Item::Member {
                conversation,
                user: id.clone(),
                // Carillon has no admins above a conversation. So those of the team and of the
                // system become admins of each channel that they are in.
                is_admin: has_role(channel, "channel_admin")
                    || has_role(team, "team_admin")
                    || has_role(user, "system_admin"),
            })?;
        }
    }
    Ok(())
}

fn has_role(object: &Value, role: &str) -> bool {
    let roles = object["roles"].as_str().unwrap_or_default();
    roles.split(' ').any(|other| other == role)
}

/// Whether a field has the time of a deletion. Mattermost only deactivates users and archives
/// channels.
fn is_set(time: &Value) -> bool {
    milliseconds(time).is_some_and(|at_ms| at_ms > 0)
}

/// Adds the rest of the profile.
fn described(mut user: User, fields: &Value) -> User {
    user.is_deactivated = is_set(&fields["delete_at"]);
    let update = user.describe([
        ("username", &fields["username"]),
        ("nickname", &fields["nickname"]),
        ("title", &fields["position"]),
        ("description", &fields["description"]),
    ]);
    update.avatar_url = text(&fields["profile_image"]);
    let status = &fields["custom_status"];
    let emoji = text(&status["emoji"]).map(|name| emoji::reaction(&name));
    let words: Vec<String> = emoji.into_iter().chain(text(&status["text"])).collect();
    update.status = (!words.is_empty()).then(|| v1::UserStatus {
        text: words.join(" "),
        // A status without an end has the year 1.
        until_ms: milliseconds(&status["expires_at"])
            .unwrap_or_default()
            .max(0),
    });
    user
}

fn level(name: &Value) -> Option<v1::NotificationLevel> {
    let found = LEVELS.into_iter().find(|(known, _)| name == *known);
    found.map(|(_, level)| level)
}

fn setting(level: v1::NotificationLevel) -> v1::NotificationSetting {
    v1::NotificationSetting {
        level: level.into(),
        until_ms: 0,
    }
}

/// Passes on what a member has chosen for a conversation. `default_level` applies if the member has
/// chosen no level of notifications there.
fn choices(
    member: &Value,
    conversation: &str,
    user: &str,
    default_level: Option<v1::NotificationLevel>,
    entry: &mut Entry<'_>,
) -> io::Result<()> {
    if let Some(at_ms) = milliseconds(&member["last_viewed_at"]) {
        entry.sink.push(Item::Read {
            conversation: conversation.to_owned(),
            user: user.to_owned(),
            at_ms,
        })?;
    }
    let notify = &member["notify_props"];
    // This is how Mattermost mutes a channel.
    let muted = (notify["mark_unread"] == "mention").then_some(v1::NotificationLevel::None);
    let chosen = muted
        .or_else(|| level(&notify["mobile"]))
        .or_else(|| level(&notify["desktop"]));
    let state = v1::UpdateConversationStateRequest {
        pinned: (member["favorite"] == true).then_some(true),
        notifications: chosen.or(default_level).map(setting),
        ..Default::default()
    };
    if state == v1::UpdateConversationStateRequest::default() {
        return Ok(());
    }
    entry.sink.push(Item::State {
        conversation: conversation.to_owned(),
        user: user.to_owned(),
        state: Box::new(state),
    })
}

/// Passes on the choices of all users of a direct conversation or a private group.
fn direct_choices(
    channel: &Value,
    participants: &[Value],
    id: &str,
    entry: &mut Entry<'_>,
) -> io::Result<()> {
    for member in participants {
        if let Some(user) = text(&member["username"]) {
            choices(member, id, &user, None, entry)?;
        }
    }
    for user in entry.ids(channel, "favorited_by") {
        choices(&json!({"favorite": true}), id, &user, None, entry)?;
    }
    Ok(())
}

fn channel(channel: &Value, entry: &mut Entry<'_>) -> io::Result<()> {
    let Some(id) = channel_id(&channel["team"], &channel["name"]) else {
        entry.omit_part(Omission::UnreadableEntry, "the channel has no team or name");
        return Ok(());
    };
    let is_archived = is_set(&channel["deleted_at"]);
    let described = Channel {
        is_public: channel["type"] == "O",
        is_archived,
        announcement: joined(channel, &["header", "purpose"], "\n"),
    };
    entry.sink.push(Item::Conversation(Conversation {
        id,
        name: first_text([&channel["display_name"], &channel["name"]]).unwrap_or_default(),
        settings: Some(described.settings()),
        is_archived,
        ..Conversation::default()
    }))
}

/// Returns the conversation between these users, and passes it on if it is not `known`. Returns
/// `None` if there are no users.
fn between(
    mut members: Vec<String>,
    mut header: Option<String>,
    known: &mut HashSet<String>,
    entry: &mut Entry<'_>,
) -> io::Result<Option<String>> {
    members.sort_unstable();
    members.dedup();
    let (kind, id, name) = match &members[..] {
        [] => return Ok(None),
        [one] => (Kind::Direct, direct(one, one), String::new()),
        [first, second] => (Kind::Direct, direct(first, second), String::new()),
        // Private groups of several users have neither an id nor a name.
        all => {
            let hash = xxh3_64(all.join(" ").as_bytes());
            (Kind::Group, format!("group-{hash:016x}"), all.join(", "))
        }
    };
    if known.insert(id.clone()) {
        // A direct conversation has no announcement. Its header stays, and is counted below.
        let announcement = header.take_if(|_| kind == Kind::Group);
        let settings = announcement.map(|words| v1::ConversationUpdate {
            announcement: Some(words),
            ..Default::default()
        });
        entry.sink.push(Item::Conversation(Conversation {
            id: id.clone(),
            kind,
            name,
            members,
            settings: settings.map(Box::new),
            ..Conversation::default()
        }))?;
    }
    if header.is_some() {
        entry.omit_part(Omission::UnsupportedPart, "header");
    }
    Ok(Some(id))
}

/// Converts a post and its replies. If the post is left out, the replies still name its id and
/// time, from which the sorter makes a placeholder.
fn thread(
    post: &Value,
    conversation: Option<&str>,
    users: &HashSet<String>,
    entry: &mut Entry<'_>,
) -> io::Result<()> {
    let at_ms = milliseconds(&post["create_at"]).filter(|at_ms| *at_ms >= 0);
    let at_us = at_ms.map(|at_ms| at_ms.unsigned_abs().saturating_mul(1_000));
    let root = (message_id(post), at_us);
    message(post, conversation, None, users, entry)?;
    let line = entry.location.clone();
    for (number, reply) in (1_u64..).zip(entry.list(post, "replies")) {
        entry.location = format!("{line}, reply {number}");
        message(reply, conversation, Some(&root), users, entry)?;
    }
    Ok(())
}

/// Derives an id, because the format has none. The hash separates posts of the same millisecond.
/// Its inputs and format must not change, or a repeated import would not find its messages.
fn message_id(post: &Value) -> String {
    let (user, message, files) = (&post["user"], &post["message"], &post["attachments"]);
    let hash = xxh3_64(format!("{user} {message} {files}").as_bytes());
    let at_ms: i64 = milliseconds(&post["create_at"]).unwrap_or_default();
    format!("{at_ms}-{:08x}", hash as u32)
}

/// Converts a post or a reply. A reply has the id and the time of its `root`, in microseconds.
fn message(
    post: &Value,
    conversation: Option<&str>,
    root: Option<&(String, Option<u64>)>,
    users: &HashSet<String>,
    entry: &mut Entry<'_>,
) -> io::Result<()> {
    let Some(conversation) = conversation else {
        return entry.skip(Omission::NoConversation);
    };
    if text(&post["type"]).is_some_and(|kind| kind.starts_with("system_")) {
        return entry.skip(Omission::SystemMessage);
    }
    let Some(sender) = text(&post["user"]) else {
        return entry.skip(Omission::NoSender);
    };
    let Some(sent_at_ms) = milliseconds(&post["create_at"]) else {
        return entry.skip(Omission::NoTime);
    };

    for field in ["flagged_by", "thread_followers"] {
        if !entry.list(post, field).is_empty() {
            entry.omit_part(Omission::UnsupportedPart, field);
        }
    }

    let (mut marked, props) = (entry.text(post, "message"), &post["props"]);
    // Webhooks use Slack's attachments, and may have a name of their own. The preview of a link
    // becomes a line with its address.
    for preview in slack::append_cards(&mut marked, props, entry) {
        marked.push('\n');
        marked.push_str(&preview.fallback);
    }
    for field in ["card", "cards", "blocks", "mm_blocks", "app_bindings"] {
        let words = slack::words_of(&props[field]);
        if !marked.is_empty() && !words.is_empty() {
            marked.push('\n');
        }
        marked.push_str(&words);
    }
    let mut content = Markup::Markdown(users).content(&marked);
    let author = text(&props["override_username"]);
    content
        .attributes
        .extend(author.map(|name| ("author".to_owned(), name)));

    for attachment in entry.list(post, "attachments") {
        let Some(path) = text(&attachment["path"]) else {
            entry.omit(Omission::FileNotExported);
            continue;
        };
        let media = v1::Media {
            name: path.rsplit('/').next().unwrap_or_default().to_owned(),
            mime_type: mime_type(Path::new(&path)).to_owned(),
            url: path,
            ..Default::default()
        };
        // The format has neither the size in pixels nor the duration.
        content.attachments.push(content::file(media, (0, 0), 0));
    }
    if content::is_empty(&content) {
        return entry.skip(Omission::NoText);
    }

    let mut message = Message {
        conversation: conversation.to_owned(),
        id: message_id(post),
        sender,
        sent_at_ms,
        root: root.map(|root| root.0.clone()),
        root_at_us: root.and_then(|root| root.1),
        content,
        is_pinned: post["is_pinned"] == true,
        edited_at_ms: milliseconds(&post["edit_at"]).unwrap_or_default().max(0),
        ..Message::default()
    };
    for reaction in entry.list(post, "reactions") {
        let (Some(name), Some(user)) = (text(&reaction["emoji_name"]), text(&reaction["user"]))
        else {
            entry.omit_part(Omission::UnreadablePart, "reactions");
            continue;
        };
        let at_ms = milliseconds(&reaction["create_at"]).unwrap_or_default();
        message.react(&entry.reaction(&name), user, at_ms);
    }
    entry.sink.push(Item::Message(Box::new(message)))
}
