//! The queries to shards. Each is one row of `queries!`, from which its encoding, its type of answer
//! and the check of its slots follow.
//!
//! An encoded query is its tag and its protobuf message. An encoded answer is that tag, the number of
//! records that the shard has read (8 bytes), and the answer's protobuf message.
//!
//! Has no state.

mod table;

use std::any::type_name;
use std::fmt::Debug;

use bytes::{Buf as _, BufMut as _, Bytes};
use carillon_base::error::Failure;
use carillon_base::pages::{Page, PageToken};
use carillon_core::error::CommandError;
use carillon_core::records::Record as _;
use carillon_core::reply::Reply;
use carillon_core::{
    ClientMessageId, ConversationId, ParseIdError, SLOTS, Slot, SlotRange, TimestampMs, UserId,
};
use carillon_proto::{internal, v1};
use prost::Message;

use crate::operation::OperationError;
use crate::query::table::{client_reads, queries, typed_queries};

queries! {
    $
    // `tag Request(the field that selects the shard: its type) -> Response`
    // - `after Key`: the list has pages, and is sorted by this key.
    // - `for method`: the gateway needs no code for this call. Without it, the gateway's own method
    //   checks further fields, and then calls `read`.
    client_reads {
        100 ListMembersRequest(request.conversation_id: ConversationId)
            -> ListMembersResponse, after UserId;
        101 ListInvitationsRequest(request.conversation_id: ConversationId)
            -> ListInvitationsResponse, after UserId, for list_invitations;
        102 ListJoinRequestsRequest(request.conversation_id: ConversationId)
            -> ListJoinRequestsResponse, after UserId, for list_join_requests;
        103 ListPinsRequest(request.conversation_id: ConversationId)
            -> ListPinsResponse, after u64, for list_pins;
        104 ListScheduledMessagesRequest(user_id: UserId)
            -> ListScheduledMessagesResponse, after ClientMessageId, for list_scheduled_messages;
        105 ListContactsRequest(user_id: UserId)
            -> ListContactsResponse, after UserId;
        106 ListReactionsRequest(request.conversation_id: ConversationId)
            -> ListReactionsResponse, after UserId;
        107 ListSupportConversationsRequest(request.team_id: ConversationId)
            -> ListSupportConversationsResponse, after (TimestampMs, UserId);
        108 ListEditsRequest(request.conversation_id: ConversationId)
            -> ListEditsResponse;
        111 ListFollowersRequest(user_id: UserId)
            -> ListFollowersResponse, after UserId, for list_followers;
        112 ListFollowingRequest(user_id: UserId)
            -> ListFollowingResponse, after UserId, for list_following;
    }
    // `tag Kind: Message(the fields that select the shard) -> Answer`; query.proto has the messages.
    of_one_slot {
        1 Messages: MessagesQuery(request) -> internal::MessagesAnswer;
        2 Changes: ChangesQuery(conversation_id) -> internal::ChangesAnswer;
        3 Conversation: ConversationQuery(conversation_id) -> v1::Conversation;
        4 Receipts: ReceiptsQuery(request) -> v1::ListReceiptsResponse;
        5 Candidates: CandidatesQuery(conversation_id) -> internal::CandidatesAnswer;
        75 Grantors: GrantorsQuery(conversation_id) -> internal::GrantorsAnswer;
        6 Rehydrate: RehydrateQuery(conversation_id) -> internal::RehydrateAnswer;
        7 Offload: OffloadQuery(conversation_id) -> internal::OffloadAnswer;
        8 Inbox: InboxQuery(user_id) -> internal::InboxAnswer;
        9 Cursor: CursorQuery(user_id) -> internal::CursorAnswer;
        10 ConversationList: ConversationListQuery(user_id) -> internal::ConversationListAnswer;
        11 ConversationIds: ConversationIdsQuery(user_id) -> internal::ConversationIdsAnswer;
        12 LargeGroups: LargeGroupsQuery(user_id) -> internal::LargeGroupsAnswer;
        86 FeedSources: FeedSourcesQuery(user_id) -> internal::FeedSourcesAnswer;
        87 Author: AuthorQuery(user_id) -> internal::AuthorAnswer;
        118 InspectUser: InspectUserQuery(user_id) -> Box<v1::InspectUserResponse>;
        119 InspectConversation: InspectConversationQuery(conversation_id)
            -> Box<v1::InspectConversationResponse>;
        120 ExplainInConversation: ExplainInConversationQuery(conversation_id)
            -> internal::ExplanationAnswer;
        121 ExplainForUser: ExplainForUserQuery(user_id) -> internal::ExplanationAnswer;
        13 Settings: SettingsQuery(user_id) -> v1::UserSettings;
        73 Filters: FiltersQuery(slot) -> internal::FiltersAnswer;
        14 Delivered: DeliveredQuery(user_id) -> internal::DeliveredAnswer;
        15 Blockers: BlockersQuery(user_id) -> internal::BlockersAnswer;
        16 MessagesBySender: MessagesBySenderQuery(slot) -> internal::MessagesBySenderAnswer;
        67 Received: ReceivedQuery(user_id) -> internal::ReceivedAnswer;
        68 Report: ReportQuery(slot) -> internal::ReportAnswer;
        69 ModeratedMessages: ModeratedMessagesQuery(conversation_id)
            -> internal::ModeratedMessagesAnswer;
        70 SentSince: SentSinceQuery(conversation_id) -> internal::SentSinceAnswer;
        71 ConversationsWithRow: ConversationsWithRowQuery(user_id)
            -> internal::SenderConversationsAnswer;
        64 FileUse: FileUseQuery(slot) -> internal::FileUseAnswer;
        17 SearchNames: SearchNamesQuery(slot) -> internal::SearchNamesAnswer;
        96 MembersById: MembersByIdQuery(conversation_id) -> internal::MembersByIdAnswer;
        18 ReadCheck: ReadCheckQuery(conversation_id) -> internal::ReadCheckAnswer;
        19 PushTargets: PushTargetsQuery(user_id) -> internal::PushTargetsAnswer;
    }
    of_several_slots {
        50 MessagesByRef: MessagesByRefQuery(refs) -> internal::MessagesByRefAnswer;
        51 Subscribe: SubscribeQuery(topics) -> internal::SubscribeAnswer;
        52 LargeGroupSummaries: LargeGroupSummariesQuery(refs)
            -> internal::LargeGroupSummariesAnswer;
        53 Devices: DevicesQuery(user_ids) -> internal::DevicesAnswer;
        54 Users: UsersQuery(user_ids) -> internal::UsersAnswer;
        94 NameIndex: NameIndexQuery(first_slot, last_slot) -> internal::NameIndexAnswer;
        95 NamedUsers: NamedUsersQuery(user_ids) -> internal::UsersAnswer;
        55 Consent: ConsentQuery(user_ids) -> internal::ConsentAnswer;
        56 Feed: FeedQuery(conversation_ids) -> internal::FeedAnswer;
        // The shard's leader checks the slots of an application backend's search.
        57 Search: SearchQuery(conversation_ids) -> internal::SearchAnswer;
        58 DeadLetters: DeadLettersQuery(first_slot, last_slot) -> internal::DeadLettersAnswer;
        72 ReportIds: ReportIdsQuery(first_slot, last_slot) -> internal::ReportIdsAnswer;
        110 ConversationsWithoutRow: ConversationsWithoutRowQuery(first_slot, last_slot)
            -> internal::SenderConversationsAnswer;
        63 Files: FilesQuery(urls) -> internal::FilesAnswer;
        65 Uploads: UploadsQuery(first_slot, last_slot) -> internal::UploadsAnswer;
        99 FileHolders: FileHoldersQuery(first_slot, last_slot) -> internal::FileHoldersAnswer;
        66 UsedSlots: UsedSlotsQuery(first_slot, last_slot) -> internal::UsedSlotsAnswer;
        80 AuditRecords: AuditRecordsQuery(first_slot, last_slot) -> internal::AuditRecordsAnswer;
        59 ColdTier: ColdTierQuery(first_slot, last_slot) -> internal::ColdTierAnswer;
        60 RewriteSegments: RewriteSegmentsQuery(first_slot, last_slot)
            -> internal::RewriteSegmentsAnswer;
        61 NotificationSources: NotificationSourcesQuery(conversation_ids)
            -> internal::NotificationSourcesAnswer;
        62 MemberSummaries: MemberSummariesQuery(conversation_ids)
            -> internal::MemberSummariesAnswer;
        74 NotifiableMembers: NotifiableMembersQuery(user_ids) -> internal::NotifiableMembersAnswer;
    }
}

