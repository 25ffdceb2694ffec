//! Reads the timeline of a conversation or a thread, with its pins and withheld messages.
//!
//! `carillon export` uses one `Source` for each timeline. A *withheld* message is a direct message
//! that only its sender sees, for example because the recipient blocks the sender. The sender's
//! view does not show that, so the export also reads as the recipient. A *root* is a message with a
//! thread of replies. `ExportWriter::Lines` is the format that can be imported.

use std::collections::{HashMap, HashSet};

use carillon_client::proto::message::Body;
use carillon_client::{Api, ClientError, Range, proto as v1};
use carillon_import_export::{Conversation, Kind, Omission};
use carillon_proto::limits::PAGE_ENTRIES_MAX;

use super::{Export, ExportWriter, if_permitted};
use crate::commands::has_replies;
use crate::commands::restrictions::seen_by;

/// The text of a deleted root, which its replies need in an import.
const DELETED_ROOT: &str = "[deleted message]";

/// The timeline of a conversation or a thread, while it is exported.
pub(super) struct Source {
    id: String,
    /// The last position when the export of this timeline began. Later messages are left out.
    last_seq: u64,
    /// The next page; `None` at the end.
    next: Option<Range>,
    /// The user and the time of each pin, by seq, once a message has one.
    pins: Option<HashMap<u64, (String, i64)>>,
    /// See [`Export::received`].
    received: Option<HashSet<u64>>,
}

impl Source {
    pub async fn next_page(&mut self, user: &Api) -> Result<Option<Vec<v1::Message>>, ClientError> {
        let Some(range) = self.next.take() else {
            return Ok(None);
        };
        let mut page = user.list_messages(self.id.as_str(), range.clone()).await?;
        self.next = range.next(&page);
        // The members were listed earlier. One of them may have left before a later message, and an
        // import would show it to them.
        page.messages.retain(|one| one.seq <= self.last_seq);
        Ok(Some(page.messages))
    }
}

impl Export<'_> {
    /// Begins to read the timeline `id`: that of `conversation`, or of one of its threads.
    pub(super) async fn source(
        &self,
        conversation: &Conversation,
        id: String,
        last_seq: u64,
    ) -> Result<Source, ClientError> {
        Ok(Source {
            received: self.received(conversation, &id).await?,
            id,
            last_seq,
            next: Some(Range::after(0).limit(PAGE_ENTRIES_MAX)),
            pins: None,
        })
    }

    /// Writes one entry of the timeline, with its pin and whether it is withheld.
    pub(super) async fn entry(
        &mut self,
        source: &mut Source,
        mut entry: v1::Message,
    ) -> anyhow::Result<()> {
        let is_pinned = entry.annotations.as_ref().is_some_and(|all| all.pinned);
        if is_pinned && source.pins.is_none() {
            source.pins = Some(self.pins(&source.id).await?);
        }
        let pin = source
            .pins
            .as_mut()
            .and_then(|pins| pins.remove(&entry.seq));
        let received = source.received.as_ref();
        let is_withheld = entry.sender_id == self.user_id
            && received.is_some_and(|seqs| !seqs.contains(&entry.seq));
        // An import needs a root for the replies, so a deleted root becomes a placeholder. It keeps
        // its sender and its time, which decide who reads its thread. Without a sender, it is left
        // out.
        if matches!(entry.body, Some(Body::Deletion(_)))
            && matches!(self.out, ExportWriter::Lines(_))
            && has_replies(&entry)
            && !entry.sender_id.is_empty()
        {
            entry = v1::Message {
                conversation_id: entry.conversation_id,
                seq: entry.seq,
                sender_id: entry.sender_id,
                sent_at_ms: entry.sent_at_ms,
                body: Some(Body::Content(v1::Content::plain(DELETED_ROOT))),
                ..Default::default()
            };
        }
        self.message(entry, pin.unwrap_or_default(), is_withheld)
            .await
    }

    /// Returns the messages that the other user of a direct conversation is known to see in `id`: the
    /// conversation or one of its threads. Returns `None` if the export withholds no message.
    async fn received(
        &self,
        direct: &Conversation,
        id: &str,
    ) -> Result<Option<HashSet<u64>>, ClientError> {
        let may_withhold =
            direct.kind == Kind::Direct && matches!(self.out, ExportWriter::Lines(_));
        let other = direct.members.iter().find(|user| **user != self.user_id);
        let Some(other) = other.filter(|_| may_withhold) else {
            return Ok(None);
        };
        let mut seen = None;
        // Reading as the recipient needs an API key, and `--own-view` turns it off.
        if self.reads_as_others {
            seen = match seen_by(&self.user.as_user(other)?, id).await {
                // The other user does not see the root, and so no reply in its thread.
                Err(ClientError::ConversationNotFound(_)) if id != direct.id => {
                    Some(HashSet::new())
                }
                read => if_permitted(read, self.omissions)?,
            };
        }
        // The recipient's view is unknown. The empty set withholds all of the user's messages,
        // which is the safe side. `--ignore-bans` withholds none.
        if seen.is_none() && !self.ignores_bans {
            self.omissions.add(Omission::RecipientView, id);
            seen = Some(HashSet::new());
        }
        Ok(seen)
    }

    /// Returns the user and the time of each pin, by seq.
    async fn pins(&self, id: &str) -> anyhow::Result<HashMap<u64, (String, i64)>> {
        let (mut pins, mut page_token) = (HashMap::new(), String::new());
        loop {
            let request = v1::ListPinsRequest {
                conversation_id: id.to_owned(),
                page_size: 0,
                page_token,
            };
            let page = self.user.call(request).await?;
            for pin in page.pins {
                let seq = pin.message.map_or(0, |message| message.seq);
                pins.insert(seq, (pin.pinned_by_id, pin.pinned_at_ms));
            }
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(pins);
            }
        }
    }
}
