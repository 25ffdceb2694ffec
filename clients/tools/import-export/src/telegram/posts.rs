//! The contents of Telegram's messages.
//!
//! The reader of the export calls [`content`] for each message. Telegram writes a text as a string,
//! or as a list of strings and styled parts. Carillon has one text with styles over ranges:
//!
//! ```text
//! ["Hi ", {"type": "bold", "text": "Bob"}]  ->  "Hi Bob", bold from 3 with length 3
//! ```
//!
//! `entry.omit` and `entry.omit_part` count what is left out, for the import's report.

use std::path::Path;

use carillon_proto::v1;
use carillon_proto::v1::text_style::Style;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::user_id;
use crate::Omission;
use crate::blocks::parts;
use crate::content::{file, style_length};
use crate::entries::{Entry, first_text, integer, joined, text};

/// First character of the text that replaces a file that was not exported.
const NOT_EXPORTED: char = '(';
/// The fields with parts of a message that have no form in Carillon.
const UNSUPPORTED_FIELDS: [&str; 6] = [
    "inline_bot_buttons",
    "invoice_information",
    "giveaway_information",
    "giveaway_results",
    "paid_stars_amount",
    "contact_vcard",
];

/// Converts the content of a message. Polls, lists, contacts and games become text.
pub(super) fn content(post: &Value, entry: &mut Entry<'_>) -> v1::Content {
    let mut words = StyledText::default();
    // `text_entities` repeats `text` as a list of parts, so only one of them is read.
    let has_text = !post["text"].is_null();
    words.append(
        &post[if has_text { "text" } else { "text_entities" }],
        entry,
    );
    words.append_block(&post["rich_message"], entry);
    for (list, title) in [("poll", "question"), ("todo_list", "title")] {
        let list = &post[list];
        if !list.is_null() {
            words.start_line("");
            words.append(&list[title], entry);
        }
        for answer in entry.list(list, "answers") {
            words.start_line("- ");
            words.append(answer.get("text").unwrap_or(answer), entry);
        }
    }
    let contact = ["first_name", "last_name", "phone_number"];
    let contact = joined(&post["contact_information"], &contact, " ");
    let game = joined(post, &["game_title", "game_description", "game_link"], "\n");
    for line in [contact, game].iter().filter(|line| !line.is_empty()) {
        words.start_line(line);
    }

    let mut content = words.content;

    // These fields become attributes of the same name, so that the import does not lose them.
    for field in [
        "forwarded_from",
        "saved_from",
        "author",
        "via_bot",
        "performer",
        "title",
    ] {
        let value = text(&post[field]).map(|value| (field.to_owned(), value));
        content.attributes.extend(value);
    }

    content.attachments.extend(attached_file(post, entry));
    content.attachments.extend(location(post, entry));
    // The import leaves out an empty message, so a text stands for the missing file.
    if crate::content::is_empty(&content) {
        let words = text(&post["sticker_emoji"]).or_else(|| missing_file_text(post));
        content.text = words.unwrap_or_default();
    }

    for field in UNSUPPORTED_FIELDS {
        if !post[field].is_null() {
            entry.omit_part(Omission::UnsupportedPart, field);
        }
    }
    if integer(&post["poll"]["total_voters"]).is_some_and(|voters: u64| voters > 0) {
        entry.omit_part(Omission::UnsupportedPart, "votes");
    }
    content
}

/// Returns the emoji of a reaction, or a name for a custom one.
pub(super) fn reaction(reaction: &Value) -> String {
    if reaction["type"] == "paid" {
        return "⭐".to_owned();
    }
    text(&reaction["emoji"]).unwrap_or_else(|| {
        // A number, or the path of the picture.
        let id = text(&reaction["document_id"]).filter(|id| !id.starts_with(NOT_EXPORTED));
        let name = id
            .as_deref()
            .and_then(|id| Path::new(id).file_stem()?.to_str());
        format!(":{}:", name.unwrap_or("custom_emoji"))
    })
}

