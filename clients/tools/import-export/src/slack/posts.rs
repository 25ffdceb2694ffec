//! The messages of a Slack export. <https://docs.slack.dev/reference/events/message>
//!
//! [`message`] converts one entry of a day's file. A message's words may be in its `text`, in its
//! `blocks` (Slack's layout elements) and in its `attachments`, here called cards. All are joined
//! into `marked`, a text in Slack's markup, which then becomes a text with styles.
//!
//! The timestamp `ts` is also the id of a message. `entry.skip` and `entry.omit_part` count what is
//! left out, for the import's report.

use std::collections::{HashMap, HashSet};
use std::io;

use carillon_proto::v1;
use serde_json::Value;

use crate::blocks::parts;
use crate::entries::{Entry, first_text, integer, joined, text};
use crate::markup::{Markup, unescaped};
use crate::times::exact_ms;
use crate::{Item, Message, Omission, User, content};

/// The beginnings of the subtypes of system messages. Slack adds subtypes, so an unknown one counts
/// as a message.
const SYSTEM_SUBTYPES: [&str; 10] = [
    "channel_",
    "group_",
    "pinned_item",
    "unpinned_item",
    "bot_add",
    "bot_remove",
    "bot_enable",
    "bot_disable",
    "app_conversation_",
    "sh_room_",
];
/// The number of digits after the point of a timestamp.
const FRACTION_DIGITS: usize = 6;

/// What the lists of the export say about the ids in messages.
#[derive(Default)]
pub(super) struct Names {
    pub users: HashMap<String, String>,
    pub channels: HashMap<String, String>,
    /// The admins and owners of the workspace.
    pub admins: HashSet<String>,
    /// The addresses of the files that are in the archive.
    pub uploads: HashMap<String, String>,
}

impl Names {
    pub fn markup(&self) -> Markup<'_> {
        Markup::Slack {
            users: &self.users,
            channels: &self.channels,
        }
    }
}

/// Converts an entry of a channel's file, or counts why it is no message.
pub(super) fn message(
    post: &Value,
    conversation: &str,
    names: &mut Names,
    entry: &mut Entry<'_>,
) -> io::Result<()> {
    let subtype = post["subtype"].as_str().unwrap_or_default();
    match subtype {
        // Canvases and lists.
        _ if post["ts"].is_null() && post["type"] != "message" => {
            return entry.skip(Omission::NoMessage);
        }
        "message_changed" => return entry.skip(Omission::Edit),
        "message_deleted" | "tombstone" => return entry.skip(Omission::DeletedMessage),
        _ if SYSTEM_SUBTYPES.iter().any(|kind| subtype.starts_with(kind)) => {
            return entry.skip(Omission::SystemMessage);
        }
        // Only an explicit `null`. Without the field, the message may still have blocks or files.
        _ if post.get("text") == Some(&Value::Null) => return entry.skip(Omission::NoText),
        _ => {}
    }

    let Some(sender) = first_text([
        &post["user"],
        &post["comment"]["user"],
        &post["bot_id"],
        &post["file"]["user"],
        &post["username"],
    ]) else {
        return entry.skip(Omission::NoSender);
    };
    let Some(at_us) = microseconds(&post["ts"]) else {
        return entry.skip(Omission::NoTime);
    };

    // Bots and users of other organizations are not in the list of users.
    if !names.users.contains_key(&sender)
        && let Some(name) = first_text([
            &post["user_profile"]["real_name"],
            &post["bot_profile"]["name"],
            &post["username"],
        ])
    {
        names.users.insert(sender.clone(), name.clone());
        let mut user = User::named(sender.clone(), name);
        user.profile.get_or_insert_default().avatar_url = first_text([
            &post["user_profile"]["image_72"],
            &post["bot_profile"]["icons"]["image_72"],
        ]);
        entry.sink.push(Item::User(user))?;
    }

    let content = content(post, names, entry);
    if content::is_empty(&content) {
        return entry.skip(Omission::NoText);
    }

    // `thread_ts` names the root, the message that the thread replies to. A root names itself, and
    // 0 names none. A reply that was also sent to the channel is stored only in its thread.
    let root = microseconds(&post["thread_ts"]).filter(|root| ![0, at_us].contains(root));
    let is_pinned = !entry.list(post, "pinned_to").is_empty();
    let mut message = Message {
        conversation: conversation.to_owned(),
        id: message_id(at_us),
        sender,
        sent_at_ms: at_us / 1_000,
        fraction_us: (at_us % 1_000) as u32,
        root: root.map(message_id),
        root_at_us: root.map(i64::unsigned_abs),
        content,
        is_pinned,
        pinned_by: text(&post["pinned_info"]["pinned_by"]).unwrap_or_default(),
        pinned_at_ms: exact_ms(&post["pinned_info"]["pinned_ts"]).unwrap_or_default(),
        ..Message::default()
    };
    if !post["edited"].is_null() {
        message.edited_at_ms = microseconds(&post["edited"]["ts"]).unwrap_or(at_us) / 1_000;
    }

    for reaction in entry.list(post, "reactions") {
        let Some(name) = text(&reaction["name"]) else {
            entry.omit_part(Omission::UnreadablePart, "reactions");
            continue;
        };
        // `users` may lack some of those whom `count` includes. The export has no times, hence 0.
        let (emoji, users) = (entry.reaction(&name), entry.ids(reaction, "users"));
        entry.omit_reactors(&emoji, &reaction["count"], users.len());
        users
            .into_iter()
            .for_each(|user| message.react(&emoji, user, 0));
    }
    entry.sink.push(Item::Message(Box::new(message)))
}

