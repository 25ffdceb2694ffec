//! The export of Telegram Desktop: a JSON object with all chats, or with a single chat.
//! <https://core.telegram.org/import-export>
//!
//! The file can have several gigabytes, and its fields may have any order. So a first pass finds
//! the chats and the exporter, and a second one converts the messages while it reads them.
//!
//! The exporter is the user who has made the export. The id of a direct conversation has both its
//! users, but the file's chat names only the other one. So the exporter must be known first.
//!
//! For `carillon import`, [`read`] passes the items to an [`ItemSink`], which checks limits and
//! sorts. `omit` and `skip` count what is left out, for the import's report.

mod posts;

use std::collections::{BTreeMap, HashSet};
use std::io::{self, BufRead, Seek};

use carillon_proto::v1;
use jiff::tz::TimeZone;
use serde_json::Value;

use crate::entries::{Entry, Scanner, integer, joined, text};
use crate::ids::{direct, group_id, similar_id};
use crate::times::{exact_ms, local_ms};
use crate::{Conversation, Item, ItemSink, Kind, Message, Omission, Pin, ReadError, User, content};

/// The kind of the chat with a user's notes to themselves. Its id is that of the user.
const SAVED_MESSAGES: &str = "saved_messages";
/// The id of an exporter who wrote nothing in the only chat of the file.
const UNKNOWN_EXPORTER: &str = "user-me";
/// Exports of 2020 add this to the ids of users, except in `personal_information`.
const OLD_USER_OFFSET: i64 = 1 << 32;
/// Local time goes back by this at the end of summer time, in milliseconds.
const SUMMER_TIME_MS: i64 = 3_600_000;
const DAY_MS: i64 = 86_400_000;

/// A chat without its messages.
#[derive(Default)]
struct Chat {
    id: Option<String>,
    kind: String,
    name: String,
    /// The position of the first message in the file.
    messages_offset: Option<u64>,
    /// Whether the exporter has left the chat, and so is no member.
    is_left: bool,
}

impl Chat {
    fn is_direct(&self) -> bool {
        let kinds = ["personal_chat", "bot_chat", "replies", "verification_codes"];
        kinds.contains(&self.kind.as_str())
    }

    /// The other user of a direct chat. The first exports had names, but no ids.
    fn user(&self) -> String {
        let id = self.id.as_deref();
        id.map_or_else(|| similar_id(&self.name), user_id)
    }
}

/// Writes the id of a user as newer exports do.
fn user_id(id: &str) -> String {
    match id.parse::<i64>() {
        Ok(number) => format!("user{number}"),
        Err(_) => id.to_owned(),
    }
}

/// The result of the first pass.
#[derive(Default)]
struct Outline {
    /// `personal_information`: the exporter.
    exporter: Value,
    chats: Vec<Chat>,
    /// Whether the file has a list of chats. Even an empty one proves the format.
    has_chat_list: bool,
}

impl Outline {
    /// Reads the rest of an object: the whole export if `list` is `None`, otherwise a chat in that
    /// list.
    fn object<R: BufRead>(
        &mut self,
        scanner: &mut Scanner<R>,
        list: Option<&str>,
        sink: &mut dyn ItemSink,
    ) {
        let mut chat = Chat {
            is_left: list == Some("left_chats"),
            ..Chat::default()
        };
        while let Some(key) = next_key(scanner, sink) {
            match key.as_str() {
                "id" => chat.id = text(&scanner.value()),
                "type" => chat.kind = text(&scanner.value()).unwrap_or_default(),
                "name" => chat.name = text(&scanner.value()).unwrap_or_default(),
                "messages" if scanner.enter(b'[') => {
                    chat.messages_offset = Some(scanner.offset());
                    while scanner.has_element(b']') {
                        scanner.skip();
                    }
                }
                "personal_information" => self.exporter = scanner.value(),
                "chats" | "left_chats" if list.is_none() && scanner.enter(b'{') => {
                    self.has_chat_list = true;
                    self.chat_list(scanner, &key, sink);
                }
                _ => skip_field(scanner, &key, sink),
            }
        }
        // In the export of a single chat, the outermost object is that chat.
        if list.is_some() || chat.messages_offset.is_some() {
            self.chats.push(chat);
        }
    }

