//! What a report says about its messages.
//!
//! A user reports messages to the moderators, and the cluster copies them into the report. If it
//! may lack the text that the user has seen, the device sends that text. It counts as unverified,
//! because the reporter could have invented it.

use std::collections::BTreeMap;

use carillon_proto::v1;

use super::Engine;
use super::window::check_seq;
use crate::error::Result;
use crate::store::Stored;

/// The contract's limit for all unverified texts of a report.
const UNVERIFIED_BYTES_MAX: usize = 16_384;

impl Engine {
    /// Returns the texts that the cluster may not have: those of encrypted, deleted and
    /// disappearing messages. They are cut to the contract's limit.
    /// `messages` has the texts that the app has shown, by `seq`. The oldest use the limit first.
    pub(crate) fn unverified_texts(
        &self,
        id: &str,
        messages: BTreeMap<u64, String>,
    ) -> Result<Vec<v1::UnverifiedText>> {
        let (mut texts, mut room_bytes) = (Vec::new(), UNVERIFIED_BYTES_MAX);
        for (seq, mut text) in messages {
            check_seq(seq)?;
            // The cluster has this very text, and it does not expire. An app that encrypts shows
            // another text.
            if let Stored::Message(stored) = self.store.message(id, seq)?
                && stored.expires_at_ms == 0
                && stored.content().is_some_and(|content| content.text == text)
            {
                continue;
            }
            let end = (0..=room_bytes.min(text.len())).rfind(|at| text.is_char_boundary(*at));
            text.truncate(end.unwrap_or(0));
            room_bytes -= text.len();
            if !text.is_empty() {
                texts.push(v1::UnverifiedText { seq, text });
            }
        }
        Ok(texts)
    }
}
