//! The follower's side of feeds: a record for each author whom a user follows.
//!
//! Posts are not copied to followers. A page of a feed reads them from the authors' shards. These records
//! tell it which authors to ask: those with the newest posts, and the popular ones.
//!
//! A delivery can be repeated, and [`UpdateFollow`] overtakes deliveries. So a state applies only if
//! its version is newer, and the newest post only grows.
//!
//! A *delivery* brings an entry of the author's conversation to the shards of its recipients. A
//! *popular* author has many followers, so their posts are not delivered. The gateway sends
//! [`UpdateFollow`] after a user's own change, so that the user sees it at once.
//!
//! Invariants for each author whom a user follows: the index of newest posts has exactly the
//! `newest_post` of the record, if there is one; the table of popular authors has the author exactly
//! if the record says so. Neither has other authors.

use crate::apply::{Apply, ApplyContext, SideEffect};
use crate::command::{Deliver, UpdateFollow};
use crate::error::CommandError;
use crate::feeds::FeedDelivery;
use crate::ids::{MessageId, UserId};
use crate::keys::UserKeys;
use crate::records::{FollowRecord, FollowState};
use crate::view::View;

impl Apply for UpdateFollow {
    fn apply(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Result<(), CommandError> {
        set_state(view, cx, &self.user, &self.author, self.record);
        // Report even if the record is unchanged. After a block, the gateway sends an empty record
        // only to make the user's devices read the feed again.
        let known = UserKeys::new(&self.user).follows().get(view, &self.author);
        if known.is_some() {
            report(cx, vec![self.user]);
        }
        Ok(())
    }
}

/// Delivers an entry of an author's conversation. It reaches no inbox and no conversation list.
pub(crate) fn deliver(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    author: &UserId,
    entry: Deliver,
) {
    let mut users = entry.users;
    // Apply the entry, and keep the users whose feeds it changes.
    users.retain(|user| match entry.delivery_info.feed {
        Some(FeedDelivery::Post(post)) => {
            add_post(view, cx, user, author, post);
            true
        }
        Some(FeedDelivery::PostChanged) => true,
        Some(FeedDelivery::Follow(mut record)) => {
            // All recipients share the record. `leaving` names those whose follow the entry ends.
            if entry.leaving.contains(user) {
                record.state = FollowState::NotFollowing;
            }
            set_state(view, cx, user, author, record)
        }
        // A channel's entries take the ordinary delivery to inboxes, which reports their feeds.
        Some(FeedDelivery::Channel) | None => false,
    });
    report(cx, users);
}

/// Reports that the feeds of these users have changed, as the command's side effect.
/// `with_deliveries` is false on replicas that do not lead, because only the leader tells devices.
pub(crate) fn report(cx: &mut ApplyContext<'_>, users: Vec<UserId>) {
    if cx.with_deliveries && !users.is_empty() {
        cx.side_effect = Some(SideEffect::FeedsChanged { users });
    }
}

fn add_post(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    author: &UserId,
    newest_post: MessageId,
) {
    let keys = UserKeys::new(user);
    if let Some(before) = keys.follows().get(view, author)
        && before.state == FollowState::Following
        && before.newest_post < newest_post
    {
        let after = FollowRecord {
            newest_post,
            ..before
        };
        replace(view, cx, &keys, author, before, after);
    }
}

/// Stores a record unless a newer one is stored, and returns whether it did.
fn set_state(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    user: &UserId,
    author: &UserId,
    mut record: FollowRecord,
) -> bool {
    let keys = UserKeys::new(user);
    let before = match keys.follows().get(view, author) {
        Some(before) if before.version >= record.version => return false,
        // Without a record there is nothing to end. The user is erased and must get no new record,
        // or the deliveries of the follow and of its end both come later.
        None if record.state == FollowState::NotFollowing => return false,
        before => before.unwrap_or_default(),
    };
    record.newest_post = record.newest_post.max(before.newest_post);
    replace(view, cx, &keys, author, before, record);
    true
}

/// Replaces a record, and updates the counts and the indexes.
fn replace(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &UserKeys<'_>,
    author: &UserId,
    before: FollowRecord,
    after: FollowRecord,
) {
    cx.save(view, &keys.follows().key(author), &after);
    if before.state != after.state {
        let mut counts = keys.follow_counts().get(view).unwrap_or_default();
        let recount = |count: u32, state: FollowState| {
            (count + u32::from(after.state == state)).saturating_sub((before.state == state).into())
        };
        counts.following = recount(counts.following, FollowState::Following);
        counts.requested = recount(counts.requested, FollowState::Requested);
        cx.save(view, &keys.follow_counts(), &counts);
    }

    // What the two indexes must have for a record: its newest post, and whether it is popular.
    let indexed = |record: FollowRecord| {
        let is_following = record.state == FollowState::Following;
        let has_post = is_following && record.newest_post > MessageId(0);
        let post = has_post.then_some(record.newest_post);
        (post, is_following && record.is_popular)
    };
    let ((old_post, was_popular), (new_post, is_popular)) = (indexed(before), indexed(after));
    if old_post != new_post {
        let key = |post: MessageId| keys.newest_posts().key((post, author.clone()));
        if let Some(post) = old_post {
            view.delete(&key(post));
        }
        if let Some(post) = new_post {
            view.put(&key(post), b"");
        }
    }

    match (was_popular, is_popular) {
        (false, true) => view.put(&keys.popular().key(author), b""),
        (true, false) => view.delete(&keys.popular().key(author)),
        _ => {}
    }
}
