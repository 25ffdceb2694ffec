//! The content of an export file, sorted by conversation and time.
//!
//! [`SortedExport`] stores the messages in a temporary directory, with one file for each
//! conversation. It keeps in memory only the users, the conversations, and the messages of one
//! conversation at a time.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::PathBuf;

use carillon_proto::v1::text_style::Style;
use tempfile::TempDir;

use crate::jsonl::{parse, write};
use crate::{Conversation, Item, ItemSink, Message, User};

/// Maximum size in bytes of messages that are buffered before they are written.
const BUFFERED_BYTES_MAX: usize = 64 << 20;

/// A conversation in an export file.
#[derive(Debug)]
pub struct ExportedConversation {
    /// The description of the conversation. `None` if the file has only messages of it.
    pub conversation: Option<Conversation>,
    /// The number of messages.
    pub messages: u64,
    file: PathBuf,
    buffer: Vec<u8>,
}

/// The content of an export file, sorted by conversation and time.
pub struct SortedExport {
    directory: TempDir,
    /// Users by id.
    users: BTreeMap<String, User>,
    found: BTreeMap<String, ExportedConversation>,
    /// Additional members of each conversation.
    members: HashMap<String, Vec<String>>,
    /// The senders in each conversation, with their positions in the order of their first message.
    senders: HashMap<String, HashMap<String, usize>>,
    buffered_bytes: usize,
    skipped: BTreeMap<&'static str, u64>,
    /// The ids of users in the file that have another id in the cluster.
    names: HashMap<String, String>,
}

impl SortedExport {
    /// Creates an empty export. `names` maps ids in the file to ids in the cluster.
    ///
    /// # Errors
    /// If the temporary directory cannot be created.
    pub fn new(names: HashMap<String, String>) -> io::Result<Self> {
        Ok(Self {
            directory: tempfile::Builder::new().prefix("carillon-").tempdir()?,
            users: BTreeMap::new(),
            found: BTreeMap::new(),
            members: HashMap::new(),
            senders: HashMap::new(),
            buffered_bytes: 0,
            skipped: BTreeMap::new(),
            names,
        })
    }

    /// Returns all users in the file.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.users.values()
    }

    /// Returns the conversations with their ids.
    pub fn conversations(&self) -> impl Iterator<Item = (&str, &ExportedConversation)> {
        self.found.iter().map(|(id, found)| (id.as_str(), found))
    }

    /// Returns the number of skipped items by reason.
    pub fn skipped(&self) -> &BTreeMap<&'static str, u64> {
        &self.skipped
    }

    /// Returns the members of a conversation, the owner first. If the file does not list them,
    /// returns the senders.
    pub fn members(&self, conversation: &str) -> Vec<String> {
        let named = self.conversation(conversation);
        let named = named.map(|conversation| conversation.members.as_slice());
        let others = self.members.get(conversation).into_iter().flatten();
        let mut seen = HashSet::new();
        let all = named.unwrap_or_default().iter().chain(others);
        let all = all.filter(|user| seen.insert(user.as_str()));
        let members: Vec<String> = all.cloned().collect();
        match members.is_empty() {
            true => self.senders_of(conversation),
            false => members,
        }
    }

    fn senders_of(&self, conversation: &str) -> Vec<String> {
        let senders = self.senders.get(conversation).into_iter().flatten();
        let mut senders: Vec<_> = senders.collect();
        senders.sort_by_key(|(_, position)| **position);
        senders.into_iter().map(|(user, _)| user.clone()).collect()
    }

    /// Returns the description of a conversation, if the file has one.
    pub fn conversation(&self, id: &str) -> Option<&Conversation> {
        self.found.get(id)?.conversation.as_ref()
    }

    /// Returns the messages of a conversation, sorted by time and without duplicates.
    ///
    /// # Errors
    /// The errors of the disk.
    pub fn messages(&mut self, conversation: &str) -> io::Result<Vec<Message>> {
        let Some(found) = self.found.get_mut(conversation) else {
            return Ok(Vec::new());
        };
        found.write()?;
        let mut messages = Vec::new();
        if found.file.exists() {
            for line in BufReader::new(File::open(&found.file)?).lines() {
                if let Item::Message(message) = parse(&line?)? {
                    messages.push(*message);
                }
            }
        }
        let mut seen = HashSet::new();
        messages.retain(|message| seen.insert(message.id.clone()));
        // Messages with the same time keep their order.
        messages.sort_by_key(|message| message.sent_at_ms);
        Ok(messages)
    }

    fn name(&self, user: &mut String) {
        if let Some(name) = self.names.get(user.as_str()) {
            user.clone_from(name);
        }
    }

    fn found(&mut self, conversation: &str) -> &mut ExportedConversation {
        if !self.found.contains_key(conversation) {
            let file = self.directory.path().join(self.found.len().to_string());
            let found = ExportedConversation {
                conversation: None,
                messages: 0,
                file,
                buffer: Vec::new(),
            };
            self.found.insert(conversation.to_owned(), found);
        }
        self.found
            .get_mut(conversation)
            .expect("the conversation exists")
    }
}

