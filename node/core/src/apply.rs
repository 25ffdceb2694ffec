//! `apply(view, context, command) -> Effects`: applies one command to a shard's state.
//!
//! A **shard** owns a range of **slots**, the hash values of ids, and each of its replicas applies
//! its Raft log with this function. A **batch** is the commands of one log entry. **Fan-out**
//! delivers a conversation's new entry to the inboxes of its members. A **job** is a key that tells
//! the leader when to do later work. A **standby** is a read-only cluster that replays the logs of
//! its source.
//!
//! Only this function writes the state. The time comes with the command's batch, and message ids
//! come from the shard's clock. Batch boundaries have no influence: the same commands with the same
//! times leave the same bytes on every replica. A rejected command changes only the records that
//! recognize its retry: the last number of its sender, and the reply under its idempotency key.
//!
//! Replicas of two releases must write the same bytes, too. So each change of what a command writes,
//! also a bug fix, depends on [`ApplyContext::cluster_version`]. The logs in `tests/baseline` check
//! this.
//!
//! A record that does not decode makes `apply` panic, which stops the replica. The state is damaged,
//! and continuing would spread the damage.

use bytes::BytesMut;
pub use carillon_types::configured::DEDUP_WINDOW_MS;

use crate::batch_context::BatchContext;
use crate::command::{Command, TypedCommand, with_command};
use crate::erasure::read::record_footprints::{footprints_of, may_have_footprints};
use crate::error::CommandError;
use crate::groups::settings::GroupSize;
use crate::ids::{
    ConversationId, DeviceId, InboxSeq, MessageId, Replica, Seq, ShardId, Slot, SlotRange,
    TimestampMs, UserId,
};
use crate::inbox::conversation_state::ConversationState;
use crate::jobs::Wakeup;
use crate::keys::{Key, SlotKeys, wakeup_of};
use crate::merge::{MergeId, MergeState};
use crate::moderation::reports::ReportId;
use crate::records::{
    ContactRecord, MessageRecord, Record, RoleRecord, ShardClock, ShardRole, UserRecord,
};
use crate::reply::Reply;
use crate::timeline::annotations::Revision;
use crate::version::ClusterVersion;
use crate::view::View;
use crate::webhooks::EventId;

pub use crate::inbox::apply::entries::EXPIRED_TOGETHER;
pub use crate::inbox::apply::unread::received;
pub(crate) use crate::inbox::apply::unread::{InboxPlace, inbox_place};
pub(crate) use crate::timeline::apply::sending::{check_send, check_sender};
pub use crate::timeline::apply::writer::may_message;

/// The maximum number of members of a group.
pub const MEMBERS_MAX: u32 = 100_000;
/// The maximum number of members that one command adds or removes.
pub const MEMBERS_CHANGED_MAX: u32 = 500;
/// The number of bans at which a room can ban no further visitors. Bans are stored among the
/// members, so each scan of the members has to pass them.
pub const BANS_MAX: u32 = 10_000;
/// The shortest time for which any conversation remembers a client message id, to recognize a
/// retry. It bounds a shortened [`DEDUP_WINDOW_MS`]. No entry is trimmed before.
pub const DEDUP_WINDOW_MIN_MS: i64 = DAY_MS;
pub(crate) const DAY_MS: i64 = 24 * 60 * 60 * 1000;
/// The maximum number of entries whose dedup records one command deletes.
pub const DEDUP_PRUNE_ENTRIES_MAX: usize = 256;
/// The maximum number of earlier membership periods with undelivered entries
/// ([`MemberRecord::earlier`](crate::records::MemberRecord::earlier)).
pub const EARLIER_PERIODS_MAX: usize = 8;

/// The maximum number of messages that one command hides from a member.
pub const HIDDEN_MAX: usize = 100;

/// The shard and the batch to which a command belongs.
pub struct ApplyContext<'a> {
    pub(crate) shard: ShardId,
    pub(crate) slots: SlotRange,
    pub(crate) at: TimestampMs,
    pub(crate) clock: &'a mut ShardClock,
    pub(crate) merge_state: MergeState,
    /// The shard's role, once it was read.
    /// A command that stores another role must update this copy.
    pub(crate) role: Option<RoleRecord>,
    /// Whether a standby replays the batch for a shard of its source.
    pub(crate) is_replayed: bool,
    pub(crate) with_deliveries: bool,
    pub(crate) batch: BatchContext,
    /// The jobs that were set in this context.
    wakeups: Vec<Wakeup>,
    /// The result of [`Self::version`] for the command that is being applied.
    version: Option<MessageId>,
    /// The side effect of the command that is being applied.
    pub(crate) side_effect: Option<SideEffect>,
    /// A buffer for encoding records, reused to avoid an allocation for each.
    pub(crate) scratch: BytesMut,
}

