//! The queries and commands across shards with which a leader prepares notifications.
//!
//! Has no state.

use bytes::Bytes;
use carillon_base::error::Failure;
use carillon_core::command::NotifyMembers;
use carillon_core::notifications::{Candidate, NotificationKind, SourceQuery, SummaryQuery};
use carillon_core::read::{JobPlan, LargeGroupSummary};
use carillon_core::records::Record;
use carillon_core::{ConversationId, Seq, Slot, UserId};
use carillon_proto::v1::notification::Kind;
use carillon_proto::{internal, v1};
use tokio::time::Instant;

use crate::operation::OperationError;
use crate::query::TypedQuery;
use crate::router::Router;

/// A shard has not answered before the deadline, or has rejected the query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unanswered;

/// What the targets of a user should show.
#[derive(Clone, Debug)]
pub struct Source {
    /// The entry.
    pub candidate: Candidate,
    /// The payload, without `sender_name`, `badge`, `quiet` and `created_at_ms`.
    pub notification: v1::Notification,
}

impl Source {
    fn of(notification: v1::Notification) -> Option<Source> {
        let kind = match notification.kind() {
            Kind::Message => NotificationKind::Message,
            Kind::Mention => NotificationKind::Mention,
            Kind::Request => NotificationKind::Request,
            Kind::Support => NotificationKind::Support,
            Kind::Unspecified | Kind::Custom | Kind::Clear => return None,
        };
        let candidate = Candidate {
            kind,
            seq: Seq(notification.seq),
            sender: UserId::copied(&notification.sender_id).ok(),
        };
        Some(Source {
            candidate,
            notification,
        })
    }
}

/// An encoded query about a conversation.
type Question = (ConversationId, Bytes);

impl Router {
    /// Asks the shards of conversations what notifies. Returns one result for each query; `None`:
    /// nothing notifies. A shard that fails affects only its own results.
    pub async fn notification_sources(
        &self,
        queries: &[SourceQuery],
        deadline: Instant,
    ) -> Vec<Result<Option<Source>, Unanswered>> {
        let question = |query: &SourceQuery| (query.conversation.clone(), query.encoded());
        let questions: Vec<Question> = queries.iter().map(question).collect();
        let query = |conversation_ids, queries| internal::NotificationSourcesQuery {
            conversation_ids,
            queries,
        };
        let items = |answer: internal::NotificationSourcesAnswer| -> Vec<Option<Source>> {
            answer.notifications.into_iter().map(Source::of).collect()
        };
        self.ask_each(&questions, query, items, deadline).await
    }

    /// The same for the summaries that badges need; `None`: the user is no member.
    pub async fn member_summaries(
        &self,
        queries: &[SummaryQuery],
        deadline: Instant,
    ) -> Vec<Result<Option<LargeGroupSummary>, Unanswered>> {
        let question = |query: &SummaryQuery| (query.conversation.clone(), query.encoded());
        let questions: Vec<Question> = queries.iter().map(question).collect();
        let query = |conversation_ids, queries| internal::MemberSummariesQuery {
            conversation_ids,
            queries,
        };
        let items = |answer: internal::MemberSummariesAnswer| -> Vec<Option<LargeGroupSummary>> {
            let summaries = answer.summaries.iter();
            summaries
                .map(|summary| LargeGroupSummary::decode(summary).ok())
                .collect()
        };
        self.ask_each(&questions, query, items, deadline).await
    }

    /// Sends one query to each shard with some of the conversations.
    async fn ask_each<Q: TypedQuery, T>(
        &self,
        questions: &[Question],
        query: fn(Vec<String>, Vec<Bytes>) -> Q,
        items: fn(Q::Answer) -> Vec<T>,
        deadline: Instant,
    ) -> Vec<Result<T, Unanswered>> {
        let ask = |slot: Slot, questions: Vec<Question>| async move {
            let (ids, queries): (Vec<String>, Vec<Bytes>) = questions
                .into_iter()
                .map(|(id, question)| (id.as_str().to_owned(), question))
                .unzip();
            match self.query(slot, query(ids, queries), deadline).await {
                Ok(Ok(answer)) => Ok(items(answer)),
                Err(OperationError::Moved) => Err(Failure::from(OperationError::Moved)),
                Ok(Err(_)) | Err(_) => Ok(Vec::new()),
            }
        };
        let answers = self.ask_shards(questions, slot_of, deadline, ask).await;
        let mut results = Vec::new();
        results.resize_with(questions.len(), || Err(Unanswered));
        for (positions, items) in answers.unwrap_or_default() {
            for (position, item) in positions.into_iter().zip(items) {
                results[position] = Ok(item);
            }
        }
        results
    }

    /// Executes `notify` for some of its users, each in their shard. It can be repeated. Users without
    /// targets cause no log entry.
    pub async fn notify_members(
        &self,
        notify: &NotifyMembers,
        users: &[UserId],
        deadline: Instant,
    ) -> Result<(), Failure> {
        let ask = |slot: Slot, mut users: Vec<UserId>| async move {
            let query = internal::NotifiableMembersQuery {
                conversation_id: notify.conversation.as_str().to_owned(),
                user_ids: users.iter().map(|user| user.as_str().to_owned()).collect(),
            };
            let answer = self.query(slot, query, deadline).await??;
            let mut has_targets = answer.has_targets.into_iter();
            users.retain(|_| has_targets.next() != Some(false));
            if users.is_empty() {
                return Ok(());
            }
            let command = NotifyMembers {
                conversation: notify.conversation.clone(),
                announcement: notify.announcement.clone(),
                priority: notify.priority,
                users,
            };
            let reply = self.command_at(slot, &command, deadline).await??;
            if reply.accepted.contains(&false) {
                return Err(Failure::from(OperationError::Moved));
            }
            Ok(())
        };
        self.ask_shards(users, UserId::slot, deadline, ask).await?;
        Ok(())
    }

    /// Executes the commands of a job that follow [`Self::notify_members`]. After an error the job is
    /// still due, and can run again.
    pub async fn advance_job(&self, plan: &JobPlan, deadline: Instant) -> Result<(), Failure> {
        if let Some(release) = &plan.release {
            self.accepted(release, deadline).await?;
        }
        Ok(self.accepted(&plan.advance, deadline).await?)
    }
}

fn slot_of((conversation, _): &Question) -> Slot {
    conversation.slot()
}
