//! Creates the reports that filters ask for, once the text is stored. No sender waits for that.
//! A text that was accepted without a review takes the same way, to [`super::late_reviews`].
//!
//! A filter is a word or a domain on the moderators' list, and a report is an item in their queue.
//! The intake makes a [`Flagged`] before the command runs. The caller passes it to the queue only
//! after the command has succeeded, so a rejected text is never reported.
//!
//! Owner of the state: [`FilterReports`] has the queue. A node that fails loses it. Invariant: no
//! report is stored after the erasure of its user has begun its scan.

use std::sync::Arc;

use carillon_api::error::Failure;
use carillon_auth::caller::Caller;
use carillon_core::command::{CreateReport, SpendBudget};
use carillon_core::moderation::reports::{ReportComment, ReportReason, ReportSubject, Statement};
use carillon_core::users::budget::Expense;
use carillon_core::version::ClusterVersion;
use carillon_core::{ConversationId, Reply, Seq, UserId};
use carillon_proto::v1;
use carillon_proto::v1::filter::Pattern;
use carillon_routing::operation::{CommandSink, OperationError, RequestContext};
use carillon_routing::query;
use futures_util::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use crate::accounts::active_users::ActiveUsers;
use crate::intake::Intake;
use crate::intake::late_reviews::{LateReview, LateReviews, Source};
use crate::metrics::GatewayMetrics;

/// Maximum number of reports that filters create about one user in a day.
const REPORTS_PER_DAY: u32 = 20;
/// Maximum number of reports that wait on a node. Further ones are dropped.
const REPORTS_WAITING_MAX: usize = 1_024;
/// Maximum number of reports that a node creates at the same time.
const REPORTS_IN_FLIGHT_MAX: usize = 64;

/// A stored text, and the position of its message if it has one.
type Waiting = (Arc<Flagged>, Option<Seq>);

/// The reports that wait on this node.
pub(crate) struct FilterReports {
    queue: mpsc::Sender<Waiting>,
    /// [`Intake::create_reports`] takes it.
    waiting: Mutex<Option<mpsc::Receiver<Waiting>>>,
    active_users: Arc<ActiveUsers>,
    pub(super) late: LateReviews,
    pub(super) metrics: Arc<GatewayMetrics>,
}

/// Why a text is flagged.
enum Cause {
    /// A filter reports it. The comment names the filter and the field, and quotes the text.
    Filter(ReportComment),
    /// It needs a late review, with this encoded request.
    Unreviewed(Vec<u8>),
}

/// A text that is reported, or reviewed late, if its request succeeds.
pub(crate) struct Flagged {
    source: Source,
    cause: Cause,
    queue: mpsc::Sender<Waiting>,
    metrics: Arc<GatewayMetrics>,
}

impl FilterReports {
    pub fn new(active_users: Arc<ActiveUsers>, metrics: Arc<GatewayMetrics>) -> Self {
        let (queue, waiting) = mpsc::channel(REPORTS_WAITING_MAX);
        Self {
            queue,
            waiting: Mutex::new(Some(waiting)),
            active_users,
            late: LateReviews::default(),
            metrics,
        }
    }

    /// Flags a text that `filter` reports. Without a conversation, the report is about the user.
    pub(super) fn flag(
        &self,
        user: &UserId,
        conversation: Option<&ConversationId>,
        v1::ReviewText { field, text }: &v1::ReviewText,
        filter: &v1::Filter,
    ) -> Arc<Flagged> {
        let pattern = match &filter.pattern {
            Some(Pattern::Word(pattern) | Pattern::Domain(pattern)) => pattern.as_str(),
            None => "",
        };
        let comment = format!("The filter {pattern:?} matches {field}: {text}");
        let source = Source {
            user: user.clone(),
            conversation: conversation.cloned(),
        };
        self.flagged(source, Cause::Filter(ReportComment::cut(&comment)))
    }

    /// Flags a text that was accepted because the review webhook is down. `request` is its encoded
    /// `ReviewRequest`.
    pub(super) fn flag_unreviewed(
        &self,
        user: &UserId,
        conversation: Option<&ConversationId>,
        request: Vec<u8>,
    ) -> Result<Arc<Flagged>, Failure> {
        // The ids may be slices of a receive buffer, which a long outage must not hold.
        let conversation = conversation.map(|id| ConversationId::copied(id.as_str()));
        let source = Source {
            user: UserId::copied(user.as_str())?,
            conversation: conversation.transpose()?,
        };
        Ok(self.flagged(source, Cause::Unreviewed(request)))
    }

    fn flagged(&self, source: Source, cause: Cause) -> Arc<Flagged> {
        Arc::new(Flagged {
            source,
            cause,
            queue: self.queue.clone(),
            metrics: self.metrics.clone(),
        })
    }
}

impl Flagged {
    /// Reports the text, which is stored now. `seq` is that of its message, if it has one. A full
    /// queue drops the report, so that the sender never waits.
    pub fn report(self: Arc<Self>, seq: Option<Seq>) {
        if self.queue.try_send((self.clone(), seq)).is_err() {
            self.metrics.filter_reports_dropped.inc();
        }
    }