/// The text of a message that had only a file which was not exported. Replies and pins need the
/// message.
fn missing_file_text(post: &Value) -> Option<String> {
    let field = ["photo", "file"]
        .into_iter()
        .find(|field| !post[field].is_null())?;
    let name = text(&post["file_name"]).unwrap_or_else(|| field.to_owned());
    Some(format!("[{name} not exported]"))
}

fn attached_file(post: &Value, entry: &mut Entry<'_>) -> Option<v1::Attachment> {
    let path = first_text([&post["photo"], &post["file"]])?;
    if path.starts_with(NOT_EXPORTED) {
        entry.omit(Omission::FileNotExported);
        return None;
    }
    let number = |field: &str| integer(&post[field]).unwrap_or(0_u32);
    let name = path.rsplit('/').next().unwrap_or_default().to_owned();
    let size_bytes = integer(&post["file_size"]).or_else(|| integer(&post["photo_file_size"]));
    let media = v1::Media {
        url: path,
        name: text(&post["file_name"]).unwrap_or(name),
        mime_type: match text(&post["photo"]) {
            Some(_) => "image/jpeg".to_owned(),
            None => text(&post["mime_type"]).unwrap_or_default(),
        },
        size_bytes: size_bytes.unwrap_or_default(),
        ..Default::default()
    };
    let emoji = text(&post["sticker_emoji"]);
    // An animated sticker stays a file, because apps show a sticker's URL as a picture.
    let is_picture = media.mime_type.starts_with("image/") || media.url.ends_with(".webp");
    if post["media_type"] == "sticker" && is_picture {
        return Some(sticker(media.url, emoji));
    }
    let size = (number("width"), number("height"));
    let duration_ms = number("duration_seconds").saturating_mul(1_000);
    Some(v1::Attachment {
        fallback: emoji.unwrap_or_default(),
        ..file(media, size, duration_ms)
    })
}

/// The export names neither the pack nor the sticker. It stores each sticker once, so the path
/// identifies it.
fn sticker(path: String, emoji: Option<String>) -> v1::Attachment {
    let sticker = v1::Sticker {
        pack_id: "telegram".to_owned(),
        sticker_id: format!("{:016x}", xxh3_64(path.as_bytes())),
        url: path,
    };
    v1::Attachment {
        fallback: emoji.unwrap_or_else(|| "Sticker".to_owned()),
        kind: Some(v1::attachment::Kind::Sticker(sticker)),
    }
}

fn location(post: &Value, entry: &mut Entry<'_>) -> Option<v1::Attachment> {
    let point = post.get("location_information")?;
    let degrees = |field: &str| text(&point[field])?.parse::<f64>().ok();
    let (Some(latitude), Some(longitude)) = (degrees("latitude"), degrees("longitude")) else {
        entry.omit_part(Omission::UnreadablePart, "location_information");
        return None;
    };
    let location = v1::Location {
        latitude,
        longitude,
        name: entry.text(post, "place_name"),
        address: entry.text(post, "address"),
    };
    Some(v1::Attachment {
        fallback: format!("Location: {latitude}, {longitude}"),
        kind: Some(v1::attachment::Kind::Location(Box::new(location))),
    })
}

/// Builds a text, and a style for each styled part of it.
#[derive(Default)]
struct StyledText {
    content: v1::Content,
    /// The length of the text in UTF-16 code units, in which styles count.
    length: u32,
    /// What precedes the next block instead of a line break, such as the start of a list item.
    separator: Option<&'static str>,
}

impl StyledText {
    fn push(&mut self, words: &str) {
        self.content.text.push_str(words);
        self.length = self.length.saturating_add(style_length(words));
    }

    fn start_line(&mut self, words: &str) {
        if self.length > 0 {
            self.push("\n");
        }
        self.push(words);
    }

