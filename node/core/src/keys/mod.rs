//! All keys of the state: `slot (u16, big-endian) ‖ kind (u8) ‖ owner's id ‖ 0x00 ‖ …`.
//!
//! Ids contain no zero byte, so the zero ends them, and the keys of one id form one contiguous
//! range. Numbers are big-endian, so keys sort in numeric order. The numbers of the
//! kinds are on disk and never change.
//!
//! Each kind is one row of [`kinds!`](crate::kinds), beside the other kinds of its owner:
//! [`ConversationKeys`], [`UserKeys`] or [`SlotKeys`].
//!
//! A *slot* is the hash of the owner's id, and a shard owns a range of slots. The slot comes first,
//! so a shard's state is one range of keys, which can be split or moved.

mod conversations;
mod files;
mod parts;
mod raw;
mod slots;
mod table;
mod users;

use std::marker::PhantomData;

pub use self::conversations::*;
pub use self::parts::{ParsePart, Part};
pub use self::raw::{KEY_BYTES_MAX, RawKey};
pub use self::slots::*;
pub use self::table::{Entry, Key, KeyRange, Layout, Table};
pub use self::users::*;
use crate::ids::{Slot, TimestampMs};
use crate::jobs::{Due, Job, Priority, Wakeup};

/// Declares the kinds of keys of one owner. A row has:
///
/// - The name and the number of the kind.
/// - A method that returns the [`Key`] of the owner's only record, or a [`Table`] of records. The
///   key consists of the owner, the parameters, and the id in the table.
/// - `cached: true` for small records that are read repeatedly: see [`is_cached`].
/// - What the erasure of a user does with the records.
///
/// ```
/// # use carillon_core::{DeviceId, Slot, keys::*, records::DeviceRecord};
/// # struct Owner;
/// # impl Owner { fn prefix(&self, kind: u8) -> RawKey { RawKey::new(Slot(0), kind) } }
/// carillon_core::kinds! {
///     Owner, erase: UserErasure;
///     PHONE = 99: phones() -> Table<DeviceId, DeviceRecord>, erase: Delete;
/// }
/// ```
///
/// The erasure rule has no default:
///
/// ```compile_fail
/// # use carillon_core::{DeviceId, Slot, keys::*, records::DeviceRecord};
/// # struct Owner;
/// # impl Owner { fn prefix(&self, kind: u8) -> RawKey { RawKey::new(Slot(0), kind) } }
/// carillon_core::kinds! {
///     Owner, erase: UserErasure;
///     PHONE = 99: phones() -> Table<DeviceId, DeviceRecord>;
/// }
/// ```
#[macro_export]
macro_rules! kinds {
    (
        $owner:ty, erase: $erasure:ident;
        $(
            $(#[$doc:meta])*
            $name:ident = $number:literal: $method:ident($($part:ident: $type:ty),*) -> $layout:ty,
            $(cached: $cached:literal,)? erase: $erase:ident;
        )*
    ) => {
        $($(#[$doc])* pub const $name: u8 = $number;)*

        impl $owner {
            /// All kinds of keys of this owner.
            pub const KINDS: &'static [$crate::keys::Kind<$erasure>] = &[$($crate::keys::Kind {
                number: $name,
                is_cached: false $(|| $cached)?,
                erase: $erasure::$erase,
            }),*];

            $(
                $(#[$doc])*
                #[inline]
                pub fn $method(&self, $($part: $type),*) -> $layout {
                    self.prefix($name)$(.with_inner(&$part))*.into()
                }
            )*
        }
    };
}

/// The properties of a kind of key.
pub struct Kind<E> {
    /// The third byte of its keys.
    pub number: u8,
    /// Whether the store caches its records.
    pub is_cached: bool,
    /// What the erasure of a user does with its records.
    pub erase: E,
}

/// What the erasure of a user does with records that a conversation or a slot owns. The erasure
/// searches all slots for them, and proposes a command for each find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharedErasure {
    /// The records stay, even if they name the user. They must have no text that a user wrote.
    Keep,
    /// [`crate::command::EraseMessage`] clears the user's messages and reactions from them, and
    /// [`crate::command::EraseTexts`] the user's texts in system messages.
    WithMessages,
    /// [`crate::command::EraseTexts`] clears the texts that the user has written from them.
    WithTexts,
    /// [`crate::command::EraseConsentRecords`] removes the user from them.
    WithConsent,
    /// [`crate::command::EraseFromReport`] deletes what the user has written from them.
    WithReports,
    /// The deletion of the user's push targets leaves jobs that remove the user from them.
    WithPushTargets,
    /// The deletion of the user's profile removes its words from them.
    WithProfile,
    /// The deletion of the user's files, messages and profile removes the user from them.
    WithFiles,
}

