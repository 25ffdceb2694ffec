//! The parts of the keys about files.
//!
//! A *holder* is a conversation or a user that keeps an uploaded file, and a *use* is its record
//! that names the file. Each value is a tag byte and its fields, and `parse` must invert `write`.
//! Fields nest as `(a, (b, c))`, because only the last part of a pair may be a pair. These bytes
//! are stored, so they never change.
//!
//! The variants are described in [`crate::files`]. The id in `ReportUse` keeps two changes of the
//! same holder apart, and that in `CheckReference` names one check. `Report` with the seq 0 is the
//! report's copy of a profile.

use super::{Key, ParsePart, Part, RawKey};
use crate::files::{FileTimer, FileUse, Holder};
use crate::ids::TimestampMs;
use crate::jobs::timers::Timer;

impl FileTimer {
    /// The key of this timer.
    pub fn key(self, at: TimestampMs) -> Key<()> {
        Timer::File(self).key(at)
    }
}

impl Part for Holder {
    fn write(&self, key: &mut RawKey) {
        match self {
            Holder::Conversation(id) => (Holder::CONVERSATION, id).write(key),
            Holder::User(id) => (Holder::USER, id).write(key),
        }
    }
}

impl ParsePart for Holder {
    fn parse(bytes: &[u8]) -> Option<Holder> {
        let (tag, rest) = bytes.split_first()?;
        match *tag {
            Holder::CONVERSATION => ParsePart::parse(rest).map(Holder::Conversation),
            Holder::USER => ParsePart::parse(rest).map(Holder::User),
            _ => None,
        }
    }
}

impl Part for FileUse {
    fn write(&self, key: &mut RawKey) {
        match self {
            FileUse::Avatar => (FileUse::AVATAR, ()).write(key),
            FileUse::Message(seq) => (FileUse::MESSAGE, seq).write(key),
            FileUse::Scheduled(id) => (FileUse::SCHEDULED, id).write(key),
            FileUse::Report(number, seq) => (FileUse::REPORT, (number, seq)).write(key),
            FileUse::Rejected(id) => (FileUse::REJECTED, id).write(key),
        }
    }
}

impl ParsePart for FileUse {
    fn parse(bytes: &[u8]) -> Option<FileUse> {
        let (tag, rest) = bytes.split_first()?;
        match *tag {
            FileUse::AVATAR => rest.is_empty().then_some(FileUse::Avatar),
            FileUse::MESSAGE => ParsePart::parse(rest).map(FileUse::Message),
            FileUse::SCHEDULED => ParsePart::parse(rest).map(FileUse::Scheduled),
            FileUse::REJECTED => ParsePart::parse(rest).map(FileUse::Rejected),
            FileUse::REPORT => {
                ParsePart::parse(rest).map(|(number, seq)| FileUse::Report(number, seq))
            }
            _ => None,
        }
    }
}

impl Part for FileTimer {
    fn write(&self, key: &mut RawKey) {
        match self {
            FileTimer::ReportUse(id, file, holder) => {
                (FileTimer::REPORT_USE, (id, (file, holder))).write(key);
            }
            FileTimer::ReleaseAll(group) => (FileTimer::RELEASE_ALL, group).write(key),
            FileTimer::CheckReference(id, file, holder) => {
                (FileTimer::CHECK_REFERENCE, (id, (file, holder))).write(key);
            }
            FileTimer::Delete(file) => (FileTimer::DELETE, file).write(key),
        }
    }
}

impl ParsePart for FileTimer {
    fn parse(bytes: &[u8]) -> Option<FileTimer> {
        let (tag, rest) = bytes.split_first()?;
        match *tag {
            FileTimer::REPORT_USE => ParsePart::parse(rest)
                .map(|(id, (file, holder))| FileTimer::ReportUse(id, file, holder)),
            FileTimer::RELEASE_ALL => ParsePart::parse(rest).map(FileTimer::ReleaseAll),
            FileTimer::CHECK_REFERENCE => ParsePart::parse(rest)
                .map(|(id, (file, holder))| FileTimer::CheckReference(id, file, holder)),
            FileTimer::DELETE => ParsePart::parse(rest).map(FileTimer::Delete),
            _ => None,
        }
    }
}
