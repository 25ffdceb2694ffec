//! The replies to recent numbered commands. The caller of a resent command gets the first one, and so
//! does a client that repeats its call with an idempotency key.
//!
//! A router numbers its commands, and resends one whose answer is lost. The shard recognizes the
//! number, applies nothing, and replies `Skipped`. A client's repeated call has new numbers
//! instead. The shard rejects each of its commands, or *steps*, with `AlreadyApplied`, which names
//! the first one.
//!
//! Every replica keeps them, because any can be the next leader. The replicas of a node share them,
//! so they survive splits and merges. They are only in memory, because they contain users' data. A
//! command whose reply is missing is still skipped, and its caller learns that the outcome is
//! unknown.
//!
//! Owner of the state: [`Outcomes`], behind its mutex.

use std::sync::Arc;

use carillon_core::error::CommandError;
use carillon_core::records::Record as _;
use carillon_core::reply::Reply;
use carillon_core::retries::numbering::CommandId;
use carillon_telemetry::metrics::NodeMetrics;
use hashbrown::HashMap;
use parking_lot::Mutex;

/// Maximum memory of the replies on a node. The older half is dropped at once.
const OUTCOME_BYTES_MAX: usize = 16 << 20;
/// The memory of a reply beyond its encoding: its place in the table, and its allocation.
const OVERHEAD_BYTES: usize = 96;

/// The replies to the numbered commands that the replicas of a node have applied recently.
#[derive(Default)]
pub struct Outcomes {
    replies: Mutex<Replies>,
    metrics: Arc<NodeMetrics>,
}

/// The replies are encoded, because a decoded one may keep its whole log entry in memory.
#[derive(Default)]
struct Replies {
    newer: HashMap<CommandId, Box<[u8]>>,
    newer_bytes: usize,
    older: HashMap<CommandId, Box<[u8]>>,
}

impl Outcomes {
    /// Creates the empty memory of a node.
    pub fn new(metrics: Arc<NodeMetrics>) -> Arc<Self> {
        let replies = Mutex::default();
        Arc::new(Self { replies, metrics })
    }

    /// Keeps the reply to an applied command. Replaces the reply to a skipped command or a repeated
    /// step with the first one, if that is known.
    pub(crate) fn keep_or_restore(&self, id: CommandId, reply: &mut Reply) {
        match reply {
            // The shard has not looked at the number, so a later attempt can still be applied.
            Reply::Moved | Reply::MergePending | Reply::ReadOnly => {}
            Reply::Skipped => {
                self.metrics.command_skipped();
                if let Some(first) = self.first_reply(id) {
                    *reply = first;
                }
            }
            Reply::Rejected(CommandError::AlreadyApplied { first: Some(first) }) => {
                if let Some(first) = self.first_reply(*first) {
                    *reply = first;
                }
                // The router may resend this repetition, too.
                self.keep(id, &reply.encoded());
            }
            _ => self.keep(id, &reply.encoded()),
        }
    }

    /// Drops all replies, because some are of commands whose changes were undone, as after a failed
    /// batch. The replies do not name their shard, so those of the other shards go, too.
    pub(crate) fn clear(&self) {
        *self.replies.lock() = Replies::default();
    }

    fn first_reply(&self, id: CommandId) -> Option<Reply> {
        let replies = self.replies.lock();
        let encoded = replies.newer.get(&id).or_else(|| replies.older.get(&id))?;
        Reply::decode_slice(encoded).ok()
    }

    fn keep(&self, id: CommandId, encoded: &[u8]) {
        let mut replies = self.replies.lock();
        replies.newer.insert(id, encoded.into());
        replies.newer_bytes += encoded.len() + OVERHEAD_BYTES;
        if replies.newer_bytes >= OUTCOME_BYTES_MAX / 2 {
            replies.older = std::mem::take(&mut replies.newer);
            replies.newer_bytes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use carillon_core::retries::numbering::{CommandNumber, RouterId};

    use super::*;

    #[test]
    fn repeated_step_gets_its_first_reply_if_that_is_known() {
        let outcomes = Outcomes::default();
        let id = |number| CommandId {
            router: RouterId(number),
            number: CommandNumber(1),
        };
        let repeat = |first| Reply::Rejected(CommandError::AlreadyApplied { first: Some(first) });
        outcomes.keep_or_restore(id(1), &mut Reply::Done);
        for (first, expected) in [(id(1), Reply::Done), (id(2), repeat(id(2)))] {
            let mut reply = repeat(first);
            outcomes.keep_or_restore(id(3), &mut reply);
            assert_eq!(reply, expected);
        }
    }

    #[test]
    fn skipped_command_gets_its_first_reply_until_that_is_dropped() {
        let outcomes = Outcomes::default();
        let answer = |number, mut reply: Reply| {
            let (router, number) = (RouterId(7), CommandNumber(number));
            outcomes.keep_or_restore(CommandId { router, number }, &mut reply);
            reply
        };
        answer(1, Reply::Done);
        answer(1, Reply::Moved);
        assert_eq!(answer(2, Reply::Skipped), Reply::Skipped);
        let half = || Reply::Meta(vec![0; OUTCOME_BYTES_MAX / 2].into());
        answer(2, half());
        assert_eq!(answer(1, Reply::Skipped), Reply::Done);
        answer(3, half());
        assert_eq!(answer(1, Reply::Skipped), Reply::Skipped);
    }
}
