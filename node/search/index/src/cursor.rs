//! The position from which the next page of a search continues. Callers get it as a page token in Base64.
//!
//! A cursor is the *rank* of the last hit: the values by which hits are sorted. It has nothing that
//! is specific to one index, so it is valid on each node, and after new messages. Its bytes are the
//! format, the value (16), the time (8), the seq (8), the order (4), and the conversation id. It is
//! not signed: a forged cursor only selects another page of the same search.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::SearchError;
use crate::top::Rank;

/// The last hit of a page. Callers can read it, so it has only what they may know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub last: Rank,
    /// Identifies what [`Rank::value`] is: 0 for nothing, 1 for a score, or else a hash of the
    /// attribute whose value it is. A search rejects a cursor of another order.
    pub order: u32,
}

/// The first byte of every cursor: the version of its format.
const FORMAT: u8 = 3;

impl Cursor {
    pub fn encode(&self) -> String {
        let mut bytes = vec![FORMAT];
        bytes.extend(self.last.value.to_be_bytes());
        bytes.extend(self.last.sent_at_ms.to_be_bytes());
        bytes.extend(self.last.seq.to_be_bytes());
        bytes.extend(self.order.to_be_bytes());
        bytes.extend(self.last.conversation.as_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    pub fn decode(text: &str) -> Result<Self, SearchError> {
        let bytes = URL_SAFE_NO_PAD.decode(text);
        let bytes = bytes.map_err(|_| SearchError::Cursor)?;
        Self::read(&bytes).ok_or(SearchError::Cursor)
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.strip_prefix(&[FORMAT])?;
        let (value, rest) = bytes.split_first_chunk()?;
        let (sent_at_ms, rest) = rest.split_first_chunk()?;
        let (seq, rest) = rest.split_first_chunk()?;
        let (order, conversation) = rest.split_first_chunk()?;
        Some(Self {
            last: Rank {
                value: i128::from_be_bytes(*value),
                sent_at_ms: i64::from_be_bytes(*sent_at_ms),
                seq: u64::from_be_bytes(*seq),
                conversation: str::from_utf8(conversation).ok()?.to_owned(),
            },
            order: u32::from_be_bytes(*order),
        })
    }
}
