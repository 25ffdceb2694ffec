//! How an SDK follows a view. It calls `take` for the changes so far, and awaits `changed` for more.
//!
//! `take` does not wait. So an SDK can show the effect of a call before that call returns, and a
//! cancelled wait cannot lose a batch.
//!
//! A view is a list that the Rust SDK keeps current, such as a timeline. The SDKs for Kotlin, Swift
//! and Python keep a copy, and apply each batch of diffs to it.

use carillon_sdk::{self as sdk, proto};
use futures_util::FutureExt;
use parking_lot::Mutex;

use crate::model::{
    ConversationRow, FeedState, ListState, Presence, Status, TimelineItem, TimelineState, int,
};

/// Defines the diff, the batch and the reader of one kind of view. UniFFI has no generic types.
macro_rules! updates {
    ($updates:ident, $update:ident, $diff:ident, $value:ident, $state:ident) => {
        /// One change of a view. Each index refers to the list after the earlier diffs of the
        /// batch. An element that moves is removed and inserted.
        #[derive(uniffi::Enum)]
        pub enum $diff {
            /// Replaces all elements.
            Reset { values: Vec<$value> },
            /// Inserts an element.
            Insert { index: i32, value: $value },
            /// Replaces an element with a newer one of the same id.
            Set { index: i32, value: $value },
            /// Removes an element.
            Remove { index: i32 },
        }

        /// One batch of changes. The view is consistent after the whole batch.
        #[derive(uniffi::Record)]
        pub struct $update {
            /// The changes of the elements, in order. The first batch has one reset.
            pub diffs: Vec<$diff>,
            /// The rest of the view after the batch.
            pub state: $state,
        }

        #[derive(uniffi::Object)]
        pub struct $updates(pub(crate) Mutex<sdk::Updates<sdk::$value, sdk::$state>>);

        #[uniffi::export]
        impl $updates {
            /// Returns the changes since the last call, if there are any.
            pub fn take(&self) -> Option<$update> {
                // Polls once. `??` returns if no batch is ready, or if the view is closed.
                // `next` is cancel-safe, so dropping its pending future loses nothing.
                let update = self.0.lock().next().now_or_never()??;
                let diffs = update.diffs.into_iter().map(|diff| match diff {
                    sdk::Diff::Reset { values } => $diff::Reset {
                        values: values.into_iter().map(Into::into).collect(),
                    },
                    sdk::Diff::Insert { index, value } => $diff::Insert {
                        index: int(index),
                        value: value.into(),
                    },
                    sdk::Diff::Set { index, value } => $diff::Set {
                        index: int(index),
                        value: value.into(),
                    },
                    sdk::Diff::Remove { index } => $diff::Remove { index: int(index) },
                });
                Some($update {
                    diffs: diffs.collect(),
                    state: update.state.into(),
                })
            }

            /// Waits for a change after the last `take`. Returns false once the view is closed.
            pub async fn changed(&self) -> bool {
                // Two statements, so that the lock is free during the wait and `take` can run.
                let changed = self.0.lock().changed();
                changed.await
            }
        }
    };
}

updates!(ListUpdates, ListUpdate, RowDiff, ConversationRow, ListState);
updates!(
    TimelineUpdates,
    TimelineUpdate,
    ItemDiff,
    TimelineItem,
    TimelineState
);
updates!(FeedUpdates, FeedUpdate, FeedDiff, TimelineItem, FeedState);

/// A presence list has at most 200 short elements, so it crosses the interface without diffs.
#[derive(uniffi::Object)]
pub struct PresenceHandle {
    list: sdk::PresenceList,
    // The reader of the diffs, and the list with all diffs so far applied.
    updates: Mutex<(sdk::Updates<proto::Presence, ()>, Vec<proto::Presence>)>,
}

impl From<sdk::PresenceList> for PresenceHandle {
    fn from(list: sdk::PresenceList) -> Self {
        let updates = Mutex::new((list.updates(), Vec::new()));
        Self { list, updates }
    }
}

#[uniffi::export]
impl PresenceHandle {
    /// Returns all users, if one has changed since the last call.
    pub fn take(&self) -> Option<Vec<Presence>> {
        let (updates, users) = &mut *self.updates.lock();
        for diff in updates.next().now_or_never()??.diffs {
            diff.apply(users);
        }
        Some(users.iter().cloned().map(Into::into).collect())
    }

    /// Waits for a change after the last `take`. Returns false once the view is closed.
    pub async fn changed(&self) -> bool {
        let changed = self.updates.lock().0.changed();
        changed.await
    }

    pub fn close_view(&self) {
        self.list.close();
    }
}

#[derive(uniffi::Object)]
pub struct StatusUpdates(pub(crate) Mutex<sdk::StatusUpdates>);

#[uniffi::export]
impl StatusUpdates {
    /// Returns the status, if it has changed since the last call.
    pub fn take(&self) -> Option<Status> {
        Some(self.0.lock().next().now_or_never()??.into())
    }

    /// Waits for a change after the last `take`. Returns false once the chat is closed.
    pub async fn changed(&self) -> bool {
        let changed = self.0.lock().changed();
        changed.await
    }
}
