//! Page tokens with all types of keys, for the targets of `tests/fuzz`.

pub use carillon_api::pages::encode as page_token;
use carillon_api::pages::{PageToken, RECEIPTS};
use carillon_codec::{Decode, Encode};
use carillon_proto::v1;
use carillon_routing::query::ClientRead;

use super::{
    CHANGES, CONVERSATION_MATCHES, CONVERSATIONS, DEAD_LETTERS, DELETION, FEED, MEMBERS_BY_RANK,
    MessageOrder, PROFILES,
};

fn reencode<K: Decode + Encode>(list: PageToken<K>, token: &str) -> Option<String> {
    Some(list.after(Some(&list.parse(token).ok()??)))
}

/// Gives a token to the parsers of the lists. Returns it as each parser that accepts it encodes it.
pub fn reencode_page_token(token: &str) -> Vec<String> {
    let accepted = [
        reencode(CHANGES, token),
        reencode(CONVERSATION_MATCHES, token),
        reencode(CONVERSATIONS, token),
        reencode(DEAD_LETTERS, token),
        reencode(DELETION, token),
        reencode(FEED, token),
        reencode(RECEIPTS, token),
        reencode(PROFILES, token),
        reencode(MEMBERS_BY_RANK, token),
        reencode(MessageOrder::NewestFirst.token(), token),
        reencode(MessageOrder::OldestFirst.token(), token),
        reencode(MessageOrder::Changes.token(), token),
        reencode(MessageOrder::Seqs.token(), token),
        reencode(ClientRead::<v1::ListScheduledMessagesRequest>::TOKEN, token),
        reencode(
            ClientRead::<v1::ListSupportConversationsRequest>::TOKEN,
            token,
        ),
    ];
    accepted.into_iter().flatten().collect()
}
