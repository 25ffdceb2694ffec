//! Counts everything that an import or an export leaves out. Each such thing is an omission, and has a
//! kind and a location, such as `user alice`.
//!
//! Readers skip what they cannot use instead of failing, so these counts are how the user learns of
//! a loss. The command prints them as its report, and [`Omission::is_failure`] decides an import's
//! exit code.
//!
//! Terms in the texts: a root is the message that a thread replies to. Only its sender sees a
//! withheld message. The cold tier is the object store with a cluster's old messages.

use std::collections::BTreeMap;
use std::io::{self, Write};

use parking_lot::Mutex;

use crate::content::cut;

/// Number of locations that are kept for each kind of omission.
const EXAMPLES_MAX: usize = 5;
/// Maximum size of a location, in bytes.
const LOCATION_BYTES_MAX: usize = 512;

macro_rules! omissions {
    ($($name:ident = $text:literal,)*) => {
        /// A kind of thing that is left out.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Omission {
            $(#[doc = concat!("Reported as \"", $text, "\".")] $name,)*
        }

        impl Omission {
            /// Returns the words for it in reports, in the plural.
            pub fn text(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

omissions! {
    DamagedRest = "unreadable ends of damaged files",
    UnreadableEntry = "unreadable entries",
    HugeEntry = "entries of more than 64 MiB or a million values",
    UnreadablePart = "unreadable parts of entries",
    Repaired = "errors in the JSON of entries that were repaired",
    OtherData = "parts of the export that are not chats",
    NoMessage = "entries that are not messages",
    UnlistedFolder = "entries in folders that no list of channels names",
    EmptyConversation = "conversations without members or messages",
    HiddenConversation = "conversations that the user can no longer read",
    UnsupportedConversation = "support conversations and broadcasts",
    UnsupportedMessage = "messages of support conversations and broadcasts",
    SystemMessage = "system messages, such as joins",
    DeletedMessage = "deleted messages",
    UnavailableMessage = "messages that the cold tier has lost; export again after its repair",
    NoConversation = "messages without a conversation",
    NoSender = "messages without a sender",
    NoTime = "messages without a time",
    NoText = "messages without text",
    Duplicate = "messages with the id of an earlier one",
    RejectedMessage = "messages that the cluster rejected",
    Gap = "messages that are missing between those of an earlier import",
    LongName = "ends of names and titles that are too long",
    LongContent = "parts of messages that are too long or invalid",
    UnsupportedPart = "buttons, votes and other parts that Carillon does not have",
    ReplyTarget = "references to messages that are not imported",
    Repost = "references of reposts to their originals",
    MissingRoot = "missing roots of threads, which get a placeholder",
    NoRoot = "replies whose root the cluster has rejected, deleted or trimmed",
    FlatConversation = "conversations whose replies stay in their timeline, as an earlier import put them",
    ThreadSearch = "searches for the user's replies in threads that are not in the user's list",
    Edit = "edits",
    Expiry = "expiry times of messages",
    ExpiredMessage = "messages that have expired",
    Reaction = "reactions",
    UnnamedReactors = "reactions for which the file does not name all users",
    UnknownEmoji = "pictures of custom or unknown emoji in reactions, which keep their names",
    CustomEmoji = "pictures of custom emoji",
    Pin = "pins",
    FileNotExported = "files that were not exported",
    FileDeleted = "files that were deleted",
    FileRejected = "files that the cluster rejected",
    FileLinked = "files that stay at their address",
    FileMissing = "files that an earlier import left out",
    ExcessMember = "members beyond the limit of a group",
    MemberNotAdded = "members who were not added",
    Role = "roles, mutes and bans of members",
    State = "favorites, notification levels and drafts of members",
    ReadPosition = "read positions before unread messages, which become the mark as unread",
    Account = "email addresses, phone numbers and display preferences of users",
    AccessLimit = "limits of guests and teams; all users can join public groups",
    Bans = "possible bans from conversations, which are closed to new users instead",
    RecipientView = "possible blocks in direct conversations, whose sent messages are withheld instead",
    UserRestriction = "bans, blocks and privacy settings that the credentials cannot read",
    Deactivation = "deactivations of users whom the cluster already has",
    BannedOwner = "conversations that were not compared, because their deactivated owner is banned",
    Setting = "invalid settings and profiles",
    InvalidRow = "invalid rows of the user map",
    UnusedRow = "rows of the user map that name no user of the file",
}

impl Omission {
    /// Whether the import could not read an entry, or could not store a whole message. The other
    /// kinds do not fail an import, not even a rejected file or a member who was not added.
    pub fn is_failure(self) -> bool {
        matches!(
            self,
            Self::DamagedRest
                | Self::UnreadableEntry
                | Self::HugeEntry
                | Self::UnreadablePart
                | Self::UnlistedFolder
                | Self::NoConversation
                | Self::NoSender
                | Self::NoTime
                | Self::RejectedMessage
                | Self::Gap
                | Self::InvalidRow
        )
    }
}

/// The omissions of one kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// Their number.
    pub count: u64,
    /// The locations of the first ones.
    pub examples: Vec<String>,
}

/// Counts omissions in constant memory, and optionally lists all of them in a file.
#[derive(Default)]
pub struct Omissions(Mutex<State>);

#[derive(Default)]
struct State {
    tallies: BTreeMap<Omission, Tally>,
    /// The file that gets a line for each omission. `None` without one, and after a write error.
    list: Option<Box<dyn Write + Send>>,
    /// The error that ended the list.
    list_error: Option<io::Error>,
}

impl Omissions {
    /// Creates a counter that also writes each omission to `list`: its kind, a tab and its location.
    pub fn listed_in(list: Box<dyn Write + Send>) -> Self {
        Self(Mutex::new(State {
            list: Some(list),
            ..State::default()
        }))
    }

    /// Counts an omission. It never fails: [`Self::flush`] returns an error of the list.
    pub fn add(&self, what: Omission, location: &str) {
        let state = &mut *self.0.lock();
        let tally = state.tallies.entry(what).or_default();
        tally.count += 1;
        let is_example = tally.examples.len() < EXAMPLES_MAX;
        if !is_example && state.list.is_none() {
            return;
        }

        // A location has text from the file. A tab or a line break would damage the list.
        let mut location = location.replace(char::is_control, " ");
        cut(&mut location, LOCATION_BYTES_MAX);
        if let Some(list) = &mut state.list
            && let Err(error) = writeln!(list, "{}\t{location}", what.text())
        {
            (state.list, state.list_error) = (None, Some(error));
        }
        if is_example {
            tally.examples.push(location);
        }
    }

    pub fn tallies(&self) -> BTreeMap<Omission, Tally> {
        self.0.lock().tallies.clone()
    }

    /// Writes the rest of the list.
    ///
    /// # Errors
    /// If the list is incomplete.
    pub fn flush(&self) -> io::Result<()> {
        let mut state = self.0.lock();
        match state.list_error.take() {
            Some(error) => Err(error),
            None => state.list.as_mut().map_or(Ok(()), Write::flush),
        }
    }
}