impl<'a> ApplyContext<'a> {
    /// The context of a batch that `shard`'s leader created at `at`, for a shard without merges.
    /// `slots` and `clock` are part of the shard's state: store them with `last_applied`.
    pub fn new(
        shard: ShardId,
        slots: SlotRange,
        at: TimestampMs,
        clock: &'a mut ShardClock,
    ) -> Self {
        ApplyContext {
            shard,
            slots,
            at,
            clock,
            merge_state: MergeState::default(),
            role: None,
            is_replayed: false,
            with_deliveries: true,
            batch: BatchContext::default(),
            wakeups: Vec::new(),
            version: None,
            side_effect: None,
            scratch: BytesMut::with_capacity(256),
        }
    }

    /// Sets the shard's merge state. Like `slots`, it is part of the shard's state.
    #[must_use]
    pub fn with_merge_state(mut self, merge_state: MergeState) -> Self {
        self.merge_state = merge_state;
        self
    }

    /// The merge state after the applied commands.
    pub fn merge_state(&self) -> MergeState {
        self.merge_state
    }

    /// Omits side effects for users' devices, for replicas that do not lead. The state does not
    /// depend on this.
    #[must_use]
    pub fn without_deliveries(mut self) -> Self {
        self.with_deliveries = false;
        self
    }

    /// Sets the leader's settings for the batch.
    #[must_use]
    pub fn with_batch_context(mut self, batch: BatchContext) -> Self {
        self.batch = batch;
        self.clock.cluster_version = self.clock.cluster_version.max(batch.cluster_version);
        self
    }

    /// The cluster version whose rules apply to the batch. It is the same on all replicas. It never
    /// decreases in a shard, although a new leader may not know of an upgrade yet.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.clock.cluster_version
    }

    /// The jobs that were set in this context.
    pub fn wakeups(&self) -> &[Wakeup] {
        &self.wakeups
    }

    /// A number that is unique in the cluster, and the same during one command.
    /// The first call takes a message id from the shard's clock, and so changes the replicated
    /// state. It is unrelated to [`Self::cluster_version`].
    pub(crate) fn version(&mut self) -> MessageId {
        let (clock, shard, at) = (&mut *self.clock, self.shard, self.at);
        *self.version.get_or_insert_with(|| clock.stamp(shard, at).1)
    }

    /// The key of the role of the shard that begins with `first`.
    /// A replayed command uses another key, so that the source's role does not replace the
    /// standby's.
    pub(crate) fn role_key(&self, first: Slot) -> Key<RoleRecord> {
        if self.is_replayed {
            SlotKeys(first).source_role()
        } else {
            SlotKeys(first).role()
        }
    }

    /// The shard's role.
    #[inline]
    pub(crate) fn role(&mut self, view: &impl View) -> RoleRecord {
        if let Some(role) = self.role {
            return role;
        }
        let stored = self.role_key(self.slots.first).get(view);
        *self.role.insert(stored.unwrap_or_default())
    }

    /// Writes the key of a job, and reports it to the leader.
    pub(crate) fn set_job(&mut self, view: &mut impl View, key: &Key<()>) {
        view.put(key, b"");
        self.wakeups.extend(wakeup_of(key));
    }

    /// Reports a new timeline entry as the command's side effect. A command stores two at most.
    pub(crate) fn report_stored(
        &mut self,
        conversation: ConversationId,
        seq: Seq,
        message: MessageRecord,
    ) {
        self.side_effect = Some(match self.side_effect.take() {
            Some(SideEffect::Stored { message: first, .. }) => {
                SideEffect::StoredAfterSystemMessage {
                    conversation,
                    seq,
                    system_message: Box::new(first),
                    message,
                }
            }
            _ => SideEffect::Stored {
                conversation,
                seq,
                message,
            },
        });
    }

    /// Encodes `record` and stores it under `key`, with its [footprints](crate::erasure::footprints).
    #[inline]
    pub(crate) fn save<R: Record>(&mut self, view: &mut impl View, key: &Key<R>, record: &R) {
        self.scratch.clear();
        record.encode(&mut self.scratch);
        view.put(key, &self.scratch);
        if may_have_footprints(key) && self.cluster_version() >= ClusterVersion::V2 {
            for (user, footprint) in footprints_of(key, &self.scratch) {
                view.put(
                    &SlotKeys(footprint.slot()).footprints(&user).key(footprint),
                    b"",
                );
            }
        }
    }
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effects {
    /// The reply to the proposer.
    pub reply: Reply,
    /// Work for the leader. Other replicas drop it.
    pub side_effect: Option<SideEffect>,
}

