//! Applies the filters to the visible text of a request, and has the webhook review those kinds that
//! are not messages.
//!
//! The application backend is exempt from both.
//!
//! A filter is a word or a domain on the moderators' list. It rejects a text, masks it with `*`, or
//! reports it. Visible text is what a user writes and others see. There are three ways in:
//! `filter_draft` for the content of a message, `screen` for other calls, and `allows_at_once` for
//! frames that cannot wait. All walk the fields by reflection, so one table lists the visible ones.
//!
//! A *draft* is a message that the intake still checks. A *flagged* text is one for the moderators'
//! queue. `pay_filtering` charges the caller for a request above `FILTERED_BYTES_FREE`. The checks
//! that cannot wait charge nothing, so they accept only shorter ones.

use std::sync::Arc;

use bytes::Bytes;
use carillon_api::error::{Failure, Reason};
use carillon_api::limits::CONTENT_BYTES_MAX;
use carillon_auth::caller::Caller;
use carillon_config::ReviewKind;
use carillon_core::contacts::REQUEST_MESSAGE_BYTES_MAX;
use carillon_core::groups::settings::{
    ANNOUNCEMENT_BYTES_MAX, ATTRIBUTE_NAME_BYTES_MAX, ATTRIBUTES_BYTES_MAX, AVATAR_URL_BYTES_MAX,
};
use carillon_core::support::COMMENT_BYTES_MAX;
use carillon_core::users::{STATUS_BYTES_MAX, USER_NAME_BYTES_MAX};
use carillon_core::{ConversationId, ConversationName};
use carillon_proto::json::descriptor;
use carillon_proto::v1;
use prost::{Message, Name};
use prost_reflect::DynamicMessage;
use tokio::time::Instant;

use crate::admission::work::FILTERED_BYTES_FREE;
use crate::intake::filter_reports::Flagged;
use crate::intake::filters::{ANY_VERSION, Matcher};
use crate::intake::visible_text::{
    TextClass, VisibleText, conversation_of, for_each_visible_text, kind_of,
};
use crate::intake::{Actor, Draft, Intake, Purpose, content, emoji, is_exempt, reviews};

/// What the filters have done with a message of the contract.
#[derive(Default)]
struct Filtered {
    is_masked: bool,
    /// The first text to report, and the filter that reports it.
    reported: Option<(v1::ReviewText, v1::Filter)>,
}

impl Intake {
    /// Whether a draft needs no more work from the filters. This is cheap for a short, plain text.
    pub(super) fn passes_filters<P: Purpose>(&self, draft: &Draft<'_, P>) -> bool {
        draft.is_exempt()
            || self.filters.allow(|matcher| {
                draft.content.len() <= FILTERED_BYTES_FREE
                    && content::plain_text(&draft.content)
                        .is_some_and(|text| !matcher.is_match(text))
            })
    }

    /// Whether no filter rejects or masks a short message that cannot wait for the filters. It is
    /// also false for a long message, and while the filters are unknown. Filters that only report
    /// are ignored here.
    pub(crate) fn allows_at_once<M: Message + Name>(&self, caller: &Caller, message: &M) -> bool {
        let is_unchanged = |matcher: &Matcher| {
            let message = decode(M::NAME, message.encode_to_vec().into());
            let filtered = message.and_then(|mut message| filter(matcher, &mut message));
            filtered.is_ok_and(|filtered| !filtered.is_masked)
        };
        is_exempt(caller)
            || self.filters.allow(|matcher| {
                message.encoded_len() <= FILTERED_BYTES_FREE && is_unchanged(matcher)
            })
    }

    /// Whether an ephemeral event may reach other users.
    pub(crate) fn allows_event(&self, caller: &Caller, event: &v1::EphemeralEvent) -> bool {
        match &event.kind {
            Some(v1::ephemeral_event::Kind::Custom(custom)) => self.allows_at_once(caller, custom),
            _ => true,
        }
    }

    /// Applies the filters to a checked draft.
    pub(super) async fn filter_draft<P: Purpose>(
        &self,
        draft: &mut Draft<'_, P>,
    ) -> Result<(), Failure> {
        if draft.is_exempt() {
            return Ok(());
        }
        let deadline = Instant::now() + self.admission.limits.op_timeout;
        let matcher = self.filters.matcher(ANY_VERSION, deadline).await?;
        if matcher.is_empty() {
            return Ok(());
        }
        let Actor { caller, user } = draft.actor;
        let bytes = draft.content.len();
        self.admission.pay_filtering(caller, user, bytes)?;
        let mut content = decode(v1::Content::NAME, draft.content.clone())?;
        let filtered = filter(&matcher, &mut content)?;
        if filtered.is_masked {
            // The generated type sorts the attributes, so that equal contents have equal bytes.
            let masked: v1::Content = content.transcode_to().map_err(internal)?;
            draft.content = masked.encode_to_vec().into();
        }
        draft.flagged = self.flag(draft.actor, Some(&draft.conversation), filtered);
        Ok(())
    }

    /// The kind of a request with the name `request`, if it must pass [`Intake::screen`].
    pub(crate) fn screened_kind(&self, caller: &Caller, request: &str) -> Option<ReviewKind> {
        let kind = kind_of(request).filter(|_| !is_exempt(caller))?;
        let is_reviewed = self.webhook.as_ref().is_some_and(|hook| hook.covers(kind));

        // With this closure, `allow` is true only if the filters are known and there are none.
        (is_reviewed || !self.filters.allow(|_| false)).then_some(kind)
    }

