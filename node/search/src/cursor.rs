//! The position from which the next page of a search continues.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::SearchError;
use crate::top::Rank;

/// The last hit of a page. Callers can read it, so it has only what they may know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cursor {
    pub last: Rank,
    /// Whether hits are sorted by relevance.
    pub is_scored: bool,
}

/// The first byte of every cursor: the version of its format.
const FORMAT: u8 = 2;

impl Cursor {
    pub fn encode(&self) -> String {
        let mut bytes = vec![FORMAT];
        bytes.extend(self.last.score.to_be_bytes());
        bytes.extend(self.last.sent_at_ms.to_be_bytes());
        bytes.extend(self.last.seq.to_be_bytes());
        bytes.push(u8::from(self.is_scored));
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
        let (score, rest) = bytes.split_first_chunk()?;
        let (sent_at_ms, rest) = rest.split_first_chunk()?;
        let (seq, rest) = rest.split_first_chunk()?;
        let (is_scored, conversation) = rest.split_first()?;
        Some(Self {
            last: Rank {
                score: u32::from_be_bytes(*score),
                sent_at_ms: i64::from_be_bytes(*sent_at_ms),
                seq: u64::from_be_bytes(*seq),
                conversation: str::from_utf8(conversation).ok()?.to_owned(),
            },
            is_scored: *is_scored != 0,
        })
    }
}
