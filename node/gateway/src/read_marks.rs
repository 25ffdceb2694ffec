//! Read marks, from the call `MarkRead` and from the frame `mark_read`.
//!
//! A read mark has three steps:
//! 1. The conversation's shard confirms from its state that the position exists. The user may have
//!    seen a live message that is not in the inbox yet.
//! 2. The user's shard stores the position, and says whether the user gives receipts.
//! 3. The conversation's shard stores the receipt.
//!
//! The *position* is private to the user, and gives the unread count. It is in the user's *row*,
//! the entry of the conversation in their list. The *receipt* shows the position to the other
//! members, and starts the expiry of messages that disappear after reading. A *live message* is a
//! copy that a stream gets before the inbox has it.
//!
//! Has no state. Invariant: a receipt that starts the expiry of a message is stored before the mark
//! is answered. Any later mark of the user replaces another receipt that was lost.

use std::sync::Arc;

use carillon_api::convert::conversation_state;
use carillon_api::error::Failure;
use carillon_core::command::{MarkRead, UpdateReceipt};
use carillon_core::inbox::conversation_state::ReadMarker;
use carillon_core::reply::ReadMarked;
use carillon_core::{CommandError, ConversationId, Seq, UserId};
use carillon_proto::v1::{self, ephemeral_event};
use carillon_routing::cluster::Cluster;
use carillon_routing::query;
use carillon_webhooks::transient::TransientEvents;
use tokio::time::Instant;

use crate::admission::work;
use crate::live::Live;
use crate::shards::Shards;

/// A valid request to move a read position.
pub(crate) struct ReadMark {
    user: UserId,
    conversation: ConversationId,
    seq: Seq,
    /// The mark moves the position, but shows no receipt to the other members.
    is_private: bool,
}

impl ReadMark {
    /// Checks the request of a user.
    pub fn parse(user: &UserId, request: v1::MarkReadRequest) -> Result<Self, Failure> {
        Ok(Self {
            user: user.clone(),
            conversation: ConversationId::parse(request.conversation_id)?,
            seq: Seq(request.read_seq),
            is_private: request.private,
        })
    }
}

/// A receipt that is not stored yet.
pub(crate) struct PendingReceipt {
    command: UpdateReceipt,
    /// The watchers who get no event about it; `None` if none gets one.
    except: Option<Vec<UserId>>,
}

/// Stores read positions and receipts.
pub(crate) struct ReadMarks {
    pub cluster: Arc<Cluster>,
    pub shards: Shards,
    pub live: Arc<Live>,
    pub transient_events: Option<Arc<TransientEvents>>,
}

impl ReadMarks {
    /// Stores the user's read position. The caller must pass a returned receipt to
    /// [`Self::store_receipt`], and may answer the client before that.
    pub async fn mark(
        &self,
        mark: &ReadMark,
        deadline: Instant,
    ) -> Result<(v1::MarkReadResponse, Option<PendingReceipt>), Failure> {
        let Some((marked, may_start_expiry)) = self.move_position(mark, deadline).await? else {
            let (read_seq, unread) = (mark.seq.0, 0);
            return Ok((v1::MarkReadResponse { read_seq, unread }, None));
        };

        let is_private = mark.is_private || marked.hides_receipts;
        // The users whom the reader blocks must get no event. A direct conversation needs no list,
        // because it has no events during a block. In groups, a user who blocks too many users to
        // name them gives no live receipts.
        let blocked = if mark.conversation.is_direct() {
            Some(Vec::new())
        } else {
            marked.blocked.all().map(<[UserId]>::to_vec)
        };
        let receipt = PendingReceipt {
            command: UpdateReceipt {
                conversation: mark.conversation.clone(),
                user: mark.user.clone(),
                // The user's own position may be further, after a private read.
                seq: mark.seq,
                is_private,
            },
            except: blocked.filter(|_| !is_private),
        };

        let pending = if may_start_expiry {
            self.store_receipt(receipt, deadline).await?;
            None
        } else {
            // A private receipt does nothing but start expiries.
            (!is_private).then_some(receipt)
        };

        let state = conversation_state(&mark.conversation, &marked.state);
        let (read_seq, mut unread) = (state.read_seq, state.unread);

        // The group is or was large. Its messages of that time are in no inbox, so the row has not
        // counted them.
        if marked.state.row.timeline_only_through != Seq(0) {
            unread += self.unread_outside_inbox(mark, read_seq, deadline).await?;
        }

        if let Some(transient_events) = &self.transient_events {
            let read = v1::ReadPosition {
                user_id: mark.user.as_str().to_owned(),
                conversation_id: mark.conversation.as_str().to_owned(),
                read_seq,
                unread,
            };
            transient_events.read(read, &self.cluster.meta().history_generation());
        }
        Ok((v1::MarkReadResponse { read_seq, unread }, pending))
    }