    /// Filters and reviews an encoded request with the name `request`. Returns the request with its
    /// masks, and what to report if the call succeeds.
    ///
    /// # Errors
    /// REJECTED_BY_FILTER, FILTERS_UNAVAILABLE, TOO_LARGE, and those of [`Intake::review`].
    pub(crate) async fn screen(
        &self,
        actor: Actor<'_>,
        (request, kind): (&str, ReviewKind),
        encoded: Bytes,
        deadline: Instant,
    ) -> Result<(Bytes, Option<Arc<Flagged>>), Failure> {
        let matcher = self.filters.matcher(ANY_VERSION, deadline).await?;
        self.admission
            .pay_filtering(actor.caller, actor.user, encoded.len())?;
        let mut message = decode(request, encoded)?;
        check_sizes(&mut message)?;

        let filtered = filter(&matcher, &mut message)?;
        let conversation = conversation_of(&message);
        let mut flagged = self.flag(actor, conversation.as_ref(), filtered);

        if let Some(webhook) = self.webhook.as_ref().filter(|hook| hook.covers(kind)) {
            let unreviewed =
                reviews::ask_about_texts(webhook, actor.user, kind, &mut message).await?;

            // The webhook is down, so the text needs a late review. If a filter reports it,
            // moderators see it anyway.
            if let Some(unreviewed) = unreviewed.filter(|_| flagged.is_none()) {
                let conversation = conversation.as_ref();
                flagged = Some(self.reports.flag_unreviewed(
                    actor.user,
                    conversation,
                    unreviewed,
                )?);
            }
        }
        Ok((message.encode_to_vec().into(), flagged))
    }

    fn flag(
        &self,
        actor: Actor<'_>,
        conversation: Option<&ConversationId>,
        filtered: Filtered,
    ) -> Option<Arc<Flagged>> {
        let (text, filter) = filtered.reported?;
        Some(self.reports.flag(actor.user, conversation, &text, &filter))
    }
}

/// Rejects a text that its call would reject as too long, before it costs filters and a review.
fn check_sizes(request: &mut DynamicMessage) -> Result<(), Failure> {
    let (mut bytes, mut value_bytes) = (0, 0);
    for_each_visible_text(request, &mut |VisibleText { field, class, text }| {
        let within = |limit, max: usize, actual: usize| {
            let too_large = || Failure::argument_limit(limit, max as u64, actual as u64);
            (actual <= max).then_some(()).ok_or_else(too_large)
        };
        let limited = |limit, max| within(limit, max, text.len());

        // `field` is such as `ProfileUpdate.name`. Parsers are called only for their limits. The
        // names of attributes come as labels, and their values share one limit.
        match field.split_once('.').unwrap_or_default() {
            ("ProfileUpdate", "name") => limited("user_name_bytes_max", USER_NAME_BYTES_MAX)?,
            ("UserStatus", _) => limited("status_bytes_max", STATUS_BYTES_MAX)?,
            (_, "name") => drop(ConversationName::parse(text.to_owned())?),
            (_, "conversation_id") => drop(ConversationId::copied(text)?),
            (_, "reaction") => drop(emoji::reaction(text)?),
            (_, "avatar_url") => limited("avatar_url_bytes_max", AVATAR_URL_BYTES_MAX)?,
            (_, "announcement") => limited("announcement_bytes_max", ANNOUNCEMENT_BYTES_MAX)?,
            (_, "attributes") if class == TextClass::Label => {
                limited("attribute_name_bytes_max", ATTRIBUTE_NAME_BYTES_MAX)?
            }
            (_, "attributes") => {
                value_bytes += text.len();
                within("attributes_bytes_max", ATTRIBUTES_BYTES_MAX, value_bytes)?;
            }
            (_, "message") => limited("request_message_bytes_max", REQUEST_MESSAGE_BYTES_MAX)?,
            (_, "comment") => limited("comment_bytes_max", COMMENT_BYTES_MAX)?,
            _ => {}
        }
        // No valid request has this much text.
        // The visitor returns a replacement for the text, and `None` keeps it.
        bytes += text.len();
        within("text_bytes_max", CONTENT_BYTES_MAX, bytes).map(|()| None)
    })
}

/// Masks the visible text of a message, and notes the first text to report. Fails if a filter
/// rejects one.
fn filter(matcher: &Matcher, message: &mut DynamicMessage) -> Result<Filtered, Failure> {
    let mut filtered = Filtered::default();
    for_each_visible_text(message, &mut |VisibleText { field, class, text }| {
        let verdict = matcher.judge(text, class);
        if verdict.is_rejected {
            let message = format!("{field} has a word or a link that is not allowed; remove it");
            return Err(Failure::new(Reason::RejectedByFilter, message).with("field", field));
        }
        if let Some(filter) = verdict.reported_by
            && filtered.reported.is_none()
        {
            let (field, text) = (field.to_owned(), matcher.quote(text, filter));
            filtered.reported = Some((v1::ReviewText { field, text }, filter.clone()));
        }
        filtered.is_masked |= verdict.masked.is_some();
        Ok(verdict.masked)
    })?;
    Ok(filtered)
}

fn decode(name: &str, encoded: Bytes) -> Result<DynamicMessage, Failure> {
    DynamicMessage::decode(descriptor(name), encoded).map_err(internal)
}

fn internal(error: prost::DecodeError) -> Failure {
    Failure::internal(format!("cannot decode a checked request: {error}"))
}