/// The tag of the answer to a malformed query. Nothing follows the number of records.
const MALFORMED: u8 = 0;
/// The tag of the answer to a rejected query. It has an encoded [`Reply::Rejected`].
const REJECTED: u8 = 255;

/// A query with its own type of answer.
pub trait TypedQuery: Message + Sized {
    /// The answer if the query is not rejected.
    type Answer: Message + Default;
    /// The first byte of the encoded query and of its answer.
    const TAG: u8;
    /// Whether the query is about users or conversations of several slots.
    const IS_ABOUT_SEVERAL: bool;

    /// The answer in the form that all answers share.
    fn answer_kind(answer: Self::Answer) -> AnswerKind;

    /// Encodes the query for [`Query::decode`].
    fn encoded(&self) -> Bytes {
        with_header(&[Self::TAG], self)
    }
}

/// A client's request that one shard answers, with the user who reads.
#[derive(Clone, PartialEq, Message)]
pub struct ClientRead<R: Message + Debug + Default> {
    /// The user who reads.
    #[prost(string, tag = "1")]
    pub user_id: String,
    /// The client's request, with its page size and page token as the client sent them.
    #[prost(message, required, tag = "2")]
    pub request: R,
}

/// What the gateway checks of each [`ClientRead`] before it sends it.
pub trait CheckedRead: TypedQuery {
    /// The slot whose shard answers the read.
    ///
    /// # Errors
    /// When the id that selects the shard is invalid, or else the page token.
    fn checked_slot(&self) -> Result<Slot, Failure>;
}

