//! The queries and commands across shards with which a leader prepares notifications.
//!
//! A push notification needs data of two shards. The user's shard has the push *targets*, which are
//! the tokens of devices. The conversation's shard has the message and the members. So the leader
//! of one shard asks the other through these methods.
//!
//! Has no state.

use carillon_api::error::Failure;
use carillon_core::command::NotifyMembers;
use carillon_core::notifications::{Candidate, NotificationKind, SourceQuery, SummaryQuery};
use carillon_core::read::{JobPlan, LargeGroupSummary};
use carillon_core::{Seq, UserId};
use carillon_proto::v1::notification::Kind;
use carillon_proto::{twin, v1};
use tokio::time::Instant;

use crate::operation::OperationError;
use crate::query::{self, Subject, TypedQuery};
use crate::router::Router;

/// A shard has not answered before the deadline, or has rejected the query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unanswered;

/// What the targets of a user should show.
#[derive(Clone, Debug)]
pub struct Source {
    /// The timeline entry that causes the notification.
    pub candidate: Candidate,
    /// The payload, without `sender_name`, `badge`, `quiet` and `created_at_ms`.
    pub notification: v1::Notification,
}

impl Source {
    /// `None` unless the notification is about an entry. A shard answers with an empty one, of the
    /// kind `Unspecified`, if nothing notifies.
    fn of(notification: v1::Notification) -> Option<Source> {
        let kind = twin!(notification.kind(), Kind => NotificationKind {
            Message, Mention, Request, Support, JoinRequest;
            Unspecified | Custom | Clear => return None,
        });
        let candidate = Candidate {
            kind,
            seq: Seq(notification.seq),
            // An empty id is invalid, so it becomes `None`.
            sender: UserId::copied(&notification.sender_id).ok(),
        };
        Some(Source {
            candidate,
            notification,
        })
    }
}

impl Router {
    /// Asks the shards of conversations for the entry that a notification should show. Returns one result
    /// for each query; `None` if there is no such entry.
    /// A shard that fails affects only its own results.
    pub async fn notification_sources(
        &self,
        queries: &[SourceQuery],
        deadline: Instant,
    ) -> Vec<Result<Option<Source>, Unanswered>> {
        let query = |queries| query::NotificationSources { queries };
        let answers = self.ask_each(queries, query, deadline).await;
        answers
            .into_iter()
            .map(|answer| answer.map(Source::of))
            .collect()
    }

    /// The same for the summaries that badges need; `None`: the user is no member.
    pub async fn member_summaries(
        &self,
        queries: &[SummaryQuery],
        deadline: Instant,
    ) -> Vec<Result<Option<LargeGroupSummary>, Unanswered>> {
        let query = |queries| query::MemberSummaries { queries };
        self.ask_each(queries, query, deadline).await
    }

    /// Sends one query to each shard with some of the conversations. The shard must answer with one
    /// item for each question, in their order.
    async fn ask_each<S: Subject + Clone, Q: TypedQuery<Answer = Vec<T>>, T>(
        &self,
        questions: &[S],
        query: fn(Vec<S>) -> Q,
        deadline: Instant,
    ) -> Vec<Result<T, Unanswered>> {
        let slot_of = |question: &S| question.span().first;
        let ask = |questions| async move {
            // `Moved` means a split or merge: `ask_shards` then groups the questions again. Any
            // other error would end it for all shards, so it becomes an empty answer instead.
            match self.query(query(questions), deadline).await {
                Ok(Ok(items)) => Ok(items),
                Err(OperationError::Moved) => Err(Failure::from(OperationError::Moved)),
                Ok(Err(_)) | Err(_) => Ok(Vec::new()),
            }
        };
        let answers = self.ask_shards(questions, slot_of, deadline, ask).await;

        // Each question without an item stays unanswered. `ask_shards` fails only if slots still
        // move at the deadline, and then that holds for all questions.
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
        let ask = |users| async move {
            let conversation = notify.conversation.clone();
            let query = query::NotifiableMembers {
                conversation,
                users,
            };
            let users = self.query(query, deadline).await??;
            // `ask_shards` has grouped the users by shard, so any of their slots will do.
            let Some(slot) = users.first().map(UserId::slot) else {
                return Ok(());
            };

            let command = NotifyMembers {
                conversation: notify.conversation.clone(),
                announcement: notify.announcement.clone(),
                priority: notify.priority,
                users,
            };
            let reply = self.command_at(slot, &command, deadline).await??;
            // The shard accepts only its own users, so a split has moved the others.
            if reply.accepted.contains(&false) {
                return Err(Failure::from(OperationError::Moved));
            }
            Ok(())
        };
        self.ask_shards(users, UserId::slot, deadline, ask).await?;
        Ok(())
    }

    /// Executes the commands of a job that follow [`Self::notify_members`]. A *job* is stored work
    /// of a shard's leader. `release` removes a former owner from the record of a push token.
    /// `advance` records the job's progress, so it comes last: after an error the job is still due,
    /// and can run again.
    pub async fn advance_job(&self, plan: &JobPlan, deadline: Instant) -> Result<(), Failure> {
        if let Some(release) = &plan.release {
            self.infallible_command(release, deadline).await?;
        }
        Ok(self.infallible_command(&plan.advance, deadline).await?)
    }
}
