//! `@bob` as a conversation id: the caller's direct conversation with bob.
//!
//! The calls and frames of users pass through this module before other code reads their
//! conversation ids. It leaves invalid ids unchanged, and the code that parses them rejects them.
//!
//! The full id is `direct:ann,bob`, with both users in sorted order. The short form spares clients
//! that rule. It also works as the parent of a thread: `thread:42,@bob` has the replies to message
//! 42.

use bytes::Bytes;
use carillon_core::{ConversationId, UserId};

/// The conversation that an id of the form `@bob` or `thread:42,@bob` names; `None` for all other
/// ids.
pub(crate) fn named(caller: &UserId, id: &[u8]) -> Option<ConversationId> {
    let Some(rest) = id.strip_prefix(b"thread:") else {
        return with_user(caller, id);
    };

    // The parent follows the first comma. `start` is the unchanged part before it: `thread:42,`.
    let parent = &rest[rest.iter().position(|byte| *byte == b',')? + 1..];
    let start = &id[..id.len() - parent.len()];
    ConversationId::parse([start, with_user(caller, parent)?.as_bytes()].concat()).ok()
}

fn with_user(caller: &UserId, id: &[u8]) -> Option<ConversationId> {
    let other = id.strip_prefix(b"@")?;
    let other = UserId::parse(Bytes::copy_from_slice(other)).ok()?;
    Some(ConversationId::direct(caller, &other))
}

/// Replaces an id of the form `@bob`.
pub(crate) fn resolve(caller: &UserId, id: &mut String) {
    if let Some(conversation) = named(caller, id.as_bytes()) {
        *id = conversation.as_str().to_owned();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_sign_names_the_callers_direct_conversation() {
        let ann = UserId::copied("ann").expect("an id");
        for (id, expected) in [
            ("@bob", "direct:ann,bob"),
            ("@al", "direct:al,ann"),
            ("@ann", "direct:ann,ann"),
            ("@@bob", "direct:@bob,ann"),
            ("@f:1f3:bob", "direct:ann,f:1f3:bob"),
            ("thread:42,@bob", "thread:42,direct:ann,bob"),
            ("thread:0,@bob", "thread:0,@bob"),
            ("@", "@"),
            ("@a,b", "@a,b"),
            ("team", "team"),
        ] {
            let mut resolved = id.to_owned();
            resolve(&ann, &mut resolved);
            assert_eq!(resolved, expected);
        }
    }
}
