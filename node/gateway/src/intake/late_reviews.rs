//! Reviews texts late that were accepted while the review webhook was down. When the webhook works
//! again, the node sends it these texts, and reports those that it does not accept.
//!
//! The review webhook lets the application backend accept, change or reject a text before it is
//! stored. Here the text is stored already, so a late review changes nothing: it can only create a
//! report for the moderators.
//!
//! Owner of the state: [`LateReviews`]. A node that stops loses it.
//!
//! A text may itself make the webhook fail. So only one late review is in flight, and a failure
//! belongs to its text. After a failure, the other waiting texts of that sender are dropped. So
//! they stop the webhook at most once.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use carillon_core::moderation::reports::ReportComment;
use carillon_core::{ConversationId, Seq, UserId};
use carillon_proto::v1;
use carillon_webhooks::review::{Review, ReviewOutcome};
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::intake::Intake;

/// Maximum size of the texts that wait on a node, in bytes. Further ones get no review.
const WAITING_BYTES_MAX: usize = 16 << 20;
/// Maximum size of one sender's waiting texts. Further ones are reported, so that no sender can
/// avoid the review.
const SENDER_BYTES_MAX: usize = 512 << 10;
/// The memory that a waiting text needs beside its request, in bytes.
const OVERHEAD_BYTES: usize = 256;
/// The pause after a sender's shard has not answered.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Where a text is.
#[derive(Clone)]
pub(super) struct Source {
    pub user: UserId,
    pub conversation: Option<ConversationId>,
}

/// A stored text that has had no review.
pub(super) struct LateReview {
    pub source: Source,
    /// The position of its message, if it has one.
    pub seq: Option<Seq>,
    /// The encoded `ReviewRequest`.
    pub request: Vec<u8>,
}

impl LateReview {
    fn bytes(&self) -> usize {
        self.request.len() + OVERHEAD_BYTES
    }

    fn decoded(&self) -> v1::ReviewRequest {
        // This node has encoded it.
        v1::ReviewRequest::decode(&self.request[..]).unwrap_or_default()
    }

    /// The comment of its report.
    fn comment(&self, finding: &str) -> ReportComment {
        let text = self.decoded().content.unwrap_or_default().text;
        ReportComment::cut(&format!(
            "Accepted while the review was down. {finding}: {text}"
        ))
    }
}

/// The texts that wait on this node.
#[derive(Default)]
pub(super) struct LateReviews {
    queue: Mutex<Queue>,
    added: Notify,
}

#[derive(Default)]
struct Queue {
    /// In the order of their reviews.
    waiting: VecDeque<LateReview>,
    bytes: usize,
    /// The part of `bytes` that each sender has. A sender without waiting texts has no entry.
    sender_bytes: HashMap<UserId, usize>,
}

/// The limit that keeps a text out of the queue.
enum Full {
    Node,
    Sender(Box<LateReview>),
}

impl Queue {
    fn push(&mut self, late: LateReview) -> Result<(), Full> {
        let (user, bytes) = (&late.source.user, late.bytes());
        let own_bytes = self.sender_bytes.get(user).copied().unwrap_or(0) + bytes;

        // The sender's limit comes first, so that a flooding sender is reported even if the node is
        // full.
        if own_bytes > SENDER_BYTES_MAX {
            return Err(Full::Sender(Box::new(late)));
        }
        if self.bytes + bytes > WAITING_BYTES_MAX {
            return Err(Full::Node);
        }
        self.sender_bytes.insert(user.clone(), own_bytes);
        self.bytes += bytes;
        self.waiting.push_back(late);
        Ok(())
    }

    fn pop(&mut self) -> Option<LateReview> {
        let late = self.waiting.pop_front()?;
        let (user, bytes) = (&late.source.user, late.bytes());
        self.bytes -= bytes;
        if let Some(own_bytes) = self.sender_bytes.remove(user).filter(|own| *own > bytes) {
            self.sender_bytes.insert(user.clone(), own_bytes - bytes);
        }
        Some(late)
    }

