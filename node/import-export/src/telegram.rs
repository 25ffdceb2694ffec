//! The export of Telegram Desktop: a JSON object with all chats, or with a single chat.
//!
//! The file can have several gigabytes, so messages are processed while the file is being read.

use std::collections::HashSet;
use std::fmt;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;

use carillon_proto::v1;
use carillon_proto::v1::text_style::Style;
use serde::Deserialize;
use serde::de::{
    DeserializeSeed, Deserializer, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor,
};

use crate::content::{file, style_length};
use crate::{Conversation, Item, ItemSink, Kind, Message, ReadError, User, direct, id_of};

/// The kind of the chat with a user's notes to themselves. Its id is that of the user.
const SAVED_MESSAGES: &str = "saved_messages";
/// First character of the text that replaces a file that was not exported.
const NOT_EXPORTED: char = '(';
/// The limits of a style in the protocol.
const LINK_BYTES_MAX: usize = 2_048;
const LANGUAGE_BYTES_MAX: usize = 64;

/// The fields of a chat that were read so far.
#[derive(Clone, Debug, Default)]
struct Chat {
    id: i64,
    kind: String,
    name: String,
}

#[derive(Deserialize)]
struct Me {
    user_id: i64,
    #[serde(default)]
    first_name: String,
    #[serde(default)]
    last_name: String,
}

#[derive(Deserialize)]
struct Post {
    id: i64,
    r#type: String,
    date_unixtime: Option<String>,
    from: Option<String>,
    from_id: Option<String>,
    text: Option<Words>,
    reply_to_message_id: Option<i64>,
    reply_to_peer_id: Option<IgnoredAny>,
    file: Option<String>,
    file_name: Option<String>,
    photo: Option<String>,
    mime_type: Option<String>,
    #[serde(alias = "photo_file_size")]
    file_size: Option<u64>,
    width: Option<u32>,
    height: Option<u32>,
    forwarded_from: Option<String>,
    location_information: Option<Location>,
    contact_information: Option<Contact>,
    poll: Option<Poll>,
}

/// A text, either plain or in parts.
#[derive(Deserialize)]
#[serde(untagged)]
enum Words {
    Plain(String),
    Parts(Vec<Part>),
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Part {
    Plain(String),
    Formatted(Entity),
}

/// A part of a text with a style.
#[derive(Deserialize)]
struct Entity {
    #[serde(default)]
    r#type: String,
    text: String,
    href: Option<String>,
    language: Option<String>,
    user_id: Option<i64>,
}

impl Entity {
    /// Returns the style, or `None` if Carillon has none like it.
    fn style(self) -> Option<Style> {
        let emphasis = match self.r#type.as_str() {
            "bold" => v1::Emphasis::Bold,
            "italic" => v1::Emphasis::Italic,
            "underline" => v1::Emphasis::Underline,
            "strikethrough" => v1::Emphasis::Strikethrough,
            "code" => v1::Emphasis::Code,
            "spoiler" => v1::Emphasis::Spoiler,
            "blockquote" => v1::Emphasis::Quote,
            "pre" => {
                let language = self
                    .language
                    .filter(|name| name.len() <= LANGUAGE_BYTES_MAX);
                return Some(Style::CodeLanguage(language.unwrap_or_default()));
            }
            "text_link" => {
                let url = self
                    .href
                    .filter(|url| (1..=LINK_BYTES_MAX).contains(&url.len()));
                return url.map(Style::LinkUrl);
            }
            _ => return self.user_id.map(|id| Style::UserId(format!("user{id}"))),
        };
        Some(Style::Emphasis(emphasis.into()))
    }
}

#[derive(Deserialize)]
struct Location {
    latitude: f64,
    longitude: f64,
}

#[derive(Deserialize)]
struct Contact {
    #[serde(default)]
    first_name: String,
    #[serde(default)]
    last_name: String,
    #[serde(default)]
    phone_number: String,
}

#[derive(Deserialize)]
struct Poll {
    question: String,
    answers: Vec<Answer>,
}

#[derive(Deserialize)]
struct Answer {
    text: String,
}

/// An item of the file.
enum Element<'a> {
    Me(Me),
    Message(&'a Chat, Box<Post>),
}

type ElementCallback<'a> = dyn FnMut(Element<'_>) -> io::Result<()> + 'a;

