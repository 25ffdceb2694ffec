//! Queries on followers and followed users, and what the entries of an author deliver to them.
//!
//! The posts of an author are a conversation. Its members are the author, as the owner, and the
//! followers. A *popular* author has many followers, so the conversation is large, and its posts
//! are not delivered. An entry that is not `countable` is a system message.
//!
//! Commands may be applied between two reads of a query, so the order of the reads matters.

use crate::feeds::{FeedDelivery, imported_feed_id};
use crate::groups::settings::Role;
use crate::ids::{ConversationId, MessageId, Seq, UserId};
use crate::keys::{ConversationKeys, UserKeys};
use crate::page::Page;
use crate::records::{ConversationHead, FollowCounts, FollowRecord, FollowState, MessageRecord};
use crate::timeline::system_message::{self, AffectedUsers};
use crate::view::ReadView;

/// The head of an author's conversation, also before its first entry.
pub fn posts_head(view: &impl ReadView, posts: &ConversationId) -> ConversationHead {
    let head = ConversationKeys::new(posts).head().get(view);
    head.unwrap_or_else(ConversationHead::posts)
}

/// Whether a user follows the author of a conversation. Reads the author's slot.
pub fn follow_state(view: &impl ReadView, posts: &ConversationId, user: &UserId) -> FollowState {
    let keys = ConversationKeys::new(posts);
    // An approval deletes the request and adds the member. The request is read first, so an
    // approval between the two reads does not look like neither.
    let request = keys.join_requests().get(view, user);
    match keys.members().get(view, user) {
        Some(member) if member.role == Role::Member => FollowState::Following,
        // A rejected request stays stored, with the time at which the user may ask again.
        _ if request.is_some_and(|known| known.rejected_until.is_none()) => FollowState::Requested,
        _ => FollowState::NotFollowing,
    }
}

/// The record that a user's shard must have of an author. Reads the author's slot.
pub fn follow_of(view: &impl ReadView, posts: &ConversationId, user: &UserId) -> FollowRecord {
    // The head is read first, so the rest has all changes through its version.
    let head = posts_head(view, posts);
    FollowRecord {
        state: follow_state(view, posts, user),
        version: head.last_message_id,
        is_popular: head.is_large,
        newest_post: newest_post(view, posts),
    }
}

fn newest_post(view: &impl ReadView, posts: &ConversationId) -> MessageId {
    let all = ConversationKeys::new(posts).feed_messages().all();
    let newest = all.reversed(true).find(view, |entry| Some(entry.id().0));
    newest.unwrap_or_default()
}

/// The numbers of users whom a user follows, and has asked.
pub fn follow_counts(view: &impl ReadView, user: &UserId) -> FollowCounts {
    let counts = UserKeys::new(user).follow_counts().get(view);
    counts.unwrap_or_default()
}

/// At most `limit` authors after `after` for whom a user has a state.
pub fn following_page(
    view: &impl ReadView,
    user: &UserId,
    state: FollowState,
    after: Option<&UserId>,
    limit: usize,
) -> Page<UserId, UserId> {
    let follows = UserKeys::new(user).follows().after(after);
    follows.page(view, limit, |entry| {
        (entry.record().state == state).then(|| entry.id())
    })
}

/// Whether `other` blocks `user`. Reads the slot of `user`.
pub fn is_blocked_by(view: &impl ReadView, user: &UserId, other: &UserId) -> bool {
    let record = UserKeys::new(user).blockers().get(view, other);
    record.is_some_and(|record| record.is_blocking)
}

/// The recipients of an entry of an author's conversation, as in [`crate::read::recipients`].
///
/// They depend on the present state. A user who has left since needs no earlier entry, and one who has
/// joined since gets the newest post with that entry. If the author is popular by now, a later entry
/// tells that to all followers.
/// Each recipient comes with whether the entry ends their follow or request.
pub(crate) fn recipients(
    view: &impl ReadView,
    posts: &ConversationId,
    seq: Seq,
    entry: &MessageRecord,
) -> Vec<(UserId, bool)> {
    let followers = || {
        let members = ConversationKeys::new(posts).members().all();
        members.select(view, usize::MAX, |stored| {
            let member = stored.record();
            // The role excludes the author, who is the owner.
            let is_follower = member.role == Role::Member && member.joined_seq <= seq;
            is_follower.then(|| (stored.id(), false))
        })
    };

    if entry.countable || changes_posts(entry) {
        let is_popular = posts_head(view, posts).is_large;
        return if is_popular { Vec::new() } else { followers() };
    }
    if is_request(entry) {
        return vec![(entry.sender.clone(), false)];
    }

    // All followers must learn that the author has become popular, or ordinary again.
    let is_resizing = system_message::size(&entry.content).is_some();
    let mut all = if is_resizing { followers() } else { Vec::new() };
    match system_message::affected_users(&entry.content) {
        // After a change of size, `all` has the new followers already.
        AffectedUsers::Users(users) if !is_resizing => {
            all.extend(users.into_iter().map(|user| (user, false)));
        }
        AffectedUsers::Leaving(users) => all.extend(users.into_iter().map(|user| (user, true))),
        _ => {}
    }
    all
}

/// Whether an entry of an author's conversation reports that earlier posts have changed, or are
/// hidden or shown with the author's account.
pub fn changes_posts(entry: &MessageRecord) -> bool {
    entry.changed.is_some()
        || (!entry.countable && entry.content == system_message::account_changed(&entry.sender))
}

/// Whether the entry is a request to follow. In an author's conversation, `without_request_text`
/// returns a value only for those, so it serves as the test.
fn is_request(entry: &MessageRecord) -> bool {
    system_message::without_request_text(&entry.content).is_some()
}

/// What the delivery of an entry changes in feeds. It is none for all messages but posts, so the
/// fan-out need not ask for those.
pub fn feed_delivery(
    view: &impl ReadView,
    conversation: &ConversationId,
    entry: &MessageRecord,
) -> Option<FeedDelivery> {
    let head = || ConversationKeys::new(conversation).head().get(view);
    if !conversation.is_posts() {
        return (!entry.countable && head()?.is_channel).then_some(FeedDelivery::Channel);
    }
    Some(if entry.countable {
        // Only an imported post has `reads`, which is its own position. It is indexed under an id
        // of its original time. Cluster version 1 has used its own id, so that key wins if it
        // exists.
        let seq = entry.reads.unwrap_or_default();
        let own = ConversationKeys::new(conversation).feed_messages();
        let own = own.key((entry.message_id, seq));
        let imported = imported_feed_id(conversation.slot(), seq, entry);
        let imported = imported.filter(|_| view.get(&own).is_none());
        FeedDelivery::Post(imported.unwrap_or(entry.message_id))
    } else if changes_posts(entry) {
        FeedDelivery::PostChanged
    } else {
        FeedDelivery::Follow(FollowRecord {
            state: if is_request(entry) {
                FollowState::Requested
            } else {
                FollowState::Following
            },
            version: entry.message_id,
            // The size is read first, so the newest post includes all that were not delivered.
            is_popular: head()?.is_large,
            newest_post: newest_post(view, conversation),
        })
    })
}
