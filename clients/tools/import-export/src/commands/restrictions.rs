//! Finds the restrictions of a conversation that are not in its settings. An export keeps each one,
//! or replaces it with a stricter one.
//!
//! They are the join times of members, bans, and the messages that a recipient cannot see. Without
//! them, an import of the file would show users more than the source did. A `seq` is a position in
//! a timeline. Seqs differ after an import, so the file states joins as times.

use std::collections::{BTreeMap, HashSet};

use carillon_client::{Api, ClientError, Range, proto as v1};
use carillon_import_export::{Conversation, Kind};
use carillon_proto::limits::PAGE_ENTRIES_MAX;

use super::has_replies;

/// Whether an export has a line for an entry. It also has one for a deleted message with replies,
/// as the root of their thread.
fn is_exported(entry: &v1::Message) -> bool {
    entry.content().is_some() || has_replies(entry)
}

/// Reads [`Conversation::joined_after_ms`] from the timeline of a group: for each member, the time of the
/// newest message before their join. It omits members who joined before the first message.
pub(super) async fn late_members(
    api: &Api,
    group: &v1::Conversation,
    members: &[v1::Member],
) -> Result<BTreeMap<String, i64>, ClientError> {
    // The time of the newest message between each join and the one before it.
    let mut joins: BTreeMap<u64, Option<i64>> =
        members.iter().map(|one| (one.joined_seq, None)).collect();
    let mut next = group.first_seq.max(1);
    while next <= group.last_seq {
        let end = group.last_seq.min(next + u64::from(PAGE_ENTRIES_MAX) - 1);
        let page = api.list_messages(group.conversation_id.as_str(), Range::seqs(next..=end));
        let entries = page.await?.messages;
        // A page may be cut short, or have no readable entry.
        next = entries.last().map_or(end, |entry| entry.seq) + 1;
        for entry in entries {
            // A message belongs to the first join after it. `joined_seq` is the position of a
            // system message, so no user's message has the same one.
            if is_exported(&entry)
                && let Some((_, at_ms)) = joins.range_mut(entry.seq..).next()
            {
                *at_ms = Some(entry.sent_at_ms).max(*at_ms);
            }
        }
    }

    // A join without a message since the previous join inherits that time.
    let mut newest_ms: Option<i64> = None;
    for at_ms in joins.values_mut() {
        newest_ms = newest_ms.max(*at_ms);
        *at_ms = newest_ms;
    }

    let late = members.iter();
    let late = late.filter_map(|one| Some((one.user_id.clone(), joins[&one.joined_seq]?)));
    Ok(late.collect())
}

/// Adds the bans of a group, and the mutes of its visitors. `admin` must be its owner or an admin.
pub(super) async fn add_bans(admin: &Api, group: &mut Conversation) -> Result<(), ClientError> {
    let mut request = v1::ListBansRequest {
        conversation_id: group.id.clone(),
        page_size: PAGE_ENTRIES_MAX,
        page_token: String::new(),
    };
    loop {
        let page = admin.call(request.clone()).await?;
        for ban in page.bans {
            // The list has only users who are no members. `removed` is false if the user is only
            // muted. An import can mute such a user only in a room.
            let ends = match group.kind {
                Kind::Room if !ban.removed => &mut group.muted_until_ms,
                _ => &mut group.banned_until_ms,
            };
            // In other groups, the mute of a former member becomes a ban, which is stricter. The
            // time 0 means that the ban or the mute does not apply now, never that it is permanent.
            // An import records the removal even then.
            ends.insert(ban.user_id, ban.banned_until_ms.max(ban.muted_until_ms));
        }
        request.page_token = page.next_page_token;
        if request.page_token.is_empty() {
            return Ok(());
        }
    }
}

/// Returns the seqs of the messages that a user sees in a conversation.
pub(super) async fn seen_by(user: &Api, id: &str) -> Result<HashSet<u64>, ClientError> {
    let mut seen = HashSet::new();
    let mut next = Some(Range::after(0).limit(PAGE_ENTRIES_MAX));
    while let Some(range) = next {
        let page = user.list_messages(id, range.clone()).await?;
        next = range.next(&page);
        let messages = page.messages.iter().filter(|one| is_exported(one));
        seen.extend(messages.map(|one| one.seq));
    }
    Ok(seen)
}

/// Closes a conversation whose bans the export cannot read, so that a banned user cannot return alone.
/// Only those who could lift a ban can then admit a user.
pub(super) fn close(conversation: &mut Conversation) {
    let settings = conversation.settings.get_or_insert_default();
    if settings.add_members_permission() == v1::GroupPermission::Everyone {
        settings.set_add_members_permission(v1::GroupPermission::Admins);
    }
    // For a user's posts, joining means following. The author then approves each follower.
    if conversation.kind != Kind::Posts {
        settings.set_join_rule(v1::JoinRule::Invite);
    } else if settings.join_rule() == v1::JoinRule::Public {
        settings.set_join_rule(v1::JoinRule::OnRequest);
    }
    // Every user can enter a room, whatever its join rule is.
    if conversation.kind == Kind::Room {
        conversation.kind = Kind::Group;
    }
}
