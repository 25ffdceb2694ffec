//! `Sync`: the inbox entries after a cursor.
//!
//! The *inbox* is a user's list of everything new, numbered by `inbox_seq`. The *cursor* is the
//! last number that the client has, and the *head* is the last one that exists. An entry only
//! refers to its message, which is read from the conversation's shard. The *history generation*
//! changes when a recovery may have lost data; numbers of another generation mean nothing.
//!
//! With `wait_ms`, a call that finds nothing is a *long poll*: it subscribes to the inbox, waits,
//! and reads once more.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use carillon_api::convert::removed_message;
use carillon_api::error::Failure;
use carillon_api::limits::{SYNC_ENTRIES_DEFAULT, SYNC_WAIT_MS_MAX};
use carillon_api::pages::page_entries;
use carillon_auth::caller::Caller;
use carillon_core::{InboxSeq, UserId};
use carillon_proto::v1;
use carillon_routing::query::{self, InboxAnswer, MessageRef};
use carillon_routing::resolve::ResolvedMessages;
use tokio::time::Instant;
use tonic::Code;

use crate::live::ephemeral::is_direct_message_to;
use crate::live::registry::{InboxWaiter, Listener};
use crate::metrics::SYNC_METHOD;
use crate::session::permits::SessionPermit;
use crate::unary::Call;
use crate::{Gateway, history};

/// Maximum time reserved for the answer after a wait. It is at most a quarter of the remaining
/// time.
const ANSWER_TIME_MAX: Duration = Duration::from_millis(500);

/// Subscribes to a user's inbox until it is dropped.
struct InboxSubscription {
    gateway: Arc<Gateway>,
    user: UserId,
    caller: Caller,
    waiter: Arc<InboxWaiter>,
    /// A waiting call counts toward the same limit of the node as a stream.
    _permit: SessionPermit,
}

impl InboxSubscription {
    fn new(call: &Call, permit: SessionPermit) -> Result<Self, Failure> {
        let Call {
            gateway,
            user,
            caller,
            ..
        } = call;
        let waiter = Arc::new(InboxWaiter::default());
        gateway
            .live
            .listen(user, Listener::InboxWaiter(waiter.clone()))?;
        Ok(Self {
            gateway: gateway.clone(),
            user: user.clone(),
            caller: caller.clone(),
            waiter,
            _permit: permit,
        })
    }

    /// Subscribes at the inbox's shard. The returned head covers entries that have arrived since
    /// the first read, so the wait does not miss them.
    async fn start(&self, deadline: Instant) -> Result<(), Failure> {
        let head = self
            .gateway
            .live
            .subscriptions
            .inbox_head(&self.user, deadline)
            .await?;
        self.waiter.advance(head);
        Ok(())
    }

    /// Waits for entries after `cursor`, or for the end of its history generation.
    ///
    /// # Errors
    /// UNAVAILABLE when this node is draining or shutting down; UNAUTHENTICATED when the caller's
    /// credentials have become invalid.
    async fn wait_for_entries(&self, cursor: u64, generation: &str) -> Result<(), Failure> {
        // All branches are cancel-safe.
        tokio::select! {
            () = self.waiter.wait_beyond(cursor) => Ok(()),
            () = history::wait_for_change(&self.gateway.cluster, generation) => Ok(()),
            () = self.gateway.sessions.wait_for_disconnect_turn() => Err(Failure::draining()),
            failure = self.gateway.admission.wait_until_revoked(&self.caller) => Err(failure),
        }
    }
}

impl Drop for InboxSubscription {
    fn drop(&mut self) {
        self.gateway
            .live
            .unlisten(&self.user, &Listener::InboxWaiter(self.waiter.clone()));
    }
}

impl Call {
    pub(super) async fn sync(self, request: v1::SyncRequest) -> Result<v1::SyncResponse, Failure> {
        let (streams, user) = (self.gateway.streams.clone(), self.user.clone());
        // The caller of a long poll sees no news if this node is cut off from the user's shard. So
        // the call then fails, and the client can try another node.
        let is_long_poll = request.wait_ms > 0;
        tokio::select! {
            biased;
            page = self.wait_for_page(request) => page,
            failure = streams.wait_until_cut_off(&user), if is_long_poll => Err(failure),
        }
    }

    async fn wait_for_page(
        mut self,
        request: v1::SyncRequest,
    ) -> Result<v1::SyncResponse, Failure> {
        let limit = page_entries(request.page_size, SYNC_ENTRIES_DEFAULT);
        if request.wait_ms > SYNC_WAIT_MS_MAX {
            let (max, actual) = (u64::from(SYNC_WAIT_MS_MAX), u64::from(request.wait_ms));
            return Err(Failure::argument_limit("sync_wait_ms_max", max, actual));
        }

        let began = Instant::now();
        let page = self.inbox_page(&request, limit).await?;
        // Only the first read is measured: the wait is no latency.
        self.gateway.metrics.call_took(SYNC_METHOD, began.elapsed());
        let is_stale = is_stale(&request, &page.history_generation);
        // A stale client must learn the new generation at once, even from an empty page.
        if page.inbox_cursor > request.inbox_cursor || request.wait_ms == 0 || is_stale {
            return Ok(page);
        }

        // A long poll: the inbox has nothing new yet.
        let wait_until = self.wait_until(Duration::from_millis(u64::from(request.wait_ms)));
        let tenants = &self.gateway.accounts.tenants;
        let _permit = tenants.open_stream(&self.caller, self.user.as_str())?;
        let subscription = InboxSubscription::new(&self, self.gateway.sessions.admit()?)?;
        // A user's reads take turns. Let the next one run, because this call only waits from now
        // on.
        crate::admission::work::end_turn();
        subscription.start(self.deadline).await?;
        let generation = page.history_generation.clone();
        let news = subscription.wait_for_entries(request.inbox_cursor, &generation);
        match tokio::time::timeout_at(wait_until, news).await {
            Ok(Ok(())) => {}
            Ok(Err(failure)) if failure.code() == Code::Unauthenticated => return Err(failure),
            // No entry arrived in time, or the node stops: the page is empty.
            Ok(Err(_)) | Err(_) => return Ok(page),
        }

        if !self.deadline_is_callers {
            // The wait may have used up the default deadline, so the second read gets a new one.
            self.deadline = Instant::now() + self.gateway.limits.op_timeout;
        }
        // The caller's credentials may have become invalid during the wait.
        self.gateway.admission.security.revalidate(&self.caller)?;
        self.inbox_page(&request, limit).await
    }

