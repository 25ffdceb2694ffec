//! Reads a thread together with what it inherits: rules, name, picture and notification setting.
//!
//! A thread is a conversation under one message (its *root*) of another conversation (its *parent*). It
//! may have no records yet, so these functions supply defaults.
//!
//! The *head* has a conversation's last entry, its rules and its number of members. A head with 0
//! members is that of an ended conversation. A *row* is a user's own record of a conversation.

use crate::error::CommandError;
use crate::groups::permissions::{Action, allows};
use crate::groups::settings::Role;
use crate::ids::{ConversationId, Seq, UserId};
use crate::keys::{ConversationKeys, EntryClass, UserKeys};
use crate::kinds;
use crate::records::{
    ConversationHead, ConversationInfo, ConversationKind, MemberRecord, SeqBlock,
};
use crate::reply::ConversationSummary;
use crate::users::settings::NotificationSetting;
use crate::view::ReadView;

/// The head of a conversation. That of a thread has the present rules of its parent.
#[inline]
pub(crate) fn head(view: &impl ReadView, id: &ConversationId) -> Option<ConversationHead> {
    let mut head = ConversationKeys::new(id).head().get(view)?;
    if let Some((parent, _)) = id.root()
        && head.member_count > 0
    {
        let of_parent = ConversationKeys::new(&parent).head().get(view)?;
        head.rules = of_parent.rules.of_threads();
    }
    Some(head)
}

/// The head of a thread with the rules of its parent, also before its first entry.
///
/// # Errors
/// If the root can have no thread, or the thread has ended.
pub(crate) fn thread_head(
    view: &impl ReadView,
    thread: &ConversationId,
    (parent, of_parent): (&ConversationId, &ConversationHead),
    root: Seq,
) -> Result<ConversationHead, CommandError> {
    if !kinds::allows_threads(parent, of_parent) {
        return Err(CommandError::NoThreads);
    }
    // A conversation without members has ended, so a thread counts one more than it has.
    let unwritten = || ConversationHead {
        member_count: 1,
        ..ConversationHead::default()
    };
    let head = ConversationKeys::new(thread).head().get(view);
    let head = head.unwrap_or_else(unwritten);
    // A thread with replies outlives its root. Before the first reply, the root must be a message
    // of a user that is neither trimmed nor deleted.
    if head.last_message.seq == Seq(0) {
        if !(of_parent.trimmed_through.next()..=of_parent.last_seq).contains(&root) {
            return Err(CommandError::MessageNotFound);
        }
        check_ordinary(view, &ConversationKeys::new(parent), root)?;
    }
    if head.member_count == 0 {
        return Err(CommandError::MessageNotFound);
    }
    Ok(ConversationHead {
        rules: of_parent.rules.of_threads(),
        ..head
    })
}

/// Returns an error for a system message or a deleted message. Reads the bitmaps of these classes
/// instead of the message, which may be in the cold tier.
pub(crate) fn check_ordinary(
    view: &impl ReadView,
    keys: &ConversationKeys<'_>,
    seq: Seq,
) -> Result<(), CommandError> {
    let class = EntryClass::ALL.into_iter().find(|class| {
        let block = keys.entry_class(*class).get(view, SeqBlock::of(seq));
        block.is_some_and(|block| block.contains(seq))
    });
    match class {
        None => Ok(()),
        Some(EntryClass::Deleted) => Err(CommandError::MessageDeleted),
        Some(EntryClass::System | EntryClass::Unlisted) => Err(CommandError::MessageNotFound),
    }
}

/// What [`crate::records::JoinedThread`] stores for a user with this record in the parent. It
/// changes when a user leaves a group and returns, which ends their old memberships of threads. It
/// is 0 for other parents, so readers of public posts keep their threads when they follow or
/// unfollow.
pub(crate) fn parent_joined_seq(parent: &ConversationId, member: Option<&MemberRecord>) -> Seq {
    let member = member.filter(|_| parent.is_group());
    member.map_or(Seq(0), |member| member.joined_seq)
}

/// The info of a conversation. A thread has the name and the picture of its parent.
pub(crate) fn info(view: &impl ReadView, id: &ConversationId) -> Option<ConversationInfo> {
    let stored = ConversationKeys::new(id).info().get(view);
    let Some((parent, _)) = id.root() else {
        return stored;
    };
    let of_parent = ConversationKeys::new(&parent).info().get(view)?;
    let unwritten = || ConversationInfo::new(ConversationKind::Thread, Default::default());
    let mut info = stored.unwrap_or_else(unwritten);
    (info.name, info.profile.avatar_url) = (of_parent.name, of_parent.profile.avatar_url);
    Some(info)
}

/// The summary of a conversation with this head.
pub(crate) fn summary(
    view: &impl ReadView,
    id: &ConversationId,
    head: &ConversationHead,
) -> Option<ConversationSummary> {
    let mut summary = ConversationSummary::new(id, info(view, id)?, head);
    if id.is_thread() {
        // The count is 0 if the parent hides its members. A mention adds only a user of the parent,
        // so the number would tell whether that user is in it.
        let shows_members = allows(Role::Member, Action::ListMembers, head.rules);
        // The head of a thread counts one more than its members; see `thread_head`.
        summary.member_count = head.member_count.saturating_sub(1) * u32::from(shows_members);
    }
    Some(summary)
}

/// A number that changes whenever users may have lost access to the threads of a parent; 0 for a
/// conversation that is no thread.
pub fn access_epoch(view: &impl ReadView, thread: &ConversationId) -> u32 {
    let head = |(parent, _)| ConversationKeys::new(&parent).head().get(view);
    let of_parent = thread.root().and_then(head);
    of_parent.map_or(0, |head| head.access_epoch)
}

/// The choice of notifications that a user's row of a thread inherits from the row of its parent.
pub(crate) fn inherited_setting(
    view: &impl ReadView,
    user: &UserId,
    conversation: &ConversationId,
) -> Option<NotificationSetting> {
    let (parent, _) = conversation.root()?;
    let row = UserKeys::new(user).rows().get(view, parent)?;
    row.preferences.notifications
}

/// The end of the history that a user has hidden in a direct conversation, if the next reply gives them
/// this thread despite that.
pub(crate) fn reopens_after(
    view: &impl ReadView,
    thread: &ConversationId,
    user: &UserId,
) -> Option<Seq> {
    let (parent, root) = thread.root().filter(|(parent, _)| parent.is_direct())?;
    let reader = ConversationKeys::new(&parent).readers().get(view, user)?;
    // With a departure record, a user has declined the thread before its first reply.
    let departure = || ConversationKeys::new(thread).departures().get(view, user);
    (reader.hidden_through >= root && departure().is_none()).then_some(reader.hidden_through)
}
