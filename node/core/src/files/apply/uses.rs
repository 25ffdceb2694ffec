//! Records which messages, avatars and reports use an uploaded file: see [`crate::files`].
//!
//! These *uses* are stored with their *holder*, a conversation or a user. The file may be in another
//! shard. A timer tells it when a holder gets its first use or loses its last one.
//!
//! The *audience* says how widely a holder shows the file, and is none without a use. The file's
//! shard keeps it, to ask the most likely holders first at a download. *Offloaded* messages are in
//! the cold tier, an object store.
//!
//! Invariant: the command that stores or deletes a record with a file also does so with its use.
//! Uses stay in the state when their messages are offloaded.

use std::collections::BTreeSet;

use crate::apply::ApplyContext;
use crate::files::{CONTENT_FILES_MAX, FileTimer, FileUse, Holder, MediaId, named_files};
use crate::groups::settings::AvatarUrl;
use crate::ids::{ClientMessageId, ConversationId, Seq, UserId};
use crate::keys::{ConversationKeys, SlotKeys};
use crate::moderation::reports::{OriginalCopy, ProfileCopy, ReportId};
use crate::read::file_audience;
use crate::records::{MessageRecord, ReportRecord, ReportedMessageRecord, ScheduledRecord};
use crate::view::View;

/// The maximum number of uses of a deleted group that one command removes.
const RELEASED_MAX: usize = 256;

/// Stores or removes a use. Reports to the file if that changes the holder's audience, as its first
/// use and its last one do.
pub(crate) fn set(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    holder: &Holder,
    (file, record): (MediaId, FileUse),
    is_used: bool,
) {
    let before = file_audience(view, holder, file);
    let uses = SlotKeys(holder.slot()).file_uses(holder);
    let key = uses.key((file, record));
    if is_used {
        view.put(&key, b"");
    } else {
        view.delete(&key);
    }
    if file_audience(view, holder, file) != before {
        // The version makes the timer's key unique, so that two changes give two reports.
        let (timer, at) = (
            FileTimer::ReportUse(cx.version(), file, holder.clone()),
            cx.at,
        );
        cx.set_job(view, &timer.key(at));
    }
}

/// The files that a content holds. Gateways reject a content with more than the limit. The cut only
/// bounds the work, and takes the same files for storing and for removing.
fn files_of(content: &[u8]) -> impl Iterator<Item = MediaId> + use<> {
    named_files(content).into_keys().take(CONTENT_FILES_MAX)
}

/// Stores or removes the uses of one content of a message.
#[inline]
pub(crate) fn set_content(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    (seq, content): (Seq, &[u8]),
    is_used: bool,
) {
    for file in files_of(content) {
        let holder = Holder::Conversation(keys.conversation());
        set(view, cx, &holder, (file, FileUse::Message(seq)), is_used);
    }
}

/// Removes the uses of a message. Call it while its former contents exist, because they name the
/// files of its earlier edits.
pub(crate) fn release_message(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    seq: Seq,
    message: &MessageRecord,
) {
    set_content(view, cx, keys, (seq, &message.content[..]), false);
    for edit in 0..message.changes().edits {
        if let Some(former) = keys.edit_records().get(view, (seq, edit)) {
            set_content(view, cx, keys, (seq, &former.content[..]), false);
        }
    }
}

/// Removes the uses of messages whose contents are lost. `is_lost` selects them among all uses of
/// the conversation.
pub(crate) fn release_lost(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    is_lost: impl Fn(Seq) -> bool,
) {
    let holder = Holder::Conversation(conversation.clone());
    let uses = SlotKeys(holder.slot()).file_uses(&holder);
    let mut lost = Vec::new();
    uses.all().for_each(view, |entry| {
        let (file, record) = entry.id();
        if matches!(record, FileUse::Message(seq) if is_lost(seq)) {
            lost.push((file, record));
        }
    });
    for file_use in lost {
        set(view, cx, &holder, file_use, false);
    }
}