    /// A sink that reports a stored message, and then passes the reply on.
    pub fn wrap_sink(self: Arc<Self>, sink: Arc<dyn CommandSink>) -> Arc<dyn CommandSink> {
        Arc::new(ReportingSink(self, sink))
    }
}

struct ReportingSink(Arc<Flagged>, Arc<dyn CommandSink>);

impl CommandSink for ReportingSink {
    fn complete(&self, context: RequestContext, result: Result<Reply, OperationError>) {
        if let Ok(Reply::Sent(sent)) = &result {
            self.0.clone().report(Some(sent.seq));
        }
        self.1.complete(context, result);
    }
}

impl Intake {
    /// Creates the waiting reports and runs the late reviews, until the node stops.
    pub(crate) async fn create_reports(&self) {
        let waiting = self.reports.waiting.lock().take();

        // Only the first call gets the queue.
        let Some(waiting) = waiting else {
            return;
        };
        let create = |(flagged, seq): Waiting| async move {
            match &flagged.cause {
                Cause::Filter(comment) => self.report(&flagged.source, seq, comment.clone()).await,
                Cause::Unreviewed(request) => {
                    let (source, request) = (flagged.source.clone(), request.clone());
                    self.add_late_review(LateReview {
                        source,
                        seq,
                        request,
                    })
                    .await;
                }
            }
        };
        let waiting = ReceiverStream::new(waiting);
        let created = waiting.for_each_concurrent(REPORTS_IN_FLIGHT_MAX, create);
        // Without the box, the compiler cannot prove that the caller's future is `Send`.
        futures_util::future::join(created.boxed(), self.run_late_reviews()).await;
    }

    /// Creates a report, or counts it as dropped.
    pub(super) async fn report(&self, source: &Source, seq: Option<Seq>, comment: ReportComment) {
        if let Err(error) = self.create_report(source, seq, comment).await {
            tracing::debug!(%error, user = %source.user, "report of a filter dropped");
            self.reports.metrics.filter_reports_dropped.inc();
        }
    }

    async fn create_report(
        &self,
        source: &Source,
        seq: Option<Seq>,
        comment: ReportComment,
    ) -> Result<(), Failure> {
        let (limits, user) = (&self.admission.limits, &source.user);
        // A report quotes the text, so none may be stored for an erased user. If the check below
        // does not see an erasure yet, that erasure waits for this activity.
        // `Caller::Anyone` has no token, because the report does not depend on a credential.
        let _activity = self.reports.active_users.begin(&Caller::Anyone, user);
        let deadline = Instant::now() + limits.op_timeout;
        if self.is_deleted(user, deadline).await? {
            return Ok(());
        }

        let subject = Box::new(match &source.conversation {
            Some(conversation) => ReportSubject::Messages {
                conversation: conversation.clone(),
                user: user.clone(),
                seqs: seq.into_iter().collect(),
            },
            None => ReportSubject::User(user.clone()),
        });

        let mut command = CreateReport {
            subject,
            // No user has made this report.
            reporter: None,
            statement: Box::new(Statement {
                reason: ReportReason::Filter,
                comment,
                unverified_texts: Vec::new(),
            }),
            profile: None,
            originals: Vec::new(),
            has_webhook: limits.reports.has_webhook,
        };

        // The budget counts each id once, so a random id makes every report count. Otherwise a
        // user could cause a new report with each change of the profile.
        let is_in_notes = source
            .conversation
            .as_ref()
            .is_some_and(|id| id.parent_or_self().is_notes())
            && self.shards.router.require(ClusterVersion::V2).is_ok();
        let spend = SpendBudget {
            user: user.clone(),
            expense: if is_in_notes {
                Expense::NotesReport(rand::random())
            } else {
                Expense::FilterReport(rand::random())
            },
            per_day: REPORTS_PER_DAY.into(),
        };
        let Err(used_up) = self.shards.router.command(&spend, deadline).await? else {
            return Ok(self.copy_and_report(command, deadline).await??);
        };

        // Harmless texts may have used up the budget, so the moderators must learn that more follows.
        // This statement is always the same, and has no profile. So it joins its open report.
        if !is_in_notes {
            *command.subject = ReportSubject::User(user.clone());
            command.statement.comment = ReportComment::cut(&format!(
                "Filters have matched over {REPORTS_PER_DAY} texts of this user in a day. The further \
                 ones have no report, so read the user's recent messages."
            ));
            self.shards.execute(&command, deadline).await?;
        }
        // The report of the text itself counts as dropped.
        Err(used_up.into())
    }

    /// Asks the user's shard, because the cache of this node may be behind.
    pub(super) async fn is_deleted(
        &self,
        user: &UserId,
        deadline: Instant,
    ) -> Result<bool, Failure> {
        let query = query::Users::of(vec![user.clone()]);
        let found = self.shards.query(query, deadline).await?.pop();
        let restriction = found.and_then(|found| found.restriction);
        Ok(matches!(
            restriction,
            Some(v1::user::Restriction::DeletedAtMs(_))
        ))
    }
}