/// Why a query has no answer of its kind.
#[derive(Debug, PartialEq, Eq)]
pub enum QueryError {
    /// The query is rejected; the caller gets this error.
    Rejected(CommandError),
    /// The query is malformed. Gateways never send such queries, so the caller gets an internal
    /// error.
    Malformed,
}

impl From<CommandError> for QueryError {
    fn from(error: CommandError) -> Self {
        QueryError::Rejected(error)
    }
}

impl From<ParseIdError> for QueryError {
    fn from(_: ParseIdError) -> Self {
        QueryError::Malformed
    }
}

/// The gateway has done the same check, and has sent the failure to the client.
impl From<Failure> for QueryError {
    fn from(_: Failure) -> Self {
        QueryError::Malformed
    }
}

/// A shard's answer to a query of any kind.
#[derive(Debug)]
pub struct Answer {
    /// The answer, which has the kind of the query.
    pub result: Result<AnswerKind, QueryError>,
    /// The number of records that the shard has read for this answer. The user pays for them.
    pub records_read: u64,
}

impl Answer {
    /// An answer that reports no records.
    pub fn of(kind: AnswerKind) -> Self {
        Self {
            result: Ok(kind),
            records_read: 0,
        }
    }

    /// A rejection that reports no records.
    pub fn rejected(rejection: CommandError) -> Self {
        Self {
            result: Err(rejection.into()),
            records_read: 0,
        }
    }

