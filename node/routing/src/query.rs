//! The queries to shards, each with its own type of answer.
//!
//! Has no state.

use std::any::type_name;

use carillon_core::error::CommandError;
use carillon_core::records::Record as _;
use carillon_core::reply::Reply;
use carillon_proto::internal::{self, answer, query};
use carillon_proto::v1;

use crate::operation::OperationError;

/// A query with its own type of answer.
pub trait TypedQuery: Sized {
    /// The answer if the query is not rejected.
    type Answer: prost::Message;
    /// Whether the query is about users or conversations of several slots.
    const IS_ABOUT_SEVERAL: bool;

    /// The query in the form that all queries share.
    fn into_kind(self) -> query::Kind;

    /// The answer in an answer of any kind; `None` if it answers another kind of query.
    fn answer_in(answer: answer::Kind) -> Option<Self::Answer>;
}

/// The answer to a query, or why the shard rejected it.
pub type QueryResult<Q> = Result<<Q as TypedQuery>::Answer, CommandError>;

macro_rules! queries {
    ($(IS_ABOUT_SEVERAL = $several:literal => {$(
        $kind:ident($query:ident) -> $answer:ty;
    )+})+) => {$($(
        impl TypedQuery for internal::$query {
            type Answer = $answer;
            const IS_ABOUT_SEVERAL: bool = $several;

            fn into_kind(self) -> query::Kind {
                query::Kind::$kind(self)
            }

            fn answer_in(answer: answer::Kind) -> Option<$answer> {
                match answer {
                    answer::Kind::$kind(answer) => Some(answer),
                    _ => None,
                }
            }
        }
    )+)+};
}

queries! {
    IS_ABOUT_SEVERAL = false => {
        Messages(MessagesQuery) -> internal::MessagesAnswer;
        Changes(ChangesQuery) -> internal::ChangesAnswer;
        Settings(SettingsQuery) -> v1::UserSettings;
        Delivered(DeliveredQuery) -> internal::DeliveredAnswer;
        Candidates(CandidatesQuery) -> internal::CandidatesAnswer;
        Invitations(InvitationsQuery) -> v1::ListInvitationsResponse;
        Blockers(BlockersQuery) -> internal::BlockersAnswer;
        Inbox(InboxQuery) -> internal::InboxAnswer;
        ConversationList(ConversationListQuery) -> internal::ConversationListAnswer;
        Conversation(ConversationQuery) -> v1::Conversation;
        Members(MembersQuery) -> v1::ListMembersResponse;
        Cursor(CursorQuery) -> internal::CursorAnswer;
        Edits(EditsQuery) -> v1::ListEditsResponse;
        Reactions(ReactionsQuery) -> v1::ListReactionsResponse;
        Pins(PinsQuery) -> internal::PinsAnswer;
        Receipts(ReceiptsQuery) -> v1::ListReceiptsResponse;
        LargeGroups(LargeGroupsQuery) -> internal::LargeGroupsAnswer;
        Contacts(ContactsQuery) -> v1::ListContactsResponse;
        JoinRequests(JoinRequestsQuery) -> v1::ListJoinRequestsResponse;
        Scheduled(ScheduledQuery) -> v1::ListScheduledMessagesResponse;
        Support(SupportQuery) -> internal::SupportAnswer;
        Rehydrate(RehydrateQuery) -> internal::RehydrateAnswer;
        Offload(OffloadQuery) -> internal::OffloadAnswer;
        ConversationIds(ConversationIdsQuery) -> internal::ConversationIdsAnswer;
        MessagesBySender(MessagesBySenderQuery) -> internal::MessagesBySenderAnswer;
        SearchNames(SearchNamesQuery) -> internal::SearchNamesAnswer;
    }
    IS_ABOUT_SEVERAL = true => {
        MessagesByRef(MessagesByRefQuery) -> internal::MessagesByRefAnswer;
        Subscribe(SubscribeQuery) -> internal::SubscribeAnswer;
        LargeGroupSummaries(LargeGroupSummariesQuery) -> internal::LargeGroupSummariesAnswer;
        Devices(DevicesQuery) -> internal::DevicesAnswer;
        Users(UsersQuery) -> internal::UsersAnswer;
        Consent(ConsentQuery) -> internal::ConsentAnswer;
        Feed(FeedQuery) -> internal::FeedAnswer;
        DeadLetters(DeadLettersQuery) -> internal::DeadLettersAnswer;
        ColdTier(ColdTierQuery) -> internal::ColdTierAnswer;
        Search(SearchQuery) -> internal::SearchAnswer;
        RewriteSegments(RewriteSegmentsQuery) -> internal::RewriteSegmentsAnswer;
    }
}

/// The typed answer to a query.
///
/// # Errors
/// [`OperationError::Internal`] when the answer is empty, or answers another kind of query. That is
/// a bug.
pub fn typed_answer<Q: TypedQuery>(
    answer: internal::Answer,
) -> Result<QueryResult<Q>, OperationError> {
    match answer.kind {
        Some(answer::Kind::Rejected(rejection)) => match Reply::decode(&rejection) {
            Ok(Reply::Rejected(error)) => Ok(Err(error)),
            other => Err(OperationError::unexpected_answer(type_name::<Q>(), other)),
        },
        kind => match kind.and_then(Q::answer_in) {
            Some(answer) => Ok(Ok(answer)),
            None => Err(OperationError::unexpected_answer(
                type_name::<Q>(),
                format_args!("empty or of another kind"),
            )),
        },
    }
}
