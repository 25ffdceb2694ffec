//! The one way in for content. The stream, `SendMessage`, `ScheduleMessage`, `EditMessage` and the
//! import each make a [`Draft`], and only an [`Accepted`] draft can become a command.
//!
//! All of them take these steps in this order. The first failure rejects the content.
//!
//! | in | step | applies to |
//! |---|---|---|
//! | [`Draft`] | 1. the ids, the expiry and the time to send | all |
//! | [`Intake::check`] | 2. the size and the form of the [`content`], the types of declared attributes, and [`reserved_attributes`] | all |
//! | | 3. the conversation: no user writes to a broadcast, or to a thread if the app has none; at its rate limit, `review` rejects a member | sent and scheduled messages |
//! | [`Intake::review`] | 4. reserved kinds; the prices of indexing a long text, and of files | all but imports |
//! | | 5. the [`filters`]; `check` already passes a short text without a match | all but imports and the backend's own messages |
//! | | 6. the sender's [`file_access`] is checked, and the files are stored ([`media`]) | all |
//! | | 7. the review webhook | as the filters |
//!
//! So a content that the first three steps reject costs no request to another system. The files
//! come before the webhook, so that they cannot change after it; their names are stored after it.
//! A content that the webhook replaces takes step 2 again, and a masked one step 2 for its attributes.
//! [`forwards`] are verified before step 5, and lose their mark if a later step changes them.
//! [`reposts`] are checked in step 2, and their originals are read before step 5.
//! Add a rule for all content to `check` if it needs no I/O,
//! and else to `review`.
//!
//! The sender's own rate limits come before all steps: see [`crate::admission`]. An overloaded shard
//! rejects a new message after step 1, and [`retry_order`] then keeps a stream's sends in order.
//!
//! Other checks of requests:
//! - [`screening`]: filters and reviews the [`visible_text`] of other requests, such as names.
//!   [`filter_reports`]: creates the reports that filters ask for. [`late_reviews`]: reviews what
//!   was accepted while the review webhook was down.
//!   [`report_copies`]: reads the evidence of a report that other shards have.
//! - [`request_size`]: counts the fields of a request before it is decoded.
//! - [`consent`]: asks users before they are added, and spends the budget of new contacts.
//!   [`direct_sends`]: keeps the sends of a stream in order while a first message or a mention is
//!   checked.
//! - [`storage`]: the budget of stored bytes.
//! - [`emoji`]: the form of emoji in reactions.
//!
//! A *filter* is a word or a domain on the moderators' list. The *review webhook* lets the
//! application backend accept, change or reject a text. A *price* is processor time that is charged
//! to the sender. A *reserved* kind of conversation or attribute is only for the backend. The steps
//! are split into two functions so that a plain text, the common case, passes without any wait.
//!
//! The type `P` says which request has made the draft. `HAS_CONVERSATION_LIMIT` holds for sent and
//! scheduled messages, `IS_HISTORY` for imports, and `IS_STORED_WITH_USER` for scheduled messages.
//!
//! Owner of the state: [`Intake`] has the compiled filters, and the queue of their reports.

pub(crate) mod consent;
pub(crate) mod content;
pub(crate) mod direct_sends;
mod draft;
pub(crate) mod emoji;
pub(crate) mod file_access;
pub(crate) mod filter_reports;
pub(crate) mod filters;
mod forwards;
pub(crate) mod gzip;
mod late_reviews;
pub(crate) mod media;
mod rendering;
mod report_copies;
pub(crate) mod reposts;
pub(crate) mod request_size;
mod reserved_attributes;
pub(crate) mod retry_order;
mod reviews;
mod screening;
mod storage;
mod visible_text;

use std::sync::Arc;

