//! Turns the ids of other systems into valid ids. Valid ids stay as they are.
//!
//! An import keeps no table of ids. Each result depends only on the text, so a repeated import
//! finds the users, groups and messages of the earlier one. So the hash and the form of
//! `similar_id` must never change.

use carillon_core::ids::ID_BYTES_MAX;
use carillon_core::{ClientMessageId, ConversationId, UserId};
use xxhash_rust::xxh3::xxh3_64;

/// Length of the end of a [`similar_id`], in bytes: a hyphen and a hash.
const SUFFIX_BYTES: usize = 17;

/// Returns the id of the direct conversation of two users. If both are the same user, it has the
/// user's notes to themselves.
pub(crate) fn direct(first: &str, second: &str) -> String {
    let [first, second] = [first, second].map(|user| {
        let user = UserId::copied(&user_id(user));
        user.expect("user_id returns valid ids")
    });
    ConversationId::direct(&first, &second).as_str().to_owned()
}

/// Returns the two users in the id of a direct conversation.
pub(crate) fn direct_pair(conversation: &str) -> Option<(&str, &str)> {
    conversation.strip_prefix("direct:")?.split_once(',')
}

/// Returns the id of the conversation with the posts of a user.
pub fn posts_id(author: &str) -> String {
    format!("posts:{author}")
}

/// Returns the user in an id of [`posts_id`].
pub(crate) fn author(conversation: &str) -> Option<&str> {
    conversation.strip_prefix("posts:")
}

pub(crate) fn user_id(text: &str) -> String {
    valid_or_similar(text, UserId::copied(text).is_ok())
}

pub(crate) fn group_id(text: &str) -> String {
    let is_valid = ConversationId::copied(text).is_ok_and(|id| id.is_group());
    valid_or_similar(text, is_valid)
}

pub(crate) fn message_id(text: &str) -> String {
    valid_or_similar(text, ClientMessageId::copied(text).is_ok())
}

/// Whether an address is that of an upload, which only its own cluster can resolve.
pub fn is_upload(url: &str) -> bool {
    // Such an address is `media:` and 32 hexadecimal digits in lower case.
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let digits = url.strip_prefix("media:");
    digits.is_some_and(|digits| digits.len() == 32 && digits.bytes().all(is_digit))
}

fn valid_or_similar(text: &str, is_valid: bool) -> String {
    if is_valid {
        text.to_owned()
    } else {
        similar_id(text)
    }
}

/// Returns an id that resembles `text`, and is valid for all kinds. The replaced and cut letters
/// can make two texts equal, so a hash of the whole text keeps them apart. No code detects a
/// collision of its 64 bits.
pub(crate) fn similar_id(text: &str) -> String {
    let known = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    let letters = text
        .chars()
        .map(|letter| if known(letter) { letter } else { '_' });
    let like: String = letters.take(ID_BYTES_MAX - SUFFIX_BYTES).collect();
    format!("{like}-{:016x}", xxh3_64(text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imported_ids_are_valid_and_unique() {
        assert_eq!(user_id("U012.ab@example"), "U012.ab@example");
        assert_eq!(group_id("acme.town"), "acme.town");
        for text in ["a@b", "a/b", "direct:al,bob", ""] {
            let id = ConversationId::copied(&group_id(text));
            assert!(id.is_ok_and(|id| id.is_group()), "{text}");
        }
        let [first, second] = ["Jörg K", "Jürg K"].map(user_id);
        assert!(first.starts_with("J_rg_K-") && first != second, "{first}");
        let long = message_id(&"ü".repeat(500));
        assert!(ClientMessageId::copied(&long).is_ok(), "{long}");
        assert_eq!(direct("bob", "al"), "direct:al,bob");
        assert_eq!(direct("al", "al"), "direct:al,al");
        assert!(direct("al", "b,c").starts_with("direct:al,b_c-"));
    }
}
