//! The handles of the conversation list and of the presence list.

use std::sync::Arc;

use carillon_proto::v1;

use crate::error::Result;
use crate::model::{ConversationRow, ListFilter, ListState};
use crate::updates::Updates;
use crate::worker::{View, Worker};

/// A live window of the user's conversations: pinned ones first, then the most recently active
/// ones. It starts with 50 rows. Cheap to clone. It closes when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct ConversationList(Arc<View<ConversationRow, ListState>>);

impl ConversationList {
    pub(crate) async fn open(worker: &Worker, filter: ListFilter) -> Result<Self> {
        let view = worker.open(move |engine, id| Ok(engine.open_list(id, filter)));
        Ok(Self(view.await?))
    }

    /// Returns the present rows.
    pub fn rows(&self) -> Vec<Arc<ConversationRow>> {
        self.0.snapshot().values.clone()
    }

    /// Returns the present total of unread messages, and whether there are more rows.
    pub fn state(&self) -> ListState {
        self.0.snapshot().state
    }

    /// Returns the present content and its changes.
    pub fn updates(&self) -> Updates<ConversationRow, ListState> {
        self.0.updates()
    }

    /// Adds 50 rows to the window.
    pub async fn load_more(&self) -> Result<()> {
        self.0.run(|engine, id| engine.load_more(id)).await
    }

    /// Closes the list for all clones, which ends its updates.
    pub fn close(&self) {
        self.0.close();
    }
}

/// A live view of who is online, in the order of the given users. A user appears once the cluster
/// has reported them. Cheap to clone. It closes when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct PresenceList(Arc<View<v1::Presence, ()>>);

impl PresenceList {
    pub(crate) async fn open(worker: &Worker, users: Vec<String>) -> Result<Self> {
        let view = worker.open(move |engine, id| engine.open_presence(id, users));
        Ok(Self(view.await?))
    }

    /// Returns the last known presence of the users.
    pub fn users(&self) -> Vec<Arc<v1::Presence>> {
        self.0.snapshot().values.clone()
    }

    /// Returns the present content and its changes.
    pub fn updates(&self) -> Updates<v1::Presence, ()> {
        self.0.updates()
    }

    /// Closes the view for all clones, which ends its updates.
    pub fn close(&self) {
        self.0.close();
    }
}
