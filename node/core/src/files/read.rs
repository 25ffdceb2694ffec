//! Queries on uploaded files: who may download one, and what keeps it.
//!
//! A *holder* is a conversation or a user. Its *uses* of a file, such as messages and avatars, are in its
//! own slot. The file's slot has one *reference* for each holder. See [`crate::files`].
//!
//! A download is allowed if the user sees a use at some holder. The node gets candidates from
//! [`likely_holders`] in the file's shard, and asks [`sees_file`] in the shard of each. The
//! *audience* only orders these candidates, and allows nothing.

use crate::files::{Audience, FileUse, Holder, MediaId};
use crate::ids::{Slot, SlotRange, TimestampMs, UserId};
use crate::keys::{ConversationKeys, Entry, ParsePart, SlotKeys, Table, slot_of};
use crate::page::Page;
use crate::read::{Reader, used_slots};
use crate::records::{FileRecord, FileState};
use crate::shards::read as slots;
use crate::users::Account;
use crate::view::ReadView;

/// The record of a file.
pub fn file(view: &impl ReadView, file: MediaId) -> Option<FileRecord> {
    SlotKeys(file.slot()).files().get(view, file)
}

/// Who sees a file at a holder; none if no record of the holder refers to it.
pub fn file_audience(view: &impl ReadView, holder: &Holder, file: MediaId) -> Option<Audience> {
    Some(match (holder, first_use(view, holder, file)?) {
        (Holder::User(_), FileUse::Avatar) => Audience::Everyone,
        (Holder::Conversation(id), used @ (FileUse::Avatar | FileUse::Message(_))) => {
            let head = ConversationKeys::new(id).head().get(view);
            if id.is_broadcast() || head.is_some_and(|head| head.is_room) {
                Audience::Everyone
            } else if matches!(used, FileUse::Avatar)
                || id.is_posts()
                || id.is_thread()
                || id.support_pair().is_some()
            {
                Audience::Outsiders
            } else {
                Audience::Members
            }
        }
        // Scheduled messages and reports keep the file, but have the narrowest audience.
        _ => Audience::Members,
    })
}

/// The holder's use of a file whose key sorts first: an avatar, a message, a scheduled message, a
/// report, or a rejected message. So it is also the most widely visible one.
fn first_use(view: &impl ReadView, holder: &Holder, file: MediaId) -> Option<FileUse> {
    let uses = SlotKeys(holder.slot()).file_uses(holder);
    let mut first = uses.starting_at((file, FileUse::FIRST)).ids(view, 1);
    // The scan does not end with this file: without a use, it finds one of the next file.
    let (used, record) = first.pop()?;
    (used == file).then_some(record)
}

/// The first `limit` holders that have a reference to a file.
pub fn holders(view: &impl ReadView, file: MediaId, limit: usize) -> Vec<Holder> {
    let references = SlotKeys(file.slot()).file_references(file);
    references.all().ids(view, limit)
}

/// The holders at which a user most likely sees a file: at most `limit` of those in `own`, and the
/// `limit` with the widest audiences.
pub fn likely_holders(
    view: &impl ReadView,
    file: MediaId,
    own: &[Holder],
    limit: usize,
) -> Vec<Holder> {
    let keys = SlotKeys(file.slot());
    let refers = |holder: &&Holder| view.get(&keys.file_references(file).key(*holder)).is_some();
    let widest = keys.file_audiences(file).all().ids(view, limit);
    let own = own.iter().filter(refers).take(limit).cloned();
    own.chain(widest.into_iter().map(|(_, holder)| holder))
        .collect()
}

/// Whether a user sees a use of a file at a holder. No user sees the copies in reports.
pub fn sees_file(
    view: &impl ReadView,
    user: &UserId,
    (file, holder): &(MediaId, Holder),
    now: TimestampMs,
) -> bool {
    // The uses of a user sort from the widest audience to the narrowest, so the first one decides.
    match (holder, first_use(view, holder, *file)) {
        (Holder::Conversation(id), Some(_)) => Reader::new(view, id, user, now)
            .with_preview(true)
            .sees_file(*file),
        (Holder::User(owner), Some(FileUse::Avatar)) => !matches!(
            crate::read::user(view, owner).account,
            Account::Deleted { .. }
        ),
        (Holder::User(owner), Some(FileUse::Scheduled(_))) => owner == user,
        _ => false,
    }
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

/// At most `limit` of the [`uploads`] that are not deleted yet.
pub fn stored_uploads(
    view: &impl ReadView,
    slots: SlotRange,
    uploader: &UserId,
    limit: usize,
) -> Vec<MediaId> {
    let uploads = |slot| SlotKeys(slot).uploads(uploader).all().ids(view, usize::MAX);
    let is_stored = |id: &MediaId| {
        file(view, *id).is_some_and(|record| matches!(record.state, FileState::Stored(_)))
    };
    let all = used_slots(view, slots, slots.first).flat_map(uploads);
    all.filter(is_stored).take(limit).collect()
}

/// The number of all [`uploads`].
pub fn upload_count(view: &impl ReadView, slots: SlotRange, uploader: &UserId) -> usize {
    let count = |slot| SlotKeys(slot).uploads(uploader).all().count(view);
    used_slots(view, slots, slots.first).map(count).sum()
}

/// The files that the holders in these slots use, from at most `limit` uses after a key.
/// After a recovery with data loss, each of them gets a check that repairs its reference.
pub fn used_files(
    view: &impl ReadView,
    slots: SlotRange,
    after_key: &[u8],
    limit: usize,
) -> Page<(MediaId, Holder), Vec<u8>> {
    let uses = |slot| SlotKeys(slot).all_file_uses();
    file_holders(view, slots, uses, (after_key, limit), |entry| {
        let (holder, (file, _)) = entry.id();
        Some((file, holder))
    })
}

/// Like [`used_files`], but from the references in these slots. Omits those that wait for a check,
/// because they need no further one.
pub fn referenced_files(
    view: &impl ReadView,
    slots: SlotRange,
    after_key: &[u8],
    limit: usize,
) -> Page<(MediaId, Holder), Vec<u8>> {
    let references = |slot| SlotKeys(slot).all_file_references();
    file_holders(view, slots, references, (after_key, limit), |entry| {
        entry.record().check.is_none().then(|| entry.id())
    })
}

/// A page of a table that continues across slots. `limit` counts the keys that are read, so a page
/// may have fewer items and still a next one. An `after_key` of no such table starts at the
/// beginning.
fn file_holders<I: ParsePart, R>(
    view: &impl ReadView,
    range: SlotRange,
    table: impl Fn(Slot) -> Table<I, R>,
    (after_key, limit): (&[u8], usize),
    select: impl Fn(Entry<'_, I, R>) -> Option<(MediaId, Holder)>,
) -> Page<(MediaId, Holder), Vec<u8>> {
    let after =
        slot_of(after_key).and_then(|slot| Some((slot, table(slot).parse(after_key).ok()?)));
    let found = slots::select(view, range, table, after, limit, |entry| {
        (entry.key.to_vec(), select(entry))
    });
    let last = found.last().filter(|_| found.len() == limit);
    let next = last.map(|(key, _)| key.clone());
    let mut holders = Vec::from_iter(found.into_iter().filter_map(|(_, holder)| holder));
    // The uses of one file by one holder are neighbours.
    holders.dedup();
    Page {
        items: holders,
        next,
    }
}
