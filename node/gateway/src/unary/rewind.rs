//! Repairs inboxes that refer to entries which their conversations have lost in a recovery.
//!
//! An inbox and a conversation can be in different shards. If only the conversation's shard loses
//! its last changes, the inbox may name message 12 of a conversation that now ends at 10. The read
//! that finds this removes such entries.
//!
//! The *inbox* is a user's list of references to new messages, and `inbox_head` is its last number.
//! The *history generation* is a text that changes with each recovery. A *standby* is a read-only
//! cluster that replays the log of another one. `Sync` and `ListConversations` call this module.

use std::collections::BTreeMap;

use carillon_api::error::Failure;
use carillon_core::InboxSeq;
use carillon_core::command::RewindInbox;
use carillon_routing::query::MessageRef;
use carillon_routing::resolve::ResolvedMessages;

use crate::unary::Call;

impl Call {
    /// Removes the entries from the user's inbox that their conversations have lost in a recovery.
    /// Returns whether there are any, so that the caller must read again.
    ///
    /// `positions` are conversations, each with a `seq` from the inbox as of `inbox_head`. The
    /// caller read `history_generation` before them.
    pub(super) async fn rewind_inbox(
        &self,
        positions: &[MessageRef],
        (inbox_head, history_generation): (u64, &str),
        resolved: &ResolvedMessages,
    ) -> Result<bool, Failure> {
        let is_beyond =
            |(id, seq): &&MessageRef| resolved.ends.get(id).is_some_and(|end| end < seq);
        let suspects = BTreeMap::from_iter(positions.iter().filter(is_beyond).cloned());
        if suspects.is_empty() {
            return Ok(false);
        }

        // A standby has no generation, and has lost nothing: the inbox's shard has only replayed
        // further than the conversation's. Fail, so that the client retries instead of skipping
        // these entries.
        if history_generation.is_empty() {
            return Err(Failure::standby_behind());
        }
        // A recovery has happened during this call, so `positions` and the ends may be of different
        // histories. Remove nothing: the next read checks again.
        if self.gateway.history_generation() != history_generation {
            return Ok(false);
        }

        // The ends are read again before anything is removed. The first ones may come from a
        // preview, which a replaced leader may answer with old data. The answer for a missing
        // message never does.
        let refs = Vec::from_iter(suspects.clone());
        for (conversation, end) in self.resolver().resolve(&refs).await?.ends {
            if suspects.get(&conversation).is_none_or(|seq| end >= *seq) {
                continue;
            }
            let command = RewindInbox {
                user: self.user.clone(),
                conversation,
                end,
                inbox_head: InboxSeq(inbox_head),
            };
            self.execute(&command).await?;
        }
        Ok(true)
    }
}
