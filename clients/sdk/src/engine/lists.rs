//! The views of the conversation list.
//!
//! A row is one conversation in the list, and its preview is its last message. A view shows the
//! first `size` rows of the store, its window. A change only marks the view as dirty. The refresh
//! after the transaction reads the order again, but builds only the rows that were touched.

use std::collections::HashMap;
use std::sync::Arc;

use carillon_proto::v1;

use super::render::{self, Expiry};
use super::{Engine, PAGE_SIZE, ViewId};
use crate::error::{Error, Result};
use crate::model::{ConversationRow, ListFilter, ListState};
use crate::store::StoredRow;
use crate::updates::{Publisher, Reader, Updates};

pub(super) struct ListView {
    publisher: Publisher<ConversationRow, ListState>,
    filter: ListFilter,
    /// How many rows the view shows at most.
    size: usize,
    /// The rows of the window that have not changed since they were read.
    unchanged: HashMap<String, Arc<ConversationRow>>,
    /// When the first preview expires, since the Unix epoch.
    expires_at_ms: Option<i64>,
    pub(super) is_dirty: bool,
}

impl ListView {
    /// Makes the next refresh read this row again.
    pub(super) fn touch(&mut self, id: &str) {
        self.unchanged.remove(id);
        self.is_dirty = true;
    }

    pub(super) fn touch_all(&mut self) {
        self.unchanged.clear();
        self.is_dirty = true;
    }
}

impl Engine {
    pub(crate) fn open_list(
        &mut self,
        view: ViewId,
        filter: ListFilter,
    ) -> Reader<ConversationRow, ListState> {
        let (publisher, reader) = Publisher::new();
        let list = ListView {
            publisher,
            filter,
            size: PAGE_SIZE,
            unchanged: HashMap::new(),
            expires_at_ms: None,
            is_dirty: true,
        };
        self.lists.insert(view, list);
        reader
    }

    pub(crate) fn load_more(&mut self, view: ViewId) -> Result<()> {
        let list = self
            .lists
            .get_mut(&view)
            .ok_or_else(|| Error::closed("list"))?;
        list.size += PAGE_SIZE;
        list.is_dirty = true;
        Ok(())
    }

    pub(crate) fn broadcasts(&self) -> Updates<v1::TimelineHead, ()> {
        self.broadcasts.updates()
    }

    /// Records the last entry of a conversation, if it is a broadcast.
    /// A broadcast reaches all users, and has no row until the user reads it. So it has its own
    /// view.
    pub(super) fn apply_head_to_broadcasts(&self, id: &str, last_seq: u64) {
        if !id.starts_with("broadcast:") {
            return;
        }
        let head = Arc::new(v1::TimelineHead {
            conversation_id: id.to_owned(),
            last_seq,
        });

        // The heads stay sorted by id, with one for each broadcast.
        let mut heads = self.broadcasts.current().values.clone();
        match heads.binary_search_by_key(&id, |head| &head.conversation_id) {
            Ok(index) => heads[index] = head,
            Err(index) => heads.insert(index, head),
        }
        self.broadcasts.publish(heads, ());
    }

    /// Marks the lists in which a preview has expired for a refresh.
    /// For a later expiry, `has_reached_unix` also sets the timer that wakes the engine.
    pub(super) fn expire_rows(&mut self) {
        for list in self.lists.values_mut() {
            if list
                .expires_at_ms
                .is_some_and(|at| self.clock.has_reached_unix(at))
            {
                list.touch_all();
            }
        }
    }

    pub(super) fn refresh_lists(&mut self) -> Result<()> {
        // The views leave `self` for the loop, whose method borrows the whole engine.
        let mut lists = std::mem::take(&mut self.lists);
        let mut dirty = lists.values_mut().filter(|list| list.is_dirty);
        let result = dirty.try_for_each(|list| self.refresh_list(list));
        self.lists = lists;
        result
    }

    fn refresh_list(&self, list: &mut ListView) -> Result<()> {
        // One row beyond the window shows whether there are more. While the first download of the
        // list still runs, a full window may have more rows in the cluster.
        let mut ids = self.row_ids(list.filter, list.size + 1)?;
        let has_more =
            ids.len() > list.size || ids.len() == list.size && !self.account.is_list_complete;
        ids.truncate(list.size);

        let mut unchanged = std::mem::take(&mut list.unchanged);
        let mut expiry = Expiry::new(&self.clock);
        let mut rows = Vec::with_capacity(ids.len());
        let replies = self.store.unread_replies()?;
        for id in ids {
            let unread_replies = replies.get(&id).copied().unwrap_or(0);
            // `expiry` notes reused rows, too, because it must find the first expiry of the whole
            // window.
            let row = match unchanged.remove(&id) {
                Some(row) if row.unread_replies == unread_replies => row,
                _ => {
                    let Some(stored) = self.store.row(&id)? else {
                        continue;
                    };
                    Arc::new(ConversationRow {
                        unread_replies,
                        ..self.render_row(stored, &mut expiry)?
                    })
                }
            };
            row.summary
                .last_message
                .iter()
                .for_each(|last| expiry.note(last));

            // The row of a thread also shows its root, the message to which the thread replies.
            if let Some(root) = &row.summary.root {
                expiry.note(root);
            }
            list.unchanged.insert(id, row.clone());
            rows.push(row);
        }

        list.expires_at_ms = expiry.next_ms();
        list.is_dirty = false;
        let unread_total = self.store.unread_total()?;
        list.publisher.publish(
            rows,
            ListState {
                unread_total,
                has_more,
            },
        );
        Ok(())
    }

    /// Returns the ids of the first rows of a list.
    fn row_ids(&self, filter: ListFilter, limit: usize) -> Result<Vec<String>> {
        let mut ids = Vec::new();
        for id in self.store.row_ids(filter, limit)? {
            if ids.len() == limit {
                break;
            }
            if filter != ListFilter::Mentions || self.own_state(&id)?.mentions > 0 {
                ids.push(id);
            }
        }
        Ok(ids)
    }

    /// Builds the row that the app sees: with unsent changes, without expired contents, and with the
    /// newest profile of the last sender.
    fn render_row(&self, stored: StoredRow, expiry: &mut Expiry<'_>) -> Result<ConversationRow> {
        let mut summary = self.with_outbox(stored).into_summary();
        summary
            .last_message
            .iter_mut()
            .for_each(|last| expiry.apply(last));
        if let Some(root) = &mut summary.root {
            expiry.apply(root);
        }

        // A saved profile that has changed touches all rows, so no reused row keeps the old one.
        if let Some(sender) = &mut summary.last_sender
            && let Some((newer, _)) = self.store.profile(&sender.user_id)?
            && newer.changed_at_ms > sender.changed_at_ms
        {
            *sender = newer;
        }
        Ok(render::row(summary))
    }
}
