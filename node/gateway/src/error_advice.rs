//! Rewords the errors of posts and threads. The shards apply the rules of groups to them, so their
//! texts speak of owners, admins and members.
//!
//! Invariant: the reason stays, and the text depends only on the request and the reason. So it
//! reveals nothing that the reason does not. Has no state.
//!
//! Posts are the conversation `posts:<user>`, which others follow. A thread has the replies to one
//! message, and its *parent* is that message's conversation. Failed calls and sends of `Chat` pass
//! through [`reworded`]. In its tables the first matching row wins.

use carillon_api::error::{Failure, Reason};
use carillon_core::{CommandError, ConversationId};

/// The errors whose texts are written for groups. The gateway's own texts are more exact, and stay.
const GENERAL: [CommandError; 4] = [
    CommandError::NotAGroup,
    CommandError::InsufficientRole,
    CommandError::ConversationNotFound,
    CommandError::ChangeWindowExpired,
];

/// Says what to do instead, if a call of `Chat` has failed in posts or in a thread.
pub(crate) fn reworded(mut failure: Failure, call: &str, conversation_id: &[u8]) -> Failure {
    let id = std::str::from_utf8(conversation_id).unwrap_or_default();
    let advice = match ConversationId::copied(id) {
        Ok(id) if id.is_posts() => for_posts(call, failure.reason),
        Ok(id) if id.is_thread() => {
            for_thread(call, failure.reason, id.parent_or_self().is_posts())
        }
        _ => None,
    };

    // Several errors share a reason, so only the text tells whether this is a general one.
    if let Some(advice) = advice
        && GENERAL.iter().any(|one| one.to_string() == failure.message)
    {
        advice.clone_into(&mut failure.message);
    }
    failure
}

fn for_posts(call: &str, reason: Reason) -> Option<&'static str> {
    Some(match (call, reason) {
        ("UpdateConversationState" | "UpdateMember", _) => {
            "posts have no mutes, roles or place in the conversation list; call Unfollow or \
             BlockUser, or as their author RemoveFollowers"
        }
        ("MarkRead" | "ListReceipts", _) => {
            "posts have no read positions; keep the reader's position in your application"
        }
        ("AddMembers" | "JoinConversation" | "CreateInviteCode" | "DeleteInviteCode", _) => {
            "posts have followers, and no invitations; call Follow, or as their author AddFollowers"
        }
        ("RemoveMembers" | "RejectJoinRequests", _) => {
            "posts have followers; call Unfollow, or as their author RemoveFollowers"
        }
        ("DeleteConversation", _) => {
            "a user's posts cannot be deleted together; call DeleteMessage for each"
        }
        (_, Reason::ConversationNotFound) => {
            "these posts do not exist, or the caller may not read them; call GetAuthor to see \
             whether the caller can follow their author"
        }
        ("ListReactions", Reason::InsufficientRole) => {
            "only the author sees who has reacted to a post; read the counts in its annotations"
        }
        (_, Reason::NotAGroup) => {
            "this call does not apply to posts; their author manages the readers with \
             ListFollowers, AddFollowers and RemoveFollowers"
        }
        (_, Reason::InsufficientRole) => {
            "only the author of these posts may do this; use your own posts, or comment in the \
             thread of a post"
        }
        (_, Reason::ChangeWindowExpired) => "the post is too old to edit; write a new one",
        _ => return None,
    })
}

fn for_thread(call: &str, reason: Reason, is_of_post: bool) -> Option<&'static str> {
    let is_send = matches!(call, "SendMessage" | "SendPartialMessage");
    Some(match (call, reason) {
        ("UpdateConversationState", Reason::ConversationNotFound) => {
            "the thread is not in the caller's list; check its id, or call JoinConversation first"
        }
        ("AddMembers", Reason::NotAGroup) => {
            "users cannot be added to a thread; mention them in a reply, or let them call \
             JoinConversation"
        }
        ("DeleteConversation", Reason::NotAGroup) => {
            "a thread ends with its parent; call DeleteMessage for its replies, or RemoveMembers \
             to leave it"
        }
        (_, Reason::NotAGroup) => {
            "a thread has the settings, roles and invitations of its parent; name the parent instead"
        }
        (_, Reason::InsufficientRole) if is_of_post && is_send => {
            "the author of the post does not allow this comment; ask them to set reply_permission, \
             and do not set mentions_all"
        }
        (_, Reason::InsufficientRole) if is_send => {
            "the caller's role in the thread's parent does not allow this reply; ask an admin to \
             set reply_permission there, and do not set mentions_all"
        }
        (_, Reason::InsufficientRole) if is_of_post => {
            "only the author of the post may do this in its thread; ask them"
        }
        (_, Reason::InsufficientRole) => {
            "the caller's role in the thread's parent does not allow this; ask the parent's owner \
             or an admin"
        }
        (_, Reason::ChangeWindowExpired) if is_of_post => {
            "the comment is too old to edit; delete it, and write a new one"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use carillon_proto::methods::{CHAT, Method};

    use super::*;

    #[test]
    fn no_call_speaks_of_groups_in_posts_or_threads() {
        for method in Method::all().filter(|one| one.is_of(CHAT)) {
            for error in GENERAL {
                let failure = Failure::from(error);
                let of = |id: &str| reworded(failure.clone(), method.name(), id.as_bytes());
                assert_eq!(of("team"), failure);
                for id in ["posts:ann", "thread:1,posts:ann", "thread:1,team"] {
                    assert_eq!(of(id).reason, failure.reason);
                    assert!(!of(id).message.contains("group"), "{}", of(id));
                }
            }
        }
    }
}