impl Effects {
    pub(crate) fn reply(reply: Reply) -> Effects {
        Effects {
            reply,
            side_effect: None,
        }
    }
}

/// Work that follows from a command. It survives the loss of the leader, because the state holds
/// all that must be done (outbox markers, inboxes).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SideEffect {
    /// A timeline entry waits for its fan-out.
    Stored {
        /// The conversation.
        conversation: ConversationId,
        /// The position of the entry.
        seq: Seq,
        /// The entry.
        message: MessageRecord,
    },
    /// An entry and the system message right before it wait for their fan-out. The system message
    /// may have changed the members.
    StoredAfterSystemMessage {
        /// The conversation.
        conversation: ConversationId,
        /// The position of the message.
        seq: Seq,
        /// The system message.
        system_message: Box<MessageRecord>,
        /// The message.
        message: MessageRecord,
    },
    /// Messages have changed without a timeline entry. Watchers can be notified.
    Revised {
        /// The conversation.
        conversation: ConversationId,
        /// The revision of the last change.
        revision: Revision,
        /// The user whose reaction has changed, if that is the change.
        reactor: Option<UserId>,
    },
    /// An entry was delivered to inboxes and can be pushed to devices.
    Delivered {
        /// The conversation.
        conversation: ConversationId,
        /// The position of the entry in the conversation.
        seq: Seq,
        /// The group's size class from this entry on; none: unchanged.
        size: Option<GroupSize>,
        /// The entry begins or ends invitations.
        changes_invitations: bool,
        /// The entry adds users to a channel, or removes them.
        changes_feeds: bool,
        /// The new inbox entries. Users who already had the entry are omitted.
        deliveries: Vec<Delivery>,
    },
    /// A run of messages was delivered to inboxes and can be pushed to devices.
    RunDelivered {
        /// The position of the first message in its conversation.
        first: Seq,
        /// The new inbox entries of each message.
        deliveries: Vec<Vec<Delivery>>,
    },
    /// A user's conversation state changed. The user's devices can be notified.
    ConversationStateChanged {
        /// The user.
        user: UserId,
        /// The conversation.
        conversation: ConversationId,
        /// The inbox entry about the change.
        inbox_seq: InboxSeq,
        /// The new state.
        state: Box<ConversationState>,
    },
    /// A user's contact record changed. The user's devices can be notified.
    ContactChanged {
        /// The user.
        user: UserId,
        /// The contact.
        contact: UserId,
        /// The inbox entry about the change.
        inbox_seq: InboxSeq,
        /// The new record.
        record: Box<ContactRecord>,
    },
    /// A user has hidden messages. The user's devices can be notified.
    Hidden {
        /// The user.
        user: UserId,
        /// The conversation.
        conversation: ConversationId,
        /// The inbox entries about it, each with the hidden message.
        entries: Vec<(InboxSeq, Seq)>,
        /// The user's new unread count in the conversation.
        unread: u32,
        /// The number of unread messages that mention the user.
        mentions: u32,
    },
    /// The feeds of users have changed. The streams that watch them can be notified.
    FeedsChanged {
        /// The users.
        users: Vec<UserId>,
    },
    /// A user's presence or status changed. Watchers can be notified.
    PresenceChanged {
        /// The user.
        user: UserId,
    },
    /// Devices of a user must be disconnected.
    DevicesDisconnected {
        /// The user.
        user: UserId,
        /// The devices.
        devices: Vec<DeviceId>,
    },
    /// A user was banned, deleted or signed out: all of the user's streams must end, also those of
    /// devices that the shard does not know.
    UserDisconnected {
        /// The user.
        user: UserId,
        /// The user's new record.
        record: Box<UserRecord>,
    },
    /// The webhook event of a new report waits.
    Reported {
        /// The report.
        report: ReportId,
    },
    /// Tokens of a user were revoked: the streams with these tokens must end.
    TokensRevoked {
        /// The user.
        user: UserId,
        /// The user's new record.
        record: Box<UserRecord>,
    },
    /// New dead letters evicted older ones.
    DeadLettersEvicted {
        /// The evicted events.
        events: Vec<EventId>,
    },
    /// The checksum of the state at this point is requested.
    ChecksumRequested {
        /// Identifies the result.
        nonce: u64,
    },
    /// The shard was split before `at`. Unlike the other side effects, this is part of the state:
    /// every replica stores it with the command.
    Split {
        /// The new shard.
        new_shard: ShardId,
        /// The first slot of the new shard.
        at: Slot,
        /// The replicas of the new shard.
        replicas: Vec<Replica>,
    },
    /// The right neighbour was merged into the shard and no longer exists. Also part of the state.
    CommitMerge {
        /// The merge.
        merge_id: MergeId,
        /// The right neighbour.
        shard: ShardId,
        /// The slots of the neighbour.
        slots: SlotRange,
    },
    /// A standby has replayed entries of its source. Every replica updates its derived data.
    Replayed {
        /// New timeline entries, each with its conversation.
        stored: Vec<(ConversationId, Seq)>,
        /// The whole state was replaced before.
        is_loaded: bool,
    },
}