/// Stores or removes the uses of a scheduled message.
pub(crate) fn set_scheduled(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (user, id): (&UserId, &ClientMessageId),
    message: &ScheduledRecord,
    is_used: bool,
) {
    let holder = Holder::User(user.clone());
    for file in files_of(&message.scheduled.content) {
        // A rejected message keeps its file for a retry, but gives no access. The kind is part of
        // the key, so a removal must pass the record as it was stored.
        let record = match message.rejected {
            Some(_) => FileUse::Rejected(id.clone()),
            None => FileUse::Scheduled(id.clone()),
        };
        set(view, cx, &holder, (file, record), is_used);
    }
}

/// Moves the use of an avatar from the old file to the new one.
pub(crate) fn replace_avatar(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    holder: &Holder,
    old: &AvatarUrl,
    new: &AvatarUrl,
) {
    for (url, is_used) in [(old, false), (new, true)] {
        if let Some(file) = MediaId::parse(url.as_str()).filter(|_| old != new) {
            set(view, cx, holder, (file, FileUse::Avatar), is_used);
        }
    }
}

/// Stores or removes the uses of a message's copy in a report: its first [`CONTENT_FILES_MAX`] files.
/// The oldest content comes first, so a copy with later edits holds all files of the earlier copy.
pub(crate) fn set_reported_message(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (id, holder): (ReportId, &Holder),
    (seq, copy): (Seq, &ReportedMessageRecord),
    is_used: bool,
) {
    let mut held = BTreeSet::new();
    let former = copy.edits.iter().map(|edit| &edit.content);
    for content in former.chain([&copy.message.content]) {
        // A copy that is not `countable` is a system message, which holds no file.
        for file in files_of(content).filter(|_| copy.message.countable) {
            if held.len() < CONTENT_FILES_MAX && held.insert(file) {
                let record = FileUse::Report(id.number, seq);
                set(view, cx, holder, (file, record), is_used);
            }
        }
    }
}

/// Stores or removes the use of the avatar in a report's copy of a profile.
pub(crate) fn set_reported_avatar(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (id, report): (ReportId, &ReportRecord),
    is_used: bool,
) {
    if let Some(file) = report.profile.as_ref().and_then(ProfileCopy::avatar) {
        // No message has the position 0, so it stands for the profile.
        let record = FileUse::Report(id.number, Seq(0));
        set(view, cx, &report.subject.holder(), (file, record), is_used);
    }
}

/// The same for the avatar in a report's copy of a group.
pub(crate) fn set_reported_group(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (id, report): (ReportId, &ReportRecord),
    is_used: bool,
) {
    let avatar = report.group.as_ref().map(|group| &group.profile.avatar_url);
    if let Some(file) = avatar.and_then(|url| MediaId::parse(url.as_str())) {
        let record = FileUse::Report(id.number, Seq(0));
        set(view, cx, &report.subject.holder(), (file, record), is_used);
    }
}

/// Stores or removes the uses of an original's copy in a report. `seq` is that of its repost.
pub(crate) fn set_reported_original(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    (id, holder): (ReportId, &Holder),
    (seq, original): (Seq, &OriginalCopy),
    is_used: bool,
) {
    for file in files_of(&original.content) {
        set(
            view,
            cx,
            holder,
            (file, FileUse::Report(id.number, seq)),
            is_used,
        );
    }
}

/// Removes the uses of a group without members, except those of its reports. A timer continues if
/// there are many.
pub(crate) fn release_all(view: &mut impl View, cx: &mut ApplyContext<'_>, group: &ConversationId) {
    let holder = Holder::Conversation(group.clone());
    let uses = SlotKeys(holder.slot()).file_uses(&holder);
    let uses = uses.all().select(view, RELEASED_MAX, |entry| {
        let (file, record) = entry.id();
        (!matches!(record, FileUse::Report(..))).then_some((file, record))
    });
    if uses.len() == RELEASED_MAX {
        let at = cx.at;
        cx.set_job(view, &FileTimer::ReleaseAll(group.clone()).key(at));
    }
    for file_use in uses {
        set(view, cx, &holder, file_use, false);
    }
}
