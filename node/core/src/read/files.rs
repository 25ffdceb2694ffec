//! Queries on uploaded files.

use super::used_slots;
use crate::files::{FileUse, Holder, MediaId};
use crate::ids::{SlotRange, UserId};
use crate::keys::SlotKeys;
use crate::records::FileRecord;
use crate::view::ReadView;

/// The record of a file.
pub fn file(view: &impl ReadView, file: MediaId) -> Option<FileRecord> {
    SlotKeys(file.slot()).files().get(view, file)
}

/// Whether some record of a holder refers to a file.
pub fn uses_file(view: &impl ReadView, holder: &Holder, file: MediaId) -> bool {
    let uses = SlotKeys(holder.slot()).file_uses(holder);
    let first = uses.starting_at((file, FileUse::FIRST)).ids(view, 1);
    first.first().is_some_and(|(used, _)| *used == file)
}

/// At most `limit` of the files that a user has uploaded, and whose objects may exist.
pub fn uploads(
    view: &impl ReadView,
    slots: SlotRange,
    uploader: &UserId,
    limit: usize,
) -> Vec<MediaId> {
    let mut found = Vec::new();
    for slot in used_slots(view, slots, slots.first) {
        let uploads = SlotKeys(slot).uploads(uploader).all();
        found.extend(uploads.ids(view, limit - found.len()));
        if found.len() == limit {
            break;
        }
    }
    found
}

/// The number of all [`uploads`].
pub fn upload_count(view: &impl ReadView, slots: SlotRange, uploader: &UserId) -> usize {
    let count = |slot| SlotKeys(slot).uploads(uploader).all().count(view);
    used_slots(view, slots, slots.first).map(count).sum()
}
