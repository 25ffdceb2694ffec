//! The export of a Slack workspace: a zip file with lists of users and channels, and a folder for
//! each channel with one file a day. <https://slack.com/help/articles/220556107>

use std::borrow::Cow;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::Path;

use carillon_proto::v1;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use zip::ZipArchive;

use crate::{
    Conversation, Item, ItemSink, Kind, Message, ReadError, User, content, direct, group_id_of,
    id_of,
};

/// Maximum decompressed size of a file in the archive, in bytes. The file of one day is far
/// smaller.
const FILE_BYTES_MAX: u64 = 1 << 30;
/// The subtypes of messages by users. Posts with other subtypes are system messages.
const MESSAGE_SUBTYPES: [&str; 6] = [
    "",
    "bot_message",
    "file_share",
    "me_message",
    "thread_broadcast",
    "reminder_add",
];

#[derive(Deserialize)]
struct Person {
    id: String,
    name: Option<String>,
    profile: Option<Profile>,
}

#[derive(Deserialize)]
struct Profile {
    real_name: Option<String>,
}

#[derive(Deserialize)]
struct Channel {
    id: String,
    name: Option<String>,
    creator: Option<String>,
    members: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Post {
    #[serde(default)]
    subtype: String,
    user: Option<String>,
    bot_id: Option<String>,
    username: Option<String>,
    #[serde(default)]
    text: String,
    ts: String,
    thread_ts: Option<String>,
    files: Option<Vec<Upload>>,
    reactions: Option<Vec<IgnoredAny>>,
}

#[derive(Deserialize)]
struct Upload {
    id: String,
    name: Option<String>,
    mimetype: Option<String>,
    url_private: Option<String>,
    size: Option<u64>,
    original_w: Option<u32>,
    original_h: Option<u32>,
}

/// The lists of conversations: the name of the file, and whether the folders have the id as their
/// name.
const LISTS: [(&str, bool); 4] = [
    ("channels.json", false),
    ("groups.json", false),
    ("mpims.json", false),
    ("dms.json", true),
];

pub(crate) fn read(file: &Path, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    let mut archive =
        ZipArchive::new(BufReader::new(File::open(file)?)).map_err(io::Error::from)?;
    let mut names = HashMap::new();
    for person in json::<Vec<Person>>(&mut archive, "users.json")?.unwrap_or_default() {
        let real_name = person.profile.and_then(|profile| profile.real_name);
        let name = real_name.filter(|name| !name.is_empty()).or(person.name);
        let name = name.unwrap_or_default();
        names.insert(person.id.clone(), name.clone());
        let id = id_of(&person.id);
        sink.push(Item::User(User { id, name }))?;
    }
    let mut folders = HashMap::new();
    for (list, is_direct) in LISTS {
        let channels = json::<Vec<Channel>>(&mut archive, list)?;
        for channel in channels.unwrap_or_default() {
            let folder = match is_direct {
                true => channel.id.clone(),
                false => channel.name.clone().unwrap_or_else(|| channel.id.clone()),
            };
            match conversation(channel, is_direct) {
                Some(conversation) => {
                    folders.insert(folder, conversation.id.clone());
                    sink.push(Item::Conversation(conversation))?;
                }
                None => sink.skip("direct conversations without users"),
            }
        }
    }
    let days = archive.file_names();
    let days = days.map(|name| name.map(Cow::into_owned).map_err(io::Error::from));
    let days = days.collect::<io::Result<Vec<String>>>()?;
    for day in days {
        let Some((folder, _)) = day.split_once('/').filter(|_| day.ends_with(".json")) else {
            continue;
        };
        let Some(conversation) = folders.get(folder) else {
            continue;
        };
        for post in json::<Vec<Post>>(&mut archive, &day)?.unwrap_or_default() {
            message(post, conversation, &names, sink)?;
        }
    }
    Ok(())
}

/// Parses a file of the archive. Returns `None` if it does not exist.
fn json<T: DeserializeOwned>(
    archive: &mut ZipArchive<BufReader<File>>,
    name: &str,
) -> Result<Option<T>, ReadError> {
    let file = match archive.by_name(name) {
        Ok(file) => file,
        Err(zip::result::ZipError::FileNotFound) => return Ok(None),
        Err(error) => return Err(io::Error::from(error).into()),
    };
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    let parsed = serde_json::from_slice(&bytes);
    parsed.map(Some).map_err(|source| ReadError::Json {
        location: name.to_owned(),
        source,
    })
}

fn conversation(channel: Channel, is_direct: bool) -> Option<Conversation> {
    let members = channel.members.unwrap_or_default();
    let mut members: Vec<String> = members.iter().map(|member| id_of(member)).collect();
    if is_direct {
        let (first, second) = match &members[..] {
            [one] => (one, one),
            [first, second] => (first, second),
            _ => return None,
        };
        return Some(Conversation {
            id: direct(first, second)?,
            kind: Kind::Direct,
            name: String::new(),
            members,
        });
    }
    // The creator becomes the owner if they are still a member.
    let creator = channel.creator.map(|creator| id_of(&creator));
    if let Some(position) = members
        .iter()
        .position(|member| Some(member) == creator.as_ref())
    {
        members.swap(0, position);
    }
    Some(Conversation {
        name: channel.name.unwrap_or_else(|| channel.id.clone()),
        id: group_id_of(&channel.id),
        kind: Kind::Group,
        members,
    })
}

fn message(
    post: Post,
    conversation: &str,
    names: &HashMap<String, String>,
    sink: &mut dyn ItemSink,
) -> Result<(), ReadError> {
    if !MESSAGE_SUBTYPES.contains(&post.subtype.as_str()) {
        sink.skip("system messages, such as joins");
        return Ok(());
    }
    let Some(sender) = post.user.or(post.bot_id).or(post.username) else {
        sink.skip("messages without a sender");
        return Ok(());
    };
    let Some(sent_at_ms) = milliseconds(&post.ts) else {
        sink.skip("messages without a time");
        return Ok(());
    };
    for _ in post.reactions.into_iter().flatten() {
        sink.skip("reactions");
    }
    let mut content = plain(&post.text, names);
    for upload in post.files.into_iter().flatten() {
        let Some(url) = upload.url_private else {
            sink.skip("files that were deleted");
            continue;
        };
        let size = (
            upload.original_w.unwrap_or_default(),
            upload.original_h.unwrap_or_default(),
        );
        let media = v1::Media {
            url,
            name: upload.name.unwrap_or(upload.id),
            mime_type: upload.mimetype.unwrap_or_default(),
            size_bytes: upload.size.unwrap_or_default(),
            ..Default::default()
        };
        content.attachments.push(content::file(media, size));
    }
    if content.text.is_empty() && content.attachments.is_empty() {
        sink.skip("messages without text");
        return Ok(());
    }
    sink.push(Item::Message(Box::new(Message {
        conversation: conversation.to_owned(),
        reply_to: post.thread_ts.filter(|thread| *thread != post.ts),
        id: post.ts,
        sender: id_of(&sender),
        sent_at_ms,
        content,
    })))?;
    Ok(())
}

/// Converts a timestamp such as `1610000000.000100`: seconds, and a fraction that makes it unique
/// in its channel.
fn milliseconds(ts: &str) -> Option<i64> {
    let (seconds, fraction) = ts.split_once('.')?;
    let seconds: i64 = seconds.parse().ok()?;
    let micros: i64 = fraction.parse().ok()?;
    seconds.checked_mul(1_000)?.checked_add(micros / 1_000)
}

/// Replaces Slack's markup by text: `<@U1>`, `<#C1|general>`, `<https://…|here>`, `<!channel>`,
/// `&amp;`.
fn plain(marked: &str, names: &HashMap<String, String>) -> v1::Content {
    let mut content = v1::Content::default();
    let mut words = String::with_capacity(marked.len());
    let mut rest = marked;
    while let Some((before, after)) = rest.split_once('<') {
        let Some((mark, after)) = after.split_once('>') else {
            break;
        };
        words.push_str(before);
        let (target, label) = mark.split_once('|').unwrap_or((mark, ""));
        match (target.split_at_checked(1), label) {
            (Some(("@", user)), _) => {
                content.mentioned_user_ids.push(id_of(user));
                let name = names.get(user).filter(|name| !name.is_empty());
                words.push('@');
                words.push_str(name.map_or(user, String::as_str));
            }
            (Some(("#", channel)), label) => {
                words.push('#');
                words.push_str(if label.is_empty() { channel } else { label });
            }
            (Some(("!", mention)), label) => {
                content.mentions_all |= matches!(mention, "channel" | "here" | "everyone");
                words.push('@');
                words.push_str(if label.is_empty() { mention } else { label });
            }
            (_, "") => words.push_str(target),
            (_, label) => {
                words.push_str(label);
                if label != target {
                    words.push_str(&format!(" ({target})"));
                }
            }
        }
        rest = after;
    }
    words.push_str(rest);
    content.text = words
        .replace("&lt;", "<")
        .replace("&gt;", ">")
        .replace("&amp;", "&");
    content
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slack_markup_becomes_plain_text() {
        let names = HashMap::from([("U1".to_owned(), "Ann".to_owned())]);
        let marked =
            "hi <@U1>, <!here>: see <#C1|general> &amp; <https://a.example|the page> 1 &lt; 2 <";
        let content = plain(marked, &names);
        let expected = "hi @Ann, @here: see #general & the page (https://a.example) 1 < 2 <";
        assert_eq!(content.text, expected);
        assert_eq!(content.mentioned_user_ids, ["U1"]);
        assert!(content.mentions_all);
        assert_eq!(milliseconds("1610000000.123400"), Some(1_610_000_000_123));
        assert_eq!(milliseconds("soon"), None);
    }
}