impl ExportedConversation {
    fn write(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            let mut file = OpenOptions::new()
                .create(true)
                .append(true)
                .open(&self.file)?;
            file.write_all(&self.buffer)?;
            self.buffer = Vec::new();
        }
        Ok(())
    }
}

impl ItemSink for SortedExport {
    fn push(&mut self, item: Item) -> io::Result<()> {
        match item {
            Item::User(mut user) => {
                self.name(&mut user.id);
                let known = self.users.get(&user.id);
                if known.is_none_or(|known| known.name.is_empty()) {
                    self.users.insert(user.id.clone(), user);
                }
            }
            Item::Conversation(mut conversation) => {
                conversation
                    .members
                    .iter_mut()
                    .for_each(|user| self.name(user));
                rename_direct(&mut conversation.id, &self.names);
                let id = conversation.id.clone();
                self.found(&id).conversation = Some(conversation);
            }
            Item::Member(mut conversation, mut user) => {
                rename_direct(&mut conversation, &self.names);
                self.name(&mut user);
                self.members.entry(conversation).or_default().push(user);
            }
            Item::Message(mut message) => {
                rename_direct(&mut message.conversation, &self.names);
                self.name(&mut message.sender);
                let mentioned = message.content.mentioned_user_ids.iter_mut();
                mentioned.for_each(|user| self.name(user));
                for style in &mut message.content.styles {
                    if let Some(Style::UserId(user)) = &mut style.style {
                        self.name(user);
                    }
                }
                if crate::content::cut_to_fit(&mut message.content) {
                    self.skip("parts of messages that are too long");
                }
                let senders = self.senders.entry(message.conversation.clone());
                let senders = senders.or_default();
                let position = senders.len();
                senders.entry(message.sender.clone()).or_insert(position);
                let conversation = message.conversation.clone();
                let found = self.found(&conversation);
                let before = found.buffer.len();
                write(&mut found.buffer, &Item::Message(message))?;
                found.messages += 1;
                self.buffered_bytes += found.buffer.len() - before;
                if self.buffered_bytes >= BUFFERED_BYTES_MAX {
                    self.found
                        .values_mut()
                        .try_for_each(ExportedConversation::write)?;
                    self.buffered_bytes = 0;
                }
            }
        }
        Ok(())
    }

    fn skip(&mut self, why: &'static str) {
        *self.skipped.entry(why).or_default() += 1;
    }
}

/// Updates the id of a direct conversation, which consists of the ids of its users.
fn rename_direct(conversation: &mut String, names: &HashMap<String, String>) {
    let pair = conversation.strip_prefix("direct:");
    if let Some((first, second)) = pair.and_then(|pair| pair.split_once(',')) {
        let name = |user: &str| names.get(user).cloned().unwrap_or_else(|| user.to_owned());
        if let Some(renamed) = crate::direct(&name(first), &name(second)) {
            *conversation = renamed;
        }
    }
}