/// Whether each kind is cached, by its number. Does not compile if two kinds have the same number.
static IS_CACHED: [Option<bool>; 256] = {
    const fn add<E>(table: &mut [Option<bool>; 256], mut kinds: &[Kind<E>]) {
        while let [kind, rest @ ..] = kinds {
            let place = &mut table[kind.number as usize];
            assert!(place.is_none(), "two kinds of keys have the same number");
            *place = Some(kind.is_cached);
            kinds = rest;
        }
    }
    let mut table = [None; 256];
    add(&mut table, ConversationKeys::KINDS);
    add(&mut table, UserKeys::KINDS);
    add(&mut table, SlotKeys::KINDS);
    table
};

/// Whether the store caches records of this key's kind. Messages and deduplication records are
/// written once and not cached.
#[inline]
pub fn is_cached(key: &[u8]) -> bool {
    kind_of(key).is_some_and(|kind| IS_CACHED[usize::from(kind)] == Some(true))
}

/// Whether values of this key's kind grow by [`crate::View::append`].
#[inline]
pub fn is_appended(key: &[u8]) -> bool {
    kind_of(key) == Some(INBOX)
}

/// The keys of one conversation or user. Hashes the id only once.
pub struct Keys<'a, Owner> {
    slot: Slot,
    id: &'a [u8],
    owner: PhantomData<Owner>,
}

impl<'a, Owner> Keys<'a, Owner> {
    #[inline]
    fn of(slot: Slot, id: &'a [u8]) -> Self {
        let owner = PhantomData;
        Keys { slot, id, owner }
    }

    #[inline]
    fn prefix(&self, kind: u8) -> RawKey {
        RawKey::new(self.slot, kind).with_inner(&self.id)
    }

    /// The bounds of all keys of a kind.
    pub(crate) fn all_of(&self, kind: u8) -> KeyRange<(), ()> {
        Table::from(self.prefix(kind)).all()
    }

    /// The records of one kind for all owners in a slot. `kind` is the method of its row, as in
    /// `UserKeys::in_slot(slot, UserKeys::user)`.
    pub fn in_slot<L: Layout>(slot: Slot, kind: fn(&Self) -> L) -> Table<(Owner, L::Id), L::Value> {
        // The key of an empty owner is built only to learn the number of the method's kind.
        RawKey::new(slot, kind(&Self::of(slot, b"")).kind()).into()
    }

    /// The key of a timer of this owner. It equals [`crate::jobs::timers::Timer::key`], but needs no
    /// copy of the ids.
    fn timer(&self, at: TimestampMs, tag: u8, rest: &impl Part) -> Key<()> {
        // A timer is a job, so its key has the job's priority and time first, as `wakeup_of` reads
        // them. `tag` is the kind of timer, and `rest` its further ids.
        let parts = (Priority::Timer, (at, (Job::TIMER, (tag, (self.id, rest)))));
        RawKey::new(self.slot, JOB).with(&parts).into()
    }
}

/// The kind of a key; none if the key is too short.
#[inline]
pub fn kind_of(key: &[u8]) -> Option<u8> {
    key.get(2).copied()
}

/// The slot of a key; none if the key is too short.
#[inline]
pub fn slot_of(key: &[u8]) -> Option<Slot> {
    let bytes = key.get(..2)?;
    Some(Slot(u16::from_be_bytes([bytes[0], bytes[1]])))
}

/// A prefix of a key that has only ids and numbers, and so may outlive the erasure of a user. Keys of other
/// kinds may have words of names, and keep only their slot and their kind.
pub fn without_texts(key: &[u8]) -> &[u8] {
    let has_only_ids = kind_of(key).is_some_and(|number| {
        let mut shared = ConversationKeys::KINDS.iter().chain(SlotKeys::KINDS);
        let mut own = UserKeys::KINDS.iter();
        number == MESSAGE
            || shared.any(|kind| kind.number == number && kind.erase == SharedErasure::Keep)
            || own.any(|kind| kind.number == number && kind.erase == UserErasure::Keep)
    });
    if has_only_ids {
        key
    } else {
        &key[..key.len().min(3)]
    }
}

/// The slot, the priority and the time in the key of a job.
pub(crate) fn wakeup_of(key: &[u8]) -> Option<Wakeup> {
    let slot = slot_of(key)?;
    // After the slot (2 bytes) and the kind (1) come the priority (1) and the time (8).
    let (number, at) = <(u8, TimestampMs)>::parse(key.get(3..12)?)?;
    let priority = Priority::all().find(|priority| *priority as u8 == number)?;
    let due = Due { priority, at };
    Some(Wakeup { slot, due })
}

#[cfg(test)]
mod tests;
