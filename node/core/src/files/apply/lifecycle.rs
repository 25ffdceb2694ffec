//! The life of an uploaded file, in the shard that has its record. [`crate::files`] has the protocol.
//!
//! A *holder* is a conversation or a user that may use the file, for example in a message. The file
//! has one *reference* for each holder. The holder may be in another shard, so the leader *checks* a
//! reference: it asks that shard whether a use exists. A reference without a use is *released*, and
//! a second check after a delay removes it.
//!
//! The *audience* says who sees a holder's uses. It only decides which holders a download asks
//! first whether the user may read the file.
//!
//! Example: Ann uploads a photo (`Create`) and sends it to a group (`Refer`). A check finds her message
//! (`Checked`). She deletes the message (`Recheck`), and two checks find no use, which removes the last
//! reference. The file's timer marks the file as deleted. The leader deletes its object (`Purged`), and
//! does so again an hour later. Then the record goes (`Remove`).
//!
//! Invariants:
//! - A file has a timer exactly if it is deleted or has no reference.
//! - A reference has a timer exactly if it has a check. A released reference has a check.
//! - A file is among the uploads of its uploader until it is purged.

use super::uses;
use crate::apply::{Apply, ApplyContext};
use crate::command::ChangeFile;
use crate::error::CommandError;
use crate::files::{
    Audience, FIRST_CHECK_MS, FileChange, FileName, FileTimer, Holder, MediaId, ReferenceCheck,
    SECOND_PURGE_MS,
};
use crate::ids::{TimestampMs, UserId};
use crate::keys::{Key, SlotKeys};
use crate::records::{FileRecord, FileState, ReferenceRecord};
use crate::version::ClusterVersion;
use crate::view::View;

/// The maximum number of references of a purged file that one command removes.
const REMOVED_MAX: usize = 256;
/// The maximum length of [`FileRecord::first_holders`].
const FIRST_HOLDERS_MAX: usize = 16;

/// The record of a file while a command changes it. The command ends with [`OpenFile::save`].
struct OpenFile {
    id: MediaId,
    keys: SlotKeys,
    record: FileRecord,
}

/// The state that a command gives a reference.
#[derive(Clone, Copy)]
enum ReferenceState {
    /// The holder may have a use. A check will tell.
    Unchecked { check_in_ms: u64 },
    /// A check has found a use, which this audience sees. No further check is planned.
    Used(Audience),
    /// A check has found no use. Another one follows.
    Released { check_in_ms: u64 },
    /// The reference no longer exists.
    Removed,
}

/// The time `delay_ms` after that of the command.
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
            // The file exists, so this is a repeated command.
            FileChange::Create { .. } => return Ok(()),
            FileChange::Refer { holder, by, name } => file.refer(view, cx, &holder, &by, name)?,
            FileChange::Recheck(holder) => file.recheck(view, cx, &holder),
            FileChange::Checked {
                holder,
                check,
                audience,
                delay_ms,
            } => {
                let reference = file.reference_key(&holder).get(view).unwrap_or_default();
                // The answer to a check that was replaced may be older than a new use.
                if reference.check.is_some_and(|planned| planned.id == check) {
                    file.checked(view, cx, (&holder, reference), audience, delay_ms);
                }
            }
            FileChange::Delete => file.delete(view, cx),
            FileChange::Purged => file.mark_purged(view, cx),
            FileChange::Remove => {
                let is_gone = file.remove(view, cx);
                if is_gone {
                    return Ok(());
                }
            }
            FileChange::Postpone { delay_ms } => {
                // Without a timer, the file has got a reference meanwhile and must stay.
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

/// Applies a change to a file that has no record. Only `Create` has an effect.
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

    // The timer deletes the file unless a reference arrives first.
    let (mut file, at) = (OpenFile { id, keys, record }, later(cx, unused_ms));
    file.set_timer(view, cx, Some(at));
    file.save(view, cx);
    Ok(())
}

