//! Finds tenants, and the users and conversations of one tenant.
//!
//! No index lists them. The keys of a user or a conversation have its id after their slot and kind, and so
//! begin with the tenant. A read seeks to that prefix in each slot, takes one key, and skips all others
//! of the same id. So its cost follows the number of slots and results, but not the data of other tenants.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use carillon_codec::{Decode, Encode};

use crate::ids::{ConversationId, Slot, SlotRange, TimestampMs};
use crate::keys::{self, ConversationKeys, SlotKeys, UserKeys};
use crate::records::{TENANTS_SLOT, TenantList, TenantPosition, TenantRecord};
use crate::tenants::{Tenancy, TenantId};
use crate::view::ReadView;

/// What precedes the tenant in the id of each kind of conversation. Broadcasts have no tenant.
const CONVERSATION_PREFIXES: [&str; 4] = ["", "direct:", "posts:", "support:"];
/// The kinds of keys that show that a tenant exists.
const TENANT_KINDS: [u8; 3] = [keys::INBOX_HEAD, keys::USER, keys::TENANT];
/// The length of the slot and the kind, with which each key begins.
const ID_AT: usize = 3;

/// The record of a tenant.
pub fn tenant(view: &impl ReadView, tenant: &TenantId) -> TenantRecord {
    let record = SlotKeys(TENANTS_SLOT).tenants().get(view, tenant);
    record.unwrap_or_default()
}

/// At most `limit` tenants whose walk is due, the longest waiting first.
pub fn due_tenants(view: &impl ReadView, now: TimestampMs, limit: usize) -> Vec<TenantId> {
    let walks = SlotKeys(TENANTS_SLOT).tenant_walks().all().ids(view, limit);
    let due = walks.into_iter().filter(|(at, _)| *at <= now);
    due.map(|(_, tenant)| tenant).collect()
}

/// The first `limit` tenants after `after` that have a user or a record in these slots.
pub fn tenants(
    view: &impl ReadView,
    slots: SlotRange,
    (tenancy, after): (Tenancy, Option<&TenantId>),
    limit: usize,
) -> Vec<TenantId> {
    let Some(separator) = tenancy.separator() else {
        return Vec::new();
    };
    let mut search = Search {
        after: after.map(|after| after.prefix().into()),
        ends: [0, separator as u8],
        is_wanted: |name| {
            str::from_utf8(name).is_ok_and(|name| TenantId::from_prefix(name).is_some())
        },
        found: BTreeSet::new(),
        limit,
    };
    for slot in slots.slots() {
        search.run(view, slot, TENANT_KINDS.map(|kind| (kind, Vec::new())));
    }
    let prefixes = search
        .found
        .iter()
        .flat_map(|prefix| str::from_utf8(prefix));
    prefixes.filter_map(TenantId::from_prefix).collect()
}

/// An item of a [`TenantList`].
#[derive(Clone, Debug, PartialEq, Eq, Decode, Encode)]
pub struct TenantItem {
    /// Its slot and its id.
    pub position: TenantPosition,
    /// The entries that a conversation stores.
    pub entries: u64,
    /// The retention that a conversation has from its tenant, in days.
    pub retention_days: u32,
}