use carillon_api::error::Failure;
use carillon_auth::caller::Caller;
use carillon_config::ReviewKind;
use carillon_core::files::{CONTENT_FILES_MAX, named_files};
use carillon_core::version::ClusterVersion;
use carillon_core::{CommandError, ConversationId, UserId};
use carillon_media::{Files, Media};
use carillon_proto::errors::Reason;
use carillon_proto::v1;
use carillon_routing::query;
use carillon_search::{Attributes, check_attributes};
use carillon_webhooks::review::Review;
use prost::Message as _;
use tokio::time::Instant;

use crate::accounts::tenants::Tenants;
use crate::admission::Admission;
use crate::admission::work::INDEXED_BYTES_FREE;
pub(crate) use crate::intake::draft::{Draft, NewMessage, Purpose};
use crate::intake::filter_reports::FilterReports;
use crate::intake::filters::Filters;
use crate::intake::media::Stage;
use crate::intake::reviews::Passed;
use crate::shards::Shards;
use crate::tenants;

/// A caller, and the user for whom it acts.
#[derive(Clone, Copy)]
pub(crate) struct Actor<'a> {
    pub caller: &'a Caller,
    pub user: &'a UserId,
}

/// A draft that has passed [`Intake::check`].
pub(crate) enum Checked<'a, P> {
    /// No later step applies, as for nearly all plain texts.
    Accepted(Accepted<'a, P>),
    /// It must pass [`Intake::review`].
    Unreviewed(Unreviewed<'a, P>),
    /// The same, and its conversation has reached its rate limit.
    Limited(Unreviewed<'a, P>),
}

/// A checked draft that has a price, files, forwards or a repost, or that the filters or the
/// webhook must see.
pub(crate) struct Unreviewed<'a, P>(Draft<'a, P>);

/// A draft that has passed all steps. Its methods make the commands.
pub(crate) struct Accepted<'a, P>(Draft<'a, P>);

/// Checks and reviews what clients send, before it becomes a command.
pub struct Intake {
    pub(crate) admission: Arc<Admission>,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) shards: Shards,
    pub(crate) filters: Filters,
    pub(crate) reports: FilterReports,
    pub(crate) webhook: Option<Review>,
    pub(crate) media: Option<Arc<Media>>,
    pub(crate) files: Arc<Files>,
    /// Whether texts are indexed for the search.
    pub(crate) has_search: bool,
    /// The declared attributes.
    pub(crate) attributes: Attributes,
}

impl Intake {
    /// Rejects a link to a group during an upgrade. An older node would drop it from each page.
    fn check_group_links(&self, encoded: &bytes::Bytes) -> Result<(), Failure> {
        match self.shards.router.require(ClusterVersion::V2) {
            Err(why) if content::has_group_link(&content::unless_plain(encoded)) => Err(why.into()),
            _ => Ok(()),
        }
    }

