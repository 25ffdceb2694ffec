//! What each kind of conversation allows.
//!
//! Only a conversation's info stores its kind, and most commands do not read that record. So each
//! function takes the least that decides its column: the id, the head, or the kind.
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
    reactions: bool,
    all_pin: bool,
    partials: bool,
    notifies: bool,
    cold_tier: bool,
}

#[rustfmt::skip]
#[inline]
fn row(kind: ConversationKind) -> Row {
    const YES: bool = true;
    const NO: bool = false;
    let               [roles, search, threads, reactions, all_pin, partials, notifies, cold_tier] = match kind {
        Direct      => [NO,   NO,     YES,     YES,       YES,     YES,      NO,       YES],
        Group       => [YES,  YES,    YES,     YES,       NO,      YES,      NO,       YES],
        Channel     => [YES,  YES,    YES,     YES,       NO,      YES,      YES,      YES],
        Room        => [YES,  NO,     NO,      YES,       NO,      YES,      NO,       NO],
        SupportTeam => [YES,  NO,     YES,     YES,       NO,      YES,      NO,       YES],
        Support     => [NO,   NO,     NO,      YES,       YES,     YES,      NO,       YES],
        Broadcast   => [NO,   NO,     NO,      NO,        NO,      NO,       YES,      YES],
        Posts       => [NO,   NO,     YES,     YES,       NO,      NO,       NO,       YES],
        Thread      => [NO,   NO,     NO,      YES,       NO,      YES,      NO,       YES],
    };
    Row { roles, search, threads, reactions, all_pin, partials, notifies, cold_tier }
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

/// Whether its messages can have reactions and pins.
/// This is the column `reactions`.
pub(crate) fn allows_annotations(head: &ConversationHead) -> bool {
    row_of_head(head).reactions
}

/// Whether each member may pin, whatever their role. For a thread, pass its parent.
pub(crate) fn all_may_pin(id: &ConversationId) -> bool {
    row_of_id(id).all_pin
}

/// Whether others see a message while its sender still writes it.
pub(crate) fn shows_partials(id: &ConversationId) -> bool {
    row_of_id(id).partials
}

/// Whether all its messages notify by default, also those that are in no inbox.
pub(crate) fn notifies_all(head: &ConversationHead) -> bool {
    row_of_head(head).notifies
}

/// Whether its old messages move to the cold tier.
#[inline]
pub(crate) fn is_offloaded(head: &ConversationHead) -> bool {
    row_of_head(head).cold_tier
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let head = ConversationHead {
                is_room: kind == Room,
                is_broadcast: kind == Broadcast,
                is_channel: kind == Channel,
                ..ConversationHead::default()
            };

            let row = row(kind);
            assert_eq!(allows_threads(&id, &head), row.threads, "{kind:?}");
            assert_eq!(allows_annotations(&head), row.reactions, "{kind:?}");
            assert_eq!(all_may_pin(&id), row.all_pin, "{kind:?}");
            assert_eq!(shows_partials(&id), row.partials, "{kind:?}");
            assert_eq!(notifies_all(&head), row.notifies, "{kind:?}");
            assert_eq!(is_offloaded(&head), row.cold_tier, "{kind:?}");
        }
    }
}