impl SideEffect {
    /// The position of the first timeline entry that the command has stored.
    pub fn first_stored(&self) -> Option<(ConversationId, Seq)> {
        match self {
            SideEffect::Stored {
                conversation, seq, ..
            } => Some((conversation.clone(), *seq)),
            SideEffect::StoredAfterSystemMessage {
                conversation, seq, ..
            } => Some((conversation.clone(), seq.previous())),
            _ => None,
        }
    }
}

/// A new inbox entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The owner of the inbox.
    pub user: UserId,
    /// The position in the inbox.
    pub inbox_seq: InboxSeq,
    /// The user's unread count in the conversation after this entry.
    pub unread: u32,
    /// The number of unread messages that mention the user.
    pub mentions: u32,
}

/// Applies one command. Deterministic; see the module documentation.
///
/// # Panics
/// When a record of the state does not decode.
pub fn apply<V: View>(
    view: &mut V,
    context: &mut ApplyContext<'_>,
    mut command: Command,
) -> Effects {
    // A split may have moved some recipients of a delivery to another shard. The remaining ones get the
    // entry now. Otherwise a later entry that is only for them would overtake it, and they would take
    // its retry for a duplicate.
    if command.remove_moved_recipients(context.slots) {
        let mut effects = apply(view, context, command);
        // `Moved` makes the sender retry with the new map, which reaches the other recipients.
        if effects.reply == Reply::Done {
            effects.reply = Reply::Moved;
        }
        return effects;
    }

    if !command.is_within(context.slots) {
        // The command was proposed before a split, or by a node that does not know of the split.
        return Effects::reply(Reply::Moved);
    }
    // The shard is about to be merged into its neighbour, and its state must not change until then.
    if context.merge_state.prepared_by.is_some() && !command.allowed_during_merge() {
        return Effects::reply(Reply::MergePending);
    }
    // The only place that keeps standbys and demoted clusters read-only. All other checks save work.
    if !command.allowed_while_read_only() && context.role(view).role != ShardRole::Primary {
        return Effects::reply(Reply::ReadOnly);
    }

    // The context serves a whole batch, but each command gets its own number.
    context.version = None;
    with_command!(command, command => command.effects(view, context))
}

/// How a command changes the state.
pub(crate) trait Apply: TypedCommand + Sized {
    /// Applies the command. Sets [`ApplyContext::side_effect`] if work follows from it. A rejected
    /// command changes nothing.
    fn apply(
        self,
        view: &mut impl View,
        cx: &mut ApplyContext<'_>,
    ) -> Result<Self::Reply, CommandError>;

    /// Applies the command, and returns its effects in the form that all commands share.
    fn effects(self, view: &mut impl View, cx: &mut ApplyContext<'_>) -> Effects {
        match self.apply(view, cx) {
            Ok(reply) => Effects {
                reply: reply.into(),
                side_effect: cx.side_effect.take(),
            },
            // Nothing is rolled back here, and `side_effect` is not cleared. So a command must
            // finish its checks before it writes or sets a side effect.
            Err(error) => Effects::reply(Reply::Rejected(error)),
        }
    }
}

/// The number of users, at most `u32::MAX`.
pub(crate) fn count(users: usize) -> u32 {
    u32::try_from(users).unwrap_or(u32::MAX)
}