    /// Takes the steps that need no I/O. Does not copy the content.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for the content; PERMISSION_DENIED if a user sends to a broadcast.
    pub(crate) fn check<'a, P: Purpose>(
        &self,
        mut draft: Draft<'a, P>,
    ) -> Result<Checked<'a, P>, Failure> {
        content::check(&draft.content)?;
        self.check_group_links(&draft.content)?;
        media::clean_names(&mut draft.content);
        let has_repost = self.check_repost(&draft.conversation, &mut draft.content)?;
        if content::is_markdown(&draft.content) {
            check_api_key(draft.actor.caller, "Content.markdown")?;
        }
        self.check_attributes(&draft.content)?;
        self.check_reserved_attributes(&draft)?;
        let tenancy = self.admission.limits.tenancy;
        tenants::check_content(tenancy, draft.actor.user, &draft.content)?;

        if P::HAS_CONVERSATION_LIMIT {
            let caller = draft.actor.caller;
            if draft.conversation.is_broadcast() && caller.is_user() {
                return Err(CommandError::InsufficientRole.into());
            }
            if self
                .admission
                .limits
                .consent
                .denies_replies(caller, &draft.conversation)
            {
                return Err(CommandError::NoThreads.into());
            }
            // No membership limits who writes to a broadcast. So an API key that is bound to some
            // users or conversations must list the broadcast itself.
            if draft.conversation.is_broadcast()
                && let Some(key) = caller.bound_key()
            {
                let named = key.names_conversation(draft.conversation.as_str());
                named.map_err(|why| carillon_ports::security::denied(&why))?;
            }
            let rate_limiter = &self.admission.rate_limiter;
            if rate_limiter
                // The error itself waits for `review`, which first checks that the sender is no
                // stranger.
                .check_conversation(caller, &draft.conversation)
                .is_err()
            {
                return Ok(Checked::Limited(Unreviewed(draft)));
            }
        }

        // Each condition stands for a step of `review` that has something to do.
        if has_repost
            || self.may_have_price(&draft)
            || self.may_begin_reserved(&draft)
            || self.names_media(&draft.content)
            || forwards::with_copies(&draft.content).is_some()
            || self.webhook_for(&draft).is_some()
            || !self.passes_filters(&draft)
        {
            Ok(Checked::Unreviewed(Unreviewed(draft)))
        } else {
            Ok(Checked::Accepted(Accepted(draft)))
        }
    }

    /// Takes the remaining steps, if any. The filters and the webhook may replace the content.
    ///
    /// # Errors
    /// RATE_LIMITED when the conversation has reached its rate limit;
    /// RESOURCE_EXHAUSTED when the sender cannot pay the price; the errors of the store of files;
    /// REJECTED_BY_FILTER, FILTERS_UNAVAILABLE, REJECTED_BY_REVIEW and REVIEW_UNAVAILABLE.
    pub(crate) async fn review<'a, P: Purpose>(
        &self,
        checked: Checked<'a, P>,
    ) -> Result<Accepted<'a, P>, Failure> {
        let mut draft = match checked {
            Checked::Accepted(accepted) => return Ok(accepted),
            Checked::Unreviewed(Unreviewed(draft)) => draft,
            Checked::Limited(Unreviewed(draft)) => {
                // Boxed: otherwise each call would hold the memory of a query.
                Box::pin(self.limit_members(draft.actor, &draft.conversation)).await?;
                draft
            }
        };

        // Step 4: reserved kinds and prices.
        if self.may_begin_reserved(&draft) {
            let deadline = Instant::now() + self.admission.limits.op_timeout;
            self.check_may_begin(draft.actor, &draft.conversation, deadline)
                .await?;
        }
        if self.may_have_price(&draft) {
            let Actor { caller, user } = draft.actor;
            self.admission.pay_indexing(caller, user, &draft.content)?;
        }
        if !P::IS_HISTORY && self.names_media(&draft.content) {
            let Actor { caller, user } = draft.actor;
            // A content with more files is rejected, so the sender pays for at most this number.
            let files = named_files(&draft.content).len().min(CONTENT_FILES_MAX);
            self.admission.pay_files(caller, user, files)?;
        }

        // Step 5: the filters, after the originals of forwards and reposts are read. Reserved
        // attributes are checked again for the copies that have failed their verification. Declared
        // attributes are checked again because a mask may have broken their type.
        let verified = Box::pin(self.verify_forwards(&mut draft)).await?;
        Box::pin(self.resolve_repost(&mut draft)).await?;
        self.check_reserved_attributes(&draft)?;

        self.filter_draft(&mut draft).await?;
        self.check_attributes(&draft.content)?;

        // Step 6: the files.
        self.check_media(draft.actor, P::IS_HISTORY, &draft.content)
            .await?;
        let (holder, user) = (draft.holder(), draft.actor.user);

        // Step 7: the review webhook.
        if let Some(webhook) = self.webhook_for(&draft) {
            self.store_media((&holder, user), &mut draft.content, Stage::BeforeReview)
                .await?;
            let passed = reviews::ask(webhook, &draft).await?;
            match passed {
                // The backend is trusted, so its content skips the filters and the check of access
                // to files.
                Passed::Changed(changed) => {
                    let mut replacement = bytes::Bytes::from(changed.encode_to_vec());
                    content::check(&replacement)?;
                    self.check_group_links(&replacement)?;
                    self.check_repost(&draft.conversation, &mut replacement)?;
                    self.check_attributes(&replacement)?;
                    draft.content = replacement;
                }
                // Moderators see a text that a filter reports anyway.
                Passed::Unreviewed(request) if draft.flagged.is_none() => {
                    let conversation = Some(&draft.conversation);
                    draft.flagged =
                        Some(self.reports.flag_unreviewed(user, conversation, request)?);
                }
                Passed::Unchanged | Passed::Unreviewed(_) => {}
            }
        }
        self.store_media((&holder, user), &mut draft.content, Stage::Final)
            .await?;

        // A forwarded copy that the filters or the webhook have changed loses its mark.
        verified.apply(&mut draft.content);
        Ok(Accepted(draft))
    }

    /// Applies a conversation's rate limit, but only to users who can read it. The error would tell
    /// a stranger that the conversation exists. So a stranger's message takes the usual steps, and
    /// the shard rejects it.
    async fn limit_members(
        &self,
        actor: Actor<'_>,
        conversation: &ConversationId,
    ) -> Result<(), Failure> {
        let query = query::ReadCheck::without_quorum(actor.user.clone(), conversation.clone());
        let deadline = Instant::now() + self.admission.limits.op_timeout;
        let rate_limiter = &self.admission.rate_limiter;
        match self.shards.query(query, deadline).await {
            Ok(_) => rate_limiter.check_conversation(actor.caller, conversation),
            Err(failure) if failure.reason == Reason::ConversationNotFound => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// What happens to messages and why, while the review webhook does not work.
    pub fn review_outage(&self) -> Option<String> {
        self.webhook.as_ref()?.outage()
    }

    /// Checks the types of the declared attributes in a content whose form is checked.
    fn check_attributes(&self, encoded: &[u8]) -> Result<(), Failure> {
        if self.attributes.is_empty() || content::is_plain(encoded) {
            return Ok(());
        }
        let content = v1::Content::decode(encoded).unwrap_or_default();
        check_attributes(&self.attributes, &content.attributes)
    }

    /// Whether the draft could create a conversation of a reserved kind, and so needs
    /// [`Intake::check_may_begin`]. That holds for posts and scheduled messages. A direct message
    /// that is sent now is checked later, when its shard reports that it is the first.
    fn may_begin_reserved<P: Purpose>(&self, draft: &Draft<'_, P>) -> bool {
        let rules = &self.admission.limits.consent;
        P::HAS_CONVERSATION_LIMIT
            && rules.denies_beginning(draft.actor.caller, &draft.conversation)
            && (P::IS_STORED_WITH_USER || draft.conversation.is_posts())
    }

    /// Whether the content is so long that indexing its text may have a price.
    fn may_have_price<P: Purpose>(&self, draft: &Draft<'_, P>) -> bool {
        !P::IS_HISTORY && self.has_search && draft.content.len() > INDEXED_BYTES_FREE
    }

    /// The webhook that must review the draft, if any.
    fn webhook_for<P: Purpose>(&self, draft: &Draft<'_, P>) -> Option<&Review> {
        let webhook = self.webhook.as_ref();
        webhook.filter(|webhook| !draft.is_exempt() && webhook.covers(ReviewKind::Message))
    }
}

/// Rejects a user who uses a call or a field whose text the filters cannot check. Development mode
/// has no API keys, and allows it.
pub(crate) fn check_api_key(caller: &Caller, what: &str) -> Result<(), Failure> {
    if caller.is_user() || matches!(caller, Caller::Console(_)) {
        let message = format!("{what} needs an API key; use it in the application backend");
        return Err(Failure::new(Reason::NotAllowed, message));
    }
    Ok(())
}

/// Whether neither the filters nor the webhook see the texts of a caller.
fn is_exempt(caller: &Caller) -> bool {
    matches!(caller, Caller::Backend(_))
}