    /// When the wait must end, so that time remains for the answer.
    fn wait_until(&self, wait: Duration) -> Instant {
        let now = Instant::now();
        if !self.deadline_is_callers {
            return now + wait;
        }
        let remaining = self.deadline.saturating_duration_since(now);
        now + wait.min(remaining - (remaining / 4).min(ANSWER_TIME_MAX))
    }

    /// Reads the entries of the caller's inbox after a position.
    pub(super) async fn inbox_entries(
        &self,
        after: u64,
        limit: u32,
    ) -> Result<InboxAnswer, Failure> {
        let query = query::Inbox {
            user: self.user.clone(),
            after: InboxSeq(after),
            limit,
        };
        self.query(query).await
    }

    /// Reads the entries after `cursor`, their references, and the messages of these.
    async fn read_inbox(
        &self,
        cursor: u64,
        limit: u32,
    ) -> Result<(InboxAnswer, Vec<MessageRef>, ResolvedMessages), Failure> {
        let inbox = self.inbox_entries(cursor, limit).await?;
        if cursor > inbox.inbox_head {
            return Err(Failure::cursor_beyond_head(cursor, inbox.inbox_head));
        }
        let refs: Vec<MessageRef> = inbox
            .entries
            .iter()
            .filter_map(|entry| entry.message.clone())
            .collect();
        let resolved = self.resolver().resolve(&refs).await?;
        Ok((inbox, refs, resolved))
    }

    /// Returns the page after the request's cursor.
    async fn inbox_page(
        &self,
        request: &v1::SyncRequest,
        limit: u32,
    ) -> Result<v1::SyncResponse, Failure> {
        let history_generation = self.gateway.history_generation();

        // A cursor of another history generation means nothing, so the client starts again.
        let cursor = if is_stale(request, &history_generation) {
            0
        } else {
            request.inbox_cursor
        };
        let (mut inbox, mut refs, mut resolved) = self.read_inbox(cursor, limit).await?;
        // If a conversation has lost messages that the inbox names, repair the inbox and read
        // again.
        let as_of = (inbox.inbox_head, history_generation.as_str());
        if self.rewind_inbox(&refs, as_of, &resolved).await? {
            (inbox, refs, resolved) = self.read_inbox(cursor, limit).await?;
        }

        // There is one item for each entry that refers to a message, in the same order.
        let mut messages = resolved.messages.into_iter().zip(refs);
        let mut entries: Vec<v1::InboxEntry> = Vec::with_capacity(inbox.entries.len());
        for entry in inbox.entries {
            let message = match entry.message {
                // A page may end early because of its size in bytes.
                Some(_) => match messages.next() {
                    Some((message, reference)) => {
                        Some(message.unwrap_or_else(|| trimmed_message(reference)))
                    }
                    None => break,
                },
                None => None,
            };
            entries.push(v1::InboxEntry {
                inbox_seq: entry.inbox_seq,
                message,
                state: entry.state,
                contact: entry.contact,
                ..Default::default()
            });
        }

        // The messages of large groups are in no inbox, so their shards add the unread counts.
        let states = entries
            .iter_mut()
            .filter_map(|entry| entry.state.as_deref_mut());
        self.add_large_group_counts(states.filter(|state| state.large))
            .await?;
        let large_groups = if request.large_groups {
            self.large_groups().await?
        } else {
            Vec::new()
        };

        self.report_deliveries(&entries);
        Ok(v1::SyncResponse {
            // Without entries, the cursor still passes those that have expired.
            inbox_cursor: entries
                .last()
                .map_or(cursor.max(inbox.expired_through), |entry| entry.inbox_seq),
            entries,
            inbox_head: inbox.inbox_head,
            large_groups,
            expired_through: inbox.expired_through,
            history_generation,
        })
    }

    /// Reports the delivery of the newest message to the caller in each direct conversation.
    fn report_deliveries(&self, entries: &[v1::InboxEntry]) {
        let events = &self.gateway.live.ephemeral_events;
        let mut reported = HashSet::new();
        let newest_first = entries.iter().rev();
        for message in newest_first.filter_map(|entry| entry.message.as_ref()) {
            if is_direct_message_to(&self.user, message)
                && reported.insert(&message.conversation_id)
            {
                events.report_delivery(&self.user, message);
            }
        }
    }
}

/// Whether the request's cursor belongs to another history generation.
fn is_stale(request: &v1::SyncRequest, generation: &str) -> bool {
    history::is_other(request.history_generation.as_bytes(), generation)
}

/// The entry of a message that the conversation no longer stores. It keeps the inbox without gaps.
fn trimmed_message((conversation, seq): MessageRef) -> v1::Message {
    removed_message(conversation.as_str(), seq, v1::deletion::Reason::Retention)
}