fn content(post: &Value, names: &Names, entry: &mut Entry<'_>) -> v1::Content {
    let mut marked = text(&post["comment"]["comment"]).unwrap_or_else(|| entry.text(post, "text"));
    merge_blocks(&mut marked, post, entry);
    let previews = append_cards(&mut marked, post, entry);
    let mut content = names.markup().content(&marked);
    // An app may have another name in each message.
    if let Some(name) = text(&post["username"]).filter(|_| !post["bot_id"].is_null()) {
        content.attributes.insert("author".to_owned(), name);
    }
    // Until 2018 a message had at most one file.
    let single = Some(&post["file"]).filter(|file| file.is_object() && post["files"].is_null());
    for file in entry.list(post, "files").iter().chain(single) {
        let name = first_text([&file["name"], &file["title"], &file["id"]]).unwrap_or_default();
        // A copy in the archive wins. Without one, the attachment keeps its address at Slack.
        let upload = file["id"].as_str().and_then(|id| names.uploads.get(id));
        let linked = first_text([&file["url_private"], &file["external_url"]]);
        let Some(url) = upload.cloned().or(linked) else {
            let what = if file["mode"] == "tombstone" {
                Omission::FileDeleted
            } else {
                Omission::FileNotExported
            };
            entry.omit_part(what, &name);
            continue;
        };
        if upload.is_none() {
            entry.omit_part(Omission::FileLinked, &name);
        }
        let number = |field: &str| integer(&file[field]).unwrap_or(0_u32);
        let media = v1::Media {
            url,
            name,
            mime_type: text(&file["mimetype"]).unwrap_or_default(),
            size_bytes: integer(&file["size"]).unwrap_or_default(),
            ..Default::default()
        };
        let size = (number("original_w"), number("original_h"));
        let attachment = content::file(media, size, number("duration_ms"));
        content.attachments.push(attachment);
    }
    content.attachments.extend(previews);
    content
}

/// Adds the words of a message's blocks to its text. Counts buttons, pictures, and blocks without words.
fn merge_blocks(marked: &mut String, post: &Value, entry: &mut Entry<'_>) {
    let blocks = entry.list(post, "blocks");
    // Rich text repeats the text. With other blocks, the text is only a summary for notifications.
    if !marked.is_empty() && blocks.iter().all(|block| block["type"] == "rich_text") {
        return;
    }
    let mut words = String::new();
    for block in blocks {
        let length = words.len();
        append_blocks(&mut words, block);
        let is_lost = words.len() == length && block["type"] != "divider";
        let has_media = matches!(block["type"].as_str(), Some("image" | "video"));
        if is_lost || has_media || !block["accessory"].is_null() {
            entry.omit_part(Omission::UnsupportedPart, "blocks");
        }
    }
    let words = words.trim_end();
    // If one of the two texts contains the other, only the longer one stays.
    if words.contains(marked.as_str()) {
        words.clone_into(marked);
    } else if !marked.contains(words) {
        *marked = format!("{marked}\n{words}");
    }
}

