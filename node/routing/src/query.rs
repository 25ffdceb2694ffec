//! The queries to shards. Each is one row of `queries!`, from which its struct, its binary form, its
//! shard, its type of answer and its cluster version follow.
//!
//! The form of a released query or answer never changes, because a node cannot skip unknown fields.
//! Add a row with a new tag to the block of the next cluster version instead. Only the embedded
//! messages of `carillon.v1` may grow.
//!
//! A field `now` is the clock of the asking node. Has no state.
//!
//! A *slot* is the hash of an id, and a shard has a range of them. A *seq* numbers the entries of a
//! conversation's timeline, and a *revision* its edits and reactions. A user's *row* of a
//! conversation is its line in their list. A *watcher* has the conversation on their screen. The
//! messages of a *large group* are in no inbox, so lists and badges need its *summary*. A *holder*
//! is a conversation or a user that uses an uploaded file. The *cold tier* is the object store with
//! old messages, in files called *segments*.
//!
//! A *topic* is one thing whose changes a leader pushes to nodes, such as an inbox. A *piece* is a
//! part of a message that is still being written. The *ledger* lists changes of accounts outside
//! the cluster, so that a restore can apply them again.

mod answers;
mod parts;
mod subject;
mod table;
mod wire;

use bytes::Bytes;
use carillon_api::error::Failure;
use carillon_api::pages::{PageRequest, PageToken};
use carillon_codec::{Decode, Encode};
use carillon_core::contacts::consent::{Admission, Who};
use carillon_core::erasure::footprints::Footprint;
use carillon_core::explanation::{Explanation, Question};
use carillon_core::files::{Audience, Holder, MediaId};
use carillon_core::moderation::audit::{AuditId, AuditTarget};
use carillon_core::moderation::reports::ReportId;
use carillon_core::notifications::{SourceQuery, SummaryQuery};
use carillon_core::read::{
    self, LargeGroupSummaries, LargeGroupSummary, PageStart, RowCursor, RowFilter,
};
use carillon_core::records::{
    ErasureProgress, FileRecord, FiltersRecord, InviteCodeRecord, PushTargetRecord, TenantList,
    TenantPosition, TenantRecord,
};
use carillon_core::tenants::{Tenancy, TenantId};
use carillon_core::tiers::SegmentId;
use carillon_core::timeline::annotations::Revision;
use carillon_core::users::credential::Credential;
use carillon_core::users::settings::UserSettings;
use carillon_core::version::ClusterVersion;
use carillon_core::webhooks::EventId;
use carillon_core::{
    ClientMessageId, ConversationId, DeviceId, InboxSeq, MessageId, NodeId, Page, Seq, Slot,
    SlotRange, TimestampMs, UserId,
};
use carillon_proto::{admin, v1};

pub use self::answers::*;
pub use self::parts::*;
pub use self::subject::Subject;
use self::table::{client_reads, queries, typed_queries};
pub use self::wire::*;

