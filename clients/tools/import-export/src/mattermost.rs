//! Mattermost's bulk export: a JSON object on each line.
//! <https://docs.mattermost.com/onboard/bulk-loading-data.html>

use std::collections::HashSet;
use std::io::{self, BufRead};
use std::path::Path;

use carillon_cli::commands::media::mime_type;
use carillon_proto::v1;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use crate::entries::{Entry, each_line, first_text, integer, joined, text};
use crate::ids::{direct, group_id};
use crate::{
    Conversation, Item, ItemSink, Kind, Message, Omission, ReadError, User, content, slack,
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

pub(crate) fn read(input: impl BufRead, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    let mut known = HashSet::new();
    let mut is_export = false;
    each_line(input, sink, |line, entry| {
        let kind = LINE_KINDS.into_iter().find(|kind| !line[*kind].is_null());
        let Some(kind) = kind else {
            // Teams, roles, permission schemes and custom emoji.
            let kind = text(&line["type"]).unwrap_or_default();
            entry.omit_part(Omission::OtherData, &kind);
            return Ok(());
        };
        let value = &line[kind];
        is_export |= line["type"] == kind || kind != "user";
        match kind {
            "user" | "bot" => person(value, entry),
            "channel" => channel(value, entry),
            "post" => {
                let conversation = channel_id(&value["team"], &value["channel"]);
                thread(value, conversation.as_deref(), entry)
            }
            "direct_channel" => {
                // Newer versions describe each member.
                let participants = entry.list(value, "participants").iter();
                let mut members = entry.ids(value, "members");
                members.extend(participants.filter_map(|member| text(&member["username"])));
                match between(members, &mut known, entry)? {
                    Some(_) => Ok(()),
                    None => entry.skip(Omission::EmptyConversation),
                }
            }
            "direct_post" => {
                let members = entry.ids(value, "channel_members");
                let conversation = between(members, &mut known, entry)?;
                thread(value, conversation.as_deref(), entry)
            }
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

fn channel_id(team: &Value, name: &Value) -> Option<String> {
    Some(group_id(&format!("{}.{}", text(team)?, text(name)?)))
}

fn person(user: &Value, entry: &mut Entry<'_>) -> io::Result<()> {
    let Some(id) = text(&user["username"]) else {
        entry.omit_part(Omission::UnreadableEntry, "the user has no name");
        return Ok(());
    };
    let mut name = joined(user, &["first_name", "last_name"], " ");
    if name.is_empty() {
        name = first_text([&user["nickname"], &user["display_name"]]).unwrap_or_default();
    }
    entry.sink.push(Item::User(User::named(id.clone(), name)))?;
    for team in entry.list(user, "teams") {
        for channel in entry.list(team, "channels") {
            let Some(conversation) = channel_id(&team["name"], &channel["name"]) else {
                entry.omit_part(Omission::UnreadablePart, "channels");
                continue;
            };
            let roles = text(&channel["roles"]).unwrap_or_default();
            entry.sink.push(Item::Member {
                conversation,
                user: id.clone(),
                is_admin: roles.split(' ').any(|role| role == "channel_admin"),
            })?;
        }
    }
    Ok(())
}

fn channel(channel: &Value, entry: &mut Entry<'_>) -> io::Result<()> {
    let Some(id) = channel_id(&channel["team"], &channel["name"]) else {
        entry.omit_part(Omission::UnreadableEntry, "the channel has no team or name");
        return Ok(());
    };
    entry.sink.push(Item::Conversation(Conversation {
        id,
        name: first_text([&channel["display_name"], &channel["name"]]).unwrap_or_default(),
        settings: slack::announcing(joined(channel, &["header", "purpose"], "\n")),
        ..Conversation::default()
    }))
}

/// Returns the conversation between these users, and passes it on if it is not `known`. Returns
/// `None` if there are no users.
fn between(
    mut members: Vec<String>,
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
        entry.sink.push(Item::Conversation(Conversation {
            id: id.clone(),
            kind,
            name,
            members,
            ..Conversation::default()
        }))?;
    }
    Ok(Some(id))
}

/// Converts a post and its replies. The replies do not depend on the post.
fn thread(post: &Value, conversation: Option<&str>, entry: &mut Entry<'_>) -> io::Result<()> {
    let id = message_id(post);
    message(post, conversation, None, entry)?;
    let line = entry.location.clone();
    for (number, reply) in (1_u64..).zip(entry.list(post, "replies")) {
        entry.location = format!("{line}, reply {number}");
        message(reply, conversation, Some(&id), entry)?;
    }
    Ok(())
}

/// Derives an id, because the format has none.
fn message_id(post: &Value) -> String {
    let (user, message, files) = (&post["user"], &post["message"], &post["attachments"]);
    let hash = xxh3_64(format!("{user} {message} {files}").as_bytes());
    let at_ms: i64 = integer(&post["create_at"]).unwrap_or_default();
    format!("{at_ms}-{:08x}", hash as u32)
}

fn message(
    post: &Value,
    conversation: Option<&str>,
    reply_to: Option<&str>,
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
    let Some(sent_at_ms) = integer(&post["create_at"]) else {
        return entry.skip(Omission::NoTime);
    };
    for _ in entry.list(post, "reactions") {
        entry.omit(Omission::Reaction);
    }
    if integer(&post["edit_at"]).is_some_and(|at_ms: i64| at_ms > 0) {
        entry.omit(Omission::Edit);
    }
    let mut content = v1::Content::plain(entry.text(post, "message"));
    // Webhooks use Slack's attachments.
    slack::append_cards(&mut content.text, &post["props"], entry);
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
        content.attachments.push(content::file(media, (0, 0), 0));
    }
    if content::is_empty(&content) {
        return entry.skip(Omission::NoText);
    }
    entry.sink.push(Item::Message(Box::new(Message {
        conversation: conversation.to_owned(),
        id: message_id(post),
        sender,
        sent_at_ms,
        reply_to: reply_to.map(str::to_owned),
        content,
        is_pinned: post["is_pinned"] == true,
        ..Message::default()
    })))
}