    /// Encodes the answer for the router that sent the query.
    pub fn into_bytes(self) -> Bytes {
        let header = |tag| {
            let mut header = [tag; 9];
            header[1..].copy_from_slice(&self.records_read.to_be_bytes());
            header
        };
        match self.result {
            Ok(kind) => kind.encoded(&header(kind.tag())),
            Err(QueryError::Rejected(error)) => {
                let reply = Reply::Rejected(error).encoded();
                [&header(REJECTED)[..], &reply[..]].concat().into()
            }
            Err(QueryError::Malformed) => header(MALFORMED).to_vec().into(),
        }
    }
}

/// The answer to a query, or why the shard rejected it.
pub type QueryResult<Q> = Result<<Q as TypedQuery>::Answer, CommandError>;

/// The work that a query has caused.
#[derive(Debug, Clone, Copy)]
pub struct QueryWork {
    /// The number of records that the shard has read.
    pub records_read: u64,
    /// The size of the encoded answer, in bytes.
    pub answer_bytes: usize,
}

/// Decodes the answer to a query, and passes its work to `count`.
///
/// # Errors
/// [`OperationError::Internal`] when the query was malformed, or the answer is damaged or of another
/// kind. That is a bug.
pub(crate) fn decode_answer<Q: TypedQuery>(
    mut answer: Bytes,
    count: fn(QueryWork),
) -> Result<QueryResult<Q>, OperationError> {
    let unexpected = |what: &dyn Debug| OperationError::unexpected_answer(type_name::<Q>(), what);
    let (Ok(tag), Ok(records_read)) = (answer.try_get_u8(), answer.try_get_u64()) else {
        return Err(unexpected(&"too short"));
    };
    count(QueryWork {
        records_read,
        answer_bytes: answer.len(),
    });
    match tag {
        REJECTED => match Reply::decode(&answer) {
            Ok(Reply::Rejected(error)) => Ok(Err(error)),
            other => Err(unexpected(&other)),
        },
        tag if tag == Q::TAG => match Q::Answer::decode(answer) {
            Ok(answer) => Ok(Ok(answer)),
            Err(error) => Err(unexpected(&error)),
        },
        _ => Err(unexpected(&format_args!("empty or of another kind"))),
    }
}

fn with_header(header: &[u8], message: &impl Message) -> Bytes {
    let mut bytes = Vec::with_capacity(header.len() + message.encoded_len());
    bytes.put_slice(header);
    message.encode(&mut bytes).expect("a vector grows");
    bytes.into()
}

/// The slot with this number; `None` if it does not exist.
pub fn slot(number: u32) -> Option<Slot> {
    let slot = u16::try_from(number).ok().map(Slot);
    slot.filter(|slot| slot.0 < SLOTS)
}

/// A field of a query that selects the shard.
trait Subject {
    /// Whether a shard with these slots has all that the field names.
    fn is_within(&self, slots: SlotRange) -> bool;
}

/// The id of a user or a conversation, or the address of a file.
impl Subject for String {
    fn is_within(&self, slots: SlotRange) -> bool {
        slots.contains(Slot::of(self.as_bytes()))
    }
}

/// The number of a slot.
impl Subject for u32 {
    fn is_within(&self, slots: SlotRange) -> bool {
        slot(*self).is_some_and(|slot| slots.contains(slot))
    }
}

impl<T: Subject> Subject for Vec<T> {
    fn is_within(&self, slots: SlotRange) -> bool {
        self.iter().all(|item| item.is_within(slots))
    }
}

/// Every shard finds that a query without its request is malformed.
impl<T: Subject> Subject for Option<T> {
    fn is_within(&self, slots: SlotRange) -> bool {
        self.as_ref().is_none_or(|request| request.is_within(slots))
    }
}

macro_rules! subjects {
    ($($message:ty => $field:ident,)+) => {$(
        impl Subject for $message {
            fn is_within(&self, slots: SlotRange) -> bool {
                self.$field.is_within(slots)
            }
        }
    )+};
}

subjects! {
    internal::MessageRef => conversation_id,
    internal::TopicRequest => id,
    v1::ListMessagesRequest => conversation_id,
    v1::ListReceiptsRequest => conversation_id,
}

#[cfg(test)]
mod tests;