queries! {
    // The `$` is a token that the macro needs to define further macros. A tag is the first byte on
    // the wire. Tags are unique, and their order means nothing.
    $ since ClusterVersion::V1 => {
        // `tag Request(the field that selects the shard) -> Response`
        // - `after Key`: the list has pages, and is sorted by this key.
        // - `for method`: the gateway needs no code for this call. Without it, the gateway's own
        //   method checks further fields, and then calls `read`.
        client_reads {
            100 ListMembersRequest(request.conversation_id)
                -> ListMembersResponse, after UserId;
            101 ListInvitationsRequest(request.conversation_id)
                -> ListInvitationsResponse, after UserId, for list_invitations;
            102 ListJoinRequestsRequest(request.conversation_id)
                -> ListJoinRequestsResponse, after UserId, for list_join_requests;
            103 ListPinsRequest(request.conversation_id)
                -> ListPinsResponse, after u64, for list_pins;
            104 ListScheduledMessagesRequest(user)
                -> ListScheduledMessagesResponse, after ClientMessageId, for list_scheduled_messages;
            105 ListContactsRequest(user)
                -> ListContactsResponse, after UserId;
            106 ListReactionsRequest(request.conversation_id)
                -> ListReactionsResponse, after UserId;
            107 ListSupportConversationsRequest(request.team_id)
                -> ListSupportConversationsResponse, after (TimestampMs, UserId);
            108 ListEditsRequest(request.conversation_id)
                -> ListEditsResponse;
            111 ListFollowersRequest(user)
                -> ListFollowersResponse, after UserId, for list_followers;
            112 ListFollowingRequest(user)
                -> ListFollowingResponse, after UserId, for list_following;
            117 ListBansRequest(request.conversation_id)
                -> ListBansResponse, after UserId, for list_bans;
        }

        // The other rows: `tag Query(the field that selects the shard) { fields } -> Answer`

        // Conversations and their messages

        /// A page of a timeline, without a token and profiles, and the seq or the revision at which
        /// the next page starts.
        1 Messages(conversation) {
            user: UserId,
            conversation: ConversationId,
            /// Validated, with its page size set, its seqs sorted, and its token turned into the
            /// start.
            request: v1::ListMessagesRequest,
        } -> (v1::ListMessagesResponse, Option<u64>);

        /// The changed messages of a conversation, read once for many watchers.
        2 Changes(conversation) {
            conversation: ConversationId,
            /// `None`: only the last revision.
            after: Option<Revision>,
            /// Each user, and whether the answer must have the user's own reactions.
            watchers: Vec<(UserId, bool)>,
        } -> ChangesAnswer;

        /// Messages of an inbox or a list. The delivery to the inbox has checked the membership. A
        /// former member gets no content that was edited since.
        50 MessagesByRef(refs) {
            refs: Vec<MessageRef>,
            /// `None`: the application backend, which may read all messages.
            user: Option<UserId>,
            /// Instead of each entry: the newest message of a user through it that `user` can see.
            previews: bool,
        } -> MessagesByRefAnswer;

        /// A conversation, for a member.
        3 Conversation(conversation) {
            user: UserId,
            conversation: ConversationId,
            /// Also answers invited users, and adds the invite code for members who may see it.
            with_invitations: bool,
            /// Also answers users outside of a public group. Needs cluster version 2.
            with_preview: bool,
        } -> v1::Conversation;

        /// The read positions of the other members.
        4 Receipts(conversation) {
            user: UserId,
            conversation: ConversationId,
            /// The message whose readers are counted; 0: the last one.
            seq: Seq,
            page: PageRequest<UserId>,
            /// The answer to [`Blockers`]. Their read positions count as 0.
            blockers: Option<Vec<UserId>>,
        } -> v1::ListReceiptsResponse;

        /// What a read mark must know of its conversation. A leader that has `read_seq` answers
        /// without confirming that it still leads.
        18 ReadCheck(conversation) {
            user: UserId,
            conversation: ConversationId,
            read_seq: Seq,
        } -> read::ReadCheck;

        /// Checks a piece of a partial message like a send. `None`: no user gets it.
        150 Piece(conversation) {
            conversation: ConversationId,
            sender: UserId,
            id: ClientMessageId,
            /// The recipient's setting, after the rejection of a first message.
            can_message: Option<Who>,
            /// Empty in the request. The leader inserts the watchers before it reads the state.
            watchers: Vec<(NodeId, Vec<UserId>)>,
        } -> Option<PieceAnswer>;

        /// Those of `members` who are members. `user` must be allowed to list the members.
        96 MembersById(conversation) {
            user: UserId,
            conversation: ConversationId,
            members: Vec<UserId>,
        } -> MembersByIdAnswer;

        /// Subscribes a node to topics, and ends other subscriptions. The leader pushes everything
        /// after the answered states, until it loses its leadership or its link to the node.
        51 Subscribe(topics) {
            node: NodeId,
            topics: Topics,
        } -> Vec<TopicState>;

        // Consent

        /// Those of `users` who are no members and have not asked to join. Rejected unless `actor`
        /// may add members.
        5 Candidates(conversation) {
            actor: UserId,
            conversation: ConversationId,
            users: Vec<UserId>,
        } -> Vec<UserId>;

        /// Whether users let `actor` add them to a group.
        55 Admissions(users) {
            actor: UserId,
            users: Vec<UserId>,
            /// The setting of users who have not chosen one.
            default_can_add: Who,
        } -> Vec<(UserId, Admission)>;

        /// The number of groups that a user is in besides `group`.
        126 OtherGroups(user) {
            user: UserId,
            group: ConversationId,
        } -> u32;

        /// The members on whose right a user would join: the inviters, and the creator of the code.
        75 Grantors(conversation) {
            user: UserId,
            conversation: ConversationId,
            invite_code: String,
        } -> Vec<(UserId, Credential)>;

        /// The invite code of a group.
        140 GroupInviteCode(conversation) {
            conversation: ConversationId,
        } -> Option<InviteCodeRecord>;

        /// The users who block a user, in order. `None`: there are too many, so all users count.
        15 Blockers(user) {
            user: UserId,
        } -> Option<Vec<UserId>>;

        // Users, their inboxes and their lists

        /// The profiles and account states of users, in their order.
        54 Users(users) {
            users: Vec<UserId>,
            now: TimestampMs,
            /// Only to show names and pictures: without attributes. The leader relies on its Raft
            /// lease, instead of confirming that it still leads.
            is_brief: bool,
            /// Users who block the reader have no status.
            reader: Option<UserId>,
        } -> Vec<v1::User>;

        /// The devices of users, in their order, as far as `reader` may see them.
        53 Devices(users) {
            users: Vec<UserId>,
            reader: UserId,
            now: TimestampMs,
        } -> Vec<UserDevices>;

        /// The settings of a user.
        13 Settings(user) {
            user: UserId,
        } -> UserSettings;

        /// A page of an inbox.
        8 Inbox(user) {
            user: UserId,
            after: InboxSeq,
            limit: u32,
        } -> InboxAnswer;

        /// The last inbox entry that a device has acknowledged.
        9 Cursor(user) {
            user: UserId,
            device: DeviceId,
        } -> InboxSeq;

        /// The last entry of a direct conversation that a device of `user` has acknowledged; 0 if
        /// `user` blocks `reader`.
        14 Delivered(user) {
            user: UserId,
            conversation: ConversationId,
            reader: UserId,
        } -> Seq;

        /// A page of a user's conversation list.
        10 ConversationList(user) {
            user: UserId,
            filter: RowFilter,
            after: Option<RowCursor>,
            limit: u32,
            now: TimestampMs,
            summaries: LargeGroupSummaries,
        } -> ConversationListAnswer;

        /// The current and former conversations of a user.
        11 ConversationIds(user) {
            user: UserId,
        } -> Vec<ConversationId>;

        /// A user's states of the groups whose messages may be in no inbox, without these messages.
        12 LargeGroups(user) {
            user: UserId,
        } -> Vec<v1::ConversationState>;

        /// The summaries of those large groups in which the user is a member.
        52 Summaries(refs) {
            user: UserId,
            /// The groups, each with the user's read position.
            refs: Vec<MessageRef>,
        } -> LargeGroupSummaries;

        // Feeds

        /// The conversations that a page of a user's feed must read.
        86 FeedSources(user) {
            user: UserId,
            before: Option<MessageId>,
            /// With 0, only conversations whose messages are not delivered to the feed.
            limit: u32,
            /// Names the user's large groups instead of the channels.
            all_groups: bool,
        } -> read::FeedSources;

        /// The newest messages of those conversations in which the user is a member. The page's key
        /// is the message id before which the others are.
        56 Feed(conversations) {
            user: UserId,
            conversations: Vec<ConversationId>,
            before: Option<MessageId>,
            /// Only messages from this id on.
            floor: MessageId,
            limit: u32,
            /// Includes large groups that are not channels. Rooms are never included.
            all_groups: bool,
        } -> Page<FeedMessage, u64>;

        /// A user as an author, as `reader` sees them.
        87 Author(user) {
            user: UserId,
            reader: UserId,
            /// Further users whose records the answer has.
            followers: Vec<UserId>,
        } -> AuthorAnswer;

        // Searches

        /// Searches messages.
        57 Search(scope) {
            /// `None`: the application backend, which may read all messages.
            user: Option<UserId>,
            scope: SearchScope,
            terms: Box<SearchTerms>,
            limit: usize,
            /// Maximum length of [`SearchAnswer::conversations`].
            conversations_max: usize,
        } -> SearchAnswer;

        /// Searches the name index after one of its keys.
        94 Names(slots) {
            slots: SlotRange,
            search: NameSearch,
            after: Bytes,
            limit: usize,
        } -> Page<NameHit, Bytes>;

        /// Those of some users whom a search for profiles or members finds, without the index.
        95 NamedUsers(users) {
            search: NameSearch,
            users: Vec<UserId>,
        } -> Vec<v1::User>;

        /// The users of a slot, by id.
        20 UsersOfSlot(slot) {
            slot: Slot,
            page: PageRequest<UserId>,
            now: TimestampMs,
        } -> Vec<(UserId, v1::User)>;

        /// The groups of a slot whose names, ids or attributes match `query`, by id.
        17 GroupsOfSlot(slot) {
            slot: Slot,
            page: PageRequest<ConversationId>,
            query: String,
        } -> Vec<(ConversationId, v1::Conversation)>;

        // Notifications

        /// The confirmed push targets of a user, with their tokens and keys.
        19 PushTargets(user) {
            user: UserId,
        } -> Vec<(DeviceId, PushTargetRecord)>;

        /// For each query, what the conversation's shard knows of its notification. That is empty
        /// if nothing notifies.
        61 NotificationSources(queries) {
            queries: Vec<SourceQuery>,
        } -> Vec<v1::Notification>;

        /// For each query, the summary that a badge needs; `None` if the user is no member.
        62 MemberSummaries(queries) {
            queries: Vec<SummaryQuery>,
        } -> Vec<Option<LargeGroupSummary>>;

        /// Those of `users` who have push targets. Their shard prefetches what `NotifyMembers`
        /// reads.
        74 NotifiableMembers(users) {
            conversation: ConversationId,
            users: Vec<UserId>,
        } -> Vec<UserId>;

        // Moderation

        /// The filters of the cluster.
        73 Filters(slot) {
            slot: Slot,
        } -> FiltersRecord;

        /// Those of `seqs` that are in a user's inbox; `None` if the user has no row of the
        /// conversation.
        67 Received(user) {
            user: UserId,
            conversation: ConversationId,
            seqs: Vec<Seq>,
        } -> Option<Vec<Seq>>;

        /// The oldest reports after a number. The page has a key only if the shard has stopped
        /// checking the filters at that number.
        72 ReportIds(slots) {
            slots: SlotRange,
            filters: v1::ListReportsRequest,
            after: MessageId,
            limit: usize,
        } -> Page<ReportId, u64>;

        /// One report with its copies.
        68 Report(id.slot) {
            id: ReportId,
        } -> Option<v1::Report>;

        /// A page of a timeline for a moderator. Its key is a seq.
        69 ModeratedMessages(conversation) {
            conversation: ConversationId,
            start: PageStart,
            limit: u32,
        } -> Page<v1::Message, u64>;

        /// The recent messages and reactions of a user, newest first. Each of the two scans
        /// continues before its own seq.
        70 SentSince(conversation) {
            user: UserId,
            conversation: ConversationId,
            since: TimestampMs,
            messages_before: u64,
            reactions_before: u64,
        } -> SentSinceAnswer;

        /// The conversations of which a user has a row, also those that the user has left.
        71 ConversationsWithRow(user) {
            user: UserId,
            after: Option<ConversationId>,
        } -> Page<ConversationId, ConversationId>;

        /// The conversations in which a user may have written since a time, without having a row.
        110 ConversationsWithoutRow(slots) {
            slots: SlotRange,
            user: UserId,
            since: TimestampMs,
            after: Option<ConversationId>,
        } -> Page<ConversationId, ConversationId>;

        // Files and erasure

        /// The record of each file.
        63 Files(files) {
            files: Vec<MediaId>,
        } -> Vec<Option<FileRecord>>;

        /// The record of each file, and its first `limit` holders.
        122 FileReferences(files) {
            files: Vec<MediaId>,
            limit: usize,
        } -> Vec<(Option<FileRecord>, Vec<Holder>)>;

        /// Those files of which `user` sees a use at the given holder.
        123 SeenFiles(uses) {
            user: UserId,
            uses: Vec<(MediaId, Holder)>,
        } -> Vec<MediaId>;

        /// The holders to ask for a file that has many. `own` are those that the user belongs to.
        125 LikelyHolders(file) {
            file: MediaId,
            own: Vec<Holder>,
        } -> Vec<Holder>;

        /// Who sees a file at a holder; none if no record of the holder refers to it.
        64 FileUse(holder) {
            holder: Holder,
            file: MediaId,
        } -> Option<Audience>;

        /// Files with their holders.
        99 FileHolders(slots) {
            slots: SlotRange,
            /// Lists the references that wait for no check, instead of the uses.
            of_references: bool,
            /// Empty for the first page.
            after_key: Vec<u8>,
        } -> Page<(MediaId, Holder), Vec<u8>>;

        /// Some or all files that a user has uploaded, and whose objects may exist.
        65 Uploads(slots) {
            slots: SlotRange,
            user: UserId,
        } -> Vec<MediaId>;

        /// The number of all files of [`Uploads`].
        21 UploadCount(slots) {
            slots: SlotRange,
            user: UserId,
        } -> u64;

        /// The slots that have keys, in order, and possibly some empty ones.
        66 UsedSlots(slots) {
            slots: SlotRange,
        } -> Vec<Slot>;

        /// What some users have sent in the conversations of a slot.
        16 MessagesBySender(slot) {
            slot: Slot,
            users: Vec<UserId>,
            from: Option<MessageRef>,
        } -> MessagesBySenderAnswer;

        // The cold tier

        /// Copies the range that ends with `last` into the shard's state. Returns the number of
        /// lost messages.
        6 Rehydrate(conversation) {
            conversation: ConversationId,
            last: Seq,
            /// If the range is lost, its messages become deleted ones.
            abandon_if_lost: bool,
            /// Only reads the range.
            dry_run: bool,
        } -> u64;

        /// Offloads the old messages of a conversation now. Returns their number.
        7 Offload(conversation) {
            conversation: ConversationId,
        } -> u64;

        /// The size of the messages in the cold tier, and the ranges in `segment`.
        59 ColdTier(slots) {
            slots: SlotRange,
            segment: Option<SegmentId>,
        } -> ColdTierAnswer;

        /// Rewrites all segments of a shard without the deleted messages. Returns the number of
        /// damaged segments; `None` until it is done.
        60 RewriteSegments(slots) {
            slots: SlotRange,
            /// A caller that asks again whether it is done uses the same number.
            request: u64,
        } -> Option<u32>;

        // Inspection

        /// What the user's shard knows for `InspectUser`.
        118 InspectUser(user) {
            user: UserId,
            now: TimestampMs,
            summaries: LargeGroupSummaries,
        } -> Box<v1::InspectUserResponse>;

        /// What the conversation's shard knows for `InspectConversation`, with a page of members.
        119 InspectConversation(conversation) {
            conversation: ConversationId,
            page: PageRequest<UserId>,
        } -> Box<v1::InspectConversationResponse>;

        /// The first steps of a delivery.
        120 ExplainInConversation(question.conversation) {
            question: Question,
        } -> Explanation;

        /// The further steps of a delivery.
        121 ExplainForUser(question.user) {
            question: Question,
            /// The answer of the conversation's shard.
            begun: Explanation,
            /// The user's devices that have a stream.
            online: Vec<DeviceId>,
        } -> Explanation;

        /// A page of the audit log, newest first. It may be short although older records match.
        80 AuditRecords(slots) {
            slots: SlotRange,
            target: Option<AuditTarget>,
            /// Empty: all actors.
            actor: String,
            since: TimestampMs,
            before: AuditId,
            limit: usize,
        } -> Page<admin::AuditRecord, AuditId>;

        /// The webhook events that the application backend has rejected, oldest first. A missed
        /// message has only its position.
        58 DeadLetters(slots) {
            slots: SlotRange,
            after: Option<(TimestampMs, EventId)>,
            limit: usize,
            /// Of these results, only this event.
            only: Option<EventId>,
        } -> DeadLettersPage;
    }
    since ClusterVersion::V2 => {
        client_reads {}

        /// The posts that reposts name, as the user sees them now, in their order. Each one that the
        /// user cannot read is hidden.
        160 Originals(refs) {
            user: UserId,
            refs: Vec<MessageRef>,
        } -> Vec<v1::Message>;

        /// Searches those posts in a range of slots that the user may read.
        161 SearchPosts(search.scope) {
            search: Search,
            /// A user finds only the posts of their tenant.
            tenancy: Tenancy,
        } -> SearchAnswer;

        /// The presence of users for all their watchers, in their order.
        162 Presences(users) {
            users: Vec<UserId>,
            now: TimestampMs,
        } -> Vec<UserPresence>;

        /// Continues subscriptions that a node had at an earlier leader, or before it lost its link.
        /// The leader reads no state: it only tells which topics may have changed.
        163 Resume(slots) {
            /// All slots of the shard, as the node knows them.
            slots: SlotRange,
            node: NodeId,
            /// The node has all changes of its topics through this log index. `None`: unknown.
            since: Option<u64>,
            /// Each topic. A presence comes with what the node has read of the user's devices.
            topics: Vec<(TopicRequest, Vec<DeviceLocation>)>,
            /// Further inboxes follow, so a user who is not subscribed may still be online.
            has_more_inboxes: bool,
        } -> ResumeAnswer;

        /// Whether a message of the sender would reach the other user of a direct conversation.
        164 MayMessage(conversation) {
            conversation: ConversationId,
            sender: UserId,
            /// That user's setting.
            can_message: Who,
        } -> bool;

        /// The time of the last entry of the ledger that a user's state has.
        170 LedgerPosition(user) {
            user: UserId,
        } -> TimestampMs;

        /// Some or all of the [`Uploads`] that are not deleted yet.
        171 StoredUploads(slots) {
            slots: SlotRange,
            user: UserId,
        } -> Vec<MediaId>;

        /// The places in which a user may have left something, by the footprint index.
        173 Footprints(slots) {
            slots: SlotRange,
            user: UserId,
            after: Option<Footprint>,
        } -> Page<Footprint, Footprint>;

        /// What a user has left at a footprint in this slot.
        174 LeftAtFootprint(slot) {
            slot: Slot,
            user: UserId,
            footprint: Footprint,
            from: Option<Seq>,
        } -> MessagesBySenderAnswer;

        /// The footprints of a slot that the index lacks, or no longer needs.
        175 StaleFootprints(slot) {
            slot: Slot,
            from: read::FootprintCursor,
        } -> read::StaleFootprints;

        /// The latest erasure of a user. `slot` is that of all erasures.
        176 Erasure(slot) {
            slot: Slot,
            user: UserId,
        } -> Option<ErasureProgress>;

        /// The erasures that are not finished. `slot` is that of all erasures.
        177 UnfinishedErasures(slot) {
            slot: Slot,
        } -> read::UnfinishedErasures;

        /// The records of tenants, in their order. `slot` is that of all tenants.
        180 Tenants(slot) {
            slot: Slot,
            tenants: Vec<TenantId>,
        } -> Vec<TenantRecord>;

        /// Some tenants whose walk is due. `slot` is that of all tenants.
        181 DueTenants(slot) {
            slot: Slot,
            now: TimestampMs,
        } -> Vec<(TenantId, TenantRecord)>;

        /// The first tenants that have a user or a record in a range of slots.
        182 TenantsOfSlots(slots) {
            slots: SlotRange,
            tenancy: Tenancy,
            page: PageRequest<TenantId>,
        } -> Vec<TenantId>;

        /// The first users or conversations of a tenant in a range of slots.
        183 TenantItems(slots) {
            slots: SlotRange,
            tenant: TenantId,
            list: TenantList,
            page: PageRequest<TenantPosition>,
        } -> Vec<read::TenantItem>;

        /// Like [`RewriteSegments`], for a part of that work.
        172 CompactSegments(slots) {
            slots: SlotRange,
            request: u64,
            compaction: Compaction,
        } -> Option<u32>;
    }
}

impl ReadCheck {
    /// Asks for the latest state. The leader first confirms that it still leads.
    pub fn latest(user: UserId, conversation: ConversationId) -> Self {
        ReadCheck {
            user,
            conversation,
            // No state has this position, so the leader never takes the shortcut.
            read_seq: Seq(u64::MAX),
        }
    }

    /// Accepts a state that may be stale. The leader asks no other replica, unless it would answer
    /// with an error.
    pub fn without_quorum(user: UserId, conversation: ConversationId) -> Self {
        ReadCheck {
            user,
            conversation,
            // Each state has this position.
            read_seq: Seq(0),
        }
    }
}

impl Users {
    /// The query for all that is known about some users.
    pub fn of(users: Vec<UserId>) -> Self {
        Users {
            users,
            now: carillon_clock::now(),
            is_brief: false,
            reader: None,
        }
    }
}

#[cfg(test)]
mod tests;
