//! The records of files and their references: see [`crate::files`].
//!
//! Invariants: a file has a timer exactly if it is deleted or has no reference; a reference has a
//! timer exactly if it has a check; a released reference has a check; a file is among the uploads
//! of its uploader until it is purged.

use super::{Apply, ApplyContext, file_uses};
use crate::command::ChangeFile;
use crate::error::CommandError;
use crate::files::{
    Audience, FIRST_CHECK_MS, FileChange, FileName, FileTimer, Holder, MediaId, ReferenceCheck,
    SECOND_PURGE_MS,
};
use crate::ids::{TimestampMs, UserId};
use crate::keys::{Key, SlotKeys};
use crate::records::{FileRecord, FileState, ReferenceRecord};
use crate::view::View;

/// The maximum number of references of a purged file that one command removes.
const REMOVED_MAX: usize = 256;
/// The maximum length of [`FileRecord::first_holders`].
const FIRST_HOLDERS_MAX: usize = 16;

/// A file during a command.
struct OpenFile {
    id: MediaId,
    keys: SlotKeys,
    record: FileRecord,
}

/// The next check of a reference.
#[derive(Clone, Copy)]
enum NextCheck {
    /// The last one has found a use.
    Never(Audience),
    AfterMs(u64),
}

fn later(cx: &ApplyContext<'_>, delay_ms: u64) -> TimestampMs {
    TimestampMs(cx.at.0.saturating_add_unsigned(delay_ms))
}

impl Apply for ChangeFile {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        let ChangeFile { file: id, change } = self;
        let Some(mut file) = OpenFile::find(view, id) else {
            return create(view, cx, id, change);
        };
        match change {
            FileChange::Create { .. } => return Ok(()),
            FileChange::Refer { holder, by, name } => file.refer(view, cx, &holder, &by, name)?,
            FileChange::Recheck(holder) => {
                // The reference is missing if a recovery has lost it, or the send took very long.
                let reference = file.reference_key(&holder).get(view).unwrap_or_default();
                if file.record.is_stored() {
                    file.record.was_used = true;
                    file.set_timer(view, cx, None);
                    let next = (reference.is_released, NextCheck::AfterMs(0));
                    file.set_reference(view, cx, &holder, Some(next));
                }
            }
            FileChange::Checked {
                holder,
                check,
                audience,
                delay_ms,
            } => {
                let reference = file.reference_key(&holder).get(view).unwrap_or_default();
                if reference.check.is_some_and(|planned| planned.id == check) {
                    file.checked(view, cx, (&holder, reference), audience, delay_ms);
                }
            }
            FileChange::Delete => file.delete(view, cx),
            FileChange::Purged => {
                if let FileState::Deleted(uploader) = &file.record.state {
                    view.delete(&file.keys.uploads(uploader).key(id));
                    file.record.state = FileState::Purged;
                    let at = later(cx, SECOND_PURGE_MS);
                    file.set_timer(view, cx, Some(at));
                }
            }
            FileChange::Remove => {
                if file.remove(view, cx) {
                    return Ok(());
                }
            }
            FileChange::Postpone { delay_ms } => {
                if file.record.delete_at.is_some() {
                    let at = later(cx, delay_ms);
                    file.set_timer(view, cx, Some(at));
                }
            }
        }
        file.save(view, cx);
        Ok(())
    }
}

/// Applies a change to a file that has no record.
fn create(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    id: MediaId,
    change: FileChange,
) -> Result<(), CommandError> {
    let (info, cluster_id, unused_ms) = match change {
        FileChange::Create {
            info,
            cluster_id,
            unused_ms,
        } => (info, cluster_id, unused_ms),
        FileChange::Refer { .. } => return Err(CommandError::FileNotFound { file: id }),
        _ => return Ok(()),
    };
    let keys = SlotKeys(id.slot());
    view.put(&keys.uploads(&info.uploader).key(id), b"");
    let record = FileRecord {
        cluster_id,
        state: FileState::Stored(info),
        delete_at: None,
        references: 0,
        released: 0,
        was_used: false,
        first_holders: Vec::new(),
    };
    let (mut file, at) = (OpenFile { id, keys, record }, later(cx, unused_ms));
    file.set_timer(view, cx, Some(at));
    file.save(view, cx);
    Ok(())
}

/// Applies the part of a due timer that needs no other shard and no object store.
pub(super) fn run_timer(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    at: TimestampMs,
    timer: FileTimer,
) {
    let key = timer.clone().key(at);
    if view.get(&key).is_none() {
        return;
    }
    match timer {
        FileTimer::ReportUse(..) => view.delete(&key),
        FileTimer::ReleaseAll(group) => {
            view.delete(&key);
            file_uses::release_all(view, cx, &group);
        }
        // Only the answer of the holder ends a check.
        FileTimer::CheckReference(..) => {}
        FileTimer::Delete(id) => {
            if let Some(mut file) = OpenFile::find(view, id) {
                file.delete(view, cx);
                file.save(view, cx);
            }
        }
    }
}

impl OpenFile {
    fn find(view: &impl View, id: MediaId) -> Option<OpenFile> {
        let keys = SlotKeys(id.slot());
        let record = keys.files().get(view, id)?;
        Some(OpenFile { id, keys, record })
    }

    fn save(&self, view: &mut impl View, cx: &mut ApplyContext<'_>) {
        cx.save(view, &self.keys.files().key(self.id), &self.record);
    }