/// Applies the part of a due timer that needs no other shard and no object store.
pub(crate) fn run_timer(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    at: TimestampMs,
    timer: FileTimer,
) {
    let key = timer.clone().key(at);
    // The timer has run already, or was moved.
    if view.get(&key).is_none() {
        return;
    }

    match timer {
        // The leader has sent `Recheck` to the file's shard, so only the key remains.
        FileTimer::ReportUse(..) => view.delete(&key),
        FileTimer::ReleaseAll(group) => {
            view.delete(&key);
            uses::release_all(view, cx, &group);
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

    /// Adds the reference of a holder that is about to use the file, or renews it.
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
        // A file is readable while it has a reference that is not released.
        // Only the uploader may revive a used file that is no longer readable. Otherwise
        // a recipient could bring back the file of a message that has expired.
        if was_used && !is_readable && !is_uploader {
            return Err(not_found);
        }

        // The first name stays, because a message may show it before its use is reported here. In
        // cluster version 1, the uploader may replace it until then.
        let may_replace = is_uploader && cx.cluster_version() < ClusterVersion::V2;
        if !was_used && !name.is_empty() && (info.name.is_empty() || may_replace) {
            info.name = name;
        }

        // Each download asks these holders. After the first one, only the uploader adds to them, so
        // other users cannot fill the list.
        let first = &mut self.record.first_holders;
        let has_room = first.is_empty() || (is_uploader && first.len() < FIRST_HOLDERS_MAX);
        if has_room && !first.contains(holder) {
            first.push(holder.clone());
        }

        // The use is stored after the reference, so an immediate check would not find it.
        self.set_timer(view, cx, None);
        let check_in_ms = FIRST_CHECK_MS;
        self.set_reference(view, cx, holder, ReferenceState::Unchecked { check_in_ms });
        Ok(())
    }

    /// Plans an immediate check of a reference, because the holder's uses have changed.
    fn recheck(&mut self, view: &mut impl View, cx: &mut ApplyContext<'_>, holder: &Holder) {
        // The reference is missing if a recovery has lost it, or the send took very long.
        let reference = self.reference_key(holder).get(view).unwrap_or_default();
        if !self.record.is_stored() {
            return;
        }

        self.record.was_used = true;
        self.set_timer(view, cx, None);
        // A released reference gives no access until a check has found a use.
        let state = if reference.is_released {
            ReferenceState::Released { check_in_ms: 0 }
        } else {
            ReferenceState::Unchecked { check_in_ms: 0 }
        };
        self.set_reference(view, cx, holder, state);
    }

    /// Stores the result of a check. `audience` is none if the holder has no use. `delay_ms` is
    /// the time from the release of a reference to the check that may remove it.
    fn checked(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        (holder, reference): (&Holder, ReferenceRecord),
        audience: Option<Audience>,
        delay_ms: u64,
    ) {
        let state = match audience {
            Some(audience) => ReferenceState::Used(audience),
            None if !reference.is_released => ReferenceState::Released {
                check_in_ms: delay_ms,
            },
            None if reference.removable_at <= cx.at => ReferenceState::Removed,
            // A `Recheck` has caused this check before the end of the delay.
            None => ReferenceState::Released {
                check_in_ms: reference.removable_at.0.abs_diff(cx.at.0),
            },
        };
        self.set_reference(view, cx, holder, state);

        // Only the timer deletes the file. A recovery with data loss may have lost references, and
        // only the leader that runs the timer knows of that and can postpone it.
        if self.record.references == 0 && self.record.is_stored() {
            let at = cx.at;
            self.set_timer(view, cx, Some(at));
        }
    }

    /// Replaces a reference, with its timer and its key in the index of audiences.
    fn set_reference(
        &mut self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        holder: &Holder,
        state: ReferenceState,
    ) {
        let key = self.reference_key(holder);
        let old = key.get(view);
        if let Some(old) = old {
            view.delete(&self.audience_key(holder, old.audience));
            let record = &mut self.record;
            record.references = record.references.saturating_sub(1);
            record.released = record.released.saturating_sub(old.is_released.into());
            if let Some(check) = old.check {
                view.delete(&self.check_timer_key(holder, check));
            }
        }

        let mut new = ReferenceRecord::default();
        match state {
            ReferenceState::Unchecked { check_in_ms } => {
                new.check = Some(self.plan_check(view, cx, holder, check_in_ms));
                new.audience = old.unwrap_or_default().audience;
            }
            ReferenceState::Used(audience) => new.audience = audience,
            ReferenceState::Released { check_in_ms } => {
                let check = self.plan_check(view, cx, holder, check_in_ms);
                new.check = Some(check);
                new.is_released = true;
                // The delay begins with the release. Further checks do not move its end.
                let released = old.filter(|old| old.is_released);
                new.removable_at = released.map_or(check.at, |old| old.removable_at);
            }
            ReferenceState::Removed => {
                self.record.first_holders.retain(|first| first != holder);
                view.delete(&key);
                return;
            }
        }

        if !new.is_released {
            view.put(&self.audience_key(holder, new.audience), b"");
        }
        self.record.references += 1;
        self.record.released += u64::from(new.is_released);
        cx.save(view, &key, &new);
    }

    /// Sets the timer for a new check of a reference.
    fn plan_check(
        &self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
        holder: &Holder,
        delay_ms: u64,
    ) -> ReferenceCheck {
        let check = ReferenceCheck {
            at: later(cx, delay_ms),
            // Unique for each command, so the answer to a replaced check has another id.
            id: cx.version(),
        };
        cx.set_job(view, &self.check_timer_key(holder, check));
        check
    }

    fn check_timer_key(&self, holder: &Holder, check: ReferenceCheck) -> Key<()> {
        FileTimer::CheckReference(check.id, self.id, holder.clone()).key(check.at)
    }

    /// The key in the index that gives a download the holders with the widest audience first.
    fn audience_key(&self, holder: &Holder, audience: Audience) -> Key<()> {
        let audiences = self.keys.file_audiences(self.id);
        audiences.key((audience as u8, holder.clone()))
    }

    /// Replaces the timer that deletes the file. None only removes it.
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

    /// Records that the object of a deleted file is gone. The timer deletes the object once more,
    /// because a copy that was running may still write it.
    fn mark_purged(&mut self, view: &mut impl View, cx: &mut ApplyContext<'_>) {
        if let FileState::Deleted(uploader) = &self.record.state {
            view.delete(&self.keys.uploads(uploader).key(self.id));
            self.record.state = FileState::Purged;
            let at = later(cx, SECOND_PURGE_MS);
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
            self.set_reference(view, cx, holder, ReferenceState::Removed);
        }

        // Otherwise the timer stays due, and the leader sends the command again.
        let is_last = holders.len() < REMOVED_MAX;
        if is_last {
            self.set_timer(view, cx, None);
            view.delete(&self.keys.files().key(self.id));
        }
        is_last
    }
}
