//! Mattermost's bulk export: a JSON object on each line.
//! <https://developers.mattermost.com/contribute/more-info/server/bulk-loading/>

use std::collections::HashMap;
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::Path;

use carillon_proto::v1;
use serde::Deserialize;
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    Conversation, Item, ItemSink, Kind, Message, ReadError, User, content, direct, group_id_of,
    id_of,
};

#[derive(Deserialize)]
struct Line {
    user: Option<Person>,
    channel: Option<Channel>,
    post: Option<Post>,
    direct_channel: Option<DirectChannel>,
    direct_post: Option<Post>,
}

#[derive(Deserialize)]
struct Person {
    username: String,
    #[serde(default)]
    first_name: String,
    #[serde(default)]
    last_name: String,
    teams: Option<Vec<Team>>,
}

#[derive(Deserialize)]
struct Team {
    name: String,
    channels: Option<Vec<Membership>>,
}

#[derive(Deserialize)]
struct Membership {
    name: String,
}

#[derive(Deserialize)]
struct Channel {
    team: String,
    name: String,
    #[serde(default)]
    display_name: String,
}

#[derive(Deserialize)]
struct DirectChannel {
    members: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Post {
    team: Option<String>,
    channel: Option<String>,
    channel_members: Option<Vec<String>>,
    user: String,
    #[serde(default)]
    message: String,
    create_at: i64,
    replies: Option<Vec<Post>>,
    reactions: Option<Vec<serde::de::IgnoredAny>>,
    attachments: Option<Vec<Attachment>>,
    #[serde(default)]
    r#type: String,
}

#[derive(Deserialize)]
struct Attachment {
    path: String,
}

pub(crate) fn read(file: &Path, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    // Private groups of several users have no name, so their name consists of the members' names.
    let mut groups = HashMap::new();
    for (number, line) in (1..).zip(BufReader::new(File::open(file)?).lines()) {
        let line: Line = serde_json::from_str(&line?).map_err(|source| ReadError::Json {
            location: format!("line {number}"),
            source,
        })?;
        if let Some(user) = line.user {
            person(user, sink)?;
        } else if let Some(channel) = line.channel {
            sink.push(Item::Conversation(Conversation {
                id: group_id_of(&format!("{}.{}", channel.team, channel.name)),
                kind: Kind::Group,
                name: match channel.display_name.is_empty() {
                    true => channel.name,
                    false => channel.display_name,
                },
                members: Vec::new(),
            }))?;
        } else if let Some(channel) = line.direct_channel {
            between(channel.members.unwrap_or_default(), &mut groups, sink)?;
        } else if let Some(post) = line.post {
            let (Some(team), Some(channel)) = (&post.team, &post.channel) else {
                sink.skip("posts without a channel");
                continue;
            };
            let conversation = group_id_of(&format!("{team}.{channel}"));
            thread(post, &conversation, sink)?;
        } else if let Some(mut post) = line.direct_post {
            let members = post.channel_members.take().unwrap_or_default();
            if let Some(conversation) = between(members, &mut groups, sink)? {
                thread(post, &conversation, sink)?;
            }
        }
    }
    Ok(())
}

fn person(user: Person, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    let id = id_of(&user.username);
    let name = format!("{} {}", user.first_name, user.last_name);
    sink.push(Item::User(User {
        id: id.clone(),
        name: name.trim().to_owned(),
    }))?;
    for team in user.teams.into_iter().flatten() {
        for channel in team.channels.into_iter().flatten() {
            let conversation = group_id_of(&format!("{}.{}", team.name, channel.name));
            sink.push(Item::Member(conversation, id.clone()))?;
        }
    }
    Ok(())
}

/// Returns the conversation between these users, and passes it to `sink` if it is new. Returns
/// `None` if there are no users.
fn between(
    members: Vec<String>,
    groups: &mut HashMap<Vec<String>, Option<String>>,
    sink: &mut dyn ItemSink,
) -> Result<Option<String>, ReadError> {
    let mut members: Vec<String> = members.iter().map(|member| id_of(member)).collect();
    members.sort_unstable();
    members.dedup();
    if let Some(known) = groups.get(&members) {
        return Ok(known.clone());
    }
    let (kind, id) = match &members[..] {
        [] => {
            sink.skip("direct conversations without users");
            (Kind::Direct, None)
        }
        [one] => (Kind::Direct, direct(one, one)),
        [first, second] => (Kind::Direct, direct(first, second)),
        all => {
            let hash = xxh3_64(all.join(" ").as_bytes());
            (Kind::Group, Some(format!("group-{hash:016x}")))
        }
    };
    if let Some(id) = &id {
        sink.push(Item::Conversation(Conversation {
            id: id.clone(),
            kind,
            name: match kind {
                Kind::Direct => String::new(),
                _ => members.join(", "),
            },
            members: members.clone(),
        }))?;
    }
    groups.insert(members, id.clone());
    Ok(id)
}

/// Converts a post and its replies.
fn thread(mut post: Post, conversation: &str, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    let replies = post.replies.take();
    let Some(id) = message(post, conversation, None, sink)? else {
        return Ok(());
    };
    for reply in replies.into_iter().flatten() {
        message(reply, conversation, Some(&id), sink)?;
    }
    Ok(())
}

/// Converts a post and returns its message id, or `None` if it was skipped.
fn message(
    post: Post,
    conversation: &str,
    reply_to: Option<&str>,
    sink: &mut dyn ItemSink,
) -> Result<Option<String>, ReadError> {
    if post.r#type.starts_with("system_") {
        sink.skip("system messages, such as joins");
        return Ok(None);
    }
    for _ in post.reactions.into_iter().flatten() {
        sink.skip("reactions");
    }
    let said = format!("{} {}", post.user, post.message);
    let id = format!("{}-{:08x}", post.create_at, xxh3_64(said.as_bytes()) as u32);
    let mut content = v1::Content::plain(post.message);
    for attachment in post.attachments.into_iter().flatten() {
        let name = attachment.path.rsplit('/').next().unwrap_or_default();
        let media = v1::Media {
            name: name.to_owned(),
            url: attachment.path.clone(),
            ..Default::default()
        };
        content.attachments.push(content::file(media, (0, 0)));
    }
    if content.text.is_empty() && content.attachments.is_empty() {
        sink.skip("messages without text");
        return Ok(None);
    }
    sink.push(Item::Message(Box::new(Message {
        conversation: conversation.to_owned(),
        id: id.clone(),
        sender: id_of(&post.user),
        sent_at_ms: post.create_at,
        reply_to: reply_to.map(str::to_owned),
        content,
    })))?;
    Ok(Some(id))
}
