//! The changes of a parent that its threads must follow.
//!
//! A command appends entries to one conversation only, and a parent may have any number of threads.
//! So a change of the parent sets one timer, which sets one for each thread that it affects. Access
//! never waits for them: it is read from the parent.
//!
//! A thread has the replies to one message of its *parent*. Threads exist from cluster version 2
//! on. Before that, these functions write nothing, so that old and new replicas store the same.

use crate::apply::ApplyContext;
use crate::ids::{ConversationId, Seq, UserId};
use crate::jobs::timers::Timer;
use crate::keys::ConversationKeys;
use crate::kinds;
use crate::records::{ConversationHead, MessageRecord};
use crate::version::ClusterVersion;
use crate::view::View;

/// Handles a change after which `user` may have lost access to messages of a conversation. `None`
/// stands for any user. The caller saves `head`.
pub(crate) fn access_changed(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    head: &mut ConversationHead,
    user: Option<&UserId>,
) {
    if cx.cluster_version() >= ClusterVersion::V2 && kinds::has_member_list(head) {
        // Each reply that goes to a node with watchers, streams that show the thread, has this
        // number. A node that sees a new one checks their access again.
        head.access_epoch = head.access_epoch.wrapping_add(1);
        if head.has_threads {
            plan_check(view, cx, conversation, user);
        }
    }
}

/// Handles a block between an author and another user, who loses the threads of the author's posts.
pub(crate) fn blocked(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    author: &UserId,
    other: &UserId,
) {
    let posts = ConversationId::posts(author);
    let key = ConversationKeys::new(&posts).head();
    if cx.cluster_version() >= ClusterVersion::V2
        && let Some(mut head) = key.get(view)
    {
        access_changed(view, cx, &posts, &mut head, Some(other));
        cx.save(view, &key, &head);
    }
}

/// Sets the timer that checks a thread, or all threads of a parent.
pub(crate) fn plan_check(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: &ConversationId,
    user: Option<&UserId>,
) {
    // `Seq(0)` starts with the parent's first thread.
    let timer = Timer::CheckThreads(conversation.clone(), Seq(0), user.cloned());
    cx.set_job(view, &timer.key(cx.at));
}

/// Sets the timer that tells the users whom the mentions of a new post reach.
pub(crate) fn plan_mentions(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    posts: &ConversationId,
    (seq, post): (Seq, &MessageRecord),
) {
    if !post.reached_users().is_empty()
        && let Some(thread) = ConversationId::thread(posts, seq)
    {
        cx.set_job(view, &Timer::AddMentioned(thread).key(cx.at));
    }
}
