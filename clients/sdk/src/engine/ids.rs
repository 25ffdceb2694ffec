//! The form of ids (`docs/chat/ids.md`). The cluster rejects a whole watch for one invalid id, so
//! no view may have one.

use carillon_proto::limits::{ID_BYTES_MAX, USER_ID_BYTES_MAX};

use crate::error::{Error, Result};

fn is_user(id: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b",/".contains(&byte);
    (1..=USER_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(is_allowed)
}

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

pub(super) fn check_conversation(id: &str) -> Result<()> {
    let is_group = |id: &str| is_name(id, b"._-");
    let is_valid = match id.split_once(':') {
        None => is_group(id),
        Some(("direct", users)) => users
            .split_once(',')
            .is_some_and(|(one, other)| is_user(one) && is_user(other) && one <= other),
        Some(("support", rest)) => rest
            .split_once(',')
            .is_some_and(|(team, user)| is_group(team) && is_user(user)),
        Some(("posts", author)) => is_user(author),
        Some(("broadcast", tag)) => is_name(tag, b"._-@+="),
        Some(_) => false,
    };
    check(is_valid, "conversation", id)
}
