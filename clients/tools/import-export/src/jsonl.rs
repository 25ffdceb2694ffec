//! Carillon's own format: one item on each line, `{"user": …}`, `{"conversation": …}`,
//! `{"state": …}`, `{"message": …}` or `{"file": …}`. docs/backend/import-export.md describes the fields.
//!
//! `content`, `settings` and `profile` are the JSON forms of `Content`, `ConversationUpdate` and
//! `ProfileUpdate` of `carillon.v1`, with the field names of the `.proto` file.
//!
//! `carillon export` writes it, and `carillon import` reads it. `Line` is the stored form, so its
//! field names must stay. It is separate from `Item`, which also has fields that only other formats
//! need; reading leaves those empty. A line with an unknown field is reported and skipped, so that
//! a misspelled restriction is not silently lost.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};
use std::ops::Not;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use carillon_proto::json;
use serde::de::Error as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::entries::each_line;
use crate::{
    Conversation, FilePiece, Item, ItemSink, Kind, Message, Omission, Reaction, ReadError, User,
};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Line {
    User {
        user_id: String,
        #[serde(default)]
        name: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        profile: Option<Value>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<Value>,
        #[serde(default, skip_serializing_if = "Not::not")]
        deactivated: bool,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        blocks: Vec<Value>,
    },
    Conversation {
        conversation_id: String,
        kind: Kind,
        #[serde(default)]
        name: String,
        #[serde(default)]
        member_ids: Vec<String>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        admin_ids: Vec<String>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        muted_until_ms: BTreeMap<String, i64>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        joined_after_ms: BTreeMap<String, i64>,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        banned_until_ms: BTreeMap<String, i64>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        settings: Option<Value>,
    },
    State {
        conversation_id: String,
        user_id: String,
        state: Value,
    },
    Message {
        conversation_id: String,
        id: String,
        sender_id: String,
        sent_at_ms: i64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        reply_to: Option<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        // The id of the message in whose thread this one is.
        root: Option<String>,
        content: Value,
        #[serde(default, skip_serializing_if = "Not::not")]
        pinned: bool,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        reactions: Vec<Reaction>,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        pinned_by_id: String,
        #[serde(default, skip_serializing_if = "is_zero")]
        pinned_at_ms: i64,
        #[serde(default, skip_serializing_if = "is_zero")]
        edited_at_ms: i64,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        edits: Vec<Value>,
        #[serde(default, skip_serializing_if = "is_zero")]
        expires_at_ms: i64,
        #[serde(default, skip_serializing_if = "is_zero")]
        expires_after_read_s: u32,
        #[serde(default, skip_serializing_if = "Not::not")]
        // The other user of a direct conversation must not see the message.
        withheld: bool,
    },
    // One piece of a file: `data` has its bytes from `offset` on, in Base64.
    File {
        url: String,
        offset: u64,
        data: String,
        #[serde(default, skip_serializing_if = "Not::not")]
        last: bool,
    },
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

pub(crate) fn read(input: impl BufRead, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    let (mut has_items, mut first_error) = (false, None);
    let lines = each_line(input, sink, |line, entry| match item(line) {
        Ok(item) => {
            has_items = true;
            entry.sink.push(item)
        }
        Err(error) => {
            entry.omit_part(Omission::UnreadableEntry, &error.to_string());
            first_error.get_or_insert_with(|| format!("{}: {error}", entry.location));
            Ok(())
        }
    })?;
    // Single bad lines are only reported. If all lines are bad, the file has another format. An
    // empty file is valid: the export of a user without conversations.
    if has_items || lines == 0 {
        Ok(())
    } else {
        Err(ReadError::WrongFormat {
            expected: "a file of `carillon export`",
            why: first_error.unwrap_or_else(|| "no line is a JSON object".to_owned()),
        })
    }
}

/// Converts a line to the item that it describes.
#[expect(clippy::too_many_lines, reason = "one row for each kind of line")]
fn item(line: Value) -> serde_json::Result<Item> {
    Ok(match serde_json::from_value(line)? {
        Line::User {
            user_id,
            name,
            profile,
            settings,
            deactivated,
            blocks,
        } => Item::User(User {
            id: user_id,
            name,
            profile: profile.map(json::from_value).transpose()?.map(Box::new),
            settings: settings.map(json::from_value).transpose()?.map(Box::new),
            is_deactivated: deactivated,
            blocks: blocks
                .into_iter()
                .map(json::from_value)
                .collect::<Result<_, _>>()?,
        }),
        Line::Conversation {
            conversation_id,
            kind,
            name,
            member_ids,
            admin_ids,
            joined_after_ms,
            banned_until_ms,
            muted_until_ms,
            settings,
        } => Item::Conversation(Conversation {
            id: conversation_id,
            kind,
            name,
            members: member_ids,
            senders_are_members: false,
            admins: admin_ids,
            joined_after_ms,
            banned_until_ms,
            muted_until_ms,
            settings: settings.map(json::from_value).transpose()?.map(Box::new),
            is_archived: false,
        }),
        Line::State {
            conversation_id,
            user_id,
            state,
        } => Item::State {
            conversation: conversation_id,
            user: user_id,
            state: Box::new(json::from_value(state)?),
        },
        Line::Message {
            conversation_id,
            id,
            sender_id,
            sent_at_ms,
            reply_to,
            root,
            content,
            pinned,
            reactions,
            pinned_by_id,
            pinned_at_ms,
            edited_at_ms,
            edits,
            expires_at_ms,
            expires_after_read_s,
            withheld,
        } => Item::Message(Box::new(Message {
            conversation: conversation_id,
            id,
            sender: sender_id,
            sent_at_ms,
            fraction_us: 0,
            reply_to,
            content: json::from_value(content)?,
            is_pinned: pinned,
            reactions,
            pinned_by: pinned_by_id,
            pinned_at_ms,
            edited_at_ms,
            edits: edits
                .into_iter()
                .map(json::from_value)
                .collect::<Result<_, _>>()?,
            expires_at_ms,
            expires_after_read_s,
            is_withheld: withheld,
            root,
            root_at_us: None,
            is_placeholder: false,
        })),
        Line::File {
            url,
            offset,
            data,
            last,
        } => Item::File(FilePiece {
            url,
            offset,
            data: BASE64_STANDARD
                .decode(data)
                .map_err(serde_json::Error::custom)?,
            is_last: last,
        }),
    })
}

/// Writes one line. Writes nothing for [`Item::Member`], [`Item::Read`] and [`Item::Pin`], because
/// the lines of conversations, states and messages have them.
///
/// # Errors
/// The errors of `out`.
pub fn write(out: &mut dyn Write, item: &Item) -> io::Result<()> {
    let line = match item {
        Item::User(user) => Line::User {
            user_id: user.id.clone(),
            name: user.name.clone(),
            profile: user.profile.as_deref().map(json::to_value),
            settings: user.settings.as_deref().map(json::to_value),
            deactivated: user.is_deactivated,
            blocks: user.blocks.iter().map(json::to_value).collect(),
        },
        Item::Conversation(conversation) => Line::Conversation {
            conversation_id: conversation.id.clone(),
            kind: conversation.kind,
            name: conversation.name.clone(),
            member_ids: conversation.members.clone(),
            admin_ids: conversation.admins.clone(),
            muted_until_ms: conversation.muted_until_ms.clone(),
            joined_after_ms: conversation.joined_after_ms.clone(),
            banned_until_ms: conversation.banned_until_ms.clone(),
            settings: conversation.settings.as_deref().map(json::to_value),
        },
        Item::Member { .. } | Item::Read { .. } | Item::Pin { .. } => return Ok(()),
        Item::State {
            conversation,
            user,
            state,
        } => Line::State {
            conversation_id: conversation.clone(),
            user_id: user.clone(),
            state: json::to_value(&**state),
        },
        Item::Message(message) => Line::Message {
            conversation_id: message.conversation.clone(),
            id: message.id.clone(),
            sender_id: message.sender.clone(),
            sent_at_ms: message.sent_at_ms,
            reply_to: message.reply_to.clone(),
            root: message.root.clone(),
            content: json::to_value(&message.content),
            pinned: message.is_pinned,
            reactions: message.reactions.clone(),
            pinned_by_id: message.pinned_by.clone(),
            pinned_at_ms: message.pinned_at_ms,
            edited_at_ms: message.edited_at_ms,
            edits: message.edits.iter().map(json::to_value).collect(),
            expires_at_ms: message.expires_at_ms,
            expires_after_read_s: message.expires_after_read_s,
            withheld: message.is_withheld,
        },
        Item::File(piece) => Line::File {
            url: piece.url.clone(),
            offset: piece.offset,
            data: BASE64_STANDARD.encode(&piece.data),
            last: piece.is_last,
        },
    };

    serde_json::to_writer(&mut *out, &line)?;
    out.write_all(b"\n")
}
