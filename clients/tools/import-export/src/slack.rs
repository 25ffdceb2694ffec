//! The export of a Slack workspace: a zip file with lists of users and channels, and a folder for
//! each channel with one file a day. <https://slack.com/help/articles/220556107>
//!
//! The lists may be in any folder, and in several: users pack exports again, and the export of an
//! organization has a folder for each workspace. The folders of channels are beside their list.

mod posts;

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read as _, Seek};

use carillon_proto::v1;
use icu_normalizer::ComposingNormalizerBorrowed;
use serde_json::Value;
use zip::ZipArchive;

pub(crate) use self::posts::append_cards;
use self::posts::{Names, message};
use crate::entries::{Entry, Scanner, first_text, text};
use crate::ids::{direct, group_id};
use crate::{Conversation, Item, ItemSink, Kind, Omission, ReadError, User};

const EXPECTED: &str = "the zip file of a Slack export";

/// What a file of the archive contains. Files are read in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Users,
    Channels,
    DirectConversations,
    Posts,
    Other,
}

impl Role {
    fn of(path: &str) -> Self {
        match path.rsplit('/').next().unwrap_or_default() {
            "users.json" | "org_users.json" => Self::Users,
            "channels.json" | "groups.json" | "mpims.json" => Self::Channels,
            "dms.json" => Self::DirectConversations,
            // macOS adds a file with attributes for each file.
            name if name.ends_with(".json") && !name.starts_with("._") => Self::Posts,
            _ => Self::Other,
        }
    }
}

pub(crate) fn read(input: impl BufRead + Seek, sink: &mut dyn ItemSink) -> Result<(), ReadError> {
    let wrong_format = |why| ReadError::WrongFormat {
        expected: EXPECTED,
        why,
    };
    let mut archive = ZipArchive::new(input).map_err(|error| wrong_format(error.to_string()))?;
    let mut files = Vec::new();
    for (index, raw) in archive.file_names_raw().enumerate() {
        // Slack does not mark its names as UTF-8.
        let name = match (str::from_utf8(raw), archive.name_for_index(index)) {
            (Err(_), Some(Ok(name))) => name,
            _ => String::from_utf8_lossy(raw),
        };
        let path = composed(&name).replace('\\', "/");
        if !path.ends_with('/') {
            files.push((Role::of(&path), path, index));
        }
    }
    files.sort_unstable();
    check_lists(&mut archive, &files).map_err(wrong_format)?;
    let mut names = Names::default();
    // The conversations by the paths of their folders.
    let mut folders: HashMap<String, String> = HashMap::new();
    for (role, path, index) in files {
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let is_unlisted = role == Role::Posts && !folders.contains_key(folder);
        if role == Role::Other || (is_unlisted && !is_day(&path)) {
            sink.omit(Omission::OtherData, &path);
            continue;
        }
        each_entry(&mut archive, (index, &path), sink, |value, entry| {
            match role {
                Role::Users => return person(&value, &mut names, entry),
                Role::Posts | Role::Other => {
                    return match folders.get(folder).map(String::as_str) {
                        Some(conversation) => message(&value, conversation, &mut names, entry),
                        None => entry.skip(Omission::UnlistedFolder),
                    };
                }
                Role::Channels | Role::DirectConversations => {}
            }
            let Some(conversation) = conversation(&value, role, entry) else {
                return Ok(());
            };
            let (id, name) = (text(&value["id"]), text(&value["name"]));
            for name in id.iter().chain(&name) {
                let path = composed(&format!("{folder}/{name}"));
                let path = path
                    .strip_prefix('/')
                    .filter(|_| folder.is_empty())
                    .unwrap_or(&path);
                folders.insert(path.to_owned(), conversation.id.clone());
            }
            names.channels.extend(id.zip(name));
            entry.sink.push(Item::Conversation(conversation))
        })?;
    }
    Ok(())
}

