//! What each kind of conversation allows.
//!
//! Only a conversation's info stores its kind, and most commands do not read that record. So each
//! function takes the least that decides its column: the id, the keys, the head, or the kind.
//!
//! Replicas must agree on these rules, so a changed cell needs a new cluster version. Code that means
//! one kind, such as the bans of a room, asks for that kind and not for this table.
//!
//! The *info* has a conversation's name and profile. The *head* has its counters and rules, and
//! each send reads it. A function may use only the id or only the head if that gives the right cell
//! for all kinds; the test checks this.
//!
//! *Rooms* and *broadcasts* have no member list: users watch a room to enter it, and a broadcast
//! reaches all users. *Posts* are the timeline of one author. A *support* conversation is between a
//! customer and a *support team*.

use crate::ids::ConversationId;
use crate::records::ConversationKind::{
    Broadcast, Channel, Direct, Group, Posts, Room, Support, SupportTeam, Thread,
};
use crate::records::{ConversationHead, ConversationKind};

/// One row of the table. The functions below explain its columns.
struct Row {
    roles: bool,
    search: bool,
    threads: bool,
    annotations: bool,
    all_pin: bool,
    partials: bool,
    members: bool,
    receipts: bool,
    inboxes: bool,
    catch_up: bool,
    feeds: bool,
    notifies: bool,
    strict_retention: bool,
    cold_tier: bool,
}

#[rustfmt::skip]
#[inline]
fn row(kind: ConversationKind) -> Row {
    const YES: bool = true;
    const NO: bool = false;

    // What users can do.
    let                [roles, search, threads, annotations, all_pin, partials, members, receipts] = match kind {
        Direct      => [NO,    NO,     YES,     YES,         YES,     YES,      YES,     YES],
        Group       => [YES,   YES,    YES,     YES,         NO,      YES,      YES,     YES],
        Channel     => [YES,   YES,    YES,     YES,         NO,      YES,      YES,     YES],
        Room        => [YES,   NO,     NO,      YES,         NO,      YES,      NO,      NO],
        SupportTeam => [YES,   NO,     YES,     YES,         NO,      YES,      YES,     YES],
        Support     => [NO,    NO,     NO,      YES,         YES,     YES,      YES,     YES],
        Broadcast   => [NO,    NO,     NO,      NO,          NO,      NO,       NO,      NO],
        Posts       => [NO,    NO,     YES,     YES,         NO,      NO,       YES,     YES],
        Thread      => [NO,    NO,     NO,      YES,         NO,      YES,      YES,     YES],
    };

    // Where messages go, and how long they stay.
    let                [inboxes, catch_up, feeds, notifies, strict_retention, cold_tier] = match kind {
        Direct      => [YES,     YES,      NO,    NO,       NO,               YES],
        Group       => [YES,     YES,      NO,    NO,       NO,               YES],
        Channel     => [YES,     YES,      YES,   YES,      NO,               YES],
        Room        => [YES,     NO,       NO,    NO,       YES,              NO],
        SupportTeam => [YES,     YES,      NO,    NO,       NO,               YES],
        Support     => [YES,     YES,      NO,    NO,       NO,               YES],
        Broadcast   => [YES,     YES,      NO,    YES,      NO,               YES],
        Posts       => [NO,      NO,       YES,   NO,       NO,               YES],
        Thread      => [YES,     YES,      NO,    NO,       NO,               YES],
    };

    Row {
        roles, search, threads, annotations, all_pin, partials, members, receipts,
        inboxes, catch_up, feeds, notifies, strict_retention, cold_tier,
    }
}

/// The row as far as an id tells it. Channels, rooms and teams have the ids of groups.
#[inline]
fn row_of_id(id: &ConversationId) -> Row {
    row(match id {
        _ if id.is_direct() => Direct,
        _ if id.is_support() => Support,
        _ if id.is_broadcast() => Broadcast,
        _ if id.is_posts() => Posts,
        _ if id.is_thread() => Thread,
        _ => Group,
    })
}

/// The row as far as a head tells it. A head marks three kinds, and all others look like groups.
#[inline]
fn row_of_head(head: &ConversationHead) -> Row {
    row(match head {
        _ if head.is_room => Room,
        _ if head.is_broadcast => Broadcast,
        _ if head.is_channel => Channel,
        _ => Group,
    })
}

/// Whether the commands about groups create it, and change its members, roles and rules.
pub(crate) fn manages_roles(kind: ConversationKind) -> bool {
    row(kind).roles
}

/// Whether the search by name finds it while it is public.
pub(crate) fn is_searchable(kind: ConversationKind) -> bool {
    row(kind).search
}

/// Whether its messages can have threads.
pub(crate) fn allows_threads(id: &ConversationId, head: &ConversationHead) -> bool {
    // Neither suffices alone: only the head shows a room, and only the id a thread or support.
    row_of_id(id).threads && row_of_head(head).threads
}