/// Appends the words of Block Kit elements, in Slack's markup. The JSON parser limits their depth.
fn append_blocks(marked: &mut String, block: &Value) {
    let field = |name: &str| block[name].as_str().unwrap_or_default();
    match (block, field("type")) {
        (Value::Array(blocks), _) => blocks.iter().for_each(|block| append_blocks(marked, block)),
        (Value::String(words), _) => marked.push_str(words),
        (_, "user") => marked.push_str(&format!("<@{}>", field("user_id"))),
        (_, "channel") => marked.push_str(&format!("<#{}>", field("channel_id"))),
        (_, "broadcast") => marked.push_str(&format!("<!{}>", field("range"))),
        (_, "emoji") => marked.push_str(&format!(":{}:", field("name"))),
        (_, "link") => marked.push_str(&format!("<{}|{}>", field("url"), field("text"))),
        (_, "text" | "raw_text") => {
            marked.push_str(&field("text").replace('&', "&amp;").replace('<', "&lt;"));
        }
        (_, "raw_number") => marked.extend(first_text([&block["text"], &block["value"]])),
        (_, "date") => marked.push_str(field("fallback")),
        // Controls and files have no form in a text.
        (_, "actions" | "button" | "input" | "file") => {}
        (Value::Object(_), _) => {
            for (name, part) in parts(block) {
                match (name, part) {
                    ("accessory", _) => {}
                    ("rows", Value::Array(rows)) => {
                        rows.iter().for_each(|row| append_row(marked, row))
                    }
                    _ => append_blocks(marked, part),
                }
                if !marked.is_empty() && !marked.ends_with('\n') {
                    marked.push('\n');
                }
            }
        }
        _ => {}
    }
}

/// Appends the row of a table as a line.
fn append_row(marked: &mut String, row: &Value) {
    let cells = row
        .as_array()
        .map_or(std::slice::from_ref(row), Vec::as_slice);
    marked.push_str(&Vec::from_iter(cells.iter().map(words_of)).join(" | "));
    marked.push('\n');
}

/// Returns the words of blocks.
pub(crate) fn words_of(blocks: &Value) -> String {
    let mut words = String::new();
    append_blocks(&mut words, blocks);
    words.trim_end().to_owned()
}

/// Appends the words of the `attachments` of apps and of shared messages. Returns the previews of
/// links.
pub(crate) fn append_cards(
    words: &mut String,
    post: &Value,
    entry: &mut Entry<'_>,
) -> Vec<v1::Attachment> {
    let mut previews = Vec::new();
    for card in entry.list(post, "attachments") {
        let mut lines = vec![joined(
            card,
            &["pretext", "author_name", "title", "title_link", "text"],
            "\n",
        )];
        let fields = entry.list(card, "fields").iter();
        lines.extend(fields.map(|field| joined(field, &["title", "value"], ": ")));
        lines.push(words_of(&card["blocks"]));
        lines.retain(|line| !line.is_empty());
        if lines.is_empty() {
            lines.extend(text(&card["fallback"]));
        }
        lines.extend(text(&card["footer"]));
        let link = first_text([&card["original_url"], &card["from_url"]]);
        // A card with a link is Slack's preview of that link. A shared message has a link, too, but
        // its words belong to this message.
        if let Some(url) = link.filter(|_| card["is_share"] != true) {
            previews.push(preview(card, url));
            continue;
        }
        if lines.is_empty() {
            entry.omit_part(Omission::UnsupportedPart, "attachments");
            continue;
        }
        if !words.is_empty() {
            words.push('\n');
        }
        words.push_str(&lines.join("\n"));
    }
    previews
}

fn preview(card: &Value, url: String) -> v1::Attachment {
    let words = |field: &str| unescaped(&text(&card[field]).unwrap_or_default());
    let image = |kind: &str| {
        let number = |name: &str| integer(&card[format!("{kind}_{name}")]).unwrap_or(0_u32);
        Some(v1::Image {
            media: Some(v1::Media {
                url: text(&card[format!("{kind}_url")])?,
                ..Default::default()
            }),
            width: number("width"),
            height: number("height"),
            preview_url: String::new(),
        })
    };
    let link = v1::LinkPreview {
        url: url.clone(),
        title: words("title"),
        description: words("text"),
        site_name: words("service_name"),
        image: image("image").or_else(|| image("thumb")),
    };
    v1::Attachment {
        fallback: url,
        kind: Some(v1::attachment::Kind::Link(Box::new(link))),
    }
}

/// Converts a timestamp such as `1610000000.000100`: seconds, and a fraction that makes it unique
/// in its channel.
fn microseconds(ts: &Value) -> Option<i64> {
    let ts = text(ts)?;
    let (seconds, fraction) = ts.split_once('.').unwrap_or((&ts, ""));
    // The format pads or cuts the fraction to six digits, so `1.25` becomes `1250000`.
    let digits = format!("{seconds}{fraction:0<FRACTION_DIGITS$.FRACTION_DIGITS$}");
    let is_number = digits.bytes().all(|digit| digit.is_ascii_digit());
    digits.parse().ok().filter(|_| is_number)
}

/// Formats a timestamp as Slack does.
fn message_id(at_us: i64) -> String {
    format!("{}.{:06}", at_us / 1_000_000, at_us % 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_keep_their_fraction() {
        let at_us = microseconds(&"1610000000.1234".into());
        assert_eq!(at_us, Some(1_610_000_000_123_400));
        assert_eq!(microseconds(&"soon".into()), None);
    }
}
