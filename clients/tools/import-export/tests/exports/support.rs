//! Builds export files, and reads them without a cluster.

use std::collections::BTreeMap;
use std::io::{Cursor, Write as _};

use carillon_import_export::{
    ExportSorter, ExportedConversation, Format, Message, Omission, Omissions, ReadError,
    SortedExport, Tally, UserMap, read,
};
use carillon_proto::v1::attachment::Kind;
use serde_json::Value;

/// The sender, the time, the words of the replied message and the words of a message.
pub type Line = (String, i64, Option<String>, String);

pub fn line(sender: &str, at: i64, reply_to: Option<&str>, words: &str) -> Line {
    let reply_to = reply_to.map(str::to_owned);
    (sender.to_owned(), at, reply_to, words.to_owned())
}

/// Returns a file with a value on each line.
pub fn lines(values: &[Value]) -> String {
    values.iter().map(|value| format!("{value}\n")).collect()
}

/// Returns a zip file with these names and contents.
pub fn zipped(files: &[(impl AsRef<str>, impl AsRef<[u8]>)]) -> Vec<u8> {
    let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
    let options = zip::write::SimpleFileOptions::default();
    let options = options.compression_method(zip::CompressionMethod::Stored);
    for (name, content) in files {
        zip.start_file(name.as_ref(), options).expect("a part");
        zip.write_all(content.as_ref()).expect("a part");
    }
    zip.finish().expect("a zip file").into_inner()
}

/// A file that was read.
pub struct Parsed {
    pub sorted: SortedExport,
    pub omitted: BTreeMap<Omission, Tally>,
}

impl Parsed {
    pub fn new(file: impl AsRef<[u8]>, format: Format) -> Self {
        Self::mapped(file, format, "")
    }

    pub fn mapped(file: impl AsRef<[u8]>, format: Format, users: impl AsRef<[u8]>) -> Self {
        Self::attempt(file.as_ref(), format, users.as_ref()).expect("a readable export")
    }

    pub fn attempt(file: &[u8], format: Format, users: &[u8]) -> Result<Self, ReadError> {
        let omissions = Omissions::default();
        let mut sorter = ExportSorter::new(UserMap::parse(users, &omissions), &omissions)?;
        read(Cursor::new(file), format, &mut sorter)?;
        Ok(Self {
            sorted: sorter.finish()?,
            omitted: omissions.tallies(),
        })
    }

    pub fn count(&self, what: Omission) -> u64 {
        self.omitted.get(&what).map_or(0, |tally| tally.count)
    }

    pub fn ids(&self) -> Vec<&str> {
        let all = self.sorted.conversations().iter();
        all.map(|entry| entry.conversation.id.as_str()).collect()
    }

    pub fn names(&self) -> Vec<(&str, &str)> {
        let users = self.sorted.users();
        users.map(|user| (&*user.id, &*user.name)).collect()
    }

    pub fn get(&self, id: &str) -> &ExportedConversation {
        let mut all = self.sorted.conversations().iter();
        let found = all.find(|entry| entry.conversation.id == id);
        found.unwrap_or_else(|| panic!("{id} is not in {:?}: {:?}", self.ids(), self.omitted))
    }

    pub fn members(&self, id: &str) -> &[String] {
        &self.get(id).conversation.members
    }

    pub fn messages(&self, id: &str) -> Vec<Message> {
        let of = self.get(id);
        let message = |index| self.sorted.message(of, index).expect("a message");
        (0..of.messages).map(message).collect()
    }

    pub fn texts(&self, id: &str) -> Vec<String> {
        self.messages(id).iter().map(words).collect()
    }

    /// Returns the words of each thread, its root first, in the order of the roots.
    pub fn threads(&self, id: &str) -> Vec<Vec<String>> {
        let (of, mut threads) = (self.get(id), BTreeMap::new());
        for number in of.threads.clone() {
            let (root, replies) = self.sorted.thread(of, number).expect("a thread");
            let mut all = vec![self.sorted.parent(of).message(root).expect("a root")];
            all.extend((0..replies.messages).map(|index| replies.message(index).expect("a reply")));
            threads.insert(root, all.iter().map(words).collect::<Vec<_>>());
        }
        threads.into_values().collect()
    }

    /// Returns the messages that are in no thread.
    pub fn contents(&self, id: &str) -> Vec<Line> {
        let parent = self.sorted.parent(self.get(id));
        let message = |index| parent.message(index).expect("a message");
        let messages: Vec<Message> = (0..parent.messages).map(message).collect();
        let index_of = |answered| parent.index_of(answered).expect("an index");
        let lines = messages.iter().map(|message| {
            let answered = message.reply_to.as_deref().and_then(index_of);
            let answered = answered.map(|index| words(&messages[index as usize]));
            let (sender, at) = (&message.sender, message.sent_at_ms);
            line(sender, at, answered.as_deref(), &words(message))
        });
        lines.collect()
    }
}

/// Returns the text of a message, followed by its attachments.
fn words(message: &Message) -> String {
    let mut words = message.content.text.clone();
    for attachment in &message.content.attachments {
        let (kind, media) = match &attachment.kind {
            Some(Kind::Image(image)) => ("image", &image.media),
            Some(Kind::File(file)) => ("file", &file.media),
            Some(Kind::Audio(audio)) => ("audio", &audio.media),
            _ => ("other", &None),
        };
        let url = media.as_ref().map_or("", |media| &media.url);
        words += &format!(" [{kind} {url}]");
    }
    words
}