/// Whether strangers meet in it, so that a mention needs the consent of a first message. For a thread,
/// pass its parent.
#[inline]
pub(crate) fn mentions_need_consent(id: &ConversationId, head: &ConversationHead) -> bool {
    // These are the kinds whose messages are in feeds.
    row_of_head(head).feeds || id.is_posts()
}

/// Whether its messages can have reactions and pins.
pub(crate) fn allows_annotations(head: &ConversationHead) -> bool {
    row_of_head(head).annotations
}

/// Whether each member may pin, whatever their role. For a thread, pass its parent.
pub(crate) fn all_may_pin(id: &ConversationId) -> bool {
    row_of_id(id).all_pin
}

/// Whether others see a message while its sender still writes it.
pub(crate) fn shows_partials(id: &ConversationId) -> bool {
    row_of_id(id).partials
}

/// Whether it records who is in it. If not, each user is a visitor unless they are banned.
#[inline]
pub(crate) fn has_member_list(head: &ConversationHead) -> bool {
    row_of_head(head).members
}

/// Whether it stores how far each member has read.
pub(crate) fn stores_receipts(head: &ConversationHead) -> bool {
    row_of_head(head).receipts
}

/// Whether its messages go to inboxes while it is small. The caller must check the size: a room or
/// a broadcast is always large, so its messages reach no inbox although its cell says yes.
#[inline]
pub(crate) fn fills_inboxes_while_small(id: &ConversationId) -> bool {
    row_of_id(id).inboxes
}

/// Whether it indexes its messages while it is large, so that users can catch up on unread ones.
/// The visitors of a room do not catch up, and posts never count as unread.
///
/// `by_keys` is the kind that the keys show: see `ConversationKeys::apparent_kind`.
#[inline]
pub(crate) fn allows_catch_up(by_keys: ConversationKind, head: &ConversationHead) -> bool {
    row(by_keys).catch_up && row_of_head(head).catch_up
}

/// Whether its messages are in the index from which feeds read. `by_keys` is as in
/// [`allows_catch_up`].
#[inline]
pub(crate) fn is_in_feeds(by_keys: ConversationKind, head: &ConversationHead) -> bool {
    row_of_head(head).feeds || row(by_keys).feeds
}

/// Whether all its messages notify by default, also those that are in no inbox.
pub(crate) fn notifies_all(head: &ConversationHead) -> bool {
    row_of_head(head).notifies
}

/// Whether entries beyond the retention's number are hidden at once. All kinds have a retention,
/// but the others show an entry until it is trimmed.
pub(crate) fn has_strict_retention(head: &ConversationHead) -> bool {
    row_of_head(head).strict_retention
}

/// Whether its old messages move to the cold tier.
#[inline]
pub(crate) fn is_offloaded(head: &ConversationHead) -> bool {
    row_of_head(head).cold_tier
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::ConversationKeys;

    #[test]
    fn id_and_head_decide_their_columns_for_each_kind() {
        for (kind, id) in [
            (Direct, "direct:ann,bob"),
            (Group, "hikers"),
            (Channel, "news"),
            (Room, "lobby"),
            (SupportTeam, "help"),
            (Support, "support:help,ann"),
            (Broadcast, "broadcast:staff"),
            (Posts, "posts:ann"),
            (Thread, "thread:42,hikers"),
        ] {
            let id: ConversationId = id.parse().unwrap();
            let by_keys = ConversationKeys::new(&id).apparent_kind();
            let head = ConversationHead {
                member_count: 1,
                is_room: kind == Room,
                is_broadcast: kind == Broadcast,
                is_channel: kind == Channel,
                ..ConversationHead::default()
            };

            let row = row(kind);
            assert_eq!(allows_threads(&id, &head), row.threads, "{kind:?}");
            assert_eq!(allows_annotations(&head), row.annotations, "{kind:?}");
            assert_eq!(all_may_pin(&id), row.all_pin, "{kind:?}");
            assert_eq!(shows_partials(&id), row.partials, "{kind:?}");
            assert_eq!(has_member_list(&head), row.members, "{kind:?}");
            assert_eq!(head.find_member(None).is_none(), row.members, "{kind:?}");
            assert_eq!(stores_receipts(&head), row.receipts, "{kind:?}");
            assert_eq!(fills_inboxes_while_small(&id), row.inboxes, "{kind:?}");
            assert_eq!(allows_catch_up(by_keys, &head), row.catch_up, "{kind:?}");
            assert_eq!(is_in_feeds(by_keys, &head), row.feeds, "{kind:?}");
            assert_eq!(
                has_strict_retention(&head),
                row.strict_retention,
                "{kind:?}"
            );
            assert_eq!(notifies_all(&head), row.notifies, "{kind:?}");
            assert_eq!(is_offloaded(&head), row.cold_tier, "{kind:?}");
        }
    }
}
