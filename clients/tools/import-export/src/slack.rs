//! The export of a Slack workspace: a zip file with lists of users and channels, and a folder for
//! each channel with one file a day. <https://slack.com/help/articles/220556107>
//!
//! The lists may be in any folder, and in several: users pack exports again, and the export of an
//! organization has a folder for each workspace. The folders of channels are beside their list.
//!
//! For `carillon import`, [`read`] passes the archive's items to an [`ItemSink`], which checks
//! limits and sorts. Only an archive without a readable list of conversations is an error. All
//! other damage becomes an [`Omission`]: a thing left out, which the report names.

mod posts;

use std::collections::HashMap;
use std::io::{self, BufRead, BufReader, Read as _, Seek};

use carillon_proto::limits::STYLES_MAX;
use carillon_proto::v1;
use carillon_proto::v1::text_style::Style;
use icu_normalizer::ComposingNormalizerBorrowed;
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_128;
use zip::ZipArchive;

use self::posts::{Names, message};
pub(crate) use self::posts::{append_cards, words_of};
use crate::channels::Channel;
use crate::entries::{Entry, Scanner, first_text, joined, text};
use crate::ids::{direct, group_id};
use crate::times::exact_ms;
use crate::{Conversation, FilePiece, Item, ItemSink, Kind, Omission, Pin, ReadError, User};

const EXPECTED: &str = "the zip file of a Slack export";
/// The fields that say that a conversation is not public.
const PRIVATE_FLAGS: [&str; 4] = ["is_private", "is_group", "is_mpim", "is_im"];
/// The folder in which tools such as slackdump add the files, each in a folder with its id.
const UPLOADS_FOLDER: &str = "__uploads/";
/// Size of the pieces in which such a file is passed on, in bytes.
const PIECE_BYTES: u64 = 256 << 10;

/// What a file of the archive contains. Files are read in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Users,
    Channels,
    DirectConversations,
    Upload,
    Posts,
    Other,
}