/// The first `limit` items after `after` of a tenant's list, in these slots.
pub fn tenant_items(
    view: &impl ReadView,
    slots: SlotRange,
    (tenant, list): (&TenantId, TenantList),
    after: Option<&TenantPosition>,
    limit: usize,
) -> Vec<TenantItem> {
    let start = |kind, before: &str| (kind, [before, tenant.prefix()].concat().into_bytes());
    let of_users = UserKeys::KINDS.iter().map(|kind| kind.number);
    let starts: BTreeSet<(u8, Vec<u8>)> = match list {
        TenantList::Users => of_users.map(|kind| start(kind, "")).collect(),
        TenantList::Traces => (of_users.chain([keys::FOOTPRINT, keys::UPLOAD]))
            .map(|kind| start(kind, ""))
            .collect(),
        TenantList::Conversations => CONVERSATION_PREFIXES
            .map(|before| start(keys::CONVERSATION_HEAD, before))
            .into(),
    };

    let mut items = Vec::new();
    let is_done = |slot: &Slot| after.is_some_and(|after| *slot < after.slot);
    for slot in slots.slots().skip_while(is_done) {
        let after = after.filter(|after| after.slot == slot);
        let mut search = Search {
            after: after.map(|after| [after.id.as_bytes(), &[0]].concat()),
            ends: [0, 0],
            is_wanted: |_| true,
            found: BTreeSet::new(),
            limit: limit - items.len(),
        };
        search.run(view, slot, starts.iter().cloned());
        for found in search.found {
            let id = String::from_utf8_lossy(&found[..found.len() - 1]).into_owned();
            let head = (list == TenantList::Conversations).then(|| {
                ConversationKeys::new(&ConversationId::copied(&id).ok()?)
                    .head()
                    .get(view)
            });
            let head = head.flatten().unwrap_or_default();
            items.push(TenantItem {
                position: TenantPosition { slot, id },
                entries: head.last_seq.0.saturating_sub(head.trimmed_through.0),
                retention_days: head.rules.tenant_retention_days,
            });
        }
        if items.len() >= limit {
            break;
        }
    }
    items
}

/// Collects the smallest *names* in keys. A name is what follows the kind, through the first of some bytes.
struct Search {
    /// Only larger names count.
    after: Option<Vec<u8>>,
    /// The bytes that end a name.
    ends: [u8; 2],
    is_wanted: fn(&[u8]) -> bool,
    found: BTreeSet<Vec<u8>>,
    /// The maximum number of names.
    limit: usize,
}

impl Search {
    /// Searches the keys of a slot that have one of these kinds and prefixes, which must ascend.
    fn run(
        &mut self,
        view: &impl ReadView,
        slot: Slot,
        starts: impl IntoIterator<Item = (u8, Vec<u8>)>,
    ) {
        let key = |kind, rest: &[u8]| [&slot.0.to_be_bytes()[..], &[kind], rest].concat();
        // Ids are ASCII, so this byte is after all keys with a prefix.
        let behind = |prefix: &[u8]| [prefix, &[u8::MAX]].concat();
        // The same for the keys of a name, which any byte may follow. Its own last byte is ASCII.
        let behind_name = |name: &[u8]| {
            let mut next = name.to_vec();
            next.last_mut().into_iter().for_each(|last| *last += 1);
            next
        };
        let after = self.after.as_deref().map(behind_name).unwrap_or_default();
        let mut ranges = Vec::from_iter(starts.into_iter().map(|(kind, prefix)| {
            let from = key(kind, prefix.as_slice().max(after.as_slice()));
            (from, key(kind, &behind(&prefix)))
        }));

        // Each turn finds a name that is among the smallest, or ends a range.
        loop {
            ranges.retain(|(from, to)| from < to);
            let bounds = Vec::from_iter(ranges.iter().map(|(from, to)| (&from[..], &to[..])));
            let mut first = None;
            view.scan_ranges(&bounds, &mut |key, _| {
                let end = key[ID_AT..]
                    .iter()
                    .position(|byte| self.ends.contains(byte));
                first = end.map(|end| key[..=ID_AT + end].to_vec());
                ControlFlow::Break(())
            });
            let Some(first) = first else {
                return;
            };

            ranges.retain(|(_, to)| first < *to);
            if (self.is_wanted)(&first[ID_AT..]) {
                self.found.insert(first[ID_AT..].to_vec());
            }
            if self.found.len() > self.limit {
                self.found.pop_last();
            }
            let last = self.found.last().map(Vec::as_slice);
            if self.found.len() == self.limit && last <= Some(&first[ID_AT..]) {
                ranges.remove(0);
            } else {
                ranges[0].0 = behind_name(&first);
            }
        }
    }
}