    /// Stores a receipt, and tells the watchers of its conversation.
    pub async fn store_receipt(
        &self,
        receipt: PendingReceipt,
        deadline: Instant,
    ) -> Result<(), Failure> {
        let PendingReceipt { command, except } = receipt;
        // A rejection means that the user was just removed; then the members need no receipt.
        let stored = self.shards.router.command(&command, deadline).await?;
        if let Some(except) = except.filter(|_| stored.is_ok()) {
            let kind = Some(ephemeral_event::Kind::ReadSeq(command.seq.0));
            let events = &self.live.ephemeral_events;
            events.send_except(&command.user, &command.conversation, kind, &except);
        }
        Ok(())
    }

    /// Moves the read position. Also returns whether its receipt may start the expiry of a message.
    /// `None` for a reader of a thread who has no row of it, and so nothing unread.
    async fn move_position(
        &self,
        mark: &ReadMark,
        deadline: Instant,
    ) -> Result<Option<(ReadMarked, bool)>, Failure> {
        let (router, seq) = (&self.shards.router, mark.seq);
        let query = query::ReadCheck {
            user: mark.user.clone(),
            conversation: mark.conversation.clone(),
            read_seq: seq,
        };
        let check = router
            .counted_query(query, deadline, work::add_query)
            .await?;

        // A rejected check does not fail the mark: the user's shard still accepts a position that
        // its row has, as for a former member. Without a confirmed position, an expiry cannot be
        // ruled out.
        // `verified_end` lets the user's shard accept a position beyond the end of its row.
        let verified_end = check.as_ref().ok().map(|check| check.last_seq);
        let found = check.as_ref().ok().filter(|check| seq <= check.last_seq);
        let may_start_expiry = found.is_none_or(|found| found.awaits_readers);

        let command = MarkRead {
            user: mark.user.clone(),
            conversation: mark.conversation.clone(),
            marker: ReadMarker { seq, verified_end },
        };
        // The user's first delivery creates the row, and for a new member it comes after the marked
        // entry. So while deliveries are pending, the command may have to wait for the row.
        let result = if found.is_some_and(|found| found.delivered_through < found.last_seq) {
            let (user, conversation) = (&mark.user, &mark.conversation);
            let executed = self
                .live
                .execute_on_row(user, conversation, &command, deadline);
            executed.await?
        } else {
            router.command(&command, deadline).await?
        };

        match result {
            Ok(marked) => Ok(Some((marked, may_start_expiry))),
            Err(CommandError::ConversationNotFound)
                if found.is_some() && mark.conversation.is_thread() =>
            {
                Ok(None)
            }
            // The user's shard knows only the end of its row. The client gets the conversation's
            // end, or the error of the check.
            Err(CommandError::SeqBeyondEnd { .. }) => {
                let end = check?.last_seq;
                Err(CommandError::SeqBeyondEnd { end }.into())
            }
            Err(rejection) => Err(rejection.into()),
        }
    }

    /// Counts the unread messages that were sent while the group was large.
    async fn unread_outside_inbox(
        &self,
        mark: &ReadMark,
        read_seq: u64,
        deadline: Instant,
    ) -> Result<u32, Failure> {
        let refs = [(mark.conversation.clone(), Seq(read_seq))];
        let summaries = self
            .shards
            .large_group_summaries(&mark.user, &refs, deadline);
        Ok(summaries
            .await?
            .values()
            .map(|summary| summary.unread)
            .sum())
    }
}