impl Role {
    fn of(path: &str) -> Self {
        match path.rsplit('/').next().unwrap_or_default() {
            name if path.contains(UPLOADS_FOLDER) && !name.starts_with("._") => Self::Upload,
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
    let files = sorted_files(&archive);
    check_lists(&mut archive, &files).map_err(wrong_format)?;

    let mut names = Names::default();
    // The conversations by the paths of their folders.
    let mut folders: HashMap<String, String> = HashMap::new();
    for (role, path, index) in files {
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let is_unlisted = role == Role::Posts && !folders.contains_key(folder);
        // A day's file in a folder that no list names has lost messages. It goes on, so that each
        // of them counts as a failure. Other unlisted files are no chats.
        if role == Role::Other || (is_unlisted && (!is_day(&path) || is_file_comments(folder))) {
            sink.omit(Omission::OtherData, &path);
            continue;
        }

        if role == Role::Upload {
            let id = folder.rsplit('/').next().unwrap_or_default();
            // The address has the form of an upload in a cluster. It links the file to its
            // messages, and the import replaces it after the upload.
            let url = format!("media:{:032x}", xxh3_128(id.as_bytes()));
            // Only an intact file is recorded, so no message gets the address of a damaged one.
            if upload(&mut archive, (index, &path), &url, sink)? {
                names.uploads.insert(id.to_owned(), url);
            }
            continue;
        }

        each_entry(&mut archive, (index, &path), sink, |value, entry| {
            match role {
                Role::Users => return person(&value, &mut names, entry),
                // Only `Posts` gets here. The loop has handled the other two above.
                Role::Upload | Role::Posts | Role::Other => {
                    return match folders.get(folder).map(String::as_str) {
                        Some(conversation) => message(&value, conversation, &mut names, entry),
                        None => entry.skip(Omission::UnlistedFolder),
                    };
                }
                Role::Channels | Role::DirectConversations => {}
            }

            // The entry describes a conversation. Its folder has its id or its name.
            let Some(conversation) = conversation(&value, &path, &names, entry) else {
                return Ok(());
            };
            let (id, name) = (text(&value["id"]), text(&value["name"]));
            for name in id.iter().chain(&name) {
                // For a list at the top of the archive, `folder` is empty, and the slash must go.
                let path = composed(&format!("{folder}/{name}"));
                let path = path
                    .strip_prefix('/')
                    .filter(|_| folder.is_empty())
                    .unwrap_or(&path);
                folders.insert(path.to_owned(), conversation.id.clone());
            }
            names.channels.extend(id.zip(name));
            pins(&value, &conversation.id, entry)?;
            entry.sink.push(Item::Conversation(conversation))
        })?;
    }
    Ok(())
}

/// Returns the role, the path and the index of each file, in the order of reading. Messages need the
/// users, the channels and the uploads, so those come first.
fn sorted_files<R: BufRead + Seek>(archive: &ZipArchive<R>) -> Vec<(Role, String, usize)> {
    let mut files = Vec::new();
    for (index, raw) in archive.file_names_raw().enumerate() {
        // Slack does not mark its names as UTF-8, so the library would decode them as CP437. Its
        // result counts only for bytes that are not UTF-8.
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
    files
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

/// Whether a folder has the comments on a canvas or a list. Some systems replace its colons.
fn is_file_comments(folder: &str) -> bool {
    let name = folder.rsplit('/').next().unwrap_or_default();
    name.starts_with("FC:") || name.starts_with("FC_")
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
        // Such a file is other data beside the days of a channel, and no damage.
        sink.omit(Omission::NoMessage, path);
    } else if !is_list || has_rest || scanner.is_truncated() {
        sink.omit(Omission::DamagedRest, path);
    }
    Ok(())
}

/// Passes on a file of the archive. Returns whether it is intact. After an error the last piece is
/// missing, so the sink drops the earlier ones.
fn upload<R: BufRead + Seek>(
    archive: &mut ZipArchive<R>,
    (index, path): (usize, &str),
    url: &str,
    sink: &mut dyn ItemSink,
) -> io::Result<bool> {
    let (mut file, mut offset) = (archive.by_index(index).ok(), 0);
    while let Some(file) = &mut file {
        let mut data = Vec::new();
        let Ok(length) = file.by_ref().take(PIECE_BYTES).read_to_end(&mut data) else {
            break;
        };
        // A file whose size is a multiple of the piece size ends with an empty piece.
        let (url, is_last) = (url.to_owned(), (length as u64) < PIECE_BYTES);
        sink.push(Item::File(FilePiece {
            url,
            offset,
            data,
            is_last,
        }))?;
        if is_last {
            return Ok(true);
        }
        offset += PIECE_BYTES;
    }
    sink.omit(Omission::DamagedRest, path);
    Ok(false)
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
    let has_any = |flags: [&str; 2]| flags.iter().any(|flag| person[*flag] == true);
    if has_any(["is_admin", "is_owner"]) {
        names.admins.insert(id.clone());
    }
    // These are guests. Carillon has none, so they can join all public groups.
    if has_any(["is_restricted", "is_ultra_restricted"]) && person["deleted"] != true {
        entry.omit_part(Omission::AccessLimit, &id);
    }
    // The import does not keep contact details, and the report says so.
    if first_text([&profile["email"], &profile["phone"]]).is_some() {
        entry.omit_part(Omission::Account, &id);
    }
    let mut user = User::named(id, name.unwrap_or_default());
    user.is_deactivated = person["deleted"] == true;
    let update = user.describe([
        ("username", &person["name"]),
        ("nickname", &profile["display_name"]),
        ("title", &profile["title"]),
        ("pronouns", &profile["pronouns"]),
        ("time_zone", &person["tz"]),
    ]);
    let pictures = ["image_512", "image_192", "image_original", "image_72"];
    update.avatar_url = first_text(pictures.map(|field| &profile[field]));
    let status = joined(profile, &["status_emoji", "status_text"], " ");
    update.status = (!status.is_empty()).then(|| v1::UserStatus {
        text: names.markup().content(&status).text,
        until_ms: exact_ms(&profile["status_expiration"]).unwrap_or_default(),
    });
    entry.sink.push(Item::User(user))
}

/// Converts an entry of the list at `path`.
fn conversation(
    channel: &Value,
    path: &str,
    names: &Names,
    entry: &mut Entry<'_>,
) -> Option<Conversation> {
    let list = path.rsplit('/').next().unwrap_or_default();
    let mut members = entry.ids(channel, "members");
    // With one member it has the user's notes to themselves. With over two it becomes a group.
    if list == "dms.json"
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
    // The first member is the owner. That is the creator, if they are still a member.
    let creator = text(&channel["creator"]);
    let is_creator = |member: &String| Some(member) == creator.as_ref();
    if let Some(position) = members.iter().position(is_creator) {
        members.swap(0, position);
    }

    let about = [&channel["topic"]["value"], &channel["purpose"]["value"]];
    let about: Vec<String> = about.into_iter().filter_map(text).collect();
    let is_archived = channel["is_archived"] == true;
    let mut settings = Channel {
        // Other tools than Slack put all conversations into this list.
        is_public: list == "channels.json"
            && PRIVATE_FLAGS.iter().all(|flag| channel[*flag] != true),
        is_archived,
        announcement: announcement(&about.join("\n"), names),
    }
    .settings();

    // The admins of the workspace become admins of its channels. A direct message of several users
    // (`mpim`) has no admins, and later members must not read its history.
    let mut admins = Vec::new();
    if matches!(list, "channels.json" | "groups.json") && channel["is_mpim"] != true {
        admins.extend(
            members
                .iter()
                .filter(|id| names.admins.contains(*id))
                .cloned(),
        );
    } else {
        settings.set_history_visibility(v1::HistoryVisibility::FromJoin);
    }

    // Slack removes all members of a public channel that is archived. So its creator and its
    // senders become the members.
    let senders_are_members = members.is_empty() && list == "channels.json";
    members.extend(creator.filter(|_| senders_are_members));
    Some(Conversation {
        id: group_id(&id),
        name: text(&channel["name"]).unwrap_or(id),
        members,
        senders_are_members,
        admins,
        settings: Some(settings),
        is_archived,
        ..Conversation::default()
    })
}

/// Converts a topic. An announcement has no styles, so the addresses of links follow it.
fn announcement(marked: &str, names: &Names) -> String {
    let content = names.markup().content(marked);
    let mut words = content.text;
    for style in content.styles.into_iter().take(STYLES_MAX as usize) {
        if let Some(Style::LinkUrl(url)) = style.style
            && !words.contains(&url)
        {
            words = format!("{words}\n{url}");
        }
    }
    words
}

/// Passes on the pins that a channel lists. Old exports have them only there.
fn pins(channel: &Value, conversation: &str, entry: &mut Entry<'_>) -> io::Result<()> {
    for pin in entry.list(channel, "pins") {
        entry.sink.push(Item::Pin {
            conversation: conversation.to_owned(),
            pin: Pin {
                message: text(&pin["id"]).unwrap_or_default(),
                user: text(&pin["user"]).unwrap_or_default(),
                at_ms: exact_ms(&pin["created"]).unwrap_or_default(),
            },
        })?;
    }
    Ok(())
}
