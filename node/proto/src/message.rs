//! Shortcuts for the parts of messages that nearly every reader and sender needs.

use crate::v1::message::Body;
use crate::v1::system_message::Change;
use crate::v1::{Content, Deletion, Message, Reaction, SystemMessage, ThreadSummary};

impl Content {
    /// A content that has only a text.
    pub fn plain(text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            ..Self::default()
        }
    }
}

impl Message {
    /// What a user has sent. `None` for system messages and deleted messages.
    pub fn content(&self) -> Option<&Content> {
        match &self.body {
            Some(Body::Content(content)) => Some(content),
            _ => None,
        }
    }

    /// The change that a system message reports.
    pub fn system(&self) -> Option<&SystemMessage> {
        match &self.body {
            Some(Body::System(system)) => Some(system),
            _ => None,
        }
    }

    /// Why the message has no content.
    pub fn deletion(&self) -> Option<&Deletion> {
        match &self.body {
            Some(Body::Deletion(deletion)) => Some(deletion),
            _ => None,
        }
    }

    /// The revision of the last change; 0 if the message has never changed.
    pub fn revision(&self) -> u64 {
        self.annotations.as_ref().map_or(0, |all| all.revision)
    }

    /// The reactions, in the order of their first use.
    pub fn reactions(&self) -> &[Reaction] {
        self.annotations.as_ref().map_or(&[], |all| &all.reactions)
    }

    /// The summary of the replies to the message, if it ever had one.
    pub fn thread(&self) -> Option<&ThreadSummary> {
        self.annotations.as_ref()?.thread.as_ref()
    }

    /// The edited or deleted message that this system message carries.
    pub fn changed_message(&self) -> Option<&Message> {
        match self.system()?.change.as_ref()? {
            Change::MessageEdited(edited) => edited.message.as_deref(),
            Change::MessageDeleted(deleted) => deleted.message.as_deref(),
            _ => None,
        }
    }
}
