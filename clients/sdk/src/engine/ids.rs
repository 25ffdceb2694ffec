//! The form of ids (`docs/chat/ids.md`). The cluster rejects a whole watch for one invalid id, so
//! no view may have one.
//!
//! A watch is the one request that names all conversations and users on the screen. So the engine
//! checks each id here before it opens a view. The rules copy those of the cluster. Examples:
//! `team`, `direct:ann,bob`, `support:help,ann`, `posts:ann`, `broadcast:everyone`, and
//! `thread:42,team` for the replies to message 42 of `team`.

use carillon_client::ConversationId;
use carillon_proto::limits::{ID_BYTES_MAX, USER_ID_BYTES_MAX};

use crate::error::{Error, Result};
use crate::store::Span;

fn is_user(id: &str) -> bool {
    // A comma separates the parts of a conversation's id, so no user id has one.
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b",/".contains(&byte);
    (1..=USER_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_allowed)
}

/// Whether `id` has only letters, digits and `signs`, and a valid length.
fn is_name(id: &str, signs: &[u8]) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || signs.contains(&byte);
    (1..=ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_allowed)
}

fn check(is_valid: bool, what: &str, id: &str) -> Result<()> {
    let message =
        || format!("{id:?} is not the id of a {what}; docs/chat/ids.md has the forms of ids");
    is_valid
        .then_some(())
        .ok_or_else(|| Error::new("INVALID_ID", message()))
}

pub(super) fn check_user(id: &str) -> Result<()> {
    check(is_user(id), "user", id)
}

pub(super) fn is_thread(id: &str) -> bool {
    id.starts_with("thread:")
}

pub(super) fn check_conversation(id: &str) -> Result<()> {
    let is_valid = match ConversationId::from(id).thread_root() {
        Some((parent, seq)) => {
            let has_threads = !parent.starts_with("support:") && !parent.starts_with("broadcast:");
            seq <= Span::SEQ_MAX && has_threads && is_main_conversation(parent)
        }
        None => is_main_conversation(id),
    };
    check(is_valid, "conversation", id)
}

/// Whether this is the id of any conversation but a thread.
fn is_main_conversation(id: &str) -> bool {
    let is_group = |id: &str| is_name(id, b"._-");
    match id.split_once(':') {
        None => is_group(id),
        // The users are sorted, so that a pair has one id. Equal users name a user's own notes.
        Some(("direct", users)) => users
            .split_once(',')
            .is_some_and(|(one, other)| is_user(one) && is_user(other) && one <= other),
        Some(("support", rest)) => rest
            .split_once(',')
            .is_some_and(|(team, user)| is_group(team) && is_user(user)),
        Some(("posts", author)) => is_user(author),
        Some(("broadcast", tag)) => is_name(tag, b"._-@+="),
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thread_needs_a_position_and_a_parent_that_can_have_threads() {
        for (id, is_valid) in [
            ("thread:42,team", true),
            ("thread:1,direct:ann,bob", true),
            ("thread:1,posts:ann", true),
            ("thread:0,team", false),
            ("thread:9007199254740992,team", false),
            ("thread:1,", false),
            ("thread:1,thread:2,team", false),
            ("thread:1,support:help,ann", false),
            ("thread:1,broadcast:everyone", false),
        ] {
            assert_eq!(check_conversation(id).is_ok(), is_valid, "{id}");
        }
    }
}