/// Fails unless the archive has a list of conversations that can be opened.
fn check_lists<R: BufRead + Seek>(
    archive: &mut ZipArchive<R>,
    files: &[(Role, String, usize)],
) -> Result<(), String> {
    let mut why = "it has no channels.json".to_owned();
    for (role, path, index) in files {
        if matches!(role, Role::Channels | Role::DirectConversations) {
            // An unknown compression shows only when the file is read.
            let file = archive.by_index(*index).map_err(io::Error::other);
            let Err(error) = file.and_then(|mut file| file.read(&mut [0])) else {
                return Ok(());
            };
            why = format!("{path}: {error}; pack it again with Deflate and without a password");
        }
    }
    Err(why)
}

/// Returns the composed form of a name. macOS stores `ü` in file names as two characters.
fn composed(name: &str) -> String {
    let normalizer = const { ComposingNormalizerBorrowed::new_nfc() };
    normalizer.normalize(name).into_owned()
}

/// Whether a file has a name such as `2020-01-31.json`.
fn is_day(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or_default();
    let day = name.trim_end_matches(".json");
    day.parse::<jiff::civil::Date>().is_ok()
}

/// Calls `on_entry` for each entry of a file in the archive. Counts what is damaged.
fn each_entry<R: BufRead + Seek>(
    archive: &mut ZipArchive<R>,
    (index, path): (usize, &str),
    sink: &mut dyn ItemSink,
    on_entry: impl FnMut(Value, &mut Entry<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut scanner = match archive.by_index(index) {
        Ok(file) => Scanner::new(BufReader::new(file)),
        Err(error) => {
            sink.omit(Omission::DamagedRest, &format!("{path}: {error}"));
            return Ok(());
        }
    };
    let is_list = scanner.enter(b'[');
    if is_list {
        scanner.each_element(path, sink, on_entry)?;
    }
    // At the end of the file, the archive compares its checksum.
    let has_rest = scanner.peek().is_some();
    if let Err(error) = scanner.check() {
        sink.omit(Omission::DamagedRest, &format!("{path}: {error}"));
    } else if !is_list && Role::of(path) == Role::Posts && !is_day(path) {
        sink.omit(Omission::NoMessage, path);
    } else if !is_list || has_rest || scanner.is_truncated() {
        sink.omit(Omission::DamagedRest, path);
    }
    Ok(())
}

fn person(person: &Value, names: &mut Names, entry: &mut Entry<'_>) -> io::Result<()> {
    let Some(id) = text(&person["id"]) else {
        entry.omit_part(Omission::UnreadableEntry, "the user has no id");
        return Ok(());
    };
    let profile = &person["profile"];
    let name = first_text([
        &profile["real_name"],
        &person["real_name"],
        &profile["display_name"],
        &person["name"],
    ]);
    if let Some(name) = &name {
        names.users.insert(id.clone(), name.clone());
    }
    let user = User::named(id, name.unwrap_or_default());
    entry.sink.push(Item::User(user))
}

fn conversation(channel: &Value, role: Role, entry: &mut Entry<'_>) -> Option<Conversation> {
    let mut members = entry.ids(channel, "members");
    if role == Role::DirectConversations
        && let [first @ second] | [first, second] = &members[..]
    {
        return Some(Conversation {
            id: direct(first, second),
            kind: Kind::Direct,
            ..Conversation::default()
        });
    }
    let Some(id) = first_text([&channel["id"], &channel["name"]]) else {
        entry.omit_part(Omission::UnreadableEntry, "the channel has no id");
        return None;
    };
    // The creator becomes the owner if they are still a member.
    let creator = text(&channel["creator"]);
    let is_creator = |member: &String| Some(member) == creator.as_ref();
    if let Some(position) = members.iter().position(is_creator) {
        members.swap(0, position);
    }
    let about = [&channel["topic"]["value"], &channel["purpose"]["value"]];
    let about: Vec<String> = about.into_iter().filter_map(text).collect();
    Some(Conversation {
        id: group_id(&id),
        name: text(&channel["name"]).unwrap_or(id),
        members,
        settings: announcing(posts::unescaped(&about.join("\n"))),
        ..Conversation::default()
    })
}

/// Returns the settings of a group with this announcement, unless it is empty.
pub(crate) fn announcing(announcement: String) -> Option<Box<v1::ConversationUpdate>> {
    (!announcement.is_empty()).then(|| {
        Box::new(v1::ConversationUpdate {
            announcement: Some(announcement),
            ..Default::default()
        })
    })
}
