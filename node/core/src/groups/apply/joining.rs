//! Joining groups by invitation, invite code or their rule, and requests to join.
//!
//! A request is a timeline entry, so every member's device sees it. A member who may add members
//! then adds the user or rejects the request. Invariant: `head.join_requests` is the number of
//! pending requests.
//!
//! The *head* is the group's summary record. A user's join record is a pending request, or with
//! `rejected_until` a rejection that keeps the user out. Both end by a timer. A *departure record*
//! is the group's history with a user who is no member.

use super::invitations;
use super::members::{
    add_users, delete_join_record, distinct, reject_joins, remove_request, save_join_record,
};
use super::open_group::OpenGroup;
use crate::apply::{Apply, ApplyContext};
use crate::command::{JoinGroup, RejectJoinRequests};
use crate::contacts::RequestMessage;
use crate::error::CommandError;
use crate::feeds::apply::followers;
use crate::groups::joining::REJOIN_AFTER_MS;
use crate::groups::permissions::Action;
use crate::groups::settings::JoinRule;
use crate::ids::{ConversationId, TimestampMs, UserId};
use crate::keys::ConversationKeys;
use crate::notifications::apply::jobs;
use crate::read;
use crate::records::{ConversationHead, JoinRecord};
use crate::reply::{ConversationSummary, GroupChanged};
use crate::threads::apply::replies::Thread;
use crate::timeline::apply::entries::{append, current_member};
use crate::timeline::apply::writer::Writer;
use crate::timeline::system_message;
use crate::view::View;

// The reply is `None` if the user is no member yet, and waits for an answer to the request.
impl Apply for JoinGroup {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Option<GroupChanged>, CommandError> {
        let JoinGroup {
            conversation,
            user,
            message,
            invite_code,
        } = self;
        if let Some(thread) = Thread::of(&conversation) {
            return thread.join(view, cx, user).map(Some);
        }
        // Users follow the posts of an author with another command.
        if conversation.is_posts() {
            return Err(CommandError::NotAGroup);
        }

        let keys = ConversationKeys::new(&conversation);
        let group = OpenGroup::find(view, &conversation)?;

        // An invited user joins whatever the group's rule is.
        if read::offer(view, &conversation, &user).is_some() {
            let writer = Writer::managing(view, cx, &conversation, &user)?;
            return add_users(view, cx, conversation, group, &writer, vec![user]).map(Some);
        }
        if current_member(view, &keys, &group.head, &user).is_ok() {
            return if conversation.is_group() {
                Ok(Some(group.unchanged(&conversation)))
            } else {
                Err(CommandError::NotAGroup)
            };
        }

        // The invite code opens the group like a public one, but not for a user who was removed.
        let has_code = read::invite_code(view, &conversation)
            .is_some_and(|known| known.code == invite_code)
            && !invitations::departure(view, &keys, &user).was_removed;
        let join_rule = if has_code {
            JoinRule::Public
        } else {
            group.head.rules.join_rule
        };
        // Only a group that users can join shows outsiders that it exists. Users enter a room
        // without joining, and a group without members is deleted.
        if group.head.is_room || join_rule == JoinRule::Invite || group.head.member_count == 0 {
            return Err(CommandError::NotAMember);
        }
        let known = keys.join_requests().get(view, &user);
        let rejected_until = known.and_then(|known| known.rejected_until);
        if let Some(until) = rejected_until.filter(|until| cx.at < *until) {
            return Err(CommandError::JoinRequestRejected { until });
        }

        let writer = Writer::managing(view, cx, &conversation, &user)?;
        // `Invite` has returned above, so that an outsider learns of no rejection in a closed
        // group.
        match join_rule {
            JoinRule::Invite => Err(CommandError::NotAMember),
            JoinRule::Public => {
                add_users(view, cx, conversation, group, &writer, vec![user]).map(Some)
            }
            JoinRule::OnRequest => {
                request(view, cx, conversation, group.head, &writer, message);
                Ok(None)
            }
        }
    }
}

/// Stores a request to join with its system message, unless the user's earlier one is still pending.
fn request(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    conversation: ConversationId,
    mut head: ConversationHead,
    writer: &Writer,
    request_message: RequestMessage,
) {
    let (keys, user) = (ConversationKeys::new(&conversation), writer.user());
    let known = keys.join_requests().get(view, user);
    if known.is_some_and(|known| known.rejected_until.is_none()) {
        return;
    }
    head.join_requests += 1;
    let entry = writer.entry(|user| system_message::join_requested(user, &request_message));
    let record = JoinRecord {
        at: cx.at,
        request_message,
        rejected_until: None,
    };
    save_join_record(view, cx, &keys, user, &record);
    let message = append(view, cx, &keys, &mut head, entry);
    cx.save(view, &keys.head(), &head);
    jobs::announce_waiting(view, cx, &conversation, head.last_seq);
    cx.report_stored(conversation, head.last_seq, message);
}

/// Stores a departure record, which may be empty, for a user whose request ends. A later ban, and a
/// deletion of the request's text, must still find the user.
fn keep_departure(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    keys: &ConversationKeys<'_>,
    user: &UserId,
) {
    let departure = invitations::departure(view, keys, user);
    cx.save(view, &keys.departures().key(user), &departure);
}

/// Ends the invitation, the request or the rejection that expires at this time, if it still exists.
pub(crate) fn expire(
    view: &mut impl View,
    cx: &mut ApplyContext<'_>,
    of: &ConversationId,
    user: UserId,
    at: TimestampMs,
) {
    let keys = ConversationKeys::new(of);
    view.delete(&keys.expiring_join(at, &user));
    invitations::expire(view, cx, &keys, &user, at);
    let record = keys.join_requests().get(view, &user);
    // A record with another time has replaced the one for which this timer was set.
    let Some(record) = record.filter(|record| record.expires_at() == at) else {
        return;
    };
    if record.rejected_until.is_some() {
        delete_join_record(view, &keys, &user);
    } else if let Some(author) = of.author() {
        // A request to follow has a copy in the user's shard, which must learn of the end.
        followers::withdraw(view, cx, &author, &user);
    } else if let Some(mut head) = keys.head().get(view) {
        remove_request(view, cx, &keys, &mut head, &user);
        keep_departure(view, cx, &keys, &user);
        cx.save(view, &keys.head(), &head);
    }
}

impl Apply for RejectJoinRequests {
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<GroupChanged, CommandError> {
        let RejectJoinRequests {
            conversation,
            actor,
            users,
        } = self;
        let keys = ConversationKeys::new(&conversation);
        let mut group = OpenGroup::open(view, &conversation, &actor)?;
        group.allows(Action::Add)?;

        let mut rejected = Vec::new();
        for user in distinct(users) {
            let record = keys.join_requests().get(view, &user);
            if record.is_none_or(|record| record.rejected_until.is_some()) {
                continue;
            }
            reject_joins(view, cx, &keys, &user, Some(cx.at.later(REJOIN_AFTER_MS)));
            keep_departure(view, cx, &keys, &user);
            rejected.push(user);
        }
        if rejected.is_empty() {
            return Ok(group.unchanged(&conversation));
        }

        group.head.join_requests -= rejected.len() as u32;
        cx.save(view, &keys.head(), &group.head);
        // A rejection appends no entry. It only clears the members' notifications of the request.
        jobs::announce_answer(view, cx, &conversation);
        Ok(GroupChanged {
            changed: rejected,
            invited: Vec::new(),
            summary: ConversationSummary::new(&conversation, group.info, &group.head),
        })
    }
}