    fn reference_key(&self, holder: &Holder) -> Key<ReferenceRecord> {
        self.keys.file_references(self.id).key(holder)
    }

    fn refer(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        holder: &Holder,
        by: &UserId,
        name: FileName,
    ) -> Result<(), CommandError> {
        let (was_used, is_readable) = (self.record.was_used, self.record.readable().is_some());
        let not_found = CommandError::FileNotFound { file: self.id };
        let FileState::Stored(info) = &mut self.record.state else {
            return Err(not_found);
        };
        let is_uploader = info.uploader == *by;
        // Otherwise a recipient could bring back the file of a message that has expired.
        if was_used && !is_readable && !is_uploader {
            return Err(not_found);
        }
        if !was_used && !name.is_empty() && (is_uploader || info.name.is_empty()) {
            info.name = name;
        }
        let first = &mut self.record.first_holders;
        let has_room = first.is_empty() || (is_uploader && first.len() < FIRST_HOLDERS_MAX);
        if has_room && !first.contains(holder) {
            first.push(holder.clone());
        }
        self.set_timer(view, cx, None);
        let next = (false, NextCheck::AfterMs(FIRST_CHECK_MS));
        self.set_reference(view, cx, holder, Some(next));
        Ok(())
    }

    fn checked(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        (holder, reference): (&Holder, ReferenceRecord),
        audience: Option<Audience>,
        delay_ms: u64,
    ) {
        let next = match (audience, reference.is_released) {
            (Some(audience), _) => Some((false, NextCheck::Never(audience))),
            (None, false) => Some((true, NextCheck::AfterMs(delay_ms))),
            (None, true) => {
                // A report of a use may have caused this check before the delay was over.
                let is_over = reference.removable_at <= cx.at;
                let left_ms = reference.removable_at.0.abs_diff(cx.at.0);
                (!is_over).then_some((true, NextCheck::AfterMs(left_ms)))
            }
        };
        self.set_reference(view, cx, holder, next);
        // Only the timer deletes, because its leader knows whether a rewind has lost references.
        if self.record.references == 0 && self.record.is_stored() {
            let at = cx.at;
            self.set_timer(view, cx, Some(at));
        }
    }

    /// Replaces a reference and its timer. `next` says whether it is released, and when it is
    /// checked; none removes it.
    fn set_reference(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        holder: &Holder,
        next: Option<(bool, NextCheck)>,
    ) {
        let (id, key) = (self.id, self.reference_key(holder));
        let timer = |check: ReferenceCheck| {
            FileTimer::CheckReference(check.id, id, holder.clone()).key(check.at)
        };
        let ranked = |audience: Audience| {
            let audiences = SlotKeys(id.slot()).file_audiences(id);
            audiences.key((audience as u8, holder.clone()))
        };
        let (record, old) = (&mut self.record, key.get(view));
        if let Some(old) = old {
            view.delete(&ranked(old.audience));
            record.references = record.references.saturating_sub(1);
            record.released = record.released.saturating_sub(old.is_released.into());
            if let Some(check) = old.check {
                view.delete(&timer(check));
            }
        }
        let Some((is_released, next_check)) = next else {
            record.first_holders.retain(|first| first != holder);
            view.delete(&key);
            return;
        };
        let mut new = ReferenceRecord {
            is_released,
            ..ReferenceRecord::default()
        };
        if let NextCheck::AfterMs(delay_ms) = next_check {
            let check = ReferenceCheck {
                at: later(cx, delay_ms),
                id: cx.version(),
            };
            cx.set_job(view, &timer(check));
            new.check = Some(check);
            if is_released {
                let released = old.filter(|old| old.is_released);
                new.removable_at = released.map_or(check.at, |old| old.removable_at);
            }
        }
        if !is_released {
            new.audience = match next_check {
                NextCheck::Never(audience) => audience,
                NextCheck::AfterMs(_) => old.unwrap_or_default().audience,
            };
            view.put(&ranked(new.audience), b"");
        }
        record.references += 1;
        record.released += u64::from(is_released);
        cx.save(view, &key, &new);
    }

    /// Replaces the timer of the file.
    fn set_timer(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        at: Option<TimestampMs>,
    ) {
        if let Some(old) = std::mem::replace(&mut self.record.delete_at, at) {
            view.delete(&FileTimer::Delete(self.id).key(old));
        }
        if let Some(at) = at {
            cx.set_job(view, &FileTimer::Delete(self.id).key(at));
        }
    }

    /// Marks a stored file as deleted. Its timer then deletes the object.
    fn delete(&mut self, view: &mut impl View, cx: &mut ApplyContext<'_>) {
        if let FileState::Stored(info) = &self.record.state {
            self.record.state = FileState::Deleted(info.uploader.clone());
            let at = cx.at;
            self.set_timer(view, cx, Some(at));
        }
    }

    /// Removes some references of a purged file whose timer is due, and with the last of them the
    /// record. Returns whether the record is gone.
    fn remove(&mut self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> bool {
        let is_due = self.record.delete_at.is_some_and(|at| at <= cx.at);
        if self.record.state != FileState::Purged || !is_due {
            return false;
        }
        let references = self.keys.file_references(self.id).all();
        let holders = references.ids(view, REMOVED_MAX);
        for holder in &holders {
            self.set_reference(view, cx, holder, None);
        }
        let is_last = holders.len() < REMOVED_MAX;
        if is_last {
            self.set_timer(view, cx, None);
            view.delete(&self.keys.files().key(self.id));
        }
        is_last
    }
}
