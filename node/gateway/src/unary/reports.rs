//! `CreateReport`: a user reports another user, a conversation or messages to the moderators.
//!
//! A report has a *subject*, what it is about, and the reporter's *statement*. Its shard copies the
//! reported messages, so that a later deletion does not destroy the evidence. A report counts
//! against two daily budgets of the reporter: the number of reports, and the stored bytes.

use carillon_api::error::{Failure, Reason};
use carillon_api::limits::text;
use carillon_api::reports::chosen_reason;
use carillon_core::command::{CreateReport, SpendBudget};
use carillon_core::moderation::reports::{
    REPORT_MESSAGES_MAX, ReportSubject, Reporter, Statement, UNVERIFIED_BYTES_MAX,
};
use carillon_core::users::budget::Expense;
use carillon_core::{CommandError, ConversationId, RequestId, Seq, UserId};
use carillon_proto::v1;
use carillon_routing::query;
use tokio::time::Instant;

use crate::admission::work::{self, REPORT_PRICE};
use crate::tenants::{check_field, tenant_of};
use crate::unary::Call;

impl Call {
    pub(super) async fn create_report(
        self,
        request: v1::CreateReportRequest,
    ) -> Result<v1::CreateReportResponse, Failure> {
        let conversation = ConversationId::copied(&request.conversation_id);
        // The reported user must be in the caller's tenant, except for messages of a broadcast.
        // There the shard checks that this user has sent one of them.
        if request.seqs.is_empty() || !conversation.is_ok_and(|id| id.is_broadcast()) {
            let tenant = tenant_of(self.gateway.limits.tenancy, self.user.as_str())?;
            check_field(tenant, "user_id", request.user_id.as_bytes())?;
        }
        let request_id = RequestId::copied(&request.request_id)?;
        let subject = Box::new(subject(&request, &self.user)?);
        let statement = Box::new(statement(request)?);

        // The price is processor time, of which each user earns a fixed rate. A user with too much
        // debt fails here, before the report uses a daily budget.
        work::prepay(REPORT_PRICE)?;
        let rules = self.gateway.limits.reports;
        if let Some(reports_per_day) = rules.budget(&self.caller) {
            let spend = SpendBudget {
                user: self.user.clone(),
                // A repetition of the last expense is free, so a retry counts once.
                expense: Expense::Report(request_id.clone(), subject.clone()),
                per_day: reports_per_day.into(),
            };
            self.execute(&spend).await?;
        }

        let received = self.received(&subject).await?;
        let create = |has_paid: bool| {
            let reporter = Reporter {
                user: self.user.clone(),
                request_id: request_id.clone(),
                received: received.clone(),
                has_paid,
            };
            let command = CreateReport {
                subject: subject.clone(),
                reporter: Some(Box::new(reporter)),
                statement: statement.clone(),
                profile: None,
                originals: Vec::new(),
                has_webhook: rules.has_webhook,
            };
            self.gateway.intake.copy_and_report(command, self.deadline)
        };

        // A report stores copies of its messages, which count against the reporter's storage
        // budget. Only the report's shard knows their size, and whether the user may learn it. So
        // the first attempt is unpaid.
        match create(false).await? {
            Err(CommandError::CopiesUnpaid { size_bytes }) => {
                let intake = &self.gateway.intake;
                intake
                    .pay_storage(self.actor(), size_bytes as usize, Instant::now())
                    .await?;
                create(true).await??;
            }
            outcome => outcome?,
        }
        Ok(v1::CreateReportResponse {})
    }

    /// Reads which of the reported messages are in the caller's inbox. The conversation's shard
    /// does not know what a former member has received. `None` if the subject has no conversation,
    /// or the caller's list lacks it.
    async fn received(&self, subject: &ReportSubject) -> Result<Option<Vec<Seq>>, Failure> {
        let Some(conversation) = subject.conversation() else {
            return Ok(None);
        };
        let query = query::Received {
            user: self.user.clone(),
            conversation: conversation.clone(),
            seqs: subject.seqs().to_vec(),
        };
        self.query(query).await
    }
}

fn invalid(message: &str) -> Failure {
    Failure::new(Reason::InvalidRequest, message)
}

/// The subject is a user, a conversation, or a user's messages in a conversation, depending on
/// which ids are set.
fn subject(request: &v1::CreateReportRequest, caller: &UserId) -> Result<ReportSubject, Failure> {
    if request.seqs.len() > REPORT_MESSAGES_MAX {
        let (max, actual) = (REPORT_MESSAGES_MAX as u64, request.seqs.len() as u64);
        return Err(Failure::argument_limit("report_messages_max", max, actual));
    }
    if request.user_id == caller.as_str() {
        return Err(invalid("user_id is the caller; name the user to report"));
    }
    let mut seqs: Vec<Seq> = request.seqs.iter().copied().map(Seq).collect();
    seqs.sort_unstable();
    seqs.dedup();
    match (request.conversation_id.as_str(), request.user_id.as_str()) {
        ("", "") => Err(invalid(
            "the report is about nothing; set user_id, conversation_id or both",
        )),
        ("", _) | (_, "") if !seqs.is_empty() => Err(invalid(
            "seqs need their conversation and sender; set conversation_id and user_id",
        )),
        ("", user) => Ok(ReportSubject::User(UserId::copied(user)?)),
        (conversation, "") => Ok(ReportSubject::Conversation(ConversationId::copied(
            conversation,
        )?)),
        (conversation, user) => Ok(ReportSubject::Messages {
            conversation: ConversationId::copied(conversation)?,
            user: UserId::copied(user)?,
            seqs,
        }),
    }
}

/// Checks the reason and the comment. An *unverified text* is a reported message as the reporter's
/// device has it. The cluster cannot check that the message had this text.
fn statement(request: v1::CreateReportRequest) -> Result<Statement, Failure> {
    const LIMIT: &str = "unverified_bytes_max";
    let reason = chosen_reason(request.reason());
    let reason = reason.ok_or_else(|| {
        invalid("the reason is missing, unknown or only for filters; choose one such as REPORT_REASON_SPAM")
    })?;
    let bytes: usize = request
        .unverified_texts
        .iter()
        .map(|one| one.text.len())
        .sum();
    if bytes > UNVERIFIED_BYTES_MAX {
        let (max, actual) = (UNVERIFIED_BYTES_MAX as u64, bytes as u64);
        return Err(Failure::argument_limit(LIMIT, max, actual));
    }
    let mut statement = Statement {
        reason,
        comment: text("comment_bytes_max", request.comment)?,
        unverified_texts: Vec::new(),
    };
    let texts = &mut statement.unverified_texts;
    for one in request.unverified_texts {
        if !request.seqs.contains(&one.seq) || texts.iter().any(|(seq, _)| seq.0 == one.seq) {
            return Err(invalid(
                "an unverified text is repeated, or its seq is not in seqs; give one for each message at most",
            ));
        }
        texts.push((Seq(one.seq), text(LIMIT, one.text)?));
    }
    Ok(statement)
}