pub(crate) fn read(file: &Path, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    let mut me = None;
    // An export of a single chat does not tell who created it. In a direct chat, it is the sender
    // who is not the other user.
    let scouted = each(file, &mut |element| {
        match element {
            Element::Me(person) => me = Some(person.user_id.to_string()),
            Element::Message(chat, _) if me.is_none() && chat.kind == SAVED_MESSAGES => {
                me = Some(chat.id.to_string());
            }
            Element::Message(chat, post) if me.is_none() && is_direct(chat) => {
                let from = post
                    .from_id
                    .as_deref()
                    .and_then(|id| id.strip_prefix("user"));
                let other = chat.id.to_string();
                me = from.filter(|id| *id != other).map(str::to_owned);
            }
            Element::Message(..) => {}
        }
        match me {
            // The id is known, so the rest of the file, which may be large, need not be read.
            Some(_) => Err(io::ErrorKind::Interrupted.into()),
            None => Ok(()),
        }
    });
    if me.is_none() {
        scouted?;
    }
    let me = format!("user{}", me.as_deref().unwrap_or("-me"));
    let (mut known, mut people) = (HashSet::new(), HashSet::new());
    each(file, &mut |element| match element {
        Element::Me(person) => sink.push(Item::User(User {
            id: me.clone(),
            name: format!("{} {}", person.first_name, person.last_name)
                .trim()
                .to_owned(),
        })),
        Element::Message(chat, post) => {
            let id = match chat.kind.as_str() {
                SAVED_MESSAGES => direct(&me, &me),
                _ if is_direct(chat) => direct(&me, &format!("user{}", chat.id)),
                _ => Some(format!("chat{}", chat.id)),
            };
            let Some(id) = id else {
                sink.skip("messages of users with invalid ids");
                return Ok(());
            };
            if known.insert(chat.id) {
                sink.push(Item::Conversation(conversation(chat, &id, &me)))?;
            }
            message(&id, *post, &mut people, sink)
        }
    })
}

fn is_direct(chat: &Chat) -> bool {
    matches!(chat.kind.as_str(), "personal_chat" | "bot_chat")
}

fn conversation(chat: &Chat, id: &str, me: &str) -> Conversation {
    let other = format!("user{}", chat.id);
    let (kind, members) = match chat.kind.as_str() {
        SAVED_MESSAGES => (Kind::Direct, vec![me.to_owned()]),
        _ if is_direct(chat) => (Kind::Direct, vec![me.to_owned(), other]),
        kind if kind.ends_with("_channel") => (Kind::Channel, Vec::new()),
        _ => (Kind::Group, Vec::new()),
    };
    Conversation {
        id: id.to_owned(),
        kind,
        name: match kind {
            Kind::Direct => String::new(),
            _ => chat.name.clone(),
        },
        members,
    }
}

fn message(
    conversation: &str,
    post: Post,
    people: &mut HashSet<String>,
    sink: &mut dyn ItemSink,
) -> io::Result<()> {
    if post.r#type != "message" {
        sink.skip("system messages, such as joins");
        return Ok(());
    }
    let (Some(from_id), Some(at)) = (&post.from_id, &post.date_unixtime) else {
        sink.skip("messages without a sender or a time, as old versions export them");
        return Ok(());
    };
    let Ok(at_s) = at.parse::<i64>() else {
        sink.skip("messages without a sender or a time, as old versions export them");
        return Ok(());
    };
    let sender = id_of(from_id);
    if people.insert(sender.clone()) {
        sink.push(Item::User(User {
            id: sender.clone(),
            name: post.from.clone().unwrap_or_default(),
        }))?;
    }
    let (id, reply_to) = (post.id, post.reply_to_message_id);
    let reply_to = reply_to.filter(|_| post.reply_to_peer_id.is_none());
    let Some(content) = content(post, sink) else {
        sink.skip("messages without text");
        return Ok(());
    };
    sink.push(Item::Message(Box::new(Message {
        conversation: conversation.to_owned(),
        id: id.to_string(),
        sender,
        sent_at_ms: at_s.saturating_mul(1_000),
        reply_to: reply_to.map(|id| id.to_string()),
        content,
    })))
}

/// Converts a text with its styles and mentions.
fn styled(parts: Vec<Part>) -> v1::Content {
    let mut content = v1::Content::default();
    let mut start = 0_u32;
    for part in parts {
        let (Part::Plain(text) | Part::Formatted(Entity { text, .. })) = &part;
        content.text.push_str(text);
        let length = style_length(text);
        if let Part::Formatted(entity) = part
            && let Some(style) = entity.style().filter(|_| length > 0)
        {
            if let Style::UserId(user) = &style {
                content.mentioned_user_ids.push(user.clone());
            }
            content.styles.push(v1::TextStyle {
                start,
                length,
                style: Some(style),
            });
        }
        start = start.saturating_add(length);
    }
    content
}