    /// Removes the texts of a sender, and returns their number.
    fn remove_sender(&mut self, user: &UserId) -> usize {
        let before = self.waiting.len();
        self.waiting.retain(|late| late.source.user != *user);
        self.bytes -= self.sender_bytes.remove(user).unwrap_or(0);
        before - self.waiting.len()
    }
}

impl Intake {
    /// Queues a text for its late review.
    pub(super) async fn add_late_review(&self, late: LateReview) {
        let pushed = self.reports.late.queue.lock().push(late);
        let Err(full) = pushed else {
            self.reports.late.added.notify_one();
            return;
        };
        self.reports.metrics.late_reviews_dropped.inc();
        // A full node is not this sender's fault, so only the metric records that text.
        if let Full::Sender(late) = full {
            self.report_late(&late, "The user has sent too much for a late review")
                .await;
        }
    }

    /// Reviews the waiting texts, until the node stops.
    pub(super) async fn run_late_reviews(&self) {
        let Some(webhook) = &self.webhook else {
            return;
        };
        loop {
            let next = self.reports.late.queue.lock().pop();
            match next {
                Some(late) => self.review_late(webhook, late).await,
                None => self.reports.late.added.notified().await,
            }
        }
    }

    async fn review_late(&self, webhook: &Review, late: LateReview) {
        webhook.wait_until_working().await;
        // The backend must not get the text of a user who was erased during the outage.
        let deadline = Instant::now() + self.admission.limits.op_timeout;
        match self.is_deleted(&late.source.user, deadline).await {
            Ok(false) => {}
            Ok(true) => return,
            Err(error) => {
                tracing::debug!(%error, user = %late.source.user, "cannot check the sender of a late review; will retry");
                // The text goes to the end of the queue, so that users of other shards get a turn.
                self.add_late_review(late).await;
                tokio::time::sleep(RETRY_PAUSE).await;
                return;
            }
        }

        let request = late.decoded();
        let finding = match webhook.ask_late(&request).await {
            Ok(ReviewOutcome::Rejected(why)) => format!("The late review rejects it ({why})"),
            // A replacement that equals the text is an acceptance.
            Ok(ReviewOutcome::Changed(changed)) if request.content.as_ref() != Some(&changed) => {
                "The late review would change it".to_owned()
            }
            Ok(_) => return,
            // This text may have stopped the backend, so it must not be sent again. Its report
            // tells the moderators about the dropped texts, too.
            Err(why) => {
                let further = self
                    .reports
                    .late
                    .queue
                    .lock()
                    .remove_sender(&late.source.user);
                self.reports
                    .metrics
                    .late_reviews_dropped
                    .inc_by(further as u64);
                format!(
                    "The late review has failed ({why}), so {further} further texts of the user get none"
                )
            }
        };
        self.report_late(&late, &finding).await;
    }

    async fn report_late(&self, late: &LateReview, finding: &str) {
        self.report(&late.source, late.seq, late.comment(finding))
            .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A text that takes half of its sender's share.
    fn late(sender: usize) -> LateReview {
        LateReview {
            source: Source {
                user: UserId::copied(&format!("u{sender}")).expect("a valid id"),
                conversation: None,
            },
            seq: None,
            request: vec![0; SENDER_BYTES_MAX / 2 - OVERHEAD_BYTES],
        }
    }

    #[test]
    fn sender_fills_only_their_share_of_the_late_reviews() {
        let mut queue = Queue::default();
        let senders = WAITING_BYTES_MAX / SENDER_BYTES_MAX;
        for sender in 0..senders {
            assert!(queue.push(late(sender)).is_ok() && queue.push(late(sender)).is_ok());
            assert!(matches!(queue.push(late(sender)), Err(Full::Sender(_))));
        }
        assert!(matches!(queue.push(late(senders)), Err(Full::Node)));
        let first = queue.pop().expect("a text");
        assert_eq!(queue.remove_sender(&first.source.user), 1);
        assert_eq!(
            std::iter::from_fn(|| queue.pop()).count(),
            2 * (senders - 1)
        );
        assert_eq!((queue.bytes, queue.sender_bytes.len()), (0, 0));
    }
}
