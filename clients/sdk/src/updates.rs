//! How an app follows a view. The engine replaces the view's snapshot, and each reader compares it
//! with the last one that it has read. So no queue can grow.
//!
//! A view is a live list, such as a timeline, with some further state `S`. A slow reader skips
//! snapshots, and gets their sum as one batch.

use std::sync::Arc;

use tokio::sync::watch;

use crate::diff::{self, Diff, Keyed};
use crate::model::Status;

#[derive(Debug)]
pub(crate) struct Snapshot<T, S> {
    pub(crate) values: Vec<Arc<T>>,
    pub(crate) state: S,
}

pub(crate) type Reader<T, S> = watch::Receiver<Arc<Snapshot<T, S>>>;

/// The engine's end of a view. Dropping it ends the updates.
pub(crate) struct Publisher<T, S>(watch::Sender<Arc<Snapshot<T, S>>>);

impl<T: Keyed, S: Default + PartialEq> Publisher<T, S> {
    pub(crate) fn new() -> (Self, Reader<T, S>) {
        let (values, state) = Default::default();
        let (sender, reader) = watch::channel(Arc::new(Snapshot { values, state }));
        (Self(sender), reader)
    }

    pub(crate) fn updates(&self) -> Updates<T, S>
    where
        S: Clone,
    {
        Updates::new(self.0.subscribe())
    }

    pub(crate) fn current(&self) -> Arc<Snapshot<T, S>> {
        self.0.borrow().clone()
    }

    /// Replaces the content, and wakes the readers if it differs.
    /// The keys of `values` must be unique, because the diffs match the elements by key.
    pub(crate) fn publish(&self, values: Vec<Arc<T>>, state: S) {
        let old = self.current();
        let is_same = old.state == state
            && old.values.len() == values.len()
            && (old.values.iter().zip(&values)).all(|(old, new)| diff::is_same(old, new));
        if !is_same {
            self.0.send_replace(Arc::new(Snapshot { values, state }));
        }
    }
}

/// One batch of changes. The view is consistent after the whole batch.
#[derive(Debug, Clone, PartialEq)]
pub struct Update<T, S> {
    /// The changes of the elements, in order. Empty if only `state` has changed.
    pub diffs: Vec<Diff<T>>,
    /// The rest of the view after the batch.
    pub state: S,
}

/// The changes of a view. The worker gathers the messages of rooms and large groups for up to
/// 16 ms, so that they share a batch. Other changes do not wait.
#[derive(Debug)]
pub struct Updates<T, S> {
    reader: Reader<T, S>,
    last: Option<Arc<Snapshot<T, S>>>,
}

impl<T: Keyed, S: Clone + PartialEq> Updates<T, S> {
    pub(crate) fn new(reader: Reader<T, S>) -> Self {
        Self { reader, last: None }
    }

    /// Returns the next batch, or `None` once the view is closed. The first batch comes at once,
    /// and has one [`Diff::Reset`]. Cancel-safe.
    pub async fn next(&mut self) -> Option<Update<T, S>> {
        loop {
            if self.last.is_some() {
                self.reader.changed().await.ok()?;
            }
            let new = self.reader.borrow_and_update().clone();
            let diffs = match self.last.replace(new.clone()) {
                None => vec![diff::reset(&new.values)],
                Some(old) => match diff::between(&old.values, &new.values) {
                    // The view has changed and changed back since the last batch.
                    diffs if diffs.is_empty() && old.state == new.state => continue,
                    diffs => diffs,
                },
            };
            let state = new.state.clone();
            return Some(Update { diffs, state });
        }
    }

    /// Waits for a change after the last batch, without taking it or borrowing `self`. Returns
    /// false once the view is closed.
    pub fn changed(&self) -> impl Future<Output = bool> + use<T, S> {
        // The clone starts with the version that `next` has seen, and marks nothing as seen here.
        changed(self.reader.clone())
    }
}

/// The changes of a chat's [`Status`]. A slow reader gets only the latest one.
#[derive(Debug)]
pub struct StatusUpdates {
    reader: watch::Receiver<Status>,
    has_begun: bool,
}

impl StatusUpdates {
    pub(crate) fn new(reader: watch::Receiver<Status>) -> Self {
        let has_begun = false;
        Self { reader, has_begun }
    }

    /// Returns the present status at first, and then each change. Returns `None` after
    /// [`Status::Closed`]. Cancel-safe.
    pub async fn next(&mut self) -> Option<Status> {
        if self.has_begun {
            self.reader.changed().await.ok()?;
        }
        self.has_begun = true;
        Some(self.reader.borrow_and_update().clone())
    }

    /// Like [`Updates::changed`].
    pub fn changed(&self) -> impl Future<Output = bool> + use<> {
        changed(self.reader.clone())
    }
}

async fn changed<T>(mut reader: watch::Receiver<T>) -> bool {
    reader.changed().await.is_ok()
}