fn content(post: Post, sink: &mut dyn ItemSink) -> Option<v1::Content> {
    let mut content = if let Some(contact) = post.contact_information {
        let parts = [contact.first_name, contact.last_name, contact.phone_number];
        v1::Content::plain(parts.join(" ").trim())
    } else if let Some(poll) = post.poll {
        let answers = poll.answers.into_iter().map(|answer| answer.text);
        let lines: Vec<String> = std::iter::once(poll.question).chain(answers).collect();
        v1::Content::plain(lines.join("\n- "))
    } else {
        match post.text {
            None => v1::Content::default(),
            Some(Words::Plain(words)) => v1::Content::plain(words),
            Some(Words::Parts(parts)) => styled(parts),
        }
    };
    if let Some(from) = post.forwarded_from {
        content.attributes.insert("forwarded_from".to_owned(), from);
    }
    let path = post.photo.as_ref().or(post.file.as_ref());
    let is_there = |path: &&String| !path.starts_with(NOT_EXPORTED);
    if let Some(path) = path.filter(is_there) {
        let name = path.rsplit('/').next().unwrap_or_default();
        let mime_type = match post.photo {
            Some(_) => "image/jpeg".to_owned(),
            None => post.mime_type.unwrap_or_default(),
        };
        let media = v1::Media {
            url: path.clone(),
            name: post.file_name.unwrap_or_else(|| name.to_owned()),
            mime_type,
            size_bytes: post.file_size.unwrap_or_default(),
            ..Default::default()
        };
        let size = (
            post.width.unwrap_or_default(),
            post.height.unwrap_or_default(),
        );
        content.attachments.push(file(media, size));
    } else if path.is_some() {
        sink.skip("files that were not exported");
    }
    if let Some(Location {
        latitude,
        longitude,
    }) = post.location_information
    {
        let location = v1::Location {
            latitude,
            longitude,
            ..Default::default()
        };
        content.attachments.push(v1::Attachment {
            fallback: format!("Location: {latitude}, {longitude}"),
            kind: Some(v1::attachment::Kind::Location(Box::new(location))),
        });
    }
    (!content.text.is_empty() || !content.attachments.is_empty()).then_some(content)
}

/// Reads the whole file and calls `on_element` for each item.
fn each(file: &Path, on_element: &mut ElementCallback<'_>) -> Result<(), ReadError> {
    let mut reader = serde_json::Deserializer::from_reader(BufReader::new(File::open(file)?));
    let read = Object(on_element).deserialize(&mut reader);
    read.map_err(|source| ReadError::Json {
        location: "the export".to_owned(),
        source,
    })
}

/// The whole export, or a single chat.
struct Object<'a, 'b>(&'a mut ElementCallback<'b>);
/// An object with a `list` of chats.
struct Chats<'a, 'b>(&'a mut ElementCallback<'b>);
/// A list of chats.
struct List<'a, 'b>(&'a mut ElementCallback<'b>);
/// The messages of a chat.
struct Messages<'a, 'b>(&'a mut ElementCallback<'b>, &'a Chat);

macro_rules! seed {
    ($name:ident, $form:ident) => {
        impl<'de> DeserializeSeed<'de> for $name<'_, '_> {
            type Value = ();

            fn deserialize<D: Deserializer<'de>>(self, reader: D) -> Result<(), D::Error> {
                reader.$form(self)
            }
        }
    };
}

seed!(Object, deserialize_map);
seed!(Chats, deserialize_map);
seed!(List, deserialize_seq);
seed!(Messages, deserialize_seq);

impl<'de> Visitor<'de> for Object<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an export of Telegram Desktop")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut chat = Chat::default();
        while let Some(key) = map.next_key::<String>()? {
            match key.as_str() {
                "id" => chat.id = map.next_value()?,
                "type" => chat.kind = map.next_value()?,
                "name" => chat.name = map.next_value::<Option<String>>()?.unwrap_or_default(),
                "personal_information" => {
                    let me = map.next_value()?;
                    (self.0)(Element::Me(me)).map_err(A::Error::custom)?;
                }
                "chats" | "left_chats" => map.next_value_seed(Chats(self.0))?,
                "messages" if chat.kind.is_empty() => {
                    return Err(A::Error::custom("a chat has its messages before its type"));
                }
                "messages" => map.next_value_seed(Messages(self.0, &chat))?,
                _ => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for Chats<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("chats")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(key) = map.next_key::<String>()? {
            match key.as_str() {
                "list" => map.next_value_seed(List(self.0))?,
                _ => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for List<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a list of chats")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut chats: A) -> Result<(), A::Error> {
        while chats.next_element_seed(Object(self.0))?.is_some() {}
        Ok(())
    }
}

impl<'de> Visitor<'de> for Messages<'_, '_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a list of messages")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut messages: A) -> Result<(), A::Error> {
        while let Some(post) = messages.next_element()? {
            (self.0)(Element::Message(self.1, post)).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}
