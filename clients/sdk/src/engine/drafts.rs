//! Keeps one device from overwriting the draft of another.
//!
//! The version of a draft is its `updated_at_ms`. A draft in the outbox names the version that the
//! user has replaced. If the cluster has another one, two devices have written at the same time.
//! Each of them then keeps its own text: the cluster's draft stays, and the other one stays in its
//! outbox. A cluster without the feature `draft_versions` takes each write.

use carillon_proto::v1;

use super::Engine;
use super::outbox::Pending;
use crate::error::Result;
use crate::store::Action;

impl Engine {
    fn drafts_of<'a>(&'a self, id: &'a str) -> impl Iterator<Item = (u64, &'a Pending)> {
        self.entries_of(id)
            .filter(|(_, pending)| matches!(pending.entry.action, Action::Draft { .. }))
    }

    /// Returns the version that a new draft replaces. An unsent draft hides the cluster's, so the
    /// user has seen no newer version than the one that it replaces.
    pub(super) fn replaced_draft_ms(&self, id: &str) -> Result<Option<i64>> {
        if let Some((_, unsent)) = self.drafts_of(id).last() {
            return Ok(unsent.entry.replaces_draft_at_ms);
        }
        let stored = self.store.row(id)?.and_then(|row| row.state.draft);
        let stored_ms = stored.map_or(0, |draft| draft.updated_at_ms);
        // A late inbox entry may have put an older draft into the row.
        let own_ms = (self.conversations.get(id)).map_or(0, |open| open.own_draft_ms);
        Ok(Some(stored_ms.max(own_ms)))
    }

    /// Returns the draft that the cluster may have stored without a response. A newer draft must
    /// wait for it, because only its response tells which version is this device's own.
    pub(super) fn unconfirmed_draft(&self, id: &str) -> Option<u64> {
        let (position, first) = self.drafts_of(id).next()?;
        (first.may_be_sent && !first.is_local).then_some(position)
    }

    /// Handles the response to a draft. `kept` is the draft that the cluster has now.
    pub(super) fn draft_answered(&mut self, position: u64, kept: Option<v1::Draft>) -> Result<()> {
        let pending = &self.outbox[&position];
        let (id, is_state_replaced) = (
            pending.entry.conversation.clone(),
            pending.is_state_replaced,
        );
        let Action::Draft { text } = pending.entry.action.clone() else {
            return self.remove_entry(position);
        };

        if let Some(own) = kept.as_ref().filter(|kept| kept.text == text) {
            self.own_draft_stored(&id, own.updated_at_ms)?;
        }
        // A text with which the cluster's draft begins is not lost. That includes the empty text.
        let is_lost = (kept.as_ref()).is_some_and(|kept| !kept.text.starts_with(&text));

        // A state that the cluster has reported meanwhile may be newer, so it stays. If it is older,
        // another report follows.
        match self.store.row(&id)? {
            Some(mut row) if !is_state_replaced => {
                row.state.draft = kept;
                self.save_row(row)?;
            }
            Some(_) => {}
            None => self.list_sync.mark_stale(),
        }

        if is_lost && self.is_last_draft(position) {
            self.outbox
                .entry(position)
                .and_modify(|pending| pending.is_local = true);
            return Ok(());
        }
        self.remove_entry(position)
    }

    /// Lets the next drafts of a conversation replace this device's own one.
    fn own_draft_stored(&mut self, id: &str, version_ms: i64) -> Result<()> {
        if let Some(open) = self.conversations.get_mut(id) {
            open.own_draft_ms = version_ms;
        }
        for (position, Pending { entry, .. }) in &mut self.outbox {
            if entry.conversation == id && matches!(entry.action, Action::Draft { .. }) {
                entry.replaces_draft_at_ms = Some(version_ms);
                self.store.save_entry(Some(*position), entry)?;
            }
        }
        Ok(())
    }
}