    /// Appends the blocks of a rich message, each as a line. Counts their pictures and files.
    fn append_block(&mut self, block: &Value, entry: &mut Entry<'_>) {
        if !block["photo"].is_null() || !block["file"].is_null() {
            entry.omit_part(Omission::UnsupportedPart, "rich_message");
        }
        match block {
            Value::Array(all) => all.iter().for_each(|one| self.append_block(one, entry)),
            Value::String(_) => self.append_line(block, entry),
            _ => {}
        }
        // `parts` returns the fields that may have words, in the order of reading. The `items` of a
        // list become lines, and the `cells` of a table's row share one.
        for (name, part) in parts(block) {
            match (name, part) {
                // The block itself may have a style.
                ("text", _) => self.append_line(block, entry),
                ("items" | "cells", Value::Array(items)) => {
                    for (index, item) in items.iter().enumerate() {
                        self.separator = Some(match (name, index) {
                            ("items", _) => "\n- ",
                            (_, 0) => "\n",
                            _ => " | ",
                        });
                        self.append_block(item, entry);
                    }
                    self.separator = None;
                }
                _ => self.append_block(part, entry),
            }
        }
    }

    fn append_line(&mut self, words: &Value, entry: &mut Entry<'_>) {
        let separator = self.separator.take().unwrap_or("\n");
        self.push(if self.length == 0 {
            separator.trim_start()
        } else {
            separator
        });
        self.append(words, entry);
    }

    /// Appends a string, a part with a style, or a list of both. Telegram may write any text in
    /// each of these forms. The JSON parser limits their depth.
    fn append(&mut self, words: &Value, entry: &mut Entry<'_>) {
        match words {
            Value::Null => {}
            Value::String(words) => self.push(words),
            Value::Number(number) => self.push(&number.to_string()),
            Value::Array(parts) => parts.iter().for_each(|part| self.append(part, entry)),
            Value::Object(part) if part.contains_key("text") => {
                let start = self.length;
                self.append(&words["text"], entry);
                let length = self.length - start;
                let Some(style) = style(words).filter(|_| length > 0) else {
                    return;
                };
                if let Style::UserId(user) = &style {
                    self.content.mentioned_user_ids.push(user.clone());
                }
                self.content.styles.push(v1::TextStyle {
                    start,
                    length,
                    style: Some(style),
                });
            }
            Value::Object(_) if parts(words).next().is_some() => {
                parts(words).for_each(|(_, part)| self.append(part, entry));
            }
            Value::Object(_) | Value::Bool(_) => entry.omit_part(Omission::UnreadablePart, "text"),
        }
    }
}

/// Returns the style of a part of a text, or `None` if Carillon has none like it.
fn style(part: &Value) -> Option<Style> {
    let emphasis = match part["type"].as_str()? {
        "bold" => v1::Emphasis::Bold,
        "italic" => v1::Emphasis::Italic,
        "underline" => v1::Emphasis::Underline,
        "strikethrough" => v1::Emphasis::Strikethrough,
        "code" => v1::Emphasis::Code,
        "spoiler" => v1::Emphasis::Spoiler,
        "blockquote" => v1::Emphasis::Quote,
        "pre" => {
            return Some(Style::CodeLanguage(
                text(&part["language"]).unwrap_or_default(),
            ));
        }
        "link" => {
            let url = text(&part["text"])?;
            let scheme = url.split_once("://").map(|(scheme, _)| scheme);
            // In `example.com/?to=https://x`, the text before `://` is no scheme.
            let has_scheme = scheme.is_some_and(|scheme| !scheme.contains(['.', '/']));
            let prefix = if has_scheme { "" } else { "https://" };
            return Some(Style::LinkUrl(format!("{prefix}{url}")));
        }
        "email" => return Some(Style::LinkUrl(format!("mailto:{}", text(&part["text"])?))),
        "phone" => {
            let number = text(&part["text"])?.replace(' ', "");
            return Some(Style::LinkUrl(format!("tel:{number}")));
        }
        "text_link" => return text(&part["href"]).map(Style::LinkUrl),
        // Any other part is a mention if it has a `user_id`. Otherwise it has no style.
        _ => return Some(Style::UserId(user_id(&text(&part["user_id"])?))),
    };
    Some(Style::Emphasis(emphasis.into()))
}
