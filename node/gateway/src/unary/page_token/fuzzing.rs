//! All kinds of page tokens, for the targets of `tests/fuzz`.

use super::{
    ChangeToken, ConversationMatchesPageToken, ConversationsPageToken, DeadLettersPageToken,
    FeedPageToken, MessageOrder, PinsPageToken, ScheduledMessagesPageToken, SupportPageToken,
    UserList, UserPageToken, encode,
};

/// Returns a token with the right hash.
pub fn page_token(kind: u8, position: &[u8]) -> String {
    encode(kind, position)
}

/// Gives a token to the parser of each list. Returns it as each parser that accepts it encodes it.
pub fn reencode_page_token(token: &str) -> Vec<String> {
    let mut accepted = vec![
        ConversationsPageToken::parse(token).map(|page| Some(page?.token())),
        ScheduledMessagesPageToken::parse(token).map(|page| Some(page?.token())),
        FeedPageToken::parse(token).map(|page| Some(page?.token())),
        SupportPageToken::parse(token).map(|page| Some(page?.token())),
        PinsPageToken::parse(token).map(|page| Some(page?.token())),
        ConversationMatchesPageToken::parse(token).map(|page| Some(page?.token())),
        DeadLettersPageToken::parse(token).map(|page| Some(page?.token())),
        ChangeToken::parse(token).map(|state| Some(state.token())),
    ];
    for list in [
        UserList::Members,
        UserList::ReactionUsers,
        UserList::Receipts,
        UserList::Contacts,
        UserList::JoinRequests,
        UserList::Invitations,
    ] {
        accepted.push(UserPageToken::parse(list, token).map(|page| Some(page?.token(list))));
    }
    for order in [
        MessageOrder::NewestFirst,
        MessageOrder::OldestFirst,
        MessageOrder::Changes,
        MessageOrder::Seqs,
    ] {
        accepted.push(order.parse(token).map(|page| Some(order.token(page?))));
    }
    accepted.into_iter().flatten().flatten().collect()
}