    /// Reads the rest of an object with a `list` of chats.
    fn chat_list<R: BufRead>(
        &mut self,
        scanner: &mut Scanner<R>,
        list: &str,
        sink: &mut dyn ItemSink,
    ) {
        while let Some(key) = next_key(scanner, sink) {
            if key != "list" || !scanner.enter(b'[') {
                skip_field(scanner, &key, sink);
                continue;
            }
            while scanner.has_element(b']') {
                if scanner.enter(b'{') {
                    self.object(scanner, Some(list), sink);
                } else {
                    let location = format!("{list}, byte {}", scanner.offset());
                    sink.omit(Omission::UnreadableEntry, &location);
                    scanner.skip();
                }
            }
        }
    }

    /// Gives direct chats the ids that their other users have as senders. Some exports of 2020 add
    /// [`OLD_USER_OFFSET`] only to the id of the chat.
    fn match_senders<R: BufRead + Seek>(&mut self, scanner: &mut Scanner<R>) -> io::Result<()> {
        for chat in self.chats.iter_mut().filter(|chat| chat.is_direct()) {
            let id = chat.id.as_deref().and_then(|id| id.parse::<i64>().ok());
            let id = id.filter(|id| *id > OLD_USER_OFFSET);
            let (Some(id), Some(offset)) = (id, chat.messages_offset) else {
                continue;
            };
            scanner.seek(offset)?;
            // A real id may be this large, too. Only a sender with the smaller id shows the offset.
            let ids = [id, id - OLD_USER_OFFSET].map(|id| id.to_string());
            while scanner.has_element(b']') {
                let sender = sender(&scanner.value());
                if let Some(id) = ids.iter().find(|id| sender == Some(user_id(id))) {
                    chat.id = Some(id.clone());
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the id of the exporter, if the file shows it.
    fn exporter_id<R: BufRead + Seek>(
        &self,
        scanner: &mut Scanner<R>,
    ) -> io::Result<Option<String>> {
        let notes = self.chats.iter().find(|chat| chat.kind == SAVED_MESSAGES);
        let id = text(&self.exporter["user_id"]).or_else(|| notes?.id.clone());
        if let Some(id) = id {
            return Ok(Some(user_id(&id)));
        }

        // In a direct chat, the exporter is the sender who is not the other user.
        for chat in self.chats.iter().filter(|chat| chat.is_direct()) {
            let Some(offset) = chat.messages_offset else {
                continue;
            };
            scanner.seek(offset)?;
            let other = chat.user();
            while scanner.has_element(b']') {
                if let Some(sender) = sender(&scanner.value()).filter(|id| *id != other) {
                    return Ok(Some(sender));
                }
            }
        }
        Ok(None)
    }
}

/// Returns the next key of an object, or `None` at its end.
fn next_key<R: BufRead>(scanner: &mut Scanner<R>, sink: &mut dyn ItemSink) -> Option<String> {
    while scanner.has_element(b'}') {
        let offset = scanner.offset();
        match scanner.value() {
            Value::String(key) => return Some(key),
            _ => sink.omit(Omission::UnreadableEntry, &format!("byte {offset}")),
        }
    }
    None
}

/// Skips the value of a field, such as the contacts or the stories.
fn skip_field<R: BufRead>(scanner: &mut Scanner<R>, key: &str, sink: &mut dyn ItemSink) {
    let location = format!("byte {}: {key}", scanner.offset());
    match key {
        // Telegram's explanation of the section.
        "about" => {}
        // These fields come here only with a value of the wrong type, or in the wrong place.
        "chats" | "left_chats" | "list" | "messages" => {
            sink.omit(Omission::UnreadablePart, &location);
        }
        _ => sink.omit(Omission::OtherData, &location),
    }
    scanner.skip();
}

pub(crate) fn read(input: impl BufRead + Seek, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    let mut scanner = Scanner::new(input);
    let mut outline = Outline::default();
    if scanner.enter(b'{') {
        outline.object(&mut scanner, None, sink);
    }
    if scanner.is_truncated() || scanner.peek().is_some() {
        sink.omit(Omission::DamagedRest, &format!("byte {}", scanner.offset()));
    }
    scanner.check()?;

    if outline.chats.is_empty() && !outline.has_chat_list {
        return Err(ReadError::WrongFormat {
            expected: "result.json of Telegram Desktop",
            why: "it has neither chats nor messages".to_owned(),
        });
    }

    outline.match_senders(&mut scanner)?;
    let exporter = outline.exporter_id(&mut scanner)?;
    let name = joined(&outline.exporter, &["first_name", "last_name"], " ");
    let old_id = integer::<i64>(&outline.exporter["user_id"]);
    let old_id = old_id.and_then(|id| id.checked_add(OLD_USER_OFFSET));
    let mut converter = Converter {
        exporter_aliases: [
            old_id.map(|id| format!("user{id}")),
            Some(similar_id(&name)),
        ],
        exporter,
        named: HashSet::new(),
        zone: TimeZone::system(),
        previous_ms: 0,
        joined: BTreeMap::new(),
    };

    if let Some(exporter) = converter.exporter.clone().filter(|_| !name.is_empty()) {
        converter.named.insert(exporter.clone());
        let (mut user, fields) = (User::named(exporter, name), &outline.exporter);
        let username = fields["username"].as_str().unwrap_or_default();
        let username = Value::from(username.trim_start_matches('@'));
        user.describe([("username", &username), ("description", &fields["bio"])]);
        sink.push(Item::User(user))?;
    }

    for chat in &outline.chats {
        converter.chat(chat, &mut scanner, sink)?;
    }
    Ok(scanner.check()?)
}

/// Returns the id of a message's sender.
fn sender(post: &Value) -> Option<String> {
    match text(&post["from_id"]) {
        Some(id) => Some(user_id(&id)),
        // The first exports had only names. `date_unixtime` marks a newer one, in which an id from
        // the name would split a user in two.
        None if post["date_unixtime"].is_null() => Some(similar_id(&text(&post["from"])?)),
        None => None,
    }
}

/// The second pass.
struct Converter {
    exporter: Option<String>,
    /// The ids that the exporter has as a sender in old exports.
    exporter_aliases: [Option<String>; 2],
    /// The users whose names are known.
    named: HashSet<String>,
    /// The zone of times without one.
    zone: TimeZone,
    /// The time of the previous message of the chat.
    previous_ms: i64,
    /// The names of the users who have joined the chat by a link or a request, by their ids.
    joined: BTreeMap<String, String>,
}

impl Converter {
    /// Passes a user with this name to the sink, unless the name is empty or the user already has one.
    fn push_user_once(
        &mut self,
        user: &str,
        name: String,
        sink: &mut dyn ItemSink,
    ) -> io::Result<()> {
        if name.is_empty() || !self.named.insert(user.to_owned()) {
            return Ok(());
        }
        sink.push(Item::User(User::named(user.to_owned(), name)))
    }

    fn chat<R: BufRead + Seek>(
        &mut self,
        chat: &Chat,
        scanner: &mut Scanner<R>,
        sink: &mut dyn ItemSink,
    ) -> io::Result<()> {
        let mut conversation = self.conversation(chat);
        let (id, kind) = (conversation.id.clone(), conversation.kind);
        if let Some(exporter) = &self.exporter
            && kind != Kind::Direct
            && !chat.is_left
        {
            sink.push(Item::Member {
                conversation: id.clone(),
                user: exporter.clone(),
                is_admin: false,
            })?;
        }

        if let Some(offset) = chat.messages_offset {
            scanner.seek(offset)?;
            self.previous_ms = 0;
            scanner.each_element(&id, sink, |post, entry| {
                // A system message changes the description. `message` then counts it as left out.
                if post["type"] == "service" {
                    self.service(&post, &mut conversation, entry)?;
                }
                self.message(&post, &id, entry)
            })?;
        }

        // Only now is it known who has stayed, and what system messages say about the chat.
        for (user, name) in std::mem::take(&mut self.joined) {
            self.push_user_once(&user, name, sink)?;
            sink.push(Item::Member {
                conversation: id.clone(),
                user,
                is_admin: false,
            })?;
        }

        sink.push(Item::Conversation(conversation))?;
        if chat.is_direct() {
            self.push_user_once(&chat.user(), chat.name.clone(), sink)
        } else {
            Ok(())
        }
    }

    fn conversation(&self, chat: &Chat) -> Conversation {
        let exporter = self.exporter.as_deref().unwrap_or(UNKNOWN_EXPORTER);
        let with = |other: &str| Conversation {
            id: direct(exporter, other),
            kind: Kind::Direct,
            ..Conversation::default()
        };
        if chat.kind == SAVED_MESSAGES {
            return with(exporter);
        }
        if chat.is_direct() {
            return with(&chat.user());
        }

        let id = chat.id.clone().unwrap_or_else(|| similar_id(&chat.name));
        // The file does not say whether a private group shows its history to new members.
        let mut settings = v1::ConversationUpdate::default();
        if chat.kind.starts_with("public_") {
            settings.set_join_rule(v1::JoinRule::Public);
            settings.set_history_visibility(v1::HistoryVisibility::FromStart);
        } else {
            settings.set_join_rule(v1::JoinRule::Invite);
        }
        Conversation {
            id: group_id(&format!("chat{id}")),
            kind: if chat.kind.ends_with("_channel") {
                Kind::Channel
            } else {
                Kind::Group
            },
            name: chat.name.clone(),
            // The export has no lists of members.
            senders_are_members: true,
            settings: Some(Box::new(settings)),
            ..Conversation::default()
        }
    }

    /// Keeps what a system message says about the chat: its creator, members, picture and pins.
    fn service(
        &mut self,
        post: &Value,
        chat: &mut Conversation,
        entry: &mut Entry<'_>,
    ) -> io::Result<()> {
        let actor = text(&post["actor_id"]).map(|id| self.resolved(user_id(&id)));
        // Only groups and channels have settings, so `Some` leaves out direct chats.
        match (post["action"].as_str(), &mut chat.settings) {
            (Some("create_group"), Some(_)) => {
                if let Some(creator) = actor {
                    self.push_user_once(
                        &creator,
                        text(&post["actor"]).unwrap_or_default(),
                        entry.sink,
                    )?;
                    // The first member becomes the owner. The others are added separately.
                    chat.members = vec![creator];
                }
            }
            (Some("join_group_by_link" | "join_group_by_request"), Some(_)) => {
                let name = text(&post["actor"]).unwrap_or_default();
                self.joined.extend(actor.map(|user| (user, name)));
            }
            // The file has only the names of those who leave or are removed.
            (Some("remove_members"), _) => {
                let names = entry.list(post, "members");
                let is_named = |name: &str| {
                    names
                        .iter()
                        .any(|gone| gone.as_str().unwrap_or_default() == name)
                };
                self.joined.retain(|_, name| !is_named(name));
            }
            (Some("edit_group_photo" | "delete_group_photo"), Some(settings)) => {
                settings.avatar_url = text(&post["photo"]);
            }
            (Some("pin_message"), _) => entry.sink.push(Item::Pin {
                conversation: chat.id.clone(),
                pin: Pin {
                    message: text(&post["message_id"]).unwrap_or_default(),
                    user: actor.unwrap_or_default(),
                    at_ms: self.time_ms(post, "date").unwrap_or_default(),
                },
            })?,
            _ => {}
        }
        Ok(())
    }

    /// Replaces the other ids of the exporter.
    fn resolved(&self, user: String) -> String {
        let is_alias = self
            .exporter_aliases
            .iter()
            .flatten()
            .any(|alias| *alias == user);
        self.exporter.clone().filter(|_| is_alias).unwrap_or(user)
    }

    /// Adds the reactions whose users the file names. It names only the last few of each.
    fn add_reactions(
        &mut self,
        post: &Value,
        message: &mut Message,
        entry: &mut Entry<'_>,
    ) -> io::Result<()> {
        for reaction in entry.list(post, "reactions") {
            let (emoji, mut named) = (posts::reaction(reaction), 0);
            for recent in entry.list(reaction, "recent") {
                let Some(user) = text(&recent["from_id"]) else {
                    continue;
                };
                let user = self.resolved(user_id(&user));
                self.push_user_once(&user, text(&recent["from"]).unwrap_or_default(), entry.sink)?;
                let at_ms = self.time_ms(recent, "date").unwrap_or_default();
                message.react(&emoji, user, at_ms);
                named += 1;
            }
            entry.omit_reactors(&emoji, &reaction["count"], named);
        }
        Ok(())
    }

    fn message(&mut self, post: &Value, chat: &str, entry: &mut Entry<'_>) -> io::Result<()> {
        let Some(id) = text(&post["id"]) else {
            entry.omit_part(Omission::UnreadableEntry, "the message has no id");
            return Ok(());
        };
        entry.location = format!("{chat}, message {id}");
        match post["type"].as_str() {
            Some("service") => return entry.skip(Omission::SystemMessage),
            Some("message") | None => {}
            Some(_) => return entry.skip(Omission::NoMessage),
        }

        let Some(sender) = sender(post).map(|sender| self.resolved(sender)) else {
            return entry.skip(Omission::NoSender);
        };
        let Some(sent_at_ms) = self.sent_at_ms(post) else {
            return entry.skip(Omission::NoTime);
        };
        self.previous_ms = sent_at_ms;
        self.push_user_once(&sender, text(&post["from"]).unwrap_or_default(), entry.sink)?;

        let content = posts::content(post, entry);
        if content::is_empty(&content) {
            return entry.skip(Omission::NoText);
        }
        let mut reply_to = text(&post["reply_to_message_id"]);
        // A reply to a message of another chat loses its reference: here the id names another
        // message.
        if !post["reply_to_peer_id"].is_null() && reply_to.take().is_some() {
            entry.omit(Omission::ReplyTarget);
        }

        // Old exports give the first day of 1970 to messages that were never edited.
        let edited_at_ms = self.time_ms(post, "edited").filter(|at_ms| *at_ms > DAY_MS);
        let mut message = Message {
            conversation: chat.to_owned(),
            id,
            sender,
            sent_at_ms,
            reply_to,
            content,
            edited_at_ms: edited_at_ms.unwrap_or_default(),
            ..Message::default()
        };
        self.add_reactions(post, &mut message, entry)?;
        entry.sink.push(Item::Message(Box::new(message)))
    }

    /// Returns the time in a field. Old exports have only the exporter's local time.
    fn time_ms(&self, object: &Value, field: &str) -> Option<i64> {
        let exact = exact_ms(&object[format!("{field}_unixtime")]);
        let exact = exact.or_else(|| exact_ms(&object[field]));
        exact.or_else(|| local_ms(&object[field], &self.zone))
    }

    fn sent_at_ms(&self, post: &Value) -> Option<i64> {
        let exact = exact_ms(&post["date_unixtime"]).or_else(|| exact_ms(&post["date"]));
        if exact.is_some() {
            return exact;
        }
        let at_ms = local_ms(&post["date"], &self.zone)?;
        // An hour occurs twice in autumn, so local time may go back by up to an hour. Such a
        // message gets the previous one's time, and equal times keep the order of the file.
        match self.previous_ms.saturating_sub(at_ms) {
            1..=SUMMER_TIME_MS => Some(self.previous_ms),
            _ => Some(at_ms),
        }
    }
}
