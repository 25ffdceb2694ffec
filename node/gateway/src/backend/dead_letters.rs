//! `ListDeadLetters`, `DeleteDeadLetters` and `RetryDeadLetters`: webhook events that the application
//! backend rejected.
//!
//! Each shard returns a page of its oldest dead letters; the pages are merged.
//!
//! An event's id is made of positions, which a restore can give to other events. So each id that
//! leaves the node carries the history generation, a text that changes with each such rewind.

use std::pin::pin;
use std::time::Duration;

use carillon_api::error::{Failure, Reason};
use carillon_api::limits::{
    DEAD_LETTERS_MAX, PAGE_BYTES_MAX, PAGE_ENTRIES_DEFAULT, QUERIES_CONCURRENT_MAX,
};
use carillon_api::pages::page_entries;
use carillon_core::command::ChangeDeadLetter;
use carillon_core::webhooks::{DeadLetterChange, EventId};
use carillon_core::{ConversationId, Seq, SlotRange, TimestampMs, UserId};
use carillon_ports::security::denied;
use carillon_proto::v1::{self, webhook_event::Event, webhook_result::Outcome};
use carillon_routing::query::{self, DeadLettersPage};
use carillon_routing::resolve::Resolver;
use carillon_webhooks::events::{parse_id, set_generation};
use futures_util::{StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use tokio::time::Instant;

use crate::admission::work;
use crate::backend::Call;
use crate::history;
use crate::unary::page_token::DEAD_LETTERS;

/// The time before the deadline of a retry that is reserved for deleting the last accepted letter.
/// It is at most a quarter of the call's time.
const DELETE_TIME_MAX: Duration = Duration::from_secs(1);

impl Call {
    pub(super) async fn list_dead_letters(
        &self,
        request: v1::ListDeadLettersRequest,
    ) -> Result<v1::ListDeadLettersResponse, Failure> {
        self.caller
            .may_read_messages()
            .map_err(|why| denied(&why))?;
        let limit = page_entries(request.page_size, PAGE_ENTRIES_DEFAULT) as usize;
        let after = DEAD_LETTERS.parse(&request.page_token)?;

        let ask = |slots| {
            let query = query::DeadLetters {
                slots,
                after: after.clone(),
                limit,
                only: None,
            };
            self.gateway.query(query, self.deadline)
        };
        let generation = self.gateway.history_generation();
        let parts = self
            .gateway
            .router
            .ask_range(SlotRange::ALL, self.deadline, ask)
            .await?;
        let (events, mut more) = merge(parts, limit);

        let events = events.into_iter().map(|event| self.with_message(event));
        let mut events = pin!(futures_util::stream::iter(events).buffered(QUERIES_CONCURRENT_MAX));
        let mut page = v1::ListDeadLettersResponse::default();
        let mut bytes = 0;
        while let Some(event) = events.try_next().await? {
            bytes += event.encoded_len();
            // The first event always stays, so that each page makes progress.
            if bytes > PAGE_BYTES_MAX as usize && !page.events.is_empty() {
                more = true;
                break;
            }
            page.events.push(event);
        }

        // Before `set_generation`: the token needs the plain id, as the shards know it.
        let last = page.events.last().filter(|_| more).and_then(key_of);
        page.next_page_token = DEAD_LETTERS.after(last.as_ref());
        for event in page
            .events
            .iter_mut()
            .filter_map(|letter| letter.event.as_mut())
        {
            set_generation(event, &generation);
        }
        Ok(page)
    }

    /// Adds the missed message to a `MessageMissed` event. The message is in another shard. If the
    /// message cannot be resolved, the event keeps only its reference.
    async fn with_message(&self, mut letter: v1::DeadLetter) -> Result<v1::DeadLetter, Failure> {
        let event = letter.event.as_mut().and_then(|event| event.event.as_mut());
        if let Some(Event::MessageMissed(missed)) = event
            && let Some(message) = &mut missed.message
        {
            let resolver = Resolver {
                router: &self.gateway.router,
                count: work::add_query,
                user: &UserId::copied(&missed.user_id)?,
                deadline: self.deadline,
            };
            let reference = (
                ConversationId::copied(&message.conversation_id)?,
                Seq(message.seq),
            );
            let mut resolved = resolver.resolve(&[reference]).await?;
            missed.conversation = resolved.conversations.remove(&message.conversation_id);
            if let Some(resolved_message) = resolved.messages.pop().flatten() {
                *message = resolved_message;
            }
        }
        Ok(letter)
    }

    pub(super) async fn delete_dead_letters(
        &self,
        request: v1::DeleteDeadLettersRequest,
    ) -> Result<v1::DeleteDeadLettersResponse, Failure> {
        let events = parse_ids(&request.ids, &self.gateway.history_generation())?;
        let removed = events
            .into_iter()
            .map(|event| self.delete_dead_letter(event));
        futures_util::stream::iter(removed)
            .buffer_unordered(QUERIES_CONCURRENT_MAX)
            .try_collect::<()>()
            .await?;
        Ok(v1::DeleteDeadLettersResponse {})
    }

    async fn delete_dead_letter(&self, event: EventId) -> Result<(), Failure> {
        let change = DeadLetterChange::Remove;
        let command = ChangeDeadLetter { event, change };
        self.gateway.execute(&command, self.deadline).await
    }

    /// Posts the events one after the other, so that they keep their order.
    pub(super) async fn retry_dead_letters(
        &self,
        request: v1::RetryDeadLettersRequest,
    ) -> Result<v1::RetryDeadLettersResponse, Failure> {
        let generation = self.gateway.history_generation();
        let events = parse_ids(&request.ids, &generation)?;
        // `_turn` is a permit that limits the node's concurrent calls to the webhook. It must live
        // until the last post has ended.
        let (client, _turn) = self.webhook()?;

        let (began, mut retried) = (Instant::now(), Vec::new());
        let left = self.deadline.saturating_duration_since(began);
        let posts_end = self.deadline - DELETE_TIME_MAX.min(left / 4);
        for id in events {
            // In the second half of the call's time, a request could fail for lack of time alone.
            // So the remaining events are returned without a result.
            if began.elapsed() > left / 2 {
                let mut event = v1::WebhookEvent {
                    id: id.to_string(),
                    ..Default::default()
                };
                set_generation(&mut event, &generation);
                let (id, result) = (event.id, None);
                retried.push(v1::RetriedDeadLetter { id, result });
                continue;
            }

            // An id that is no longer a dead letter gets no entry in the response.
            let Some(mut event) = self.dead_letter(&id).await? else {
                continue;
            };
            set_generation(&mut event, &generation);
            let shown_id = event.id.clone();
            let result = client.post_once(event, posts_end).await;
            if result.outcome() == Outcome::Accepted {
                self.delete_dead_letter(id).await?;
            }
            retried.push(v1::RetriedDeadLetter {
                id: shown_id,
                result: Some(result),
            });
        }
        Ok(v1::RetryDeadLettersResponse { events: retried })
    }

    /// Reads an event, if it is a dead letter. Fails if its message is lost, so the letter stays.
    async fn dead_letter(&self, id: &EventId) -> Result<Option<v1::WebhookEvent>, Failure> {
        let query = query::DeadLetters {
            slots: id.slot().into(),
            after: None,
            // The shard applies `only` after `limit`, so this is the most that a slot can have. The
            // imported constant of the same name limits the ids of a request.
            limit: carillon_core::webhooks::DEAD_LETTERS_MAX,
            only: Some(id.clone()),
        };
        let Some(letter) = self.gateway.query(query, self.deadline).await?.items.pop() else {
            return Ok(None);
        };
        let event = self.with_message(letter).await?.event;
        if let Some(Event::MessageMissed(missed)) =
            event.as_ref().and_then(|one| one.event.as_ref())
            && let Some(message) = &missed.message
            && let Some(deletion) = message.deletion()
            && deletion.reason() == v1::deletion::Reason::Unavailable
        {
            let why = format!(
                "cannot retry {id}: the cold tier has lost its message; see `carillon admin status`"
            );
            return Err(Failure::new(Reason::SegmentLost, why));
        }
        Ok(event)
    }
}

/// Parses the ids of a request. Leaves out those of other history generations, whose positions may
/// belong to other events now.
fn parse_ids(ids: &[String], generation: &str) -> Result<Vec<EventId>, Failure> {
    Failure::check_list("ids", ids.len(), "dead_letters_max", DEAD_LETTERS_MAX)?;
    let mut events = Vec::new();
    for id in ids {
        let (event, of_id) = parse_id(id).ok_or_else(|| {
            let message = format!("{id:?} is not the id of a dead letter");
            Failure::new(Reason::InvalidId, message).with("field", "event id")
        })?;
        if !history::is_other(of_id.as_bytes(), generation) {
            events.push(event);
        }
    }
    Ok(events)
}

/// The key by which shards order their dead letters, and at which a page continues.
fn key_of(letter: &v1::DeadLetter) -> Option<(TimestampMs, EventId)> {
    let event = EventId::parse(&letter.event.as_ref()?.id)?;
    Some((TimestampMs(letter.rejected_at_ms), event))
}

/// Merges the shards' pages, oldest event first, and returns whether more events follow. The result
/// ends where the first incomplete page ends, because that shard may have unread events right after
/// it.
fn merge(parts: Vec<DeadLettersPage>, limit: usize) -> (Vec<v1::DeadLetter>, bool) {
    let complete_through = parts.iter().filter_map(|part| part.next.clone()).min();
    let mut events: Vec<_> = parts.into_iter().flat_map(|part| part.items).collect();
    events.sort_by_cached_key(key_of);
    let total = events.len();
    if let Some(through) = &complete_through {
        events.retain(|event| key_of(event).is_some_and(|key| key <= *through));
    }
    events.truncate(limit);
    let more = complete_through.is_some() || events.len() < total;
    (events, more)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(times: &[i64], more: bool) -> DeadLettersPage {
        let event = |at_ms: &i64| v1::DeadLetter {
            event: Some(v1::WebhookEvent {
                id: format!("message_missed/bob/{at_ms}"),
                ..Default::default()
            }),
            rejected_at_ms: *at_ms,
            ..Default::default()
        };
        let items: Vec<_> = times.iter().map(event).collect();
        let next = items.last().filter(|_| more).and_then(key_of);
        DeadLettersPage { items, next }
    }

    #[test]
    fn merged_page_ends_with_first_incomplete_shard_page() {
        let merged = |parts, limit| {
            let (events, more) = merge(parts, limit);
            let times = events.iter().map(|event| event.rejected_at_ms);
            (times.collect::<Vec<_>>(), more)
        };
        let parts = || vec![part(&[1, 3], true), part(&[2, 9], false), part(&[], false)];
        assert_eq!(merged(parts(), 10), (vec![1, 2, 3], true));
        assert_eq!(merged(parts(), 2), (vec![1, 2], true));
        let all = vec![part(&[1, 3], false), part(&[2, 9], false)];
        assert_eq!(merged(all, 4), (vec![1, 2, 3, 9], false));
        assert_eq!(merged(Vec::new(), 10), (vec![], false));
    }
}
